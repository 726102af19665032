//! The text forms of a job's progress, outcome and status.

use std::fmt::Write;

use ipfs_kit_base::time;
use ipfs_kit_jobs::{FailedTask, JobOutput, JobStage, JobStatus};
use ipfs_kit_node::JobProgress;

use crate::cli::{Context, output::printable::printable, tasks::task::Line};

/// The maximum number of failed tasks listed in text output.
const MAX_FAILED: usize = 20;

/// Shows progress, with a note for each new stage and each new reason for waiting.
#[derive(Default)]
pub(super) struct Reporter {
    stage: usize,
    waiting: Option<String>,
}

impl Reporter {
    pub(super) fn show(&mut self, context: &Context, line: &Line, progress: JobProgress) {
        let JobProgress {
            stage,
            over,
            tasks,
            ended,
            seconds_left,
            waiting,
            ..
        } = progress;

        if stage > self.stage.max(1) {
            line.note(context, &format!("stage {stage} runs over {over}"));
            self.stage = stage;
        }
        if let Some(reason) = waiting.filter(|reason| self.waiting.as_ref() != Some(reason)) {
            line.note(
                context,
                &format!("a task of the job is waiting: {}", printable(&reason)),
            );
            self.waiting = Some(reason);
        }

        line.set(format!(
            "{ended} of {tasks} tasks have ended{}",
            time_left(seconds_left)
        ));
    }
}

fn time_left(seconds: Option<u64>) -> String {
    seconds
        .map(|seconds| format!(", about {seconds} s left"))
        .unwrap_or_default()
}

/// Formats `, 3 failed` and the like, or nothing for a count of zero.
fn count_suffix(count: usize, what: &str) -> String {
    if count == 0 {
        String::new()
    } else {
        format!(", {count} {what}")
    }
}

fn first_entry(task: &FailedTask) -> String {
    printable(task.entries.first().map_or("", String::as_str))
}

/// The summary of a foreground job. Its last line is the result's CID.
pub(super) fn outcome(output: &JobOutput) -> String {
    let JobOutput {
        cid,
        entries,
        tasks,
        failed,
        reused,
        ..
    } = output;

    let mut text = String::new();
    for task in failed.iter().take(MAX_FAILED) {
        let id = task.id.as_deref().unwrap_or("a task");
        let first = first_entry(task);
        let entries = match task.entries.len() {
            0 | 1 => format!("'{first}'"),
            count => format!("'{first}' and {} more", count - 1),
        };
        let _ = writeln!(
            text,
            "failed: {id}, with {entries}: {}",
            printable(&task.error)
        );
    }
    if failed.len() > MAX_FAILED {
        let _ = writeln!(
            text,
            "and {} more; pass `--format json` to list them",
            failed.len() - MAX_FAILED
        );
    }

    let done = tasks - failed.len();
    let reused = count_suffix(*reused, "of them reused");
    let pushed = output
        .pushed
        .as_ref()
        .map(|version| format!("pushed {version}\n"))
        .unwrap_or_default();
    format!(
        "{text}{done} of {tasks} tasks completed, over {entries} entries{reused}\n{pushed}{cid}"
    )
}

fn stage(stage: &JobStage) -> String {
    let JobStage {
        name,
        state,
        entries,
        tasks,
        ended,
        failed,
        reused,
        ..
    } = stage;
    if *tasks == 0 {
        return format!("{name}: {}", state.name());
    }

    let failed = count_suffix(*failed, "failed");
    let reused = count_suffix(*reused, "of them reused");
    let time_left = time_left(stage.seconds_left);
    format!(
        "{name}: {}, {ended} of {tasks} tasks ended{failed}, over {entries} \
         entries{reused}{time_left}",
        state.name()
    )
}

fn retention(job: &JobStatus) -> String {
    let Some(until) = job.expires_ms.map(time::utc) else {
        return format!("until `ipfs-kit job rm {}`", job.id);
    };

    match &job.cid {
        Some(cid) => {
            format!("until {until}; run `ipfs-kit cluster pin add {cid}` to keep the result longer")
        }
        None => format!("until {until}"),
    }
}

pub(super) fn status(job: &JobStatus) -> String {
    let mut lines = vec![
        ("job", job.id.clone()),
        ("name", job.name.clone()),
        ("state", job.state.name().into()),
        (
            "submitted",
            format!("{} by {}", time::utc(job.created_ms), job.author),
        ),
        ("input", job.over.clone()),
    ];
    lines.extend(job.stages.iter().map(|each| ("stage", stage(each))));
    lines.extend(
        job.failed
            .iter()
            .map(|task| ("failed", format!("{}: {}", first_entry(task), task.error))),
    );
    lines.extend(job.notes.iter().map(|note| ("note", note.clone())));
    if job.state.has_ended() && !job.foreground {
        lines.push(("kept", retention(job)));
    }

    let optional = [
        ("waiting", &job.waiting),
        ("error", &job.error),
        ("pushed", &job.pushed),
        ("result", &job.cid),
    ];
    lines.extend(
        optional
            .into_iter()
            .filter_map(|(name, text)| Some((name, text.clone()?))),
    );

    lines
        .iter()
        .map(|(name, text)| format!("{name:<10} {}", printable(text)))
        .collect::<Vec<_>>()
        .join("\n")
}

/// The line above those of [`row`].
pub(super) fn heading() -> String {
    let time_width = time::utc(0).len();
    format!(
        "{:16} {:9} {:time_width$} {:>11} NAME",
        "ID", "STATE", "CREATED", "TASKS"
    )
}

/// A job's line in `job ls`.
pub(super) fn row(job: &JobStatus) -> String {
    let state = job.state.name();
    let tasks = format!("{}/{}", job.ended, job.tasks);
    let remark = if job.foreground { " (foreground)" } else { "" };
    format!(
        "{} {state:<9} {} {tasks:>11} {}{remark}",
        job.id,
        time::utc(job.created_ms),
        printable(&job.name)
    )
}
