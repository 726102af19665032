//! Sans-IO: requests about the handlers, inputs and tasks that members have.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, PeerId};

use crate::model::{
    TaskId,
    handlers::HandlerInfo,
    reports::{Dependents, DependentsQuery},
};

/// Most roots in [`WorkerRequest::Sizes`].
pub const MAX_SIZES: usize = 256;
/// Most tasks in [`WorkerRequest::Ended`].
pub const MAX_ENDED: usize = 1_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkerRequest {
    /// To the leader: the handlers of the members that would run this author's tasks of a kind.
    Handlers { kind: String, author: PeerId },
    /// From a master: the called member's handler of a kind.
    Handler(String),
    /// From a master: the sizes of DAGs that the called member stores.
    Sizes(Vec<Cid>),
    /// From a master: whether the called member stores a whole DAG.
    Holds(Cid),
    /// From a master: the work and the data that depend on the called member.
    Dependents(DependentsQuery),
    /// To the leader: whether each of these tasks has ended. An unknown one has not.
    Ended(Vec<TaskId>),
}

impl WorkerRequest {
    pub(super) fn is_new(&self) -> bool {
        matches!(self, WorkerRequest::Dependents(_) | WorkerRequest::Ended(_))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkerResponse {
    Handlers(Vec<HandlerInfo>),
    /// The sizes in bytes, in the order of the request.
    Sizes(Vec<Option<u64>>),
    Holds(bool),
    Dependents(Dependents),
    /// In the order of the request.
    Ended(Vec<bool>),
}
