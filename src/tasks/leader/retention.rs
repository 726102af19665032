//! The leader's work on the state's records: drops those whose time is over, keeps the history of
//! tasks at its size, and converts the tasks of an earlier release.

use ipfs_kit_cluster::{
    model::alerts::{Alert, tasks_full},
    raft::{Raft, State},
    state::{
        Command, Reply, StateError,
        tasks::{HISTORY_TASKS, MAX_TASKS},
    },
};

use super::leader_core::{Completion, Leader};

/// The interval between checks of the history's size, in milliseconds.
const PRUNE_INTERVAL_MS: u64 = 1_000;
/// The interval between removals of expired records, in milliseconds.
const FORGET_INTERVAL_MS: u64 = 60_000;

/// When the records were last looked after, in milliseconds since boot.
#[derive(Debug)]
pub(super) struct Retention {
    pub is_busy: bool,
    pruned_ms: u64,
    forgotten_ms: u64,
}

impl Retention {
    pub(super) fn new(now: u64) -> Self {
        Retention {
            is_busy: false,
            pruned_ms: now,
            forgotten_ms: now,
        }
    }
}

/// Proposes what `next` finds in the state until it finds nothing. One entry changes a limited
/// number of records. The next check repeats a proposal that fails.
async fn propose_each(raft: &Raft, next: impl Fn(&State) -> Result<Vec<Command>, StateError>) {
    loop {
        let commands = match next(raft.state()) {
            Ok(commands) if commands.is_empty() => return,
            Ok(commands) => commands,
            Err(e) => return error!("failed to read the records that are due: {e}"),
        };

        let is_refusal = |reply: &Reply| matches!(reply, Reply::Refused { .. });
        match raft.propose_all(commands).await {
            Ok(replies) if !replies.iter().any(is_refusal) => {}
            replies => return debug!(?replies, "failed to change the records that are due"),
        }
    }
}

impl Leader {
    /// Starts the work on records that is due, unless some is in progress.
    pub(super) fn look_after_records(&mut self, now: u64) {
        if self.retention.is_busy {
            return;
        }

        // Read once; otherwise every few tasks that become due would cost a command.
        let log_ms = self.raft.now_ms();
        if self.is_paused {
            self.work_on_records(move |state| Ok(Vec::from_iter(state.next_task_upgrade(log_ms)?)));
        } else if now.saturating_sub(self.retention.forgotten_ms) >= FORGET_INTERVAL_MS {
            self.retention.forgotten_ms = now;
            if self.may_forget() {
                self.work_on_records(move |state| state.overdue(log_ms));
            }
        } else if now.saturating_sub(self.retention.pruned_ms) >= PRUNE_INTERVAL_MS {
            self.retention.pruned_ms = now;
            self.work_on_records(move |state| {
                let command = state.prune_command(HISTORY_TASKS, log_ms)?;
                Ok(Vec::from_iter(command.map(Command::from)))
            });
        }
    }

    fn work_on_records(
        &mut self,
        next: impl Fn(&State) -> Result<Vec<Command>, StateError> + Send + Sync + 'static,
    ) {
        self.retention.is_busy = true;
        let raft = self.raft.clone();
        self.start(async move {
            propose_each(&raft, next).await;
            Completion::LookedAfterRecords
        });
    }

    /// Results go with their records, so these wait for a confirmed time while there is room.
    fn may_forget(&self) -> bool {
        self.link.clock.lagging_ms().is_none() || self.task_records() >= HISTORY_TASKS / 2
    }

    fn task_records(&self) -> u64 {
        self.raft.state().history_size().unwrap_or(0)
    }

    /// The alert of a history that is so full that tasks are refused.
    pub(super) fn history_problem(&self) -> Option<Alert> {
        (self.task_records() >= MAX_TASKS).then(|| {
            let authors = self.raft.state().large_authors(HISTORY_TASKS);
            tasks_full(authors.unwrap_or_default().first().copied())
        })
    }
}
