//! Sans-IO: errors in settings.

use std::path::PathBuf;

use ipfs_kit_base::{HasKind, Kind};

/// Why settings are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The text is neither HOST:PORT nor a multiaddress.
    #[error(
        "invalid address `{text}`: {reason}; expected HOST:PORT or a multiaddress \
         (/ip4/IP/tcp/PORT); the usual ports are 4001 for peers and 5001 for the API"
    )]
    Address {
        /// The input.
        text: String,
        /// Why it is invalid.
        reason: String,
    },
    /// The DHT namespace is not valid in a protocol name.
    #[error("invalid DHT namespace `{name}`: expected 1 to 64 letters, digits, '-', '_' or '.'")]
    Namespace {
        /// The input.
        name: String,
    },
    /// The text is not a duration.
    #[error("invalid duration `{text}`: expected a value such as 500ms, 10s, 2m or 24h")]
    Duration {
        /// The input.
        text: String,
    },
    /// An invalid entry in a settings file.
    #[error("{}:{line}:{column}: {reason}", file.display())]
    Place {
        /// The file.
        file: PathBuf,
        /// The line, from 1.
        line: usize,
        /// The column, from 1, in characters.
        column: usize,
        /// The reason, with the allowed values.
        reason: String,
    },
    /// An unreadable settings file.
    #[error("settings file {}: {reason}", file.display())]
    File {
        /// The file.
        file: PathBuf,
        /// The reason.
        reason: String,
    },
    /// An invalid environment variable.
    #[error("invalid environment variable {name}: {reason}")]
    Variable {
        /// The variable.
        name: &'static str,
        /// The reason, with the allowed values.
        reason: String,
    },
    /// An invalid value for `config set`.
    #[error("{reason}")]
    Setting {
        /// The reason, with the allowed values.
        reason: String,
    },
    /// Settings that are valid alone, but not together.
    #[error("conflicting settings: {reason}")]
    Together {
        /// The reason.
        reason: String,
    },
    /// No folder for the repo is known.
    #[error("failed to locate the repo: pass `--repo DIR`, or set IPFS_KIT_PATH or HOME")]
    NoRepo,
}

impl HasKind for ConfigError {
    fn kind(&self) -> Kind {
        Kind::Invalid
    }
}
