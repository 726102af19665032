//! HTTP errors: Kubo's JSON format, with the error kind as an additional field.

use axum::{
    Json,
    http::{HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, Kind, PeerId, id_text::IdText};

use super::access::redact;

/// The header by which a refusal tells clients whether the daemon is older than they are.
pub(crate) const REVISION_HEADER: &str = "x-api-revision";
/// Each release that extends the API raises it, here and in the SDKs. Release 0.3.0 sends none.
pub(crate) const REVISION: u16 = 1;

/// A failed request.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct HttpError {
    /// The error kind, which decides the status.
    pub kind: Kind,
    /// The message for the user.
    pub message: String,
    /// Whether the request is malformed: an argument is missing or an option cannot be parsed.
    pub usage: bool,
}

/// The JSON body of an error response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ErrorBody {
    /// The message.
    #[serde(rename = "Message")]
    pub message: String,
    /// Kubo's error code: 0 for a failure, 1 for a client error.
    #[serde(rename = "Code")]
    pub code: u8,
    /// Always `error`.
    #[serde(rename = "Type")]
    pub kind_of_reply: String,
    /// `not_found`, `invalid`, `denied`, `conflict`, `busy`, `timeout`, `offline`, `corrupt` or
    /// `bug`; not in Kubo.
    #[schemars(with = "Option<String>")]
    #[serde(rename = "Kind", default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
}

impl HttpError {
    /// An error of the kind, with a message for the user.
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        HttpError {
            kind,
            message: message.into(),
            usage: false,
        }
    }

    /// An error of kind [`Kind::Invalid`].
    pub fn invalid(message: impl Into<String>) -> Self {
        HttpError::new(Kind::Invalid, message)
    }

    /// The error for an invalid peer ID. An overlong argument is not echoed.
    pub(super) fn no_peer_id(text: &str) -> Self {
        let limit = <PeerId as IdText>::MAX_TEXT_BYTES;
        if text.len() > limit {
            return HttpError::invalid(format!(
                "invalid peer ID of {} bytes: expected at most {limit}",
                text.len()
            ));
        }
        HttpError::invalid(format!("invalid peer ID `{text}`"))
    }

    /// The error of requests that a stopping daemon aborts.
    pub fn stopping() -> Self {
        HttpError::new(
            Kind::Offline,
            "the daemon is stopping and aborted the request; try again after it restarts",
        )
    }

    /// A malformed request.
    pub fn usage(message: impl Into<String>) -> Self {
        HttpError {
            usage: true,
            ..HttpError::invalid(message)
        }
    }

    /// Appends the words by which Kubo's clients recognise a timeout.
    pub(super) fn for_kubo(&self) -> HttpError {
        let suffix = if self.kind == Kind::Timeout {
            " (context deadline exceeded)"
        } else {
            ""
        };
        HttpError {
            message: format!("{}{suffix}", self.message),
            ..*self
        }
    }

    fn body(&self, code: u8) -> ErrorBody {
        ErrorBody {
            code,
            message: redact(&self.message),
            kind_of_reply: "error".into(),
            kind: Some(self.kind),
        }
    }

    /// The status. Kubo's clients know only 500 (failures), 400 (bad arguments) and 403 (forbidden
    /// requests).
    pub fn status(&self) -> StatusCode {
        match self.kind {
            Kind::Invalid => StatusCode::BAD_REQUEST,
            Kind::Denied => StatusCode::FORBIDDEN,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl<E: HasKind> From<E> for HttpError {
    fn from(error: E) -> Self {
        HttpError::new(error.kind(), error.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let code = u8::from(self.kind == Kind::Invalid);
        let mut response = (self.status(), Json(self.body(code))).into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// Adapts responses under `/api/v0` to Kubo: status 400 is for malformed requests only, and other
/// invalid arguments give status 500. Empty responses get the JSON content type, because Kubo's
/// command line rejects responses without one.
pub(crate) async fn as_kubo(mut response: Response) -> Response {
    if !response.headers().contains_key(header::CONTENT_TYPE) {
        response.headers_mut().insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
    }

    match response.extensions().get::<HttpError>() {
        Some(error) if error.kind == Kind::Timeout => error.for_kubo().into_response(),
        Some(error) if error.kind == Kind::Invalid && !error.usage => (
            StatusCode::INTERNAL_SERVER_ERROR,
            axum::Extension(error.clone()),
            Json(error.body(0)),
        )
            .into_response(),
        _ => response,
    }
}

/// Gives an error under `/api/v2` the status of its kind.
pub(super) fn as_v2(mut response: Response) -> Response {
    let status = match response
        .extensions()
        .get::<HttpError>()
        .map(|error| error.kind)
    {
        Some(Kind::NotFound) => StatusCode::NOT_FOUND,
        Some(Kind::Conflict) => StatusCode::CONFLICT,
        Some(Kind::Busy) => StatusCode::TOO_MANY_REQUESTS,
        Some(Kind::Offline) => StatusCode::SERVICE_UNAVAILABLE,
        Some(Kind::Timeout) => StatusCode::GATEWAY_TIMEOUT,
        Some(Kind::Invalid | Kind::Denied | Kind::Corrupt | Kind::Bug) | None => return response,
    };

    if status == StatusCode::TOO_MANY_REQUESTS {
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    (status, response).into_response()
}

/// The response for an unknown path.
pub(crate) async fn no_such_route(uri: Uri) -> Response {
    let advice = super::rpc::commands::instead(uri.path())
        .map(|advice| format!("; {advice}"))
        .unwrap_or_default();
    let error = HttpError::new(
        Kind::NotFound,
        format!("404 - no such route {}{advice}", uri.path()),
    );
    (StatusCode::NOT_FOUND, Json(error.body(0))).into_response()
}

/// The response for a wrong method.
pub(crate) async fn wrong_method(uri: Uri) -> Response {
    let path = uri.path();
    let advice = if path.starts_with("/api/v0/") {
        format!("use POST for {path}")
    } else {
        format!("see /docs for the methods of {path}")
    };

    let error = HttpError::invalid(format!("405 - Method Not Allowed: {advice}"));
    (StatusCode::METHOD_NOT_ALLOWED, Json(error.body(1))).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_v2_tells_kinds_apart_by_status() {
        let kinds = [
            Kind::NotFound,
            Kind::Conflict,
            Kind::Busy,
            Kind::Offline,
            Kind::Timeout,
            Kind::Corrupt,
        ];
        let response = |kind| HttpError::new(kind, "why").into_response();

        assert_eq!(kinds.map(|kind| response(kind).status().as_u16()), [500; 6]);
        assert_eq!(
            kinds.map(|kind| as_v2(response(kind)).status().as_u16()),
            [404, 409, 429, 503, 504, 500]
        );
        assert_eq!(
            as_v2(response(Kind::Busy)).headers()[header::RETRY_AFTER],
            "1"
        );
    }
}
