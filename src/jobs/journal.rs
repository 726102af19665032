//! Sans-IO: what a detached job has done so far. A checkpoint stores it, and another leader or a
//! retry continues from it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use super::status::{JobStage, JobState, JobTask, JobTasks};
use crate::base::Cid;

/// The latest tasks of a job that are listed.
const MAX_TASKS: usize = 20_000;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Journal {
    /// Results by [`stage_key`] and [`chunk_key`], with the sizes of their DAGs. A checkpoint has
    /// them as links.
    #[serde(skip)]
    pub results: BTreeMap<String, (Cid, u64)>,
    /// The chunks that were split.
    pub split: BTreeSet<String>,
    /// The completed stages by their numbers, with their notes.
    pub completed: BTreeMap<usize, (JobStage, Vec<String>)>,
    /// When the job was submitted or last retried.
    round_ms: u64,
    tasks: BTreeMap<u64, JobTask>,
    /// The keys of `tasks` by ID.
    #[serde(skip)]
    numbers: HashMap<String, u64>,
}

pub fn stage_key(stage: usize) -> String {
    format!("stage-{stage}")
}

pub fn chunk_key(stage: usize, input: &Cid) -> String {
    format!("{stage}-{input}")
}

impl Journal {
    /// Notes a completed stage, whose chunks are no longer needed.
    pub fn complete(&mut self, number: usize, stage: JobStage, notes: Vec<String>) {
        let prefix = format!("{number}-");
        self.results.retain(|key, _| !key.starts_with(&prefix));
        self.split.retain(|key| !key.starts_with(&prefix));
        self.completed.insert(number, (stage, notes));
    }

    /// The task of this ID, which is added if it is new.
    pub fn task(&mut self, id: &str) -> &mut JobTask {
        if self.tasks.len() > MAX_TASKS
            && let Some((_, oldest)) = self.tasks.pop_first()
        {
            self.numbers.remove(&oldest.id);
        }
        let next = self.tasks.last_key_value().map_or(1, |(last, _)| last + 1);
        let number = *self.numbers.entry(id.into()).or_insert(next);
        self.tasks.entry(number).or_insert_with(|| JobTask {
            id: id.into(),
            ..JobTask::default()
        })
    }

    /// Prepares a journal that was read for a coordinator.
    pub fn resume(&mut self, round_ms: u64) {
        if std::mem::replace(&mut self.round_ms, round_ms) != round_ms {
            let failed = self
                .tasks
                .values_mut()
                .filter(|task| task.state == JobState::Failed);
            failed.for_each(|task| task.state = JobState::Retried);
        }
        self.numbers = self
            .tasks
            .iter()
            .map(|(number, task)| (task.id.clone(), *number))
            .collect();
    }

    /// Marks the tasks that have not ended as cancelled.
    pub fn cancel_rest(&mut self, now_ms: u64) {
        for task in self
            .tasks
            .values_mut()
            .filter(|task| !task.state.has_ended())
        {
            (task.state, task.ended_ms) = (JobState::Cancelled, Some(now_ms));
        }
    }

    pub fn page(&self, state: Option<JobState>, after: u64, limit: usize) -> JobTasks {
        let later = self.tasks.range(after.saturating_add(1)..);
        let mut matching = later.filter(|(_, task)| state.is_none_or(|state| task.state == state));
        let page: Vec<_> = matching.by_ref().take(limit).collect();
        let next = matching.next().and(page.last()).map(|(number, _)| **number);
        JobTasks {
            tasks: page.into_iter().map(|(_, task)| task.clone()).collect(),
            next,
        }
    }
}
