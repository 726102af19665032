//! Eviction: removes workers that were lost long ago when the cluster nearly has its maximum of
//! members.

use std::{collections::BTreeSet, time::Duration};

use ipfs_kit_base::{HasKind, NodeId, time};
use ipfs_kit_cluster::{
    local::boot_ms,
    membership::{detector::MemberHealth, leader::MAX_CHANGES},
    model::MemberState,
    raft::State,
    state::{Command, MAX_MEMBERS, StateError},
};
use ipfs_kit_tasks::leader::LeaderMsg;

use super::{
    Monitor,
    eviction_plan::{EvictionPlan, FREE_SLOTS},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The number of pins that are read at once.
const PAGE_SIZE: usize = 1_000;

/// The workers that can be evicted, longest lost first.
fn evictable(
    state: &State,
    masters: &BTreeSet<NodeId>,
    now_ms: u64,
) -> Result<Vec<NodeId>, StateError> {
    unneeded(state, EvictionPlan::new(&state.members()?, masters, now_ms))
}

/// The workers of a plan that no pin needs. Reads every pin; there may be millions.
pub(super) fn unneeded(state: &State, mut plan: EvictionPlan) -> Result<Vec<NodeId>, StateError> {
    let mut after = None;
    while !plan.is_empty() {
        let page = state.pins(after.as_ref(), PAGE_SIZE)?;
        for (_, pin) in &page {
            plan.pinned(pin);
        }
        match page.last() {
            Some((id, _)) if page.len() == PAGE_SIZE => after = Some(*id),
            _ => break,
        }
    }
    Ok(plan.evictable())
}

impl Monitor {
    /// Keeps [`FREE_SLOTS`] free, on the leader.
    pub(crate) async fn keep_slots_free(&self) {
        loop {
            let started = time::now();
            if let Err(e) = self.free_slots(MAX_MEMBERS).await {
                error!(kind = ?e.kind(), "failed to find lost workers to evict: {e}");
            }

            // Reading millions of pins takes a while: at most a tenth of the time goes into it.
            self.raft
                .next_turn(CHECK_INTERVAL.max(10 * started.elapsed()))
                .await;
        }
    }

    /// The number of members to evict so that [`FREE_SLOTS`] of `max_members` are free.
    fn excess_members(&self, max_members: u64) -> usize {
        let members = self.raft.state().meta().map_or(0, |meta| meta.members);
        (members + FREE_SLOTS).saturating_sub(max_members) as usize
    }

    async fn free_slots(&self, max_members: u64) -> Result<(), StateError> {
        let status = self.raft.status();
        let state = self.raft.state().clone();
        let now_ms = self.link.confirmed_log_ms();
        let masters = status
            .voters
            .iter()
            .chain(&status.learners)
            .map(|(node, _)| *node)
            .collect();

        if self.excess_members(max_members) > 0
            && let Ok(nodes) =
                ipfs_kit_base::spawn_blocking(move || evictable(&state, &masters, now_ms)).await
        {
            self.evict(nodes?, max_members).await;
        }
        Ok(())
    }

    /// The holders of the groups of pins that no member is known to have completely.
    fn needed_holders(&self) -> BTreeSet<NodeId> {
        let complete = self.pins.progress.complete(boot_ms());
        let groups = &complete.groups;
        groups
            .all()
            .filter(|group| complete.of(*group).is_empty())
            .flat_map(|group| groups.holders(group))
            .collect()
    }

    /// Removes as many of `nodes` as needed. Skips those that are no longer lost, run a task, or
    /// may hold the only copy of a pin.
    async fn evict(&self, nodes: Vec<NodeId>, max_members: u64) {
        let mut nodes = self
            .tasks
            .ask(|answer| LeaderMsg::Idle(nodes, answer))
            .await
            .unwrap_or_default();

        let needed = self.needed_holders();
        nodes.retain(|node| {
            let is_lost_in_log = matches!(
            self.raft.state().member(*node),
            Ok(Some(member)) if member.state == MemberState::Lost
                    );
            is_lost_in_log
                && self.members.health(*node, boot_ms()) == MemberHealth::Lost
                && !needed.contains(node)
        });
        nodes.truncate(self.excess_members(max_members).min(MAX_CHANGES));
        if nodes.is_empty() {
            return;
        }

        warn!(
            removed = nodes.len(),
            "the cluster is near its member limit; removing the workers that have been lost \
             longest, which will have to join again"
        );
        let removals = nodes
            .into_iter()
            .map(|node| Command::Remove { node })
            .collect();
        if let Err(e) = self.raft.propose_all(removals).await {
            debug!("failed to evict lost workers: {e}");
        }
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_cluster::state::TaskCommand;
    use std::{collections::BTreeMap, time::Duration};

    use test_support::poll;

    use ipfs_kit_base::{Block, Codec, Hash, PeerId, Role};
    use ipfs_kit_cluster::{
        Via,
        model::MemberInfo,
        state::{
            PinChange, PinId, Reply,
            group::{self, Group},
        },
    };

    use super::*;
    use crate::tests::Node;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Waits until the failure detector and the scheduler know of a lost member.
    async fn until_idle(master: &Node, node: NodeId) {
        let leader = master.services();
        poll("it is silent", async || {
            leader.members.is_silent(node).then_some(())
        })
        .await;
        poll("it is idle", async || {
            leader
                .tasks
                .ask(|to| LeaderMsg::Idle(vec![node], to))
                .await
                .ok()?
                .pop()
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn workers_lost_long_ago_are_evicted_unless_they_are_needed() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let link = master.cluster.link().unwrap();
        let propose = async |command| link.propose_one(command, TIMEOUT).await.unwrap();

        let mut nodes = Vec::new();
        for n in 1..=5 {
            let member = MemberInfo {
                peer: PeerId::random(),
                storage_id: [n; 16],
                role: Role::Worker,
                addrs: Vec::new(),
            };
            match propose(Command::Admit {
                member,
                token_id: [0; 16],
            })
            .await
            {
                Reply::Admitted { node, .. } => nodes.push(node),
                other => panic!("{other:?}"),
            }
        }
        let [holds, runs, first, second, _here] = nodes[..] else {
            unreachable!()
        };

        let day = Duration::from_secs(24 * 3600);
        let task = master
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Direct, day)
            .await
            .unwrap()
            .id;
        propose(Command::from(TaskCommand::Assign {
            tasks: vec![task],
            node: runs,
            attempt: 1,
        }))
        .await;
        for node in [holds, runs, first, second] {
            propose(Command::Lost { node }).await;
        }

        // Only now, or the placement could make all of them holders.
        let cid = *Block::new(Codec::Raw, Hash::Sha2_256, vec![1])
            .unwrap()
            .cid();
        let pin = PinChange::Put {
            id: PinId([1; 32]),
            cid,
            holders: vec![holds],
        };
        propose(Command::PinBatch { changes: vec![pin] }).await;

        let state = master.cluster.raft().unwrap().state().clone();
        let removed = || {
            nodes
                .iter()
                .copied()
                .filter(|node| state.is_removed(*node).unwrap())
                .collect::<Vec<_>>()
        };
        until_idle(&master, second).await;
        let look = async |max_members| master.services().free_slots(max_members).await.unwrap();

        // Six members, and one slot too few; but no member was lost for long.
        look(5 + FREE_SLOTS).await;
        assert_eq!(removed(), []);

        link.clock.set_skipped(2 * 3_600_000);
        look(6 + FREE_SLOTS).await;
        assert_eq!(removed(), [], "below the limit");
        look(5 + FREE_SLOTS).await;
        assert_eq!(removed(), [first]);
        look(FREE_SLOTS).await;
        assert_eq!(removed(), [first, second], "the others are needed");
        master.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_lost_holder_of_pins_that_no_other_member_has_is_not_evicted() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let link = master.cluster.link().unwrap();
        let propose = async |command| link.propose_one(command, TIMEOUT).await.unwrap();

        let mut nodes = Vec::new();
        for n in 1..=2 {
            let member = MemberInfo {
                peer: PeerId::random(),
                storage_id: [n; 16],
                role: Role::Worker,
                addrs: Vec::new(),
            };
            let Reply::Admitted { node, .. } = propose(Command::Admit {
                member,
                token_id: [0; 16],
            })
            .await
            else {
                panic!("it is not admitted")
            };
            propose(Command::Lost { node }).await;
            nodes.push(node);
        }

        let group = Group::of(&PinId([0; 32]));
        let value = group::to_text(&[(group, vec![nodes[0]])].into());
        propose(Command::SetSetting {
            key: group::key(0),
            value,
            expect: None,
        })
        .await;
        let groups = master.services().pins.progress.groups();
        poll("the holder is known", async || {
            groups.borrow().holders_of(&PinId([0; 32])).first().copied()
        })
        .await;

        let leader = master.services();
        until_idle(&master, nodes[1]).await;
        leader.evict(nodes.clone(), FREE_SLOTS).await;

        let removed: Vec<_> = nodes
            .iter()
            .map(|node| leader.raft.state().is_removed(*node).unwrap())
            .collect();
        assert_eq!(removed, [false, true]);
        drop(leader);
        master.stop().await;
    }
}
