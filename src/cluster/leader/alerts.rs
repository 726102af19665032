//! Opens and closes the cluster's alerts, in the log file, the metrics and `cluster alerts`.

use crate::base::{PeerId, Role};
use crate::cluster::{
    model::{Member, MemberState},
    plan::{
        alerts::{
            Alert, draining, duplicated, failed_copies, few_holders, low_disk, outdated, problems, under_replicated,
        },
        health::MemberHealth,
        placement::Fitness,
    },
    state::StateError,
    view::MemberStatus,
};

use super::leader_core::Leader;

/// The interval between checks, in milliseconds.
const CHECK_MS: u64 = 1_000;
/// So many [`Takeovers`] in a row, each within so many milliseconds, open an alert.
const MAX_TAKEOVERS: u32 = 10;
const TAKEOVER_MS: u64 = 3_000;

/// Counts the sessions of a member that have replaced a young one that was still open. Two processes with one identity do
/// that to each other without end.
#[derive(Clone, Copy)]
pub(super) struct Takeovers {
    count: u32,
    opened_ms: u64,
}

impl Takeovers {
    /// Those of a new session, which may replace one.
    pub fn after(replaced: Option<Takeovers>, now_ms: u64) -> Takeovers {
        Takeovers {
            count: replaced.and_then(|old| old.recent(now_ms)).map_or(0, |n| n.saturating_add(1)),
            opened_ms: now_ms,
        }
    }

    /// Whether there are more than a restart explains. The alert then stands for their lines in the log.
    pub fn are_repeated(self, now_ms: u64) -> bool {
        self.recent(now_ms) > Some(1)
    }

    fn recent(self, now_ms: u64) -> Option<u32> {
        (now_ms.saturating_sub(self.opened_ms) < TAKEOVER_MS).then_some(self.count)
    }
}

impl Leader {
    /// Looks for problems once a second.
    pub(super) fn watch_alerts(&mut self, now: u64) {
        if now.saturating_sub(self.alerts_ms) < CHECK_MS {
            return;
        }
        self.alerts_ms = now;
        let problems = match self.problems(now) {
            Ok(problems) => problems,
            Err(e) => return tracing::error!("the members cannot be read: {e}"),
        };
        let (opened, closed) = self.alerts.update(problems, self.ctx.clock.now_ms());
        for Alert { name, message, .. } in &opened {
            tracing::warn!(alert = name, "{message}");
        }
        for Alert { name, message, .. } in &closed {
            tracing::info!(alert = name, "over: {message}");
        }
        if let Some(side) = &self.ctx.master {
            let open = self.alerts.open();
            self.ctx.metrics.alerts(&open);
            side.alerts.send_replace(Some(open));
        }
    }

    fn problems(&mut self, now: u64) -> Result<Vec<Alert>, StateError> {
        let members = self.raft.state().members()?;
        let silent = |member: &Member| {
            Some(member.node) != self.ctx.node && self.health.status(member.node, now) != MemberHealth::Alive
        };
        let status = |member: &Member| {
            let state = match member.state {
                MemberState::Alive if silent(member) => "suspect".into(),
                state => state.to_string(),
            };
            let (peer, node, role) = (member.peer, member.node, member.role);
            MemberStatus { peer, node, role, state, voter: false, addresses: Vec::new() }
        };
        let mut out = problems(true, &members.iter().map(status).collect::<Vec<_>>());
        let Some(side) = &self.ctx.master else { return Ok(out) };
        out.extend(side.progress.resources(&members, now).iter().filter_map(low_disk));
        let running = members.iter().filter(|member| member.role == Role::Master && !silent(member));
        let running: Vec<PeerId> = running.map(|master| master.peer).collect();
        let mut unreached = Vec::new();
        for member in &members {
            let takeovers = self.sessions.get(&member.node).and_then(|session| session.takeovers.recent(now));
            if takeovers >= Some(MAX_TAKEOVERS) {
                out.push(duplicated(member.peer));
            }
            let report = side.progress.reported(member.node, now);
            let missed = |master: &&PeerId| report.as_ref().is_some_and(|report| report.unreached.contains(master));
            unreached.extend(running.iter().filter(missed).map(|master| (*master, member.peer)));
        }
        out.extend(self.retention.problem());
        out.extend(self.unreached.update(unreached, now));
        let groups = side.progress.groups().borrow().clone();
        if groups.used {
            let drained = members.iter().filter(|member| member.state == MemberState::Draining);
            let orphans = |node| side.progress.reported(node, now).map_or(0, |report| report.orphans.len());
            let held = |node| groups.of(node).groups.len() + orphans(node);
            out.extend(drained.filter_map(|member| draining(member.peer, held(member.node))));
            out.extend(members.iter().filter(|member| self.is_outdated(member)).map(|member| outdated(member.peer)));
            let (copies, fitness) = self.fitness_of_members(now)?;
            let min = groups.pools().iter().map(|pool| pool.copies(copies).min).fold(copies.min, usize::max);
            let able = fitness.values().filter(|is| !matches!(is, Fitness::Lost | Fitness::Leaving)).count();
            out.extend(few_holders(able, min));
            let census = side.progress.census.borrow();
            out.extend(under_replicated(census.under_replicated, census.unavailable, able < copies.target));
            out.extend(census.failed.iter().map(|(peer, (count, reason))| failed_copies(*peer, *count, reason)));
        }
        Ok(out)
    }
}
