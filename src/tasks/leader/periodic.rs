//! The leader's periodic work, above all on expired leases and overdue tasks.

use std::time::Duration;

use tokio::sync::oneshot;

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{Fence, TaskId},
    state::{Command, TaskCommand},
};

use super::{
    leader_core::{Completion, Leader},
    queue::REFILL_INTERVAL,
    slots::Slots,
};

/// The interval of [`Leader::tick`].
pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The number of ticks between checks whether the holders that tasks wait for still respond.
const HOLDER_TICKS: u64 = 10;
/// The number of ticks after which the indexes of free slots are dropped: their classes may be
/// unused by then, and their ranks may count failures that have expired.
const INDEX_TICKS: u64 = 100;
/// The maximum number of tasks or leases that one command expires.
const MAX_EXPIRE: usize = 500;

impl Leader {
    /// Starts all periodic work that is due.
    pub(super) fn tick(&mut self) {
        if !self.ready {
            return self.confirm();
        }

        if self.is_paused {
            self.check_pause();
        }

        let now = boot_ms();
        self.postpone_leases();
        self.prefetch.expire(now, |node| {
            self.link
                .net
                .peers()
                .latency(&self.sessions.get(&node)?.peer)
        });
        if self.raft.has_majority() {
            // Proposals that fail are due again at the next tick.
            self.expire(now);
            self.look_after_records(now);
        }

        self.update_views(now);
        self.ask_sizes();

        if self.pending.needs_refill()
            || now.saturating_sub(self.last_refill_ms) >= REFILL_INTERVAL.as_millis() as u64
        {
            self.refill();
        }
    }

    /// Keeps this leader's own delay from ending the leases of its workers.
    fn postpone_leases(&mut self) {
        let total_ms = self.members.own_delay_ms();
        let before_ms = self.own_delay_ms.replace(total_ms).unwrap_or(total_ms);
        if total_ms > before_ms {
            debug!(delay_ms = total_ms - before_ms, "this leader is late");
            self.leases().postpone(total_ms - before_ms);
        }
    }

    /// Applies the changes that no event announces.
    fn update_views(&mut self, now: u64) {
        self.check_returning(now);
        self.check_silent(now);
        self.ask_new_sessions();

        let lingered = self.leases().take_lingered(now);
        for task in lingered {
            self.reservations.release(&task);
        }

        self.ticks += 1;
        if self.ticks.is_multiple_of(HOLDER_TICKS) {
            self.pending.lanes.wake_all();
        }
        if self.ticks.is_multiple_of(INDEX_TICKS) {
            self.slots = Slots::default();
        }
    }

    /// Ends the attempts of a member that stops, without waiting for their leases.
    pub(super) fn member_stops(&mut self, node: NodeId, answer: oneshot::Sender<()>) {
        self.close_session(node);
        self.stopped.insert(node);
        let leases = self.leases().of(node);
        info!(%node, attempts = leases.len(), "a member is stopping; reassigning its tasks");
        self.take_back(node, leases, Some(answer));
    }

    /// Requeues the tasks of attempts that a stopping member does not run, and then sends `answer`.
    pub(super) fn take_back(
        &mut self,
        node: NodeId,
        attempts: Vec<(TaskId, Fence)>,
        answer: Option<oneshot::Sender<()>>,
    ) {
        let command = |part: &[_]| TaskCommand::Return(part.to_vec()).into();
        let proposal = self.propose(attempts.chunks(MAX_EXPIRE).map(command).collect());
        self.start(async move {
            if let Err(e) = proposal.await {
                debug!(%node, "failed to reassign the tasks of a stopping member: {e}");
            }
            if let Some(answer) = answer {
                let _ = answer.send(());
            }
            Completion::Returned
        });
    }

    /// Proposes to end expired leases, overdue tasks, and the attempts of stopped members.
    fn expire(&mut self, now: u64) {
        if self.expiring || self.is_paused {
            return;
        }

        let mut leases = self.leases().expired(now);
        leases.truncate(MAX_EXPIRE);

        // Assignments that were being proposed when a member stopped.
        let returned: Vec<_> = self
            .stopped
            .iter()
            .flat_map(|node| self.leases().of(*node))
            .take(MAX_EXPIRE)
            .collect();

        // Deadlines are compared with the log's time, which the entry will carry. A clock that is
        // ahead of it would expire tasks too early.
        let overdue = self
            .deadlines
            .range(..=(self.raft.now_ms(), TaskId([0xff; 32])));
        let overdue = Vec::from_iter(overdue.copied().take(MAX_EXPIRE));
        let tasks = Vec::from_iter(overdue.iter().map(|(_, task)| *task));
        if leases.is_empty() && returned.is_empty() && tasks.is_empty() {
            return;
        }

        for (task, fence) in &leases {
            info!(%task, %fence, "a lease has expired; reassigning the task");
        }
        self.expiring = true;

        // Tasks that the state has ended or removed already cause no event.
        for (deadline_ms, task) in overdue {
            let record = self.raft.state().task(&task);
            let is_live = matches!(record, Ok(Some(record)) if !record.state.is_final());
            if !is_live {
                self.deadlines.remove(&(deadline_ms, task));
            }
        }

        let commands = [
            TaskCommand::Return(returned),
            TaskCommand::Expire(leases),
            TaskCommand::TimeOut(tasks),
        ];
        let proposal = self.propose(commands.map(Command::from).into());
        self.start(async move {
            if let Err(e) = proposal.await {
                debug!("failed to expire leases and tasks: {e}");
            }
            Completion::Expired
        });
    }
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::{PeerId, Role};
    use ipfs_kit_cluster::{Via, raft::ProposeError};

    use test_support::poll;

    use super::*;
    use crate::leader::{LeaderMsg, NewSession};
    use crate::test_member::Node;

    /// Such a leader's proposals fail at once, so it would repeat them, and their log lines,
    /// forever.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "slow; .ci/run long runs it"]
    async fn a_leader_without_a_majority_proposes_nothing() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let raft = master.cluster.raft().unwrap();
        let others = [
            Node::joined(&master, Role::Master).await,
            Node::joined(&master, Role::Master).await,
        ];
        poll("three voters", async || {
            (raft.status().voters.len() == 3 && !raft.group().joint).then_some(())
        })
        .await;

        let submitted = master.cluster.submit(
            "rare",
            None,
            [].into(),
            Via::Direct,
            Duration::from_secs(60),
        );
        submitted.await.unwrap();

        for other in others {
            other.stop().await;
        }
        poll("proposals are refused", async || {
            let proposal = raft.propose_all(vec![TaskCommand::Forget.into()]);
            let refused = tokio::time::timeout(TICK_INTERVAL, proposal).await;
            matches!(refused, Ok(Err(ProposeError::NotLeader { .. }))).then_some(())
        })
        .await;

        let mut leader = Leader::new(&master.task_server(), tokio::sync::mpsc::channel(1).0);
        let (down, _up) = tokio::sync::mpsc::channel(64);
        let node = NodeId::new(1, 98);
        let peer = PeerId::random();
        let role = Role::Worker;
        let kinds = vec!["rare".into()];
        let session = NewSession {
            id: 1,
            node,
            peer,
            role,
            kinds,
            capacity: 1,
            running: Vec::new(),
            down,
        };
        leader
            .members
            .heard()
            .detector
            .watch(node, false, boot_ms());
        leader.handle_message(LeaderMsg::Session(Box::new(session)));

        leader.ready = true;
        leader.reload();
        leader.tick();
        leader.assign_pending();

        assert_eq!(leader.pending.in_flight.len(), 0);
        assert!(
            tokio::time::timeout(TICK_INTERVAL, raft.next_turn(TICK_INTERVAL / 10))
                .await
                .is_err(),
            "the other duties wait too"
        );

        drop(leader);
        master.stop().await;
    }
}
