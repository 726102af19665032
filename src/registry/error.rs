//! Sans-IO: errors of datasets and models.

use crate::{
    base::{CidError, HasKind, Kind},
    cluster::ClusterError,
    content::ContentError,
    metadata::MetadataError,
};

#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    #[error(
        "several members pushed {name}@{number} at the same time; push again, or write one of these after the @: {ids}"
    )]
    Ambiguous { name: String, number: u32, ids: String },
    #[error("a leecher only reads datasets and models; change them on a master or a worker")]
    Leecher,
    #[error("this repo is a member of a cluster, which it reaches only through its daemon; start 'ipfs-kit daemon'")]
    NoDaemon,
    #[error("there are {0} or more versions and moves of aliases; search them with 'ipfs-kit meta query'")]
    TooMany(usize),
    #[error(transparent)]
    Cid(#[from] CidError),
    #[error(transparent)]
    Content(#[from] ContentError),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl HasKind for RegistryError {
    fn kind(&self) -> Kind {
        match self {
            RegistryError::Invalid(_) | RegistryError::TooMany(_) | RegistryError::Cid(_) => Kind::Invalid,
            RegistryError::NotFound(_) => Kind::NotFound,
            RegistryError::Ambiguous { .. } => Kind::Conflict,
            RegistryError::Leecher => Kind::Denied,
            RegistryError::NoDaemon => Kind::Offline,
            RegistryError::Content(error) => error.kind(),
            RegistryError::Metadata(error) => error.kind(),
            RegistryError::Cluster(error) => error.kind(),
        }
    }
}
