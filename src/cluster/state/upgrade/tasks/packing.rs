//! For tests: packs single commands into [commands for batches](BatchCommand), as the leaders of
//! 0.3.0 do.
//!
//! That changes the order of steps of different tasks, which do not depend on each other. The steps
//! of one task keep theirs.

use std::collections::{BTreeMap, HashSet, btree_map::Entry};

use ipfs_kit_base::{NodeId, PeerId};

use super::{
    batch_commands::BatchCommand,
    batch_rows::{Batch, BatchId, MAX_BATCH_TASKS, Outputs, Place, Positions, SpecFields, bit},
    reader::read_batch,
};
use crate::model::{ClusterId, Fence, Outcome, TaskId, TaskState};
use crate::state::{
    Command, Reply, Request, StateError, StateRead, StateReader, upgrade::BATCH_LEVEL,
};

/// Fewer steps stay as they are: a single task has two in its first entry.
const MIN_STEPS: usize = 3;

/// For each reply to packed requests, the index of the original request that it answers. Empty if
/// nothing was packed.
#[derive(Debug, Default)]
pub(in crate::state) struct ReplyOrder(Vec<usize>);

impl ReplyOrder {
    /// Puts replies into the order of the original requests.
    pub(in crate::state) fn restore(self, replies: Vec<Reply>) -> Vec<Reply> {
        if self.0.is_empty() {
            return replies;
        }
        let by_request: BTreeMap<_, _> = self.0.into_iter().zip(replies).collect();
        by_request.into_values().collect()
    }
}

/// The tasks of a range by position, each with the index of its request.
type Range = BTreeMap<u8, usize>;

/// The parts of a [`BatchCommand::Submit`].
struct Submission {
    cluster: ClusterId,
    author: PeerId,
    /// Each with the index of its request.
    specs: Vec<(usize, SpecFields)>,
    assigned: BTreeMap<NodeId, Range>,
}

struct Packer<'a, R> {
    state: &'a StateReader<R>,
    /// The batches that were read from `state`.
    batches: BTreeMap<BatchId, Option<Batch>>,
    seen: HashSet<TaskId>,
    /// The task of the last request, if that was packed as a submission.
    just_submitted: Option<TaskId>,
    submissions: Vec<Submission>,
    assigned: BTreeMap<(BatchId, NodeId), Range>,
    completed: BTreeMap<(BatchId, NodeId, Fence), (Range, Outputs)>,
    /// The commands that stay single, and follow the others.
    single: Vec<(usize, Command)>,
}

impl<R: StateRead> StateReader<R> {
    /// Packs requests if all are steps of tasks. They get as many replies as before.
    pub(in crate::state) fn pack(
        &self,
        requests: Vec<Request>,
    ) -> Result<(Vec<Request>, ReplyOrder), StateError> {
        let is_step =
            |request: &Request| request.client == [0; 16] && request.command.is_step_of_task();
        if requests.len() < MIN_STEPS
            || !requests.iter().all(is_step)
            || self.level()? < BATCH_LEVEL
        {
            return Ok((requests, ReplyOrder::default()));
        }

        let mut packer = Packer {
            state: self,
            batches: BTreeMap::new(),
            seen: HashSet::with_capacity(requests.len()),
            just_submitted: None,
            submissions: Vec::new(),
            assigned: BTreeMap::new(),
            completed: BTreeMap::new(),
            single: Vec::new(),
        };
        for (index, request) in requests.into_iter().enumerate() {
            packer.add(index, request.command)?;
        }
        Ok(packer.finish())
    }
}

impl<R: StateRead> Packer<'_, R> {
    fn add(&mut self, index: usize, command: Command) -> Result<(), StateError> {
        let just_submitted = self.just_submitted.take();
        let is_first_step = match &command {
            Command::Submit { task, .. }
            | Command::Assign { task, .. }
            | Command::Complete { task, .. } => self.seen.insert(*task),
            _ => false,
        };

        match command {
            // The batch's command has no ids, so it could not refuse a wrong one.
            Command::Submit { task, spec } if is_first_step && spec.id() == task => {
                let submission = self.submission_of(spec.cluster, spec.author);
                submission.specs.push((index, spec.into()));
                self.just_submitted = Some(task);
                return Ok(());
            }
            Command::Assign {
                task,
                node,
                attempt: 1,
            } => {
                if let Some(last) = self.submissions.last_mut()
                    && just_submitted == Some(task)
                {
                    let position = (last.specs.len() - 1) as u8;
                    last.assigned
                        .entry(node)
                        .or_default()
                        .insert(position, index);
                    return Ok(());
                }

                let pending = |batch: &Batch| batch.positions_in(TaskState::Pending);
                if is_first_step && let Some(place) = self.place_among(&task, pending)? {
                    let range = self.assigned.entry((place.batch, node)).or_default();
                    range.insert(place.position, index);
                    return Ok(());
                }
            }
            Command::Complete {
                task,
                fence,
                node,
                outcome:
                    Outcome::Success {
                        result,
                        bytes,
                        value: None,
                    },
                ref holders,
            } if is_first_step && (result.is_none() || *holders == [node]) => {
                let running = |batch: &Batch| batch.running(node, fence);
                if let Some(Place { batch, position }) = self.place_among(&task, running)? {
                    let (range, outputs) = self.completed.entry((batch, node, fence)).or_default();
                    range.insert(position, index);
                    if result.is_some() || bytes > 0 {
                        outputs.insert(position, (result, bytes));
                    }
                    return Ok(());
                }
            }
            _ => {}
        }

        self.single.push((index, command));
        Ok(())
    }

    /// The last submission, or a new one if that cannot take a task of this author.
    fn submission_of(&mut self, cluster: ClusterId, author: PeerId) -> &mut Submission {
        let fits = |last: &Submission| {
            (last.cluster, last.author) == (cluster, author) && last.specs.len() < MAX_BATCH_TASKS
        };
        if !self.submissions.last().is_some_and(fits) {
            self.submissions.push(Submission {
                cluster,
                author,
                specs: Vec::new(),
                assigned: BTreeMap::new(),
            });
        }

        let last = self.submissions.len() - 1;
        &mut self.submissions[last]
    }

    /// The place of a task that is among the `wanted` of its batch.
    ///
    /// The state may be behind the log, and the batch be deleted before the command is applied. So
    /// only a step that fits the state is packed: it would be refused then in any form.
    fn place_among(
        &mut self,
        task: &TaskId,
        wanted: impl Fn(&Batch) -> Positions,
    ) -> Result<Option<Place>, StateError> {
        let tables = &self.state.tables;
        let Some(place) = Place::read(tables, task)? else {
            return Ok(None);
        };

        let batch = match self.batches.entry(place.batch) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(read_batch(tables, place.batch)?),
        };
        let positions = batch.as_ref().map_or(0, wanted);
        Ok((positions & bit(place.position) != 0).then_some(place))
    }

    fn finish(self) -> (Vec<Request>, ReplyOrder) {
        let mut order = Vec::new();
        let mut batches = Vec::new();
        let positions_of = |range: Range, order: &mut Vec<usize>| {
            order.extend(range.values());
            range.into_keys().fold(0, |all, at| all | bit(at))
        };

        for submission in self.submissions {
            let (indexes, specs): (Vec<_>, _) = submission.specs.into_iter().unzip();
            order.extend(indexes);

            let ranges = submission.assigned.into_iter();
            let assigned = ranges.map(|(node, range)| (positions_of(range, &mut order), node));
            batches.push(BatchCommand::Submit {
                cluster: submission.cluster,
                author: submission.author,
                specs,
                assigned: assigned.collect(),
            });
        }

        for ((batch, node), range) in self.assigned {
            batches.push(BatchCommand::Assign {
                batch,
                positions: positions_of(range, &mut order),
                node,
            });
        }

        for ((batch, node, fence), (range, outputs)) in self.completed {
            batches.push(BatchCommand::Complete {
                batch,
                positions: positions_of(range, &mut order),
                node,
                fence,
                outputs,
            });
        }

        let (indexes, single): (Vec<_>, Vec<_>) = self.single.into_iter().unzip();
        order.extend(indexes);

        let packed = batches.into_iter().map(Box::new).map(Command::Batch);
        let requests = packed.chain(single).map(Request::once).collect();
        (requests, ReplyOrder(order))
    }
}
