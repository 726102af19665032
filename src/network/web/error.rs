//! Errors of the HTTP transport.

use std::{
    error::Error,
    path::{Path, PathBuf},
};

use crate::base::{HasKind, Kind};

/// Why a certificate could not be used, or a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    /// A file with certificates or a key is unusable.
    #[error("cannot use {}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    /// No connection was made, so the request was not sent.
    #[error("cannot connect to {address}: {reason}")]
    Unreachable { address: String, reason: String },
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
            WebError::Unreachable { .. } | WebError::Broken { .. } => Kind::Offline,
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
