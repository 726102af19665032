//! Sans-IO: commands that accept, assign or complete many tasks, from [`BATCH_LEVEL`] on.
//!
//! Each stands for one single command for each of its tasks, and has their effects and their
//! replies. It names tasks by their positions, so in the common case it reads no task's row. For
//! anything else it runs the single command.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, NodeId, PeerId};

use super::batch_rows::{BatchId, Outputs, Place, Positions, SpecFields, bit, each_position};
use crate::model::{ClusterId, Fence, Outcome, TaskId, TaskState};
use crate::state::{
    apply::EntryContext, command::Reply, error::StateError, tasks::TaskChange, upgrade::BATCH_LEVEL,
};

/// The body of [`Command::Batch`](crate::state::Command::Batch).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum BatchCommand {
    /// Accepts tasks of one author, and then assigns some of them.
    Submit {
        cluster: ClusterId,
        author: PeerId,
        specs: Vec<SpecFields>,
        /// Each member with the positions of its tasks in `specs`.
        assigned: Vec<(Positions, NodeId)>,
    },
    /// Assigns the first attempts at tasks of a batch.
    Assign {
        batch: BatchId,
        positions: Positions,
        node: NodeId,
    },
    /// Ends attempts that have succeeded. `node` holds their results.
    Complete {
        batch: BatchId,
        positions: Positions,
        node: NodeId,
        fence: Fence,
        outputs: Outputs,
    },
}

impl BatchCommand {
    /// The number of tasks that it submits.
    pub(in crate::state) fn submissions(&self) -> usize {
        match self {
            BatchCommand::Submit { specs, .. } => specs.len(),
            _ => 0,
        }
    }

    /// The number of single commands that it stands for.
    fn steps(&self) -> usize {
        let assigned_or_completed = match self {
            BatchCommand::Submit { assigned, .. } => {
                assigned.iter().map(|range| range.0.count_ones()).sum()
            }
            BatchCommand::Assign { positions, .. } | BatchCommand::Complete { positions, .. } => {
                positions.count_ones()
            }
        };
        self.submissions() + assigned_or_completed as usize
    }
}

fn no_such_task() -> Reply {
    Reply::refused(Kind::NotFound, "the batch has no such task")
}

impl EntryContext<'_, '_> {
    /// Returns a reply for each step: first for the submissions, then by range and position.
    pub(in crate::state) fn run_batch(
        &mut self,
        command: &BatchCommand,
    ) -> Result<Vec<Reply>, StateError> {
        if self.level != BATCH_LEVEL {
            let message = format!("the command needs feature level {BATCH_LEVEL}");
            let refusal = Reply::refused(Kind::Conflict, message);
            return Ok(vec![refusal; command.steps()]);
        }

        match command {
            BatchCommand::Submit {
                cluster,
                author,
                specs,
                assigned,
            } => self.submit_batch(*cluster, *author, specs, assigned),
            BatchCommand::Assign {
                batch,
                positions,
                node,
            } => self.assign_range(*batch, *positions, *node),
            BatchCommand::Complete {
                batch,
                positions,
                node,
                fence,
                outputs,
            } => self.complete_range(*batch, *positions, (*node, *fence), outputs),
        }
    }

    fn submit_batch(
        &mut self,
        cluster: ClusterId,
        author: PeerId,
        specs: &[SpecFields],
        assigned: &[(Positions, NodeId)],
    ) -> Result<Vec<Reply>, StateError> {
        let mut replies = Vec::with_capacity(2 * specs.len());
        let mut tasks = Vec::with_capacity(specs.len());
        for fields in specs {
            let spec = fields.clone().into_spec(cluster, author);
            let task = spec.id();
            replies.push(self.submit_hashed(&task, &spec, task)?);
            tasks.push(task);
        }

        for &(positions, node) in assigned {
            for position in each_position(positions) {
                let Some(task) = tasks.get(usize::from(position)) else {
                    replies.push(no_such_task());
                    continue;
                };
                replies.push(self.assign_first_attempt(task, node)?);
            }
        }
        Ok(replies)
    }

    fn assign_first_attempt(&mut self, task: &TaskId, node: NodeId) -> Result<Reply, StateError> {
        if let Some(place) = Place::read(self.view, task)?
            && let Some(reply) = self
                .assign_range(place.batch, bit(place.position), node)?
                .pop()
        {
            return Ok(reply);
        }
        self.assign(task, node, 1)
    }

    fn assign_range(
        &mut self,
        id: BatchId,
        positions: Positions,
        node: NodeId,
    ) -> Result<Vec<Reply>, StateError> {
        let Some(batch) = self.batch(id)? else {
            return Ok(each_position(positions).map(|_| no_such_task()).collect());
        };
        let tasks = Vec::from_iter(each_position(positions).map(|at| batch.specs.id_at(at)));
        let are_ready = positions & !batch.positions_in(TaskState::Pending) == 0
            && batch.specs.first_deadline_ms > self.meta.time_ms;
        drop(batch);

        let Some(worker) = self.assignee(node)?.filter(|_| are_ready) else {
            let assign = |task| match task {
                Some(task) => self.assign(&task, node, 1),
                None => Ok(no_such_task()),
            };
            return tasks.into_iter().map(assign).collect();
        };

        let fence = Fence {
            epoch: self.meta.epoch,
            index: self.index,
        };
        let time_ms = self.meta.time_ms;
        self.steps_of(id)?
            .assign(positions, node, worker, fence, time_ms);

        let mut replies = Vec::with_capacity(tasks.len());
        for id in tasks.into_iter().flatten() {
            self.announce_row(&id, TaskChange::Assigned)?;
            replies.push(Reply::Assigned { task: id, fence });
        }
        Ok(replies)
    }

    fn complete_range(
        &mut self,
        id: BatchId,
        positions: Positions,
        (node, fence): (NodeId, Fence),
        outputs: &Outputs,
    ) -> Result<Vec<Reply>, StateError> {
        let Some(batch) = self.batch(id)? else {
            return Ok(each_position(positions).map(|_| no_such_task()).collect());
        };
        let running = batch.running(node, fence);
        let index = self.index;
        let time_ms = self.meta.time_ms;

        let mut replies = Vec::new();
        for position in each_position(positions) {
            let Some(task) = batch.specs.id_at(position) else {
                replies.push(no_such_task());
                continue;
            };

            // The single command pins a result, and answers a report that is late or repeated.
            let output = outputs.get(&position).copied();
            if output.is_some() || running & bit(position) == 0 {
                let (result, bytes) = output.unwrap_or_default();
                let outcome = Outcome::Success {
                    result,
                    bytes,
                    value: None,
                };
                replies.push(self.complete(&task, fence, node, &outcome, &[node])?);
                continue;
            }

            let state = TaskState::Completed;
            self.steps_of(id)?.complete(bit(position), index, time_ms);
            self.meta.live_tasks = self.meta.live_tasks.saturating_sub(1);
            self.announce_row(&task, TaskChange::Ended { was_assigned: true })?;
            replies.push(Reply::Completed { task, state, index });
        }
        Ok(replies)
    }
}
