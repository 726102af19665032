//! The [`Node`] of a Rust program. It joins the running services, which `ipfs_kit_node` builds, with
//! the handles that call their routes.

mod builder;
mod cluster;
mod gateway;

use tokio::sync::watch;

use ipfs_kit_base::{Multiaddr, PeerId, Tasks};
use ipfs_kit_client::{
    Client,
    api::{Gateway, Jobs, Names, Registry},
};
use ipfs_kit_config::{Config, Join};
use ipfs_kit_ipfs::content::Content;
use ipfs_kit_metadata::Metadata;
use ipfs_kit_node::{Job, JobError, JobOutput, JobProgress, NodeError};
use ipfs_kit_store::Repo;

pub use self::{
    builder::NodeBuilder,
    cluster::{Cluster, Online},
    gateway::GatewayOptions,
};

/// An IPFS node in this process. Cheap to clone; all clones are the same node. Its services run,
/// and keep the repo locked, until [`Node::stop`]: dropping it does not end them.
#[derive(Clone)]
pub struct Node {
    services: ipfs_kit_node::Node,
    online: Option<Online>,
}

impl From<Node> for ipfs_kit_node::Node {
    fn from(node: Node) -> Self {
        node.services
    }
}

impl Node {
    fn new(services: ipfs_kit_node::Node) -> Node {
        let online = services.online().ok().map(|online| Online {
            cluster: Cluster(online.cluster.clone()),
        });
        Node { services, online }
    }

    /// Returns a builder with the default settings.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// The configuration.
    pub fn config(&self) -> &Config {
        self.services.config()
    }

    /// The peer id.
    pub fn peer_id(&self) -> PeerId {
        self.services.peer_id()
    }

    /// The listen addresses of the swarm, without `/p2p/…`; empty without a network.
    pub fn swarm_addresses(&self) -> Vec<Multiaddr> {
        self.services.swarm_addresses()
    }

    /// Messages for the operator about the start, such as a port in use.
    pub fn notices(&self) -> &[String] {
        self.services.notices()
    }

    /// The repo.
    pub fn repo(&self) -> &Repo {
        self.services.repo()
    }

    /// Content of the repo and, when online, of the network.
    pub fn content(&self) -> &Content {
        self.services.content()
    }

    /// The metadata records of this node and other members.
    pub fn metadata(&self) -> &Metadata {
        self.services.metadata()
    }

    /// The background tasks.
    pub fn tasks(&self) -> &Tasks {
        self.services.tasks()
    }

    /// The services that need a network; [`NodeError::Offline`] when the node has none.
    pub fn online(&self) -> Result<&Online, NodeError> {
        self.online.as_ref().ok_or_else(|| NodeError::Offline {
            repo: self.config().repo.clone(),
        })
    }

    /// This node's IPNS names and their keys.
    pub fn names(&self) -> Names {
        self.client().names()
    }

    /// This node's HTTP gateway, which is off until [`Node::start_gateway`].
    pub fn gateway(&self) -> Gateway {
        self.client().gateway()
    }

    /// The versioned datasets of this node or its cluster.
    pub fn datasets(&self) -> Registry {
        self.client().datasets()
    }

    /// The versioned models of this node or its cluster.
    pub fn models(&self) -> Registry {
        self.client().models()
    }

    /// The detached jobs of this node's cluster. [`Node::run_job`] runs a job in the foreground.
    pub fn jobs(&self) -> Jobs {
        self.client().jobs()
    }

    fn client(&self) -> Client {
        Client::in_process(self.clone())
    }

    /// Runs a job and pins the folder with its results. Failed tasks are listed in the output, and
    /// no stage follows theirs. Dropping the future, or stopping the node, cancels its tasks. A
    /// node that is in no cluster runs them itself.
    pub async fn run_job(
        &self,
        job: &Job,
        progress: &watch::Sender<JobProgress>,
    ) -> Result<JobOutput, JobError> {
        self.services.run_job(job, progress).await
    }

    /// Joins a cluster; a member of the token's cluster keeps its role, unless it was removed while
    /// it was off. Fails within ten seconds; a removed master takes ten more to end its old
    /// membership.
    pub async fn join(&self, join: &Join) -> Result<(), NodeError> {
        self.services.join(join).await
    }

    /// Lets the running tasks finish, and stops all services; false when those did not end within
    /// four seconds. Work that they left on a blocking thread keeps the repo locked until it is
    /// done; [`NodeBuilder::start`] waits up to four seconds for that.
    pub async fn stop(&self) -> bool {
        self.services.stop().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{PublishOptions, PushOptions};

    /// The compiler makes this check: programs must be able to spawn the calls.
    #[test]
    fn futures_are_send() {
        fn assert_send<F: Future + Send>(_: impl FnOnce(Node, GatewayOptions) -> F) {}

        assert_send(|node, options| async move {
            node.start_gateway(options).await?;
            node.gateway().link("", None).await?;
            node.names().publish("", PublishOptions::default()).await?;
            node.datasets().push("", "", PushOptions::default()).await?;
            node.datasets().pull("", "").await?;
            node.jobs().submit(&Default::default()).await?;
            node.jobs().list().await?;
            node.jobs().cancel("").await?;
            node.jobs().wait("").await
        });
    }
}
