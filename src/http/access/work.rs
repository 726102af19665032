//! Sans-IO: what a task or job does for a caller needs the scope that the direct call needs.

use std::collections::BTreeMap;

use super::{Caller, Scope};
use crate::{
    base::Kind,
    cluster::model::{handlers::PROGRAM, spec::PIN_KIND},
    http::HttpError,
    jobs::{Job, is_reference},
};

/// The kinds whose results and logs have neither bytes nor names of their input. Any other may hand
/// its input back.
const CONTENT_FREE_KINDS: [&str; 5] = ["noop", "word-count", "dag-stat", "verify", PIN_KIND];

/// What a task is to do.
pub(crate) struct Work<'a> {
    kind: &'a str,
    gets_content: bool,
}

impl<'a> Work<'a> {
    pub fn of_task(kind: &'a str, has_input: bool, params: &BTreeMap<String, String>) -> Self {
        Work {
            kind,
            gets_content: has_input || params.contains_key(PROGRAM),
        }
    }

    pub fn of_stage(kind: &'a str) -> Self {
        Work {
            kind,
            gets_content: true,
        }
    }
}

impl Caller {
    /// Refuses unless it has `scope`; `what` is the subject of the message.
    pub fn require(&self, scope: Scope, what: &str) -> Result<(), HttpError> {
        if self.has(scope) {
            return Ok(());
        }

        let token = self.name().unwrap_or_default();
        let why = format!(
            "{what} needs the scope {}, which the token '{token}' lacks",
            scope.as_str()
        );
        Err(HttpError::new(Kind::Denied, why))
    }

    /// Refuses unless it may start this job.
    pub fn check_job(&self, job: &Job) -> Result<(), HttpError> {
        if job.push.is_some() {
            self.require(Scope::Write, "a job that pushes its result")?;
        }
        if job.clone().inputs().iter().any(|input| is_reference(input)) {
            self.require(Scope::Read, "a job over a dataset or a model")?;
        }

        for kind in job.kinds()? {
            self.check_start(&Work::of_stage(&kind))?;
        }
        Ok(())
    }

    /// Refuses unless it may start this work, or repeat it.
    pub fn check_start(&self, work: &Work<'_>) -> Result<(), HttpError> {
        if work.kind == PIN_KIND {
            self.require(Scope::Write, "a task of kind 'pin'")?;
        }
        self.check_results(work)
    }

    /// Refuses unless it may read the result and the log of this work.
    pub fn check_results(&self, work: &Work<'_>) -> Result<(), HttpError> {
        if !work.gets_content || CONTENT_FREE_KINDS.contains(&work.kind) {
            return Ok(());
        }
        self.require(
            Scope::Read,
            &format!(
                "a task of kind '{:.64}' can hand content back, so it",
                work.kind
            ),
        )
    }
}
