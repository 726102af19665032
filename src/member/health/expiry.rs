//! Removes the workers that have been lost for `members.forget_after`, unless a pin may need them.

use std::{collections::BTreeSet, time::Duration};

use ipfs_kit_base::{NodeId, Role, spawn_blocking, time};
use ipfs_kit_cluster::{
    membership::readmission,
    model::{ClusterError, Member, MemberState, storage},
    settings,
    state::{Command, admission::Cause, facts::MemberFacts},
};
use ipfs_kit_tasks::leader::LeaderMsg;

use super::{Monitor, eviction::unneeded, eviction_plan::EvictionPlan};

/// The interval between checks. A new leader also waits this long before its first check, to hear
/// from the members and count the copies.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The most workers that one log entry removes.
const MAX_REMOVED: usize = 100;

impl Monitor {
    /// Periodically removes the expired workers. Runs on the leader.
    pub(crate) async fn forget_lost_workers(&self) {
        let mut pause = CHECK_INTERVAL;
        loop {
            self.raft.next_turn(pause).await;

            let started = time::now();
            if let Err(error) = self.forget_expired().await {
                warn!(%error, "failed to remove expired workers; will retry");
            }
            // A check may read millions of pins.
            pause = CHECK_INTERVAL.max(10 * started.elapsed());
        }
    }

    async fn forget_expired(&self) -> Result<(), ClusterError> {
        let state = self.raft.state();
        let members = state.members().map_err(storage)?;
        let expired = self.without_holders(self.expired(&members)?)?;
        if expired.is_empty() {
            return Ok(());
        }

        // Pins of task results list their own holders, outside the placement groups.
        let plan = EvictionPlan::of(&members, expired.into_iter().collect());
        let reader = state.clone();
        let nodes = spawn_blocking(move || unneeded(&reader, plan))
            .await
            .map_err(|_| ClusterError::Stopped)?
            .map_err(storage)?;
        let idle = self
            .tasks
            .ask(|answer| LeaderMsg::Idle(nodes, answer))
            .await
            .unwrap_or_default();

        let mut commands = Vec::new();
        let is_removable =
            |member: &&Member| idle.contains(&member.node) && self.members.is_silent(member.node);
        for member in members.iter().filter(is_removable).take(MAX_REMOVED) {
            info!(
                peer = %member.peer,
                "removing a worker that has been lost for longer than `members.forget_after`"
            );
            commands.push(readmission::permit(&self.link, member, Cause::Expired));
            commands.push(Command::Remove { node: member.node });
        }

        self.raft
            .propose_all(commands)
            .await
            .map(drop)
            .map_err(storage)
    }

    /// The workers that have been lost for long enough, and would join again by themselves.
    fn expired(&self, members: &[Member]) -> Result<BTreeSet<NodeId>, ClusterError> {
        let state = self.raft.state();
        let mut expired = BTreeSet::new();
        let Some(after_ms) = settings::forget_after_ms(state).map_err(storage)? else {
            return Ok(expired);
        };

        for member in members
            .iter()
            .filter(|member| member.role == Role::Worker && member.state == MemberState::Lost)
        {
            let facts = state
                .row::<MemberFacts>(&member.peer.to_string())
                .map_err(storage)?;
            let lost_ms = self.link.confirmed_log_ms().saturating_sub(member.since_ms);
            if lost_ms >= after_ms && facts.is_some_and(|facts| facts.rejoins) {
                expired.insert(member.node);
            }
        }
        Ok(expired)
    }

    /// Leaves out the holders of pins. The placement keeps a lost holder until others have the
    /// target of copies.
    fn without_holders(
        &self,
        mut nodes: BTreeSet<NodeId>,
    ) -> Result<BTreeSet<NodeId>, ClusterError> {
        // Any lost worker may have a pin that no other member has: as its upload, or from an
        // earlier placement.
        if nodes.is_empty() || self.pins.progress.census.borrow().unavailable > 0 {
            return Ok(BTreeSet::new());
        }

        let groups = self.pins.progress.groups().borrow().clone();
        for byte in 0..=u8::MAX {
            if !groups
                .is_current(self.raft.state(), byte)
                .map_err(storage)?
            {
                return Ok(BTreeSet::new());
            }
        }

        for group in groups.all() {
            let holders = groups.holders(group);
            if holders.iter().any(|node| nodes.contains(node)) {
                let page = ipfs_kit_pins::server::pins_in(&self.pins, &[(group, u64::MAX)], None)?;
                if page.scanned > 0 || page.next.is_some() {
                    nodes.retain(|node| !holders.contains(node));
                }
            }
        }
        Ok(nodes)
    }
}
