//! Sans-IO: errors of the HTTP client.

use crate::base::{HasKind, Kind};

/// An error of a request to a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The node returned an error.
    #[error("{message}")]
    Refused {
        /// The error kind.
        kind: Kind,
        /// The node's message.
        message: String,
    },
    /// No daemon listens at the address.
    #[error(
        "no daemon answers at {address} ({reason}); start one with 'ipfs-kit daemon', or correct --api-url"
    )]
    Unreachable {
        /// The API address.
        address: String,
        /// The system's error.
        reason: String,
    },
    /// The API address is invalid.
    #[error(transparent)]
    Address(#[from] crate::config::ConfigError),
    /// No response, or no further data of it, within the time limit.
    #[error("no answer within {seconds} s while waiting for {what}; give it longer with --timeout")]
    Timeout {
        /// The time limit, in seconds.
        seconds: f64,
        /// The awaited event.
        what: &'static str,
    },
    /// The connection broke during the request.
    #[error(
        "the connection to the daemon broke: {reason}; see whether it still runs, then ask again"
    )]
    Broken {
        /// The system's error.
        reason: String,
    },
    /// The response cannot be parsed.
    #[error("the daemon at this address does not answer like ipfs-kit: {reason}")]
    Malformed {
        /// The parse error.
        reason: String,
    },
    /// The received content could not be written.
    #[error(transparent)]
    Content(#[from] crate::content::ContentError),
    /// A local file could not be read or written.
    #[error("{path}: {reason}")]
    File {
        /// The file.
        path: String,
        /// The error kind.
        kind: Kind,
        /// The system's error.
        reason: String,
    },
    /// The token is empty or has characters that no token has.
    #[error("an API token is one word, as 'ipfs-kit auth create' prints it")]
    Token,
    /// The node's TLS certificate was not accepted.
    #[error(
        "cannot trust {address} ({reason}); use a name that its certificate has, and name a self-signed certificate or \
         a private authority with --api-ca-file"
    )]
    Certificate {
        /// The API address.
        address: String,
        /// Why the certificate was rejected.
        reason: String,
    },
}

impl HasKind for ClientError {
    fn kind(&self) -> Kind {
        match self {
            ClientError::Refused { kind, .. } | ClientError::File { kind, .. } => *kind,
            ClientError::Unreachable { .. } | ClientError::Broken { .. } => Kind::Offline,
            ClientError::Content(error) => error.kind(),
            ClientError::Address(_) | ClientError::Token => Kind::Invalid,
            ClientError::Certificate { .. } => Kind::Denied,
            ClientError::Timeout { .. } => Kind::Timeout,
            ClientError::Malformed { .. } => Kind::Bug,
        }
    }
}

impl ClientError {
    /// An I/O error of a local file.
    pub fn file(path: &std::path::Path, error: &std::io::Error) -> Self {
        ClientError::File {
            path: path.display().to_string(),
            kind: HasKind::kind(error),
            reason: error.to_string(),
        }
    }
}
