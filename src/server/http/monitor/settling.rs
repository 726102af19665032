//! The probe that tells a rollout when to continue with the next member. Its reasons name no peer
//! or pin, because it needs no token.

use std::{sync::Arc, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

use ipfs_kit_cluster::ClusterError;
use ipfs_kit_member::rollout::Settling;
use ipfs_kit_node::Node;

/// How long a probe waits for the leader. A later response is kept for the next probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The minimum time between queries, each of which makes the leader call all members.
const QUERY_COOLDOWN: Duration = Duration::from_secs(1);

/// The reply of a node that has settled.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Settled {
    /// Always true: a node that has not settled returns an error
    pub settled: bool,
}

#[derive(Default)]
pub(super) struct SettlingProbe {
    /// The leader's last response. Locked during a query and the cooldown after it.
    last: Arc<Mutex<Option<Settling>>>,
    reason: watch::Sender<Option<&'static str>>,
}

impl SettlingProbe {
    pub(super) async fn check(&self, node: &Node) -> Result<(), &'static str> {
        let Some(online) = node
            .online()
            .ok()
            .filter(|online| online.cluster.is_new_member())
        else {
            return Ok(());
        };
        let mut reasons = self.reason.subscribe();

        if let Ok(mut last) = self.last.clone().try_lock_owned() {
            let cluster = online.cluster.clone();
            let reason = self.reason.clone();
            node.tasks().spawn("settling", async move {
                let response = cluster.settle(*last).await;
                reason.send_replace(reason_of(&response));
                *last = response.ok().or(*last);
                tokio::time::sleep(QUERY_COOLDOWN).await;
            });
            let _ = tokio::time::timeout(PROBE_TIMEOUT, reasons.changed()).await;
        }

        if !online.cluster.is_new_member() {
            return Ok(());
        }
        Err(reasons
            .borrow()
            .unwrap_or("the leader is counting the copies"))
    }
}

fn reason_of(response: &Result<Settling, ClusterError>) -> Option<&'static str> {
    Some(match response {
        Ok(Settling::Done) => return None,
        Ok(Settling::Voters) => {
            "this master has no vote yet, or another voter is not responding; see \
             `ipfs-kit cluster status`"
        }
        Ok(Settling::Copies { .. }) => {
            "pins lack copies; `ipfs-kit cluster status` shows causes such as a full disk. A lost \
             member's copies are replaced after `pins.repair_delay`, or immediately after \
             `ipfs-kit cluster rm`"
        }
        Err(_) => "the leader has not confirmed the copies",
    })
}
