//! The cluster's part of detached jobs: their table, and the way of calls to `crate::jobs`, which
//! runs them on the leader.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::{
    model::{Certificate, ClusterError},
    state::rows::Table,
};

/// Calls that wait to be answered; further ones are refused.
const QUEUE: usize = 1_024;

pub struct JobRows;

impl Table for JobRows {
    const NAME: &str = "jobs";
    type Row = JobRow;
}

/// What events report of a job, and the rest of it in JSON.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct JobRow {
    pub state: String,
    pub cid: Option<String>,
    pub record: String,
}

/// A call of a verified member.
pub struct JobCall {
    pub from: Certificate,
    pub request: String,
    pub answer: oneshot::Sender<String>,
}

/// Passes calls up while this master runs the jobs.
#[derive(Default)]
pub struct JobInbox(Mutex<Option<mpsc::Sender<JobCall>>>);

impl JobInbox {
    pub fn open(&self) -> mpsc::Receiver<JobCall> {
        let (calls, receiver) = mpsc::channel(QUEUE);
        *self.0.lock() = Some(calls);
        receiver
    }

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
        let calls = self.0.lock().clone();
        if calls.is_some_and(|calls| {
            matches!(
                calls.try_send(call),
                Err(mpsc::error::TrySendError::Full(_))
            )
        }) {
            return Err(ClusterError::Busy {
                what: "the leader's queue of calls about jobs",
            });
        }
        response.await.map_err(|_| ClusterError::NoLeader {
            reason: "a new leader has yet to take over the jobs".into(),
        })
    }
}
