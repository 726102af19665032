//! Weighs the transfer of an input against the wait for a worker that stores it.
//!
//! The leader cannot know when a slot becomes free. A task therefore waits as long as the transfer
//! would take, which is at worst twice as slow as the best choice.

use std::collections::BTreeMap;

use ipfs_kit_base::{Cid, NodeId};
use ipfs_kit_cluster::{
    link::worker_messages::{MAX_SIZES, WorkerRequest, WorkerResponse},
    model::TaskId,
};

use super::leader_core::{Completion, Leader, MAX_WORK};
use crate::{inquiry, plan::scheduler::PATIENCE_MS};

/// The assumed time to start a transfer.
const START_MS: u64 = 250;
/// The assumed speed of a transfer: 50 MB a second.
const BYTES_PER_MS: u64 = 50_000;

/// The size of a task's input, as far as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InputSize {
    /// No holder has been asked yet.
    Unasked,
    /// A holder was asked, but has reported no size.
    Unknown,
    Bytes(u64),
}

impl InputSize {
    /// How long the task waits for a holder, in milliseconds.
    pub(crate) fn patience_ms(self) -> u64 {
        match self {
            InputSize::Bytes(bytes) => (START_MS + bytes / BYTES_PER_MS).min(PATIENCE_MS),
            InputSize::Unasked | InputSize::Unknown => PATIENCE_MS,
        }
    }
}

impl Leader {
    /// Asks holders for the sizes of the inputs whose tasks wait for them.
    pub(super) fn ask_sizes(&mut self) {
        let mut wanted: BTreeMap<NodeId, (Vec<TaskId>, Vec<Cid>)> = BTreeMap::new();
        let mut postponed = Vec::new();
        // Most of the background work is left to submissions.
        while self.work() + wanted.len() < MAX_WORK / 2
            && let Some(key) = self.pending.unsized_inputs.pop_first()
        {
            let Some(waiting) = self.pending.queue.get_mut(&key) else {
                continue;
            };
            if let (InputSize::Unasked, Some(input), Some(holder)) =
                (waiting.size, waiting.input, waiting.holders.first())
            {
                let (tasks, inputs) = wanted.entry(*holder).or_default();
                if tasks.len() < MAX_SIZES {
                    waiting.size = InputSize::Unknown;
                    tasks.extend(&waiting.tasks);
                    inputs.push(input);
                } else {
                    postponed.push(key);
                }
            }
        }
        self.pending.unsized_inputs.extend(postponed);

        for (holder, (tasks, inputs)) in wanted {
            let Some(peer) = self.sessions.get(&holder).map(|session| session.peer) else {
                continue;
            };
            let link = self.link.clone();
            let data = self.data.clone();
            self.start(async move {
                match inquiry::ask(&link, &*data, peer, WorkerRequest::Sizes(inputs)).await {
                    Ok(WorkerResponse::Sizes(sizes)) => Completion::Sized(tasks, sizes),
                    _ => Completion::Sized(tasks, Vec::new()),
                }
            });
        }
    }

    /// Records the sizes that a holder has reported for the inputs of `tasks`.
    pub(super) fn sized(&mut self, tasks: Vec<TaskId>, sizes: Vec<Option<u64>>) {
        for (task, size) in tasks.iter().zip(sizes) {
            if let Some(key) = self.pending.keys.get(task).copied()
                && let Some(waiting) = self.pending.queue.get_mut(&key)
            {
                waiting.size = size.map_or(InputSize::Unknown, InputSize::Bytes);
                self.pending.review_now(key);
            }
        }
    }
}
