//! `/api/v2/tasks/connection`: the WebSocket over which a client submits and follows all its tasks.
//! The messages of both sides are JSON lines: [`TaskCall`]s and [`StreamLine`]s.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use axum::{
    extract::{
        State,
        ws::{Message, WebSocket},
    },
    response::Response,
};
use futures::{
    FutureExt, SinkExt, StreamExt,
    future::{Fuse, FusedFuture},
    stream::SplitSink,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use ipfs_kit_base::{Kind, time};
use ipfs_kit_node::Node;

use super::{
    task_batches::{BatchTask, MAX_TASKS},
    task_calls::{Calls, StreamLine, Submission, SubmitOptions},
    websocket::{self, End},
};
use crate::http::{Caller, HttpError, Scope, access::MessageRules, route::BODY_LIMIT_BYTES};

/// The largest message of a client.
pub const MAX_MESSAGE_BYTES: usize = BODY_LIMIT_BYTES;
/// Further calls are refused while a connection has this many open ones.
const MAX_OPEN_CALLS: usize = 100_000;
/// No message is read while this many tasks wait for their first line.
const MAX_UNANSWERED: usize = 4_000;
/// No message is read, and no end of a task reported, while this much waits for the client.
const MAX_UNSENT_BYTES: usize = 256 * 1024;
/// The most messages whose tasks are submitted together.
const MAX_JOINED_MESSAGES: usize = 32;
/// Pings keep proxies from closing a connection whose tasks take long.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// A line of the client. It has one of `submit`, `follow` and `forget`.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskCall {
    /// The client's number for the call, which the node's lines repeat.
    pub index: usize,
    /// The task to submit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submit: Option<BatchTask>,
    /// Reports the end of the submitted task too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait: bool,
    /// Sends the task to a master instead of publishing it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub direct: bool,
    /// Time limit for accepting the task, in milliseconds; also sets its deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The ID of an earlier task, whose end is reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow: Option<String>,
    /// Ends the lines for the earlier call with this index. Its task continues.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forget: bool,
}

/// What even an invalid call needs, to get its error.
#[derive(Deserialize)]
struct Indexed {
    index: usize,
}

pub(super) async fn open(
    State(node): State<Node>,
    caller: Caller,
    rules: MessageRules,
    request: websocket::Request,
) -> Result<Response, HttpError> {
    let upgrade = websocket::accept(request, MAX_MESSAGE_BYTES)?;
    let connection = Connection {
        calls: Calls::new(node.clone(), caller.clone()),
        node: node.clone(),
        caller: caller.clone(),
        rules,
        new: BTreeMap::new(),
        unsent: String::new(),
    };
    Ok(websocket::serve(upgrade, &node, caller, |socket| {
        connection.serve(socket).boxed()
    }))
}

struct Connection {
    node: Node,
    caller: Caller,
    rules: MessageRules,
    calls: Calls,
    /// The tasks of the messages that are being read.
    new: BTreeMap<SubmitOptions, Vec<(usize, BatchTask)>>,
    /// The lines for the next message.
    unsent: String,
}

type Writer<'a> = SplitSink<&'a mut WebSocket, Message>;

async fn send(mut writer: Writer<'_>, message: Message) -> Option<Writer<'_>> {
    writer.send(message).await.ok().map(|()| writer)
}

impl Connection {
    async fn serve(mut self, socket: &mut WebSocket) -> End {
        let (writer, reader) = socket.split();
        let mut messages = reader.ready_chunks(MAX_JOINED_MESSAGES);
        let mut idle_writer = Some(writer);
        let mut sending = pin!(Fuse::terminated());
        let mut pings = tokio::time::interval_at(time::timer_now() + PING_INTERVAL, PING_INTERVAL);

        loop {
            if let Some(writer) = idle_writer.take_if(|_| !self.unsent.is_empty()) {
                let lines = Message::text(std::mem::take(&mut self.unsent));
                sending.set(send(writer, lines).fuse());
            }

            let is_read = self.unsent.len() < MAX_UNSENT_BYTES;
            let has_room = self.calls.unanswered() < MAX_UNANSWERED;
            tokio::select! {
                biased;
                writer = &mut sending, if !sending.is_terminated() => match writer {
                    Some(writer) => idle_writer = Some(writer),
                    None => return End::Lost,
                },
                received = messages.next(), if is_read && has_room => {
                    if let Err(end) = self.receive(received.unwrap_or_default()).await {
                        return end;
                    }
                }
                lines = self.calls.next(is_read) => lines.iter().for_each(|line| self.answer(line)),
                _ = pings.tick() => {
                    if let Some(writer) = idle_writer.take() {
                        sending.set(send(writer, Message::Ping(Default::default())).fuse());
                    }
                }
            }
        }
    }

    fn answer(&mut self, line: &StreamLine) {
        self.unsent += &serde_json::to_string(line).expect("plain data becomes JSON");
        self.unsent.push('\n');
    }

    /// Starts the calls of some messages. There is none when the client has left.
    async fn receive(&mut self, messages: Vec<Result<Message, axum::Error>>) -> Result<(), End> {
        if messages.is_empty() {
            return Err(End::Lost);
        }
        for message in messages {
            match message.map_err(|error| End::Invalid(error.to_string()))? {
                Message::Text(text) => self.read_message(&text)?,
                Message::Binary(_) => return Err(End::Invalid("expected a text message".into())),
                Message::Ping(_) | Message::Pong(_) | Message::Close(_) => {}
            }
        }

        for (options, mut tasks) in std::mem::take(&mut self.new) {
            let subject =
                |(_, task): &(usize, BatchTask)| json!({"kind": task.kind, "input": task.input});
            self.rules
                .audit(Scope::Tasks, "tasks", tasks.iter().map(subject))
                .await;

            while !tasks.is_empty() {
                let part = tasks.drain(..tasks.len().min(MAX_TASKS)).collect();
                let (node, caller) = (self.node.clone(), self.caller.clone());
                self.calls
                    .submit(Submission::lazy(node, caller, part, options));
            }
        }
        Ok(())
    }

    fn read_message(&mut self, text: &str) -> Result<(), End> {
        let admitted = self.rules.admit();
        for line in text.lines().filter(|line| !line.trim_ascii().is_empty()) {
            let (index, call) = match serde_json::from_str::<TaskCall>(line) {
                Ok(call) => (call.index, Ok(call)),
                Err(error) => {
                    let Indexed { index } = serde_json::from_str(line)
                        .map_err(|error| End::Invalid(format!("invalid call: {error}")))?;
                    (
                        index,
                        Err(HttpError::invalid(format!("invalid call: {error}"))),
                    )
                }
            };

            if call.as_ref().is_ok_and(|call| call.forget) {
                self.calls.forget(index);
            } else if self.calls.is_open(index) {
                return Err(End::Invalid(format!("the index {index} is in use")));
            } else if let Err(error) = admitted.clone().and(call).and_then(|call| self.start(call))
            {
                self.answer(&StreamLine::failed(index, error));
            }
        }
        Ok(())
    }

    fn start(&mut self, call: TaskCall) -> Result<(), HttpError> {
        if self.calls.count() >= MAX_OPEN_CALLS {
            let message =
                format!("this connection has {MAX_OPEN_CALLS} open calls; try again later");
            return Err(HttpError::new(Kind::Busy, message));
        }

        match (call.submit, call.follow) {
            (Some(task), None) => {
                let options = SubmitOptions {
                    wait: call.wait,
                    direct: call.direct,
                    timeout_ms: call.timeout_ms,
                };
                self.calls.expect(call.index);
                self.new
                    .entry(options)
                    .or_default()
                    .push((call.index, task));
            }
            (None, Some(id)) => self.calls.follow(call.index, id),
            _ => {
                return Err(HttpError::invalid(
                    "invalid call: expected one of `submit`, `follow` and `forget`",
                ));
            }
        }
        Ok(())
    }
}
