//! Publishes this member's name and labels, and reads those of the others.

use std::{collections::BTreeMap, time::Duration};

use ipfs_kit_base::{HasKind, Kind, PeerId, backoff::Backoff, retry::Retry};
use ipfs_kit_cluster::{
    ClusterError,
    link::{Link, REQUEST_TIMEOUT, ask},
    membership::{
        contacts::{self, Leecher},
        facts::{self, REPEAT_MS},
    },
    state::facts::Facts,
};

use crate::Cluster;

/// Starts short, so that a new member is listed by name at once, and grows long, because the call
/// may keep failing until the masters are upgraded.
const PUBLISH_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(50),
    max: Duration::from_secs(15),
};

impl Cluster {
    /// Publishes these facts in each membership of this node.
    pub fn describe(&self, facts: Facts) {
        let cluster = self.clone();
        let mut roles = self.watch_role();
        self.inner
            .parts
            .tasks
            .spawn("name of this member", async move {
                loop {
                    if let Ok(link) = cluster.link() {
                        tokio::select! {
                            () = publish(&link, &facts) => {}
                            () = link.tasks.stopped() => {}
                        }
                    }
                    let _ = tokio::time::timeout(Duration::from_millis(REPEAT_MS), roles.changed())
                        .await;
                }
            });
    }

    /// The members' names and labels; empty if no master answers.
    pub async fn member_facts(&self) -> BTreeMap<PeerId, Facts> {
        let Ok(link) = self.link() else {
            return BTreeMap::new();
        };
        Box::pin(facts::list(&link)).await.unwrap_or_default()
    }

    /// Whether `peer` is known to be a master, worker or leecher of this cluster.
    pub async fn has_member(&self, peer: PeerId) -> bool {
        let Ok(link) = self.link() else {
            return false;
        };
        if link.is_member(&peer) || link.masters().iter().any(|master| master.peer == peer) {
            return true;
        }

        let leechers = self.leechers().await;
        leechers.is_ok_and(|(leechers, _)| leechers.contains_key(&peer))
            || self.member_facts().await.contains_key(&peer)
    }

    /// The current leechers, and whether there are too many to record them all.
    pub async fn leechers(&self) -> Result<(BTreeMap<PeerId, Leecher>, bool), ClusterError> {
        Box::pin(contacts::list(&*self.link()?)).await
    }

    /// The member with this name or peer ID.
    pub async fn resolve_member(&self, name: &str) -> Result<PeerId, ClusterError> {
        Box::pin(facts::resolve(&*self.link()?, name)).await
    }
}

async fn publish(link: &Link, facts: &Facts) {
    let mut retry = Retry::new(PUBLISH_BACKOFF);
    loop {
        let call = ask::Describe(Box::new(facts.clone()));
        match link.ask_leader(call, REQUEST_TIMEOUT).await {
            Ok(()) => return,
            Err(error @ ClusterError::Refused { .. }) if error.kind() == Kind::Invalid => {
                return warn!(%error, "the cluster refused to record this member's name");
            }
            Err(error) => debug!(%error, "failed to record this member's name, retrying"),
        }
        retry.wait().await;
    }
}
