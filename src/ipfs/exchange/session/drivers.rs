//! How the tests of the exchange drive a session.

use std::collections::VecDeque;

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::sync::mpsc;

use ipfs_kit_base::{PeerId, time};

use super::*;

/// Bytes of blocks that one [`Session::get_many`] wants at once.
const AHEAD_BYTES: usize = 48 * 1024 * 1024;
/// Bounds of the number of blocks that one [`Session::get_many`] wants at once.
const AHEAD_BLOCKS: std::ops::RangeInclusive<usize> = 16..=1024;
/// Capacity of the result channel of [`Session::get_many`].
const RESULT_CAPACITY: usize = 32;

impl Session {
    /// Returns blocks as they arrive, in any order, each once. About 48 MiB of them are wanted at
    /// once; dropping the receiver cancels the wants. The first error ends it.
    pub(crate) fn get_many(
        &self,
        cids: Vec<Cid>,
    ) -> mpsc::Receiver<Result<(Cid, Bytes), ExchangeError>> {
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

    /// Adds a connected peer as provider: it gets want-blocks directly.
    pub(crate) fn add_provider(&self, peer: PeerId) {
        let id = self.handle.id;
        self.handle
            .inner
            .with_client(|client, _| client.provider(id, peer, time::now()));
    }
}
