//! `/api/v2/events`: the node's events as server-sent events, as JSON lines, or over a WebSocket.

use std::convert::Infallible;

use axum::{
    body::Body,
    extract::{
        State,
        ws::{Message, WebSocket},
    },
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use futures::{FutureExt, stream};

use ipfs_kit_config::DEFAULT_HEARTBEAT;
use ipfs_kit_node::{
    Node,
    events::{Encoded, Event, Reader, Topic},
};

use super::websocket::{self, End};
use crate::http::{Caller, HttpError, Route, Scope, params::Params, serving::Daemon};

/// The size limit and the buffer for a WebSocket client's messages. Clients only send pings.
const MAX_RECEIVED_BYTES: usize = 512;

pub(super) fn rows() -> Vec<Route> {
    let selected = |route: Route| {
        route
            .text(
                "topics",
                "Some of `peers,members,pins,tasks,alerts`; all by default",
            )
            .number("after", "Resume after the event with this id")
    };

    vec![
        selected(Route::get(
            "/api/v2/events",
            Scope::Read,
            "Follow the node's events",
            follow,
        ))
        .choice(
            "format",
            &["sse", "lines"],
            "Server-sent events (default), or one JSON value a line",
        )
        .events::<Event>()
        .lines::<Event>()
        .note("As `events`. The header `Last-Event-ID` overrides `after`."),
        selected(Route::get(
            "/api/v2/events/ws",
            Scope::Read,
            "Follow the node's events over a WebSocket",
            over_websocket,
        ))
        .websocket()
        .note("Each text message is one event."),
    ]
}

async fn subscribe(
    node: &Node,
    daemon: Option<Daemon>,
    params: &Params,
    last_id: Option<u64>,
) -> Result<Reader, HttpError> {
    let names = params
        .text("topics")
        .unwrap_or_default()
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let topics: Vec<Topic> = names
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map_err(HttpError::usage)?;

    let heartbeat = daemon.map_or(DEFAULT_HEARTBEAT, |daemon| {
        daemon.serving.options.heartbeat_interval
    });
    Ok(node
        .events()?
        .subscribe(&topics, last_id.or(params.number("after")?), heartbeat)
        .await?)
}

async fn follow(
    daemon: Result<Daemon, HttpError>,
    State(node): State<Node>,
    params: Params,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    // Events have no name, so that an `EventSource` passes all of them to `onmessage`.
    let (media_type, framed): (_, fn(Encoded) -> String) = match params.text("format") {
        None | Some("sse") => ("text/event-stream", |event| {
            format!("id: {}\ndata: {}\n\n", event.id, event.json)
        }),
        Some("lines") => ("application/json", |event| format!("{}\n", event.json)),
        Some(other) => {
            return Err(HttpError::usage(format!(
                "invalid format `{other}`: expected sse or lines"
            )));
        }
    };

    let last_id = headers
        .get("last-event-id")
        .filter(|id| !id.is_empty())
        .map(|id| {
            id.to_str()
                .ok()
                .and_then(|id| id.parse().ok())
                .ok_or_else(|| {
                    HttpError::usage("invalid Last-Event-ID: expected the id of an event")
                })
        });
    let reader = subscribe(&node, daemon.ok(), &params, last_id.transpose()?).await?;
    let events = stream::unfold(reader, move |mut reader| async move {
        Some((Ok::<_, Infallible>(framed(reader.next().await?)), reader))
    });

    // `x-accel-buffering` stops nginx from buffering events.
    let headers = [
        ("content-type", media_type),
        ("cache-control", "no-store"),
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, Body::from_stream(events)).into_response())
}

async fn over_websocket(
    daemon: Result<Daemon, HttpError>,
    State(node): State<Node>,
    params: Params,
    caller: Caller,
    request: websocket::Request,
) -> Result<Response, HttpError> {
    let upgrade = websocket::accept(request, MAX_RECEIVED_BYTES)?;
    let reader = subscribe(&node, daemon.ok(), &params, None).await?;
    Ok(websocket::serve(upgrade, &node, caller, |socket| {
        send(socket, reader).boxed()
    }))
}

/// Sends events until the connection ends. The socket is also read, to answer ping and close
/// frames.
async fn send(socket: &mut WebSocket, mut reader: Reader) -> End {
    loop {
        let is_open = tokio::select! {
            Some(event) = reader.next() => socket.send(Message::text(&*event.json)).await.is_ok(),
            received = socket.recv() => matches!(received, Some(Ok(_))),
        };
        if !is_open {
            return End::Lost;
        }
    }
}
