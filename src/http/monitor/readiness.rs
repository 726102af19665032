//! Whether a daemon should get requests. The reasons name no peer or path, because anyone may ask.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::settling::SettlingProbe;
use crate::{base::time, cluster::ClusterError, node::Node};

/// Probes share an answer for so long, so that callers without a token cannot keep the leader busy.
const MAX_AGE: Duration = Duration::from_millis(100);

type Verdict = Result<(), &'static str>;

/// The reply of a node that is ready.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Ready {
    /// true: a node that is not ready answers with an error
    pub ready: bool,
}

#[derive(Default)]
pub(crate) struct Readiness {
    has_started: AtomicBool,
    is_stopping: AtomicBool,
    last: Mutex<Option<(Instant, Verdict)>>,
    pub(super) settling: SettlingProbe,
}

impl Readiness {
    /// The daemon serves, and has joined its cluster if it has one.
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
            return Err("the daemon is starting, or waits for its cluster");
        }
        let mut last = self.last.lock().await;
        if let Some((_, verdict)) = last.filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return verdict;
        }
        let verdict = check_cluster(node).await;
        *last = Some((time::now(), verdict));
        verdict
    }
}

/// A node outside any cluster needs no leader.
pub(super) async fn check_cluster(node: &Node) -> Verdict {
    let Ok(online) = node.online() else {
        return Ok(());
    };
    match online.cluster.check_leader().await {
        Ok(()) | Err(ClusterError::NotMember) => Ok(()),
        Err(ClusterError::Absent { .. }) => Err("this node is not a member of its cluster now"),
        Err(ClusterError::Busy { .. }) => Err("this master has yet to catch up with the log"),
        Err(ClusterError::Raft { .. }) => Err("Raft has stopped on this master; see its log"),
        Err(_) => Err("no leader with a majority answers"),
    }
}
