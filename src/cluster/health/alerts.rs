//! Opens and closes the cluster's alerts, in the log file, the metrics and `cluster alerts`.

use std::{collections::BTreeMap, time::Duration};

use super::Monitor;
use crate::base::{PeerId, Role};
use crate::cluster::link::server::status_limit;
use crate::cluster::local::boot_ms;
use crate::cluster::model::{
    Member, MemberState,
    alerts::{
        Alert, Alerts, UnreachedMasters, draining, duplicate_name, duplicated, failed_copies,
        few_holders, low_disk, outdated, problems, under_replicated,
    },
    view::MemberStatus,
};
use crate::cluster::pins::placement::Fitness;
use crate::cluster::state::StateError;
use crate::cluster::tasks::leader::LeaderMsg;

/// The interval between checks.
const CHECK: Duration = Duration::from_secs(1);
/// So many [`takeovers`](crate::cluster::membership::Members::takeovers) open an alert.
const MAX_TAKEOVERS: u32 = 10;

impl Monitor {
    /// Looks for problems, on the leader.
    pub async fn watch_alerts(&self) {
        let mut alerts = Alerts::default();
        let mut unreached = UnreachedMasters::default();
        loop {
            let of_tasks = self.tasks.ask(LeaderMsg::Problem).await.unwrap_or_default();
            match self.problems(&mut unreached, boot_ms()) {
                Ok(mut problems) => {
                    problems.extend(of_tasks);
                    problems.extend(self.tiers.alerts("tier-failing"));
                    problems.extend(self.privacy_gaps.alerts("privacy-gap"));
                    problems.extend(self.stranded_alert());
                    let (opened, closed) = alerts.update(problems, self.link.clock.now_ms());
                    opened.iter().for_each(|Alert { name, message, .. }| {
                        tracing::warn!(alert = name, "{message}")
                    });
                    closed.iter().for_each(|Alert { name, message, .. }| {
                        tracing::info!(alert = name, "over: {message}")
                    });
                    self.publish(Some(alerts.open()));
                }
                Err(e) => tracing::error!("the members cannot be read: {e}"),
            }
            tokio::time::sleep(CHECK).await;
        }
    }

    /// Sets the open alerts; `None` when the leadership has ended.
    pub fn publish(&self, open: Option<Vec<Alert>>) {
        self.link
            .metrics
            .alerts(open.as_deref().unwrap_or_default());
        self.alerts.send_replace(open);
    }

    /// The open alerts; a new leader first looks for them.
    pub async fn open_alerts(&self) -> Option<Vec<Alert>> {
        let mut alerts = self.alerts.subscribe();
        tokio::time::timeout(status_limit(&self.link), alerts.wait_for(Option::is_some))
            .await
            .ok()?
            .ok()?
            .clone()
    }

    /// By place, since several daemons on one host rightly share its name.
    fn duplicate_names(&self, members: &[Member]) -> Result<Vec<Alert>, StateError> {
        let all = self.raft.state().facts()?;
        let mut by_place: BTreeMap<_, Vec<PeerId>> = BTreeMap::new();
        for member in members {
            if let Some(facts) = all.get(&member.peer).filter(|facts| facts.place.is_some()) {
                by_place
                    .entry((facts.place, &facts.name))
                    .or_default()
                    .push(member.peer);
            }
        }
        Ok(by_place
            .iter()
            .filter_map(|((_, name), peers)| duplicate_name(name, peers))
            .collect())
    }

    fn problems(&self, since: &mut UnreachedMasters, now: u64) -> Result<Vec<Alert>, StateError> {
        let members = self.raft.state().members()?;
        let silent = |member: &Member| self.members.is_silent(member.node);
        let status = |member: &Member| {
            let state = super::status::shown_state(member.state, silent(member));
            let peer = member.peer;
            let node = member.node;
            let role = member.role;
            MemberStatus {
                peer,
                node,
                role,
                state,
                voter: false,
                addresses: Vec::new(),
            }
        };
        let mut out = problems(true, &members.iter().map(status).collect::<Vec<_>>());
        out.extend(
            self.pins
                .progress
                .resources(&members, now)
                .iter()
                .filter_map(low_disk),
        );
        out.extend(self.duplicate_names(&members)?);
        let running = members
            .iter()
            .filter(|member| member.role == Role::Master && !silent(member));
        let running: Vec<PeerId> = running.map(|master| master.peer).collect();
        let mut unreached = Vec::new();
        for member in &members {
            if self.members.takeovers(member.node) >= Some(MAX_TAKEOVERS) {
                out.push(duplicated(member.peer));
            }
            let report = self.pins.progress.reported(member.node, now);
            let missed = |master: &&PeerId| {
                report
                    .as_ref()
                    .is_some_and(|report| report.unreached.contains(master))
            };
            unreached.extend(
                running
                    .iter()
                    .filter(missed)
                    .map(|master| (*master, member.peer)),
            );
        }
        out.extend(since.update(unreached, now));
        let groups = self.pins.progress.groups().borrow().clone();
        if groups.used {
            let drained = members
                .iter()
                .filter(|member| member.state == MemberState::Draining);
            let orphans = |node| {
                self.pins
                    .progress
                    .reported(node, now)
                    .map_or(0, |report| report.orphans.len())
            };
            let held = |node| groups.of(node).groups.len() + orphans(node);
            out.extend(drained.filter_map(|member| draining(member.peer, held(member.node))));
            out.extend(
                members
                    .iter()
                    .filter(|member| self.members.is_outdated(member.node))
                    .map(|member| outdated(member.peer)),
            );
            let (copies, fitness) = self.pins.fitness_of_members(now)?;
            let min = groups
                .pools()
                .iter()
                .map(|pool| pool.copies(copies).min)
                .fold(copies.min, usize::max);
            let able = fitness
                .values()
                .filter(|is| !matches!(is, Fitness::Lost | Fitness::Leaving))
                .count();
            out.extend(few_holders(able, min));
            let census = self.pins.progress.census.borrow();
            out.extend(under_replicated(
                census.under_replicated,
                census.unavailable,
                able < copies.target,
            ));
            out.extend(
                census
                    .failed
                    .iter()
                    .map(|(peer, (count, reason))| failed_copies(*peer, *count, reason)),
            );
        }
        Ok(out)
    }
}
