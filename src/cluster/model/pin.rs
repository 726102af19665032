//! Sans-IO: pin records of the cluster, which list their holders.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, NodeId};

use super::TaskId;

/// A DAG pinned by the cluster, and the members that hold it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PinRecord {
    /// The root of the DAG.
    pub cid: Cid,
    /// The members that hold the DAG, in ascending order.
    pub holders: Vec<NodeId>,
    /// The task that produced the DAG, if any.
    pub task: Option<TaskId>,
    /// The log index that wrote this record.
    pub index: u64,
    /// The entry time of that index, in milliseconds since 1970.
    pub time_ms: u64,
}
