//! A node's diagnostics: the health of its backends, the sources of content, and a benchmark.

mod backends;
mod benchmark;
mod sources;

use ipfs_kit_base::{HasKind, Kind};

pub use backends::Backend;
pub use benchmark::{Benchmark, BenchmarkOptions};
pub use sources::{ContentRoute, RouteStats, Source};

/// An error of any service that a diagnosis uses, or a refusal of its arguments.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct DiagnosisError {
    kind: Kind,
    message: String,
}

impl HasKind for DiagnosisError {
    fn kind(&self) -> Kind {
        self.kind
    }
}

fn failed(error: impl HasKind) -> DiagnosisError {
    DiagnosisError {
        kind: error.kind(),
        message: error.to_string(),
    }
}

fn invalid(message: impl Into<String>) -> DiagnosisError {
    DiagnosisError {
        kind: Kind::Invalid,
        message: message.into(),
    }
}
