//! Sans-IO: errors of the HTTP client.

use ipfs_kit_base::{HasKind, Kind};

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
        "no daemon answers at {address} ({reason}); start one with `ipfs-kit daemon`, or correct \
         `--api-url`"
    )]
    Unreachable {
        /// The API address.
        address: String,
        /// The system's error.
        reason: String,
    },
    /// The API address is invalid.
    #[error(transparent)]
    Address(#[from] ipfs_kit_config::ConfigError),
    /// No response, or no further data of it, within the time limit.
    #[error(
        "timed out after {seconds} s waiting for {what}; raise `--timeout` to wait longer, or run \
         `ipfs-kit doctor` to look for a cause"
    )]
    Timeout {
        /// The time limit, in seconds.
        seconds: f64,
        /// The awaited event.
        what: &'static str,
    },
    /// The connection broke during the request.
    #[error(
        "lost the connection to the daemon: {reason}; check that it is running, then try again"
    )]
    Broken {
        /// The system's error.
        reason: String,
    },
    /// The response cannot be parsed.
    #[error("unexpected response from the daemon: {reason}")]
    Malformed {
        /// The parse error.
        reason: String,
    },
    /// The received content could not be written.
    #[error(transparent)]
    Content(#[from] ipfs_kit_ipfs::content::ContentError),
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
    /// The token is empty, or has white space or characters that are not ASCII.
    #[error("invalid API token: expected one word, as printed by `ipfs-kit auth create`")]
    Token,
    /// The node's TLS certificate was not accepted.
    #[error(
        "cannot trust {address} ({reason}); use a host name that its certificate lists, and pass \
         a self-signed certificate or a private CA with `--api-ca-file`"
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
    /// Converts an error as a route would, so that its type stays private.
    pub fn refused(error: impl HasKind) -> Self {
        ClientError::Refused {
            kind: error.kind(),
            message: error.to_string(),
        }
    }

    /// An I/O error of a local file.
    pub fn file(path: &std::path::Path, error: &std::io::Error) -> Self {
        ClientError::File {
            path: path.display().to_string(),
            kind: HasKind::kind(error),
            reason: error.to_string(),
        }
    }
}
