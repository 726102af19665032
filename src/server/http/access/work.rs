//! Sans-IO: scope checks for tasks and jobs. Work needs the scope that the equivalent direct call
//! needs.

use std::collections::BTreeMap;

use ipfs_kit_base::Kind;
use ipfs_kit_cluster::model::{handlers::PROGRAM, spec::PIN_KIND};
use ipfs_kit_datasets::is_reference;
use ipfs_kit_jobs::Job;

use super::{Caller, Scope};
use crate::http::HttpError;

/// The kinds whose results and logs reveal neither the bytes nor the names of their input. Any
/// other kind may return its input.
const CONTENT_FREE_KINDS: [&str; 5] = ["noop", "word-count", "dag-stat", "verify", PIN_KIND];

/// The properties of a task that decide which scopes it needs.
pub struct Work<'a> {
    kind: &'a str,
    gets_content: bool,
}

impl<'a> Work<'a> {
    pub(crate) fn of_task(
        kind: &'a str,
        has_input: bool,
        params: &BTreeMap<String, String>,
    ) -> Self {
        Work {
            kind,
            gets_content: has_input || params.contains_key(PROGRAM),
        }
    }

    pub(crate) fn of_stage(kind: &'a str) -> Self {
        Work {
            kind,
            gets_content: true,
        }
    }
}

impl Caller {
    /// Fails unless the caller has `scope`. `what` is the subject of the error message.
    pub fn require(&self, scope: Scope, what: &str) -> Result<(), HttpError> {
        if self.has(scope) {
            return Ok(());
        }

        let token = self.name().unwrap_or_default();
        let message = format!(
            "{what} needs the scope {}, which the token '{token}' lacks",
            scope.as_str()
        );
        Err(HttpError::new(Kind::Denied, message))
    }

    /// Fails unless the caller may start this job.
    pub(crate) fn check_job(&self, job: &Job) -> Result<(), HttpError> {
        if job.push.is_some() {
            self.require(Scope::Write, "a job that pushes its result")?;
        }
        if job.clone().inputs().iter().any(|input| is_reference(input)) {
            self.require(Scope::Read, "a job over a dataset or a model")?;
        }
        if job.only.is_some() {
            self.require(Scope::Read, "a job that selects an entry by its name")?;
        }

        for kind in job.kinds()? {
            self.check_start(&Work::of_stage(&kind))?;
        }
        Ok(())
    }

    /// Fails unless the caller may learn the CID that the input of a task stands for.
    pub(crate) fn check_input(&self, input: &str) -> Result<(), HttpError> {
        if is_reference(input) {
            self.require(Scope::Read, "a task on a dataset or a model")?;
        }
        Ok(())
    }

    /// Fails unless the caller may start or retry this work.
    pub(crate) fn check_start(&self, work: &Work<'_>) -> Result<(), HttpError> {
        if work.kind == PIN_KIND {
            self.require(Scope::Write, "a task of kind 'pin'")?;
        }
        self.check_results(work)
    }

    /// Fails unless the caller may read the result and the log of this work.
    pub(crate) fn check_results(&self, work: &Work<'_>) -> Result<(), HttpError> {
        if !work.gets_content || CONTENT_FREE_KINDS.contains(&work.kind) {
            return Ok(());
        }

        self.require(
            Scope::Read,
            &format!(
                "a task of kind '{:.64}' can return content, so it",
                work.kind
            ),
        )
    }
}
