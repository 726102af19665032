//! Connects the deletions of `content` with the cluster's leader.

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock, Weak},
};

use futures::future::BoxFuture;

use ipfs_kit_base::{Role, Tasks, dag::outline::Fingerprint};
use ipfs_kit_ipfs::content::{ClusterNeeds, Content, Unknown};
use ipfs_kit_member::{Cluster, space::Needed};

#[derive(Clone)]
pub(super) struct LeaderNeeds {
    repo_dir: PathBuf,
    /// Weak, because the cluster owns the content. Unset on a node without a network.
    cluster: Arc<OnceLock<Weak<Cluster>>>,
}

impl LeaderNeeds {
    /// From now on, `content` deletes nothing of a cluster without an answer from its leader.
    pub(crate) fn install(content: &Content) -> Self {
        let needs = LeaderNeeds {
            repo_dir: content.repo().dir().to_owned(),
            cluster: Arc::default(),
        };
        content.set_cluster_needs(Box::new(needs.clone()));
        needs
    }

    /// Lets deletions reach the leader until `tasks` are stopped.
    pub(crate) fn connect(&self, cluster: &Cluster, tasks: &Tasks) {
        let cluster = Arc::new(cluster.clone());
        self.cluster.get_or_init(|| Arc::downgrade(&cluster));

        tasks.spawn("cluster's needs", async move {
            let _owned = cluster;
            std::future::pending::<()>().await;
        });
    }

    async fn ask(&self, blocks: &[Fingerprint]) -> Result<Vec<Fingerprint>, Unknown> {
        let Some(cluster) = self.cluster.get().and_then(Weak::upgrade) else {
            let reason = "this member's daemon is not running; start `ipfs-kit daemon`";
            return Err(Unknown::Unanswered(reason.into()));
        };

        match cluster.needed_blocks(blocks).await {
            Ok(Needed::Blocks(needed)) => Ok(needed),
            Ok(Needed::Unknown(reason)) => Err(Unknown::Untraced(reason)),
            // The copy that needs these blocks may be what fills the link.
            Err(error) if cluster.is_in_contact() => Err(Unknown::Untraced(format!(
                "a cluster pin may need these blocks, and the leader has not answered: {error}"
            ))),
            Err(error) => Err(Unknown::Unanswered(error.to_string())),
        }
    }
}

impl ClusterNeeds for LeaderNeeds {
    fn is_member(&self) -> bool {
        !matches!(Cluster::role_on_disk(&self.repo_dir), Ok(None))
    }

    fn is_leecher(&self) -> bool {
        matches!(
            Cluster::role_on_disk(&self.repo_dir),
            Ok(Some(Role::Leecher))
        )
    }

    fn needed(&self, blocks: Vec<Fingerprint>) -> BoxFuture<'_, Result<Vec<Fingerprint>, Unknown>> {
        Box::pin(async move {
            if blocks.is_empty() {
                return Ok(blocks);
            }

            self.ask(&blocks).await
        })
    }
}
