//! Sans-IO: the description of a job in requests and job files, and the validated plan derived from
//! it.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
    time::Duration,
};

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{CollectMap, dag::dir::check_entry, units::read_duration};
use ipfs_kit_cluster::model::{Needs, handlers::SENT_KIND, needs::NEEDS, spec::MAX_KIND_BYTES};

use super::Error;

/// The name by which stages refer to the job's `over`.
const INPUT: &str = "input";
const MAX_NAME_BYTES: usize = 128;
/// Stage names are shorter than common CIDs, so that a CID is never taken for one.
const MAX_STAGE_NAME_BYTES: usize = 32;
const MAX_RETRIES: u32 = 100;
/// The default of a stage's `retry_delay`.
const DEFAULT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether a field can be omitted.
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
    /// Additional entries for every task's input, by name. Values have the same syntax as `over`.
    pub with: BTreeMap<String, String>,
    /// Entries per task. The default aims for about 100 tasks, with fewer entries where they are
    /// large.
    pub chunk: Option<NonZeroUsize>,
    /// Maximum number of concurrent tasks; 0 runs them on this node alone. The default is 256, or
    /// more while tasks are short.
    pub parallel: Option<usize>,
    /// Later stages, each of which runs over the previous stage's results: task kinds, or programs
    /// as `/ipfs/CID`.
    pub then: Vec<String>,
    /// Parameters of every task.
    pub params: BTreeMap<String, String>,
    /// Priority of every task.
    pub priority: u8,
    /// Name of the job. Defaults to the name of its first script or stage.
    #[serde(skip_serializing_if = "is_unset")]
    pub name: Option<String>,
    /// CID of a program to run, instead of `kind`.
    #[serde(skip_serializing_if = "is_unset")]
    pub program: Option<String>,
    /// A final stage, written as in `then`, whose single task gets all results of the previous
    /// stage.
    #[serde(skip_serializing_if = "is_unset")]
    pub reduce: Option<String>,
    /// The first stage gets only the files, at any depth, that match one of these patterns.
    #[serde(skip_serializing_if = "is_unset")]
    pub glob: Vec<String>,
    /// Runs only the first stage's task with this entry: a path in the input, or a line of a list.
    /// Not for detached jobs.
    #[serde(skip_serializing_if = "is_unset")]
    pub only: Option<String>,
    /// The first stage's program runs once for each file, and its standard output is the result.
    #[serde(skip_serializing_if = "is_unset")]
    pub each: bool,
    /// Whether to reuse results with the same handler, parameters and input. On by default for
    /// deterministic handlers.
    #[serde(skip_serializing_if = "is_unset")]
    pub reuse: Option<bool>,
    /// Runs every task, and replaces the results that later jobs reuse.
    #[serde(skip_serializing_if = "is_unset")]
    pub refresh: bool,
    /// `dataset:NAME` or `model:NAME` to push the result to, as a new version, if every task
    /// completes.
    #[serde(skip_serializing_if = "is_unset")]
    pub push: Option<String>,
    /// Sources of the pushed version, as references or CIDs. Defaults to the job's inputs and
    /// programs.
    #[serde(skip_serializing_if = "is_unset")]
    pub sources: Vec<String>,
    /// Number of times to retry a failed task.
    #[serde(skip_serializing_if = "is_unset")]
    pub retries: u32,
    /// Stages with their own settings, instead of `kind`, `program`, `then` and `reduce`. The last
    /// stage produces the job's result.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stages: Vec<StageSpec>,
    /// Set for a caller that may not pin: a foreground job then keeps its results only for a while.
    #[serde(skip)]
    pub is_unpinned: bool,
    /// The name of each stage's script, where it is known.
    #[serde(skip)]
    pub scripts: Vec<Option<String>>,
}

/// The description of a stage. Omitted settings are inherited from the job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(rename = "JobStageSpec")]
pub struct StageSpec {
    /// Name by which later stages refer to this stage's results. Defaults to its kind.
    pub name: Option<String>,
    /// The kind of task.
    pub kind: String,
    /// CID of a program to run, instead of `kind`.
    pub program: Option<String>,
    /// `input`, an earlier stage or a CID, or a path below one. Defaults to the previous stage.
    pub over: Option<String>,
    /// Additional entries for every task's input, by name. Values have the same syntax as `over`.
    pub with: BTreeMap<String, String>,
    /// Earlier stages that must complete first, in addition to those that this stage reads.
    pub after: Vec<String>,
    /// Task parameters, in addition to the job's.
    pub params: BTreeMap<String, String>,
    /// Requirements for the machines that run the stage's tasks.
    pub needs: Vec<String>,
    /// Entries per task.
    pub chunk: Option<NonZeroUsize>,
    /// Only the files, at any depth, that match one of these patterns.
    pub glob: Vec<String>,
    /// The program runs once for each file, and its standard output is the result.
    pub each: bool,
    /// One task gets the whole input.
    pub reduce: bool,
    /// Whether results are reused.
    pub reuse: Option<bool>,
    /// Number of times to retry a failed task.
    pub retries: Option<u32>,
    /// Delay before a retry, such as `30s`. Defaults to one second.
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

    /// Checks the stage's kind, and the syntax of its name.
    fn check_kind_and_name(&self) -> Result<(), String> {
        require(
            self.kind.is_empty() == self.program.is_some(),
            "expected exactly one of `kind` and `program`",
        )?;
        require(
            self.kind != SENT_KIND,
            "to run a program, set `program` instead of `kind`",
        )?;

        let is_kind_byte = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
        require(
            self.kind.len() <= MAX_KIND_BYTES && self.kind.bytes().all(is_kind_byte),
            format!(
                "invalid kind: expected 1 to {MAX_KIND_BYTES} lower-case letters, digits, `-`, \
                 `_` or `.`"
            ),
        )?;

        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        let is_name = |name: &String| {
            (1..=MAX_STAGE_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_name_byte)
        };
        require(
            self.name.iter().all(is_name),
            format!(
                "invalid name: expected 1 to {MAX_STAGE_NAME_BYTES} letters, digits, `-` or `_`"
            ),
        )
    }
}

/// The origin of a stage's input.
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
    pub script: Option<String>,
    pub over: Source,
    pub with: BTreeMap<String, Source>,
    /// The indices of all stages that this stage depends on.
    pub after: Vec<usize>,
    pub params: BTreeMap<String, String>,
    pub chunk: Option<NonZeroUsize>,
    pub glob: Option<GlobSet>,
    /// The patterns in `glob`.
    pub patterns: Vec<String>,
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

fn require(condition: bool, message: impl Into<String>) -> Result<(), String> {
    if condition {
        Ok(())
    } else {
        Err(message.into())
    }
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

    /// The fields that refer to content outside the job, so that the caller can resolve them in
    /// place.
    pub fn inputs(&mut self) -> Vec<&mut String> {
        let stage_names: BTreeSet<String> = self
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
            inputs.extend(sources.filter(|source| !stage_names.contains(split_root(source).0)));
            inputs.extend(&mut stage.program);
        }
        inputs
    }

    /// Rewrites a job with programs in `then` or `reduce` as one with `stages`, where a program can
    /// be a bare CID.
    pub fn expand_programs(&mut self) -> Result<(), Error> {
        if !self
            .then
            .iter()
            .chain(&self.reduce)
            .any(|step| is_program(step))
        {
            return Ok(());
        }

        self.stages = self.all_stages().map_err(Error::Invalid)?;
        self.kind.clear();
        self.program = None;
        self.then.clear();
        self.reduce = None;

        for (index, stage) in self.stages.iter_mut().enumerate().skip(1) {
            stage.name = Some(if stage.reduce {
                format!("reduce-{}", index + 1)
            } else {
                format!("then-{}", index + 1)
            });
            if is_program(&stage.kind) {
                stage.program = Some(std::mem::take(&mut stage.kind));
            }
        }
        Ok(())
    }

    /// The kind of each stage.
    pub fn kinds(&self) -> Result<Vec<String>, Error> {
        let stages = self.all_stages().map_err(Error::Invalid)?;
        Ok(stages.iter().map(|stage| stage.kind().to_owned()).collect())
    }

    /// The program of each stage.
    pub(super) fn programs(&self) -> Result<Vec<Option<String>>, Error> {
        let stages = self.all_stages().map_err(Error::Invalid)?;
        Ok(stages.into_iter().map(|stage| stage.program).collect())
    }

    /// The name in lists and pins. `first` is the plan of the first stage.
    pub(super) fn shown_name(&self, first: &Plan) -> String {
        let name = self.name.as_ref().or(first.script.as_ref());
        name.unwrap_or(&first.name).clone()
    }

    /// The work of [`Job::plan`], which can take seconds.
    pub(super) fn plan_blocking(&self) -> Result<Vec<Plan>, Error> {
        let stages = self.all_stages().map_err(Error::Invalid)?;
        let named = |index: usize, reason| {
            if self.stages.is_empty() {
                return Error::Invalid(reason);
            }
            let name = stages[index].name().escape_debug();
            Error::Invalid(format!("stage {} (`{name}`): {reason}", index + 1))
        };

        (0..stages.len())
            .map(|index| {
                self.plan_stage(&stages, index)
                    .map_err(|reason| named(index, reason))
            })
            .collect()
    }

    /// Returns `stages`, or builds them from the shorthand fields `kind`, `program`, `then` and
    /// `reduce`.
    fn all_stages(&self) -> Result<Vec<StageSpec>, String> {
        require(
            !self.over.is_empty(),
            "the job needs an input; set `over` to a folder or a list",
        )?;
        let is_name =
            |name: &String| name.len() <= MAX_NAME_BYTES && !name.contains(char::is_control);
        require(
            self.name.iter().all(is_name),
            format!("invalid job name: expected one line of at most {MAX_NAME_BYTES} bytes"),
        )?;
        require(
            !self.refresh || self.reuse != Some(false),
            "`--refresh` cannot be used with `--reuse=false`",
        )?;
        require(
            self.only.is_none() || self.push.is_none(),
            "`--only` cannot be used with `--push`, because the version would lack the other results",
        )?;

        let mut stages = self.stages.clone();
        if stages.is_empty() {
            let stage_of = |kind: &String| StageSpec {
                kind: kind.clone(),
                ..StageSpec::default()
            };
            stages.push(StageSpec {
                program: self.program.clone(),
                ..stage_of(&self.kind)
            });
            stages.extend(self.then.iter().map(stage_of));
            stages.extend(self.reduce.iter().map(|kind| StageSpec {
                reduce: true,
                ..stage_of(kind)
            }));
        } else {
            let is_alone = self.kind.is_empty()
                && self.then.is_empty()
                && self.program.is_none()
                && self.reduce.is_none();
            require(
                is_alone,
                "`stages` cannot be used with a top-level `kind`, `program`, `then` or `reduce`",
            )?;
        }

        stages[0].each |= self.each;
        if !self.glob.is_empty() {
            stages[0].glob.clone_from(&self.glob);
        }
        Ok(stages)
    }

    fn plan_stage(&self, stages: &[StageSpec], index: usize) -> Result<Plan, String> {
        let stage = &stages[index];
        stage.check_kind_and_name()?;

        let position = |name: &str| stages.iter().position(|stage| stage.name() == name);
        let is_unique = position(stage.name()) == Some(index) && stage.name() != INPUT;
        require(
            is_unique || self.stages.is_empty(),
            "the name is taken; set a different `name`",
        )?;
        require(
            !stage.reduce || !stage.each && stage.chunk.is_none(),
            "`reduce` cannot be used with `each` or `chunk`",
        )?;

        let earlier = |name: &str| {
            let found = position(name).filter(|other| *other < index);
            found.ok_or_else(|| format!("`{}` is not an earlier stage", name.escape_debug()))
        };
        let source = |text: &str| match split_root(text) {
            (INPUT, subpath) => Ok(Source::Content(format!("{}{subpath}", self.over))),
            (name, subpath) if position(name).is_some() => {
                earlier(name).map(|other| Source::Stage(other, subpath.into()))
            }
            _ => Ok(Source::Content(text.into())),
        };

        let over = match (&stage.over, index.checked_sub(1)) {
            (None, Some(before)) => Source::Stage(before, String::new()),
            (over, _) => source(over.as_deref().unwrap_or(INPUT))?,
        };

        let mut with = self
            .with
            .iter()
            .map(|(name, path)| (name.clone(), Source::Content(path.clone())))
            .collect_map();
        for (name, text) in &stage.with {
            with.insert(name.clone(), source(text)?);
        }
        with.keys().try_for_each(|name| {
            check_entry(name.as_bytes()).map_err(|error| format!("invalid `with`: {error}"))
        })?;

        let mut after = stage
            .after
            .iter()
            .map(|name| earlier(name))
            .collect::<Result<Vec<_>, _>>()?;
        for source in with.values().chain([&over]) {
            if let Source::Stage(other, _) = source {
                after.push(*other);
            }
        }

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
        Needs::of(&params).map_err(|reason| format!("invalid `needs`: {reason}"))?;

        let retries = stage.retries.unwrap_or(self.retries);
        require(
            retries <= MAX_RETRIES,
            format!("invalid `retries`: expected at most {MAX_RETRIES}"),
        )?;
        let retry_delay = stage
            .retry_delay
            .as_deref()
            .map_or(Some(DEFAULT_RETRY_DELAY), read_duration);

        let glob = if stage.glob.is_empty() {
            None
        } else {
            Some(globs(&stage.glob).map_err(|error| error.to_string())?)
        };

        Ok(Plan {
            name: if is_unique {
                stage.name().into()
            } else {
                format!("{}-{}", stage.name(), index + 1)
            },
            kind: stage.kind().into(),
            program: stage.program.clone(),
            script: self.scripts.get(index).cloned().flatten(),
            over,
            with,
            after,
            params,
            chunk: stage.chunk.or(self.chunk),
            glob,
            patterns: stage.glob.clone(),
            each: stage.each,
            reduce: stage.reduce,
            reuse: stage.reuse.or(self.reuse).or(self.refresh.then_some(true)),
            retries,
            retry_delay: retry_delay
                .ok_or("invalid `retry_delay`: expected a duration such as `30s`")?,
        })
    }
}

/// Compiles glob patterns. As in `.gitignore`, a pattern without a slash matches a name at any
/// depth.
fn globs(patterns: &[String]) -> Result<GlobSet, globset::Error> {
    let mut set = GlobSetBuilder::new();
    for pattern in patterns {
        let whole = if pattern.contains('/') {
            pattern
                .trim_start_matches("./")
                .trim_start_matches('/')
                .to_owned()
        } else {
            format!("**/{pattern}")
        };
        set.add(GlobBuilder::new(&whole).literal_separator(true).build()?);
    }
    set.build()
}
