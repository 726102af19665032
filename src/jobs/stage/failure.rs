//! Explains a stage's first failed task: the end of its log, and a command that repeats it.

use parking_lot::Mutex;

use ipfs_kit_cluster::TaskId;

use super::Stage;
use crate::{FailedTask, repeat};

/// The failed task that comes first in the stage's input, so far.
#[derive(Default)]
pub(crate) struct FirstFailure(Mutex<Option<Failure>>);

struct Failure {
    /// The position of the task's first entry.
    start: usize,
    task: TaskId,
    log: Option<String>,
}

impl Stage<'_> {
    /// Notes that a task has failed for good, and returns the ID to report. Outside a cluster an ID
    /// only names a log, so a task that has printed nothing has none.
    pub(super) async fn note_failure(&self, start: usize, task: Option<TaskId>) -> Option<TaskId> {
        let task = task?;
        if self.run.is_local() {
            self.run.jobs.runner.output_here(task, None, 0).await?;
        }

        self.keep_log(start, task).await;
        Some(task)
    }

    /// Keeps the end of a task's log, unless an earlier entry has failed too. The log is read at
    /// once, because its worker may have dropped it by the end of the stage.
    async fn keep_log(&self, start: usize, task: TaskId) {
        {
            let mut first = self.first_failure.0.lock();
            if first.as_ref().is_some_and(|first| first.start < start) {
                return;
            }
            let log = None;
            *first = Some(Failure { start, task, log });
        }

        let script = self.plan.script.as_deref();
        let log = self.run.jobs.log_end(task, script).await;
        if let Some(first) = &mut *self.first_failure.0.lock()
            && first.task == task
        {
            first.log = log;
        }
    }

    /// Adds the explanation to one of the stage's failed tasks, and moves that task to the front.
    pub(super) fn explain(&self, failed: &mut [FailedTask]) {
        let noted = self.first_failure.0.lock().take().and_then(|first| {
            let id = Some(first.task.to_string());
            Some((failed.iter().position(|task| task.id == id)?, first.log))
        });
        let (position, log) = noted.unwrap_or_default();
        let Some(task) = failed.get_mut(position) else {
            return;
        };

        // With `each`, the error names the one file of the task for which the program failed.
        let is_named = |entry: &String| task.error.contains(&format!(" on {entry} "));
        if self.plan.each
            && let Some(named) = task.entries.iter().position(is_named)
        {
            task.entries[..=named].rotate_right(1);
        }

        task.log = log;
        task.repeat = repeat::command(self.plan, &self.stage_content, &task.entries[0]);
        failed[..=position].rotate_right(1);
    }
}
