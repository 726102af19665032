//! Sans-IO: the errors that fail a whole job or a job request.

use ipfs_kit_base::{Cid, HasKind, Kind};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_datasets::RegistryError;
use ipfs_kit_ipfs::content::ContentError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The job's description, its input or a result is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The job would exceed its submitter's quota.
    #[error("{0}")]
    OverQuota(String),
    #[error(
        "task results were lost repeatedly before the cluster could copy them; run the job again"
    )]
    ResultsLost,
    #[error(transparent)]
    Content(#[from] ContentError),
    #[error(transparent)]
    Cluster(Box<ClusterError>),
    /// A stage could not run. `before` is the pinned result of the previous stage.
    #[error("{error}")]
    Stage { before: Box<Cid>, error: Box<Error> },
}

impl Error {
    pub(crate) fn unknown_job(id: &str) -> Self {
        let message = format!(
            "there is no job `{}`; run `ipfs-kit job ls` to see the jobs",
            id.escape_debug()
        );
        Error::refused(Kind::NotFound, message)
    }

    pub fn refused(kind: Kind, message: impl Into<String>) -> Self {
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
