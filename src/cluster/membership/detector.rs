//! Sans-IO: failure detector: members are suspect, then lost, after silence. Suspicion never
//! becomes a log entry.

use std::collections::BTreeMap;

use ipfs_kit_base::NodeId;

/// A member silent this long is suspect and gets no new tasks.
pub(crate) const SUSPECT_MS: u64 = 3_000;
/// A member silent this long is lost, and its tasks are assigned again.
pub const LOST_MS: u64 = 10_000;
/// The longest gap between two ticks of the leader that counts in full as silence of the members.
/// A heartbeat waits for several of the leader's tasks, each about as long as a tick is late.
const MAX_GAP_MS: u64 = 250;

/// A member's health, by the time since its last heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberHealth {
    /// Silent for less than [`SUSPECT_MS`].
    Alive,
    /// Silent for [`SUSPECT_MS`].
    Suspect,
    /// Silent for [`LOST_MS`].
    Lost,
}

/// A change that belongs in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthChange {
    /// The member was silent for [`LOST_MS`].
    Lost(NodeId),
    /// A lost member is heard again.
    Back(NodeId),
}

#[derive(Clone, Copy, Debug)]
struct LastHeard {
    last_ms: u64,
    logged_lost: bool,
}

impl LastHeard {
    fn health(&self, now_ms: u64, delay_ms: u64) -> MemberHealth {
        match now_ms.saturating_sub(self.last_ms) {
            LOST_MS.. => MemberHealth::Lost,
            silent_ms if silent_ms >= SUSPECT_MS + delay_ms => MemberHealth::Suspect,
            _ => MemberHealth::Alive,
        }
    }
}

/// The last heartbeat of each member.
#[derive(Clone, Debug, Default)]
pub struct FailureDetector {
    seen: BTreeMap<NodeId, LastHeard>,
    ticked_ms: Option<u64>,
    /// See [`FailureDetector::own_delay_ms`].
    paused_ms: u64,
    /// See [`FailureDetector::allow_delay`].
    delay_ms: u64,
}

impl FailureDetector {
    /// Starts watching a member, as if it was heard now unless the log has it as lost. For a member
    /// that is already watched, adopts the log's state: a proposal that timed out may have been
    /// committed after all.
    pub fn watch(&mut self, node: NodeId, logged_lost: bool, now_ms: u64) {
        // A member that is lost in the log must be heard before it is alive again.
        let last_ms = if logged_lost {
            now_ms.saturating_sub(LOST_MS)
        } else {
            now_ms
        };
        let seen = self.seen.entry(node).or_insert(LastHeard {
            last_ms,
            logged_lost,
        });

        if logged_lost && !seen.logged_lost {
            seen.last_ms = last_ms;
        }
        seen.logged_lost = logged_lost;
    }

    /// Stops watching a member.
    pub fn forget(&mut self, node: NodeId) {
        self.seen.remove(&node);
    }

    /// Records a heartbeat.
    pub fn heard(&mut self, node: NodeId, now_ms: u64) {
        if let Some(seen) = self.seen.get_mut(&node) {
            seen.last_ms = seen.last_ms.max(now_ms);
        }
    }

    /// Records that the leader is running. A leader that is paused or short of CPU hears members
    /// late, so a long gap between ticks does not count as their silence.
    pub fn tick(&mut self, now_ms: u64) {
        let Some(before_ms) = self.ticked_ms.replace(now_ms) else {
            return;
        };
        let paused_ms = now_ms.saturating_sub(before_ms).saturating_sub(MAX_GAP_MS);
        if paused_ms == 0 {
            return;
        }

        self.paused_ms += paused_ms;
        for seen in self.seen.values_mut() {
            seen.last_ms = seen.last_ms.saturating_add(paused_ms).min(now_ms);
        }
    }

    /// All the time that has not counted as silence, with that of a tick that is overdue now.
    pub fn own_delay_ms(&self, now_ms: u64) -> u64 {
        let gap_ms = now_ms.saturating_sub(self.ticked_ms.unwrap_or(now_ms));
        self.paused_ms + gap_ms.saturating_sub(MAX_GAP_MS)
    }

    /// Sets how long the network may delay a heartbeat. A member becomes suspect that much later;
    /// [`LOST_MS`] stays, as the leases of its tasks do.
    pub(crate) fn allow_delay(&mut self, delay_ms: u64) {
        self.delay_ms = delay_ms;
    }

    /// Records that a change was committed to the log.
    pub fn logged(&mut self, change: HealthChange) {
        let (node, lost) = match change {
            HealthChange::Lost(node) => (node, true),
            HealthChange::Back(node) => (node, false),
        };
        if let Some(seen) = self.seen.get_mut(&node) {
            seen.logged_lost = lost;
        }
    }

    /// A member's health; one that is not watched is lost.
    pub fn status(&self, node: NodeId, now_ms: u64) -> MemberHealth {
        self.seen.get(&node).map_or(MemberHealth::Lost, |seen| {
            seen.health(now_ms, self.delay_ms)
        })
    }

    /// Whether a watched member was silent at the last tick, and has been since.
    pub(crate) fn was_silent(&self, node: NodeId) -> bool {
        self.seen
            .get(&node)
            .zip(self.ticked_ms)
            .is_some_and(|(seen, at_ms)| seen.health(at_ms, self.delay_ms) != MemberHealth::Alive)
    }

    /// The health of every watched member.
    pub fn all(&self, now_ms: u64) -> BTreeMap<NodeId, MemberHealth> {
        self.seen
            .keys()
            .map(|node| (*node, self.status(*node, now_ms)))
            .collect()
    }

    /// The changes to log now, repeated until [`FailureDetector::logged`].
    pub fn changes(&self, now_ms: u64) -> Vec<HealthChange> {
        let mut changes = Vec::new();
        for (&node, seen) in &self.seen {
            match seen.health(now_ms, self.delay_ms) {
                MemberHealth::Lost if !seen.logged_lost => changes.push(HealthChange::Lost(node)),
                MemberHealth::Alive if seen.logged_lost => changes.push(HealthChange::Back(node)),
                _ => {}
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);

    #[test]
    fn a_silent_member_is_suspect_then_lost_and_logged_once() {
        let mut health = FailureDetector::default();
        health.watch(A, false, 1_000);
        assert_eq!(health.status(A, 3_999), MemberHealth::Alive);
        assert_eq!(health.status(A, 4_000), MemberHealth::Suspect);
        assert!(health.changes(10_999).is_empty(), "suspicion is not logged");
        assert_eq!(health.changes(11_000), vec![HealthChange::Lost(A)]);
        assert_eq!(
            health.changes(12_000),
            vec![HealthChange::Lost(A)],
            "repeated until it is logged"
        );

        health.logged(HealthChange::Lost(A));
        assert!(health.changes(13_000).is_empty());

        health.heard(A, 14_000);
        assert_eq!(health.changes(14_000), vec![HealthChange::Back(A)]);
        health.logged(HealthChange::Back(A));
        assert!(health.changes(14_500).is_empty());
    }

    #[test]
    fn a_slow_network_delays_suspicion_but_not_the_loss() {
        let mut health = FailureDetector::default();
        health.watch(A, false, 0);
        health.allow_delay(800);

        assert_eq!(health.status(A, SUSPECT_MS + 799), MemberHealth::Alive);
        assert_eq!(health.status(A, SUSPECT_MS + 800), MemberHealth::Suspect);
        assert_eq!(health.status(A, LOST_MS), MemberHealth::Lost);
    }

    #[test]
    fn a_pause_of_the_leader_is_no_silence_of_the_members() {
        let mut health = FailureDetector::default();
        let lost = NodeId(2);
        let early = NodeId(3);
        for node in [A, lost, early] {
            health.watch(node, node == lost, 20_000);
        }
        health.tick(20_000);

        // After the pause, one heartbeat is read before the next tick.
        health.heard(early, 80_000);
        health.tick(80_000);
        assert_eq!(health.changes(80_000), []);
        assert_eq!(
            [A, lost].map(|node| health.status(node, 80_000)),
            [MemberHealth::Alive, MemberHealth::Lost]
        );

        // A leader that stalls again and again still finds silent members.
        (1..=39).for_each(|stall| health.tick(80_000 + stall * 5_000));
        assert_eq!(health.changes(275_000), [HealthChange::Lost(A)]);
        assert_eq!(health.status(early, 276_000), MemberHealth::Lost);
    }

    #[test]
    fn a_leader_that_is_short_of_cpu_suspects_no_member() {
        let mut health = FailureDetector::default();
        health.watch(A, false, 0);
        health.tick(0);

        // Each of its tasks runs once a second, and a heartbeat passes six.
        for second in 1..=60 {
            health.tick(second * 1_000);
            assert!(!health.was_silent(A));
            if second % 6 == 0 {
                health.heard(A, second * 1_000);
            }
        }
        assert_eq!(health.own_delay_ms(60_000), 45_000);
        assert_eq!(health.own_delay_ms(70_250), 55_000);
    }

    #[test]
    fn a_new_leader_watches_from_now_and_keeps_members_lost_in_the_log() {
        let mut health = FailureDetector::default();
        health.watch(A, true, 50_000);
        assert_eq!(health.status(A, 50_000), MemberHealth::Lost);
        assert!(health.changes(50_000).is_empty());

        health.heard(A, 50_100);
        assert_eq!(health.changes(50_100), vec![HealthChange::Back(A)]);

        health.watch(A, true, 60_000);
        assert_eq!(
            health.status(A, 50_200),
            MemberHealth::Alive,
            "watching again changes nothing"
        );

        health.heard(A, 40_000);
        assert_eq!(
            health.status(A, 50_200),
            MemberHealth::Alive,
            "an old beat does not age it"
        );

        health.forget(A);
        assert_eq!(health.status(A, 50_200), MemberHealth::Lost);
    }
}
