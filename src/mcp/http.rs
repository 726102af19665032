//! MCP over HTTP, without sessions. Each request reaches the node with its own token, never with
//! this process's rights.

use std::sync::Arc;

use hyper::{HeaderMap, StatusCode, header};
use rmcp::transport::streamable_http_server::{
    StreamableHttpServerConfig, StreamableHttpService, session::never::NeverSessionManager,
};
use serde_json::Value;

use super::{MAX_MESSAGE_BYTES, Server, Service};
use crate::{
    base::{HasKind, Kind},
    http::{
        Client,
        guard::{self, Trust},
    },
    web::{self, Body, Request, Response},
};

pub(crate) const PATH: &str = "/mcp";

/// The checks that a request must pass before it reaches the node, which then applies its own.
#[derive(Clone, Copy)]
pub(crate) struct Guards {
    pub requires_token: bool,
}

pub(crate) fn handler(server: Server, guards: Guards) -> web::Handler {
    web::handler(move |request, _| respond(server.clone(), guards, request))
}

async fn respond(server: Server, guards: Guards, request: Request) -> Response {
    let trust = Trust {
        any_host: guards.requires_token,
        origins: &[],
    };
    if guard::verdict(request.headers(), request.uri(), &trust).is_err() {
        return refusal(
            StatusCode::FORBIDDEN,
            "requests from web pages are refused, and `Host` must be a loopback address unless \
             tokens are required"
                .into(),
        );
    }
    if request.uri().path() != PATH {
        return refusal(StatusCode::NOT_FOUND, format!("MCP is served at {PATH}"));
    }

    let server = match authenticate(server.client, guards, request.headers()).await {
        Ok(client) => Server {
            client,
            permissions: server.permissions,
        },
        Err((status, message)) => return refusal(status, message),
    };

    let config = StreamableHttpServerConfig::default()
        .disable_allowed_hosts()
        .with_legacy_session_mode(false)
        .with_json_response(true)
        .with_max_request_body_bytes(MAX_MESSAGE_BYTES);
    let service = StreamableHttpService::new(
        move || Ok(Service::from(server.clone())),
        Arc::new(NeverSessionManager::default()),
        config,
    );
    service.handle(request).await.map(Body::new)
}

/// The client with the caller's credentials, if the node accepts them.
async fn authenticate(
    client: Client,
    guards: Guards,
    headers: &HeaderMap,
) -> Result<Client, (StatusCode, String)> {
    let client = client.with_authorization(headers.get(header::AUTHORIZATION));
    match client.get_json::<Value>("/api/v1/session", &[]).await {
        Ok(session) if session["token"].is_string() || !guards.requires_token => Ok(client),
        Err(error) if error.kind() != Kind::Denied => {
            Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
        }
        _ => Err((
            StatusCode::UNAUTHORIZED,
            "a valid token is required; create one with `ipfs-kit auth create`, and send it as \
             `Authorization: Bearer TOKEN`"
                .into(),
        )),
    }
}

fn refusal(status: StatusCode, message: String) -> Response {
    let mut response = Response::builder()
        .status(status)
        .header(header::CONTENT_TYPE, "text/plain; charset=utf-8");
    if status == StatusCode::UNAUTHORIZED {
        response = response.header(header::WWW_AUTHENTICATE, "Bearer");
    }
    response
        .body(Body::from(message))
        .expect("the headers are constant")
}
