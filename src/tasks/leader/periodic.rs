//! The leader's periodic work: expired leases and tasks, removal of old records.

use std::time::Duration;

use futures::future::OptionFuture;
use tokio::sync::oneshot;

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{Fence, TaskId},
    state::{Command, MAX_ATTEMPTS, MAX_TASKS, Request, tasks::FREE_RETURN_LEVEL},
};

use super::{
    leader_core::{Completion, Leader},
    queue::REFILL_INTERVAL,
    slots::Slots,
};

/// The interval of [`Leader::tick`].
pub(super) const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between removals of old records, in milliseconds.
const FORGET_INTERVAL_MS: u64 = 60_000;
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

        let now = boot_ms();
        self.postpone_leases();
        self.prefetch.expire(now, |node| {
            self.link
                .net
                .peers()
                .latency(&self.sessions.get(&node)?.peer)
        });
        if self.raft.has_majority() {
            self.propose_due(now);
        }

        self.count_tasks(now);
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

    /// Proposes the changes that are due. Those that fail are due again at the next tick.
    fn propose_due(&mut self, now: u64) {
        self.expire(now);
        self.check_records(now);
        if !self.forgetting && now.saturating_sub(self.last_forget_ms) >= FORGET_INTERVAL_MS {
            self.forget(now);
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
        let leases = self.returnable(attempts);
        let commands = leases
            .chunks(MAX_EXPIRE)
            .map(|part| self.return_command(part))
            .collect();
        let proposal = (!leases.is_empty()).then(|| self.propose(commands));
        self.start(async move {
            if let Some(Err(e)) = OptionFuture::from(proposal).await {
                debug!(%node, "failed to reassign the tasks of a stopping member: {e}");
            }
            if let Some(answer) = answer {
                let _ = answer.send(());
            }
            Completion::Returned
        });
    }

    /// The attempts that another member can repeat. Until the feature level makes a return free, a
    /// task's last attempt waits for its member, or for its lease.
    fn returnable(&self, mut leases: Vec<(TaskId, Fence)>) -> Vec<(TaskId, Fence)> {
        let level = self.raft.state().level();
        if level.is_ok_and(|level| level >= FREE_RETURN_LEVEL) {
            return leases;
        }

        leases.retain(|(task, _)| match self.raft.state().task(task) {
            Ok(Some(record)) => record.attempts < MAX_ATTEMPTS,
            Ok(None) | Err(_) => false,
        });
        leases
    }

    /// The command that returns attempts; until the feature level allows it, their leases expire
    /// early.
    fn return_command(&self, attempts: &[(TaskId, Fence)]) -> Command {
        let command = Command::Return {
            attempts: attempts.to_vec(),
        };

        let level = self.raft.state().level();
        if level.is_ok_and(|level| level >= command.level()) {
            command
        } else {
            Command::Expire {
                leases: attempts.to_vec(),
                tasks: Vec::new(),
            }
        }
    }

    /// Proposes to end expired leases, overdue tasks, and the attempts of stopped members.
    fn expire(&mut self, now: u64) {
        if self.expiring {
            return;
        }

        let mut leases = self.leases().expired(now);
        leases.truncate(MAX_EXPIRE);

        // Assignments that were being proposed when a member stopped.
        let returned: Vec<_> = self
            .stopped
            .iter()
            .flat_map(|node| self.returnable(self.leases().of(*node)))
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

        let mut commands = Vec::new();
        if !returned.is_empty() {
            commands.push(self.return_command(&returned));
        }
        commands.push(Command::Expire { leases, tasks });
        let proposal = self.propose(commands);
        self.start(async move {
            if let Err(e) = proposal.await {
                debug!("failed to expire leases and tasks: {e}");
            }
            Completion::Expired
        });
    }

    /// Deletes the records whose retention has expired.
    fn forget(&mut self, now: u64) {
        self.last_forget_ms = now;

        // Results go with their records, so these wait for a confirmed time while there is room.
        let records = self.raft.state().meta().map_or(0, |meta| meta.tasks);
        if self.link.clock.lagging_ms().is_some() && records < MAX_TASKS / 2 {
            return;
        }
        self.forgetting = true;

        let raft = self.raft.clone();
        self.start(async move {
            // One entry removes at most a thousand tasks; more may end in a minute.
            loop {
                let commands = match raft.state().overdue(raft.now_ms()) {
                    Ok(commands) if commands.is_empty() => break,
                    Ok(commands) => commands,
                    Err(e) => {
                        error!("failed to read expired records: {e}");
                        break;
                    }
                };

                if let Err(e) = raft
                    .propose(commands.into_iter().map(Request::once).collect())
                    .await
                {
                    debug!("failed to remove expired records: {e}");
                    break;
                }
            }
            Completion::Forgotten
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
            let proposal = raft.propose(vec![Request::once(Command::Expire {
                leases: vec![],
                tasks: vec![],
            })]);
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
