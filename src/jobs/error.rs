//! Sans-IO: why a job as a whole fails, or a call about one.

use crate::{
    base::{Cid, HasKind, Kind},
    cluster::ClusterError,
    content::ContentError,
    registry::RegistryError,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Its description, its input or a result cannot be used.
    #[error("{0}")]
    Invalid(String),
    /// It would keep more than its submitter may.
    #[error("{0}")]
    OverQuota(String),
    #[error(
        "results of its tasks were lost several times before the cluster had copied them; run the job again"
    )]
    ResultsLost,
    #[error(transparent)]
    Content(#[from] ContentError),
    #[error(transparent)]
    Cluster(Box<ClusterError>),
    /// A stage cannot run, and the results of the one `before` are pinned.
    #[error("{error}")]
    Stage { before: Box<Cid>, error: Box<Error> },
}

impl Error {
    pub(crate) fn refused(kind: Kind, message: impl Into<String>) -> Self {
        ClusterError::Refused {
            kind,
            message: message.into(),
        }
        .into()
    }
}

impl From<ClusterError> for Error {
    fn from(error: ClusterError) -> Self {
        Error::Cluster(Box::new(error))
    }
}

impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Self {
        Error::refused(error.kind(), error.to_string())
    }
}

impl HasKind for Error {
    fn kind(&self) -> Kind {
        match self {
            Error::Invalid(_) => Kind::Invalid,
            Error::OverQuota(_) => Kind::Denied,
            Error::ResultsLost => Kind::NotFound,
            Error::Content(error) => error.kind(),
            Error::Cluster(error) => error.kind(),
            Error::Stage { error, .. } => error.kind(),
        }
    }
}
