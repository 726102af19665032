//! MCP over HTTP, without sessions. Each request reaches the node with its own token, never with
//! this process's rights.

use std::sync::Arc;

use hyper::{HeaderMap, StatusCode, header};
use rmcp::transport::streamable_http_server::{
    StreamableHttpServerConfig, StreamableHttpService, session::never::NeverSessionManager,
};
use serde_json::Value;

use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::guard::{self, Trust};
use ipfs_kit_web::{Body, LocalCallers, Remote, Request, Response};

use super::{MAX_MESSAGE_BYTES, Server, Service};

pub(crate) const PATH: &str = "/mcp";

/// The checks that a request must pass before it reaches the node, which then applies its own.
#[derive(Clone)]
pub(crate) struct Guards {
    pub requires_token: bool,
    /// The node sees only this process's account, so the caller's is checked here.
    pub local_callers: LocalCallers,
}

pub(crate) fn handler(server: Server, guards: Guards) -> ipfs_kit_web::Handler {
    ipfs_kit_web::handler(move |request, connection| {
        respond(server.clone(), guards.clone(), connection.remote, request)
    })
}

async fn respond(server: Server, guards: Guards, remote: Remote, request: Request) -> Response {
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

    let is_trusted = guards.local_callers.trusts(remote, request.headers()).await;
    let server = match authenticate(server.client, is_trusted, request.headers()).await {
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
    is_trusted: bool,
    headers: &HeaderMap,
) -> Result<Client, (StatusCode, String)> {
    let client = client.with_authorization(headers.get(header::AUTHORIZATION));
    match client.call(routes::SESSION.read_as::<Value>(), &[]).await {
        Ok(session) if session["token"].is_string() || is_trusted => Ok(client),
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
