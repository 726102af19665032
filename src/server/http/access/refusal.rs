//! Sans-IO: why a request is refused, and the response. The statuses are the same under every
//! prefix.

use std::num::NonZeroU32;

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};

use ipfs_kit_base::Kind;
use ipfs_kit_config::value::size;

use crate::http::HttpError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("{0}")]
    WebPage(&'static str),
    #[error(
        "this API needs a token; create one on the node with `ipfs-kit auth create`, and set \
         IPFS_KIT_API_TOKEN or send `Authorization: Bearer TOKEN`"
    )]
    NoToken,
    #[error(
        "this API needs a token from other accounts and through proxies; have the daemon's user \
         run `ipfs-kit auth create NAME --scope read,write`, and set IPFS_KIT_API_TOKEN or send \
         `Authorization: Bearer TOKEN`"
    )]
    OtherAccount,
    #[error("the token is wrong, revoked or expired; see `ipfs-kit auth ls` on the node")]
    InvalidToken,
    #[error(
        "failed to verify the token: this node does not know it and cannot reach the leader; try \
         again, or use one of this node's own tokens"
    )]
    Unverified,
    #[error(
        "failed to verify the token: this node has not joined its cluster; see the node's log, and \
         try again"
    )]
    NotJoined,
    #[error("{path} needs the scope {needed}, which the token '{token}' lacks")]
    Scope {
        path: &'static str,
        needed: String,
        token: String,
    },
    #[error("this token's rate limit of {0} per second is exceeded; try again in a second")]
    Rate(NonZeroU32),
    #[error("the request body is over the limit of {}; see the setting `api.max_body`", size(*.0))]
    TooLarge(u64),
    #[error(
        "{0} needs the scope admin here: this node checks uploads, and cannot check what that \
         would keep; upload whole files with `ipfs-kit add`"
    )]
    Unchecked(&'static str),
    #[error(
        "incremental uploads need the scope admin here: this node checks uploads; send whole files \
         to /api/v0/add"
    )]
    IncrementalUpload,
}

impl Refusal {
    pub(crate) fn status_and_kind(&self) -> (StatusCode, Kind) {
        match self {
            Refusal::WebPage(_) | Refusal::Scope { .. } | Refusal::Unchecked(_) => {
                (StatusCode::FORBIDDEN, Kind::Denied)
            }
            // On this kind, the clients of every release fall back to a plain add.
            Refusal::IncrementalUpload => (StatusCode::NOT_FOUND, Kind::NotFound),
            Refusal::NoToken | Refusal::OtherAccount | Refusal::InvalidToken => {
                (StatusCode::UNAUTHORIZED, Kind::Denied)
            }
            Refusal::Unverified | Refusal::NotJoined => {
                (StatusCode::SERVICE_UNAVAILABLE, Kind::Offline)
            }
            Refusal::Rate(_) => (StatusCode::TOO_MANY_REQUESTS, Kind::Busy),
            Refusal::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, Kind::Invalid),
        }
    }

    pub(super) fn error(&self) -> HttpError {
        let (status, kind) = self.status_and_kind();
        HttpError::new(
            kind,
            format!(
                "{} - {}: {self}",
                status.as_u16(),
                status.canonical_reason().unwrap_or_default()
            ),
        )
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = (self.status_and_kind().0, self.error()).into_response();

        let headers = response.headers_mut();
        match self {
            Refusal::NoToken | Refusal::OtherAccount | Refusal::InvalidToken => {
                // Basic makes a browser ask for the token.
                for challenge in [r#"Bearer realm="ipfs-kit""#, r#"Basic realm="ipfs-kit""#] {
                    headers.append(
                        header::WWW_AUTHENTICATE,
                        HeaderValue::from_static(challenge),
                    );
                }
            }
            Refusal::Rate(_) | Refusal::Unverified | Refusal::NotJoined => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        response
    }
}
