//! Connects the requests of a client with the task of its upload. Each request brings the blocks
//! that the reply before it has asked for.

use std::{collections::HashMap, io, time::Duration};

use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use ipfs_kit_base::{Cid, Kind, random};

use super::{Result, UploadError};

const MAX_SESSIONS: usize = 64;
/// The wait for a client's next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

type Car = BoxStream<'static, io::Result<Bytes>>;

/// The reply to a request.
pub enum Step {
    Wanted(Vec<Cid>),
    Done {
        lease_owner: Option<String>,
        warnings: Vec<String>,
    },
}

struct Call {
    car: Car,
    reply: oneshot::Sender<Result<Step>>,
}

/// The running uploads, by their secret ids.
#[derive(Default)]
pub struct Sessions(Mutex<HashMap<String, mpsc::Sender<Call>>>);

impl Sessions {
    /// Returns the id, the task's end of the session, and its first step.
    pub fn open(&self) -> Result<(String, Supplier, impl Future<Output = Result<Step>> + use<>)> {
        let mut sessions = self.0.lock();
        sessions.retain(|_, calls| !calls.is_closed());
        if sessions.len() >= MAX_SESSIONS {
            return Err(UploadError::new(
                Kind::Busy,
                format!("{MAX_SESSIONS} uploads are running; try again later"),
            ));
        }

        let id = data_encoding::HEXLOWER.encode(&random::bytes::<16>());
        let (sender, calls) = mpsc::channel(1);
        sessions.insert(id.clone(), sender);

        let (reply, step) = oneshot::channel();
        Ok((
            id,
            Supplier {
                calls,
                reply: Some(reply),
            },
            async move { step.await.map_err(|_| ended())? },
        ))
    }

    /// Passes a client's blocks to its upload, and waits for the next step.
    pub async fn supply(&self, id: &str, car: Car) -> Result<Step> {
        let calls = self.0.lock().get(id).cloned().ok_or_else(ended)?;
        let (reply, step) = oneshot::channel();
        calls.send(Call { car, reply }).await.map_err(|_| ended())?;
        step.await.map_err(|_| ended())?
    }
}

/// The client, as its upload's task sees it.
pub struct Supplier {
    calls: mpsc::Receiver<Call>,
    reply: Option<oneshot::Sender<Result<Step>>>,
}

impl Supplier {
    /// Asks the client for blocks, and waits for the request that has them.
    pub(super) async fn request(&mut self, cids: Vec<Cid>) -> Result<Car> {
        self.reply
            .take()
            .ok_or_else(ended)?
            .send(Ok(Step::Wanted(cids)))
            .map_err(|_| ended())?;

        let call = tokio::time::timeout(IDLE_TIMEOUT, self.calls.recv())
            .await
            .ok()
            .flatten()
            .ok_or_else(ended)?;
        self.reply = Some(call.reply);
        Ok(call.car)
    }

    /// Awaits `work`, unless the client goes away.
    pub(super) async fn while_waiting<T>(
        &mut self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let reply = self.reply.as_mut().ok_or_else(ended)?;
        tokio::select! {
            biased;
            () = reply.closed() => Err(ended()),
            outcome = work => outcome,
        }
    }

    pub fn finish(self, outcome: Result<Step>) {
        if let Some(reply) = self.reply {
            let _ = reply.send(outcome);
        }
    }
}

fn ended() -> UploadError {
    let message = "this upload has ended, because it was idle or the node has stopped; repeat \
                   it to continue";
    UploadError::new(Kind::NotFound, message)
}
