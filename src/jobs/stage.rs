//! One stage of a job: gets a result for each chunk, a limited number at a time, splits failed
//! chunks, and merges the results.

mod failure;
mod joint;

use std::{
    collections::{BTreeMap, HashSet},
    ops::Range,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    stream::{self, FuturesUnordered},
};

use ipfs_kit_base::{Cid, alongside, dag::read::DirEntry, time};
use ipfs_kit_cluster::{
    TaskId,
    model::{
        handlers::{self, HandlerInfo},
        needs::NEEDS,
    },
};

use self::{failure::FirstFailure, joint::Joining};
use super::{
    Error, FailedTask, JobState,
    executor::{Ended, Executor, MAX_AT_ONCE, Task},
    input::{Input, top_name},
    journal::chunk_key,
    links,
    locality::Locality,
    repeat::StageContent,
    results::{Results, store_paths},
    reuse::Reuse,
    run::Run,
    spec::Plan,
};

/// The default number of tasks in flight, before [`LOOKAHEAD`] is added.
const DEFAULT_CONCURRENCY: usize = 256;
/// By default, enough extra tasks are queued to last this long at the current rate.
const LOOKAHEAD: Duration = Duration::from_secs(4);
/// The maximum number of task inputs that are stored concurrently.
const WRITES: usize = 64;
/// After this many failures without a success, the handler is assumed to be broken, and failed
/// chunks are no longer split.
const BROKEN_HANDLER_FAILURES: usize = 32;
/// The number of tasks in flight while every task has failed. It is low, so that a few chunks are
/// split down to single entries before the others start.
const PROBE_CONCURRENCY: usize = 8;
/// How often a stage asks for its handler's version while no worker answers.
const VERSION_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The outcome of a stage.
pub(crate) struct Outcome {
    pub cid: Cid,
    pub failed: Vec<FailedTask>,
    pub notes: Vec<String>,
}

/// A chunk, or a part of one that has failed.
struct Part {
    /// The chunk's number.
    chunk: usize,
    range: Range<usize>,
    /// The part's input folder, if it is already stored and was looked up in the cache.
    input: Option<Cid>,
}

/// The result of processing a [`Part`] once.
enum Step {
    /// The part succeeded, and adds these entries to the stage's results.
    Done {
        entries: Vec<DirEntry>,
        is_reused: bool,
    },
    Failed(String),
    /// The part failed, and is retried as two halves.
    Split,
    /// The part's joint task gave no usable result, so the part needs a task of its own.
    Alone,
}

/// A processed part, with the task that ran it, if any.
struct PartStep {
    part: Part,
    id: Option<TaskId>,
    step: Step,
}

/// A part that has succeeded or finally failed.
struct FinishedPart {
    range: Range<usize>,
    id: Option<TaskId>,
    entries: Result<Vec<DirEntry>, String>,
}

/// The finished parts, by the position of their first entry. They are merged in this order, so that
/// the same task fails in every run when two results conflict.
type FinishedParts = BTreeMap<usize, FinishedPart>;

struct Stage<'a> {
    run: &'a Run<'a>,
    number: usize,
    plan: &'a Plan,
    input: &'a Input,
    locality: Locality,
    chunks: Vec<Range<usize>>,
    /// The `with` entries, which are part of every task's input.
    shared: Vec<DirEntry>,
    /// The input names that could collide with a generated result name, as in a second stage.
    taken_names: HashSet<&'a [u8]>,
    executor: Executor<'a>,
    reuse: Option<Reuse>,
    joining: Option<Joining>,
    is_handler_broken: AtomicBool,
    stage_content: StageContent,
    first_failure: FirstFailure,
}

/// Runs stage `number` of a job.
pub(crate) async fn run(run: &Run<'_>, number: usize) -> Result<Outcome, Error> {
    let jobs = run.jobs;
    let plan = &run.plans[number];
    let mut shared = Vec::new();
    let mut notes = Vec::new();
    let over = run.resolve(&plan.over).await?;
    let is_reused = plan.reuse == Some(true);
    let mut stage_content = StageContent {
        over,
        program: None,
        manifest: None,
        with: Vec::new(),
    };

    for (name, source) in &plan.with {
        let root = run.resolve(source).await?;
        stage_content.with.push((name.clone(), root));
        shared.push(jobs.link(name, root).await?.0);
        notes.extend(links::check_shared(jobs, name, root).boxed().await?);
    }

    let losses = run.holds.losses();
    let mut input = Input::read(run, over, plan, &mut notes).boxed().await?;
    let locality = Locality::arrange(jobs, &mut input, plan, is_reused)
        .boxed()
        .await;
    let mut chunks = locality.align(input.chunks(plan, is_reused), plan, is_reused);
    if let (0, Some(entry)) = (number, &run.job.only) {
        chunks = input.chunk_with(entry, plan, chunks)?;
    }
    run.update(number, |progress| {
        progress.over = Some(over.to_string());
        progress.entries = chunks.iter().map(Range::len).sum();
        progress.tasks = chunks.len();
    });

    let mut params = plan.params.clone();
    if plan.each {
        let shared = Vec::from_iter(plan.with.keys().map(String::as_str));
        handlers::run_for_each_file(&mut params, &shared);
    }
    if let Some(program) = &plan.program {
        let program = jobs.resolve(program).await?;
        stage_content.program = Some(program);
        stage_content.manifest = run.send_program(&mut params, program).boxed().await?;
    }
    run.share_entries(&mut params, plan).boxed().await;
    if let Some(chunker) = jobs.chunker_of(run.job).boxed().await? {
        params.insert(handlers::CHUNKER.into(), chunker);
    }

    let version = if is_reused {
        version(run, number, &mut notes).await?
    } else {
        None
    };
    let joining = version
        .as_ref()
        .and_then(|(_, slots)| Joining::new(run, plan, &input, *slots));
    let mut reuse = None;
    if let Some((version, _)) = version {
        handlers::require_version(&mut params, &version);
        reuse = Some(Reuse::start(jobs, run.is_local(), &plan.kind, &params));
    }

    let taken_names = input
        .entries()
        .iter()
        .map(top_name)
        .filter(|name| name.starts_with(b"result-"))
        .collect();
    let stage = Stage {
        run,
        number,
        plan,
        input: &input,
        locality,
        chunks,
        shared,
        taken_names,
        executor: Executor::new(run, number, params),
        reuse,
        joining,
        is_handler_broken: AtomicBool::new(false),
        stage_content,
        first_failure: FirstFailure::default(),
    };

    let mut results = Results::default();
    let finished = stage.run_parts(&mut results).boxed().await?;

    let ending = async {
        let failed = stage.merge(finished, &mut results).boxed().await;
        let cid = run.keep_stage(number, results, &mut notes).boxed().await?;
        Ok::<_, Error>((cid, failed))
    };
    let (cid, failed) = match run.holds.active_remote() {
        Some(remote) => remote.unless_lost(losses, ending.boxed()).await?,
        None => ending.await?,
    };

    notes.extend(stage.notes());
    if let Some(reuse) = stage.reuse {
        reuse.finish().await;
    }
    let notes = notes
        .iter()
        .map(|note| format!("{}: {note}", plan.name))
        .collect();
    Ok(Outcome { cid, failed, notes })
}

/// Waits until a worker with the stage's handler responds. The list is empty if the leader's
/// release cannot list handlers.
async fn responding_handlers(run: &Run<'_>, number: usize) -> Result<Vec<HandlerInfo>, Error> {
    let kind = &run.plans[number].kind;
    loop {
        match run.jobs.handlers(kind, run.author).await? {
            none if none.is_empty() => tokio::time::sleep(VERSION_POLL_INTERVAL).await,
            handlers => return Ok(handlers),
        }
        let waiting = format!("no member that runs tasks of kind `{kind}` is responding");
        run.update(number, |progress| progress.waiting = Some(waiting));
    }
}

/// Picks the handler version whose results are reused, and returns it with its number of slots.
async fn version(
    run: &Run<'_>,
    number: usize,
    notes: &mut Vec<String>,
) -> Result<Option<(String, u32)>, Error> {
    let handlers = responding_handlers(run, number).await?;
    let version = handlers
        .iter()
        .find_map(|handler| Some((handler.version.clone()?, handler.slots)));
    if version.is_none() {
        notes.push("nothing is reused: the handler has no version".into());
    } else if handlers.len() > 1 {
        notes.push(
            "the workers have different versions of the handler; only the version with the most \
             slots was used"
                .into(),
        );
    }
    Ok(version)
}

impl Stage<'_> {
    /// Processes all chunks with bounded concurrency, and reports progress.
    async fn run_parts(&self, results: &mut Results) -> Result<FinishedParts, Error> {
        // A stack, so that the parts of a failed chunk run next.
        let mut pending = self.parts().await?;
        let mut running = FuturesUnordered::new();
        let mut finished = FinishedParts::new();
        pending.reverse();

        let start_time = time::now();
        let mut executed = 0u32;
        let mut failed = 0;
        // Processed parts that the loop has yet to handle. A joint task yields several at once.
        let mut ended = Vec::new();
        // The parts that have started and are not handled yet.
        let mut in_flight = 0;
        let mut computed_entries = 0;

        loop {
            let seconds = start_time.elapsed().as_secs_f64().max(0.001);
            let per_second = f64::from(executed) / seconds;
            let left = pending.len() + in_flight;
            self.run.update(self.number, |progress| {
                progress.tasks = finished.len() + left;
                progress.ended = finished.len();
                progress.failed = failed;
                progress.seconds_left = (executed > 0).then(|| (left as f64 / per_second) as u64);
                progress.waiting = None;
            });

            let is_probing = executed as usize >= PROBE_CONCURRENCY
                && failed == finished.len()
                && failed < BROKEN_HANDLER_FAILURES;
            let concurrency = self.concurrency(per_second, is_probing, finished.len());
            while running.len() < concurrency
                && let Some(part) = pending.pop()
            {
                let parts = self.join(part, &mut pending, computed_entries as f64 / seconds);
                in_flight += parts.len();
                running.push(self.steps(parts));
            }

            if ended.is_empty() {
                let next = alongside(running.next(), Some(self.executor.report_waiting())).await;
                ended = next.transpose()?.unwrap_or_default();
            }

            let Some(PartStep { part, id, step }) = ended.pop() else {
                return Ok(finished);
            };

            in_flight -= 1;
            match step {
                Step::Done {
                    is_reused: true, ..
                }
                | Step::Alone => {}
                _ => executed += 1,
            }

            let range = part.range.clone();
            let entries = match step {
                Step::Alone => {
                    pending.push(part);
                    continue;
                }
                Step::Split => {
                    let middle = range.start.midpoint(range.end);
                    pending.extend([middle..range.end, range.start..middle].map(|range| Part {
                        chunk: part.chunk,
                        range,
                        input: None,
                    }));
                    continue;
                }
                Step::Done { entries, is_reused } => {
                    computed_entries += if is_reused { 0 } else { range.len() };
                    self.run.update(self.number, |progress| {
                        progress.reused += if is_reused { range.len() } else { 0 };
                        progress.empty += usize::from(entries.is_empty());
                    });
                    results.reserve(entries).map_err(|error| error.to_string())
                }
                Step::Failed(error) => Err(error),
            };

            failed += usize::from(entries.is_err());
            finished.insert(range.start, FinishedPart { range, id, entries });
            self.is_handler_broken.store(
                failed >= BROKEN_HANDLER_FAILURES && failed == finished.len(),
                Ordering::Relaxed,
            );
        }
    }

    /// The maximum number of tasks in flight, given the rate of tasks and the number of finished
    /// parts.
    fn concurrency(&self, per_second: f64, is_probing: bool, finished: usize) -> usize {
        let mut limit = match self.run.job.parallel {
            None | Some(0) => DEFAULT_CONCURRENCY + (per_second * LOOKAHEAD.as_secs_f64()) as usize,
            Some(limit) => limit,
        };

        if is_probing {
            limit = limit.min(PROBE_CONCURRENCY);
        }
        if let Some(joining) = self.joining() {
            limit = limit.min(joining.concurrency(finished));
        }
        limit.min(MAX_AT_ONCE)
    }

    /// The cache to read from. A job with `refresh` only writes to it.
    fn earlier_results(&self) -> Option<&Reuse> {
        self.reuse.as_ref().filter(|_| !self.run.job.refresh)
    }

    /// Creates one part per chunk. With reuse, looks them all up now, in a few batched calls.
    async fn parts(&self) -> Result<Vec<Part>, Error> {
        let mut inputs = Vec::new();
        if self.earlier_results().is_some() || self.joining.is_some() {
            let stored = stream::iter(self.chunks.clone()).map(|range| self.store_input(range));
            inputs = stored
                .buffered(WRITES)
                .map_ok(|task| task.input)
                .try_collect()
                .await?;
        }

        if let Some(reuse) = self.earlier_results() {
            reuse.look_up(&inputs).await;
        }

        let part = |(chunk, range): (usize, _)| Part {
            chunk,
            range,
            input: inputs.get(chunk).copied(),
        };
        Ok(self.chunks.iter().cloned().enumerate().map(part).collect())
    }

    /// Stores the input folder for a range of entries, and returns its task.
    async fn store_input(&self, range: Range<usize>) -> Result<Task, Error> {
        // These writes are local, and the task then holds their root.
        let _adding = self.run.jobs.content.repo().blocks().adding();
        let mut entries = self.input.part(self.run.jobs, range.clone()).await?;

        // No worker has the new folder, but one may have its entries. Shared entries are ignored,
        // because each worker fetches them at most once.
        let largest = entries
            .iter()
            .max_by_key(|entry| entry.tsize)
            .map(|entry| entry.cid);
        let near = self.locality.near(self.input, range.clone()).or(largest);
        let bytes = entries
            .iter()
            .map(|entry| entry.tsize)
            .fold(0, u64::saturating_add);

        entries.extend_from_slice(&self.shared);
        let input = store_paths(self.run.data(), entries).await?;
        let first = self.name(range.start);
        let hold = self.run.jobs.content.hold(input).await?;
        Ok(Task {
            input,
            _hold: hold,
            near,
            bytes,
            range,
            first,
            retry: 0,
        })
    }

    fn name(&self, index: usize) -> String {
        String::from_utf8_lossy(self.input.name(index)).into_owned()
    }

    /// Takes a part's result from an earlier run or from the cache, or else computes it. An error
    /// fails the whole job.
    async fn step(&self, part: &Part) -> Result<(Option<TaskId>, Step), Error> {
        let (input, task) = match part.input {
            Some(input) => (input, None),
            None => self
                .store_input(part.range.clone())
                .boxed()
                .await
                .map(|task| (task.input, Some(task)))?,
        };

        let key = chunk_key(self.number, &input);
        if let Some(result) = self.run.holds.surviving_result(&key) {
            return Ok((
                None,
                self.read_result(part, key, result, true).boxed().await,
            ));
        }
        match self.run.journal(|journal| {
            (
                journal.results.get(&key).copied(),
                journal.split.contains(&key),
            )
        }) {
            Some((Some((result, _)), _)) if !self.run.holds.is_lost(&result) => {
                return Ok((
                    None,
                    self.read_result(part, key, Some(result), true)
                        .boxed()
                        .await,
                ));
            }
            Some((_, true)) => return Ok((None, Step::Split)),
            _ => {}
        }

        if let Some(reuse) = self.earlier_results() {
            if part.input.is_none() {
                reuse.look_up(&[input]).boxed().await;
            }
            if let Some(found) = reuse.fetch(&input, self.run.holds).boxed().await {
                return Ok((
                    None,
                    self.read_result(part, key, found.result, true)
                        .boxed()
                        .await,
                ));
            }
        }

        let task = match task {
            Some(task) => task,
            None => self.store_input(part.range.clone()).boxed().await?,
        };

        self.compute(part, key, task).await
    }

    /// Runs a part's task. After a failure, splits the part or retries the task.
    async fn compute(
        &self,
        part: &Part,
        key: String,
        mut task: Task,
    ) -> Result<(Option<TaskId>, Step), Error> {
        let is_divisible = part.range.len() > 1 && self.plan.chunk.is_none() && !self.plan.reduce;

        loop {
            let (id, ended) = self.executor.run(&task).await?;
            let step = match ended {
                Ended::Completed { result, .. } => {
                    if let Some(reuse) = &self.reuse {
                        reuse.remember(id, &task.input, result).await;
                    }
                    self.check_outputs(part.range.clone(), result).await;
                    self.read_result(part, key, result, false).boxed().await
                }
                Ended::HandlerChanged(error) => {
                    return Err(Error::Invalid(format!(
                        "the handler was changed while the job ran: {error}"
                    )));
                }
                Ended::Failed(_)
                    if is_divisible && !self.is_handler_broken.load(Ordering::Relaxed) =>
                {
                    self.run.journal(|journal| journal.split.insert(key));
                    self.mark(id, JobState::Split);
                    Step::Split
                }
                Ended::Failed(_) if task.retry < self.plan.retries => {
                    task.retry += 1;
                    self.mark(id, JobState::Retried);
                    tokio::time::sleep(self.plan.retry_delay).await;
                    continue;
                }
                Ended::Failed(error) | Ended::Stopped(error) => {
                    let id = self.note_failure(part.range.start, id).boxed().await;
                    return Ok((id, Step::Failed(error)));
                }
            };
            return Ok((id, step));
        }
    }

    /// Sets a task's state in the job's list of tasks.
    fn mark(&self, task: Option<TaskId>, state: JobState) {
        if let Some(id) = task {
            self.run.tasks.lock().task(&id.to_string()).state = state;
        }
    }

    /// Records a result that the job holds, and lists its entries. A file is one entry.
    async fn read_result(
        &self,
        part: &Part,
        key: String,
        result: Option<Cid>,
        is_reused: bool,
    ) -> Step {
        self.run.holds.note_chunk(&key, result);
        let jobs = self.run.data();
        let reading = async {
            let result = match result {
                Some(result) => result,
                None if self.run.detached.is_some() => {
                    let (empty, hold) = jobs
                        .write_held(store_paths(jobs, Vec::new()).boxed())
                        .await?;
                    self.run.holds.insert(empty, hold);
                    empty
                }
                None => return Ok(Vec::new()),
            };

            let (link, is_folder) = jobs.link("", result).await?;
            self.run
                .journal(|journal| journal.results.insert(key, (result, link.tsize)));
            if is_folder {
                return jobs.content.directory_links(result).await;
            }

            let file = vec![DirEntry {
                name: self.result_name(part),
                ..link
            }];
            if !file[0].name.contains(&b'/') {
                return Ok(file);
            }

            // The name is a path, so the file needs its parent folders.
            let (folder, hold) = jobs.write_held(store_paths(jobs, file).boxed()).await?;
            self.run.holds.insert(folder, hold);
            jobs.content.directory_links(folder).await
        };

        match reading.await {
            Ok(entries) => Step::Done { entries, is_reused },
            Err(error) => Step::Failed(error.to_string()),
        }
    }

    /// The name of a result that is a file.
    fn result_name(&self, Part { chunk, range, .. }: &Part) -> Vec<u8> {
        let mut name = match self.input.entries().get(range.clone()) {
            _ if self.plan.reduce => return b"result".into(),
            Some([only]) => return only.name.clone(),
            _ if *range == self.chunks[*chunk] => format!("result-{chunk}"),
            _ => format!("result-{chunk}.{}", range.start - self.chunks[*chunk].start),
        };

        while self.taken_names.contains(name.as_bytes()) {
            name.push('_');
        }
        name.into()
    }

    /// Merges the finished parts into `results`, and returns the tasks that failed or conflict.
    async fn merge(&self, finished: FinishedParts, results: &mut Results) -> Vec<FailedTask> {
        let mut failed = Vec::new();
        for FinishedPart { range, id, entries } in finished.into_values() {
            let error = match entries {
                Ok(entries) => match results.add(self.run.data(), entries, &self.shared).await {
                    Ok(()) => continue,
                    Err(error) => self.reject(range.clone(), id, error.to_string()).await,
                },
                Err(error) => error,
            };

            let entries = range.map(|index| self.name(index)).collect();
            failed.push(FailedTask {
                id: id.map(|id| id.to_string()),
                error: self.executor.named(&error),
                entries,
                stage: Some(self.plan.name.clone()),
                log: None,
                repeat: None,
            });
        }
        self.explain(&mut failed);

        self.run
            .update(self.number, |progress| progress.failed = failed.len());
        failed
    }

    /// Takes a result that cannot be merged out of the journal, so that a retry computes it again;
    /// returns the error.
    async fn reject(&self, range: Range<usize>, id: Option<TaskId>, error: String) -> String {
        if let Ok(task) = self.store_input(range).boxed().await {
            let key = chunk_key(self.number, &task.input);
            self.run.journal(|journal| journal.results.remove(&key));
        }

        let mut tasks = self.run.tasks.lock();
        if let Some(task) = id.map(|id| tasks.task(&id.to_string())) {
            task.state = JobState::Failed;
            task.error = Some(error.clone());
        }
        error
    }

    /// Warnings about results that may surprise the user.
    fn notes(&self) -> Vec<String> {
        let stage = self.run.progress.borrow()[self.number].clone();
        let mut notes = Vec::new();

        if stage.empty == stage.tasks {
            notes.push(
                "no task produced any output; a program must write to `output/`, or to standard \
                 output with `--each`"
                    .into(),
            );
        } else if stage.empty > 0 {
            notes.push(format!(
                "{} of {} tasks produced no output",
                stage.empty, stage.tasks
            ));
        }

        if self.is_handler_broken.load(Ordering::Relaxed) {
            notes.push(
                "every task failed, so the cause is probably the handler rather than the input"
                    .into(),
            );
        }

        if self.run.is_local()
            && self.run.job.parallel != Some(0)
            && self.plan.params.contains_key(NEEDS)
        {
            notes.push(
                "this node is not in a cluster, so it ran the tasks itself and ignored their needs"
                    .into(),
            );
        }
        notes
    }
}
