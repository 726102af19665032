//! Errors of task attempts.

use ipfs_kit_base::{HasKind, Kind, PeerId};
use ipfs_kit_cluster::model::handlers;
use ipfs_kit_ipfs::content::ContentError;

/// An error of a task attempt. Its text is reported to the task's submitter.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkError {
    /// No handler is registered for the kind.
    #[error("this worker has no handler for tasks of kind `{kind}`; available kinds: {known}")]
    UnknownKind {
        /// The kind.
        kind: String,
        /// The registered kinds.
        known: String,
    },
    /// The task has no input, and its kind needs one.
    #[error("tasks of kind `{kind}` need the CID of an input")]
    NoInput {
        /// The kind.
        kind: String,
    },
    /// The attempt was cancelled.
    #[error("the attempt was stopped")]
    Stopped,
    /// Reading the input or adding the output failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The handler failed.
    #[error("{message}")]
    Failed {
        /// The handler's message.
        message: String,
        /// Whether another attempt may succeed.
        retryable: bool,
    },
    /// This worker cannot start the handler. After five such failures in a row it suspends the
    /// kind.
    #[error("{message}")]
    NotStarted {
        /// The reason.
        message: String,
    },
    /// The program crashed, probably on this input. A cluster tries it once more.
    #[error("{message}")]
    Crashed {
        /// How the program ended.
        message: String,
    },
    /// This worker could not run this particular task, and another attempt may succeed.
    #[error("{message}")]
    Unsuited {
        /// The reason.
        message: String,
    },
    /// The worker's operator has not allowed programs of the task's author.
    #[error("{}", handlers::not_allowed(*author))]
    NotAllowed {
        /// The author.
        author: PeerId,
    },
}

impl WorkError {
    /// A permanent failure of a handler: another attempt would fail too.
    pub fn failed(message: impl Into<String>) -> Self {
        WorkError::Failed {
            message: message.into(),
            retryable: false,
        }
    }

    /// Whether another attempt, maybe on another worker, may succeed.
    pub fn retryable(&self) -> bool {
        match self {
            WorkError::UnknownKind { .. }
            | WorkError::Stopped
            | WorkError::NotStarted { .. }
            | WorkError::Unsuited { .. } => true,
            WorkError::NoInput { .. }
            | WorkError::Crashed { .. }
            | WorkError::NotAllowed { .. } => false,
            // An invalid DAG fails on every worker; a disk error does not.
            WorkError::Content(ContentError::Dag(_)) => false,
            WorkError::Content(error) => error.kind() != Kind::Invalid,
            WorkError::Failed { retryable, .. } => *retryable,
        }
    }
}

impl HasKind for WorkError {
    fn kind(&self) -> Kind {
        match self {
            WorkError::UnknownKind { .. } | WorkError::NoInput { .. } => Kind::Invalid,
            WorkError::Stopped => Kind::Busy,
            WorkError::Content(error) => error.kind(),
            WorkError::NotAllowed { .. } => Kind::Denied,
            WorkError::Failed { .. }
            | WorkError::NotStarted { .. }
            | WorkError::Crashed { .. }
            | WorkError::Unsuited { .. } => Kind::Bug,
        }
    }
}
