//! What the WebSockets of the API share: their opening, and their end with the daemon or the token.

use std::time::Duration;

use axum::{
    extract::{
        WebSocketUpgrade,
        ws::{CloseFrame, Message, WebSocket, close_code, rejection::WebSocketUpgradeRejection},
    },
    response::Response,
};
use futures::future::BoxFuture;

use ipfs_kit_node::Node;

use crate::http::{Caller, HttpError};

/// The subprotocol that a client offers beside its token, since the reply has to name one.
const PROTOCOL: &str = "ipfs-kit";
/// The buffer is cleared before each read, so a large one slows small messages down.
const MAX_READ_BUFFER_BYTES: usize = 16 * 1024;
/// Time limit for sending the frame that closes a WebSocket.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest reason that fits into that frame.
const MAX_REASON_BYTES: usize = 123;

/// The argument of a route's handler.
pub(super) type Request = Result<WebSocketUpgrade, WebSocketUpgradeRejection>;

/// Why a session has ended.
pub(super) enum End {
    /// The client has left.
    Lost,
    /// The client has sent something invalid.
    Invalid(String),
}

/// Checks a request, and limits the size of its client's messages.
pub(super) fn accept(request: Request, max_bytes: usize) -> Result<WebSocketUpgrade, HttpError> {
    let upgrade = request.map_err(|why| {
        HttpError::usage(format!(
            "this route is for WebSocket clients, and a proxy has to pass their upgrade on: {why}"
        ))
    })?;
    Ok(upgrade
        .protocols([PROTOCOL])
        .read_buffer_size(max_bytes.min(MAX_READ_BUFFER_BYTES))
        .max_frame_size(max_bytes)
        .max_message_size(max_bytes))
}

/// Runs a session until it ends, the daemon stops, or the caller's token is no longer valid.
pub(super) fn serve(
    upgrade: WebSocketUpgrade,
    node: &Node,
    caller: Caller,
    session: impl FnOnce(&mut WebSocket) -> BoxFuture<'_, End> + Send + 'static,
) -> Response {
    let tasks = node.tasks().clone();
    upgrade.on_upgrade(move |socket| async move {
        // Boxed, so that the nested futures do not each reserve space for the socket.
        let mut socket = Box::new(socket);
        tasks.clone().spawn_graceful("websocket", async move {
            let (code, reason) = tokio::select! {
                biased;
                () = tasks.stopped() => (close_code::AWAY, "the daemon is stopping".into()),
                () = caller.revoked() => (close_code::POLICY, "the token is no longer valid".into()),
                end = session(&mut socket) => match end {
                    End::Lost => return,
                    End::Invalid(reason) => (close_code::INVALID, reason),
                },
            };

            let close = Message::Close(Some(CloseFrame {
                code,
                reason: reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].into(),
            }));
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, socket.send(close)).await;
        });
    })
}
