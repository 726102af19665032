//! What a token without the scope `read` may not see of jobs.
//!
//! It never sees the entries of an input, which are names of files or lines of one. Of a job that
//! it has not submitted, it sees only kinds, states, counts and times: an error may quote the data,
//! and a CID lets its holder fetch the data from a public node.

use ipfs_kit_jobs::{FailedTask, JobStatus, JobTask};
use ipfs_kit_node::Node;

use crate::http::{Caller, Scope};

/// Replaces a text that the caller may not read.
const HIDDEN: &str = "[needs the scope read]";

fn hide<'a>(texts: impl IntoIterator<Item = &'a mut String>) {
    for text in texts {
        *text = HIDDEN.into();
    }
}

/// Whether the caller's token has submitted this job.
pub(super) fn is_own(node: &Node, caller: &Caller, job: &JobStatus) -> bool {
    let is_same_node = job.author == node.peer_id().to_string();
    job.token.as_deref() == caller.name() && (is_same_node || !caller.is_of_this_node())
}

pub(crate) fn hide_entries(caller: &Caller, failed: &mut [FailedTask]) {
    if caller.has(Scope::Read) {
        return;
    }

    for task in failed {
        hide(&mut task.entries);
        task.remove_explanation();
    }
}

pub(crate) fn hide_from(node: &Node, caller: &Caller, job: &mut JobStatus) {
    hide_entries(caller, &mut job.failed);
    if caller.has(Scope::Read) || is_own(node, caller, job) {
        return;
    }

    // Without `..`, so that a new field has to be judged here.
    let JobStatus {
        name,
        token,
        over,
        only,
        cid,
        push,
        pushed,
        error,
        waiting,
        notes,
        stages,
        failed,
        id: _,
        foreground: _,
        state: _,
        author: _,
        created_ms: _,
        ended_ms: _,
        expires_ms: _,
        entries: _,
        tasks: _,
        ended: _,
        reused: _,
        seconds_left: _,
    } = job;

    // A job is named after its script by default.
    hide([name, over].into_iter().chain(error).chain(waiting));
    hide(failed.iter_mut().map(|task| &mut task.error));
    notes.clear();
    for value in [token, only, cid, push, pushed] {
        *value = None;
    }

    for stage in stages {
        hide(&mut stage.waiting);
        stage.script = None;
        stage.over = None;
        stage.cid = None;
    }
}

pub(crate) fn hide_tasks_from(
    node: &Node,
    caller: &Caller,
    job: &JobStatus,
    tasks: &mut [JobTask],
) {
    if caller.has(Scope::Read) {
        return;
    }

    hide(tasks.iter_mut().map(|task| &mut task.first));
    if !is_own(node, caller, job) {
        hide(tasks.iter_mut().flat_map(|task| &mut task.error));
    }
}
