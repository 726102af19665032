//! Errors of starting the gateway, and of requests with their HTTP statuses.

use std::{io, net::SocketAddr, path::PathBuf, time::Duration};

use axum::http::StatusCode;

use ipfs_kit_base::{Cid, HasKind, Kind, dag::DagError, deny::Denied};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::{content::ContentError, names::NameError};
use ipfs_kit_web::WebError;

/// Why the gateway does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(
        "the gateway cannot listen on {address}: {source}; choose another address with \
         `--gateway 127.0.0.1:PORT` or `gateway.address`, or turn it off with `--gateway off`"
    )]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("failed to load `gateway.certificate`: {0}")]
    Tls(#[from] WebError),
    #[error("failed to write {}: {source}", path.display())]
    UrlFile { path: PathBuf, source: io::Error },
}

impl HasKind for StartError {
    fn kind(&self) -> Kind {
        match self {
            StartError::Listen { source, .. } | StartError::UrlFile { source, .. } => {
                HasKind::kind(source)
            }
            StartError::Tls(error) => error.kind(),
        }
    }
}

pub(super) type Result<T, E = GatewayError> = std::result::Result<T, E>;

/// Why a request fails. Any client may read the messages, so they name no files of the node.
#[derive(Debug, thiserror::Error)]
pub(super) enum GatewayError {
    #[error("{0}")]
    BadRequest(String),
    #[error("{1}")]
    Refused(StatusCode, String),
    #[error("invalid path \"{path}\": {reason}")]
    BadPath { path: String, reason: String },
    #[error("the gateway is read-only; use GET, HEAD or OPTIONS")]
    Method,
    #[error("this gateway does not serve the host `{0}`; it is not listed in `gateway.hosts`")]
    UnknownHost(String),
    #[error("this is an IPFS gateway; content is at /ipfs/CID and /ipns/NAME")]
    NoRoute,
    #[error("no DNSLink site at this host: {0}. Other content is at /ipfs/CID and /ipns/NAME")]
    NoSite(Box<NameError>),
    #[error("no entry named '{name}' in {parent}")]
    NoEntry { parent: String, name: String },
    #[error("{0} is not stored on this node; the network was not searched")]
    NotStored(Box<Cid>),
    #[error(
        "{0} is not among the pins of this gateway's cluster; a file in a pinned folder is at \
         /ipfs/FOLDER/NAME"
    )]
    NotPinned(Box<Cid>),
    #[error("failed to look up the cluster's pins")]
    Cluster(#[source] Option<Box<ClusterError>>),
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error("cannot convert {found} to {wanted}; use `?format=raw` to get the block")]
    NotAcceptable {
        found: &'static str,
        wanted: &'static str,
    },
    #[error("the path ends inside the block {0}; only whole blocks are served")]
    InsideBlock(Box<Cid>),
    #[error("the range is outside the {size} bytes of the content")]
    Range { size: u64 },
    #[error("could not parse _redirects: {0}")]
    Redirects(String),
    #[error("too many requests are in progress; try again later")]
    Busy,
    #[error("{what} timed out after {} s", limit.as_secs_f64())]
    Timeout { what: String, limit: Duration },
    #[error(transparent)]
    Name(Box<NameError>),
    #[error(transparent)]
    Dag(Box<DagError>),
    #[error(transparent)]
    Fetch(Box<ContentError>),
    #[error("failed to read the content; see the node's log for the cause")]
    Internal,
}

impl GatewayError {
    /// Logs an error whose details the client must not see.
    fn internal(error: &dyn std::error::Error) -> Self {
        warn!(%error, "the gateway failed to read content");
        Self::Internal
    }

    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::BadRequest(_) | Self::BadPath { .. } => StatusCode::BAD_REQUEST,
            Self::Refused(status, _) => *status,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::UnknownHost(_) => StatusCode::MISDIRECTED_REQUEST,
            Self::NoRoute
            | Self::NoSite(_)
            | Self::NoEntry { .. }
            | Self::NotStored(_)
            | Self::NotPinned(_) => StatusCode::NOT_FOUND,
            Self::Cluster(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Denied(denied) => {
                StatusCode::from_u16(denied.status()).unwrap_or(StatusCode::GONE)
            }
            Self::NotAcceptable { .. } => StatusCode::NOT_ACCEPTABLE,
            Self::InsideBlock(_) => StatusCode::NOT_IMPLEMENTED,
            Self::Range { .. } => StatusCode::RANGE_NOT_SATISFIABLE,
            Self::Redirects(_) | Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Busy => StatusCode::TOO_MANY_REQUESTS,
            Self::Timeout { .. } => StatusCode::GATEWAY_TIMEOUT,
            Self::Name(error) if error.kind() == Kind::Timeout => StatusCode::GATEWAY_TIMEOUT,
            // The names form a cycle, or their chain is too long.
            Self::Name(error) if error.kind() == Kind::Invalid => StatusCode::BAD_REQUEST,
            Self::Name(_) => StatusCode::BAD_GATEWAY,
            Self::Dag(_) => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Fetch(error) => match error.kind() {
                Kind::NotFound | Kind::Timeout => StatusCode::GATEWAY_TIMEOUT,
                Kind::Busy => StatusCode::TOO_MANY_REQUESTS,
                Kind::Denied => StatusCode::GONE,
                Kind::Offline => StatusCode::SERVICE_UNAVAILABLE,
                _ => StatusCode::BAD_GATEWAY,
            },
        }
    }
}

impl From<ClusterError> for GatewayError {
    fn from(error: ClusterError) -> Self {
        Self::Cluster(Some(Box::new(error)))
    }
}

impl From<DagError> for GatewayError {
    fn from(error: DagError) -> Self {
        Self::Dag(Box::new(error))
    }
}

impl From<NameError> for GatewayError {
    fn from(error: NameError) -> Self {
        if matches!(error, NameError::Store(_)) {
            Self::internal(&error)
        } else {
            Self::Name(Box::new(error))
        }
    }
}

impl From<ContentError> for GatewayError {
    fn from(error: ContentError) -> Self {
        match error {
            ContentError::NotFoundOffline { cid } => Self::NotStored(cid),
            ContentError::Dag(error) => error.into(),
            ContentError::Fetch(_) if error.kind() != Kind::Bug => Self::Fetch(Box::new(error)),
            _ => Self::internal(&error),
        }
    }
}
