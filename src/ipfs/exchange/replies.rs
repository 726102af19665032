//! Serves blocks: reads them from the store and writes replies, on one long-lived stream per peer.

use std::{
    sync::{
        Arc,
        atomic::Ordering::{Acquire, Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{AsyncWriteExt, StreamExt, stream};
use tokio::sync::mpsc;

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_net::{Class, NetError, Stream};

use super::{
    message::{PROTOCOLS, Reply, Version},
    patience::{self, CONTENDED_WRITE_TIMEOUT, WriteError},
    server::ReplyJob,
    service::Inner,
};

/// Blocks of one reply read concurrently.
const READ_AHEAD: usize = 4;
/// Capacity of a peer's queue of replies; the server has fewer outstanding per peer.
const QUEUE_CAPACITY: usize = 64;
/// An idle stream is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A reply with its blocks, ready to be written.
pub(super) struct ReadyReply {
    reply: Reply,
    /// The size of the [`ReplyJob`], to be released in the server.
    bytes: usize,
}

/// Takes jobs from the server, reads their blocks and queues the replies for the peers' streams.
pub(super) async fn assemble(inner: Arc<Inner>) {
    loop {
        let job = inner.server().pop();
        let Some(job) = job else {
            inner.to_serve.notified().await;
            continue;
        };
        // Another worker may take the next job.
        inner.to_serve.notify_one();

        // A slow archive must not hold up local blocks. The server's limit of outstanding bytes
        // bounds these tasks.
        if inner.blocks.has_archive()
            && job
                .blocks
                .iter()
                .any(|(cid, _)| inner.blocks.is_archived(cid))
        {
            let shared = inner.clone();
            inner
                .tasks
                .spawn("bitswap reply from the archive", async move {
                    answer(&shared, job).await
                });
        } else {
            answer(&inner, job).await;
        }
    }
}

/// Reads a job's blocks and queues the reply.
async fn answer(inner: &Arc<Inner>, job: ReplyJob) {
    let peer = job.peer;
    let bytes = job.bytes;
    if !inner.serves(&peer) {
        return release(inner, &peer, bytes, true);
    }

    let reply = read(inner, job).await;
    let empty = reply.is_empty();
    if empty || !enqueue(inner, peer, ReadyReply { reply, bytes }) {
        release(inner, &peer, bytes, empty);
    }
}

/// Returns a reply's outstanding bytes to the server, which may then have another reply to send.
fn release(inner: &Inner, peer: &PeerId, bytes: usize, succeeded: bool) {
    if succeeded {
        inner.server().sent(peer, bytes);
    } else {
        inner.server().failed(peer, bytes);
    }
    inner.to_serve.notify_one();
}

/// Builds a job's reply from the store. An unavailable block becomes a DONT_HAVE, if the peer asked
/// for one.
async fn read(inner: &Inner, job: ReplyJob) -> Reply {
    let peer = job.peer;
    let before = inner.stored_blocks.load(Acquire);
    let mut reply = Reply {
        blocks: Vec::new(),
        presences: job.presences,
        pending_bytes: job.pending_bytes,
    };

    let read = |(cid, send_dont_have): (Cid, bool)| async move {
        let stored = inner.blocks.get_served(&cid).await;
        let data = stored.map(|data| data.or_else(|| inner.blocks.transit().get(&cid)));
        (cid, send_dont_have, data)
    };
    let mut blocks = stream::iter(job.blocks).map(read).buffered(READ_AHEAD);
    while let Some((cid, send_dont_have, data)) = blocks.next().await {
        match data {
            // A deny list may have changed since the want arrived.
            Ok(Some(data)) if inner.deny.check_block(&cid).is_ok() => {
                reply.blocks.push((cid, data))
            }
            Ok(_) => {
                if send_dont_have {
                    reply.presences.push((cid, false));
                }

                // The block was removed after its lookup. The peer gets it when it is stored again,
                // which may have just happened.
                inner.server().vanished(&peer, &cid);
                if inner.stored_blocks.load(Acquire) != before
                    && let Some(size) = inner.served_size(&cid).await
                {
                    inner.server().came(&cid, size);
                }
            }
            Err(error) => {
                warn!(%cid, %error, "failed to read a block for a peer");
                if send_dont_have {
                    reply.presences.push((cid, false));
                }
            }
        }
    }

    reply
}

/// Queues a reply for the peer's writer, which is started if needed. Returns false if the queue is
/// full or closed.
fn enqueue(inner: &Arc<Inner>, peer: PeerId, ready: ReadyReply) -> bool {
    let mut reply_writers = inner.reply_writers.lock();
    reply_writers
        .entry(peer)
        .or_insert_with(|| start_writer(inner, peer, false))
        .try_send(ready)
        .is_ok()
}

/// Opens the stream for replies when a peer opens its own, so that the first reply waits for no
/// negotiation.
pub(super) fn prepare(inner: &Arc<Inner>, peer: PeerId) {
    // A peer that got this node's wants has most likely opened its stream to reply.
    if !inner.want_writers.lock().contains_key(&peer) {
        let mut reply_writers = inner.reply_writers.lock();
        reply_writers
            .entry(peer)
            .or_insert_with(|| start_writer(inner, peer, true));
    }
}

fn start_writer(inner: &Arc<Inner>, peer: PeerId, open_now: bool) -> mpsc::Sender<ReadyReply> {
    let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
    inner.tasks.spawn(
        "bitswap reply stream",
        write(inner.clone(), peer, open_now, queue),
    );
    sender
}

/// Writes a peer's queued replies until the queue has been empty for [`IDLE_TIMEOUT`].
async fn write(
    inner: Arc<Inner>,
    peer: PeerId,
    open_now: bool,
    mut queue: mpsc::Receiver<ReadyReply>,
) {
    let mut stream: Option<(Version, Stream)> = None;
    if open_now
        && let Some(io) = inner
            .net
            .streams()
            .try_propose(peer, PROTOCOLS[0], Class::Bulk)
            .await
    {
        stream = Some((Version::of(PROTOCOLS[0]), io));
    }

    loop {
        let ready = match tokio::time::timeout(IDLE_TIMEOUT, queue.recv()).await {
            Ok(Some(ready)) => ready,
            Ok(None) => break,
            Err(_) => {
                // The lock keeps new replies out of the queue.
                let mut reply_writers = inner.reply_writers.lock();
                if queue.is_empty() {
                    reply_writers.remove(&peer);
                    break;
                }
                continue;
            }
        };
        if !inner.serves(&peer) {
            release(&inner, &peer, ready.bytes, true);
            continue;
        }

        // A peer that has restarted asks on a new connection, and what is written to the former one
        // is lost. A relay is left as soon as there is a direct connection.
        let superseded =
            stream.take_if(|(_, io)| inner.net.streams().is_superseded(&peer, Class::Bulk, io));
        if let Some((_, former)) = superseded {
            inner
                .tasks
                .spawn("former bitswap reply stream", close(former));
        }

        let flush = queue.is_empty();
        let mut result = send(&inner, peer, &mut stream, &ready.reply, flush).await;
        if matches!(result, Err(NetError::Closed { .. })) && stream.take().is_some() {
            // The peer may have closed the idle stream, or refused the proposed version: retry once
            // on a new one.
            result = send(&inner, peer, &mut stream, &ready.reply, flush).await;
        }

        let succeeded = result.is_ok();
        if let Err(error) = result {
            debug!(%peer, %error, "failed to send a bitswap reply");
            stream = None;
            // A peer sends its wantlist again only after it reconnects.
            if !inner.net.peers().is_connected(&peer) {
                inner.server().gone(&peer);
            }
            if matches!(error, NetError::Timeout { .. }) {
                // The peer does not read: the queued replies would hold their memory until they
                // time out too.
                while let Ok(ready) = queue.try_recv() {
                    release(&inner, &peer, ready.bytes, false);
                }
            }
        }
        release(&inner, &peer, ready.bytes, succeeded);
    }

    if let Some((_, stream)) = stream {
        close(stream).await;
    }
}

async fn close(mut stream: Stream) {
    let _ = tokio::time::timeout(CONTENDED_WRITE_TIMEOUT, stream.close()).await;
}

async fn send(
    inner: &Arc<Inner>,
    peer: PeerId,
    stream: &mut Option<(Version, Stream)>,
    reply: &Reply,
    flush: bool,
) -> Result<(), NetError> {
    let (version, io) = inner.stream(peer, stream).await?;
    if reply.blocks.is_empty() && !version.has_presences() {
        return Ok(());
    }

    let segments = reply.encode(*version);
    write_with_timeouts(inner, peer, io, &segments, flush).await?;

    let data: u64 = reply.blocks.iter().map(|(_, data)| data.len() as u64).sum();
    inner.counters.sent.add(reply.blocks.len() as u64, data);
    if data > 0 {
        inner
            .counters
            .ledgers
            .change(peer, |ledger| ledger.sent_bytes += data);
    }
    inner
        .counters
        .presences_sent
        .fetch_add(reply.presences.len() as u64, Relaxed);
    inner.counters.messages_sent.fetch_add(1, Relaxed);
    Ok(())
}

/// Writes a reply while the peer reads it.
async fn write_with_timeouts(
    inner: &Inner,
    peer: PeerId,
    io: &mut Stream,
    segments: &[Bytes],
    flush: bool,
) -> Result<(), NetError> {
    let is_contended = || inner.server().is_crowded();
    let writing = async {
        patience::write(io, segments, is_contended).await?;
        patience::step(io.confirm(), is_contended).await?;
        if flush {
            patience::step(io.flush(), is_contended).await
        } else {
            Ok(())
        }
    };

    writing.await.map_err(|error| match error {
        WriteError::Closed => NetError::Closed { peer },
        WriteError::TimedOut(limit) => NetError::Timeout {
            what: "writing a reply",
            limit,
        },
    })
}
