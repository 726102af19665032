//! Reads what the tasks of a detached job print.

use std::{collections::HashMap, time::Duration};

use futures::{FutureExt, Stream, StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Error, JobState, JobStatus, JobTasks, Jobs, Request, status::JobTask};
use crate::cluster::Fence;

/// Tasks whose logs are read at once.
const READS: usize = 16;
/// The pause between two passes over the tasks, in milliseconds.
const PAUSE_MS: u32 = 500;
/// The end of a log in an answer that is no stream.
const TAIL_BYTES: usize = 2_048;
/// A longer line is passed on before its end.
const MAX_LINE_BYTES: usize = 4_096;

/// Lines that a task of a job has printed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct JobLog {
    /// Task ID
    pub task: String,
    /// Name of its stage
    pub stage: String,
    /// Name of its first entry
    pub first: String,
    /// Peer ID of the member that runs or ran it
    pub worker: Option<String>,
    /// The lines; remarks of the node, such as the task's error, are in square brackets
    pub text: String,
}

/// How far the log of a task is read.
#[derive(Clone, Copy, Default)]
struct Cursor {
    attempt: Option<Fence>,
    offset: u64,
    is_done: bool,
}

type Sink = mpsc::Sender<Result<JobLog, Error>>;

impl Jobs {
    /// The logs of a job's tasks, or of those in a state; with `follow` until the job ends.
    pub fn logs(
        &self,
        id: String,
        state: Option<JobState>,
        follow: bool,
    ) -> impl Stream<Item = Result<JobLog, Error>> + use<> {
        let jobs = self.clone();
        let (sink, logs) = mpsc::channel(READS);
        self.tasks.spawn("logs of a job", async move {
            tokio::select! {
                read = jobs.send_logs(id, state, follow, &sink).boxed() => if let Err(error) = read {
                    let _ = sink.send(Err(error)).await;
                },
                () = sink.closed() => {}
            }
        });
        ReceiverStream::new(logs)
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
            let mut read = HashMap::new();
            while after.is_some() {
                let page: JobTasks = self
                    .call(Request::Tasks {
                        id: id.clone(),
                        state,
                        after,
                        limit: None,
                    })
                    .await?;
                let read_on = |task: JobTask| {
                    let mut cursor = cursors.get(&task.id).copied().unwrap_or_default();
                    async move {
                        (
                            self.read_log(&task, &mut cursor, is_last).await,
                            task,
                            cursor,
                        )
                    }
                };
                let mut logs = stream::iter(page.tasks).map(read_on).buffered(READS);
                while let Some((
                    text,
                    JobTask {
                        id,
                        stage,
                        first,
                        worker,
                        ..
                    },
                    cursor,
                )) = logs.next().await
                {
                    read.insert(id.clone(), cursor);
                    if !text.is_empty() {
                        let _ = sink
                            .send(Ok(JobLog {
                                task: id,
                                stage,
                                first,
                                worker,
                                text,
                            }))
                            .await;
                    }
                }
                after = page.next;
            }
            if is_last {
                return Ok(());
            }
            (cursors, wait_ms) = (read, Some(PAUSE_MS));
        }
    }

    pub(super) async fn log_tails(&self, tasks: Vec<JobTask>) -> Vec<JobLog> {
        let read = |task: JobTask| async move {
            let mut text = self.read_log(&task, &mut Cursor::default(), true).await;
            let text =
                text.split_off(text.ceil_char_boundary(text.len().saturating_sub(TAIL_BYTES)));
            JobLog {
                task: task.id,
                stage: task.stage,
                first: task.first,
                worker: task.worker,
                text,
            }
        };
        futures::future::join_all(tasks.into_iter().map(read)).await
    }

    /// What a task has printed since `cursor`.
    async fn read_log(&self, task: &JobTask, cursor: &mut Cursor, is_last: bool) -> String {
        let (Ok(id), false) = (task.id.parse(), cursor.is_done) else {
            return String::new();
        };
        cursor.is_done = is_last || task.state.has_ended();
        let mut bytes = Vec::new();
        let mut remarks = Vec::new();
        let mut until = None;
        // A program that prints faster than this reads would have no end.
        while let Some(cluster) = &self.cluster
            && task.worker.is_some()
            && until.is_none_or(|until| cursor.offset < until)
        {
            match cluster
                .task_output(id, cursor.attempt, cursor.offset, Duration::ZERO)
                .boxed()
                .await
            {
                Ok(part) if part.data.is_empty() => break,
                Ok(part) => {
                    if part.offset > cursor.offset {
                        bytes.extend(
                            format!(
                                "[{} bytes are no longer kept]\n",
                                part.offset - cursor.offset
                            )
                            .bytes(),
                        );
                    }
                    (cursor.attempt, cursor.offset) =
                        (part.fence, part.offset + part.data.len() as u64);
                    until.get_or_insert(part.printed);
                    bytes.extend(part.data);
                }
                Err(error) => {
                    remarks.push(format!("[its log cannot be read: {error}]\n"));
                    break;
                }
            }
        }
        let unfinished = bytes
            .iter()
            .rev()
            .take_while(|byte| **byte != b'\n')
            .count();
        if cursor.is_done {
            remarks.extend(
                task.error
                    .iter()
                    .map(|error| format!("[{}: {error}]\n", task.state.name())),
            );
            bytes.extend(
                (unfinished > 0)
                    .then_some(b'\n')
                    .into_iter()
                    .chain(remarks.concat().into_bytes()),
            );
        } else if unfinished < MAX_LINE_BYTES {
            bytes.truncate(bytes.len() - unfinished);
            cursor.offset = cursor.offset.saturating_sub(unfinished as u64);
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }
}
