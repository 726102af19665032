//! Whether a rollout may go on after this member. The reasons name no peer or pin, because anyone
//! may ask.

use std::{sync::Arc, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

use crate::{
    cluster::{ClusterError, rollout::Settling},
    node::Node,
};

/// A probe waits so long for the leader. A later answer is there for the next probe.
const PATIENCE: Duration = Duration::from_millis(500);
/// The pause between two questions, for each of which the leader calls all members.
const PAUSE: Duration = Duration::from_secs(1);

/// The reply of a node that has settled.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Settled {
    /// true: a node that has not settled answers with an error
    pub settled: bool,
}

#[derive(Default)]
pub(super) struct SettlingProbe {
    /// The leader's last answer. It is locked during a question and the pause after it.
    last: Arc<Mutex<Option<Settling>>>,
    reason: watch::Sender<Option<&'static str>>,
}

impl SettlingProbe {
    pub async fn check(&self, node: &Node) -> Result<(), &'static str> {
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
                let answer = cluster.settle(*last).await;
                reason.send_replace(reason_of(&answer));
                *last = answer.ok().or(*last);
                tokio::time::sleep(PAUSE).await;
            });
            let _ = tokio::time::timeout(PATIENCE, reasons.changed()).await;
        }

        if !online.cluster.is_new_member() {
            return Ok(());
        }
        Err(reasons
            .borrow()
            .unwrap_or("the leader is counting the copies"))
    }
}

fn reason_of(answer: &Result<Settling, ClusterError>) -> Option<&'static str> {
    Some(match answer {
        Ok(Settling::Done) => return None,
        Ok(Settling::Voters) => {
            "this master has no vote yet, or another voter does not answer; see 'ipfs-kit cluster status'"
        }
        Ok(Settling::Copies { .. }) => {
            "pins lack copies; 'ipfs-kit cluster status' names causes such as a full disk. Those of a lost member are made \
             after pins.repair_delay, or at once after 'ipfs-kit cluster remove'"
        }
        Err(ClusterError::Outdated { .. }) => {
            "the leader runs an earlier release, which cannot confirm the copies; upgrade the masters"
        }
        Err(_) => "the leader has not confirmed the copies",
    })
}
