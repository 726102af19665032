//! The one connection over which a client submits and follows all its tasks.

use ipfs_kit_server::http::{
    outgoing::WebSocket,
    rest::{
        task_calls::StreamLine,
        task_connection::{MAX_MESSAGE_BYTES, TaskCall},
    },
};

use crate::{Client, ClientError};

/// An open connection. Dropping it ends its calls, and no accepted task.
pub struct TaskConnection {
    socket: WebSocket,
    /// The calls for the next message.
    message: String,
}

impl Client {
    /// Opens a connection for calls about tasks.
    pub async fn task_connection(&self) -> Result<TaskConnection, ClientError> {
        let opening = self
            .transport
            .open_websocket("/api/v2/tasks/connection", self.limit);
        Ok(TaskConnection {
            socket: Box::pin(opening).await?,
            message: String::new(),
        })
    }
}

impl TaskConnection {
    /// Queues a call, which [`TaskConnection::lines`] sends.
    pub fn call(&mut self, call: &TaskCall) {
        let line = serde_json::to_string(call).expect("plain data becomes JSON");
        if self.message.len() + line.len() >= MAX_MESSAGE_BYTES {
            self.end_message();
        }
        self.message += &line;
        self.message.push('\n');
    }

    /// Sends the queued calls, and returns the node's next lines. Cancel-safe.
    pub async fn lines(&mut self) -> Result<Vec<StreamLine>, ClientError> {
        self.end_message();
        let message = self.socket.receive().await?;
        let lines: Result<_, _> = message.lines().map(serde_json::from_str).collect();
        lines.map_err(|error| ClientError::Malformed {
            reason: error.to_string(),
        })
    }

    fn end_message(&mut self) {
        if !self.message.is_empty() {
            self.socket.queue(std::mem::take(&mut self.message));
        }
    }
}
