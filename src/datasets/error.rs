//! Sans-IO: errors of datasets and models.

use ipfs_kit_base::{CidError, HasKind, Kind};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::content::ContentError;
use ipfs_kit_metadata::MetadataError;
use ipfs_kit_store::StoreError;

use super::Collection;

#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    #[error(
        "{name}@{number} is ambiguous: several nodes assigned that number. Push again, or put one \
         of these ids after the `@`: {ids}"
    )]
    Ambiguous {
        name: String,
        number: u32,
        ids: String,
    },
    #[error("a leecher can only read datasets and models; change them on a master or a worker")]
    Leecher,
    #[error(
        "this repo is a member of a cluster, which it reaches only through its daemon; start \
         `ipfs-kit daemon`"
    )]
    NoDaemon,
    #[error("{name}@{number} has the alias '{alias}'; move the alias first, or pass `--force`")]
    HasAlias {
        name: String,
        number: u32,
        alias: String,
    },
    #[error(
        "nothing was changed: the alias '{alias}' is not where you expected it, but {}; see \
         `ipfs-kit {collection} log {name}`",
        .number.map_or("removed".into(), |number| format!("on {name}@{number}"))
    )]
    AliasHasMoved {
        collection: Collection,
        name: String,
        alias: String,
        number: Option<u32>,
    },
    #[error(
        "nothing was pushed: the folder has {name}@{base}, and this push would undo the changes up \
         to {name}@{latest}. Get them with `ipfs-kit {collection} pull {name} --update -o FOLDER`, \
         or force the push"
    )]
    Outdated {
        collection: Collection,
        name: String,
        base: u32,
        latest: u32,
    },
    #[error(
        "nothing was pushed: {reference} has files that this push would drop, because they are \
         hidden or ignored: {paths}. Include them (`--hidden`), delete them, or force the push"
    )]
    WouldDrop { reference: String, paths: String },
    #[error(
        "nothing was pushed: the folder is not known to come from {reference}, and lacks its files \
         {paths}. Get them with `ipfs-kit {collection} pull {reference} --update -o FOLDER`, or \
         drop them with `--force`"
    )]
    LacksFiles {
        collection: Collection,
        reference: String,
        paths: String,
    },
    #[error(
        "nothing was pushed: the folder is not known to come from {reference}, and has {paths} as \
         they were before another member changed them. Move your edited files away, run \
         `ipfs-kit {collection} pull NAME@VERSION --update -o FOLDER` with the version that the \
         folder has, move them back, and update to {reference}; or undo those changes with \
         `--force`"
    )]
    RevertsFiles {
        collection: Collection,
        reference: String,
        paths: String,
    },
    #[error(
        "nothing was pushed: failed to check whether the push drops files of {reference}: {source}. \
         Try again, or replace that version's files with `--force`"
    )]
    NotCompared {
        reference: String,
        source: Box<RegistryError>,
    },
    #[error("nothing was pushed: other pushes to this name keep coming first; try again")]
    Overtaken,
    #[error(
        "{text} cannot be looked up while the cluster's leader is out of reach; it was last known \
         as {last_known}, which you can use in its place"
    )]
    MayHaveMoved { text: String, last_known: String },
    #[error(
        "nothing was pushed: the files got {complete} of the {min} copies that `pins.min_copies` \
         requires: {reason}"
    )]
    TooFewCopies {
        complete: usize,
        min: usize,
        reason: String,
    },
    #[error("failed to restore {reference}: {source}")]
    NotRestored {
        reference: String,
        source: Box<RegistryError>,
    },
    #[error("too many uploads are waiting to be pushed ({0}); try again in a minute")]
    TooManyUploads(usize),
    #[error("failed to read the table of datasets and models: {0}")]
    Damaged(String),
    #[error("the node is stopping")]
    Stopped,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Cid(#[from] CidError),
    #[error(transparent)]
    Content(#[from] ContentError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl RegistryError {
    /// Adds the warning of a stale read: the missing version may exist by now.
    pub(super) fn with_staleness(self, staleness: Option<&str>) -> Self {
        match (self, staleness) {
            (RegistryError::NotFound(what), Some(warning)) => {
                RegistryError::NotFound(format!("{what} ({warning})"))
            }
            (error, _) => error,
        }
    }
}

impl HasKind for RegistryError {
    fn kind(&self) -> Kind {
        match self {
            RegistryError::Invalid(_) | RegistryError::Cid(_) => Kind::Invalid,
            RegistryError::NotFound(_) => Kind::NotFound,
            RegistryError::Ambiguous { .. }
            | RegistryError::HasAlias { .. }
            | RegistryError::AliasHasMoved { .. }
            | RegistryError::Outdated { .. }
            | RegistryError::WouldDrop { .. }
            | RegistryError::LacksFiles { .. }
            | RegistryError::RevertsFiles { .. }
            | RegistryError::NotCompared { .. } => Kind::Conflict,
            RegistryError::TooFewCopies { .. } => Kind::Conflict,
            RegistryError::NotRestored { source, .. } => source.kind(),
            RegistryError::TooManyUploads(_) | RegistryError::Overtaken => Kind::Busy,
            RegistryError::Damaged(_) => Kind::Corrupt,
            RegistryError::Store(error) => error.kind(),
            RegistryError::Leecher => Kind::Denied,
            RegistryError::NoDaemon
            | RegistryError::MayHaveMoved { .. }
            | RegistryError::Stopped => Kind::Offline,
            RegistryError::Content(error) => error.kind(),
            RegistryError::Metadata(error) => error.kind(),
            RegistryError::Cluster(error) => error.kind(),
        }
    }
}
