//! The runner's handlers: those of its registry and those of the settings, with their versions.

use std::{sync::Arc, time::Duration};

use super::TaskRunner;
use crate::{
    base::{PeerId, spawn_blocking},
    cluster::model::{
        handlers::{self, HandlerInfo, Invocation, OTHER_VERSION, SENT_KIND},
        needs::FEATURE,
    },
    work::{HandlerNote, WorkError},
};

/// How often the settings file is checked for changes.
const CHECK: Duration = Duration::from_secs(1);

impl TaskRunner {
    pub(super) fn peer(&self) -> PeerId {
        self.content.repo().keypair().public().to_peer_id()
    }

    /// A runner with the same slots for the user who owns the repo, and so could run a program
    /// without this node too. It needs no entry in `tasks.program_authors`. The cluster's tasks
    /// never reach it.
    pub(crate) fn for_owner(&self) -> Self {
        let mut runner = self.clone();
        Arc::make_mut(&mut runner.registry).is_for_owner = true;
        runner
    }

    async fn reload(&self) {
        if let Some(programs) = self.registry.programs()
            && programs.reload().await
        {
            // The operator may have repaired them.
            *self.suspensions() = Default::default();
        }
    }

    /// Adopts changes of the handlers in the settings, and trims their cache and supervisors, until
    /// it is dropped.
    pub(crate) async fn follow_settings(self) {
        while let Some(programs) = self.registry.programs() {
            tokio::time::sleep(CHECK).await;
            self.reload().await;
            programs.cache.trim(self.content.repo().dir()).await;
            programs.end_idle_supervisors();
        }
    }

    /// The version as it was last read. It covers the kind, which a program can see.
    fn version(&self, kind: &str) -> Option<String> {
        let own = self.registry.get(kind).ok()?.version()?;
        Some(handlers::digest(format!("{kind} {own}").as_bytes()))
    }

    async fn current_version(&self, kind: &str) -> Option<String> {
        if let Some(program) = self.registry.program(kind) {
            spawn_blocking(move || program.refresh_version())
                .await
                .ok()?
                .ok()?;
        }
        self.version(kind)
    }

    /// Describes the handler of a kind, after a look at the settings and at its files.
    pub(crate) async fn describe(&self, kind: &str) -> Result<HandlerInfo, WorkError> {
        self.reload().await;
        if kind == SENT_KIND && self.registry.program(kind).is_none() {
            return Err(WorkError::NotAllowed {
                author: self.peer(),
            });
        }
        self.registry.get(kind)?;
        let version = self.current_version(kind).await;
        let program = self.registry.program(kind);
        if let Some(sent) = program.clone().filter(|_| kind == SENT_KIND) {
            spawn_blocking(move || sent.refresh_python())
                .await
                .map_err(|_| WorkError::Stopped)?;
        }
        let table = program.as_ref().map(|program| program.table());
        Ok(HandlerInfo {
            version,
            deterministic: table.is_some_and(|table| table.deterministic),
            each: table.is_some(),
            slots: table
                .and_then(|table| table.slots)
                .unwrap_or(u32::MAX)
                .min(self.capacity),
            caches: true,
            bundles: kind == SENT_KIND,
            pythons: program
                .iter()
                .filter_map(|program| program.python())
                .collect(),
        })
    }

    /// The entries beside this member's kinds that describe its handlers.
    pub(super) fn handler_features(&self) -> Vec<String> {
        let versions = self
            .registry
            .kinds()
            .into_iter()
            .filter_map(|kind| self.version(&kind));
        let of_programs = self
            .registry
            .programs()
            .into_iter()
            .flat_map(|programs| programs.features(self.peer()));
        versions
            .map(|version| format!("{FEATURE}{}", handlers::version_feature(&version)))
            .chain(of_programs)
            .collect()
    }

    /// Fails unless this worker may and can do what a task asks. The leader's choice is not
    /// trusted.
    pub(super) async fn admit(
        &self,
        kind: &str,
        author: PeerId,
        asked: &Invocation,
    ) -> Result<(), WorkError> {
        if kind == SENT_KIND
            && !self.registry.is_for_owner
            && !handlers::allows(&self.handler_features(), author)
        {
            return Err(WorkError::NotAllowed { author });
        }
        if asked.each.is_some() && self.registry.program(kind).is_none() {
            self.registry.get(kind)?;
            return Err(WorkError::failed(format!(
                "'{kind}' is no program, so it cannot run once for each file"
            )));
        }
        self.check_version(kind, asked).await
    }

    pub(super) async fn check_version(
        &self,
        kind: &str,
        asked: &Invocation,
    ) -> Result<(), WorkError> {
        if asked.version.is_some() && self.current_version(kind).await != asked.version {
            return Err(WorkError::Unsuited {
                message: OTHER_VERSION.into(),
            });
        }
        Ok(())
    }

    /// What an operator should know about the handlers of the settings.
    pub(crate) async fn handler_notes(&self) -> Vec<HandlerNote> {
        self.reload().await;
        let Some(programs) = self.registry.programs().map(Arc::clone) else {
            return Vec::new();
        };
        let parallel = self.capacity;
        let repo = self.content.repo().dir().to_owned();
        let examine = move || programs.notes(parallel, crate::cluster::tasks::memory_total(&repo));
        spawn_blocking(examine).await.unwrap_or_default()
    }
}
