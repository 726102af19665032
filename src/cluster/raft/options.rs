//! Raft's options, timers and status, and the authentication of masters.

use std::sync::Arc;

use ipfs_kit_base::{NodeId, PeerId, Role, time};

use super::link::Link;
use crate::model::{Certificate, ClusterId, MasterInfo};

pub use crate::model::timing::Timing;

/// When snapshots are built and how many log entries are kept behind them. There are limits in
/// bytes too: a snapshot after 64 MiB of entries; 128 MiB of the log are kept, or 512 MiB while a
/// follower lags. A state of many megabytes is only synced at these intervals, and gets snapshots
/// at longer ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotPolicy {
    /// A snapshot is made this many entries after the last one.
    pub every: u64,
    /// The log keeps this many entries behind a snapshot.
    pub keep: u64,
}

impl Default for SnapshotPolicy {
    fn default() -> Self {
        SnapshotPolicy {
            every: 5_000,
            keep: 50_000,
        }
    }
}

/// The options of [`Raft::start`](super::Raft::start).
#[derive(Clone)]
pub struct RaftOptions {
    /// This node's id.
    pub node: NodeId,
    /// The repo with the log and the state.
    pub repo: ipfs_kit_store::Repo,
    /// The transport to the other masters.
    pub link: Arc<dyn Link>,
    /// The timers.
    pub timing: Timing,
    /// When snapshots are built.
    pub snapshots: SnapshotPolicy,
    /// Authenticates the masters.
    pub authorise: Arc<dyn Authorise>,
}

/// Gives this node's certificate and verifies those of other masters. Raft itself refuses removed
/// nodes; its view of the membership, which may be stale, is not used.
pub trait Authorise: Send + Sync + 'static {
    /// This node's certificate, shown in the first frame of every stream.
    fn certificate(&self) -> Certificate;
    /// Checks that `peer`, which the connection has authenticated, may use Raft as `node`; the
    /// error is the reason.
    fn may_speak_raft(
        &self,
        peer: PeerId,
        node: NodeId,
        certificate: &Certificate,
    ) -> Result<(), String>;
}

/// [`Authorise`] by the cluster's certificates: masters only.
#[derive(Clone, Debug)]
pub struct CertifiedMasters {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This node's certificate.
    pub certificate: Certificate,
}

impl Authorise for CertifiedMasters {
    fn certificate(&self) -> Certificate {
        self.certificate.clone()
    }

    fn may_speak_raft(
        &self,
        peer: PeerId,
        node: NodeId,
        certificate: &Certificate,
    ) -> Result<(), String> {
        certificate
            .verify_shown_by(peer, &self.cluster, time::unix_ms())
            .map_err(|e| e.to_string())?;
        certificate
            .require(Role::Master)
            .map_err(|e| e.to_string())?;
        if certificate.node != Some(node) {
            return Err(format!("the certificate of {peer} is not for node {node}"));
        }
        Ok(())
    }
}

/// Raft's status on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This node's id.
    pub node: NodeId,
    /// The leader.
    pub leader: Option<NodeId>,
    /// The leader's peer id and addresses.
    pub leader_info: Option<MasterInfo>,
    /// The term.
    pub term: u64,
    /// The last index known to be committed.
    pub committed: u64,
    /// The last index applied here.
    pub applied: u64,
    /// The last index in this node's log.
    pub last_log: u64,
    /// The last index covered by a snapshot here.
    pub snapshot: u64,
    /// The last index purged from the log here.
    pub purged: u64,
    /// Whether this node leads.
    pub is_leader: bool,
    /// The voters.
    pub voters: Vec<(NodeId, MasterInfo)>,
    /// The learners.
    pub learners: Vec<(NodeId, MasterInfo)>,
    /// On the leader: the last index that each other master has stored.
    pub matched: Vec<(NodeId, u64)>,
    /// Why Raft has stopped on this node, if it has.
    pub stopped: Option<String>,
}
