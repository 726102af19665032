//! How an HTTP service fails, and what that does to its reputation.

use std::time::{Duration, UNIX_EPOCH};

use hyper::{StatusCode, header::RETRY_AFTER};

use crate::{
    base::time,
    routing::{Observation, reputation::MAX_BACKOFF},
    web::{Response, WebError},
};

/// A failure of a service, unlike its answer that it does not have a block or record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Transport(#[from] WebError),
    #[error("it does not answer")]
    Silent,
    #[error("it answers {status}")]
    Status {
        status: StatusCode,
        retry_after: Duration,
    },
    /// A parked domain or a captive portal.
    #[error("it answers with a web page")]
    WebPage,
    #[error("its answer is {0}")]
    Malformed(&'static str),
    #[error("it sent bytes that do not match the CID")]
    WrongBytes,
}

impl From<tokio::time::error::Elapsed> for Failure {
    fn from(_: tokio::time::error::Elapsed) -> Self {
        Failure::Silent
    }
}

impl Failure {
    pub(crate) const CUT_OFF: Failure = Failure::Malformed("cut off");
    pub(crate) const TOO_LONG: Failure = Failure::Malformed("too long");
    pub(crate) const NO_BLOCK: Failure = Failure::Malformed("no block");

    pub(super) fn of_status(response: &Response) -> Failure {
        let stated = response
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
        let wait = stated.and_then(|text| {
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

    /// Whether it may come from a rate limit. That of nginx answers 503 by default.
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self, Failure::Status { status, .. } if matches!(status.as_u16(), 429 | 503))
    }

    /// Whether other blocks may be there: a gateway answers 502 for a CID without providers, or
    /// redirects to another.
    pub(crate) fn concerns_one_block(&self) -> bool {
        matches!(self, Failure::Status { status, .. } if status.is_redirection() || *status == StatusCode::BAD_GATEWAY)
    }

    /// How long the service has asked to be left alone.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Failure::Status { retry_after, .. } => *retry_after,
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn observation(&self) -> Observation {
        match self {
            Failure::Transport(_) | Failure::Status { .. } | Failure::WebPage => {
                Observation::DialFailed
            }
            Failure::Silent => Observation::Timeout,
            Failure::Malformed(_) => Observation::HaveWithoutDelivery,
            Failure::WrongBytes => Observation::BadBytes,
        }
    }
}
