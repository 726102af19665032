//! What the leader knows of members' handlers: which would run a task, which version is gone, which
//! kind is suspended.

use super::{
    candidates::AbsentWorkers,
    leader_core::{Leader, MemberSession},
};
use crate::base::{Kind, PeerId, Role};
use crate::cluster::local::{boot_ms, options::SUSPENDED};
use crate::cluster::model::{
    ClusterError, TaskRecord,
    alerts::{self, Alert},
    handlers::{self, OTHER_VERSION, SENT_KIND},
    needs::FEATURE,
    refused,
};

/// A member announces a new version with its next heartbeat; a task may name it this much earlier,
/// in milliseconds.
const ANNOUNCE_MS: u64 = 4_000;

impl Leader {
    /// The members that would run an author's tasks of a kind, with their capacities.
    pub(super) fn runners(
        &self,
        kind: &str,
        author: PeerId,
    ) -> Result<Vec<(PeerId, u32)>, ClusterError> {
        let now = boot_ms();
        let is_sent = kind == SENT_KIND;
        let missing = self.absent_workers(now);
        if let Some(why) = self.refusal(kind).filter(|_| !is_sent) {
            return Err(refused(Kind::Invalid, why));
        }
        let is_allowed = |kinds: &[String]| !is_sent || handlers::allows(kinds, author);
        if self.ready
            && missing != AbsentWorkers::Returning
            && !is_allowed(&self.data.offers())
            && !self.view.reported.values().any(|kinds| is_allowed(kinds))
        {
            return Err(refused(Kind::Denied, handlers::not_allowed(author)));
        }
        let open = self
            .view
            .offering(self.role_for(kind, now), kind)
            .filter(|node| self.is_open(*node, now));
        let able = open
            .filter_map(|node| self.sessions.get(&node))
            .filter(|session| is_allowed(&session.kinds));
        Ok(able
            .map(|session| (session.peer, session.capacity))
            .collect())
    }

    /// The error of a task that would wait in vain for a version of its handler.
    pub(super) fn version_gone(&self, record: &TaskRecord) -> Option<String> {
        let feature = handlers::version_feature(handlers::required_version(&record.spec.params)?);
        let offer = format!("{FEATURE}{feature}");
        // Masters run tasks only while no worker can.
        let is_offered = match self.runs_on_workers(&record.spec.kind) {
            true => self.view.is_offered_by(Role::Worker, &offer),
            false => self.view.is_offered(&offer),
        };
        let is_gone = !is_offered
            && self.raft.now_ms().saturating_sub(record.accepted_ms) >= ANNOUNCE_MS
            && self.runs(&record.spec.kind)
            && self.absent_workers(boot_ms()) != AbsentWorkers::Returning;
        is_gone.then(|| {
            format!(
                "{OTHER_VERSION}: no connected member has that version of '{}'",
                record.spec.kind
            )
        })
    }

    /// The problems of tasks.
    pub(super) fn problems(&self) -> Vec<Alert> {
        let suspension = |session: &MemberSession| {
            let kinds: Vec<&str> = session
                .kinds
                .iter()
                .filter_map(|kind| kind.strip_prefix(SUSPENDED))
                .collect();
            (!kinds.is_empty()).then(|| alerts::suspended(session.peer, &kinds))
        };
        self.sessions
            .values()
            .filter_map(suspension)
            .chain(self.retention.problem())
            .collect()
    }
}
