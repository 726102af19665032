//! Opens and closes the cluster's alerts, in the log file, the metrics and `cluster alerts`.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::{PeerId, Role};
use ipfs_kit_cluster::{
    link::server::status_limit,
    local::boot_ms,
    model::{
        Member, MemberState,
        alerts::{
            Alert, Alerts, UnreachedMasters, clock_jumped, deletions_paused, draining,
            duplicate_name, duplicated, failed_copies, few_holders, in_one_zone, low_disk,
            outdated, problems, rival, under_replicated,
        },
        view::{MemberStatus, ShownState},
    },
    state::{StateError, settings::DEFAULT_COPIES},
};
use ipfs_kit_pins::placement::Fitness;
use ipfs_kit_tasks::leader::LeaderMsg;

use super::Monitor;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of [`takeovers`](ipfs_kit_cluster::membership::Members::takeovers) that opens the alert
/// `member-duplicated`.
const MAX_TAKEOVERS: u32 = 10;

impl Monitor {
    /// Looks for problems, on the leader.
    pub(crate) async fn watch_alerts(&self) {
        let mut alerts = Alerts::default();
        let mut unreached = UnreachedMasters::default();

        loop {
            let task_problems = self.tasks.ask(LeaderMsg::Problem).await.unwrap_or_default();
            match self.problems(&mut unreached, boot_ms()) {
                Ok(mut problems) => {
                    problems.extend(task_problems);
                    problems.extend(self.tiers.alerts("tier-failing"));
                    problems.extend(self.privacy_gaps.alerts("privacy-gap"));
                    problems.extend(self.forgotten.alerts("pins-forgotten"));
                    problems.extend(self.stranded_alert());
                    problems.extend(self.link.rivals.lock().first().copied().map(rival));

                    let (opened, closed) = alerts.update(problems, self.link.clock.now_ms());
                    for Alert { name, message, .. } in &opened {
                        warn!(alert = name, "{message}");
                    }
                    for Alert { name, message, .. } in &closed {
                        info!(alert = name, "resolved: {message}");
                    }
                    self.publish(Some(alerts.open()));
                }
                Err(e) => error!("failed to read the members for the alert check: {e}"),
            }

            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Sets the open alerts; `None` when the leadership has ended.
    pub(crate) fn publish(&self, open: Option<Vec<Alert>>) {
        self.link
            .metrics
            .alerts(open.as_deref().unwrap_or_default());
        self.alerts.send_replace(open);
    }

    /// The open alerts. On a new leader, waits for the first check; `None` if that times out.
    pub(crate) async fn open_alerts(&self) -> Option<Vec<Alert>> {
        let mut alerts = self.alerts.subscribe();
        let checked = alerts.wait_for(Option::is_some);
        match tokio::time::timeout(status_limit(&self.link), checked).await {
            Ok(Ok(open)) => open.clone(),
            _ => None,
        }
    }

    /// Finds members that share both name and place. The name alone is not enough, since several
    /// daemons on one host rightly share it.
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

    /// A jump of the clocks. What may be an ordinary downtime counts only if it would end a pin.
    fn clock_problem(&self) -> Result<Option<Alert>, StateError> {
        let clock = &self.link.clock;
        let Some(jump) = clock.jump() else {
            return Ok(None);
        };

        let expired = self.raft.state().catalog().expired(clock.now_ms(), 1)?;
        Ok((jump.is_ignored || !expired.is_empty()).then(|| clock_jumped(jump)))
    }

    /// Finds the problems of members and pins. `now` is in milliseconds since boot.
    fn problems(&self, since: &mut UnreachedMasters, now: u64) -> Result<Vec<Alert>, StateError> {
        let members = self.raft.state().members()?;
        let silent = |member: &Member| self.members.is_silent(member.node);
        let status = |member: &Member| MemberStatus {
            peer: member.peer,
            node: member.node,
            role: member.role,
            state: ShownState::new(member.state, silent(member)).to_string(),
            voter: false,
            addresses: Vec::new(),
        };

        let mut alerts = problems(true, &members.iter().map(status).collect::<Vec<_>>());
        alerts.extend(
            self.pins
                .progress
                .resources(&members, now)
                .iter()
                .filter_map(low_disk),
        );
        alerts.extend(self.duplicate_names(&members)?);
        alerts.extend(self.clock_problem()?);

        let running_masters: Vec<PeerId> = members
            .iter()
            .filter(|member| member.role == Role::Master && !silent(member))
            .map(|master| master.peer)
            .collect();
        let mut unreached = Vec::new();
        for member in &members {
            if self.members.takeovers(member.node) >= Some(MAX_TAKEOVERS) {
                alerts.push(duplicated(member.peer));
            }

            if let Some(report) = self.pins.progress.reported(member.node, now) {
                for master in &running_masters {
                    if report.unreached.contains(master) {
                        unreached.push((*master, member.peer));
                    }
                }
            }
        }
        alerts.extend(since.update(unreached, now));

        alerts.extend(self.replication_problems(&members, now)?);
        Ok(alerts)
    }

    /// Finds the problems with copies of pins; none while the cluster places no pins.
    fn replication_problems(&self, members: &[Member], now: u64) -> Result<Vec<Alert>, StateError> {
        let mut alerts = Vec::new();
        let groups = self.pins.progress.groups().borrow().clone();
        if !groups.used {
            return Ok(alerts);
        }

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
        alerts.extend(drained.filter_map(|member| draining(member.peer, held(member.node))));
        alerts.extend(
            members
                .iter()
                .filter(|member| self.link.is_outdated(&member.peer))
                .map(|member| outdated(member.peer)),
        );

        let (copies, fitness) = self.pins.fitness_of_members(now)?;
        let min = groups
            .pools()
            .iter()
            .map(|pool| pool.copies(copies).min)
            .fold(copies.min, usize::max);
        let eligible = fitness
            .values()
            .filter(|fitness| !matches!(fitness, Fitness::Lost | Fitness::Leaving))
            .count();
        alerts.extend(few_holders(eligible, min));
        alerts.extend(self.pins.progress.needed.obstacle().map(deletions_paused));

        // A cluster of one machine has lost nothing with one copy, unless the user has asked for
        // more.
        let wants_more = copies != DEFAULT_COPIES
            || groups
                .pools()
                .iter()
                .any(|pool| !pool.is_default() && pool.copies(copies).target > 1);
        let one_copy_suffices = self.link.is_lone_founder() && !wants_more;

        let census = self.pins.progress.census.borrow();
        if !one_copy_suffices || census.unavailable > 0 {
            alerts.extend(under_replicated(
                census.under_replicated,
                census.unavailable,
                census.first_unavailable,
                eligible < copies.target,
            ));
        }
        if let Some((pin, zone)) = &census.first_in_one_zone {
            alerts.push(in_one_zone(census.in_one_zone, *pin, zone));
        }
        alerts.extend(
            census
                .failed
                .iter()
                .map(|(peer, (count, reason))| failed_copies(*peer, *count, reason)),
        );
        Ok(alerts)
    }
}
