//! The client's end of a WebSocket with text messages.

use std::{
    collections::VecDeque,
    task::{Context, Poll, ready},
};

use axum::{
    body::Body,
    http::{HeaderMap, HeaderValue, Response, header},
};
use futures::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Error, Message, Utf8Bytes,
        handshake::client::generate_key,
        protocol::{Role, WebSocketConfig},
    },
};

use super::{ClientError, transport::broken};

/// The buffer is cleared before each read, so a large one slows small messages down.
const READ_BUFFER_BYTES: usize = 16 * 1024;

/// An open WebSocket. It sends while it receives, so neither side waits for the other to read.
pub struct WebSocket {
    stream: WebSocketStream<TokioIo<Upgraded>>,
    unsent: VecDeque<String>,
}

pub(super) fn ask_for_upgrade(headers: &mut HeaderMap) {
    let key = HeaderValue::try_from(generate_key()).expect("base64 is a valid header");
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(
        header::SEC_WEBSOCKET_VERSION,
        HeaderValue::from_static("13"),
    );
    headers.insert(header::SEC_WEBSOCKET_KEY, key);
}

pub(super) async fn upgrade(response: Response<Body>) -> Result<WebSocket, hyper::Error> {
    let io = TokioIo::new(hyper::upgrade::on(response).await?);
    let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
    Ok(WebSocket {
        stream: WebSocketStream::from_raw_socket(io, Role::Client, Some(config)).await,
        unsent: VecDeque::new(),
    })
}

impl WebSocket {
    /// Queues a message, which [`WebSocket::receive`] sends.
    pub fn queue(&mut self, message: String) {
        self.unsent.push_back(message);
    }

    /// The next message; the end of the connection is an error. Cancel-safe.
    pub async fn receive(&mut self) -> Result<Utf8Bytes, ClientError> {
        std::future::poll_fn(|context| {
            // The node's last message says more than a failed write.
            let sent = self.poll_send(context);
            match (self.poll_receive(context), sent) {
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(broken(error))),
                (received, _) => received,
            }
        })
        .await
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        loop {
            ready!(self.stream.poll_ready_unpin(context))?;
            match self.unsent.pop_front() {
                Some(message) => self.stream.start_send_unpin(Message::text(message))?,
                None => return self.stream.poll_flush_unpin(context),
            }
        }
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Utf8Bytes, ClientError>> {
        let reason = loop {
            match ready!(self.stream.poll_next_unpin(context)) {
                Some(Ok(Message::Text(text))) => return Poll::Ready(Ok(text)),
                Some(Ok(Message::Close(Some(frame)))) => break frame.reason.to_string(),
                Some(Ok(Message::Close(None))) | None => break "it was closed".into(),
                Some(Ok(_)) => {}
                Some(Err(error)) => break error.to_string(),
            }
        };
        Poll::Ready(Err(ClientError::Broken { reason }))
    }
}
