//! Sans-IO: a member's copies: the groups that it has read, the pins that are missing, and its
//! report of both.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ipfs_kit_base::{Cid, PeerId, backoff::Backoff};
use ipfs_kit_cluster::{
    link::pin_messages::{
        CopyFailure, GroupVersion, MAX_FAILED, MAX_LISTED, MAX_REASON_BYTES, PAGE, ReplicaReport,
        ReplicaState,
    },
    local::options::CopyError,
    state::{PinId, group::Group},
};

use super::queue::CopyQueue;

/// The wait before a failed copy is retried. The ceiling is high, because each attempt at content
/// that no peer has occupies a slot until it times out.
const COPY_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(5),
    max: Duration::from_secs(600),
};
/// The largest fraction by which jitter lengthens that wait.
const MAX_JITTER: f64 = 0.25;

/// The content of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Root {
    pub cid: Cid,
    /// The member to ask first. The DHT knows neither the results of jobs nor the files inside a
    /// folder.
    pub source: Option<PeerId>,
}

/// A pin that is not copied yet.
#[derive(Debug)]
struct Missing {
    root: Root,
    failures: u32,
    error: Option<CopyError>,
    /// The version of its group at which it was last read as changed.
    version: u64,
    /// Whether the pin was removed while it was being copied. The copy is then aborted and dropped.
    unpinned: bool,
    stored: Stored,
}

impl Missing {
    /// The reason for the last failure, with the marks of its facts.
    fn reported_reason(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        let facts = CopyFailure {
            keeps_partial_copy: self.stored != Stored::NoCopy,
            is_out_of_space: error.full,
        };
        Some(shortened(facts.mark(error.reason.clone())))
    }
}

/// What the member has of a missing pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stored {
    NoCopy,
    /// A copy that has lost blocks.
    Damaged,
    /// A copy whose blocks are back. Its fetch has yet to be aborted.
    Restored,
}

/// The member's copies: what it has read of its groups, and what is missing.
#[derive(Default)]
pub struct Replicas {
    /// The version at which each of the member's groups was last read.
    pub groups: BTreeMap<Group, u64>,
    missing: BTreeMap<PinId, Missing>,
    pub(super) queue: CopyQueue,
    /// Whether a copy has failed for lack of space since copies were last dropped.
    lacked_space: bool,
    /// See [`ReplicaReport::retries`].
    pub retries: u64,
    /// See [`ReplicaReport::log`].
    pub log: u64,
    /// See [`ReplicaReport::orphans`]. After a switch of roles they may be the only copies.
    pub orphans: BTreeSet<Group>,
    /// The version of each group up to which no copy counts as complete. Set from a loss of blocks
    /// until the audit has found the damaged copies.
    suspect: Option<BTreeMap<Group, u64>>,
}

impl Replicas {
    /// Records a pin as missing, and queues its copy.
    pub fn add(&mut self, pin: PinId, root: Root) {
        let version = self.groups.get(&Group::of(&pin)).copied().unwrap_or(0);
        let new = Missing {
            root,
            failures: 0,
            error: None,
            version,
            unpinned: false,
            stored: Stored::NoCopy,
        };

        if !self.missing.contains_key(&pin) {
            self.queue.push(pin, version);
        }
        self.missing.entry(pin).or_insert(new).unpinned = false;
    }

    /// Marks all copies as suspect after a loss of blocks. Returns whether that changes the report.
    pub(crate) fn mark_suspect(&mut self) -> bool {
        self.suspect.replace(self.groups.clone()) != self.suspect
    }

    /// Clears the mark once all damaged copies are known. Returns whether it was set.
    pub(crate) fn clear_suspect(&mut self) -> bool {
        self.suspect.take().is_some()
    }

    fn suspect_until(&self, group: Group) -> Option<u64> {
        self.suspect.as_ref()?.get(&group).copied()
    }

    /// Counts a stored copy as missing.
    pub(crate) fn add_damaged(&mut self, pin: PinId, cid: Cid) {
        self.add(pin, Root { cid, source: None });
        self.missing
            .entry(pin)
            .and_modify(|missing| missing.stored = Stored::Damaged);
    }

    pub fn damaged(&self) -> Vec<PinId> {
        self.missing
            .iter()
            .filter(|(_, missing)| missing.stored == Stored::Damaged)
            .map(|(pin, _)| *pin)
            .collect()
    }

    /// Records that a damaged copy has all its blocks again.
    pub fn restore(&mut self, pin: &PinId) {
        let Some(missing) = self
            .missing
            .get_mut(pin)
            .filter(|missing| missing.stored == Stored::Damaged)
        else {
            return;
        };

        if self.queue.is_running(pin) {
            missing.stored = Stored::Restored;
        } else {
            self.remove(pin);
        }
    }

    /// Records that a group was read at `version`, and requeues its missing pins that have
    /// `changed`.
    pub(crate) fn mark_read(&mut self, group: Group, version: u64, changed: &[PinId]) {
        self.groups.insert(group, version);
        self.orphans.remove(&group);
        if let Some(suspect) = &mut self.suspect {
            suspect.entry(group).or_insert(version);
        }

        for pin in changed {
            if let Some(missing) = self.missing.get_mut(pin) {
                missing.version = version;
                // A caller that has repeated the pin should wait for the new attempt, not see the
                // old error.
                missing.error.take_if(|error| error.full);
                self.queue.push(*pin, version);
            }
        }
    }

    /// Forgets a group that this member does not hold any more.
    pub fn release(&mut self, group: Group) {
        self.groups.remove(&group);
        for pin in self.missing_in(group) {
            self.remove(&pin);
        }
    }

    /// Retries all failed copies if one has lacked space. Call it after dropping copies.
    pub(crate) fn retry_full(&mut self) {
        if std::mem::take(&mut self.lacked_space) {
            self.queue.retry_now();
        }
    }

    /// How many pins are missing.
    pub fn len(&self) -> usize {
        self.missing.len()
    }

    /// Whether a running copy is not wanted any more.
    pub(crate) fn is_needless(&self, pin: &PinId) -> bool {
        self.missing
            .get(pin)
            .is_some_and(|missing| missing.unpinned || missing.stored == Stored::Restored)
    }

    /// Forgets a missing pin. If its copy is running, marks it to be aborted instead.
    pub fn remove(&mut self, pin: &PinId) {
        match self.missing.get_mut(pin) {
            Some(missing) if self.queue.is_running(pin) => {
                missing.unpinned = true;
                missing.stored = Stored::NoCopy;
            }
            Some(_) => {
                self.queue.remove(pin);
                self.missing.remove(pin);
            }
            None => {}
        }
    }

    /// Answers `CopiesRequest::States`: the name of each copy's state, and the reason for it.
    pub fn states(&self, pins: &[(PinId, u64)]) -> Vec<(String, Option<String>)> {
        pins.iter()
            .take(PAGE)
            .map(|(pin, version)| self.state(pin, *version))
            .map(|(state, reason)| (state.name().into(), reason))
            .collect()
    }

    /// The state of one copy. It counts as pinned only if its group was read at `version` or later.
    fn state(&self, pin: &PinId, version: u64) -> (ReplicaState, Option<String>) {
        let group = Group::of(pin);
        match self.missing.get(pin) {
            Some(missing) if missing.error.is_some() => {
                (ReplicaState::Failed, missing.reported_reason())
            }
            Some(_) if self.queue.is_running(pin) => (ReplicaState::Copying, None),
            None if self.suspect_until(group) >= Some(version) => (
                ReplicaState::Queued,
                Some("the member has lost blocks, and is checking its copies".into()),
            ),
            None if self.groups.get(&group) >= Some(&version) => (ReplicaState::Pinned, None),
            _ => (ReplicaState::Queued, None),
        }
    }

    /// Pairs each of `pins` that is missing with its root.
    pub fn roots(&self, pins: impl IntoIterator<Item = PinId>) -> Vec<(PinId, Root)> {
        pins.into_iter()
            .filter_map(|pin| Some((pin, self.missing.get(&pin)?.root)))
            .collect()
    }

    /// Records that `peer`, or this member if it is `None`, stores the root block of a missing pin.
    pub fn found(&mut self, pin: PinId, peer: Option<PeerId>) {
        self.missing
            .entry(pin)
            .and_modify(|missing| missing.root.source = peer.or(missing.root.source));
        self.queue.found(pin);
    }

    /// The pins that are missing in a group.
    pub(crate) fn missing_in(&self, group: Group) -> BTreeSet<PinId> {
        let (before, last) = group.bounds();
        let missing = self
            .missing
            .range(before..=last)
            .filter(|(_, missing)| !missing.unpinned);
        missing.map(|(pin, _)| *pin).collect()
    }

    /// Builds the report for the leader, except for resources and connectivity.
    pub fn report(&self) -> ReplicaReport {
        let groups = self.groups.iter().map(|(group, version)| GroupVersion {
            group: *group,
            version: *version,
        });
        let (mut failed, missing): (Vec<_>, Vec<_>) = self
            .missing
            .iter()
            .filter(|(_, missing)| !missing.unpinned)
            .partition(|(_, missing)| missing.error.is_some());
        let open = (failed.len() + missing.len()) as u64;
        let full = failed
            .iter()
            .any(|(_, missing)| missing.error.as_ref().is_some_and(|error| error.full));

        let cut_off = failed.split_off(failed.len().min(MAX_FAILED));
        let failed: Vec<_> = failed
            .into_iter()
            .filter_map(|(pin, missing)| Some((*pin, missing.reported_reason()?)))
            .collect();
        let max_missing = MAX_LISTED - failed.len();

        // With more missing pins the report is truncated, and no copy counts as complete. Naming
        // the unlisted groups then would cost a log entry for each group that is completed.
        let mut unlisted = BTreeMap::new();
        if missing.len() <= max_missing {
            for (pin, missing) in cut_off {
                let version = unlisted.entry(Group::of(pin)).or_default();
                *version = missing.version.max(*version);
            }
            for (group, suspect) in self.suspect.iter().flatten() {
                let version = unlisted.entry(*group).or_default();
                *version = u64::max(*version, *suspect);
            }
        }

        ReplicaReport {
            groups: groups.collect(),
            missing: missing
                .into_iter()
                .take(max_missing)
                .map(|(pin, _)| *pin)
                .collect(),
            failed,
            open,
            unlisted: unlisted
                .into_iter()
                .map(|(group, version)| GroupVersion { group, version })
                .collect(),
            full,
            orphans: self.orphans.clone(),
            retries: self.retries,
            log: self.log,
            ..ReplicaReport::default()
        }
    }

    /// Marks the next copies as running, and returns them for the caller to start.
    pub fn due(&mut self, now_ms: u64) -> Vec<(PinId, Root)> {
        let pins = self.queue.start(now_ms);
        self.roots(pins)
    }

    /// The time until a copy can be tried again.
    pub(crate) fn next_retry_delay(&self, now_ms: u64) -> Duration {
        self.queue.next_retry_ms().map_or(COPY_BACKOFF.max, |next| {
            Duration::from_millis(next.saturating_sub(now_ms))
        })
    }

    /// Records the result of a copy, which is `None` if it was aborted. Returns whether the caller
    /// must drop the copy.
    pub fn done(
        &mut self,
        pin: &PinId,
        result: Option<Result<(), CopyError>>,
        now_ms: u64,
        jitter: f64,
    ) -> bool {
        let Some(missing) = self.missing.get_mut(pin) else {
            return false;
        };

        if missing.unpinned || missing.stored == Stored::Restored || result == Some(Ok(())) {
            self.queue.remove(pin);
            return self
                .missing
                .remove(pin)
                .is_some_and(|missing| missing.unpinned);
        }

        let mut retry_ms = None;
        if let Some(Err(CopyError { reason, full })) = result {
            missing.failures += 1;
            self.lacked_space |= full;
            missing.error = Some(CopyError {
                reason: shortened(reason),
                full,
            });

            let delay = COPY_BACKOFF
                .wait(missing.failures, 0.0)
                .mul_f64(1.0 + jitter * MAX_JITTER);
            retry_ms = Some(now_ms + delay.as_millis() as u64);
        }
        self.queue.ended(*pin, retry_ms);
        false
    }
}

/// Truncates a reason to [`MAX_REASON_BYTES`]. Keeps its end, which says what to do.
fn shortened(reason: String) -> String {
    const CUT: &str = "… ";
    if reason.len() <= MAX_REASON_BYTES {
        return reason;
    }

    let end = &reason[reason.ceil_char_boundary(reason.len() - (MAX_REASON_BYTES - CUT.len()))..];
    format!(
        "{CUT}{}",
        end.split_once(' ').map_or(end, |(_, words)| words)
    )
}

#[cfg(test)]
mod tests {
    use ipfs_kit_cluster::state::subgroup::Subgroup;

    use super::*;
    use crate::reports;

    fn complete_version(report: &ReplicaReport, group: Group) -> Option<u64> {
        reports::complete_version(report, Subgroup::whole(group), &BTreeSet::new())
    }

    fn root() -> Root {
        Root {
            cid: Cid::new_v1(
                0x55,
                ipfs_kit_base::cid::Hash::Sha2_256.digest(b"x").unwrap(),
            ),
            source: None,
        }
    }

    #[test]
    fn failed_copies_are_tried_again_ever_later() {
        let pin = PinId([7; 32]);
        let mut replicas = Replicas::default();
        replicas.add(pin, root());

        let mut now = 0;
        for (nth, pause) in [5_000, 10_000, 20_000].into_iter().enumerate() {
            assert_eq!(replicas.due(now), [(pin, root())]);
            assert!(replicas.due(now).is_empty(), "it is running");
            replicas.done(
                &pin,
                Some(Err(CopyError {
                    reason: "no provider".into(),
                    full: false,
                })),
                now,
                0.0,
            );

            assert_eq!(
                replicas.next_retry_delay(now),
                Duration::from_millis(pause),
                "failure {nth}"
            );
            let report = replicas.report();
            assert_eq!(
                (report.open, report.missing.len(), &report.failed[0].1[..]),
                (1, 0, "no provider")
            );
            now += pause;
        }

        assert!(!replicas.done(&pin, Some(Ok(())), now, 0.0));
        assert_eq!(replicas.report(), ReplicaReport::default());
    }

    #[test]
    fn after_a_start_with_damage_only_newer_copies_count_until_the_audit_ends() {
        let pin = PinId([7; 32]);
        let group = Group::of(&pin);
        let mut replicas = Replicas::default();
        replicas.mark_suspect();
        replicas.mark_read(group, 5, &[]);
        replicas.mark_read(group, 6, &[]);

        let report = replicas.report();
        assert_eq!(
            (
                complete_version(&report, group),
                report.unlisted_until(group)
            ),
            (None, Some(5))
        );
        let states = replicas.states(&[(pin, 5), (pin, 6)]);
        assert_eq!([&states[0].0, &states[1].0], ["queued", "pinned"]);

        assert!(replicas.clear_suspect());
        assert_eq!(complete_version(&replicas.report(), group), Some(6));
    }

    #[test]
    fn a_long_reason_keeps_its_remedy() {
        let reason = shortened(format!("{}; raise storage.max", "voll ä ".repeat(40)));
        assert!(
            reason.len() <= MAX_REASON_BYTES && reason.ends_with("; raise storage.max"),
            "{reason}"
        );
        assert!(shortened("ä".repeat(200)).len() <= MAX_REASON_BYTES);
    }

    #[test]
    fn a_pin_that_is_removed_and_added_while_it_is_copied_keeps_its_copy() {
        let pin = PinId([7; 32]);
        let mut replicas = Replicas::default();
        for (again, dropped) in [(false, true), (true, false)] {
            replicas.add(pin, root());
            assert_eq!(replicas.due(0).len(), 1);

            replicas.remove(&pin);
            assert_eq!(
                (
                    replicas.report(),
                    replicas.missing_in(Group::of(&pin)).len()
                ),
                (ReplicaReport::default(), 0)
            );

            if again {
                replicas.add(pin, root());
            }
            assert!(replicas.due(0).is_empty(), "one copy at a time");
            assert_eq!(replicas.done(&pin, Some(Ok(())), 0, 0.0), dropped);
            assert!(replicas.missing.is_empty());
        }
    }

    #[test]
    fn a_pin_that_is_added_while_its_copy_is_aborted_is_copied_again_at_once() {
        let pin = PinId([7; 32]);
        let mut replicas = Replicas::default();
        replicas.add(pin, root());
        replicas.due(0);

        replicas.remove(&pin);
        replicas.add(pin, root());
        assert!(!replicas.done(&pin, None, 0, 0.0));
        assert_eq!(
            (replicas.report().missing, replicas.due(0)),
            (vec![pin], vec![(pin, root())])
        );
    }
}
