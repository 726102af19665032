//! The exchange service: its handle, the state shared by its tasks, and the execution of the
//! client's actions.

use std::{
    collections::{HashMap, HashSet},
    num::NonZeroUsize,
    sync::{Arc, atomic::AtomicU64},
    time::{Duration, Instant},
};

use bytes::Bytes;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, broadcast, mpsc, oneshot};

use ipfs_kit_base::{
    Cid, PeerId, Tasks, cid::Multihash, dag::outline::Fingerprint, deny::DenyList, time,
};
use ipfs_kit_net::{Class, Net, NetError, PeerEvent, Stream};
use ipfs_kit_store::Blocks;

use super::{
    ExchangeError, ExchangeStat, Session, admission,
    client::{Action, BitswapClient, ClientLimits, SessionId, SessionWait},
    http::Sources,
    inbound,
    inbound_limits::InboundLimits,
    message::{PROTOCOLS, Version},
    readers::{self, ReaderLists},
    replies,
    search::search,
    server::{BitswapServer, ServerLimits},
    stat::{Counters, Ledger},
    strays::Strays,
    waiters::{Outcome, RemovedWaiters, Waiters},
    wantlist,
};
use crate::routing::{
    Candidate, Routing,
    http::{HttpOptions, HttpRouting, is_endpoint},
};

/// Capacity of the queue of inbound streams.
const INBOUND_QUEUE_CAPACITY: usize = 256;
/// Tasks that assemble replies.
const REPLY_WORKERS: usize = 4;
/// Longest interval between checks of timeouts while blocks are wanted.
const MAX_TICK_INTERVAL: Duration = Duration::from_millis(20);
/// Shortest interval between checks of timeouts.
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(2);
/// How often the client gets new scores of peers while blocks are wanted.
const SCORE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The highest score of a peer in backoff, which makes it the last choice.
const BACKOFF_SCORE: f64 = 0.1;
/// Blocks that [`Inner::recheck`] looks up before it yields to other tasks.
const RECHECK_BATCH: usize = 256;
/// The blocks from outside its cluster that a member remembers. Readers ask at once, or when they
/// store a block that has passed through memory.
const MAX_FROM_OUTSIDE: NonZeroUsize = NonZeroUsize::new(65_536).expect("it is not 0");

/// Fetches and serves blocks. Cheap to clone; all clones are the same service.
#[derive(Clone)]
pub struct Exchange {
    pub(super) inner: Arc<Inner>,
    pub(super) asks_outside: bool,
}

/// The state shared by the tasks.
pub(super) struct Inner {
    pub(super) net: Net,
    pub(super) routing: Routing,
    pub(super) blocks: Blocks,
    pub(super) deny: DenyList,
    pub(super) http: Sources,
    pub(super) tasks: Tasks,
    fetching: Mutex<Fetching>,
    server: Mutex<BitswapServer>,
    /// Notified when the server may have a reply to send.
    pub(super) to_serve: Notify,
    /// Notified when the first block is wanted, to start the timer.
    clock: Notify,
    pub(super) want_writers: Mutex<HashMap<PeerId, Arc<Notify>>>,
    pub(super) reply_writers: Mutex<HashMap<PeerId, mpsc::Sender<replies::ReadyReply>>>,
    pub(super) inbound_limits: Arc<InboundLimits>,
    pub(super) counters: Counters,
    /// Incremented whenever blocks are stored. If it changes during a wantlist's lookup, the lookup
    /// is repeated.
    pub(super) stored_blocks: AtomicU64,
    /// Total bytes fetched, which determines when a background sync starts.
    pub(super) fetched_bytes: AtomicU64,
    /// On a member, the latest blocks that peers outside its cluster have sent.
    from_outside: Mutex<LruCache<Fingerprint, ()>>,
    pub(super) strays: Arc<Strays>,
    pub(super) reader_lists: ReaderLists,
}

/// The Bitswap client and the waiters for blocks.
pub(super) struct Fetching {
    pub(super) client: BitswapClient,
    waiters: Waiters,
    /// Received blocks that are being stored; the storing task delivers them.
    pub(super) storing: HashSet<Multihash>,
    /// The provider candidates of each session.
    pub(super) found: HashMap<SessionId, Vec<Candidate>>,
}

impl Exchange {
    /// Starts fetching and serving on `net`.
    pub fn start(net: Net, routing: Routing, blocks: Blocks, tasks: &Tasks) -> Exchange {
        let http = HttpRouting::new(net.clone(), routing.clone(), HttpOptions::default())
            .expect("the default options read no file");
        Exchange::start_with(net, routing, http, blocks, DenyList::default(), tasks)
    }

    /// As [`Exchange::start`], with sources beside Bitswap and with deny lists.
    pub fn start_with(
        net: Net,
        routing: Routing,
        http: HttpRouting,
        blocks: Blocks,
        deny: DenyList,
        tasks: &Tasks,
    ) -> Exchange {
        let incoming = net
            .streams()
            .accept(PROTOCOLS, Class::Bulk, INBOUND_QUEUE_CAPACITY);
        let reader_calls =
            net.streams()
                .accept(&[readers::PROTOCOL], Class::Bulk, INBOUND_QUEUE_CAPACITY);
        let events = net.peers().subscribe();
        let stored = blocks.subscribe();

        let inner = Arc::new(Inner {
            net,
            routing,
            blocks,
            deny,
            http: Sources::new(http),
            tasks: tasks.clone(),
            fetching: Mutex::new(Fetching {
                client: BitswapClient::new(ClientLimits::default()),
                waiters: Waiters::default(),
                storing: HashSet::new(),
                found: HashMap::new(),
            }),
            server: Mutex::new(BitswapServer::new(ServerLimits::default())),
            to_serve: Notify::new(),
            clock: Notify::new(),
            want_writers: Mutex::default(),
            reply_writers: Mutex::default(),
            inbound_limits: Arc::default(),
            from_outside: Mutex::new(LruCache::sparse(MAX_FROM_OUTSIDE)),
            strays: Arc::new(Strays::new()),
            reader_lists: ReaderLists::new(),
            counters: Counters::default(),
            fetched_bytes: AtomicU64::new(0),
            stored_blocks: AtomicU64::new(0),
        });
        inner.with_client(|client, now| {
            client.share_as(inner.net.local_peer());
            client.set_admitted(inner.net.filter().admitted(), now)
        });

        tasks.spawn("bitswap filter", admission::follow_filter(inner.clone()));
        tasks.spawn("bitswap inbound", inbound::accept(inner.clone(), incoming));
        tasks.spawn("readers", readers::serve(inner.clone(), reader_calls));
        tasks.spawn("bitswap peers", watch_peers(inner.clone(), events));
        tasks.spawn("bitswap store", watch_store(inner.clone(), stored));
        tasks.spawn("bitswap clock", run_clock(inner.clone()));
        for _ in 0..REPLY_WORKERS {
            tasks.spawn("bitswap replies", replies::assemble(inner.clone()));
        }

        Exchange {
            inner,
            asks_outside: false,
        }
    }

    /// The delegated routers and the gateways.
    pub fn http(&self) -> &HttpRouting {
        &self.inner.http.routing
    }

    /// Opens a session for the DAG of `root`, whose fetches share their providers. It ends when the
    /// last clone is dropped.
    pub fn session(&self, root: &Cid) -> Session {
        let id = self.inner.fetching().client.open(*root);
        if self.asks_outside {
            self.inner.fetching().client.allow_outside(id);
        } else if self.inner.routing.placements().is_some() {
            self.inner.fetching().client.ask_members_first(id);
        }

        // Add hinted providers now, or the first want would go to all connected peers.
        for (peer, _) in self.inner.routing.hints(root) {
            if self.inner.net.peers().is_connected(&peer) && self.inner.routing.usable(&peer) {
                self.inner
                    .with_client(|client, now| client.provider(id, peer, now));
            }
        }

        Session::new(self.inner.clone(), id)
    }

    /// As [`Exchange::session`]; [`Exchange::waits`] lists its wants under `request`.
    pub(crate) fn session_of(&self, root: &Cid, request: Option<Arc<str>>) -> Session {
        let session = self.session(root);
        if let Some(request) = request {
            self.inner
                .fetching()
                .client
                .set_request(session.id(), request);
        }
        session
    }

    /// Whether a block that this member has just received came from outside its cluster.
    pub(crate) fn is_from_outside(&self, cid: &Cid) -> bool {
        let block = Fingerprint::of(cid);
        self.inner.from_outside.lock().contains(&block)
    }

    pub(crate) fn strays(&self) -> &Arc<Strays> {
        &self.inner.strays
    }

    /// The sessions that wait for blocks, the longest waiting first, at most `limit`: those of one
    /// request, or all.
    pub fn waits(&self, request: Option<&str>, limit: usize) -> Vec<SessionWait> {
        self.inner
            .fetching()
            .client
            .waits(request, limit, time::now())
    }

    /// Returns a block, from the store or from peers within `timeout`.
    pub async fn fetch(&self, cid: &Cid, timeout: Duration) -> Result<Bytes, ExchangeError> {
        self.session(cid).get_within(cid, timeout).await
    }

    /// The exchange's counters and gauges.
    pub fn stat(&self) -> ExchangeStat {
        let mut stat = self.inner.counters.read();
        let fetching = self.inner.fetching();
        stat.wants = fetching.client.wants() as u64;
        stat.hedges = fetching.client.hedges();
        drop(fetching);
        stat.partners = self.inner.server().partners() as u64;
        stat
    }

    /// The Bitswap traffic with a peer.
    pub fn ledger(&self, peer: &PeerId) -> Ledger {
        self.inner.counters.ledgers.of(peer)
    }

    /// The blocks this node wants, at most `limit`.
    pub fn wantlist(&self, limit: usize) -> Vec<Cid> {
        self.inner.fetching().client.wantlist(limit)
    }

    /// The blocks a peer wants from this node.
    pub fn wantlist_of(&self, peer: &PeerId) -> Vec<Cid> {
        self.inner.server().wantlist(peer)
    }

    /// The peers that have sent a wantlist.
    pub fn partners(&self) -> Vec<PeerId> {
        self.inner.server().peers()
    }
}

impl Inner {
    pub(super) fn fetching(&self) -> MutexGuard<'_, Fetching> {
        self.fetching.lock()
    }

    pub(super) fn server(&self) -> MutexGuard<'_, BitswapServer> {
        self.server.lock()
    }

    /// Calls the client and executes the resulting actions.
    pub(super) fn with_client<T>(
        self: &Arc<Self>,
        call: impl FnOnce(&mut BitswapClient, Instant) -> T,
    ) -> T {
        let (result, actions) = {
            let mut fetching = self.fetching();
            let result = call(&mut fetching.client, time::now());
            (result, fetching.client.take_actions())
        };
        self.run_actions(actions);
        result
    }

    fn run_actions(self: &Arc<Self>, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Wake(peer) if is_endpoint(&peer) => self.http.wake(&peer),
                Action::Wake(peer) => wantlist::wake(self, peer),
                Action::Note(peer, observation) => {
                    self.routing.note(peer, observation);
                    let (score, usable) = self.rating(&peer);
                    self.fetching().client.rate(&peer, score, usable);
                }
                Action::Search { session, cid } => {
                    self.tasks
                        .spawn("find providers", search(self.clone(), session, cid));
                }
            }
        }
    }

    /// A peer's score for the client, and whether it may get requests. A peer in backoff gets them
    /// only when there is no other, a banned one never.
    pub(super) fn rating(&self, peer: &PeerId) -> (f64, bool) {
        let score = self.routing.score(peer);
        let banned = score.banned_until_ms.is_some();
        let value = if self.routing.usable(peer) {
            score.value
        } else {
            score.value.min(BACKOFF_SCORE)
        };
        (value, !banned)
    }

    /// Registers a waiter for a block. Dropping the guard removes it.
    pub(super) fn want(
        self: &Arc<Self>,
        session: SessionId,
        cid: &Cid,
    ) -> Result<(oneshot::Receiver<Outcome>, WaitGuard), ExchangeError> {
        let (id, arrived, actions, first) = {
            let mut fetching = self.fetching();
            let first = fetching.client.wants() == 0;
            if !fetching.client.want(session, *cid, time::now()) {
                return Err(ExchangeError::Busy {
                    limit: ClientLimits::default().wants,
                });
            }
            let (id, arrived) = fetching.waiters.add(session, *cid);
            (id, arrived, fetching.client.take_actions(), first)
        };

        self.run_actions(actions);
        if first {
            self.clock.notify_one();
        }

        Ok((
            arrived,
            WaitGuard {
                inner: self.clone(),
                session,
                cid: *cid,
                id,
            },
        ))
    }

    fn remove_waiter(self: &Arc<Self>, session: SessionId, cid: &Cid, id: u64) {
        let actions = {
            let mut fetching = self.fetching();
            if fetching.storing.contains(cid.hash()) && fetching.waiters.has(cid.hash()) {
                self.strays.expect(cid);
            }
            if !fetching.waiters.remove(session, cid, id) {
                return;
            }
            fetching.client.unwant(session, cid);
            fetching.client.take_actions()
        };
        self.run_actions(actions);
    }

    /// Notes that these received blocks are being stored.
    pub(super) fn begin_storing(&self, cids: &[Cid]) {
        let mut fetching = self.fetching();
        for cid in cids {
            fetching.storing.insert(*cid.hash());
            if !fetching.waiters.has(cid.hash()) {
                self.strays.expect(cid);
            }
        }
    }

    /// Delivers stored blocks from `peer` to their waiters. Returns how many were still wanted.
    pub(super) fn deliver(
        self: &Arc<Self>,
        peer: PeerId,
        blocks: Vec<(Cid, Bytes)>,
        at: Instant,
    ) -> usize {
        let sizes: Vec<(Cid, u32)> = blocks
            .iter()
            .map(|(cid, data)| (*cid, data.len() as u32))
            .collect();

        let (still_wanted, waiters, actions) = {
            let mut fetching = self.fetching();
            let still_wanted = fetching.client.arrived(peer, &sizes, at, time::now());
            let mut waiters = Vec::with_capacity(blocks.len());
            for (cid, _) in &blocks {
                fetching.storing.remove(cid.hash());
                waiters.push(fetching.take_waiters(cid));
            }
            (still_wanted, waiters, fetching.client.take_actions())
        };

        // Send the next requests first, so that the peer works while the blocks are delivered here.
        self.run_actions(actions);
        for ((_, data), waiters) in blocks.into_iter().zip(waiters) {
            waiters.notify(&Ok(data));
        }
        still_wanted.into_iter().filter(|f| *f).count()
    }

    /// Whether `peer` is a member of this node's cluster; `None` outside a cluster.
    pub(super) fn is_member(&self, peer: &PeerId) -> Option<bool> {
        self.routing.placements()?;
        Some(self.net.filter().admitted().peers.contains(peer))
    }

    /// Records for [`Exchange::is_from_outside`] who has sent these blocks.
    pub(super) fn note_sender(&self, is_member: bool, blocks: &[(Cid, Bytes)]) {
        let mut from_outside = self.from_outside.lock();
        for (cid, _) in blocks {
            if is_member {
                from_outside.pop(&Fingerprint::of(cid));
            } else {
                from_outside.put(Fingerprint::of(cid), ());
            }
        }
    }

    /// Delivers blocks that were stored, by any task, to the peers and sessions that want them.
    pub(super) async fn stored(self: &Arc<Self>, cids: &[Cid]) {
        self.stored_blocks
            .fetch_add(1, std::sync::atomic::Ordering::AcqRel);

        let peers_are_waiting = self.server().is_awaited();
        let wanted: Vec<Cid> = {
            let fetching = self.fetching();
            // Blocks received from a peer are delivered by the storing task, which also credits
            // that peer.
            let wanted = |cid: &&Cid| {
                fetching.waiters.has(cid.hash()) && !fetching.storing.contains(cid.hash())
            };
            cids.iter().filter(wanted).copied().collect()
        };

        if peers_are_waiting {
            for cid in cids {
                if let Some(size) = self.served_size(cid).await {
                    self.serve_arrival(cid, size);
                }
            }
        }

        for cid in wanted {
            if let Ok(Some(data)) = self.blocks.get(&cid).await {
                self.end_waiting(&cid, Ok(data));
            }
        }
    }

    /// Looks up all blocks that sessions and peers want.
    async fn recheck(self: &Arc<Self>) {
        // Forces wantlist lookups that are in progress to repeat.
        self.stored_blocks
            .fetch_add(1, std::sync::atomic::Ordering::AcqRel);

        let mut wanted: HashSet<Cid> = self.fetching().waiters.cids().collect();
        let peers = self.server().peers();
        for peer in peers {
            wanted.extend(self.server().missing(&peer));
        }

        let wanted: Vec<Cid> = wanted.into_iter().collect();
        for batch in wanted.chunks(RECHECK_BATCH) {
            self.stored(batch).await;
            tokio::task::yield_now().await;
        }
    }

    /// Ends all waits for a block that is stored or cannot be accepted, and cancels the requests
    /// for it.
    pub(super) fn end_waiting(self: &Arc<Self>, cid: &Cid, outcome: Outcome) {
        let (waiters, actions) = {
            let mut fetching = self.fetching();
            fetching.client.came(cid, time::now());
            (fetching.take_waiters(cid), fetching.client.take_actions())
        };
        self.run_actions(actions);
        waiters.notify(&outcome);
    }

    /// The size of a block; `None` if it is missing or must not be served to peers.
    pub(super) async fn served_size(&self, cid: &Cid) -> Option<u32> {
        let in_transit = || Some(self.blocks.transit().get(cid)?.len() as u32);
        self.blocks
            .served_size(cid)
            .await
            .or_else(in_transit)
            .filter(|_| self.deny.check_block(cid).is_ok())
    }

    /// Serves a newly stored block to the peers that want it.
    fn serve_arrival(&self, cid: &Cid, size: u32) {
        if self.server().came(cid, size) {
            self.to_serve.notify_one();
        }
    }

    /// The open stream to `peer`, or a new one, with its protocol version.
    pub(super) async fn stream<'a>(
        &self,
        peer: PeerId,
        cached: &'a mut Option<(Version, Stream)>,
    ) -> Result<&'a mut (Version, Stream), NetError> {
        match cached {
            Some(open) => Ok(open),
            None => {
                let (protocol, io) = self
                    .net
                    .streams()
                    .open(peer, PROTOCOLS, Class::Bulk)
                    .await?;
                Ok(cached.insert((Version::of(protocol), io)))
            }
        }
    }

    pub(super) fn found(&self, session: SessionId) -> Vec<Candidate> {
        self.fetching()
            .found
            .get(&session)
            .cloned()
            .unwrap_or_default()
    }

    pub(super) fn close(self: &Arc<Self>, session: SessionId) {
        let actions = {
            let mut fetching = self.fetching();
            fetching.found.remove(&session);
            fetching.client.close(session);
            fetching.client.take_actions()
        };
        self.run_actions(actions);
    }

    pub(super) fn peer_connected(self: &Arc<Self>, peer: PeerId) {
        let (score, usable) = self.rating(&peer);
        self.with_client(|client, now| client.connected(peer, score, usable, now));
    }

    fn peer_disconnected(self: &Arc<Self>, peer: PeerId) {
        if self.net.peers().is_connected(&peer) {
            return;
        }
        self.with_client(|client, now| client.disconnected(&peer, now));
        self.server().gone(&peer);
    }
}

impl Fetching {
    /// Removes the waiters for a CID's multihash, under any CID, and its wants.
    fn take_waiters(&mut self, cid: &Cid) -> RemovedWaiters {
        let waiters = self.waiters.take(cid.hash());
        for cid in waiters.cids() {
            self.client.came(cid, time::now());
        }
        waiters
    }
}

/// Removes a waiter, and its want, when dropped.
pub(super) struct WaitGuard {
    inner: Arc<Inner>,
    session: SessionId,
    cid: Cid,
    id: u64,
}

impl Drop for WaitGuard {
    fn drop(&mut self) {
        self.inner.remove_waiter(self.session, &self.cid, self.id);
    }
}

/// Reports connected and disconnected peers to the client and the server.
async fn watch_peers(inner: Arc<Inner>, mut events: broadcast::Receiver<PeerEvent>) {
    let mut known: HashSet<PeerId> = HashSet::new();
    let mut resync = true;
    loop {
        if std::mem::take(&mut resync) {
            let connected: HashSet<PeerId> = inner
                .net
                .peers()
                .connected()
                .into_iter()
                .map(|p| p.peer)
                .collect();
            for peer in connected.difference(&known) {
                inner.peer_connected(*peer);
            }
            for peer in known.difference(&connected) {
                inner.peer_disconnected(*peer);
            }
            known = connected;
        }

        match events.recv().await {
            Ok(PeerEvent::Connected(peer)) => {
                known.insert(peer);
                inner.peer_connected(peer);
            }
            Ok(PeerEvent::Disconnected(peer)) => {
                known.remove(&peer);
                inner.peer_disconnected(peer);
            }
            // The peer's list of protocols may have changed.
            Ok(PeerEvent::Identified(peer)) => inner.peer_connected(peer),
            Err(broadcast::error::RecvError::Lagged(_)) => resync = true,
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

/// Delivers newly stored blocks to sessions and peers.
async fn watch_store(inner: Arc<Inner>, mut stored: broadcast::Receiver<Arc<[Cid]>>) {
    loop {
        match stored.recv().await {
            Ok(cids) => inner.stored(&cids).await,
            Err(broadcast::error::RecvError::Lagged(_)) => {
                // Events were lost, so all wanted blocks are looked up; that covers the events
                // still queued.
                stored = stored.resubscribe();
                inner.recheck().await;
            }
            Err(broadcast::error::RecvError::Closed) => return,
        }
    }
}

/// Calls [`BitswapClient::tick`] while blocks are wanted.
async fn run_clock(inner: Arc<Inner>) {
    let mut last_refresh = time::now();
    loop {
        if inner.fetching().client.wants() == 0 {
            inner.clock.notified().await;
            continue;
        }

        let deadline = inner.fetching().client.next_deadline();
        let wait = deadline
            .map_or(MAX_TICK_INTERVAL, |at| {
                at.saturating_duration_since(time::now())
            })
            .min(MAX_TICK_INTERVAL);
        tokio::time::sleep(wait.max(MIN_TICK_INTERVAL)).await;

        inner.with_client(|client, now| client.tick(now));
        inner.fall_back();
        inner.search_readers();

        if last_refresh.elapsed() >= SCORE_REFRESH_INTERVAL {
            last_refresh = time::now();
            for peer in inner.net.peers().connected() {
                let (score, usable) = inner.rating(&peer.peer);
                // A peer whose streams failed is tried again while it stays connected.
                inner.with_client(|client, now| {
                    if client.knows(&peer.peer) {
                        client.rate(&peer.peer, score, usable);
                    } else {
                        client.connected(peer.peer, score, usable, now);
                    }
                });
            }
        }
    }
}
