//! Calls about many tasks at once. Their specs are not signed, since the stream authenticates their
//! author.

use serde::{Deserialize, Serialize};

use crate::model::{
    ReceiptBody, TaskId, TaskSpec, batch::Batch, cluster_error::WireError, progress::Progress,
};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchRequest {
    /// Submits tasks; the response has the receipts of the accepted ones.
    Submit(Vec<TaskSpec>),
    /// Submits tasks; the response comes as soon as one of them is refused or has ended, or after
    /// `wait_ms`.
    Run { specs: Vec<TaskSpec>, wait_ms: u32 },
    /// Waits for accepted tasks, until one of them has ended or for `wait_ms`.
    Wait { tasks: Vec<TaskId>, wait_ms: u32 },
}

impl BatchRequest {
    /// The number of tasks in the request.
    pub fn count(&self) -> usize {
        match self {
            BatchRequest::Submit(specs) | BatchRequest::Run { specs, .. } => specs.len(),
            BatchRequest::Wait { tasks, .. } => tasks.len(),
        }
    }

    pub fn wait_ms(&self) -> Option<u32> {
        match self {
            BatchRequest::Submit(_) => None,
            BatchRequest::Run { wait_ms, .. } | BatchRequest::Wait { wait_ms, .. } => {
                Some(*wait_ms)
            }
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BatchResponse {
    /// One answer for each task of the request, in the same order.
    pub tasks: Vec<TaskAnswer>,
    pub receipts: Option<Box<Batch<ReceiptBody>>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskAnswer {
    Accepted,
    /// The task has ended, or the wait has timed out.
    Progress(Box<Progress>),
    Error(WireError),
}
