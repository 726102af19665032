//! What the leader knows of members' handlers: which would run a task, which version is gone, which kind is suspended.

use super::{
    candidates::{AbsentWorkers, Candidates},
    leader_core::{Leader, MemberSession},
};
use crate::base::{Kind, PeerId, Role};
use crate::cluster::local::{boot_ms, options::SUSPENDED};
use crate::cluster::model::{
    ClusterError, TaskRecord,
    alerts::{self, Alert},
    handlers::{self, OTHER_VERSION, SENT_KIND},
    refused,
};

/// A member announces a new version with its next heartbeat; a task may name it this much earlier, in milliseconds.
const ANNOUNCE_MS: u64 = 4_000;

impl Leader {
    /// The members that would run an author's tasks of a kind, with their capacities.
    pub(super) fn runners(&self, kind: &str, author: PeerId) -> Result<Vec<(PeerId, u32)>, ClusterError> {
        let (now, is_sent) = (boot_ms(), kind == SENT_KIND);
        let missing = self.absent_workers(now);
        if let Some(why) = self.refusal(kind).filter(|_| !is_sent) {
            return Err(refused(Kind::Invalid, why));
        }
        let mut candidates =
            Candidates::new(&self.sessions, &self.loads(), &self.accepting(now), &self.draining, missing);
        let is_allowed = |kinds: &[String]| !is_sent || handlers::allows(kinds, author);
        if self.ready
            && missing != AbsentWorkers::Returning
            && !is_allowed(&self.data.offers())
            && !self.kinds.values().any(|kinds| is_allowed(kinds))
        {
            return Err(refused(Kind::Denied, handlers::not_allowed(author)));
        }
        let open = candidates.of(kind).iter().filter(|view| view.open).filter_map(|view| self.sessions.get(&view.node));
        let able = open.filter(|session| session.runs(kind) && is_allowed(&session.kinds));
        Ok(able.map(|session| (session.peer, session.capacity)).collect())
    }

    /// The error of a task that would wait in vain for a version of its handler.
    pub(super) fn version_gone(&self, record: &TaskRecord) -> Option<String> {
        let feature = handlers::version_feature(handlers::required_version(&record.spec.params)?);
        // Masters run tasks only while no worker can.
        let takes_it = |(node, session): (_, &MemberSession)| {
            session.role == Role::Worker && session.runs(&record.spec.kind) && !self.draining.contains(node)
        };
        let on_workers = self.sessions.iter().any(takes_it);
        let mut members = self.sessions.values().filter(|session| !on_workers || session.role == Role::Worker);
        let is_gone = self.raft.now_ms().saturating_sub(record.accepted_ms) >= ANNOUNCE_MS
            && !members.any(|session| handlers::has(&session.kinds, &feature))
            && self.runs(&record.spec.kind)
            && self.absent_workers(boot_ms()) != AbsentWorkers::Returning;
        is_gone.then(|| format!("{OTHER_VERSION}: no connected member has that version of '{}'", record.spec.kind))
    }

    /// The problems of tasks.
    pub(super) fn problems(&self) -> Vec<Alert> {
        let suspension = |session: &MemberSession| {
            let kinds: Vec<&str> = session.kinds.iter().filter_map(|kind| kind.strip_prefix(SUSPENDED)).collect();
            (!kinds.is_empty()).then(|| alerts::suspended(session.peer, &kinds))
        };
        self.sessions.values().filter_map(suspension).chain(self.retention.problem()).collect()
    }
}
