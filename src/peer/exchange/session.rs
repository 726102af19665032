//! A session: related fetches that share their providers.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{
    ExchangeError,
    client::{Report, SessionId},
    service::Inner,
};
use crate::{
    base::{Cid, PeerId, cid, time},
    routing::Candidate,
};

/// Bytes of blocks that one [`Session::get_many`] wants at once.
const AHEAD_BYTES: usize = 48 * 1024 * 1024;
/// Bounds of the number of blocks that one [`Session::get_many`] wants at once.
const AHEAD_BLOCKS: std::ops::RangeInclusive<usize> = 16..=1024;
/// Capacity of the result channel of [`Session::get_many`].
const RESULT_CAPACITY: usize = 32;

/// Related fetches. Cheap to clone; the session and its wants end when the last clone is dropped.
#[derive(Clone)]
pub struct Session {
    handle: Arc<Handle>,
}

struct Handle {
    inner: Arc<Inner>,
    id: SessionId,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.inner.close(self.id);
    }
}

impl Session {
    pub(super) fn new(inner: Arc<Inner>, id: SessionId) -> Self {
        Session {
            handle: Arc::new(Handle { inner, id }),
        }
    }

    /// Returns a block, from the store or from peers; received blocks are stored first. Without a
    /// timeout: the caller sets one and gets the error from [`Session::reason`], or uses
    /// [`Session::get_within`]. Dropping the future cancels the want.
    pub async fn get(&self, cid: &Cid) -> Result<Bytes, ExchangeError> {
        cid::admit(cid)?;
        let inner = &self.handle.inner;
        if let Some(data) = read_local(inner, cid).await? {
            return Ok(data);
        }

        inner
            .deny
            .check_block(cid)
            .map_err(|_| ExchangeError::Blocked {
                cid: Box::new(*cid),
            })?;
        let (arrived, guard) = inner.want(self.handle.id, cid)?;

        // The block may have been stored between the lookup and the registration.
        if inner
            .blocks
            .has(cid)
            .await
            .map_err(|e| ExchangeError::Store(e.to_string()))?
            && let Some(data) = read_local(inner, cid).await?
        {
            return Ok(data);
        }

        let result = tokio::select! {
            outcome = arrived => outcome.unwrap_or(Err(ExchangeError::Stopping)),
            () = inner.tasks.stopped() => Err(ExchangeError::Stopping),
        };
        drop(guard);
        result
    }

    /// As [`Session::get`], with a timeout; it ends with the error of [`Session::reason`]. The time
    /// counts from the last progress, so a block may wait for its turn behind others on a slow
    /// link.
    pub async fn get_within(&self, cid: &Cid, timeout: Duration) -> Result<Bytes, ExchangeError> {
        let mut fetch = std::pin::pin!(self.get(cid));
        let mut time_left = timeout;
        loop {
            if let Ok(result) = tokio::time::timeout(time_left, &mut fetch).await {
                return result;
            }

            let progress = self
                .handle
                .inner
                .fetching()
                .client
                .last_progress(self.handle.id, cid);
            time_left = progress.map_or(Duration::ZERO, |at| timeout.saturating_sub(at.elapsed()));
            if time_left.is_zero() {
                return Err(self.reason(cid, timeout));
            }
        }
    }

    /// Returns blocks as they arrive, in any order, each once. About 48 MiB of them are wanted at
    /// once; dropping the receiver cancels the wants. The first error ends it.
    pub fn get_many(&self, cids: Vec<Cid>) -> mpsc::Receiver<Result<(Cid, Bytes), ExchangeError>> {
        let (out, results) = mpsc::channel(RESULT_CAPACITY);
        let session = self.clone();
        self.handle.inner.tasks.spawn("fetch many", async move {
            let closed = out.clone();
            tokio::select! {
                () = closed.closed() => {}
                () = session.fetch_all(cids.into(), out) => {}
            }
        });
        results
    }

    /// Fetches `cids` in a sliding window and sends the results, until the first error.
    async fn fetch_all(
        &self,
        mut cids: VecDeque<Cid>,
        out: mpsc::Sender<Result<(Cid, Bytes), ExchangeError>>,
    ) {
        let mut in_flight = FuturesUnordered::new();
        loop {
            let ahead = (AHEAD_BYTES / self.block_bytes())
                .clamp(*AHEAD_BLOCKS.start(), *AHEAD_BLOCKS.end());
            while in_flight.len() < ahead
                && let Some(cid) = cids.pop_front()
            {
                let session = self;
                in_flight.push(async move { session.get(&cid).await.map(|data| (cid, data)) });
            }

            let Some(result) = in_flight.next().await else {
                return;
            };
            let failed = result.is_err();
            if out.send(result).await.is_err() || failed {
                return;
            }
        }
    }

    /// Runs `work` until the handle is dropped or the exchange stops.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(self.handle.inner.tasks.spawn(name, work))
    }

    /// The expected size of a block of this session, in bytes: for windows counted in blocks.
    pub fn block_bytes(&self) -> usize {
        self.handle
            .inner
            .fetching()
            .client
            .block_bytes(self.handle.id)
    }

    /// Shares the work with the members that read `root`, whatever the session's own root is.
    pub(crate) fn set_content(&self, root: &Cid) {
        let client = &mut self.handle.inner.fetching().client;
        client.set_content(self.handle.id, root);
    }

    pub(super) fn id(&self) -> SessionId {
        self.handle.id
    }

    /// The error for a block that did not arrive within `waited`.
    pub fn reason(&self, cid: &Cid, waited: Duration) -> ExchangeError {
        if let Some(bytes) = self
            .handle
            .inner
            .fetching()
            .client
            .too_large(self.handle.id, cid)
        {
            return ExchangeError::TooLarge {
                cid: Box::new(*cid),
                bytes,
            };
        }

        let Report {
            asked,
            refused,
            providers,
            ..
        } = self.report();
        let at_peers = ExchangeError::NotFound {
            cid: Box::new(*cid),
            asked,
            refused,
            providers,
            waited,
        };

        if self
            .handle
            .inner
            .fetching()
            .client
            .is_confined(self.handle.id)
        {
            return ExchangeError::NotFoundAtMembers {
                at_members: Box::new(at_peers),
            };
        }
        match self.handle.inner.sources_tried(self.handle.id) {
            sources if sources.is_empty() => at_peers,
            sources => ExchangeError::NotFoundOverHttp {
                at_peers: Box::new(at_peers),
                sources,
            },
        }
    }

    /// How many peers the session has asked, and how many providers it has found.
    pub fn report(&self) -> Report {
        self.handle.inner.fetching().client.report(self.handle.id)
    }

    /// The candidates that routing found for the session, with their sources.
    pub fn found(&self) -> Vec<Candidate> {
        self.handle.inner.found(self.handle.id)
    }

    /// Adds a connected peer as provider: it gets want-blocks directly.
    pub fn add_provider(&self, peer: PeerId) {
        let id = self.handle.id;
        self.handle
            .inner
            .with_client(|client, _| client.provider(id, peer, time::now()));
    }
}

/// Reads a block from the store. A corrupt block counts as missing, so that it is fetched again.
async fn read_local(inner: &Inner, cid: &Cid) -> Result<Option<Bytes>, ExchangeError> {
    if inner.blocks.is_broken(cid) {
        return Ok(None);
    }
    inner
        .blocks
        .get(cid)
        .await
        .map_err(|e| ExchangeError::Store(e.to_string()))
}
