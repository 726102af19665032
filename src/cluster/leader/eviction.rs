//! Eviction: removes workers that were lost long ago when the cluster nearly has its maximum of members.

use std::collections::BTreeSet;

use crate::{
    base::{HasKind, NodeId},
    cluster::{
        model::MemberState,
        plan::{
            eviction::{EvictionPlan, FREE_SLOTS},
            health::MemberHealth,
        },
        raft::State,
        state::{Command, MAX_MEMBERS, StateError},
    },
};

use super::{
    boot_ms,
    leader_core::{Completion, Leader},
    periodic::MAX_CHANGES,
};

/// The interval between checks, in milliseconds.
const CHECK_MS: u64 = 10_000;
/// Pins read at once.
const PAGE: usize = 1_000;

/// The progress of an eviction.
#[derive(Debug)]
pub(super) struct Eviction {
    /// The maximum number of members.
    pub most: u64,
    busy: bool,
    began_ms: u64,
    next_ms: u64,
}

impl Default for Eviction {
    fn default() -> Self {
        Eviction { most: MAX_MEMBERS, busy: false, began_ms: 0, next_ms: 0 }
    }
}

/// The workers that can be evicted, longest lost first. Reads every pin; there may be millions.
fn evictable(state: &State, masters: &BTreeSet<NodeId>, now_ms: u64) -> Result<Vec<NodeId>, StateError> {
    let mut plan = EvictionPlan::new(&state.members()?, masters, now_ms);
    let mut after = None;
    while !plan.is_empty() {
        let page = state.pins(after.as_ref(), PAGE)?;
        page.iter().for_each(|(_, pin)| plan.pinned(pin));
        match page.last() {
            Some((id, _)) if page.len() == PAGE => after = Some(*id),
            _ => break,
        }
    }
    Ok(plan.evictable())
}

impl Leader {
    /// How many members have to go to leave [`FREE_SLOTS`].
    fn excess_members(&self) -> usize {
        let members = self.raft.state().meta().map_or(0, |meta| meta.members);
        (members + FREE_SLOTS).saturating_sub(self.eviction.most) as usize
    }

    /// Looks for lost workers to evict when too few member slots are free.
    pub(super) fn find_evictable(&mut self, now: u64) {
        if self.eviction.busy || now < self.eviction.next_ms {
            return;
        }
        self.eviction.next_ms = now + CHECK_MS;
        if self.excess_members() == 0 {
            return;
        }
        (self.eviction.busy, self.eviction.began_ms) = (true, now);
        let status = self.raft.watch().borrow().clone();
        let masters = status.voters.iter().chain(&status.learners).map(|(node, _)| *node).collect();
        let (state, now_ms) = (self.raft.state().clone(), self.raft.now_ms());
        let looking = crate::base::spawn_blocking(move || evictable(&state, &masters, now_ms));
        self.start(async move {
            Completion::Evictable(match looking.await {
                Ok(Ok(nodes)) => nodes,
                Ok(Err(e)) => {
                    tracing::error!(kind = ?e.kind(), "lost workers that could be evicted cannot be read: {e}");
                    Vec::new()
                }
                // The node is stopping.
                Err(_) => Vec::new(),
            })
        });
    }

    /// The holders of the groups of pins that no member is known to have completely.
    fn needed_holders(&self, now: u64) -> BTreeSet<NodeId> {
        let Some(side) = &self.ctx.master else { return BTreeSet::new() };
        let (complete, groups) = (side.progress.complete(now), side.progress.groups().borrow().clone());
        groups.all().filter(|group| complete.of(*group).is_empty()).flat_map(|group| groups.holders(group)).collect()
    }

    /// Removes as many of `nodes` as needed, if they are still lost, run nothing and have no only copy.
    pub(super) fn evict(&mut self, mut nodes: Vec<NodeId>) {
        let now = boot_ms();
        // Reading millions of pins takes a while: at most a tenth of the time goes into it.
        self.eviction.next_ms = now + CHECK_MS.max(10 * now.saturating_sub(self.eviction.began_ms));
        let needed = self.needed_holders(now);
        nodes.retain(|node| {
            let lost = matches!(self.raft.state().member(*node), Ok(Some(m)) if m.state == MemberState::Lost);
            let away = !self.sessions.contains_key(node) && self.health.status(*node, now) == MemberHealth::Lost;
            lost && away && self.leases.load(*node) == 0 && !needed.contains(node)
        });
        nodes.truncate(self.excess_members().min(MAX_CHANGES));
        if nodes.is_empty() {
            self.eviction.busy = false;
            return;
        }
        tracing::warn!(
            removed = nodes.len(),
            "the cluster is nearly full; the workers that were lost longest are removed and have to join again"
        );
        let proposal = self.propose(nodes.into_iter().map(|node| Command::Remove { node }).collect());
        self.start(async move {
            if let Err(e) = proposal.await {
                tracing::debug!("no lost worker was removed: {e}");
            }
            Completion::Evictable(Vec::new())
        });
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use super::*;
    use crate::{
        base::{Block, Codec, Hash, PeerId, Role},
        cluster::{
            Via,
            model::MemberInfo,
            replication::group::{self, Group},
            state::{PinChange, PinId, Reply},
            tests::{Node, poll},
        },
    };

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn workers_lost_long_ago_are_evicted_unless_they_are_needed() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let ctx = master.cluster.ctx().unwrap();
        let propose = async |command| ctx.propose_one(command, TIMEOUT).await.unwrap();
        let mut nodes = Vec::new();
        for n in 1..=5 {
            let member =
                MemberInfo { peer: PeerId::random(), storage_id: [n; 16], role: Role::Worker, addrs: Vec::new() };
            match propose(Command::Admit { member, token_id: [0; 16] }).await {
                Reply::Admitted { node, .. } => nodes.push(node),
                other => panic!("{other:?}"),
            }
        }
        let [holds, runs, first, second, _here] = nodes[..] else { unreachable!() };
        let cid = *Block::new(Codec::Raw, Hash::Sha2_256, vec![1]).unwrap().cid();
        let pin = PinChange::Put { id: PinId([1; 32]), cid, holders: vec![holds] };
        propose(Command::PinBatch { changes: vec![pin] }).await;
        let day = Duration::from_secs(24 * 3600);
        let task = master.cluster.submit("noop", None, BTreeMap::new(), Via::Direct, day).await.unwrap().id;
        propose(Command::Assign { task, node: runs, attempt: 1 }).await;
        for node in [holds, runs, first, second] {
            propose(Command::Lost { node }).await;
        }

        let state = master.cluster.raft().unwrap().state().clone();
        let removed = || nodes.iter().copied().filter(|node| state.is_removed(*node).unwrap()).collect::<Vec<_>>();
        let mut leader = Leader::new(ctx.clone(), tokio::sync::mpsc::channel(1).0);
        leader.reload();
        let mut look = async |most: u64| {
            leader.eviction = Eviction { most, ..Eviction::default() };
            leader.find_evictable(boot_ms());
            while leader.eviction.busy {
                let done = leader.next_completion().await;
                leader.handle_completion(done);
            }
        };
        // Six members, and one slot too few; but no member was lost for long.
        look(5 + FREE_SLOTS).await;
        assert_eq!(removed(), []);
        ctx.clock.wall().set_wrong(2 * 3_600_000);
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
        let ctx = master.cluster.ctx().unwrap();
        let propose = async |command| ctx.propose_one(command, TIMEOUT).await.unwrap();
        let mut nodes = Vec::new();
        for n in 1..=2 {
            let member =
                MemberInfo { peer: PeerId::random(), storage_id: [n; 16], role: Role::Worker, addrs: Vec::new() };
            let Reply::Admitted { node, .. } = propose(Command::Admit { member, token_id: [0; 16] }).await else {
                panic!("it is not admitted")
            };
            propose(Command::Lost { node }).await;
            nodes.push(node);
        }
        let group = Group::of(&PinId([0; 32]));
        let value = group::to_text(&[(group, vec![nodes[0]])].into());
        propose(Command::SetSetting { key: group::key(0), value, expect: None }).await;
        let groups = ctx.master.as_ref().unwrap().progress.groups();
        poll("the holder is known", async || groups.borrow().holders(group).pop()).await;

        let mut leader = Leader::new(ctx, tokio::sync::mpsc::channel(1).0);
        leader.reload();
        leader.eviction.most = FREE_SLOTS;
        leader.evict(nodes.clone());
        leader.next_completion().await;
        let removed: Vec<_> = nodes.iter().map(|node| leader.raft.state().is_removed(*node).unwrap()).collect();
        assert_eq!(removed, [false, true]);
        drop(leader);
        master.stop().await;
    }
}
