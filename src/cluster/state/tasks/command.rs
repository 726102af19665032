//! Sans-IO: the commands about tasks, and the events that they cause.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, NodeId, PeerId};

use super::{Audience, EncodedSpecs, Positions, Run};
use crate::{
    model::{Fence, Outcome, TaskId},
    state::{Reply, StateError, apply::EntryContext},
};

/// A command about tasks. Its reply is [`Reply::Tasks`], or a refusal of the whole command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TaskCommand {
    /// Accepts a batch, and assigns some of its tasks. A task that is known, or that is accepted
    /// without its assignment, is an exception with a [`Reply::Task`].
    Accept {
        specs: EncodedSpecs,
        audience: Audience,
        /// How many unfinished tasks the author may have.
        quota: u64,
        assigned: Vec<(Positions, NodeId)>,
    },
    /// Assigns pending tasks to a member. The entry's index becomes their fence.
    Assign {
        tasks: Vec<TaskId>,
        node: NodeId,
        /// The attempt, counted from 1: an assignment based on an older state is refused.
        attempt: u32,
    },
    /// Ends attempts that have the same outcome. A result is pinned on `node` in the same step. A
    /// task with another attempt by now is an exception with [`Reply::Stale`].
    Report {
        tasks: Vec<TaskId>,
        node: NodeId,
        fence: Fence,
        outcome: Outcome,
    },
    /// Fails pending tasks that no member can run.
    Fail { tasks: Vec<TaskId>, error: String },
    /// Fails attempts whose leases have expired.
    Expire(Vec<(TaskId, Fence)>),
    /// Requeues the tasks of attempts as if those had not begun.
    Return(Vec<(TaskId, Fence)>),
    /// Ends those of the tasks whose deadlines have passed.
    TimeOut(Vec<TaskId>),
    /// Drops some of the records whose time in the history is over.
    Forget,
    /// Drops some of the oldest records of these authors early, until `keep` records are left.
    Prune {
        authors: Vec<PeerId>,
        keep: u64,
        /// Whether failed tasks are dropped too, if nothing else can be.
        failed: bool,
    },
    /// Moves some tasks of an earlier release into batches. No other command is applied until all
    /// have moved.
    Convert,
}

/// What has happened to the tasks of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskChange {
    Accepted,
    Assigned,
    /// Their attempt has ended, and they are pending again.
    Requeued,
    Ended {
        /// Whether they had an attempt at that moment.
        was_assigned: bool,
    },
}

/// A change of tasks, with all that the state knows of them afterwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskEvent {
    pub run: Run,
    pub change: TaskChange,
}

/// The tasks for which a command has not done what it asks, each with the reason.
pub(super) type Exceptions = Vec<(TaskId, Reply)>;

impl EntryContext<'_, '_> {
    pub(in crate::state) fn change_tasks(
        &mut self,
        command: &TaskCommand,
    ) -> Result<Reply, StateError> {
        if *command != TaskCommand::Convert && self.has_unconverted_tasks()? {
            return Ok(Reply::tasks_are_paused());
        }

        let mut exceptions = Exceptions::new();
        match command {
            TaskCommand::Accept {
                specs,
                audience,
                quota,
                assigned,
            } => match specs.decode() {
                Ok(decoded) => {
                    exceptions = self.accept_batch(specs, decoded, *audience, *quota, assigned)?;
                }
                Err(error) => return Ok(Reply::refused(Kind::Invalid, error.to_string())),
            },
            TaskCommand::Assign {
                tasks,
                node,
                attempt,
            } => exceptions = self.assign_tasks(tasks, *node, *attempt)?,
            TaskCommand::Report {
                tasks,
                node,
                fence,
                outcome,
            } => exceptions = self.report_outcome(tasks, *node, *fence, outcome)?,
            TaskCommand::Fail { tasks, error } => self.fail_pending(tasks, error)?,
            TaskCommand::Expire(attempts) => self.expire_leases(attempts)?,
            TaskCommand::Return(attempts) => self.take_back(attempts)?,
            TaskCommand::TimeOut(tasks) => self.time_out(tasks)?,
            TaskCommand::Forget => self.drop_expired()?,
            TaskCommand::Prune {
                authors,
                keep,
                failed,
            } => self.drop_oldest(authors, *keep, *failed)?,
            TaskCommand::Convert => self.convert_tasks()?,
        }

        Ok(Reply::Tasks {
            index: self.index,
            exceptions,
        })
    }
}
