//! The options of an embedded [`Node`].

use std::path::PathBuf;

use ipfs_kit_base::Multiaddr;
use ipfs_kit_cluster::model::needs::Feature;
use ipfs_kit_config::{Config, Join, Retrieval};
use ipfs_kit_net::Connectivity;
use ipfs_kit_node::{MetadataSpace, NodeError};
use ipfs_kit_worker::TaskHandler;

use super::Node;

/// Configures and starts a [`Node`].
#[derive(Default)]
#[must_use]
pub struct NodeBuilder(ipfs_kit_node::NodeBuilder);

impl NodeBuilder {
    /// Sets the whole configuration; later calls override single settings.
    pub fn config(self, config: Config) -> Self {
        Self(self.0.config(config))
    }

    /// Sets the repo's directory; it is created when missing.
    pub fn repo(self, folder: impl Into<PathBuf>) -> Self {
        Self(self.0.repo(folder))
    }

    /// Sets the listen addresses of the swarm; the default is port 4001.
    pub fn swarm(self, addresses: Vec<Multiaddr>) -> Self {
        Self(self.0.swarm(addresses))
    }

    /// Sets the cluster to join once the network runs.
    pub fn join(self, join: Join) -> Self {
        Self(self.0.join(join))
    }

    /// Starts without a network: local content can be read, added and pinned.
    pub fn offline(self) -> Self {
        Self(self.0.offline())
    }

    /// Finds other nodes of the local network by mDNS, unless the swarm listens on loopback only.
    pub fn mdns(self, on: bool) -> Self {
        Self(self.0.mdns(on))
    }

    /// Sets the delegated routers, the fallback gateways and further deny lists.
    pub fn retrieval(self, retrieval: Retrieval) -> Self {
        Self(self.0.retrieval(retrieval))
    }

    /// Sets how the node finds peers and is reached by them.
    pub fn connectivity(self, connectivity: Connectivity) -> Self {
        Self(self.0.connectivity(connectivity))
    }

    /// Makes a node that is in no cluster, and a cluster that it founds, private or public. Without
    /// this call the node stays as it was, and its cluster is private.
    pub fn private(self, is_private: bool) -> Self {
        Self(self.0.private(is_private))
    }

    /// Runs tasks of this kind by `handler`, when the node is a member of a cluster that runs
    /// tasks.
    pub fn task_handler(self, kind: impl Into<String>, handler: impl TaskHandler) -> Self {
        Self(self.0.task_handler(kind, handler))
    }

    /// Offers this machine to tasks that need one of these features, such as a GPU.
    pub fn task_labels(self, labels: Vec<Feature>) -> Self {
        Self(self.0.task_labels(labels))
    }

    /// Shares records about CIDs with other nodes that are in no cluster either.
    pub fn metadata_space(self, space: MetadataSpace) -> Self {
        Self(self.0.metadata_space(space))
    }

    /// Starts the node; returns when all services run and the node has joined its cluster, if any.
    pub async fn start(self) -> Result<Node, NodeError> {
        self.0.start().await.map(Node::new)
    }
}
