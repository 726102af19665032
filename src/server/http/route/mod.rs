//! The route table: each route's method, path, scope and handler, with its parameters and schemas.
//!
//! The router, the OpenAPI document and the reference page are all made from [`table`]. A [`Route`]
//! cannot be built without a scope, and its schemas come from its handler's signature. The rows are
//! listed in `rpc/table.rs` and `rest/table.rs`.

mod endpoint;
mod params;
mod signature;

use std::sync::LazyLock;

use axum::{extract::Request, handler::Handler, http::Method, response::Response};
use futures::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use ipfs_kit_node::Node;

pub use super::access::Scope;
pub(super) use endpoint::{Dialect, guarded};
pub use params::{Param, ParamType};
pub(crate) use signature::Input;

use super::{rest, rpc};
use signature::Signature;

/// The body limit of requests that are not uploads.
pub const BODY_LIMIT_BYTES: usize = 256 * 1024;
/// The body limit under `/api/v0`, where arguments may be sent as a file.
const ARGS_BYTES: usize = 16 << 20;

/// A title, and the rows under it.
pub(crate) type Group = (&'static str, fn() -> Vec<Route>);

/// Makes the JSON schema of a type.
pub(crate) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// One type for all handlers: axum compiles some sixty functions for each type of handler.
pub(super) type BoxedHandler =
    Box<dyn Fn(Request, Node) -> BoxFuture<'static, Response> + Send + Sync>;

/// The body of a request.
#[derive(Clone, Copy)]
pub enum RequestBody {
    Json(SchemaOf),
    /// Files in a multipart form.
    Files,
    Bytes,
}

/// The body of a successful response.
#[derive(Clone, Copy)]
pub enum ReplyBody {
    Json(SchemaOf),
    /// One JSON value a line.
    Lines(SchemaOf),
    /// Server-sent events with JSON data.
    Events(SchemaOf),
    /// Bytes of this media type.
    Bytes(&'static str),
    WebSocket,
}

/// A row of the table.
pub struct Route {
    pub method: Method,
    /// The whole path. One under `/api/v2` is served under `/api/v1` too.
    pub path: &'static str,
    /// A token needs one of these, or `admin`.
    pub scopes: Vec<Scope>,
    pub summary: &'static str,
    /// Further sentences, in Markdown.
    pub notes: Vec<&'static str>,
    /// The title of the route's [`Group`].
    pub group: &'static str,
    pub params: Vec<Param>,
    pub body: Option<RequestBody>,
    /// The possible response bodies; none for an empty response.
    pub replies: Vec<ReplyBody>,
    pub is_endless: bool,
    pub is_liveness: bool,
    pub is_public: bool,
    pub is_audited: bool,
    pub has_secret_args: bool,
    /// `None` for an upload, which is streamed.
    pub body_limit: Option<usize>,
    handler: BoxedHandler,
}

/// All routes.
pub fn table() -> &'static [Route] {
    static TABLE: LazyLock<Vec<Route>> = LazyLock::new(|| {
        let groups = rest::GROUPS.iter().chain(rpc::GROUPS);
        groups
            .flat_map(|&(group, rows)| rows().into_iter().map(move |row| Route { group, ..row }))
            .collect()
    });
    &TABLE
}

impl Route {
    /// A route for GET and HEAD.
    pub fn get<H, T: 'static, A>(
        path: &'static str,
        scope: Scope,
        summary: &'static str,
        handler: H,
    ) -> Route
    where
        H: Handler<T, Node> + Signature<A>,
    {
        Route {
            method: Method::GET,
            ..Route::post(path, scope, summary, handler)
        }
    }

    /// A route for DELETE.
    pub fn delete<H, T: 'static, A>(
        path: &'static str,
        scope: Scope,
        summary: &'static str,
        handler: H,
    ) -> Route
    where
        H: Handler<T, Node> + Signature<A>,
    {
        Route {
            method: Method::DELETE,
            ..Route::post(path, scope, summary, handler)
        }
    }

    /// A route for POST.
    pub fn post<H, T: 'static, A>(
        path: &'static str,
        scope: Scope,
        summary: &'static str,
        handler: H,
    ) -> Route
    where
        H: Handler<T, Node> + Signature<A>,
    {
        let handler: BoxedHandler =
            Box::new(move |request, node| Box::pin(handler.clone().call(request, node)));
        Route::new(path, scope, summary, H::body(), H::reply(), handler)
    }

    fn new(
        path: &'static str,
        scope: Scope,
        summary: &'static str,
        body: Option<RequestBody>,
        reply: Option<ReplyBody>,
        handler: BoxedHandler,
    ) -> Route {
        Route {
            method: Method::POST,
            path,
            scopes: vec![scope],
            summary,
            notes: Vec::new(),
            group: "",
            params: Vec::new(),
            body,
            replies: Vec::from_iter(reply),
            is_endless: false,
            is_liveness: false,
            is_public: false,
            is_audited: scope != Scope::Read,
            has_secret_args: false,
            body_limit: Some(if Dialect::of(path) == Dialect::Kubo {
                ARGS_BYTES
            } else {
                BODY_LIMIT_BYTES
            }),
            handler,
        }
    }

    /// The paths at which the route is served, the newest API version last.
    pub fn paths(&self) -> impl Iterator<Item = String> {
        let v1 = self
            .path
            .strip_prefix("/api/v2/")
            .map(|rest| format!("/api/v1/{rest}"));
        v1.into_iter().chain([self.path.to_owned()])
    }

    pub(crate) fn is_websocket(&self) -> bool {
        matches!(self.replies[..], [ReplyBody::WebSocket])
    }

    /// The route's scopes as text, such as `read or tasks`.
    pub(crate) fn scope_text(&self) -> String {
        if self.is_public {
            return "none".into();
        }
        if self.scopes == Scope::ALL {
            return "any".into();
        }
        self.scopes
            .iter()
            .map(|scope| scope.as_str())
            .collect::<Vec<_>>()
            .join(" or ")
    }

    /// Admits tokens of another scope too.
    pub fn or(mut self, scope: Scope) -> Route {
        self.scopes.push(scope);
        self
    }

    /// Admits every valid token.
    pub(crate) fn any_scope(self) -> Route {
        Route {
            scopes: Scope::ALL.into(),
            ..self
        }
    }

    /// Admits every caller, without a token and from any web page. The handler must reveal and
    /// change nothing.
    pub fn public(self) -> Route {
        Route {
            is_public: true,
            scopes: Vec::new(),
            ..self
        }
    }

    /// Tells a caller without its scope that the node is alive, and nothing else.
    pub(crate) fn liveness(self) -> Route {
        Route {
            is_liveness: true,
            ..self
        }
    }

    /// Keeps a route that changes nothing and returns no secret out of the audit log.
    pub(crate) fn unaudited(self) -> Route {
        Route {
            is_audited: false,
            ..self
        }
    }

    /// Keeps all but the first `arg` out of the audit log.
    pub(crate) fn secret_args(self) -> Route {
        Route {
            has_secret_args: true,
            ..self
        }
    }

    /// Appends a sentence to the route's description.
    pub fn note(mut self, text: &'static str) -> Route {
        self.notes.push(text);
        self
    }

    /// Lifts the body limit, for a handler that streams the body. `api.max_body` still applies.
    pub fn upload(self) -> Route {
        Route {
            body_limit: None,
            ..self
        }
    }

    pub fn body_limit(self, bytes: usize) -> Route {
        Route {
            body_limit: Some(bytes),
            ..self
        }
    }

    /// Marks a stream that has no end.
    pub fn endless(self) -> Route {
        Route {
            is_endless: true,
            ..self
        }
    }
}

/// These declare the response body of a handler that returns a plain `Response`.
impl Route {
    pub fn json<T: JsonSchema>(self) -> Route {
        self.reply(ReplyBody::Json(SchemaGenerator::subschema_for::<T>))
    }

    pub fn lines<T: JsonSchema>(self) -> Route {
        self.reply(ReplyBody::Lines(SchemaGenerator::subschema_for::<T>))
    }

    pub fn events<T: JsonSchema>(self) -> Route {
        self.reply(ReplyBody::Events(SchemaGenerator::subschema_for::<T>))
            .endless()
    }

    pub fn bytes(self, media_type: &'static str) -> Route {
        self.reply(ReplyBody::Bytes(media_type))
    }

    pub fn websocket(self) -> Route {
        self.reply(ReplyBody::WebSocket).endless()
    }

    fn reply(mut self, body: ReplyBody) -> Route {
        self.replies.push(body);
        self
    }
}
