//! Joint tasks: one task for several neighbouring chunks of a quick program.
//!
//! With `--each`, reuse needs small chunks, for which a task costs more than the program does. The
//! result of a joint task is divided by the names of its files, and each chunk is cached as if it
//! had run alone. If the task fails, or leaves a file that is named after no entry, its chunks do
//! run alone, and so do all that have not started.

use std::{
    collections::HashMap,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::{FutureExt, future::try_join_all};

use super::{Part, Stage, Step};
use crate::{
    base::Cid,
    cluster::{TaskId, state::HOLDS_LEVEL},
    dag::read::DirEntry,
    jobs::{
        Error, chunks, executor::Ended, input::Input, results::store_paths, run::Run, spec::Plan,
    },
};

/// With fewer entries, reuse makes about as many tasks as a stage has without it.
const MIN_STAGE_ENTRIES: usize = chunks::TASKS * chunks::SMALL.0;
/// The most entries of a joint task, and how long it should take at most: an interruption loses its
/// work.
const MAX_ENTRIES: usize = 256;
const MAX_DURATION: Duration = Duration::from_secs(5);

/// What has become of each part of one task.
type Steps = Vec<(Part, Option<TaskId>, Step)>;

/// The state of a stage that may have joint tasks.
pub struct Joining {
    /// How many of its tasks the workers run at once.
    slots: usize,
    /// Whether a task has left just one output for each entry, and whether one has not.
    has_passed: AtomicBool,
    has_failed: AtomicBool,
}

impl Joining {
    /// `None` if each chunk needs a task of its own.
    pub fn new(run: &Run<'_>, plan: &Plan, input: &Input, slots: u32) -> Option<Self> {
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

    /// The most tasks at a time after so many chunks have ended. It starts low, so that chunks are
    /// left to join.
    pub fn at_once(&self, ended: usize) -> usize {
        2 * self.slots + ended
    }

    /// The most entries of the next task. The last tasks are smaller, so that all slots end
    /// together.
    fn max_entries(&self, entries_per_second: f64, left: usize) -> usize {
        if !self.has_passed.load(Ordering::Relaxed) {
            return 0;
        }
        let in_time = (entries_per_second * MAX_DURATION.as_secs_f64()) as usize;
        (in_time.min(left / 2) / self.slots).min(MAX_ENTRIES)
    }
}

/// No task's record proves the result of a joined chunk, so only those may cache it who control the
/// cache anyway.
fn may_write_cache(run: &Run<'_>) -> bool {
    if run.job.is_unpinned {
        return false;
    }
    let Some(cluster) = &run.jobs.cluster else {
        return true;
    };
    let Some(raft) = cluster.raft() else {
        return false;
    };

    // A leader of an earlier release would refuse them.
    raft.status().is_leader || raft.state().level().is_ok_and(|level| level >= HOLDS_LEVEL)
}

impl Stage<'_> {
    /// `Some` while chunks may be joined.
    pub(super) fn joining(&self) -> Option<&Joining> {
        self.joining
            .as_ref()
            .filter(|joining| !joining.has_failed.load(Ordering::Relaxed))
    }

    /// The parts of the next task: `first`, and those from the stack `open` that join it.
    pub(super) fn join(
        &self,
        first: Part,
        open: &mut Vec<Part>,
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
            sizes.len() <= max_entries && sizes.fold(0, u64::saturating_add) <= chunks::SMALL.1
        };

        let mut parts = vec![first];
        while let Some(next) =
            open.pop_if(|next| next.range.start == end && is_new(next) && fits(next.range.end))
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
            return Ok(vec![(parts.remove(0), id, step)]);
        };
        let range = first.range.start..last.range.end;
        self.run_joint(parts, range).boxed().await
    }

    async fn run_joint(&self, parts: Vec<Part>, range: Range<usize>) -> Result<Steps, Error> {
        let task = self.store_input(range.clone()).boxed().await?;
        let (id, ended) = self.executor.run(&task).boxed().await?;
        let result = match ended {
            Ended::Completed { result, .. } => result,
            Ended::Failed(_) => None,
            Ended::Stopped(error) => {
                return Ok(parts
                    .into_iter()
                    .map(|part| (part, id, Step::Failed(error.clone())))
                    .collect());
            }
        };
        let Some(outputs) = self.check_outputs(range, result).await else {
            return Ok(parts
                .into_iter()
                .map(|part| (part, id, Step::Alone))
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
                        .map(|step| (part, id, step))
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

    /// The output for each of a task's entries, if its result has just these. That decides whether
    /// more chunks are joined.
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

    async fn outputs(&self, entries: &[DirEntry], result: Option<Cid>) -> Option<Vec<DirEntry>> {
        let mut found = HashMap::new();
        let mut folders = vec![(Vec::new(), result?)];
        while let Some((prefix, folder)) = folders.pop() {
            for link in self
                .run
                .data()
                .content
                .directory_links(folder)
                .boxed()
                .await
                .ok()?
            {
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
