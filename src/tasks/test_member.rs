//! A whole member, whose link and log the unit tests use.

#[allow(dead_code, reason = "the tests of `member` use the rest")]
#[path = "../member/tests/node.rs"]
mod node;

use std::sync::Arc;

use tokio::sync::mpsc;

use ipfs_kit_cluster::membership::Members;
use ipfs_kit_member::Cluster;

pub(crate) use self::node::Node;
use crate::TaskServer;

impl Node {
    /// A second server of tasks on the state of this master. No other member knows it.
    pub(crate) fn task_server(&self) -> Arc<TaskServer> {
        let link = self.cluster.link().unwrap();
        let raft = self.cluster.raft().unwrap();
        Arc::new(TaskServer {
            members: Arc::new(Members::new(link.clone(), raft.clone())),
            link,
            raft,
            data: self.data.clone(),
            placed_on: Arc::new(|_| Vec::new()),
            leader_task: mpsc::channel(1).0,
            task_changes: Default::default(),
            task_ends: Default::default(),
        })
    }
}
