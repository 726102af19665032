//! Sans-IO: requests of a member about itself and the names of the others.

use serde::{Deserialize, Serialize};

use crate::cluster::state::facts::Facts;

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
    /// To the leader: reverts that.
    Undrain,
}
