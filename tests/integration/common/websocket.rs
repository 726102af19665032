//! A WebSocket to a daemon.

use std::net::TcpStream;

use tokio_tungstenite::tungstenite::{self, Message, client::IntoClientRequest};

use super::Daemon;

pub type WebSocket = tungstenite::WebSocket<TcpStream>;

/// Opens one on a path with its query.
pub fn open(
    daemon: &Daemon,
    path: &str,
    header: Option<(&'static str, &str)>,
) -> Result<WebSocket, String> {
    let stream = daemon.connect();
    let url = format!("ws://{}{path}", stream.peer_addr().unwrap());
    let mut request = url.into_client_request().unwrap();
    if let Some((name, value)) = header {
        request.headers_mut().insert(name, value.parse().unwrap());
    }

    tungstenite::client(request, stream)
        .map(|(socket, _)| socket)
        .map_err(|error| error.to_string())
}

/// The code with which the daemon closes it.
pub fn close_code(mut socket: WebSocket) -> u16 {
    loop {
        if let Message::Close(frame) = socket.read().unwrap() {
            return frame.unwrap().code.into();
        }
    }
}
