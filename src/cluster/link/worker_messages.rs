//! Sans-IO: requests about the handlers and inputs that members have.

use serde::{Deserialize, Serialize};

use crate::base::{Cid, PeerId};
use crate::cluster::model::handlers::HandlerInfo;

/// Most roots in [`WorkerRequest::Sizes`].
pub const MAX_SIZES: usize = 256;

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
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkerResponse {
    Handlers(Vec<HandlerInfo>),
    /// The sizes in bytes, in the order of the request.
    Sizes(Vec<Option<u64>>),
    Holds(bool),
}
