//! Sans-IO: which lost workers are removed when the cluster nearly has its maximum of members.

use std::collections::BTreeSet;

use ipfs_kit_base::{NodeId, OrderBy, Role};
use ipfs_kit_cluster::model::{Member, MemberState, PinRecord};

/// Member slots that the leader keeps free for joining nodes.
pub(crate) const FREE_SLOTS: u64 = 100;
/// A worker must have been lost this long to be evicted, in milliseconds.
pub(crate) const LOST_MS: u64 = 3_600_000;

/// Lost workers, and which of them hold the only copies of pinned content.
#[derive(Clone, Debug, Default)]
pub(crate) struct EvictionPlan {
    /// The candidates for eviction, longest lost first.
    lost: Vec<NodeId>,
    /// The members that are not lost.
    present: BTreeSet<NodeId>,
    /// The holders of pins that no present member holds.
    needed: BTreeSet<NodeId>,
}

impl EvictionPlan {
    /// Finds the lost workers among `members` at `now_ms`, the log's time. Nodes in `masters`, the
    /// Raft membership, stay.
    pub(crate) fn new(members: &[Member], masters: &BTreeSet<NodeId>, now_ms: u64) -> Self {
        let is_candidate = |member: &&Member| {
            member.state == MemberState::Lost
                && member.role == Role::Worker
                && !masters.contains(&member.node)
                && now_ms.saturating_sub(member.since_ms) >= LOST_MS
        };

        let mut lost: Vec<&Member> = members.iter().filter(is_candidate).collect();
        lost.order_by_key(|m| (m.since_ms, m.node));
        EvictionPlan::of(members, lost.into_iter().map(|m| m.node).collect())
    }

    /// The plan for these `lost` workers among `members`.
    pub(super) fn of(members: &[Member], lost: Vec<NodeId>) -> Self {
        let present = members
            .iter()
            .filter(|m| m.state != MemberState::Lost)
            .map(|m| m.node)
            .collect();
        EvictionPlan {
            lost,
            present,
            needed: BTreeSet::new(),
        }
    }

    /// Whether no worker can be evicted.
    pub(crate) fn is_empty(&self) -> bool {
        self.lost.is_empty()
    }

    /// Takes a pin into account: its lost holders stay when no present member holds it.
    pub(crate) fn pinned(&mut self, pin: &PinRecord) {
        if !pin.holders.iter().any(|node| self.present.contains(node)) {
            self.needed.extend(&pin.holders);
        }
    }

    /// The workers that can be evicted.
    pub(crate) fn evictable(&self) -> Vec<NodeId> {
        self.lost
            .iter()
            .filter(|node| !self.needed.contains(node))
            .copied()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{Block, Codec, Hash, PeerId};

    use super::*;

    const T: u64 = 100 * LOST_MS;

    fn member(n: u64, role: Role, state: MemberState, since_ms: u64) -> Member {
        Member {
            node: NodeId(n),
            peer: PeerId::random(),
            storage_id: [0; 16],
            role,
            state,
            since_ms,
        }
    }

    fn pin(holders: &[u64]) -> PinRecord {
        let cid = *Block::new(Codec::Raw, Hash::Sha2_256, vec![1])
            .unwrap()
            .cid();
        PinRecord {
            cid,
            holders: holders.iter().copied().map(NodeId).collect(),
            task: None,
            index: 1,
            time_ms: 1,
        }
    }

    #[test]
    fn only_workers_lost_for_long_are_evicted_longest_lost_first() {
        use MemberState::{Alive, Draining, Lost};
        let members = [
            member(1, Role::Master, Lost, 0),
            member(2, Role::Worker, Alive, 0),
            member(3, Role::Worker, Lost, T - LOST_MS),
            member(4, Role::Worker, Lost, 5),
            member(5, Role::Worker, Lost, T - LOST_MS + 1),
            member(6, Role::Worker, Draining, 0),
            member(7, Role::Worker, Lost, 3),
            member(8, Role::Worker, Lost, 4),
            member(9, Role::Worker, Lost, 4),
        ];

        let mut plan = EvictionPlan::new(&members, &BTreeSet::from([NodeId(9)]), T);
        assert_eq!(
            plan.evictable(),
            [7, 8, 4, 3].map(NodeId),
            "9 is in the Raft membership"
        );

        // A copy at a present member is enough; the only copies stay, even if two lost workers hold
        // them.
        plan.pinned(&pin(&[8, 6]));
        plan.pinned(&pin(&[7]));
        plan.pinned(&pin(&[4, 5]));
        assert_eq!(plan.evictable(), [8, 3].map(NodeId));
        assert!(EvictionPlan::new(&members[..2], &BTreeSet::new(), T).is_empty());
    }
}
