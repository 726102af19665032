//! Sans-IO: alerts, the problems of a cluster that need its operator.
//!
//! Each message states the problem, then the remedy. [`Alerts`] tracks when each alert opened.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{
    Cid, OrderBy, PeerId, Role, time,
    units::{format_size, plural},
};

use super::{
    ClusterId, MemberState,
    clocks::describe_offset,
    resources::{MemberResources, Resources},
    steady_time::Jump,
    view::{MemberStatus, ShownState},
};

/// A problem, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The kind of problem, such as `member-lost`.
    pub name: String,
    /// The affected member; `None` for a problem of the whole cluster.
    pub peer: Option<PeerId>,
    /// The problem and its remedy, as a sentence.
    pub message: String,
    /// When the leader first saw the problem, in milliseconds since 1970.
    pub since_ms: u64,
}

/// The names of the first twelve alerts; [`OF_THE_LEADER`] has the later ones too.
pub const NAMES: [&str; 12] = *ALL.first_chunk().expect("none is removed");
/// The names of all alerts.
pub(crate) const ALL: [&str; 24] = [
    "no-leader",
    "member-lost",
    "member-silent",
    "two-masters",
    "copies-failed",
    "disk-low",
    "draining",
    "few-holders",
    "member-duplicated",
    "master-unreachable",
    "member-outdated",
    "tasks-full",
    "pins-under-replicated",
    "kind-suspended",
    "tier-failing",
    "name-duplicated",
    "members-stranded",
    "privacy-gap",
    "deletions-paused",
    "clock-jumped",
    "pins-in-one-zone",
    "pins-forgotten",
    "kind-missing",
    "cluster-duplicated",
];
/// The names of the alerts that only the leader can detect; [`problems`] finds the others.
pub(crate) const OF_THE_LEADER: &[&str] = ALL.split_at(4).1;
/// A disk is nearly full when its free space is below both this percentage and [`LOW_BYTES`].
const LOW_PERCENT: u64 = 5;
const LOW_BYTES: u64 = 10 << 30;
/// How long a master must stay unreached before an alert opens. A member needs less time to dial a
/// restarted master and to report the connection.
const UNREACHED_MS: u64 = 45_000;

fn alert(name: &'static str, peer: Option<PeerId>, message: String) -> Alert {
    Alert {
        name: name.into(),
        peer,
        message,
        since_ms: 0,
    }
}

pub fn no_leader(message: String) -> Alert {
    alert("no-leader", None, message)
}

/// Starting masters or a recovery helps only if too few voters answer.
fn no_leader_advice(members: &[MemberStatus]) -> &'static str {
    let voters = || members.iter().filter(|member| member.voter);
    let answering = voters()
        .filter_map(MemberStatus::shown_state)
        .filter(|state| !state.is_unresponsive());

    if 2 * answering.count() > voters().count() {
        "there is no leader, although most masters answer: an election takes some seconds. If this \
         lasts, check the links between the masters with `ipfs-kit ping`; they need a round trip \
         below 2 s"
    } else {
        "there is no leader: start the masters that are down, because a majority must be running. \
         If they are gone for good, see `ipfs-kit cluster recover --help`"
    }
}

/// The problems that the cluster's status shows.
pub fn problems(has_leader: bool, members: &[MemberStatus]) -> Vec<Alert> {
    let mut alerts = Vec::new();
    if !has_leader {
        alerts.push(no_leader(no_leader_advice(members).into()));
    }

    alerts.extend(members.iter().filter_map(unresponsive));

    let masters = members.iter().filter(|member| member.role == Role::Master);
    if masters.count() == 2 {
        let message = "there are two masters and only one of them votes, so the cluster accepts \
                       no changes while that one is down: add a third master";
        alerts.push(alert("two-masters", None, message.into()));
    }
    alerts
}

/// The alert for a member that is lost or suspect; `None` for any other.
fn unresponsive(member: &MemberStatus) -> Option<Alert> {
    let MemberStatus { peer, role, .. } = *member;
    let state = member.shown_state()?;

    let (name, remedy) = match state {
        ShownState::Logged(MemberState::Lost) if role == Role::Master => (
            "member-lost",
            "restart it, or remove it with `ipfs-kit cluster rm` and add another master",
        ),
        ShownState::Logged(MemberState::Lost) => (
            "member-lost",
            "restart it, or remove it with `ipfs-kit cluster rm`; keep its repo as long as \
             it may hold the only copy of a pin",
        ),
        ShownState::Suspect => (
            "member-silent",
            "it has not responded for several seconds; check its machine and network",
        ),
        ShownState::Logged(_) => return None,
    };

    let message = format!("the {role} {peer} is {state}: {remedy}");
    Some(alert(name, Some(peer), message))
}

/// The alert for a member whose sessions keep replacing each other.
pub fn duplicated(peer: PeerId) -> Alert {
    let message = format!(
        "two daemons appear to be running as {peer}, for example because a machine was cloned \
         with its repo: stop one of them, and join it again with a new repo"
    );
    alert("member-duplicated", Some(peer), message)
}

/// The alerts of a cluster without a leader, whose `wiped` masters have restarted with empty repos
/// and wait to join. `wiped` maps their former peer ids to their names.
pub fn problems_with_wiped(
    members: &[MemberStatus],
    wiped: &BTreeMap<PeerId, String>,
) -> Vec<Alert> {
    let is_wiped = |member: &&MemberStatus| {
        wiped.contains_key(&member.peer)
            && member
                .shown_state()
                .is_some_and(ShownState::is_unresponsive)
    };
    let (emptied, others): (Vec<&MemberStatus>, Vec<_>) = members.iter().partition(is_wiped);
    if emptied.is_empty() {
        return problems(false, members);
    }

    let votes = |members: &[&MemberStatus]| members.iter().filter(|member| member.voter).count();
    let remedy = if votes(&others) > votes(&emptied) {
        "start the other masters that are down; the empty ones then join automatically"
    } else {
        "the remaining masters are not a majority. Restore the old repos, or stop a master that \
         still has its repo, run `ipfs-kit cluster recover --confirm` there and restart it"
    };
    let mut names: Vec<&str> = emptied
        .iter()
        .map(|member| wiped[&member.peer].as_str())
        .collect();
    names.sort_unstable();
    let message = format!(
        "there is no leader, and masters have restarted with empty repos ({}): {remedy}",
        names.join(", ")
    );

    let mut alerts = problems(true, members);
    alerts.retain(|problem| {
        emptied
            .iter()
            .all(|member| problem.peer != Some(member.peer))
    });
    alerts.insert(0, alert("no-leader", None, message));
    alerts
}

/// The alert for `peers` that share a name and a repo path; `None` for fewer than two.
pub fn duplicate_name(name: &str, peers: &[PeerId]) -> Option<Alert> {
    let [first, second, ..] = peers else {
        return None;
    };

    let message = format!(
        "{} members are called {name}, including {first} and {second}: give each a unique \
         `node.name`, and remove those that no longer exist with `ipfs-kit cluster rm`",
        peers.len()
    );
    Some(alert("name-duplicated", Some(*first), message))
}

/// The alert for `count` members of another cluster that look for their masters in this one.
pub fn stranded(count: usize, example: PeerId, cluster: ClusterId) -> Alert {
    let message = format!(
        "members of the earlier cluster {cluster} are trying to reach their masters here \
         ({count}, such as {example}), and this cluster does not have their pins: restore that \
         cluster's backup with `ipfs-kit cluster restore`, or run \
         `ipfs-kit cluster leave --force` on each member, restart it with \
         `cluster.bring_from: {cluster}`, and pass its pins to `ipfs-kit cluster pin import`"
    );
    alert("members-stranded", None, message)
}

/// The alert for a master that has the cluster's key, but another leader.
pub fn rival(master: PeerId) -> Alert {
    let message = format!(
        "a second cluster with this one's ID and key is running, with the master {master}, for \
         example after a restore: stop the masters of the one that you do not want, and delete \
         their repos. Rehearse with `ipfs-kit cluster restore --rehearse`"
    );
    alert("cluster-duplicated", None, message)
}

/// The alert for a member whose build is older than the previous release.
pub fn outdated(peer: PeerId) -> Alert {
    let message =
        format!("the member {peer} runs an ipfs-kit before 0.3.0, and gets no work: upgrade it");
    alert("member-outdated", Some(peer), message)
}

/// The alert for a cluster at its limit of task records, many of which belong to `author`.
pub fn tasks_full(author: Option<PeerId>) -> Alert {
    let refused = author
        .map(|peer| format!(" and refuses tasks from {peer}, which owns many of them"))
        .unwrap_or_default();
    let message = format!(
        "the cluster has reached its limit of task records{refused}: a record is kept for at least \
         two minutes, and that of a failed task until an hour after its deadline"
    );
    alert("tasks-full", None, message)
}

/// The alert for a member that has suspended kinds of tasks.
pub fn suspended(peer: PeerId, kinds: &[&str]) -> Alert {
    let message = format!(
        "{peer} has suspended its tasks of kind {}, whose handler does not start: run \
         `ipfs-kit doctor` on that member and check its log",
        kinds.join(", ")
    );
    alert("kind-suspended", Some(peer), message)
}

/// The alert for accepted tasks whose kinds no member runs any longer.
pub fn missing_kinds(kinds: &[&str]) -> Alert {
    let message = format!(
        "tasks of kind {} wait, but no member runs that kind: add its handler to a worker before \
         their deadlines, or cancel the tasks that `ipfs-kit task ls` shows",
        kinds.join(", ")
    );
    alert("kind-missing", None, message)
}

/// Tracks the members that cannot connect to a running master. Maps each pair of master and member
/// to the time at which it was first reported.
#[derive(Debug, Default)]
pub struct UnreachedMasters(BTreeMap<(PeerId, PeerId), u64>);

impl UnreachedMasters {
    /// Takes the pairs of master and member that are unreached now; returns one problem for each
    /// master that stays unreached.
    pub fn update(&mut self, pairs: Vec<(PeerId, PeerId)>, now_ms: u64) -> Vec<Alert> {
        self.0 = pairs
            .into_iter()
            .map(|pair| (pair, self.0.get(&pair).copied().unwrap_or(now_ms)))
            .collect();

        let lasting = self
            .0
            .iter()
            .filter(|(_, since_ms)| now_ms.saturating_sub(**since_ms) >= UNREACHED_MS);
        let by_master: BTreeMap<PeerId, PeerId> = lasting.map(|(pair, _)| *pair).collect();

        let problem = |(master, member)| {
            let message = format!(
                "the master {master} is running, but {member} cannot connect to it and may be \
                 cut off when the leader changes: open the master's swarm port to all members; \
                 if the port is forwarded, add the public address to `swarm.announce`"
            );
            alert("master-unreachable", Some(master), message)
        };
        by_master.into_iter().map(problem).collect()
    }
}

/// The alert for a member that cannot copy `count` pins; `reason` is the error of one of them.
pub fn failed_copies(peer: PeerId, count: usize, reason: &str) -> Alert {
    let message = format!(
        "{peer} cannot copy {}: for example, {reason}; list them with \
         `ipfs-kit cluster pin ls --state failed`, and retry with `ipfs-kit cluster pin recover`",
        plural(count, "pin")
    );
    alert("copies-failed", Some(peer), message)
}

/// Says how many pins are below their target, if any, and how many of them have no copy.
pub fn lacking_copies(pins: u64, unavailable: u64) -> Option<String> {
    if pins == 0 {
        return None;
    }

    let subject = if pins == 1 { "pin is" } else { "pins are" };
    let mut text = format!("{pins} {subject} under-replicated");
    if unavailable > 0 {
        text.push_str(&format!(" ({unavailable} without any copy)"));
    }
    Some(text)
}

/// The alert for pins with fewer copies than their target. `few_members` says that the cluster has
/// too few holders to reach it. `example` is a pin without any copy.
pub fn under_replicated(
    pins: u64,
    unavailable: u64,
    example: Option<Cid>,
    few_members: bool,
) -> Option<Alert> {
    let counts = lacking_copies(pins, unavailable)?;
    let remedy = if few_members {
        "too few members can hold copies, so add a worker or lower `pins.target_copies`"
    } else {
        "`ipfs-kit cluster pin status CID` shows the cause"
    };

    let mut message =
        format!("{counts}: see `ipfs-kit cluster pin ls --state under-replicated`; {remedy}");
    if let Some(pin) = example {
        message.push_str(&format!(
            ". {pin} has no copy, so members keep what they have of it"
        ));
    }
    Some(alert("pins-under-replicated", None, message))
}

/// The alert for `pins` that would not survive the loss of a zone, as `example` that of `zone`.
pub fn in_one_zone(pins: u64, example: Cid, zone: &str) -> Alert {
    let message = format!(
        "{} would not survive the loss of a zone, for example of zone {zone}: add a worker or \
         free up space in another zone, and the copies move there; see \
         `ipfs-kit cluster pin status {example}`",
        plural(pins, "pin")
    );
    alert("pins-in-one-zone", None, message)
}

/// The alert for a cluster whose members cannot free space.
pub fn deletions_paused(reason: String) -> Alert {
    let message = format!("members neither reclaim space nor collect garbage, because {reason}");
    alert("deletions-paused", None, message)
}

/// The alert for masters whose clocks differ from the confirmed time.
pub fn clock_jumped(jump: Jump) -> Alert {
    let offset = describe_offset(jump.ahead_ms);
    let remaining = time::span(jump.remaining_ms);
    let effect = if jump.is_ignored {
        format!("so the cluster keeps its own time for another {remaining}")
    } else {
        format!(
            "after a downtime or a jump, so pins, tokens and results that expired in between are \
             kept for another {remaining}"
        )
    };

    let message = format!(
        "the masters' clocks are {offset} the cluster's last confirmed time, {effect}: if the \
         clocks are wrong, set them before then, for example with NTP"
    );
    alert("clock-jumped", None, message)
}

/// Whether an alert of the leader adds to the [`problems`] that make the cluster unhealthy. A full
/// worker does not: others make its copies, or another alert opens.
pub fn affects_health(alert: &Alert, members: &[MemberStatus]) -> bool {
    let is_about_worker = || {
        members
            .iter()
            .any(|member| Some(member.peer) == alert.peer && member.role == Role::Worker)
    };
    OF_THE_LEADER.contains(&alert.name.as_str()) && !(alert.name == "disk-low" && is_about_worker())
}

/// The alert for a draining member that still holds placement groups.
pub fn draining(peer: PeerId, groups: usize) -> Option<Alert> {
    if groups == 0 {
        return None;
    }

    let message = format!(
        "{peer} is draining and still holds {} of pins: keep it running until other members \
         have copied them",
        plural(groups, "group")
    );
    Some(alert("draining", Some(peer), message))
}

/// The alert for a cluster with fewer possible holders than the `min` copies that a pin needs.
pub fn few_holders(holders: usize, min: usize) -> Option<Alert> {
    if holders >= min {
        return None;
    }

    let copies = if min == 1 { "copy" } else { "copies" };
    let message = format!(
        "pins need {min} {copies}, but {} can hold them: add a worker, or run \
         `ipfs-kit cluster undrain` for a drained member",
        plural(holders, "member")
    );
    Some(alert("few-holders", None, message))
}

/// The free bytes below which a disk of this size is nearly full.
pub fn low_disk_bytes(disk_total: u64) -> u64 {
    LOW_BYTES.min(disk_total / 100 * LOW_PERCENT)
}

/// The alert for a member whose disk is nearly full; `None` if it has enough space.
pub fn low_disk(member: &MemberResources) -> Option<Alert> {
    let Resources {
        disk_free,
        disk_total,
        ..
    } = member.resources;
    if disk_free >= low_disk_bytes(disk_total) {
        return None;
    }

    let forecast = match member.disk_trend {
        Some(bytes_per_hour) if bytes_per_hour < 0 => {
            let hours = plural(disk_free / bytes_per_hour.unsigned_abs(), "hour");
            format!(" and will be full in about {hours} at the current rate")
        }
        _ => String::new(),
    };

    let message = format!(
        "the disk of {} has {} left{forecast}: free up space, raise the member's `storage.max`, \
         or add a worker and drain this member",
        member.peer,
        format_size(disk_free)
    );
    Some(alert("disk-low", Some(member.peer), message))
}

/// The open alerts, by name and member.
#[derive(Clone, Debug, Default)]
pub struct Alerts {
    open: BTreeMap<(String, Option<PeerId>), Alert>,
}

impl Alerts {
    /// Takes the current problems; returns the alerts that open and those that close.
    pub fn update(&mut self, problems: Vec<Alert>, now_ms: u64) -> (Vec<Alert>, Vec<Alert>) {
        let mut opened = Vec::new();
        let mut before = std::mem::take(&mut self.open);

        for mut problem in problems {
            let key = (problem.name.clone(), problem.peer);
            match before.remove(&key) {
                Some(known) => problem.since_ms = known.since_ms,
                None => {
                    // An alert that was received from the leader already has its time.
                    if problem.since_ms == 0 {
                        problem.since_ms = now_ms;
                    }
                    opened.push(problem.clone());
                }
            }
            self.open.insert(key, problem);
        }

        (opened, before.into_values().collect())
    }

    /// The open alerts, the oldest first.
    pub fn open(&self) -> Vec<Alert> {
        let mut alerts: Vec<Alert> = self.open.values().cloned().collect();
        alerts.order_by_key(|alert| alert.since_ms);
        alerts
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::NodeId;

    use super::*;

    #[test]
    fn a_recovery_is_advised_only_if_most_voters_are_silent() {
        let advises_recovery = |states: [&str; 3]| {
            let voters = states.map(|state| MemberStatus {
                peer: PeerId::random(),
                node: NodeId(1),
                role: Role::Master,
                state: state.into(),
                voter: true,
                addresses: Vec::new(),
            });
            no_leader_advice(&voters).contains("cluster recover")
        };

        assert!(!advises_recovery(["alive", "draining", "suspect"]));
        assert!(advises_recovery(["alive", "lost", "suspect"]));
    }

    #[test]
    fn only_nearly_full_disks_are_a_problem() {
        let member = |free: u64, total: u64, disk_trend| {
            let resources = Resources {
                disk_free: free << 30,
                disk_total: total << 30,
                ..Resources::default()
            };
            MemberResources {
                peer: PeerId::random(),
                node: NodeId(1),
                role: Role::Worker,
                resources,
                disk_trend,
            }
        };

        assert!(
            [(20, 1_000), (5, 20), (0, 0)]
                .into_iter()
                .all(|(free, total)| low_disk(&member(free, total, None)).is_none())
        );

        let alert = low_disk(&member(4, 100, Some(-(1 << 30)))).unwrap();
        assert!(
            alert
                .message
                .contains("4.0 GiB left and will be full in about 4 hours"),
            "{}",
            alert.message
        );
    }

    #[test]
    fn a_master_is_unreachable_when_one_member_misses_it_for_long() {
        let [master, first, second] = [(); 3].map(|()| PeerId::random());
        let mut unreached = UnreachedMasters::default();
        assert_eq!(unreached.update(vec![(master, first)], 0), []);
        assert_eq!(unreached.update(vec![(master, second)], UNREACHED_MS), []);

        let both = vec![(master, first), (master, second)];
        let [alert] = &unreached.update(both.clone(), 2 * UNREACHED_MS)[..] else {
            panic!("not one alert")
        };
        assert!(
            alert.peer == Some(master) && alert.message.contains(&second.to_string()),
            "{alert:?}"
        );
        assert_eq!(unreached.update(both, 3 * UNREACHED_MS).len(), 1);
        assert_eq!(unreached.update(Vec::new(), 3 * UNREACHED_MS), []);
    }

    #[test]
    fn alerts_open_once_keep_their_time_and_close() {
        let member = |role, state: &str| {
            let peer = PeerId::random();
            let addresses = Vec::new();
            MemberStatus {
                peer,
                node: NodeId(1),
                role,
                state: state.into(),
                voter: true,
                addresses,
            }
        };
        let mut members = [
            member(Role::Master, "alive"),
            member(Role::Master, "alive"),
            member(Role::Worker, "lost"),
        ];
        let mut alerts = Alerts::default();
        let names = |alerts: &[Alert]| {
            alerts
                .iter()
                .map(|alert| alert.name.clone())
                .collect::<Vec<_>>()
        };

        let (opened, closed) = alerts.update(problems(true, &members), 5);
        assert_eq!(
            (names(&opened), closed.len()),
            (vec!["member-lost".into(), "two-masters".into()], 0)
        );

        members[2].state = "suspect".into();
        let (opened, closed) = alerts.update(problems(true, &members), 9);
        assert_eq!(
            (names(&opened), names(&closed)),
            (vec!["member-silent".into()], vec!["member-lost".into()])
        );
        assert_eq!(
            alerts
                .open()
                .iter()
                .map(|alert| alert.since_ms)
                .collect::<Vec<_>>(),
            [5, 9]
        );

        let (opened, closed) = alerts.update(problems(false, &members[..1]), 10);
        assert_eq!(
            (names(&opened), closed.len()),
            (vec!["no-leader".into()], 2)
        );
        assert!(
            alerts
                .open()
                .iter()
                .all(|alert| NAMES.contains(&alert.name.as_str()))
        );
    }
}
