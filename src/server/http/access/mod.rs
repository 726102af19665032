//! Decides which requests reach their handlers: browser guards, tokens, scopes, rate and body
//! limits, the checks of uploads, the audit log.
//!
//! Invariants: only [`LocalCallers`] need no token, and none over TCP where tokens are required; a
//! request ends with its token; no secret is stored or logged.
//! Start reading at [`Access::serve`].

mod audit;
mod bodies;
mod cluster_tokens;
mod credentials;
mod messages;
pub mod owner;
mod rate;
mod refusal;
mod scope;
mod token_file;
mod tokens;
mod upload_checks;
mod work;

use std::{convert::Infallible, num::NonZeroU32, sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{FromRequestParts, Request},
    http::{HeaderMap, HeaderName, Method, StatusCode, Version, header, request::Parts},
    response::{IntoResponse, Response},
};
use serde_json::json;
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

use ipfs_kit_config::AccessOptions;
use ipfs_kit_node::Node;
use ipfs_kit_web::{Connection, LocalCallers, Remote};

pub(crate) use audit::FormArgs;
pub use credentials::{is_secret, redact};
pub(crate) use messages::MessageRules;
pub use scope::Scope;
pub use token_file::read_token;
pub use tokens::{Grant, TokenError};
pub use tokens::{Tokens, new_secret};
pub(crate) use upload_checks::ScannerFault;
pub use upload_checks::UploadChecks;
pub use work::Work;

use super::{
    guard::{self, Trust},
    reply,
    route::{Dialect, Input, RequestBody, Route},
};
use audit::AuditLog;
use bodies::BodyMeter;
use cluster_tokens::ClusterTokens;
use refusal::Refusal;
use tokens::{Origin, Token};
use upload_checks::Checker;

/// How long a browser may cache the reply to a preflight request.
const PREFLIGHT_TTL: Duration = Duration::from_secs(600);
/// The path prefix of the routes that manage tokens.
const AUTH_ROUTES: &str = "/api/v2/auth/";

/// The sender of a request: a token, or a local caller that needs none.
#[derive(Clone, Default)]
pub struct Caller(Option<Arc<Token>>);

impl Caller {
    /// The caller's token; `None` for a local caller.
    pub fn grant(&self) -> Option<&Grant> {
        self.0.as_ref().map(|token| &token.grant)
    }

    /// The name of the caller's token.
    pub fn name(&self) -> Option<&str> {
        self.grant().map(|grant| grant.name.as_str())
    }

    /// Whether the caller's token is stored on this node alone, so that another member may have one
    /// of the same name.
    pub(crate) fn is_of_this_node(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|token| token.origin == Origin::Node)
    }

    /// Whether the caller may use the routes of `scope`.
    pub fn has(&self, scope: Scope) -> bool {
        self.0.as_ref().is_none_or(|token| token.has_any(&[scope]))
    }

    /// Resolves when the caller's token is revoked or expires. Only work that outlives the response
    /// has to watch this.
    pub async fn revoked(&self) {
        match &self.0 {
            Some(token) => token.ended().await,
            None => std::future::pending().await,
        }
    }
}

impl Input for Caller {}

impl FromRequestParts<Node> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &Node) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or_default())
    }
}

impl Input for Tokens {}

impl FromRequestParts<Node> for Tokens {
    type Rejection = Infallible;

    async fn from_request_parts(_: &mut Parts, node: &Node) -> Result<Self, Infallible> {
        Ok(Tokens::of(node.repo().dir()))
    }
}

/// The cluster's tokens, for the routes that manage tokens. Only a daemon has them.
pub(crate) struct MaybeClusterTokens(pub Option<Arc<ClusterTokens>>);

impl Input for MaybeClusterTokens {}

impl FromRequestParts<Node> for MaybeClusterTokens {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &Node) -> Result<Self, Infallible> {
        Ok(MaybeClusterTokens(parts.extensions.get().cloned()))
    }
}

/// The access rules of one API.
pub struct Access {
    options: AccessOptions,
    local_callers: LocalCallers,
    tokens: Tokens,
    cluster_tokens: Option<Arc<ClusterTokens>>,
    checker: Option<Arc<Checker>>,
    audit: Arc<AuditLog>,
    /// Only routes whose paths begin with this are audited.
    audited_prefix: &'static str,
}

impl Access {
    /// The rules of a daemon.
    pub fn open(node: &Node, options: AccessOptions) -> Result<Access, TokenError> {
        let access = Access::new(node, options, "/");
        access.tokens.check()?;

        let first = access
            .options
            .first_token_file
            .as_deref()
            .map(token_file::read_first)
            .transpose()?;
        let follow = |cluster| {
            ClusterTokens::start(cluster, first, access.options.requires_token, node.tasks())
        };
        let cluster_tokens = node
            .online()
            .ok()
            .map(|online| follow(online.cluster.clone()));

        Ok(Access {
            cluster_tokens,
            ..access
        })
    }

    /// The rules inside the program that has opened the repo. Only changes of tokens are audited.
    pub fn embedded(node: &Node, requires_token: bool) -> Access {
        Access::new(
            node,
            AccessOptions {
                requires_token,
                ..AccessOptions::default()
            },
            AUTH_ROUTES,
        )
    }

    fn new(node: &Node, options: AccessOptions, audited_prefix: &'static str) -> Access {
        let repo = node.repo().dir();
        let audit = AuditLog::new(repo, node.tasks().clone());
        Access {
            checker: Checker::new(node, &options),
            local_callers: LocalCallers::new(repo, !options.requires_token),
            options,
            tokens: Tokens::of(repo),
            cluster_tokens: None,
            audit,
            audited_prefix,
        }
    }

    /// Whether tokens are required and there is none.
    pub(crate) fn admits_no_one(&self) -> bool {
        self.options.requires_token
            && !self.tokens.any_is_valid()
            && !self
                .cluster_tokens
                .as_ref()
                .is_some_and(|tokens| tokens.may_exist())
    }

    /// The callers that need no token.
    pub fn local_callers(&self) -> LocalCallers {
        self.local_callers.clone()
    }

    pub(crate) fn scanner_fault(&self) -> ScannerFault {
        let fault = self.checker.as_deref().map(Checker::scanner_fault);
        fault.unwrap_or_default()
    }

    /// Calls `handler` if the request may use `route`.
    pub async fn serve<F: Future<Output = Response>>(
        &self,
        route: &'static Route,
        mut request: Request,
        handler: impl FnOnce(Request) -> F,
    ) -> Response {
        if route.is_public {
            return handler(request).await;
        }

        if let Err(why) = self.guard(route, &request) {
            // Other machines must not be able to fill the log.
            if !self.options.requires_token {
                warn!(why, path = route.path, "request refused");
            }
            return Refusal::WebPage(why).into_response();
        }

        if let Some(tokens) = &self.cluster_tokens
            && route.path.starts_with(AUTH_ROUTES)
        {
            request.extensions_mut().insert(tokens.clone());
        }
        if route.path.ends_with("/doctor") {
            request.extensions_mut().insert(self.scanner_fault());
        }

        if route.is_websocket() {
            credentials::take_from_protocols(request.headers_mut());
        }
        let caller = self.authenticate(request.headers(), remote(&request)).await;
        if route.is_audited && caller.is_ok() {
            self.audit.catch_up().await;
        }

        match caller.and_then(|caller| self.authorize(caller, route, &mut request)) {
            Ok(caller) => self.serve_audited(route, caller, request, handler).await,
            Err(_) if route.is_liveness => Json(json!({"status": "ok"})).into_response(),
            Err(refusal) => refusal.into_response(),
        }
    }

    /// Checks that a request to a private node's gateway has a token with the scope `read`.
    pub async fn check_reader(&self, headers: &HeaderMap) -> Result<(), (StatusCode, String)> {
        let checking = async {
            let Caller(token) = self.authenticate(headers, None).await?;
            let token = token.ok_or(Refusal::InvalidToken)?;
            check_rate(&token, self.options.rate_limit)?;
            if !token.has_any(&[Scope::Read]) {
                return Err(Refusal::Scope {
                    path: "the gateway",
                    needed: "read".into(),
                    token: token.grant.name.clone(),
                });
            }
            Ok(())
        };

        checking
            .await
            .map_err(|refusal| (refusal.status_and_kind().0, refusal.to_string()))
    }

    fn guard(&self, route: &Route, request: &Request) -> Result<(), &'static str> {
        // DNS rebinding is harmless if tokens are required, as the page has none, and no page can
        // reach a Unix socket.
        let any_host =
            self.options.requires_token || matches!(remote(request), Some(Remote::Unix { .. }));
        guard::verdict(
            request.headers(),
            request.uri(),
            &Trust {
                any_host,
                origins: &self.options.origins,
            },
        )?;

        if route.method == Method::GET && Dialect::of(route.path) == Dialect::Kubo {
            guard::refuse_browsers(request.headers())?;
        }
        Ok(())
    }

    /// Identifies the caller. A token is honoured even where none is required, so that it never has
    /// more rights than its scopes.
    async fn authenticate(
        &self,
        headers: &HeaderMap,
        from: Option<Remote>,
    ) -> Result<Caller, Refusal> {
        let header = headers.get(header::AUTHORIZATION);
        if let Some(hash) = header.and_then(|header| credentials::presented(header.as_bytes())) {
            let token = match self.tokens.find(&hash) {
                Some(token) => token,
                None => {
                    self.cluster_tokens
                        .as_ref()
                        .ok_or(Refusal::InvalidToken)?
                        .find(&hash)
                        .await?
                }
            };
            return if token.is_valid() {
                Ok(Caller(Some(token)))
            } else {
                Err(Refusal::InvalidToken)
            };
        }

        let is_trusted = match from {
            Some(remote) => self.local_callers.trusts(remote, headers).await,
            // The request comes from this process.
            None => !self.options.requires_token,
        };
        match header {
            _ if is_trusted => Ok(Caller(None)),
            Some(_) => Err(Refusal::InvalidToken),
            None if self.options.requires_token => Err(Refusal::NoToken),
            None => Err(Refusal::OtherAccount),
        }
    }

    /// Checks the caller's rate limit and rights. A missing right is audited.
    fn authorize(
        &self,
        caller: Caller,
        route: &'static Route,
        request: &mut Request,
    ) -> Result<Caller, Refusal> {
        let Some(token) = &caller.0 else {
            return Ok(caller);
        };

        check_rate(token, self.options.rate_limit)?;
        let Err(refusal) = self.check_rights(token, route, request) else {
            return Ok(caller);
        };

        if route.is_audited {
            self.audit
                .begin(route, &caller, request)
                .end(refusal.status_and_kind().0);
        }
        Err(refusal)
    }

    fn check_rights(
        &self,
        token: &Token,
        route: &Route,
        request: &mut Request,
    ) -> Result<(), Refusal> {
        if !token.has_any(&route.scopes) {
            return Err(Refusal::Scope {
                path: route.path,
                needed: route.scope_text(),
                token: token.grant.name.clone(),
            });
        }

        match &self.checker {
            Some(checker) if !token.has_any(&[Scope::Admin]) => checker.admit(route, request),
            _ => Ok(()),
        }
    }

    /// Runs the handler of an authorised request under the body limit, and audits it.
    async fn serve_audited<F: Future<Output = Response>>(
        &self,
        route: &'static Route,
        caller: Caller,
        mut request: Request,
        handler: impl FnOnce(Request) -> F,
    ) -> Response {
        let has_log = route.path.starts_with(self.audited_prefix);
        if route.is_websocket() {
            let rules = MessageRules {
                caller: caller.clone(),
                rate_limit: self.options.rate_limit,
                is_first: true,
                log: has_log.then(|| self.audit.of_messages(route, remote(&request))),
            };
            request.extensions_mut().insert(rules);
        }

        let is_audited = route.is_audited && has_log;
        let meter = BodyMeter::attach(&mut request, self.options.max_body);
        if let (Some(token), Some(RequestBody::Files)) = (&caller.0, route.body) {
            bodies::upload_until_revoked(&mut request, token.clone());
        }

        let entry = if is_audited {
            Some(self.audit.begin(route, &caller, &mut request))
        } else {
            None
        };
        let response = match meter {
            Ok(meter) => {
                let response = run_as(caller, request, handler).await;
                match meter.map(|meter| meter.check()) {
                    Some(Err(refusal)) => refusal.into_response(),
                    _ => response,
                }
            }
            Err(refusal) => refusal.into_response(),
        };

        if let Some(entry) = entry {
            entry.end(response.status());
            if route.scopes == [Scope::Admin] {
                self.audit.flush().await;
            }
        }
        response
    }

    /// The CORS layer for a request from a listed origin. It allows no ambient credentials: a page
    /// sends its token.
    pub(crate) fn cors(&self, headers: &HeaderMap) -> Option<CorsLayer> {
        let exposed = [
            "x-stream-output",
            "x-chunked-output",
            "x-content-length",
            "retry-after",
            super::error::REVISION_HEADER,
        ];
        guard::has_listed_origin(headers, &self.options.origins).then(|| {
            CorsLayer::new()
                .allow_origin(AllowOrigin::mirror_request())
                .allow_methods([Method::GET, Method::POST, Method::DELETE])
                .allow_headers(AllowHeaders::mirror_request())
                .allow_private_network(true)
                .expose_headers(exposed.map(HeaderName::from_static))
                .max_age(PREFLIGHT_TTL)
        })
    }
}

fn check_rate(token: &Token, default: Option<NonZeroU32>) -> Result<(), Refusal> {
    match token.grant.rate_limit.or(default) {
        Some(rate) if !token.admit(rate) => Err(Refusal::Rate(rate)),
        _ => Ok(()),
    }
}

/// Runs `handler` and its streamed response for as long as the caller's token is valid.
async fn run_as<F: Future<Output = Response>>(
    caller: Caller,
    mut request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    let Some(token) = caller.0.clone() else {
        return handler(request).await;
    };

    let trailers =
        request.version() >= Version::HTTP_11 && reply::takes_trailers(request.headers());
    request.extensions_mut().insert(caller);

    let response = tokio::select! {
        biased;
        response = handler(request) => response,
        () = token.ended() => return Refusal::InvalidToken.into_response(),
    };
    bodies::until_revoked(response, token, trailers)
}

fn remote(request: &Request) -> Option<Remote> {
    request
        .extensions()
        .get::<Connection>()
        .map(|connection| connection.remote)
}

/// Reads `data` as an `Authorization` header, a file of tokens and the address of an API.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = (
        credentials::presented(data),
        tokens::decode(data),
        ipfs_kit_config::address::api_target(&text),
    );
    let secret = credentials::secret([7; 24]);
    assert!(!redact(&format!("{text}{secret}{text}")).contains(&secret));
}
