//! The readiness probe. Its reasons name no peer or path, because it needs no token.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use ipfs_kit_base::time;
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_node::Node;

use super::settling::SettlingProbe;

/// How long a verdict is cached, so that callers without a token cannot keep the leader busy.
const VERDICT_TTL: Duration = Duration::from_millis(100);

type Verdict = Result<(), &'static str>;

/// The reply of a node that is ready.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Ready {
    /// Always true: a node that is not ready returns an error
    pub ready: bool,
}

#[derive(Default)]
pub struct Readiness {
    has_started: AtomicBool,
    is_stopping: AtomicBool,
    last: Mutex<Option<(Instant, Verdict)>>,
    pub(super) settling: SettlingProbe,
}

impl Readiness {
    /// Records that the daemon is serving, and has joined its cluster if it has one.
    pub fn started(&self) {
        self.has_started.store(true, Relaxed);
    }

    pub fn stopping(&self) {
        self.is_stopping.store(true, Relaxed);
    }

    pub(super) async fn check(&self, node: &Node) -> Verdict {
        if self.is_stopping.load(Relaxed) {
            return Err("the daemon is stopping");
        }
        if !self.has_started.load(Relaxed) {
            return Err("the daemon is starting, or waiting for its cluster");
        }

        let mut last = self.last.lock().await;
        if let Some((_, verdict)) = last.filter(|(at, _)| at.elapsed() < VERDICT_TTL) {
            return verdict;
        }

        let verdict = check_cluster(node).await;
        *last = Some((time::now(), verdict));
        verdict
    }
}

/// Checks that this member can reach a leader. A node outside any cluster needs none.
pub(super) async fn check_cluster(node: &Node) -> Verdict {
    let Ok(online) = node.online() else {
        return Ok(());
    };

    match online.cluster.check_leader().await {
        Ok(()) | Err(ClusterError::NotMember) => Ok(()),
        Err(ClusterError::Absent { .. }) => {
            Err("this node is currently not a member of its cluster")
        }
        Err(ClusterError::Busy { .. }) => Err("this master has yet to catch up with the log"),
        Err(ClusterError::Raft { .. }) => Err("Raft has stopped on this master; see its log"),
        Err(_) => Err("no leader with a majority is reachable"),
    }
}
