//! Where the value of a setting comes from.

use std::path::{Path, PathBuf};

use ipfs_kit_cluster::settings::members::MemberValues;

/// Source of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The default.
    Default,
    /// A file, with the line; for the file in which a member keeps its cluster's settings, the
    /// revision.
    File(PathBuf, usize),
    /// An environment variable.
    Variable(&'static str),
    /// A flag.
    Flag(&'static str),
}

impl Origin {
    /// Whether the cluster has set the value.
    pub(super) fn is_cluster(&self) -> bool {
        matches!(self, Origin::File(path, _) if path.ends_with(MemberValues::path(Path::new(""))))
    }
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File(_, revision) if self.is_cluster() => {
                write!(f, "cluster revision {revision}")
            }
            Origin::File(path, line) => write!(f, "{}:{line}", path.display()),
            Origin::Variable(name) => write!(f, "${name}"),
            Origin::Flag(name) => f.write_str(name),
        }
    }
}
