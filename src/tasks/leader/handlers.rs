//! The leader's view of members' handlers: which members would run a task, which versions are no
//! longer installed, and which kinds are suspended.

use ipfs_kit_base::{Kind, PeerId, Role};
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{
        ClusterError, TaskSpec,
        alerts::{self, Alert},
        handlers::{self, OTHER_VERSION, SENT_KIND},
        refused,
    },
};

use super::{
    candidates::AbsentWorkers,
    leader_core::{Leader, MemberSession},
};
use crate::offer::Offer;

/// How long a task may name a version that no member has announced, in milliseconds. A member
/// announces a new version with its next heartbeat.
const ANNOUNCE_TIMEOUT_MS: u64 = 4_000;
/// The maximum number of kinds that an alert names.
const MAX_NAMED_KINDS: usize = 10;

impl Leader {
    /// The members that would run an author's tasks of a kind, with their capacities.
    pub(super) fn runners(
        &self,
        kind: &str,
        author: PeerId,
    ) -> Result<Vec<(PeerId, u32)>, ClusterError> {
        let now = boot_ms();
        let is_sent_program = kind == SENT_KIND;
        let absent = self.absent_workers(now);
        if let Some(reason) = self.unknown_kind_error(kind)
            && !is_sent_program
        {
            return Err(refused(Kind::Invalid, reason));
        }

        let is_allowed = |kinds: &[String]| !is_sent_program || handlers::allows(kinds, author);
        if self.ready
            && absent != AbsentWorkers::Returning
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

    /// The error for a task that requires a version of its handler that no member has any more.
    pub(super) fn missing_version_error(
        &self,
        spec: &TaskSpec,
        accepted_ms: u64,
    ) -> Option<String> {
        let feature = handlers::version_feature(handlers::required_version(&spec.params)?);
        let offer = Offer::Feature(&feature).to_string();
        // Masters run tasks only while no worker can.
        let is_offered = if self.runs_on_workers(&spec.kind) {
            self.view.is_offered_by(Role::Worker, &offer)
        } else {
            self.view.is_offered(&offer)
        };

        let is_missing = !is_offered
            && self.raft.now_ms().saturating_sub(accepted_ms) >= ANNOUNCE_TIMEOUT_MS
            && self.runs(&spec.kind)
            && self.absent_workers(boot_ms()) != AbsentWorkers::Returning;
        is_missing.then(|| {
            format!(
                "{OTHER_VERSION}: no connected member has that version of '{}'",
                spec.kind
            )
        })
    }

    /// The alerts about suspended and missing kinds, and about the number of task records.
    pub(super) fn problems(&self) -> Vec<Alert> {
        let suspension = |session: &MemberSession| {
            let kinds: Vec<&str> = session
                .offers()
                .filter_map(|offer| match offer {
                    Offer::Suspended(kind) => Some(kind),
                    Offer::Kind(_) | Offer::Feature(_) => None,
                })
                .collect();
            (!kinds.is_empty()).then(|| alerts::suspended(session.peer, &kinds))
        };

        let stranded = self.pending.stranded.keys().map(String::as_str);
        let missing = stranded.filter(|kind| self.unknown_kind_error(kind).is_some());
        let missing = Vec::from_iter(missing.take(MAX_NAMED_KINDS));

        self.sessions
            .values()
            .filter_map(suspension)
            .chain((!missing.is_empty()).then(|| alerts::missing_kinds(&missing)))
            .chain(self.history_problem())
            .collect()
    }
}
