//! Error kinds: every error maps to one of nine, from which the CLI and the HTTP API derive their
//! responses.

/// Kind of an error; it determines the exit code and the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The requested item does not exist.
    NotFound,
    /// Invalid input; a retry will not help.
    Invalid,
    /// Permission denied.
    Denied,
    /// A conflict with the existing state.
    Conflict,
    /// A limit is reached; a retry may work later.
    Busy,
    /// Timed out.
    Timeout,
    /// The peer or the network is unreachable.
    Offline,
    /// Stored or received data is corrupt.
    Corrupt,
    /// A failure of this program or its machine.
    Bug,
}

/// An error that maps to a [`Kind`].
pub trait HasKind: std::error::Error {
    /// The kind of this error.
    fn kind(&self) -> Kind;
}

impl HasKind for super::block::BlockError {
    fn kind(&self) -> Kind {
        Kind::Invalid
    }
}

impl HasKind for super::cid::CidError {
    fn kind(&self) -> Kind {
        Kind::Invalid
    }
}

impl HasKind for std::io::Error {
    fn kind(&self) -> Kind {
        use std::io::ErrorKind as E;
        match std::io::Error::kind(self) {
            E::NotFound => Kind::NotFound,
            E::PermissionDenied | E::ReadOnlyFilesystem => Kind::Denied,
            E::AlreadyExists | E::AddrInUse => Kind::Conflict,
            E::StorageFull | E::QuotaExceeded | E::FileTooLarge => Kind::Busy,
            E::TimedOut => Kind::Timeout,
            E::ConnectionRefused
            | E::ConnectionReset
            | E::NotConnected
            | E::BrokenPipe
            | E::UnexpectedEof => Kind::Offline,
            E::InvalidData => Kind::Corrupt,
            E::InvalidInput => Kind::Invalid,
            _ => Kind::Bug,
        }
    }
}
