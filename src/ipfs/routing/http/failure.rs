//! How an HTTP service fails, and what that does to its reputation.

use std::time::{Duration, UNIX_EPOCH};

use hyper::{StatusCode, header::RETRY_AFTER};

use ipfs_kit_base::time;
use ipfs_kit_web::{Response, WebError};

use crate::routing::{Observation, reputation::MAX_BACKOFF};

/// A failure of an HTTP service. A response that it lacks a block or a record is not a failure.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Transport(#[from] WebError),
    #[error("request timed out")]
    Timeout,
    #[error("server returned {status}")]
    Status {
        status: StatusCode,
        retry_after: Duration,
    },
    /// A parked domain or a captive portal.
    #[error("server returned a web page")]
    WebPage,
    #[error("the response is {0}")]
    Malformed(&'static str),
    #[error("the response does not match the CID")]
    WrongBytes,
}

impl From<tokio::time::error::Elapsed> for Failure {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Failure::Timeout
    }
}

impl Failure {
    pub(crate) const TRUNCATED: Failure = Failure::Malformed("truncated");
    pub(crate) const TOO_LONG: Failure = Failure::Malformed("too long");
    pub(crate) const NOT_A_BLOCK: Failure = Failure::Malformed("not a block");

    /// The failure for an unexpected status, with the response's `Retry-After` in seconds or as a
    /// date.
    pub(super) fn of_status(response: &Response) -> Failure {
        let header = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(|value| value.to_str().ok());
        let now = UNIX_EPOCH + Duration::from_millis(time::unix_ms());
        let until = |text| {
            httpdate::parse_http_date(text)
                .ok()?
                .duration_since(now)
                .ok()
        };
        let wait = header.and_then(|text| {
            text.parse()
                .map(Duration::from_secs)
                .ok()
                .or_else(|| until(text))
        });

        Failure::Status {
            status: response.status(),
            retry_after: wait.unwrap_or_default().min(MAX_BACKOFF),
        }
    }

    /// Whether the failure may come from a rate limiter. nginx's answers 503 by default.
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self, Failure::Status { status, .. } if matches!(status.as_u16(), 429 | 503))
    }

    /// Whether the service may still have other blocks: a gateway answers 502 for a CID without
    /// providers, or redirects to another gateway.
    pub(crate) fn concerns_one_block(&self) -> bool {
        let Failure::Status { status, .. } = self else {
            return false;
        };
        status.is_redirection() || *status == StatusCode::BAD_GATEWAY
    }

    /// The delay that the service requested with `Retry-After`; zero without one.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Failure::Status { retry_after, .. } => *retry_after,
            _ => Duration::ZERO,
        }
    }

    /// How the failure counts in the service's reputation.
    pub(crate) fn observation(&self) -> Observation {
        match self {
            Failure::Transport(_) | Failure::Status { .. } | Failure::WebPage => {
                Observation::DialFailed
            }
            Failure::Timeout => Observation::Timeout,
            Failure::Malformed(_) => Observation::HaveWithoutDelivery,
            Failure::WrongBytes => Observation::BadBytes,
        }
    }
}
