//! Reads inbound Bitswap messages: one task per stream, many streams per peer (Go nodes open one
//! for every reply). Blocks are hashed in other tasks, while the next message is read.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::Ordering::{Acquire, Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::sync::mpsc;

use ipfs_kit_base::{Block, BlockError, Cid, Codec, PeerId, dag, heavy, time};
use ipfs_kit_net::{Inbound, Stream};
use ipfs_kit_store::StoreError;

use super::{
    ExchangeError,
    client::Verdict,
    frame::{self, Body, TooLong},
    inbound_limits::{MemoryReservation, StreamPermit},
    message::{IncomingMessage, RawBlock, Version, WantlistEntry, decode_all},
    server::SizedEntry,
    service::Inner,
    strays::Arrival,
};

/// Read timeout of a message without any progress.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The read timeout while other messages wait for memory.
const CONTENDED_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time, a message must have averaged at least [`MIN_BYTES_PER_SECOND`].
const RATE_CHECK_DELAY: Duration = Duration::from_secs(60);
const MIN_BYTES_PER_SECOND: usize = 1000;
/// Larger messages contain blocks; their progress is reported to the client.
const SMALL_MESSAGE_BYTES: usize = 16 * 1024;
/// Progress is reported after this many bytes or after [`REPORT_INTERVAL`], whichever is first.
const REPORT_BYTES: usize = 128 * 1024;
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Blocks of at most this many bytes in total are hashed in the stream's task.
const INLINE_HASH_BYTES: usize = 32 * 1024;
/// A background sync starts after this many fetched bytes. Otherwise a fetch would wait for the
/// disk at every full segment.
const BYTES_PER_SYNC: u64 = 16 * 1024 * 1024;

/// Accepts inbound streams.
pub(super) async fn accept(inner: Arc<Inner>, mut incoming: mpsc::Receiver<Inbound>) {
    while let Some(Inbound {
        peer,
        protocol,
        stream,
    }) = incoming.recv().await
    {
        let Some(permit) = inner.inbound_limits.enter(peer) else {
            debug!(%peer, "rejected a bitswap stream: too many inbound streams");
            continue;
        };

        super::replies::prepare(&inner, peer);
        let inner = inner.clone();
        inner.tasks.clone().spawn("bitswap stream", async move {
            if let Err(error) = read(&inner, &permit, Version::of(protocol), stream).await {
                debug!(%peer, %error, "failed to read a bitswap stream");
            }

            // The peer's last wantlist may have been processed after the disconnect event.
            if !inner.net.peers().is_connected(&peer) {
                inner.server().gone(&peer);
            }
        });
    }
}

/// Reads and handles a stream's messages until it ends.
async fn read(
    inner: &Arc<Inner>,
    permit: &StreamPermit,
    version: Version,
    mut stream: Stream,
) -> std::io::Result<()> {
    loop {
        let length = match frame::read_length(&mut stream).await {
            Ok(Some(length)) => length,
            Ok(None) => return Ok(()),
            Err(error) => {
                if let Some(TooLong { bytes }) =
                    error.get_ref().and_then(|error| error.downcast_ref())
                {
                    inner.with_client(|client, now| {
                        client.too_long(permit.peer, *bytes as u64, now)
                    });
                }
                return Err(error);
            }
        };

        let arrival = if length > SMALL_MESSAGE_BYTES {
            Some(ReceiveGuard::begin(inner, permit.peer, length))
        } else {
            None
        };
        let mut reservation = permit.reservation();
        let body = read_body(
            inner,
            permit,
            &mut reservation,
            arrival.as_ref(),
            &mut stream,
            length,
        )
        .await?;

        let at = time::now();
        inner.counters.messages_received.fetch_add(1, Relaxed);
        let message = decode_all(body)
            .map_err(|e| std::io::Error::new(std::io::ErrorKind::InvalidData, e))?;
        handle(
            inner,
            permit.peer,
            version,
            message,
            at,
            (reservation, arrival),
        )
        .await;
    }
}

/// Reads a message's body while it makes progress, reserving memory as it arrives.
async fn read_body(
    inner: &Inner,
    permit: &StreamPermit,
    reservation: &mut MemoryReservation,
    arrival: Option<&ReceiveGuard>,
    stream: &mut Stream,
    length: usize,
) -> std::io::Result<Bytes> {
    let timed_out = || std::io::Error::from(std::io::ErrorKind::TimedOut);
    let began = time::now();
    let mut body = Body::new(length);
    let mut reported = 0;
    let mut reported_at = began;

    while !body.is_complete() {
        reservation.grow(body.bytes_to_reserve()).await;

        let mut silent = Duration::ZERO;
        loop {
            if let Ok(read) = tokio::time::timeout(CONTENDED_READ_TIMEOUT, body.read(stream)).await
            {
                break read?;
            }
            silent += CONTENDED_READ_TIMEOUT;
            if silent >= READ_TIMEOUT || permit.is_contended() {
                return Err(timed_out());
            }
        }

        let now = time::now();
        let received = body.received();
        let elapsed = now.saturating_duration_since(began);
        if elapsed > RATE_CHECK_DELAY
            && received < elapsed.as_secs() as usize * MIN_BYTES_PER_SECOND
        {
            return Err(timed_out());
        }

        if received - reported >= REPORT_BYTES
            || now.saturating_duration_since(reported_at) >= REPORT_INTERVAL
            || body.is_complete()
        {
            reported = received;
            reported_at = now;
            match arrival {
                Some(arrival) => arrival.progress(received, now),
                None => inner.fetching().client.heard(&permit.peer, now),
            }
        }
    }

    Ok(body.into_bytes())
}

/// A message with blocks that is being received or processed; until it is dropped, its blocks are
/// not requested again.
pub(super) struct ReceiveGuard {
    inner: Arc<Inner>,
    peer: PeerId,
    id: u64,
}

impl ReceiveGuard {
    pub(super) fn begin(inner: &Arc<Inner>, peer: PeerId, length: usize) -> ReceiveGuard {
        let id = inner
            .fetching()
            .client
            .message_started(&peer, length, time::now());
        ReceiveGuard {
            inner: inner.clone(),
            peer,
            id,
        }
    }

    pub(super) fn progress(&self, received: usize, now: Instant) {
        self.inner
            .fetching()
            .client
            .message_progress(&self.peer, self.id, received, now);
    }
}

impl Drop for ReceiveGuard {
    fn drop(&mut self) {
        self.inner
            .fetching()
            .client
            .message_ended(&self.peer, self.id);
    }
}

/// Processes a message. `guards` are dropped when its blocks are stored.
async fn handle(
    inner: &Arc<Inner>,
    peer: PeerId,
    version: Version,
    (message, oversized): (IncomingMessage, Vec<RawBlock>),
    at: Instant,
    guards: (MemoryReservation, Option<ReceiveGuard>),
) {
    if !message.presences.is_empty() {
        // Only the first presence of each CID counts, which bounds the work for a message that
        // contradicts itself.
        let mut seen = HashSet::new();
        inner.with_client(|client, now| {
            for (cid, have) in message
                .presences
                .iter()
                .filter(|(cid, _)| seen.insert(*cid))
            {
                client.presence(peer, cid, *have, now);
            }
        });
    }

    if message.full || !message.entries.is_empty() {
        handle_wants(inner, peer, version, message.full, message.entries).await;
    }

    if message.blocks.is_empty() && oversized.is_empty() {
        return;
    }
    let bytes: usize = message
        .blocks
        .iter()
        .chain(&oversized)
        .map(|b| b.data.len())
        .sum();
    if !inner.fetching().client.owes_anything(&peer) {
        // Without requests to this peer its blocks need no hashing.
        inner.counters.unasked.add(
            (message.blocks.len() + oversized.len()) as u64,
            bytes as u64,
        );
        inner.with_client(|client, now| client.charge(peer, bytes as u64, now));
        return;
    }

    if bytes <= INLINE_HASH_BYTES {
        let hashed = hash(message.blocks);
        handle_blocks(inner, peer, hashed, at).await;
        return;
    }

    let work = inner.clone();
    inner.tasks.spawn("bitswap blocks", async move {
        let hashing = move || {
            (
                hash(message.blocks),
                oversized.iter().map(|b| (b.cid(), b.data.len())).collect(),
            )
        };
        let Ok((hashed, oversized)) = ipfs_kit_base::spawn_blocking(hashing).await else {
            return;
        };
        reject_oversized(&work, peer, oversized);
        handle_blocks(&work, peer, hashed, at).await;
        drop(guards);
    });
}

/// Handles blocks over the size limit. A requested one ends the fetch and is not charged to the
/// peer.
fn reject_oversized(
    inner: &Arc<Inner>,
    peer: PeerId,
    oversized: Vec<(Result<Cid, BlockError>, usize)>,
) {
    for (cid, bytes) in oversized {
        let verdict = inner.with_client(|client, now| match &cid {
            Ok(cid) => client.inspect(peer, cid, bytes, now),
            Err(_) => {
                client.charge(peer, bytes as u64, now);
                Verdict::Unasked
            }
        });

        match verdict {
            Verdict::Wanted(cid) => {
                info!(%peer, %cid, bytes, "a wanted block is too large to be accepted");
                let error = ExchangeError::TooLarge {
                    cid: Box::new(cid),
                    bytes: bytes as u64,
                };
                inner.end_waiting(&cid, Err(error));
            }
            Verdict::Late => {}
            Verdict::Unasked => inner.counters.unasked.add(1, bytes as u64),
        }
    }
}

/// Looks up the sizes of wanted blocks in the store and passes the wantlist to the server.
async fn handle_wants(
    inner: &Arc<Inner>,
    peer: PeerId,
    version: Version,
    full: bool,
    entries: Vec<WantlistEntry>,
) {
    inner.with_client(|client, now| client.note_wantlist(peer, &entries, now));

    let before = inner.stored_blocks.load(Acquire);
    let is_served = inner.serves(&peer);

    let mut sized_entries = Vec::with_capacity(entries.len());
    for entry in entries {
        let size = if entry.cancel || !is_served {
            None
        } else {
            inner.served_size(&entry.cid).await
        };
        sized_entries.push(SizedEntry { entry, size });
    }

    let missing: Vec<Cid> = sized_entries
        .iter()
        .filter(|a| a.size.is_none() && !a.entry.cancel)
        .map(|a| a.entry.cid)
        .collect();
    inner.server().wants(peer, version, full, sized_entries);

    // Look again if a block was stored, or the peer was admitted, during the lookups.
    if inner.serves(&peer) && (!is_served || inner.stored_blocks.load(Acquire) != before) {
        for cid in missing {
            if let Some(size) = inner.served_size(&cid).await {
                inner.server().came(&cid, size);
            }
        }
    }
    inner.to_serve.notify_one();
}

/// A block and its links, which are `None` if the block is malformed.
type LinkedBlock = (Block, Option<Vec<Cid>>);

/// A received block after hashing.
pub(super) struct Hashed {
    /// `None` if the block's CID prefix is invalid or not allowed.
    block: Option<LinkedBlock>,
    bytes: usize,
}

impl Hashed {
    pub(super) fn of(block: Block) -> Hashed {
        let bytes = block.data().len();
        let links = links(&block);
        Hashed {
            block: Some((block, links)),
            bytes,
        }
    }
}

fn hash(blocks: Vec<RawBlock>) -> Vec<Hashed> {
    let hash = |raw: RawBlock| {
        let bytes = raw.data.len();
        raw.hash().map_or(Hashed { block: None, bytes }, Hashed::of)
    };
    blocks.into_iter().map(hash).collect()
}

fn links(block: &Block) -> Option<Vec<Cid>> {
    dag::links(block.cid(), block.data())
        .inspect_err(|error| {
            debug!(cid = %block.cid(), %error, "storing a malformed block as raw bytes");
        })
        .ok()
}

/// Checks hashed blocks against the wantlist, stores the wanted ones and delivers them to waiting
/// sessions.
pub(super) async fn handle_blocks(
    inner: &Arc<Inner>,
    peer: PeerId,
    hashed: Vec<Hashed>,
    at: Instant,
) {
    let mut wanted: HashMap<Cid, LinkedBlock> = HashMap::new();
    let mut storing: Vec<Cid> = Vec::new();
    inner.with_client(|client, now| {
        for Hashed { block, bytes } in hashed {
            let Some((block, links)) = block else {
                inner.counters.unasked.add(1, bytes as u64);
                client.charge(peer, bytes as u64, now);
                continue;
            };
            match client.inspect(peer, block.cid(), bytes, now) {
                Verdict::Wanted(cid) => {
                    storing.push(cid);
                    wanted.insert(cid, (block, links));
                }
                Verdict::Late => {
                    inner.counters.duplicates.add(1, bytes as u64);
                    client.duplicate(&peer, bytes, at);
                }
                Verdict::Unasked => inner.counters.unasked.add(1, bytes as u64),
            }
        }
    });
    if wanted.is_empty() {
        return;
    }

    inner.begin_storing(&storing);
    store_and_deliver(inner, peer, wanted, at).await;
}

/// Stores blocks under the CIDs by which they are wanted, and delivers them to their waiters.
async fn store_and_deliver(
    inner: &Arc<Inner>,
    peer: PeerId,
    wanted: HashMap<Cid, LinkedBlock>,
    at: Instant,
) {
    let mut blocks = Vec::with_capacity(wanted.len());
    let mut data: Vec<(Cid, Bytes)> = Vec::with_capacity(wanted.len());
    for (cid, (mut block, mut block_links)) in wanted {
        if cid != *block.cid() {
            // Wanted under another CID with the same multihash, whose codec determines the links.
            heavy::step(dag::decoding_cost(&cid, block.data())).await;
            let Ok(verified) = Block::verify(cid, block.into_data()) else {
                inner.fetching().storing.remove(cid.hash());
                continue;
            };
            block = verified;
            block_links = links(&block);
        }

        let Ok(new) = dag::with_links(block, block_links) else {
            inner.fetching().storing.remove(cid.hash());
            continue;
        };
        if !new.links.is_empty()
            && Codec::from(cid.codec()) == Codec::DagPb
            && let Some(bytes) = dag::pb::mean_chunk_bytes(new.block.data())
        {
            inner.fetching().client.expect_children(&cid, bytes);
        }
        data.push((cid, new.block.data().clone()));
        blocks.push(new);
    }

    let is_from_member = inner.is_member(&peer);
    let mut arrivals = Vec::new();
    if let Some(is_from_member) = is_from_member {
        inner.note_sender(is_from_member, &data);
        arrivals.extend(blocks.iter().map(Arrival::of));
    }

    let stored = inner.blocks.put_fetched(blocks).await;
    inner
        .strays
        .note_put(&inner.blocks, &arrivals, stored.is_ok())
        .await;
    match stored {
        Ok(()) => {}
        // Sessions still get the blocks; a pin fails later because they are missing.
        Err(error @ StoreError::Limit { .. }) => {
            debug!(%error, "fetched blocks were not stored: storage is full")
        }
        Err(error) => error!(%error, "failed to store fetched blocks"),
    }

    // The store reports its new blocks itself, but not those that pass through or are cached.
    if inner.blocks.transit().was_used() || inner.blocks.disk_cache().is_some() {
        let cids: Vec<Cid> = data.iter().map(|(cid, _)| *cid).collect();
        inner.stored(&cids).await;
    }

    let count = data.len();
    let bytes = data.iter().map(|(_, d)| d.len() as u64).sum();
    let still_wanted = inner.deliver(peer, data, at);

    inner.counters.received.add(count as u64, bytes);
    if inner.fetched_bytes.fetch_add(bytes, Relaxed) % BYTES_PER_SYNC + bytes >= BYTES_PER_SYNC {
        inner.blocks.begin_sync();
    }
    inner
        .counters
        .ledgers
        .change(peer, |ledger| ledger.received_bytes += bytes);
    if still_wanted < count {
        inner
            .counters
            .duplicates
            .add((count - still_wanted) as u64, 0);
    }

    if let Some(is_from_member) = is_from_member {
        let listing = inner.strays.list(&inner.blocks, &arrivals, is_from_member);
        if let Err(error) = listing.await {
            warn!(%error, "failed to record the root of fetched content");
        }
    }
}
