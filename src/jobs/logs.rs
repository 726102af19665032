//! Reads the logs of a job's tasks.

use std::{collections::HashMap, time::Duration};

use futures::{FutureExt, Stream, StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_cluster::{ClusterError, Fence, TaskId, TaskOutput};
use ipfs_kit_worker::plain_text;

use super::{
    Error, JobState, JobStatus, JobTasks, Jobs, Request, scripts,
    status::{JobTask, shortened},
};

/// The maximum number of logs that are read concurrently.
const READS: usize = 16;
/// The pause between two passes over the tasks, in milliseconds.
const POLL_INTERVAL_MS: u32 = 500;
/// The size of a log's tail in a response that is not streamed.
const TAIL_BYTES: usize = 2_048;
/// The limits of the end of a log that explains a failure.
const END_BYTES: usize = 4_096;
const END_LINES: usize = 40;
const END_LINE_BYTES: usize = 1_024;
/// How much of a log is read for that. Progress bars may take most of it.
const END_READ_BYTES: u64 = 64 * 1024;
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// An incomplete line is held back until it reaches this length.
const MAX_LINE_BYTES: usize = 4_096;

/// Lines that a task of a job has printed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobLog {
    /// Task ID
    pub task: String,
    /// Name of the task's stage
    pub stage: String,
    /// Name of the task's first entry
    pub first: String,
    /// Peer ID of the member that runs or ran the task
    pub worker: Option<String>,
    /// Log lines; messages from the node, such as the task's error, are in square brackets
    pub text: String,
    /// Why the task's log, or its rest, could not be read; `text` then only says that
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl JobLog {
    fn new(job: &JobStatus, task: JobTask, text: &str) -> Self {
        let stage = job.stages.iter().find(|stage| stage.name == task.stage);
        let text = scripts::with_name(text, stage.and_then(|stage| stage.script.as_deref()));
        JobLog {
            task: task.id,
            stage: task.stage,
            first: task.first,
            worker: task.worker,
            text,
            error: None,
        }
    }

    /// The report on a log that could not be read.
    fn unread(job: &JobStatus, task: JobTask, error: &ClusterError) -> Self {
        let mut error = error.to_string();
        if task.state == JobState::Failed {
            error += "; the job's status has the end of the first failed task's log";
        }

        let log = JobLog::new(job, task, &format!("[failed to read the log: {error}]\n"));
        JobLog {
            error: Some(error),
            ..log
        }
    }
}

/// The read position in a task's log.
#[derive(Clone, Copy, Default)]
struct Cursor {
    attempt: Option<Fence>,
    offset: u64,
    is_done: bool,
}

type Sink = mpsc::Sender<JobLog>;

impl Jobs {
    /// Streams the logs of a job's tasks, optionally only of those in `state`. With `follow`,
    /// continues until the job ends.
    pub fn logs(
        &self,
        id: String,
        state: Option<JobState>,
        follow: bool,
    ) -> impl Stream<Item = Result<JobLog, Error>> + use<> {
        let jobs = self.clone();
        let (sink, logs) = mpsc::channel(READS);
        let (done, outcome) = oneshot::channel();
        self.tasks.spawn("logs of a job", async move {
            tokio::select! {
                sent = jobs.send_logs(id, state, follow, &sink).boxed() => drop(done.send(sent)),
                () = sink.closed() => {}
            }
        });

        // A node that stops drops the task, and the logs so far must not look complete.
        let error = async {
            outcome
                .await
                .unwrap_or(Err(ClusterError::Stopped.into()))
                .err()
        };
        let error = stream::once(error).filter_map(|error| async { error.map(Err) });
        ReceiverStream::new(logs).map(Ok).chain(error)
    }

    async fn send_logs(
        &self,
        id: String,
        state: Option<JobState>,
        follow: bool,
        sink: &Sink,
    ) -> Result<(), Error> {
        let mut cursors = HashMap::<String, Cursor>::new();
        let mut wait_ms = None;

        loop {
            let status: JobStatus = self
                .call(Request::Status {
                    id: id.clone(),
                    wait_ms,
                })
                .await?;
            let is_last = !follow || status.state.has_ended();

            let mut after = Some(0);
            let mut next_cursors = HashMap::new();
            while after.is_some() {
                let page: JobTasks = self
                    .call(Request::Tasks {
                        id: id.clone(),
                        state,
                        after,
                        limit: None,
                    })
                    .await?;

                let read_more = |task: JobTask| {
                    let mut cursor = cursors.get(&task.id).copied().unwrap_or_default();
                    async move {
                        let read = self.read_log(&task, &mut cursor, is_last).await;
                        (task, read, cursor)
                    }
                };

                let mut logs = stream::iter(page.tasks).map(read_more).buffered(READS);
                while let Some((task, (text, error), cursor)) = logs.next().await {
                    next_cursors.insert(task.id.clone(), cursor);
                    if !text.is_empty() {
                        let _ = sink.send(JobLog::new(&status, task.clone(), &text)).await;
                    }
                    if let Some(error) = error {
                        let _ = sink.send(JobLog::unread(&status, task, &error)).await;
                    }
                }
                after = page.next;
            }

            if is_last {
                return Ok(());
            }
            cursors = next_cursors;
            wait_ms = Some(POLL_INTERVAL_MS);
        }
    }

    /// Reads the last [`TAIL_BYTES`] of each task's log.
    pub(super) async fn log_tails(&self, job: &JobStatus, tasks: Vec<JobTask>) -> Vec<JobLog> {
        let read = |task: JobTask| async move {
            let (mut text, error) = self.read_log(&task, &mut Cursor::default(), true).await;
            if let Some(error) = error {
                return JobLog::unread(job, task, &error);
            }

            let text =
                text.split_off(text.ceil_char_boundary(text.len().saturating_sub(TAIL_BYTES)));
            JobLog::new(job, task, &text)
        };
        futures::future::join_all(tasks.into_iter().map(read)).await
    }

    /// The last lines of an ended task's log, as plain text. `None` if it has none, or if its worker
    /// does not answer.
    pub(super) async fn log_end(&self, task: TaskId, script: Option<&str>) -> Option<String> {
        let reading = async {
            let mut part = self.read_part(task, Cursor::default()).await.ok()?;
            let start = part.printed.saturating_sub(END_READ_BYTES);
            let mut bytes = Vec::new();
            let mut offset = start;

            loop {
                if part.offset >= start {
                    offset = part.offset + part.data.len() as u64;
                    bytes.extend(&part.data);
                }
                let is_complete = offset >= part.printed || bytes.len() as u64 >= END_READ_BYTES;
                if is_complete || part.data.is_empty() {
                    return Some(bytes);
                }

                let cursor = Cursor {
                    attempt: part.fence,
                    offset,
                    is_done: false,
                };
                part = self.read_part(task, cursor).await.ok()?;
            }
        };
        let bytes = tokio::time::timeout(END_TIMEOUT, reading).await.ok()??;

        let text = scripts::with_name(&plain_text(&String::from_utf8_lossy(&bytes)), script);
        Some(last_lines(&text)).filter(|text| !text.is_empty())
    }

    /// Reads the part of a log at `cursor`, from the task's worker.
    async fn read_part(&self, task: TaskId, cursor: Cursor) -> Result<TaskOutput, ClusterError> {
        let Cursor {
            attempt, offset, ..
        } = cursor;
        if let Some(part) = self.runner.output_here(task, attempt, offset).await {
            return Ok(part);
        }

        let reading = self
            .cluster()?
            .task_output(task, attempt, offset, Duration::ZERO);
        reading.boxed().await
    }

    /// Reads a task's log from `cursor`, and advances the cursor. `is_last` marks the final read.
    /// Also returns the error of a read that will not be repeated.
    async fn read_log(
        &self,
        task: &JobTask,
        cursor: &mut Cursor,
        is_last: bool,
    ) -> (String, Option<ClusterError>) {
        let (Ok(id), false) = (task.id.parse(), cursor.is_done) else {
            return (String::new(), None);
        };
        cursor.is_done = is_last || task.state.has_ended();

        let me = self.content.repo().peer_id().to_string();
        let mut bytes = Vec::new();
        let mut failure = None;
        let mut until = None;
        // Stop at the length that the first read reports: the program may print faster than this
        // reads.
        while (task.worker.is_some() || task.state == JobState::Running)
            && until.is_none_or(|until| cursor.offset < until)
        {
            match self.read_part(id, *cursor).await {
                Ok(part) if part.data.is_empty() => break,
                // The task has only just been submitted, or it ran on this node alone and printed
                // nothing that is still kept.
                Err(ClusterError::NotMember | ClusterError::NoTask { .. })
                    if task.started_ms.is_none()
                        && task.worker.as_ref().is_none_or(|worker| *worker == me) =>
                {
                    break;
                }
                Ok(part) => {
                    if part.offset > cursor.offset {
                        let skipped = part.offset - cursor.offset;
                        bytes.extend(format!("[{skipped} bytes are no longer kept]\n").bytes());
                    }
                    cursor.attempt = part.fence;
                    cursor.offset = part.offset + part.data.len() as u64;
                    until.get_or_insert(part.printed);
                    bytes.extend(part.data);
                }
                Err(error) => {
                    failure = cursor.is_done.then_some(error);
                    break;
                }
            }
        }

        // An incomplete last line is terminated on the final read, and otherwise left for the next
        // one.
        let unfinished = bytes
            .iter()
            .rev()
            .take_while(|byte| **byte != b'\n')
            .count();
        if cursor.is_done {
            if unfinished > 0 {
                bytes.push(b'\n');
            }
            if let Some(error) = &task.error {
                bytes.extend(format!("[{}: {error}]\n", task.state.name()).bytes());
            }
        } else if unfinished < MAX_LINE_BYTES {
            bytes.truncate(bytes.len() - unfinished);
            cursor.offset = cursor.offset.saturating_sub(unfinished as u64);
        }
        (String::from_utf8_lossy(&bytes).into_owned(), failure)
    }
}

/// The end of a log, in whole lines. A long line loses its end, so that an exception with a long
/// message keeps its type and its traceback.
fn last_lines(log: &str) -> String {
    let mut lines = Vec::new();
    let mut bytes = 0;
    for line in log.trim_end().lines().rev().take(END_LINES) {
        let mark = if line.len() > END_LINE_BYTES {
            "…"
        } else {
            ""
        };
        let line = shortened(line, END_LINE_BYTES) + mark;
        bytes += line.len() + 1;
        if bytes > END_BYTES {
            break;
        }
        lines.push(line);
    }

    lines.reverse();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_does_not_push_out_its_traceback() {
        let log = format!("Traceback:\n  line 3\nValueError: {}\n", "é".repeat(9_000));
        let end = last_lines(&log);
        assert!(end.starts_with("Traceback:\n  line 3\nValueError: éé"));
        assert!(end.ends_with('…'), "{end}");
        assert!(last_lines(&log.repeat(9)).len() <= END_BYTES);
    }
}
