//! Keeps what is older than the previous release away from the rest of the cluster's code: members
//! of such builds are refused, and a leader serves only once it has converted their state.

use std::time::Duration;

use ipfs_kit_base::{Kind, PeerId};

use super::{Link, RpcRequest, rpc};
use crate::model::{ClusterError, refused};
use crate::raft::Raft;
use crate::state::{Command, OLDEST_LEVEL, Request};

/// The refusal of a daemon that is older than the previous release.
pub const OUTDATED: &str =
    "this node's ipfs-kit is older than 0.3.0, and cannot work with this cluster; upgrade it";
/// How long a request waits for a conversion, which takes a log entry for each level.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(8);

/// Whether a master's state has the formats that live code reads.
pub fn is_converted(raft: &Raft) -> bool {
    raft.state()
        .level()
        .is_ok_and(|level| level >= OLDEST_LEVEL)
}

/// Returns once [`is_converted`] holds, or Raft has stopped.
pub async fn conversion(raft: &Raft) {
    let _stopped = raft.watch().wait_for(|_| is_converted(raft)).await.is_err();
}

/// Refuses a daemon by the feature level of its build. Level 0 passes, because the calls of
/// [`rpc::CLIENT_PROTOCOL`] carry none.
pub fn refuse_outdated(level: u32) -> Result<(), ClusterError> {
    if (1..OLDEST_LEVEL).contains(&level) {
        return Err(refused(Kind::Denied, OUTDATED));
    }
    Ok(())
}

/// Refuses the submission of a single task as the previous release makes it. Its callers wait while
/// the cluster is busy.
pub fn refuse_old_task(request: &RpcRequest) -> Result<(), ClusterError> {
    let is_submission = |request: &Request| matches!(request.command, Command::Submit { .. });
    match request {
        RpcRequest::Submit(_) => {}
        RpcRequest::Propose(requests) if requests.iter().any(is_submission) => {}
        _ => return Ok(()),
    }
    let reason = "this task waits until the node that submits it has been upgraded";
    Err(refused(Kind::Busy, reason))
}

impl Link {
    /// On a leader, waits for the conversion of the state.
    pub async fn await_conversion(&self) -> Result<(), ClusterError> {
        let Some(raft) = self.master.as_ref().map(|master| &master.raft) else {
            return Ok(());
        };
        if is_converted(raft) || !raft.status().is_leader {
            return Ok(());
        }

        let converting = Box::pin(tokio::time::timeout(CONVERSION_TIMEOUT, conversion(raft)));
        converting.await.map_err(|_| ClusterError::Busy {
            what: "the leader is converting the state of an earlier release",
        })
    }

    /// The connected daemons that are older than the previous release.
    pub(crate) fn outdated_peers(&self) -> Vec<PeerId> {
        let mut peers = self.net.peers().speaking(rpc::CLIENT_PROTOCOL);
        peers.retain(|peer| self.is_outdated(peer));
        peers.sort_unstable();
        peers
    }

    /// Whether a peer is one of [`Link::outdated_peers`].
    pub fn is_outdated(&self, peer: &PeerId) -> bool {
        let speaks = |protocol| self.net.peers().speaks(peer, protocol);
        // Checked twice, since the peer may connect or disconnect between two lookups.
        !speaks(rpc::PROTOCOL) && speaks(rpc::CLIENT_PROTOCOL) && !speaks(rpc::PROTOCOL)
    }
}
