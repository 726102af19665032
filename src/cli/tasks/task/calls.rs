//! Submits the tasks of a command over one connection, and collects their outcomes as they end. A
//! full cluster may have deleted a record by the time that the command asks for it.

use std::{collections::HashMap, future::pending, time::Duration};

use ipfs_kit_client::{Client, ClientError, TaskConnection};
use ipfs_kit_server::http::{
    model::TaskReport,
    rest::{
        task_batches::BatchTask,
        task_calls::{StreamError, StreamLine},
        task_connection::TaskCall,
    },
};

use crate::cli::Context;

/// The extra time after `--timeout` for the lines that say which tasks were accepted.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A submitted task, which has been accepted or has even ended; or why that is not known.
pub(super) type Answer = Result<TaskReport, StreamError>;

pub(super) struct Calls {
    connection: TaskConnection,
    is_broken: bool,
    direct: bool,
    timeout: Option<Duration>,
    next_index: usize,
    /// The followed tasks that have ended, by their ids.
    ended: HashMap<String, TaskReport>,
}

impl Calls {
    pub(super) async fn open(
        client: &Client,
        context: &Context,
        direct: bool,
    ) -> Result<Calls, ClientError> {
        Ok(Calls {
            connection: client.task_connection().await?,
            is_broken: false,
            direct,
            timeout: context.timeout(),
            next_index: 0,
            ended: HashMap::new(),
        })
    }

    /// Submits tasks, and returns their answers in order. With `wait`, one that is short has ended.
    pub(super) async fn submit(
        &mut self,
        tasks: &[BatchTask],
        wait: bool,
    ) -> Result<Vec<Answer>, ClientError> {
        let first = self.next_index;
        for task in tasks {
            self.call(TaskCall {
                submit: Some(task.clone()),
                wait,
                direct: self.direct,
                timeout_ms: self.timeout.map(|limit| limit.as_millis() as u64),
                ..TaskCall::default()
            });
        }

        let Some(limit) = self.timeout else {
            return self.answers(first).await;
        };
        let answers =
            tokio::time::timeout(limit.saturating_add(ANSWER_TIMEOUT), self.answers(first));
        answers.await.map_err(|_| ClientError::Timeout {
            seconds: limit.as_secs_f64(),
            what: "a response",
        })?
    }

    /// Collects the outcome of an accepted task.
    pub(super) fn follow(&mut self, id: String) {
        self.call(TaskCall {
            follow: Some(id),
            ..TaskCall::default()
        });
    }

    /// A followed task, if its end has been seen.
    pub(super) fn take_ended(&mut self, id: &str) -> Option<TaskReport> {
        self.ended.remove(id)
    }

    /// Waits for the end of a followed task. It never returns after an error, which is left to the
    /// caller's own request for the task. Cancel-safe.
    pub(super) async fn end_of(&mut self, id: &str) -> TaskReport {
        while !self.is_broken {
            if let Some(task) = self.take_ended(id) {
                return task;
            }
            match self.connection.lines().await {
                Ok(lines) => lines.into_iter().for_each(|line| self.note_end(line)),
                Err(_) => self.is_broken = true,
            }
        }
        pending().await
    }

    fn call(&mut self, call: TaskCall) {
        let index = self.next_index;
        self.next_index += 1;
        self.connection.call(&TaskCall { index, ..call });
    }

    /// The first line of each call from the index `first` on.
    async fn answers(&mut self, first: usize) -> Result<Vec<Answer>, ClientError> {
        let count = self.next_index - first;
        let mut answers = HashMap::with_capacity(count);
        while answers.len() < count {
            for line in self.connection.lines().await? {
                if line.index < first {
                    self.note_end(line);
                } else if let Some(error) = line.error {
                    answers.entry(line.index).or_insert(Err(error));
                } else if let Some(task) = line.ended.or(line.accepted.map(Into::into)) {
                    answers.insert(line.index, Ok(task));
                }
            }
        }
        let indexes = first..self.next_index;
        Ok(indexes.filter_map(|index| answers.remove(&index)).collect())
    }

    fn note_end(&mut self, line: StreamLine) {
        self.ended
            .extend(line.ended.map(|report| (report.task.id.clone(), report)));
    }
}

/// The error that a request would get.
pub(super) fn refusal(StreamError { kind, message, .. }: StreamError) -> ClientError {
    ClientError::Refused { kind, message }
}
