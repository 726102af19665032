//! One stage of a job: gets a result for each chunk, a limited number at a time, splits failed
//! chunks, and merges the results.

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

use self::joint::Joining;
use super::{
    Error, FailedTask, JobState,
    executor::{Ended, Executor, MAX_AT_ONCE, Task},
    input::{Input, top_name},
    journal::chunk_key,
    links,
    locality::Locality,
    results::{Results, store_paths},
    reuse::Reuse,
    run::Run,
    spec::Plan,
};
use crate::{
    base::{Cid, alongside, time},
    cluster::{
        TaskId,
        model::{handlers, needs::NEEDS},
    },
    dag::read::DirEntry,
};

/// Tasks at a time by default, besides as many as end in [`AHEAD`].
const AT_ONCE: usize = 256;
const AHEAD: Duration = Duration::from_secs(4);
/// Inputs that are stored at once.
const WRITES: usize = 64;
/// After so many failures without one success the handler is at fault and not an entry, so nothing
/// more is split.
const HOPELESS: usize = 32;
/// Tasks at a time until that is known, so that a few chunks are split down to their entries before
/// all others.
const PROBES: usize = 8;
/// How often a stage asks for its handler's version while no worker answers.
const ASK_VERSION: Duration = Duration::from_millis(500);

/// How a stage has ended.
pub struct Outcome {
    pub cid: Cid,
    pub failed: Vec<FailedTask>,
    pub notes: Vec<String>,
}

/// A chunk, or a part of one that has failed.
struct Part {
    /// The chunk's number.
    chunk: usize,
    range: Range<usize>,
    /// Its input, if that is stored and was looked up for reuse.
    input: Option<Cid>,
}

enum Step {
    /// The entries that it adds to the results.
    Done {
        entries: Vec<DirEntry>,
        is_reused: bool,
    },
    Failed(String),
    Split,
    /// It has shared a task in vain, and needs one of its own.
    Alone,
}

/// The parts that have ended, by their first entries. They are merged in this order, so that the
/// same task fails in every run when two results clash.
type Ends = BTreeMap<usize, (Range<usize>, Option<TaskId>, Result<Vec<DirEntry>, String>)>;

struct Stage<'a> {
    run: &'a Run<'a>,
    number: usize,
    plan: &'a Plan,
    input: &'a Input,
    locality: Locality,
    chunks: Vec<Range<usize>>,
    /// Entries of every task's input.
    shared: Vec<DirEntry>,
    /// The names of entries that the name of a result could equal, as in a second stage.
    taken: HashSet<&'a [u8]>,
    executor: Executor<'a>,
    reuse: Option<Reuse>,
    joining: Option<Joining>,
    is_hopeless: AtomicBool,
}

pub async fn run(run: &Run<'_>, number: usize) -> Result<Outcome, Error> {
    let jobs = run.jobs;
    let plan = &run.plans[number];
    let mut shared = Vec::new();
    let mut notes = Vec::new();
    let over = run.resolve(&plan.over).await?;
    let is_reused = plan.reuse == Some(true);
    for (name, source) in &plan.with {
        let root = run.resolve(source).await?;
        shared.push(jobs.link(name, root).await?.0);
        notes.extend(links::check_shared(jobs, name, root).boxed().await?);
    }
    let losses = run.holds.losses();
    let mut input = Input::read(run, over, plan, &mut notes).boxed().await?;
    let locality = Locality::arrange(jobs, &mut input, plan, is_reused)
        .boxed()
        .await;
    let chunks = locality.align(input.chunks(plan, is_reused), plan, is_reused);
    run.update(number, |now| {
        (now.over, now.entries, now.tasks) = (Some(over.to_string()), input.len(), chunks.len())
    });

    let mut params = plan.params.clone();
    if plan.each {
        handlers::run_for_each_file(
            &mut params,
            &Vec::from_iter(plan.with.keys().map(String::as_str)),
        );
    }
    if let Some(program) = &plan.program {
        run.send_program(&mut params, jobs.resolve(program).await?)
            .boxed()
            .await?;
    }
    run.share_entries(&mut params, plan).boxed().await;
    let version = if is_reused {
        version(run, number, &mut notes).await?
    } else {
        None
    };
    let joining = version
        .as_ref()
        .and_then(|(_, slots)| Joining::new(run, plan, &input, *slots));
    let reuse = version.map(|(version, _)| {
        handlers::require_version(&mut params, &version);
        Reuse::start(jobs, run.is_local(), &plan.kind, &params)
    });
    let taken = input
        .entries()
        .iter()
        .map(top_name)
        .filter(|name| name.starts_with(b"result-"))
        .collect();
    let executor = Executor::new(run, number, params);
    let is_hopeless = AtomicBool::new(false);
    let stage = Stage {
        run,
        number,
        plan,
        input: &input,
        locality,
        chunks,
        shared,
        taken,
        executor,
        reuse,
        joining,
        is_hopeless,
    };
    let mut results = Results::default();
    let ends = stage.run_parts(&mut results).boxed().await?;

    let ending = async {
        let failed = stage.merge(ends, &mut results).boxed().await;
        Ok::<_, Error>((
            run.keep_stage(number, results, &mut notes).boxed().await?,
            failed,
        ))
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

/// The version of the stage's handler whose results are reused, and its slots; waits for a worker
/// that has one.
async fn version(
    run: &Run<'_>,
    number: usize,
    notes: &mut Vec<String>,
) -> Result<Option<(String, u32)>, Error> {
    let kind = &run.plans[number].kind;
    let handlers = loop {
        match run.jobs.handlers(kind, run.author).await? {
            Some(none) if none.is_empty() => tokio::time::sleep(ASK_VERSION).await,
            handlers => break handlers.unwrap_or_default(),
        }
        run.update(number, |now| {
            now.waiting = Some(format!(
                "no member that runs tasks of kind '{kind}' answers"
            ))
        });
    };
    let version = handlers
        .iter()
        .find_map(|handler| Some((handler.version.clone()?, handler.slots)));
    if version.is_none() {
        notes.push(
            "nothing is reused: its handler has no version, or members run an earlier release"
                .into(),
        );
    } else if handlers.len() > 1 {
        notes.push("the workers have different versions of its handler; only the one with most slots was used".into());
    }
    Ok(version)
}

impl Stage<'_> {
    async fn run_parts(&self, results: &mut Results) -> Result<Ends, Error> {
        // A stack, so that the parts of a failed chunk run next.
        let mut open = self.parts().await?;
        let mut running = FuturesUnordered::new();
        let mut ends = Ends::new();
        open.reverse();
        let began = time::now();
        let mut ran = 0u32;
        let mut failed = 0;
        // The parts of tasks that have ended, and how many parts have started and are not yet in
        // `ends`.
        let mut ended = Vec::new();
        let mut started = 0;
        let mut computed_entries = 0;
        loop {
            let seconds = began.elapsed().as_secs_f64().max(0.001);
            let per_second = f64::from(ran) / seconds;
            let left = open.len() + started;
            self.run.update(self.number, |now| {
                (now.tasks, now.ended, now.failed) = (ends.len() + left, ends.len(), failed);
                (now.seconds_left, now.waiting) =
                    ((ran > 0).then(|| (left as f64 / per_second) as u64), None);
            });
            let default = AT_ONCE + (per_second * AHEAD.as_secs_f64()) as usize;
            let at_once = self
                .run
                .job
                .parallel
                .filter(|most| *most > 0)
                .unwrap_or(default)
                .min(MAX_AT_ONCE);
            let is_probing = ran as usize >= PROBES && failed == ends.len() && failed < HOPELESS;
            let at_once = if is_probing {
                at_once.min(PROBES)
            } else {
                at_once
            };
            let at_once = self
                .joining()
                .map_or(at_once, |joining| at_once.min(joining.at_once(ends.len())));
            while running.len() < at_once
                && let Some(part) = open.pop()
            {
                let parts = self.join(part, &mut open, computed_entries as f64 / seconds);
                started += parts.len();
                running.push(self.steps(parts));
            }

            if ended.is_empty() {
                let next = alongside(running.next(), Some(self.executor.report_waiting())).await;
                ended = next.transpose()?.unwrap_or_default();
            }
            let Some((
                Part {
                    chunk,
                    range,
                    input,
                },
                id,
                step,
            )) = ended.pop()
            else {
                return Ok(ends);
            };
            started -= 1;
            ran += u32::from(!matches!(
                step,
                Step::Done {
                    is_reused: true,
                    ..
                } | Step::Alone
            ));
            let entries = match step {
                Step::Alone => {
                    open.push(Part {
                        chunk,
                        range,
                        input,
                    });
                    continue;
                }
                Step::Split => {
                    let middle = range.start.midpoint(range.end);
                    open.extend([middle..range.end, range.start..middle].map(|range| Part {
                        chunk,
                        range,
                        input: None,
                    }));
                    continue;
                }
                Step::Done { entries, is_reused } => {
                    computed_entries += if is_reused { 0 } else { range.len() };
                    self.run.update(self.number, |now| {
                        now.reused += if is_reused { range.len() } else { 0 };
                        now.empty += usize::from(entries.is_empty());
                    });
                    results.reserve(entries).map_err(|error| error.to_string())
                }
                Step::Failed(error) => Err(error),
            };
            failed += usize::from(entries.is_err());
            ends.insert(range.start, (range, id, entries));
            self.is_hopeless.store(
                failed >= HOPELESS && failed == ends.len(),
                Ordering::Relaxed,
            );
        }
    }

    /// The cache, unless the job only writes it.
    fn earlier_results(&self) -> Option<&Reuse> {
        self.reuse.as_ref().filter(|_| !self.run.job.refresh)
    }

    /// The chunks. For reuse they are all looked up now, which takes few calls.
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

    async fn store_input(&self, range: Range<usize>) -> Result<Task, Error> {
        // These writes are local, and the task then holds their root.
        let _adding = self.run.jobs.content.repo().blocks().adding();
        let mut entries = self.input.part(self.run.jobs, range.clone()).await?;
        // No worker stores the new folder, but one may store its entries. Shared ones are fetched
        // once at most.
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

    fn name(&self, at: usize) -> String {
        String::from_utf8_lossy(self.input.name(at)).into_owned()
    }

    /// Finds or computes a part's result. Errors that every task would have end the job.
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
            return Ok((None, self.done(part, key, result, true).boxed().await));
        }
        match self.run.journal(|journal| {
            (
                journal.results.get(&key).copied(),
                journal.split.contains(&key),
            )
        }) {
            Some((Some((result, _)), _)) if !self.run.holds.is_lost(&result) => {
                return Ok((None, self.done(part, key, Some(result), true).boxed().await));
            }
            Some((_, true)) => return Ok((None, Step::Split)),
            _ => {}
        }
        if let Some(reuse) = self.earlier_results() {
            if part.input.is_none() {
                reuse.look_up(&[input]).boxed().await;
            }
            if let Some(found) = reuse.fetch(&input, self.run.holds).boxed().await {
                return Ok((None, self.done(part, key, found.result, true).boxed().await));
            }
        }
        let mut task = match task {
            Some(task) => task,
            None => self.store_input(part.range.clone()).boxed().await?,
        };
        let is_divisible = part.range.len() > 1 && self.plan.chunk.is_none() && !self.plan.reduce;
        loop {
            let (id, ended) = self.executor.run(&task).await?;
            let step = match ended {
                Ended::Completed { result, .. } => {
                    if let Some(reuse) = &self.reuse {
                        reuse.remember(id, &input, result).await;
                    }
                    self.check_outputs(part.range.clone(), result).await;
                    self.done(part, key, result, false).boxed().await
                }
                Ended::Failed(error) if error.contains(handlers::OTHER_VERSION) => {
                    return Err(Error::Invalid(format!(
                        "the handler was changed while the job ran: {error}"
                    )));
                }
                Ended::Failed(_) if is_divisible && !self.is_hopeless.load(Ordering::Relaxed) => {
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
                Ended::Failed(error) | Ended::Stopped(error) => Step::Failed(error),
            };
            return Ok((id, step));
        }
    }

    fn mark(&self, task: Option<TaskId>, state: JobState) {
        if let Some(id) = task {
            self.run
                .journal(|journal| journal.task(&id.to_string()).state = state);
        }
    }

    /// Reads the entries of a result, which the job holds; a file is one entry.
    async fn done(&self, part: &Part, key: String, result: Option<Cid>, is_reused: bool) -> Step {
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
            match file[0].name.contains(&b'/') {
                true => {
                    let (folder, hold) = jobs.write_held(store_paths(jobs, file).boxed()).await?;
                    self.run.holds.insert(folder, hold);
                    jobs.content.directory_links(folder).await
                }
                false => Ok(file),
            }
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
        while self.taken.contains(name.as_bytes()) {
            name.push('_');
        }
        name.into()
    }

    async fn merge(&self, ends: Ends, results: &mut Results) -> Vec<FailedTask> {
        let mut failed = Vec::new();
        for (range, id, entries) in ends.into_values() {
            let error = match entries {
                Ok(entries) => match results.add(self.run.data(), entries).await {
                    Ok(()) => continue,
                    Err(error) => self.reject(range.clone(), id, error.to_string()).await,
                },
                Err(error) => error,
            };
            let entries = range.map(|at| self.name(at)).collect();
            failed.push(FailedTask {
                id: id.map(|id| id.to_string()),
                error,
                entries,
            });
        }
        self.run.update(self.number, |now| {
            (now.failed, now.merged) = (failed.len(), results.merged())
        });
        failed
    }

    /// Takes a result that cannot be merged out of the journal, so that a retry computes it again;
    /// returns the error.
    async fn reject(&self, range: Range<usize>, id: Option<TaskId>, error: String) -> String {
        if let Ok(task) = self.store_input(range).boxed().await {
            self.run.journal(|journal| {
                journal.results.remove(&chunk_key(self.number, &task.input));
                if let Some(task) = id.map(|id| journal.task(&id.to_string())) {
                    (task.state, task.error) = (JobState::Failed, Some(error.clone()));
                }
            });
        }
        error
    }

    fn notes(&self) -> Vec<String> {
        let stage = self.run.progress.borrow()[self.number].clone();
        let mut notes = Vec::new();
        if stage.merged > 0 {
            notes.push(format!(
                "{} outputs were merged with an equal one of the same name; each of the {} tasks saw a part of the input, \
                 and with --reduce one sees all",
                stage.merged, stage.tasks
            ));
        }
        if stage.empty == stage.tasks {
            notes.push(
                "no task left any output; a program writes into output/, or with --each to standard output".into(),
            );
        } else if stage.empty > 0 {
            notes.push(format!(
                "{} of {} tasks left no output",
                stage.empty, stage.tasks
            ));
        }
        if self.is_hopeless.load(Ordering::Relaxed) {
            notes.push(
                "every task has failed, which points to the handler and not to single entries"
                    .into(),
            );
        }
        if self.run.is_local()
            && self.run.job.parallel != Some(0)
            && self.plan.params.contains_key(NEEDS)
        {
            notes.push(
                "this node is in no cluster, so it has run the tasks itself, whatever their needs"
                    .into(),
            );
        }
        notes
    }
}
