//! Sans-IO: the description of a job, as requests and job files have it, and the checked plan that
//! follows from it.

use std::{collections::BTreeMap, num::NonZeroUsize, time::Duration};

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Error;
use crate::{
    base::units::read_duration,
    cluster::model::{Needs, handlers::SENT_KIND, needs::NEEDS, spec::MAX_KIND_BYTES},
    dag::dir::check_entry,
};

/// What stages call the job's `over`.
const INPUT: &str = "input";
const MAX_NAME_BYTES: usize = 128;
/// Shorter than the usual CIDs, which therefore never name a stage.
const MAX_STAGE_NAME_BYTES: usize = 32;
const MAX_RETRIES: u32 = 100;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Earlier releases refuse keys that they do not know.
fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The description of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Job {
    /// The kind of task.
    pub kind: String,
    /// CID of a folder or a list, `dataset:NAME[@VERSION]` or `model:…`, or a path below one.
    pub over: String,
    /// Further entries of every task's input by their names, each written as `over`.
    pub with: BTreeMap<String, String>,
    /// Entries for each task; by default as many as make about 100 tasks, and fewer where they are
    /// large.
    pub chunk: Option<NonZeroUsize>,
    /// Most tasks at a time; 0 runs them on this node alone. By default 256, and more while tasks
    /// are short.
    pub parallel: Option<usize>,
    /// Later stages, each of which runs over the results of the one before: kinds, or programs as
    /// `/ipfs/CID`.
    pub then: Vec<String>,
    /// Parameters of every task.
    pub params: BTreeMap<String, String>,
    /// Priority of every task.
    pub priority: u8,
    /// Its name in lists; by default that of its first stage.
    #[serde(skip_serializing_if = "is_unset")]
    pub name: Option<String>,
    /// CID of a program to run, instead of `kind`.
    #[serde(skip_serializing_if = "is_unset")]
    pub program: Option<String>,
    /// A last stage, written as in `then`, whose only task gets all results of the one before.
    #[serde(skip_serializing_if = "is_unset")]
    pub reduce: Option<String>,
    /// The first stage gets only the files, at any depth, that match one of these patterns.
    #[serde(skip_serializing_if = "is_unset")]
    pub glob: Vec<String>,
    /// The first stage's program runs once for each file, and its standard output is the result.
    #[serde(skip_serializing_if = "is_unset")]
    pub each: bool,
    /// Whether results of the same handler, parameters and input are reused; by default those of
    /// deterministic handlers.
    #[serde(skip_serializing_if = "is_unset")]
    pub reuse: Option<bool>,
    /// Runs every task, and replaces the results that later jobs reuse.
    #[serde(skip_serializing_if = "is_unset")]
    pub refresh: bool,
    /// `dataset:NAME` or `model:NAME`, whose next version the result becomes if every task
    /// completes.
    #[serde(skip_serializing_if = "is_unset")]
    pub push: Option<String>,
    /// What that version was made from: references or CIDs; by default the job's inputs and
    /// programs.
    #[serde(skip_serializing_if = "is_unset")]
    pub sources: Vec<String>,
    /// How often a failed task is repeated.
    #[serde(skip_serializing_if = "is_unset")]
    pub retries: u32,
    /// Stages with settings of their own, instead of `kind`, `program`, `then` and `reduce`. The
    /// last has the job's result.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) stages: Vec<StageSpec>,
    /// Set for a caller that may not pin: a foreground job then keeps its results only for a while.
    #[serde(skip)]
    pub(crate) is_unpinned: bool,
}

/// The description of a stage. What it leaves out is as in its job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "JobStageSpec")]
pub(crate) struct StageSpec {
    /// Its name, by which later stages use its results; by default its kind.
    pub name: Option<String>,
    /// The kind of task.
    pub kind: String,
    /// CID of a program to run, instead of `kind`.
    pub program: Option<String>,
    /// `input`, an earlier stage or a CID, or a path below one; by default the stage before.
    pub over: Option<String>,
    /// Further entries of every task's input by their names, each written as `over`.
    pub with: BTreeMap<String, String>,
    /// Earlier stages that have to complete first, besides those that it reads.
    pub after: Vec<String>,
    /// Parameters of its tasks, besides the job's.
    pub params: BTreeMap<String, String>,
    /// Requirements for the machines that run its tasks.
    pub needs: Vec<String>,
    /// Entries for each task.
    pub chunk: Option<NonZeroUsize>,
    /// Only the files, at any depth, that match one of these patterns.
    pub glob: Vec<String>,
    /// The program runs once for each file, and its standard output is the result.
    pub each: bool,
    /// One task gets the whole input.
    pub reduce: bool,
    /// Whether results are reused.
    pub reuse: Option<bool>,
    /// How often a failed task is repeated.
    pub retries: Option<u32>,
    /// The pause before that, such as `30s`; a second by default.
    pub retry_delay: Option<String>,
}

impl StageSpec {
    fn kind(&self) -> &str {
        if self.program.is_some() {
            SENT_KIND
        } else {
            &self.kind
        }
    }

    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(if self.program.is_some() {
            "program"
        } else {
            &self.kind
        })
    }
}

/// Where a stage reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A CID or a path.
    Content(String),
    /// The results of a stage, and a path below them that is empty or begins with a slash.
    Stage(usize, String),
}

/// A checked stage with all its settings.
#[derive(Debug)]
pub(super) struct Plan {
    pub name: String,
    pub kind: String,
    pub program: Option<String>,
    pub over: Source,
    pub with: BTreeMap<String, Source>,
    /// All stages that it depends on.
    pub after: Vec<usize>,
    pub params: BTreeMap<String, String>,
    pub chunk: Option<NonZeroUsize>,
    pub glob: Option<GlobSet>,
    pub each: bool,
    pub reduce: bool,
    pub reuse: Option<bool>,
    pub retries: u32,
    pub retry_delay: Duration,
}

/// A path's first part, and the rest with its slash.
fn split_root(path: &str) -> (&str, &str) {
    path.split_at(path.find('/').unwrap_or(path.len()))
}

/// Whether a step of `then` or `reduce` is the path of a program. No kind has a slash.
fn is_program(step: &str) -> bool {
    step.contains('/')
}

fn require(holds: bool, otherwise: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

impl Job {
    /// A job of one stage.
    pub fn new(kind: impl Into<String>, over: impl ToString) -> Self {
        Job {
            kind: kind.into(),
            over: over.to_string(),
            ..Job::default()
        }
    }

    /// The texts that name content from outside the job.
    pub(crate) fn inputs(&mut self) -> Vec<&mut String> {
        let own: Vec<String> = self
            .stages
            .iter()
            .map(StageSpec::name)
            .chain([INPUT])
            .map(str::to_owned)
            .collect();
        let mut inputs = vec![&mut self.over];
        inputs.extend(self.with.values_mut().chain(&mut self.program));
        inputs.extend(
            self.then
                .iter_mut()
                .chain(&mut self.reduce)
                .filter(|step| is_program(step)),
        );
        for stage in &mut self.stages {
            let sources = stage.with.values_mut().chain(&mut stage.over);
            inputs.extend(
                sources.filter(|source| !own.iter().any(|name| name == split_root(source).0)),
            );
            inputs.extend(&mut stage.program);
        }
        inputs
    }

    /// Rewrites a job with programs in `then` or `reduce` as one with `stages`, where a program can
    /// be a bare CID.
    pub(crate) fn expand_programs(&mut self) -> Result<(), Error> {
        if !self
            .then
            .iter()
            .chain(&self.reduce)
            .any(|step| is_program(step))
        {
            return Ok(());
        }

        self.stages = self.all_stages().map_err(Error::Invalid)?;
        (self.kind, self.program, self.then, self.reduce) = Default::default();
        for (at, stage) in self.stages.iter_mut().enumerate().skip(1) {
            stage.name = Some(if stage.reduce {
                format!("reduce-{}", at + 1)
            } else {
                format!("then-{}", at + 1)
            });
            if is_program(&stage.kind) {
                stage.program = Some(std::mem::take(&mut stage.kind));
            }
        }
        Ok(())
    }

    /// The kind of each stage.
    pub(crate) fn kinds(&self) -> Result<Vec<String>, Error> {
        let stages = self.all_stages().map_err(Error::Invalid)?;
        Ok(stages.iter().map(|stage| stage.kind().to_owned()).collect())
    }

    /// Finds the mistakes that need no node.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.draft()?;
        self.plan().map(drop)
    }

    pub(super) fn plan(&self) -> Result<Vec<Plan>, Error> {
        let stages = self.all_stages().map_err(Error::Invalid)?;
        let named = |at: usize, why| match self.stages.is_empty() {
            true => Error::Invalid(why),
            false => Error::Invalid(format!(
                "stage {} ('{}'): {why}",
                at + 1,
                stages[at].name().escape_debug()
            )),
        };
        (0..stages.len())
            .map(|at| self.plan_stage(&stages, at).map_err(|why| named(at, why)))
            .collect()
    }

    fn all_stages(&self) -> Result<Vec<StageSpec>, String> {
        require(
            !self.over.is_empty(),
            "the job needs an input: name a folder or a list in 'over'",
        )?;
        let is_name =
            |name: &String| name.len() <= MAX_NAME_BYTES && !name.contains(char::is_control);
        require(
            self.name.iter().all(is_name),
            format!("a job's name is a line of at most {MAX_NAME_BYTES} bytes"),
        )?;
        require(
            !self.refresh || self.reuse != Some(false),
            "--refresh replaces reused results, so it excludes --reuse=false",
        )?;
        let mut stages = self.stages.clone();
        if stages.is_empty() {
            let of = |kind: &String| StageSpec {
                kind: kind.clone(),
                ..StageSpec::default()
            };
            stages.push(StageSpec {
                program: self.program.clone(),
                ..of(&self.kind)
            });
            stages.extend(self.then.iter().map(of));
            stages.extend(self.reduce.iter().map(|kind| StageSpec {
                reduce: true,
                ..of(kind)
            }));
        } else {
            let is_alone = self.kind.is_empty()
                && self.then.is_empty()
                && self.program.is_none()
                && self.reduce.is_none();
            require(
                is_alone,
                "a job with 'stages' has no 'kind', 'program', 'then' or 'reduce' of its own",
            )?;
        }
        stages[0].each |= self.each;
        if !self.glob.is_empty() {
            stages[0].glob.clone_from(&self.glob);
        }
        Ok(stages)
    }

    fn plan_stage(&self, stages: &[StageSpec], at: usize) -> Result<Plan, String> {
        let (stage, position) = (&stages[at], |name: &str| {
            stages.iter().position(|stage| stage.name() == name)
        });
        require(
            stage.kind.is_empty() == stage.program.is_some(),
            "name either a 'kind' or a 'program'",
        )?;
        require(stage.kind != SENT_KIND, "name the program in 'program'")?;
        let is_kind = stage.kind.len() <= MAX_KIND_BYTES
            && stage
                .kind
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'));
        require(
            is_kind,
            format!("a kind is 1 to {MAX_KIND_BYTES} lower-case letters, digits, '-', '_' or '.'"),
        )?;
        let is_name = |name: &String| {
            (1..=MAX_STAGE_NAME_BYTES).contains(&name.len())
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        };
        require(
            stage.name.iter().all(is_name),
            format!("a name is 1 to {MAX_STAGE_NAME_BYTES} letters, digits, - or _"),
        )?;
        let is_unique = position(stage.name()) == Some(at) && stage.name() != INPUT;
        require(
            is_unique || self.stages.is_empty(),
            "its name is taken; give it another 'name'",
        )?;
        require(
            !stage.reduce || !stage.each && stage.chunk.is_none(),
            "'reduce' excludes 'each' and 'chunk'",
        )?;

        let earlier = |name: &str| {
            let found = position(name).filter(|other| *other < at);
            found.ok_or_else(|| {
                format!(
                    "'{}' is not among the stages before it",
                    name.escape_debug()
                )
            })
        };
        let source = |text: &str| match split_root(text) {
            (INPUT, below) => Ok(Source::Content(format!("{}{below}", self.over))),
            (name, below) if position(name).is_some() => {
                earlier(name).map(|other| Source::Stage(other, below.into()))
            }
            _ => Ok(Source::Content(text.into())),
        };
        let over = match (&stage.over, at.checked_sub(1)) {
            (None, Some(before)) => Source::Stage(before, String::new()),
            (over, _) => source(over.as_deref().unwrap_or(INPUT))?,
        };
        let mut with: BTreeMap<_, _> = self
            .with
            .iter()
            .map(|(name, path)| (name.clone(), Source::Content(path.clone())))
            .collect();
        for (name, text) in &stage.with {
            with.insert(name.clone(), source(text)?);
        }
        with.keys().try_for_each(|name| {
            check_entry(name.as_bytes()).map_err(|error| format!("'with': {error}"))
        })?;
        let mut after = stage
            .after
            .iter()
            .map(|name| earlier(name))
            .collect::<Result<Vec<_>, _>>()?;
        after.extend(
            with.values()
                .chain([&over])
                .filter_map(|source| match source {
                    Source::Stage(other, _) => Some(*other),
                    Source::Content(_) => None,
                }),
        );

        let mut params = self.params.clone();
        params.extend(stage.params.clone());
        if !stage.needs.is_empty() {
            let needs: Vec<_> = params
                .remove(NEEDS)
                .into_iter()
                .chain(stage.needs.clone())
                .collect();
            params.insert(NEEDS.into(), needs.join(" "));
        }
        Needs::of(&params).map_err(|why| format!("its needs: {why}"))?;
        let retries = stage.retries.unwrap_or(self.retries);
        require(
            retries <= MAX_RETRIES,
            format!("'retries' is at most {MAX_RETRIES}"),
        )?;
        let retry_delay = stage
            .retry_delay
            .as_deref()
            .map_or(Some(RETRY_DELAY), read_duration);
        Ok(Plan {
            name: if is_unique {
                stage.name().into()
            } else {
                format!("{}-{}", stage.name(), at + 1)
            },
            kind: stage.kind().into(),
            program: stage.program.clone(),
            over,
            with,
            after,
            params,
            chunk: stage.chunk.or(self.chunk),
            glob: (!stage.glob.is_empty())
                .then(|| globs(&stage.glob))
                .transpose()
                .map_err(|error| error.to_string())?,
            each: stage.each,
            reduce: stage.reduce,
            reuse: stage.reuse.or(self.reuse).or(self.refresh.then_some(true)),
            retries,
            retry_delay: retry_delay.ok_or("'retry_delay' is a time such as 30s")?,
        })
    }
}

/// As in `.gitignore`, a pattern without a slash matches a name at any depth.
fn globs(patterns: &[String]) -> Result<GlobSet, globset::Error> {
    let mut set = GlobSetBuilder::new();
    for pattern in patterns {
        let whole = match pattern.contains('/') {
            true => pattern
                .trim_start_matches("./")
                .trim_start_matches('/')
                .to_owned(),
            false => format!("**/{pattern}"),
        };
        set.add(GlobBuilder::new(&whole).literal_separator(true).build()?);
    }
    set.build()
}
