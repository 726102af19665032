//! The [`TaskHandler`] trait, and the registry of handlers by task kind.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::{BoxFuture, Fence, TaskId, TaskValue, model::handlers::Invocation};
use ipfs_kit_ipfs::content::{AddOptions, Content, ContentError};
use ipfs_kit_store::{blocks::AddGuard, pins::Owner};

use super::{
    InputTask, ProcessHandler, Programs, WordCount, WorkError,
    process::{Cache, Occupancy, Printer, RunningPrograms},
};

/// The result of an attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskResult {
    /// The root of the output, if any; its blocks are stored and durable.
    pub cid: Option<Cid>,
    /// The size of the output in bytes.
    pub bytes: u64,
    /// What the task returns. It travels with the outcome, and is as durable as that.
    pub value: Option<TaskValue>,
}

impl TaskResult {
    /// A result that has a value, and no output.
    ///
    /// # Errors
    /// For a value of over 16 KiB, or without a form in JSON.
    pub fn of_value(value: &impl Serialize) -> Result<Self, WorkError> {
        let value = TaskValue::of(value)
            .map_err(|why| WorkError::failed(format!("invalid value: {why}")))?;
        Ok(TaskResult {
            value: Some(value),
            ..TaskResult::default()
        })
    }
}

/// The input and environment of an attempt.
#[derive(Clone)]
pub struct TaskContext {
    /// Reads the input, from the network if needed, and adds the output.
    pub content: Content,
    /// The task.
    pub task: TaskId,
    /// The fencing token of the attempt: it grows with every assignment. External systems can
    /// refuse smaller ones.
    pub fence: Fence,
    /// The kind, as submitted.
    pub kind: String,
    /// The input's root.
    pub input: Option<Cid>,
    /// The submitter's parameters.
    pub params: BTreeMap<String, String>,
    /// Cancelled when the attempt must stop. The future is dropped soon after, so only other
    /// threads need to check it.
    pub cancel: CancellationToken,
    pub(super) args: Option<TaskValue>,
    /// Whether the input is a folder that a job has made for this task.
    pub(super) in_job: bool,
    pub(super) invocation: Invocation,
    /// The owner of holds on outputs; without one the runner holds the result.
    pub(super) owner: Option<Arc<OutputOwner>>,
    pub(super) printed: Printer,
    pub(super) cache: Arc<Cache>,
    /// The runner's guard that protects new blocks from garbage collection until the result is
    /// held.
    pub(super) adding: Weak<Mutex<Option<AddGuard>>>,
    /// The attempt's slots, which a program keeps until it has ended.
    pub(super) occupancy: Weak<Occupancy>,
    pub(super) running: Arc<RunningPrograms>,
}

/// The owner of the holds on what an attempt adds.
#[derive(Debug)]
pub(crate) struct OutputOwner {
    pub owner: Owner,
    /// Whether anything may be held for it.
    pub is_used: AtomicBool,
}

impl TaskContext {
    /// The key of the owner for which an output is held.
    pub(crate) fn hold_owner(&self) -> Option<String> {
        let output = self.owner.as_ref()?;
        output.is_used.store(true, Ordering::Release);
        Some(output.owner.key())
    }

    /// Defers syncing and holding the result to the runner, which does both after freeing the
    /// attempt's slot.
    pub(super) fn without_syncs(self) -> Self {
        TaskContext {
            content: self.content.without_syncs(),
            owner: None,
            ..self
        }
    }

    /// Releases the guard on new blocks while `work` runs; otherwise no block that this node stores
    /// meanwhile could be collected until the attempt ends. `work` must need no blocks, and the
    /// attempt must not have added any yet.
    pub(super) async fn without_blocks<T>(&self, work: impl Future<Output = T>) -> T {
        let set = |guard| {
            if let Some(adding) = self.adding.upgrade() {
                *adding.lock() = guard;
            }
        };

        set(None);
        let done = work.await;
        set(Some(self.content.repo().blocks().adding()));
        done
    }

    /// The input's root, or [`WorkError::NoInput`].
    pub fn input(&self) -> Result<Cid, WorkError> {
        self.input.ok_or_else(|| WorkError::NoInput {
            kind: self.kind.clone(),
        })
    }

    /// Decodes the task's arguments. A task without any has `null`.
    ///
    /// # Errors
    /// For arguments of another type; the task is not tried again.
    pub fn args<T: DeserializeOwned>(&self) -> Result<T, WorkError> {
        serde_json::from_str(self.args.as_ref().map_or("null", TaskValue::as_str))
            .map_err(|why| WorkError::failed(format!("invalid args: {why}")))
    }

    /// Appends a line to the attempt's log, which `task logs` shows. On a full disk the line is
    /// dropped.
    pub async fn print(&self, line: impl Into<String>) {
        let printer = self.printed.clone();
        let mut line = line.into();
        let repo = self.content.repo().dir().to_owned();
        let task = self.task;
        let fence = self.fence;
        line.push('\n');

        let writing = ipfs_kit_base::spawn_blocking(move || {
            printer.print(&repo, &task, &fence, line.as_bytes())
        });
        if let Ok(Err(error)) = writing.await {
            debug!(task = %self.task, %error, "failed to write a task's log");
        }
    }

    /// Adds one file as the output; when this returns it is durable and held for this attempt.
    pub async fn output(&self, bytes: impl Into<Bytes>) -> Result<TaskResult, WorkError> {
        self.output_stream(futures::stream::iter([Ok(bytes.into())]))
            .await
    }

    /// Like [`TaskContext::output`], for a file that need not fit into memory.
    pub async fn output_stream(
        &self,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send,
    ) -> Result<TaskResult, WorkError> {
        let options = AddOptions {
            pin: false,
            hold: self.hold_owner(),
            ..AddOptions::default()
        };

        // Offline, because the runner announces the result.
        let added = self
            .content
            .offline()
            .add_stream(pieces, options)
            .await
            .map_err(|error| match error {
                // Built-in kinds read their input inside the stream. Unwrap the read error, whose
                // kind decides whether the task is retried.
                ContentError::Input(source) => {
                    source.downcast().unwrap_or_else(ContentError::Input)
                }
                error => error,
            })?;

        Ok(TaskResult {
            cid: Some(added.cid),
            bytes: added.size,
            value: None,
        })
    }
}

/// Runs tasks of one kind. A task may run more than once, even on several workers at a time; one
/// outcome counts.
pub trait TaskHandler: Send + Sync + 'static {
    /// Runs one attempt. Dropping the future cancels it.
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>>;

    /// Whether an attempt reads all of its input. If so, a small input is prefetched while the
    /// attempt waits for a slot.
    fn reads_whole_input(&self) -> bool {
        false
    }

    /// How long a node that stops lets a running attempt continue, before it cancels it.
    fn grace(&self) -> Duration {
        Duration::ZERO
    }

    /// A string that changes whenever the handler's results may change. Without one, jobs do not
    /// reuse its results.
    fn version(&self) -> Option<String> {
        None
    }
}

/// The version of the built-in handlers. Raise it only when one of their results changes: cached
/// results are keyed by it, and a running job fails once no worker has its version.
pub(super) const BUILT_IN_VERSION: &str = "0.1.0";

/// The kind `noop`: does nothing and has no result.
#[derive(Debug, Clone, Copy, Default)]
pub struct Noop;

impl TaskHandler for Noop {
    fn version(&self) -> Option<String> {
        Some(BUILT_IN_VERSION.into())
    }

    fn run(&self, _: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        Box::pin(std::future::ready(Ok(TaskResult::default())))
    }
}

/// Task handlers by kind.
#[derive(Clone, Default)]
pub struct Registry {
    handlers: BTreeMap<String, Arc<dyn TaskHandler>>,
    /// The handlers from the settings, which take precedence over `handlers`.
    programs: Option<Arc<Programs>>,
    /// Whether sent programs run regardless of `tasks.program_authors`.
    pub(super) is_for_owner: bool,
}

impl Registry {
    /// A registry without handlers.
    pub fn empty() -> Self {
        Self::default()
    }

    /// The built-in handlers: `noop`, `word-count` and those of [`InputTask`].
    pub fn builtin() -> Self {
        let mut registry = Self::empty();
        registry.register("noop", Noop);
        registry.register("word-count", WordCount);
        for (kind, handler) in InputTask::ALL {
            registry.register(kind, handler);
        }
        registry
    }

    /// Adds a handler, or replaces the one of that kind.
    pub fn register(&mut self, kind: impl Into<String>, handler: impl TaskHandler) -> &mut Self {
        self.handlers.insert(kind.into(), Arc::new(handler));
        self
    }

    /// Adds all handlers of `others`, which replace those of the same kinds.
    pub fn extend(&mut self, others: Registry) -> &mut Self {
        self.handlers.extend(others.handlers);
        self.programs = others.programs.or(self.programs.take());
        self
    }

    /// Adds the handlers from the settings.
    pub fn set_programs(&mut self, programs: Arc<Programs>) {
        self.programs = Some(programs);
    }

    pub fn has_programs(&self) -> bool {
        self.programs.is_some()
    }

    pub(super) fn programs(&self) -> Option<&Arc<Programs>> {
        self.programs.as_ref()
    }

    /// The handler from the settings for `kind`, if any.
    pub(super) fn program(&self, kind: &str) -> Option<ProcessHandler> {
        let programs = self.programs()?;
        programs
            .get(kind)
            .or_else(|| programs.withheld(kind).filter(|_| self.is_for_owner))
    }

    /// The handler of a kind.
    pub fn get(&self, kind: &str) -> Result<Arc<dyn TaskHandler>, WorkError> {
        if let Some(program) = self.program(kind) {
            return Ok(Arc::new(program));
        }

        self.handlers.get(kind).cloned().ok_or_else(|| {
            let known = self.kinds().join(", ");
            WorkError::UnknownKind {
                kind: kind.chars().take(64).collect(),
                known,
            }
        })
    }

    /// The names of all kinds, sorted.
    pub fn kinds(&self) -> Vec<String> {
        let programs = self.programs.iter().flat_map(|programs| programs.kinds());
        self.handlers
            .keys()
            .cloned()
            .chain(programs)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.handlers.keys()).finish()
    }
}
