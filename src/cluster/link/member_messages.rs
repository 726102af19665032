//! Sans-IO: requests of a member about itself and the names of the others.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::PeerId;

use super::rpc::Admission;
use crate::model::{ClusterId, Token};
use crate::state::{admission::Cause, facts::Facts};

/// See [`RpcRequest::Members`](super::RpcRequest::Members).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembersRequest {
    /// To any master: the facts of all members.
    List,
    /// To the leader: the caller's facts.
    Describe(Box<Facts>),
    /// To the leader: drains the calling worker, if enough other members can hold its copies.
    Drain { has_copies: bool },
    /// To the leader: reverts [`MembersRequest::Drain`].
    Undrain,
    /// To any master, from a removed member: a [`Readmission`], unless an operator has removed it.
    Readmit,
    /// From a master, to itself and the leader: this node has proved the cluster's secret.
    Outsider(PeerId, Outsider),
    /// To any master: the facts of the masters in whose places other nodes wait to join.
    Wiped,
    /// To the leader: a problem that may expose the caller's private content.
    PrivacyGap(String),
    /// Between masters, from feature level 7: the public halves of the called one's cluster secrets.
    Secrets,
}

/// Why the leader has removed the caller, and the token with which it joins again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Readmission {
    pub cause: Cause,
    pub token: Token,
}

/// What a member needs under a key that has replaced others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Credentials {
    pub admission: Admission,
    /// The ids that the cluster had under its earlier keys, the oldest first.
    pub former: Vec<ClusterId>,
}

/// The self-description of a node that has the cluster's secret but is not a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outsider {
    /// The node is a master or worker of this other cluster.
    MemberOf(ClusterId),
    /// The node wants to join as a master, and has this [`Facts::place`].
    MasterAt(u64),
}
