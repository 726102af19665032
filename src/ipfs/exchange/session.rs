//! A session: related fetches that share their providers.

#[cfg(test)]
mod drivers;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::{Cid, cid};

use super::{
    ExchangeError,
    client::{Report, SessionId},
    service::Inner,
};
use crate::routing::Candidate;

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
    pub(crate) async fn get_within(
        &self,
        cid: &Cid,
        timeout: Duration,
    ) -> Result<Bytes, ExchangeError> {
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
