//! Describes the runner's handlers, both registered and configured, and checks their versions.

use std::{sync::Arc, time::Duration};

use ipfs_kit_base::{PeerId, spawn_blocking};
use ipfs_kit_cluster::model::{
    handlers::{self, HandlerInfo, Invocation, OTHER_VERSION, SENT_KIND},
    needs::FEATURE,
};

use super::TaskRunner;
use crate::{HandlerNote, WorkError};

/// How often the settings file is checked for changes.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl TaskRunner {
    pub(super) fn peer(&self) -> PeerId {
        self.content.repo().keypair().public().to_peer_id()
    }

    /// Returns a runner with the same slots for the repo's owner, who could run a program without
    /// this node anyway and so needs no entry in `tasks.program_authors`. Cluster tasks never use
    /// this runner.
    pub fn for_owner(&self) -> Self {
        let mut runner = self.clone();
        Arc::make_mut(&mut runner.registry).is_for_owner = true;
        runner
    }

    /// Whether this runner takes the node's own programs only because it is the owner's.
    pub async fn relies_on_owner(&self) -> bool {
        self.reload().await;
        self.registry.is_for_owner && !handlers::allows(&self.handler_features(), self.peer())
    }

    async fn reload(&self) {
        if let Some(programs) = self.registry.programs()
            && programs.reload().await
        {
            // The operator may have fixed the suspended handlers.
            *self.suspensions() = Default::default();
        }
    }

    /// Applies changes to the configured handlers, and trims their cache and idle supervisors,
    /// until the future is dropped.
    pub async fn follow_settings(self) {
        while let Some(programs) = self.registry.programs() {
            tokio::time::sleep(SETTINGS_POLL_INTERVAL).await;
            self.reload().await;
            programs.cache.trim(self.content.repo().dir()).await;
            programs.end_idle_supervisors();
        }
    }

    /// The handler's cached version. It includes the kind, which a program can see.
    fn version(&self, kind: &str) -> Option<String> {
        let own = self.registry.get(kind).ok()?.version()?;
        Some(handlers::digest(format!("{kind} {own}").as_bytes()))
    }

    /// The handler's version, after rehashing any changed files.
    async fn current_version(&self, kind: &str) -> Option<String> {
        if let Some(program) = self.registry.program(kind) {
            spawn_blocking(move || program.refresh_version())
                .await
                .ok()?
                .ok()?;
        }
        self.version(kind)
    }

    /// Describes the handler of a kind, after reloading the settings and checking its files.
    pub async fn describe(&self, kind: &str) -> Result<HandlerInfo, WorkError> {
        self.reload().await;
        if kind == SENT_KIND && self.registry.program(kind).is_none() {
            return Err(WorkError::NotAllowed {
                author: self.peer(),
            });
        }
        self.registry.get(kind)?;

        let version = self.current_version(kind).await;
        let program = self.registry.program(kind);
        if kind == SENT_KIND
            && let Some(sent) = program.clone()
        {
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
            separates_stdout: true,
            bundles: kind == SENT_KIND,
            pythons: program
                .iter()
                .filter_map(|program| program.python())
                .collect(),
        })
    }

    /// The entries that this member announces beside its kinds to describe its handlers.
    pub(super) fn handler_features(&self) -> Vec<String> {
        let versions = self
            .registry
            .kinds()
            .into_iter()
            .filter_map(|kind| self.version(&kind));
        let program_features = self
            .registry
            .programs()
            .into_iter()
            .flat_map(|programs| programs.features(self.peer()));

        versions
            .map(|version| format!("{FEATURE}{}", handlers::version_feature(&version)))
            .chain(program_features)
            .collect()
    }

    /// Checks that this worker is allowed and able to run a task. The leader's assignment is not
    /// trusted.
    pub(super) async fn admit(
        &self,
        kind: &str,
        author: PeerId,
        invocation: &Invocation,
    ) -> Result<(), WorkError> {
        if kind == SENT_KIND
            && !self.registry.is_for_owner
            && !handlers::allows(&self.handler_features(), author)
        {
            return Err(WorkError::NotAllowed { author });
        }

        if invocation.each.is_some() && self.registry.program(kind).is_none() {
            self.registry.get(kind)?;
            return Err(WorkError::failed(format!(
                "the task kind `{kind}` is not a program, so it cannot run once per file"
            )));
        }

        self.check_version(kind, invocation).await
    }

    pub(super) async fn check_version(
        &self,
        kind: &str,
        invocation: &Invocation,
    ) -> Result<(), WorkError> {
        if invocation.version.is_some() && self.current_version(kind).await != invocation.version {
            return Err(WorkError::Unsuited {
                message: OTHER_VERSION.into(),
            });
        }
        Ok(())
    }

    /// Diagnostics about the configured handlers.
    pub async fn handler_notes(&self) -> Vec<HandlerNote> {
        self.reload().await;
        let Some(programs) = self.registry.programs().map(Arc::clone) else {
            return Vec::new();
        };

        let parallel = self.capacity;
        let repo = self.content.repo().dir().to_owned();
        let examine = move || programs.notes(parallel, ipfs_kit_tasks::memory_total(&repo));
        spawn_blocking(examine).await.unwrap_or_default()
    }
}
