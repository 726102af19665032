//! Joint tasks: one task for several neighbouring chunks of a quick program.
//!
//! With `--each`, reuse needs small chunks, for which a task's overhead exceeds the program's run
//! time. The result of a joint task is divided by file name, and each chunk is cached as if it had
//! run alone. If the task fails, or writes a file that matches no entry, its chunks run separately,
//! and so do all chunks that have not started.

use std::{
    collections::HashMap,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::{FutureExt, future::try_join_all};

use ipfs_kit_base::{Cid, dag::read::DirEntry};

use super::{Part, PartStep, Stage, Step};
use crate::{
    Error, chunks, executor::Ended, input::Input, results::store_paths, run::Run, spec::Plan,
};

/// The stage size above which chunks are joined. In a smaller stage, reuse adds hardly any tasks.
const MIN_STAGE_ENTRIES: usize = chunks::TASKS * chunks::SMALL_ENTRIES;
/// The maximum number of entries in a joint task.
const MAX_ENTRIES: usize = 256;
/// The longest intended run time of a joint task, whose work is lost if it is interrupted.
const MAX_DURATION: Duration = Duration::from_secs(5);

/// The step of each part in one task.
type Steps = Vec<PartStep>;

/// The state of a stage that may have joint tasks.
pub(crate) struct Joining {
    /// The number of the stage's tasks that the workers can run concurrently.
    slots: usize,
    /// Whether any task has produced exactly one output per entry.
    has_passed: AtomicBool,
    /// Whether any task has produced something else, which ends the joining.
    has_failed: AtomicBool,
}

impl Joining {
    /// Returns `None` if each chunk needs a task of its own.
    pub(super) fn new(run: &Run<'_>, plan: &Plan, input: &Input, slots: u32) -> Option<Self> {
        let has_small_chunks =
            plan.each && plan.chunk.is_none() && input.entries().len() > MIN_STAGE_ENTRIES;
        // The next leader has to derive the same tasks for a detached job.
        let may_join = has_small_chunks && run.detached.is_none() && may_write_cache(run);

        may_join.then(|| Joining {
            slots: slots.max(1) as usize,
            has_passed: false.into(),
            has_failed: false.into(),
        })
    }

    /// The maximum number of tasks in flight once `ended` chunks have ended. It starts low, so that
    /// chunks are left to join.
    pub(super) fn concurrency(&self, ended: usize) -> usize {
        2 * self.slots + ended
    }

    /// The maximum number of entries in the next task. The last tasks are smaller, so that all
    /// slots finish together.
    fn max_entries(&self, entries_per_second: f64, left: usize) -> usize {
        if !self.has_passed.load(Ordering::Relaxed) {
            return 0;
        }
        let in_time = (entries_per_second * MAX_DURATION.as_secs_f64()) as usize;
        (in_time.min(left / 2) / self.slots).min(MAX_ENTRIES)
    }
}

/// Whether this job may cache joined chunks. No task record proves their results, so only a caller
/// that controls the cache anyway may.
fn may_write_cache(run: &Run<'_>) -> bool {
    let cluster = run.jobs.cluster.as_ref();
    !run.job.is_unpinned && cluster.is_none_or(|cluster| cluster.raft().is_some())
}

impl Stage<'_> {
    /// The joining state, while chunks may still be joined.
    pub(super) fn joining(&self) -> Option<&Joining> {
        self.joining
            .as_ref()
            .filter(|joining| !joining.has_failed.load(Ordering::Relaxed))
    }

    /// Collects the parts of the next task: `first`, and the adjacent uncached parts from the stack
    /// `pending`.
    pub(super) fn join(
        &self,
        first: Part,
        pending: &mut Vec<Part>,
        entries_per_second: f64,
    ) -> Vec<Part> {
        let (Some(joining), Some(reuse)) = (self.joining(), &self.reuse) else {
            return vec![first];
        };
        let is_new = |part: &Part| part.input.is_some_and(|input| !reuse.has(&input));
        if !is_new(&first) {
            return vec![first];
        }

        let Range { start, mut end } = first.range;
        let max_entries = joining.max_entries(entries_per_second, self.input.len() - start);
        let fits = |end: usize| {
            let sizes = self.input.entries()[start..end]
                .iter()
                .map(|entry| entry.tsize);
            sizes.len() <= max_entries && sizes.fold(0, u64::saturating_add) <= chunks::SMALL_BYTES
        };

        let mut parts = vec![first];
        while let Some(next) =
            pending.pop_if(|next| next.range.start == end && is_new(next) && fits(next.range.end))
        {
            end = next.range.end;
            parts.push(next);
        }
        parts
    }

    /// Finds or computes the results of the parts of one task.
    pub(super) async fn steps(&self, mut parts: Vec<Part>) -> Result<Steps, Error> {
        let [first, .., last] = &parts[..] else {
            let (id, step) = self.step(&parts[0]).await?;
            let part = parts.remove(0);
            return Ok(vec![PartStep { part, id, step }]);
        };

        let range = first.range.start..last.range.end;
        self.run_joint(parts, range).boxed().await
    }

    async fn run_joint(&self, parts: Vec<Part>, range: Range<usize>) -> Result<Steps, Error> {
        let task = self.store_input(range.clone()).boxed().await?;
        let (id, ended) = self.executor.run(&task).boxed().await?;
        let result = match ended {
            Ended::Completed { result, .. } => result,
            Ended::Failed(_) | Ended::HandlerChanged(_) => None,
            Ended::Stopped(error) => {
                return Ok(parts
                    .into_iter()
                    .map(|part| PartStep {
                        part,
                        id,
                        step: Step::Failed(error.clone()),
                    })
                    .collect());
            }
        };

        let Some(outputs) = self.check_outputs(range, result).await else {
            return Ok(parts
                .into_iter()
                .map(|part| PartStep {
                    part,
                    id,
                    step: Step::Alone,
                })
                .collect());
        };

        let mut outputs = outputs.into_iter();
        let mut storing = Vec::new();
        for part in parts {
            let own = outputs.by_ref().take(part.range.len()).collect();
            storing.push(
                async move {
                    self.store_result(&part, own)
                        .await
                        .map(|step| PartStep { part, id, step })
                }
                .boxed(),
            );
        }
        try_join_all(storing).await
    }

    /// Stores and caches the result that a joined chunk would have had alone.
    async fn store_result(&self, part: &Part, outputs: Vec<DirEntry>) -> Result<Step, Error> {
        let jobs = self
            .run
            .holds
            .active_remote()
            .map_or(self.run.jobs, |remote| &remote.jobs);
        let (result, hold) = jobs.write_held(store_paths(jobs, outputs).boxed()).await?;
        self.run.holds.insert(result, hold);

        if let (Some(reuse), Some(input)) = (&self.reuse, &part.input) {
            reuse.remember(None, input, Some(result)).await;
        }
        let entries = jobs.content.directory_links(result).boxed().await?;
        Ok(Step::Done {
            entries,
            is_reused: false,
        })
    }

    /// Like [`Stage::outputs`], and records whether further chunks may be joined.
    pub(super) async fn check_outputs(
        &self,
        range: Range<usize>,
        result: Option<Cid>,
    ) -> Option<Vec<DirEntry>> {
        let joining = self.joining.as_ref()?;
        let outputs = self
            .outputs(&self.input.entries()[range], result)
            .boxed()
            .await;

        let finding = if outputs.is_some() {
            &joining.has_passed
        } else {
            &joining.has_failed
        };
        finding.store(true, Ordering::Relaxed);
        outputs
    }

    /// The output for each of `entries`, in order. Returns `None` unless `result` has exactly these
    /// paths.
    async fn outputs(&self, entries: &[DirEntry], result: Option<Cid>) -> Option<Vec<DirEntry>> {
        let mut found = HashMap::new();
        let mut folders = vec![(Vec::new(), result?)];
        while let Some((prefix, folder)) = folders.pop() {
            let content = &self.run.data().content;
            for link in content.directory_links(folder).boxed().await.ok()? {
                let mut name = [&prefix[..], &link.name[..]].concat();
                if entries.iter().any(|entry| entry.name == name) {
                    found.insert(name.clone(), DirEntry { name, ..link });
                    continue;
                }

                name.push(b'/');
                if !entries.iter().any(|entry| entry.name.starts_with(&name)) {
                    return None;
                }
                folders.push((name, link.cid));
            }
        }

        entries
            .iter()
            .map(|entry| found.remove(&entry.name))
            .collect()
    }
}
