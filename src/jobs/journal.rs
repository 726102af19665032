//! Sans-IO: the progress of a detached job. A checkpoint stores the journal, and a new leader or a
//! retry resumes from it. A foreground job uses only the list of tasks.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, OrderBy};

use super::status::{FailedTask, JobStage, JobState, JobTask, JobTasks};

/// The number of tasks that a job lists. Older ones are dropped.
const MAX_TASKS: usize = 20_000;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Journal {
    /// Results by [`stage_key`] and [`chunk_key`], with their DAG sizes. A checkpoint stores them
    /// as links.
    #[serde(skip)]
    pub results: BTreeMap<String, (Cid, u64)>,
    /// The chunks that were split.
    pub split: BTreeSet<String>,
    /// The completed stages by their numbers, with their notes.
    pub completed: BTreeMap<usize, (JobStage, Vec<String>)>,
    /// The log and the command of each failed stage's first failed task, which do not belong in the
    /// cluster's log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub explained: Vec<FailedTask>,
    /// When the job was submitted or last retried.
    round_ms: u64,
    /// The listed tasks, by sequence number.
    tasks: BTreeMap<u64, JobTask>,
    /// The sequence number of each task, by task ID.
    #[serde(skip)]
    numbers: HashMap<String, u64>,
}

pub(crate) fn stage_key(stage: usize) -> String {
    format!("stage-{stage}")
}

pub(crate) fn chunk_key(stage: usize, input: &Cid) -> String {
    format!("{stage}-{input}")
}

impl Journal {
    /// Records a completed stage, and forgets its chunks.
    pub(crate) fn complete(&mut self, number: usize, stage: JobStage, notes: Vec<String>) {
        let prefix = format!("{number}-");
        self.results.retain(|key, _| !key.starts_with(&prefix));
        self.split.retain(|key| !key.starts_with(&prefix));
        self.completed.insert(number, (stage, notes));
    }

    /// Returns the entry of task `id`, and inserts it if it is new.
    pub(crate) fn task(&mut self, id: &str) -> &mut JobTask {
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

    /// Prepares a restored journal for the round that began at `round_ms`. In a new round, failed
    /// tasks count as retried.
    pub(crate) fn resume(&mut self, round_ms: u64) {
        // Releases up to 0.3.0 counted equal outputs as one. Later stages may have read the result.
        let first_wrong = self
            .completed
            .iter()
            .find(|(_, (stage, _))| stage.merged > 0);
        if let Some((&first_wrong, _)) = first_wrong {
            self.completed.retain(|number, _| *number < first_wrong);
        }

        if std::mem::replace(&mut self.round_ms, round_ms) != round_ms {
            self.explained.clear();
            for task in self.tasks.values_mut() {
                if task.state == JobState::Failed {
                    task.state = JobState::Retried;
                }
            }
        }

        self.numbers = self
            .tasks
            .iter()
            .map(|(number, task)| (task.id.clone(), *number))
            .collect();
    }

    /// Marks the tasks that have not ended as cancelled.
    pub(crate) fn cancel_rest(&mut self, now_ms: u64) {
        for task in self.tasks.values_mut() {
            if !task.state.has_ended() {
                task.state = JobState::Cancelled;
                task.ended_ms = Some(now_ms);
            }
        }
    }

    /// Drops all but `limit` tasks of a job that has ended. Failed ones stay, then the latest.
    pub(crate) fn keep_tasks(&mut self, limit: usize) {
        let mut tasks = Vec::from_iter(std::mem::take(&mut self.tasks));
        tasks.order_by_key(|(number, task)| (task.state == JobState::Failed, *number));
        self.tasks = tasks.into_iter().rev().take(limit).collect();
        self.numbers.clear();
    }

    /// Lists up to `limit` tasks with sequence numbers above `after`.
    pub(crate) fn page(&self, state: Option<JobState>, after: u64, limit: usize) -> JobTasks {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_that_lost_equal_outputs_runs_again_with_those_after_it() {
        let mut journal = Journal::default();
        for (number, merged) in [0, 2, 0].into_iter().enumerate() {
            let stage = JobStage {
                merged,
                ..JobStage::default()
            };
            journal.complete(number, stage, Vec::new());
        }

        journal.resume(1);
        assert_eq!(Vec::from_iter(journal.completed.into_keys()), [0]);
    }
}
