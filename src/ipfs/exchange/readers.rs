//! Lets the members that read the same content find each other. A reader asks its source, which
//! lists those that have asked lately, and then introduces itself to each of them by the same
//! request. Start with [`search`].
//!
//! Only members get an answer. The client divides the blocks among the readers.

use std::{
    num::NonZeroUsize,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{AsyncWriteExt, StreamExt, future::join_all};
use lru::LruCache;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{
    Multiaddr, PeerId,
    dag::outline::Fingerprint,
    frame::{self, FrameError},
    retry::{self, Retry},
    time,
};
use ipfs_kit_net::{Class, Inbound};

use super::service::Inner;

pub(super) const PROTOCOL: &str = "/ipfs-kit/readers/1.0.0";

const MAX_REQUEST_BYTES: usize = 2 * 1024;
const MAX_RESPONSE_BYTES: usize = 32 * 1024;
const MAX_ADDRS: usize = 8;
/// The time for a request, with its dial and its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a read waits for the listed readers, some of which may be gone.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_millis(500);
/// The requests that are answered at once.
const CONCURRENT_CALLS: usize = 64;

const MAX_CONTENTS: NonZeroUsize = NonZeroUsize::new(256).expect("it is not 0");
/// The latest readers that are listed for one content.
const MAX_LISTED: usize = 9;
/// How long a reader stays listed. It asks again every 30 s while it reads.
const LISTING_TTL: Duration = Duration::from_secs(120);

#[derive(Serialize, Deserialize)]
struct Request {
    /// The root that the caller reads.
    content: Fingerprint,
    addrs: Vec<Multiaddr>,
}

#[derive(Serialize, Deserialize)]
struct Response {
    /// Whether the called member has read the content too.
    is_reader: bool,
    readers: Vec<(PeerId, Vec<Multiaddr>)>,
}

#[derive(Clone)]
struct Listed {
    peer: PeerId,
    addrs: Vec<Multiaddr>,
    at: Instant,
}

/// The members that have lately asked about each content.
pub(super) struct ReaderLists(Mutex<LruCache<Fingerprint, Vec<Listed>>>);

impl ReaderLists {
    pub(super) fn new() -> Self {
        ReaderLists(Mutex::new(LruCache::sparse(MAX_CONTENTS)))
    }

    /// Lists a reader, and returns the others.
    fn add(&self, content: Fingerprint, reader: Listed) -> Vec<Listed> {
        let mut lists = self.0.lock();
        let list = lists.get_or_insert_mut(content, Vec::new);
        list.retain(|other| other.peer != reader.peer && reader.at < other.at + LISTING_TTL);
        if list.len() >= MAX_LISTED {
            list.remove(0);
        }

        let others = list.clone();
        list.push(reader);
        others
    }
}

/// Finds the readers of `content` through `source`, and adds them to the client.
pub(super) async fn search(inner: Arc<Inner>, content: Fingerprint, source: PeerId) {
    let listed = introduce(&inner, content, source, Vec::new()).await;

    let introductions = listed
        .into_iter()
        .take(MAX_LISTED)
        .map(|(peer, addrs)| introduce(&inner, content, peer, addrs));
    let mut introductions = std::pin::pin!(join_all(introductions));
    let is_done = timeout(INTRODUCTION_TIMEOUT, &mut introductions)
        .await
        .is_ok();

    inner.with_client(|client, now| client.readers_found(content, now));
    if !is_done {
        introductions.await;
    }
}

/// Tells a member that this node reads `content`. Returns the other readers that it knows.
async fn introduce(
    inner: &Arc<Inner>,
    content: Fingerprint,
    peer: PeerId,
    addrs: Vec<Multiaddr>,
) -> Vec<(PeerId, Vec<Multiaddr>)> {
    if !inner.is_listed_member(&peer) {
        return Vec::new();
    }
    let Ok(Some(response)) = timeout(CALL_TIMEOUT, call(inner, content, peer, addrs)).await else {
        debug!(%peer, "failed to ask a member for other readers");
        return Vec::new();
    };

    if response.is_reader {
        inner.add_reader(content, peer);
    }
    response.readers
}

async fn call(
    inner: &Inner,
    content: Fingerprint,
    peer: PeerId,
    addrs: Vec<Multiaddr>,
) -> Option<Response> {
    inner.net.peers().reach(peer, addrs).await.ok()?;

    let mut own_addrs = inner.net.peers().announce_addrs();
    own_addrs.truncate(MAX_ADDRS);
    let request = Request {
        content,
        addrs: own_addrs,
    };

    // The peer closes the stream until it has learned that this node is a member.
    let mut retry = Retry::new(retry::CONNECT);
    loop {
        let opening = inner.net.streams().open(peer, &[PROTOCOL], Class::Bulk);
        let (_, mut stream) = opening.await.ok()?;
        if frame::write(&mut stream, &request).await.is_ok()
            && let Ok(Some(response)) = frame::read(&mut stream, MAX_RESPONSE_BYTES).await
        {
            return Some(response);
        }
        retry.wait().await;
    }
}

/// Answers the requests of members.
pub(super) async fn serve(inner: Arc<Inner>, incoming: mpsc::Receiver<Inbound>) {
    let inner = &inner;
    let serve_one = |call: Inbound| async move {
        let peer = call.peer;
        if inner.is_listed_member(&peer)
            && let Ok(Err(error)) = timeout(CALL_TIMEOUT, answer(inner, call)).await
        {
            debug!(%peer, %error, "failed to list the other readers");
        }
    };
    ReceiverStream::new(incoming)
        .for_each_concurrent(CONCURRENT_CALLS, serve_one)
        .await;
}

async fn answer(inner: &Arc<Inner>, mut call: Inbound) -> Result<(), FrameError> {
    let request = frame::read(&mut call.stream, MAX_REQUEST_BYTES).await?;
    let Some(Request { content, mut addrs }) = request else {
        return Ok(());
    };

    addrs.truncate(MAX_ADDRS);
    let caller = Listed {
        peer: call.peer,
        addrs,
        at: time::now(),
    };
    let others = inner.reader_lists.add(content, caller);

    // This leaves out the readers that have disconnected.
    let with_addrs = |other: Listed| {
        let peers = inner.net.peers();
        let addrs = peers.addresses_for(&call.peer, &other.peer, &other.addrs)?;
        Some((other.peer, addrs))
    };
    let response = Response {
        is_reader: inner.add_reader(content, call.peer),
        readers: others.into_iter().filter_map(with_addrs).collect(),
    };

    frame::write(&mut call.stream, &response).await?;
    Ok(call.stream.close().await?)
}

impl Inner {
    /// Starts the searches for readers that the client asks for.
    pub(super) fn search_readers(self: &Arc<Self>) {
        let searches = self.fetching().client.take_reader_searches();
        for (content, source) in searches {
            self.tasks
                .spawn("find readers", search(self.clone(), content, source));
        }
    }

    fn is_listed_member(&self, peer: &PeerId) -> bool {
        self.net.filter().admitted().peers.contains(peer)
    }

    fn add_reader(self: &Arc<Self>, content: Fingerprint, peer: PeerId) -> bool {
        // The connection's event may not have been processed yet.
        if !self.fetching().client.knows(&peer) && self.net.peers().is_connected(&peer) {
            self.peer_connected(peer);
        }
        self.with_client(|client, now| client.add_reader(content, peer, now))
    }
}
