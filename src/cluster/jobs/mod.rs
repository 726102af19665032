//! The cluster's part of detached jobs: their replicated table, and the inbox that forwards
//! members' calls to `ipfs_kit_jobs`, which runs the jobs on the leader.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::{
    model::{Certificate, ClusterError},
    state::rows::Table,
};

/// The maximum number of queued calls. Further calls fail as busy.
const QUEUE_CAPACITY: usize = 1_024;

/// The replicated table of detached jobs, by job ID.
pub struct JobRows;

impl Table for JobRows {
    const NAME: &str = "jobs";
    type Row = JobRow;
}

/// A job's row: the fields that events report, and the full record as JSON.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct JobRow {
    pub state: String,
    pub cid: Option<String>,
    pub record: String,
}

/// A call from a verified member. The request and the answer are JSON.
pub struct JobCall {
    pub from: Certificate,
    pub request: String,
    pub answer: oneshot::Sender<String>,
}

/// Forwards calls to the job engine while this master runs the jobs.
#[derive(Default)]
pub struct JobInbox(Mutex<Option<mpsc::Sender<JobCall>>>);

impl JobInbox {
    /// Starts accepting calls. The returned receiver replaces any earlier one.
    pub fn open(&self) -> mpsc::Receiver<JobCall> {
        let (calls, receiver) = mpsc::channel(QUEUE_CAPACITY);
        *self.0.lock() = Some(calls);
        receiver
    }

    /// Queues a call and waits for the job engine's response.
    pub async fn answer(
        &self,
        from: &Certificate,
        request: String,
    ) -> Result<String, ClusterError> {
        let (answer, response) = oneshot::channel();
        let call = JobCall {
            from: from.clone(),
            request,
            answer,
        };

        let not_ready = || ClusterError::NoLeader {
            reason: "the new leader has not taken over the jobs yet".into(),
        };
        let calls = self.0.lock().clone().ok_or_else(not_ready)?;
        if let Err(mpsc::error::TrySendError::Full(_)) = calls.try_send(call) {
            return Err(ClusterError::Busy {
                what: "the leader's queue of job requests",
            });
        }

        response.await.map_err(|_| not_ready())
    }
}
