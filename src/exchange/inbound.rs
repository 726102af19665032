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

use super::{
    ExchangeError,
    client::Verdict,
    frame::{self, Body, TooLong},
    inbound_limits::{MemoryReservation, StreamPermit},
    message::{IncomingMessage, RawBlock, Version, WantlistEntry, decode_all},
    server::SizedEntry,
    service::Inner,
};
use crate::{
    base::{Block, BlockError, Cid, Codec, PeerId, heavy, time},
    dag,
    net::{Inbound, Stream},
    store::StoreError,
};

/// Read timeout of a message without any progress.
const SILENCE: Duration = Duration::from_secs(30);
/// The same while other messages wait for memory.
const SILENCE_IN_NEED: Duration = Duration::from_secs(10);
/// After this time a message must have arrived at `SLOWEST` bytes per second or more.
const JUDGED_AFTER: Duration = Duration::from_secs(60);
const SLOWEST: usize = 1000;
/// Larger messages contain blocks; their progress is reported to the client.
const SMALL_BYTES: usize = 16 * 1024;
/// Progress is reported after so many bytes or this time.
const REPORT_EVERY: (usize, Duration) = (128 * 1024, Duration::from_millis(100));
/// Blocks of at most this many bytes in total are hashed in the stream's task.
const HASH_HERE_BYTES: usize = 32 * 1024;
/// A sync begins after this many bytes: the disk works during a fetch, which would otherwise wait
/// at every full segment.
const SYNC_EVERY: u64 = 16 * 1024 * 1024;

/// Accepts inbound streams.
pub(super) async fn accept(inner: Arc<Inner>, mut incoming: mpsc::Receiver<Inbound>) {
    while let Some(Inbound {
        peer,
        protocol,
        stream,
    }) = incoming.recv().await
    {
        let Some(permit) = inner.inbound_limits.enter(peer) else {
            tracing::debug!(%peer, "too many inbound bitswap streams; the new one is closed");
            continue;
        };
        super::replies::prepare(&inner, peer);
        let inner = inner.clone();
        inner.tasks.clone().spawn("bitswap stream", async move {
            if let Err(error) = read(&inner, &permit, Version::of(protocol), stream).await {
                tracing::debug!(%peer, %error, "reading a bitswap stream failed");
            }
            // Its last wantlist may have been processed after the disconnect event.
            if !inner.net.peers().is_connected(&peer) {
                inner.server().gone(&peer);
            }
        });
    }
}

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
        let arrival =
            (length > SMALL_BYTES).then(|| ReceiveGuard::begin(inner, permit.peer, length));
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
    let late = || std::io::Error::from(std::io::ErrorKind::TimedOut);
    let began = time::now();
    let mut body = Body::new(length);
    let mut reported = 0;
    let mut reported_at = began;
    while !body.is_whole() {
        reservation.grow(body.needs()).await;
        let mut silent = Duration::ZERO;
        loop {
            if let Ok(read) = tokio::time::timeout(SILENCE_IN_NEED, body.read(stream)).await {
                break read?;
            }
            silent += SILENCE_IN_NEED;
            if silent >= SILENCE || permit.others_wait() {
                return Err(late());
            }
        }
        let now = time::now();
        let received = body.received();
        let taken = now.saturating_duration_since(began);
        if taken > JUDGED_AFTER && received < taken.as_secs() as usize * SLOWEST {
            return Err(late());
        }
        if received - reported >= REPORT_EVERY.0
            || now.saturating_duration_since(reported_at) >= REPORT_EVERY.1
            || body.is_whole()
        {
            (reported, reported_at) = (received, now);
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

/// Processes a message. `held` is dropped when its blocks are stored.
async fn handle(
    inner: &Arc<Inner>,
    peer: PeerId,
    version: Version,
    (message, oversized): (IncomingMessage, Vec<RawBlock>),
    at: Instant,
    held: (MemoryReservation, Option<ReceiveGuard>),
) {
    if !message.presences.is_empty() {
        // Only the first presence of each CID counts, which bounds the work for a message that
        // contradicts itself.
        let mut said = HashSet::new();
        inner.with_client(|client, now| {
            for (cid, have) in message
                .presences
                .iter()
                .filter(|(cid, _)| said.insert(*cid))
            {
                client.presence(peer, cid, *have, now);
            }
        });
    }
    if message.full || !message.entries.is_empty() {
        take_wants(inner, peer, version, message.full, message.entries).await;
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
    if bytes <= HASH_HERE_BYTES {
        let hashed = hash(message.blocks);
        take_blocks(inner, peer, hashed, at).await;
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
        let Ok((hashed, oversized)) = crate::base::spawn_blocking(hashing).await else {
            return;
        };
        refuse_large(&work, peer, oversized);
        take_blocks(&work, peer, hashed, at).await;
        drop(held);
    });
}

/// Handles blocks over the size limit. A requested one ends the fetch and is not charged to the
/// peer.
fn refuse_large(
    inner: &Arc<Inner>,
    peer: PeerId,
    oversized: Vec<(Result<Cid, BlockError>, usize)>,
) {
    for (cid, bytes) in oversized {
        let judged = inner.with_client(|client, now| match &cid {
            Ok(cid) => client.inspect(peer, cid, bytes, now),
            Err(_) => {
                client.charge(peer, bytes as u64, now);
                Verdict::Unasked
            }
        });
        match judged {
            Verdict::Wanted(cid) => {
                tracing::info!(%peer, %cid, bytes, "a wanted block is too large to be accepted");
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
async fn take_wants(
    inner: &Arc<Inner>,
    peer: PeerId,
    version: Version,
    full: bool,
    entries: Vec<WantlistEntry>,
) {
    let before = inner.stored_blocks.load(Acquire);
    let is_served = inner.serves(&peer);
    let mut asked = Vec::with_capacity(entries.len());
    for entry in entries {
        let size = if entry.cancel || !is_served {
            None
        } else {
            inner.served_size(&entry.cid).await
        };
        asked.push(SizedEntry { entry, size });
    }
    let missing: Vec<Cid> = asked
        .iter()
        .filter(|a| a.size.is_none() && !a.entry.cancel)
        .map(|a| a.entry.cid)
        .collect();
    inner.server().wants(peer, version, full, asked);
    if inner.serves(&peer) && (!is_served || inner.stored_blocks.load(Acquire) != before) {
        for cid in missing {
            if let Some(size) = inner.served_size(&cid).await {
                inner.server().came(&cid, size);
            }
        }
    }
    inner.to_serve.notify_one();
}

pub(super) struct Hashed {
    /// `None` when the prefix names an inadmissible CID; the links are `None` when the block is
    /// malformed.
    block: Option<(Block, Option<Vec<Cid>>)>,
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
        .inspect_err(|error| tracing::debug!(cid = %block.cid(), %error, "a malformed block is kept as raw bytes"))
        .ok()
}

/// Checks hashed blocks against the wantlist, stores the wanted ones and delivers them to waiting
/// sessions.
pub(super) async fn take_blocks(
    inner: &Arc<Inner>,
    peer: PeerId,
    hashed: Vec<Hashed>,
    at: Instant,
) {
    let mut wanted: HashMap<Cid, (Block, Option<Vec<Cid>>)> = HashMap::new();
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
    inner
        .fetching()
        .storing
        .extend(storing.iter().map(|cid| *cid.hash()));
    let mut blocks = Vec::with_capacity(wanted.len());
    let mut data: Vec<(Cid, Bytes)> = Vec::with_capacity(wanted.len());
    for (cid, mut new) in wanted {
        if cid != *new.0.cid() {
            // Wanted under another CID with the same multihash, whose codec determines the links.
            heavy::step(dag::decoding_cost(&cid, new.0.data())).await;
            let Ok(block) = Block::verify(cid, new.0.into_data()) else {
                inner.fetching().storing.remove(cid.hash());
                continue;
            };
            new = (block.clone(), links(&block));
        }
        let Ok(new) = dag::with_links(new.0, new.1) else {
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
    match inner.blocks.put_fetched(blocks).await {
        Ok(()) => {}
        // Sessions still get the blocks; a pin fails later because they are missing.
        Err(error @ StoreError::Limit { .. }) => {
            tracing::debug!(%error, "fetched blocks are not stored")
        }
        Err(error) => tracing::error!(%error, "fetched blocks could not be stored"),
    }
    let count = data.len();
    let bytes = data.iter().map(|(_, d)| d.len() as u64).sum();
    let fresh = inner.deliver(peer, data, at);
    inner.counters.received.add(count as u64, bytes);
    if inner.fetched_bytes.fetch_add(bytes, Relaxed) % SYNC_EVERY + bytes >= SYNC_EVERY {
        inner.blocks.begin_sync();
    }
    inner
        .counters
        .ledgers
        .change(peer, |ledger| ledger.received_bytes += bytes);
    if fresh < count {
        inner.counters.duplicates.add((count - fresh) as u64, 0);
    }
}
