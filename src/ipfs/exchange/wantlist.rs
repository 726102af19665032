//! Writes this node's wantlist to its peers: one long-lived stream and one task per peer.

use std::{sync::Arc, time::Duration};

use futures::AsyncWriteExt;
use tokio::sync::Notify;

use ipfs_kit_base::{
    PeerId,
    retry::{self, Retry},
};
use ipfs_kit_net::{Class, NetError, Stream};

use super::{
    message::{PROTOCOLS, Version, WantlistEntry, encode_wants},
    service::Inner,
};
use crate::routing::Observation;

/// Maximum number of entries in one message.
const MAX_ENTRIES: usize = 512;
/// Write timeout of a message.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// An idle stream is closed after this time if the peer's wantlist is empty.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Failures in a row after which the peer counts as disconnected.
const MAX_FAILURES: u32 = 4;

/// Wakes the writer of `peer`, or starts it.
pub(super) fn wake(inner: &Arc<Inner>, peer: PeerId) {
    let mut writers = inner.want_writers.lock();
    let notify = writers.entry(peer).or_insert_with(|| {
        let notify = Arc::new(Notify::new());
        inner
            .tasks
            .spawn("bitswap wants", write(inner.clone(), peer, notify.clone()));
        notify
    });
    notify.notify_one();
}

/// Writes a peer's wantlist entries as they are queued, until the writer is retired.
async fn write(inner: Arc<Inner>, peer: PeerId, notify: Arc<Notify>) {
    let mut stream: Option<(Version, Stream)> = None;
    let mut failures = 0;
    let mut retry = Retry::new(retry::CONNECT);

    loop {
        // Lets concurrent fetches add their entries to the same message.
        tokio::task::yield_now().await;
        let Some((entries, full)) = inner.with_client(|client, _| client.drain(&peer, MAX_ENTRIES))
        else {
            if tokio::time::timeout(IDLE_TIMEOUT, notify.notified())
                .await
                .is_err()
                && retire(&inner, &peer)
            {
                break;
            }
            continue;
        };

        let result = send(&inner, peer, &mut stream, &entries, full).await;
        match result {
            Ok(()) => {
                failures = 0;
                retry.reset();
            }
            Err(NetError::Unsupported { .. }) => {
                inner.with_client(|client, now| client.unsupported(&peer, now));
            }
            Err(error) => {
                debug!(%peer, %error, "failed to send the wantlist");
                stream = None;
                failures += 1;
                if failures >= MAX_FAILURES || !inner.net.peers().is_connected(&peer) {
                    failures = 0;
                    retry.reset();
                    inner.routing.note(peer, Observation::DialFailed);
                    inner.with_client(|client, now| client.disconnected(&peer, now));
                    continue;
                }

                inner.with_client(|client, _| client.stream_lost(&peer));
                retry.wait().await;
            }
        }
    }

    if let Some((_, mut stream)) = stream {
        let _ = tokio::time::timeout(WRITE_TIMEOUT, stream.close()).await;
    }
}

/// Removes the writer if the peer's wantlist is empty; the next entry starts a new one.
fn retire(inner: &Arc<Inner>, peer: &PeerId) -> bool {
    let mut writers = inner.want_writers.lock();
    let idle = inner.fetching().client.is_idle(peer);
    if idle {
        writers.remove(peer);
    }
    idle
}

/// Sends one wantlist message, and opens a stream first if there is none.
async fn send(
    inner: &Arc<Inner>,
    peer: PeerId,
    stream: &mut Option<(Version, Stream)>,
    entries: &[WantlistEntry],
    full: bool,
) -> Result<(), NetError> {
    if stream.is_none() {
        // Nearly every peer speaks the newest version, so the first message does not wait for the
        // negotiation.
        let io = inner
            .net
            .streams()
            .propose(peer, PROTOCOLS[0], Some(Class::Bulk))
            .await?;
        *stream = Some((Version::of(PROTOCOLS[0]), io));
        match write_message(inner, peer, stream, entries, full).await {
            Err(NetError::Closed { .. }) => *stream = None,
            done => return done,
        }
    }

    write_message(inner, peer, stream, entries, full).await
}

async fn write_message(
    inner: &Arc<Inner>,
    peer: PeerId,
    stream: &mut Option<(Version, Stream)>,
    entries: &[WantlistEntry],
    full: bool,
) -> Result<(), NetError> {
    let (version, io) = inner.stream(peer, stream).await?;
    let bytes = encode_wants(entries, full, *version);
    let written = tokio::time::timeout(WRITE_TIMEOUT, async {
        io.write_all(&bytes).await?;
        io.flush().await?;
        io.confirm().await
    });

    match written.await {
        Ok(Ok(())) => {
            inner
                .counters
                .messages_sent
                .fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            Ok(())
        }
        Ok(Err(_)) => Err(NetError::Closed { peer }),
        Err(_) => Err(NetError::Timeout {
            what: "writing wants",
            limit: WRITE_TIMEOUT,
        }),
    }
}
