//! Sans-IO: errors of building and using a node.

use std::path::PathBuf;

use ipfs_kit_base::{HasKind, Kind};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_config::ConfigError;
use ipfs_kit_net::NetError;
use ipfs_kit_store::StoreError;

/// An error of building or using a node.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The repo failed.
    #[error(transparent)]
    Store(Box<StoreError>),
    /// The network failed.
    #[error(transparent)]
    Net(Box<NetError>),
    /// The cluster refused or failed.
    #[error(transparent)]
    Cluster(Box<ClusterError>),
    /// The operation needs a network, and this node has none.
    #[error(
        "no daemon is running on the repo {}, and this needs the network: start one with \
         `ipfs-kit --repo {} daemon`",
        repo.display(), repo.display()
    )]
    Offline {
        /// The repo.
        repo: PathBuf,
    },
    /// The node is a member of another cluster.
    #[error(
        "this node is already a {role} of cluster {cluster}, and the token is for another \
         cluster; to join that one, use another repo (`--repo DIR`), or start the daemon without \
         the token and run `ipfs-kit cluster leave` first"
    )]
    OtherCluster {
        /// The node's role.
        role: ipfs_kit_base::Role,
        /// The id of its cluster.
        cluster: String,
    },
}

impl HasKind for NodeError {
    fn kind(&self) -> Kind {
        match self {
            NodeError::Config(e) => e.kind(),
            NodeError::Store(e) => e.kind(),
            NodeError::Net(e) => e.kind(),
            NodeError::Cluster(e) => e.kind(),
            NodeError::Offline { .. } => Kind::Offline,
            NodeError::OtherCluster { .. } => Kind::Conflict,
        }
    }
}

macro_rules! boxed {
    ($($variant:ident($error:ty)),*) => {$(
        impl From<$error> for NodeError {
            fn from(error: $error) -> Self {
                NodeError::$variant(Box::new(error))
            }
        }
    )*};
}

boxed!(Store(StoreError), Net(NetError), Cluster(ClusterError));
