//! Errors of the HTTP transport.

use std::{
    error::Error,
    io,
    path::{Path, PathBuf},
};

use tokio_rustls::rustls;

use ipfs_kit_base::{HasKind, Kind};

/// Why a certificate could not be used, or a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    /// A file with certificates or a key is unusable.
    #[error("cannot use {}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    /// No connection was made, so the request was not sent.
    #[error("cannot connect to {address}: {reason}")]
    Unreachable { address: String, reason: String },
    /// The server's certificate was not accepted, so the request was not sent.
    #[error("cannot connect to {address}: {reason}")]
    Untrusted { address: String, reason: String },
    /// The connection failed during the request.
    #[error("the connection broke: {reason}")]
    Broken { reason: String },
}

impl WebError {
    pub(super) fn file(path: &Path, reason: impl ToString) -> Self {
        WebError::File {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

impl HasKind for WebError {
    fn kind(&self) -> Kind {
        match self {
            WebError::File { .. } => Kind::Invalid,
            WebError::Unreachable { .. } | WebError::Untrusted { .. } | WebError::Broken { .. } => {
                Kind::Offline
            }
        }
    }
}

/// The message of the innermost error; hyper's outer ones only name a phase.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    std::iter::successors(Some(error), |&error| error.source())
        .last()
        .unwrap_or(error)
        .to_string()
}

/// Whether TLS has rejected the other side's certificate.
pub(super) fn is_untrusted(error: &(dyn Error + 'static)) -> bool {
    // The source of an I/O error is not the error that it wraps.
    let causes = std::iter::successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref().map(|inner| inner as &dyn Error),
            None => error.source(),
        }
    });
    causes
        .filter_map(|cause| cause.downcast_ref())
        .any(|cause| matches!(cause, rustls::Error::InvalidCertificate(_)))
}
