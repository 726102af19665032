//! Sans-IO: problems of the cluster that its operator has to look at, and since when there are any.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    ClusterId,
    resources::{MemberResources, Resources},
    view::MemberStatus,
};
use crate::base::{PeerId, Role};

/// A problem, with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The kind of problem, such as `member-lost`.
    pub name: String,
    /// The member that has it.
    pub peer: Option<PeerId>,
    /// The problem and its remedy, as a sentence.
    pub message: String,
    /// Since when the leader knows it, in milliseconds since 1970.
    pub since_ms: u64,
}

/// The names of the first twelve alerts; [`OF_THE_LEADER`] has the later ones too.
pub const NAMES: [&str; 12] = *ALL.first_chunk().expect("none is removed");
/// The names of all alerts.
pub(in crate::cluster) const ALL: [&str; 18] = [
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
];
/// Those that [`problems`] does not find.
pub const OF_THE_LEADER: &[&str] = ALL.split_at(4).1;
/// A disk is nearly full with less than this share free, and less than these bytes.
const LOW_PERCENT: u64 = 5;
const LOW_BYTES: u64 = 10 << 30;
/// Longer than a member takes to dial a master that has started again, and to report that.
const UNREACHED_MS: u64 = 45_000;

fn alert(name: &'static str, peer: Option<PeerId>, message: String) -> Alert {
    Alert {
        name: name.into(),
        peer,
        message,
        since_ms: 0,
    }
}

/// The problems that the cluster's status shows.
pub fn problems(has_leader: bool, members: &[MemberStatus]) -> Vec<Alert> {
    let mut out = Vec::new();
    if !has_leader {
        let message = "there is no leader: start the masters that are down, a majority of them has to run; masters \
                       over 150 ms apart need '--timing wan', see 'ipfs-kit cluster recover --help'";
        out.push(alert("no-leader", None, message.into()));
    }
    for MemberStatus {
        peer, role, state, ..
    } in members
    {
        let (name, remedy) = match (state.as_str(), role) {
            ("lost", Role::Master) => (
                "member-lost",
                "start it again, or remove it ('ipfs-kit cluster remove') and let another master join",
            ),
            ("lost", _) => (
                "member-lost",
                "start it again, or remove it ('ipfs-kit cluster remove'); keep its repo while it may have the only copy of a pin",
            ),
            ("suspect", _) => (
                "member-silent",
                "it has been silent for some seconds; check its machine and network",
            ),
            _ => continue,
        };
        out.push(alert(
            name,
            Some(*peer),
            format!("the {role} {peer} is {state}: {remedy}"),
        ));
    }
    if members
        .iter()
        .filter(|member| member.role == Role::Master)
        .count()
        == 2
    {
        let message = "there are two masters, and without the voting one nothing can change: let a third join";
        out.push(alert("two-masters", None, message.into()));
    }
    out
}

/// The problem of a member whose sessions keep replacing each other.
pub(in crate::cluster) fn duplicated(peer: PeerId) -> Alert {
    let message = format!(
        "two daemons seem to run as {peer}, as after a machine was cloned with its repo: stop one, and let it join with a new repo"
    );
    alert("member-duplicated", Some(peer), message)
}

/// The problems of a cluster without a leader, in which empty repos wait to join in the places of
/// the `wiped` masters.
pub(in crate::cluster) fn problems_with_wiped(
    members: &[MemberStatus],
    wiped: &BTreeMap<PeerId, String>,
) -> Vec<Alert> {
    let is_wiped = |member: &&MemberStatus| {
        wiped.contains_key(&member.peer) && matches!(member.state.as_str(), "suspect" | "lost")
    };
    let (gone, others): (Vec<&MemberStatus>, Vec<_>) = members.iter().partition(is_wiped);
    if gone.is_empty() {
        return problems(false, members);
    }

    let votes = |members: &[&MemberStatus]| members.iter().filter(|member| member.voter).count();
    let remedy = if votes(&others) > votes(&gone) {
        "start the other masters that are down, and they join by themselves"
    } else {
        "the others are no majority. Bring the old repos back, or stop a master that has its repo, run \
         'ipfs-kit cluster recover --confirm' there and start it again"
    };
    let mut names: Vec<&str> = gone
        .iter()
        .map(|member| wiped[&member.peer].as_str())
        .collect();
    names.sort_unstable();
    let message = format!(
        "there is no leader, and masters are back with empty repos ({}): {remedy}",
        names.join(", ")
    );

    let mut out = problems(true, members);
    out.retain(|problem| gone.iter().all(|member| problem.peer != Some(member.peer)));
    out.insert(0, alert("no-leader", None, message));
    out
}

/// The problem of members that neither their names nor the paths of their repos tell apart, if
/// there are several.
pub(in crate::cluster) fn duplicate_name(name: &str, peers: &[PeerId]) -> Option<Alert> {
    let [first, second, ..] = peers else {
        return None;
    };
    let message = format!(
        "{} members are called {name}, among them {first} and {second}: give each its own node.name, and remove those \
         that are gone ('ipfs-kit cluster remove')",
        peers.len()
    );
    Some(alert("name-duplicated", Some(*first), message))
}

/// The problem of so many members of another cluster that look for their masters in this one.
pub(in crate::cluster) fn stranded(count: usize, example: PeerId, cluster: ClusterId) -> Alert {
    let message = format!(
        "members of the earlier cluster {cluster} look for their masters here ({count}, such as {example}), and this \
         cluster lacks their pins: restore its backup ('ipfs-kit cluster restore'), or on each run \
         'ipfs-kit cluster leave --force', restart it and pass its pins to 'ipfs-kit cluster pin import'"
    );
    alert("members-stranded", None, message)
}

/// The problem of a worker whose build cannot copy pins.
pub(in crate::cluster) fn outdated(peer: PeerId) -> Alert {
    let message = format!(
        "the worker {peer} runs an earlier ipfs-kit, which keeps no copies of pins: upgrade it"
    );
    alert("member-outdated", Some(peer), message)
}

/// The problem of a cluster that has its maximum of task records, many of them of `author`.
pub(in crate::cluster) fn tasks_full(author: Option<PeerId>) -> Alert {
    let refused = author
        .map(|peer| format!(", and refuses tasks of {peer}, which has many of them"))
        .unwrap_or_default();
    let message = format!(
        "the cluster has its maximum of task records{refused}: each goes an hour after its task's deadline; submit large \
         numbers of tasks as jobs or with wait_ms, whose records go sooner"
    );
    alert("tasks-full", None, message)
}

/// The problem of a member that has suspended kinds of tasks.
pub(in crate::cluster) fn suspended(peer: PeerId, kinds: &[&str]) -> Alert {
    let message = format!(
        "{peer} has suspended its tasks of kind {}, because its last attempts failed: see 'ipfs-kit doctor' and the log there",
        kinds.join(", ")
    );
    alert("kind-suspended", Some(peer), message)
}

/// Since when members have no connection to masters that the leader hears from, by master and
/// member.
#[derive(Debug, Default)]
pub(in crate::cluster) struct UnreachedMasters(BTreeMap<(PeerId, PeerId), u64>);

impl UnreachedMasters {
    /// Takes the pairs of master and member that are unreached now; returns one problem for each
    /// master that stays unreached.
    pub(in crate::cluster) fn update(
        &mut self,
        pairs: Vec<(PeerId, PeerId)>,
        now_ms: u64,
    ) -> Vec<Alert> {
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
                "the master {master} runs, but {member} cannot connect to it, which matters when the leader changes: open \
                 that master's swarm port to all members, and name a forwarded port in its setting swarm.announce"
            );
            alert("master-unreachable", Some(master), message)
        };
        by_master.into_iter().map(problem).collect()
    }
}

/// The problem of a member that cannot copy pins.
pub fn failed_copies(peer: PeerId, count: usize, reason: &str) -> Alert {
    let message = format!(
        "{peer} cannot copy {count} pins, one of them because: {reason}; 'ipfs-kit cluster pin ls --state failed' lists them, and \
         'cluster pin recover' tries again at once"
    );
    alert("copies-failed", Some(peer), message)
}

/// Says how many pins are below their target, if any, and how many of them have no copy.
pub(in crate::cluster) fn lacking_copies(pins: u64, unavailable: u64) -> Option<String> {
    let without = if unavailable > 0 {
        format!(" ({unavailable} without any)")
    } else {
        String::new()
    };
    let are = if pins == 1 { "pin is" } else { "pins are" };
    (pins > 0).then(|| format!("{pins} {are} below the target of copies{without}"))
}

/// The problem of pins below their target, in a cluster that may have too few members for it.
pub(in crate::cluster) fn under_replicated(
    pins: u64,
    unavailable: u64,
    few_members: bool,
) -> Option<Alert> {
    let remedy = match few_members {
        true => "too few members can hold copies, so let another join or lower pins.target_copies",
        false => "'cluster pin status CID' says why",
    };
    let counts = lacking_copies(pins, unavailable)?;
    let message =
        format!("{counts}: see 'ipfs-kit cluster pin ls --state under-replicated'; {remedy}");
    Some(alert("pins-under-replicated", None, message))
}

/// Whether an alert of the leader adds to the [`problems`] that make the cluster unhealthy. A full
/// worker does not: others make its copies, or another alert opens.
pub(crate) fn affects_health(alert: &Alert, members: &[MemberStatus]) -> bool {
    let of_worker = || {
        members
            .iter()
            .any(|member| Some(member.peer) == alert.peer && member.role == Role::Worker)
    };
    OF_THE_LEADER.contains(&alert.name.as_str()) && !(alert.name == "disk-low" && of_worker())
}

/// The problem of a drained member while it holds groups of pins.
pub fn draining(peer: PeerId, groups: usize) -> Option<Alert> {
    let message = || {
        format!(
            "the drained {peer} still holds {groups} groups of pins: keep it running until others have them"
        )
    };
    (groups > 0).then(|| alert("draining", Some(peer), message()))
}

/// The problem of a cluster with fewer members that can hold copies than a pin needs.
pub fn few_holders(holders: usize, min: usize) -> Option<Alert> {
    let message = || {
        format!(
            "pins need {min} copies, but {holders} members can hold them: let a worker join, or undrain one"
        )
    };
    (holders < min).then(|| alert("few-holders", None, message()))
}

/// The problem of a member whose disk is nearly full, if it is.
pub fn low_disk(member: &MemberResources) -> Option<Alert> {
    let MemberResources {
        peer,
        resources:
            Resources {
                disk_free,
                disk_total,
                ..
            },
        disk_trend,
        ..
    } = *member;
    let low = disk_total > 0 && disk_free < LOW_BYTES && disk_free < disk_total / 100 * LOW_PERCENT;
    let soon = disk_trend
        .filter(|trend| *trend < 0)
        .map(|trend| disk_free / trend.unsigned_abs());
    let soon = soon
        .map(|hours| format!(", and is full in about {hours} hours if this continues"))
        .unwrap_or_default();
    let message = || {
        format!(
            "the disk of {peer} has {} MiB left{soon}: free some space there, raise its storage.max, or let another worker join and drain this one",
            disk_free >> 20
        )
    };
    low.then(|| alert("disk-low", Some(peer), message()))
}

/// Open alerts.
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
                    // One that comes from the leader has its time.
                    problem.since_ms = if problem.since_ms == 0 {
                        now_ms
                    } else {
                        problem.since_ms
                    };
                    opened.push(problem.clone());
                }
            }
            self.open.insert(key, problem);
        }
        (opened, before.into_values().collect())
    }

    /// The open alerts, the oldest first.
    pub fn open(&self) -> Vec<Alert> {
        let mut out: Vec<Alert> = self.open.values().cloned().collect();
        out.sort_by_key(|alert| alert.since_ms);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::NodeId;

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
                .contains("4096 MiB left, and is full in about 4 hours"),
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
