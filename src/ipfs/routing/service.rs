//! The routing service: one handle for reputation, provider searches, hints and provider records.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Cid, Multiaddr, PeerId, Tasks, spawn_blocking, time};
use ipfs_kit_net::{Admitted, Audience, Dht, Net};
use ipfs_kit_store::{Blocks, Kv, kv::MemoryKv};

pub use super::announcements::ProvideStat;
use super::{
    Observation, Score,
    all_blocks::{self, NewRoots},
    announcer::Announcer,
    audience::Withheld,
    copies::{self, NewCopy},
    find::{CandidateFilter, Hints},
    placement::{Locator, Placements},
    reputation_store::ReputationStore,
};

/// Capacity of a search's result channel.
const CANDIDATE_CAPACITY: usize = 64;
/// Maximum number of DHT providers per search. It is high because many have left; the caller ends
/// the search when it has reached enough.
const MAX_DHT_PROVIDERS: usize = 256;
/// Maximum number of connected peers that a search returns for their earlier deliveries.
const MAX_CONNECTED_CANDIDATES: usize = 8;
/// Maximum number of concurrent searches in the DHT.
const MAX_SEARCHES: usize = 64;
/// The number of copies that may wait for their announcement.
const COPIES_CAPACITY: usize = 16_384;

/// Where a candidate comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CandidateSource {
    /// A provider record of the DHT.
    Dht {
        /// The peer that returned the record.
        from: PeerId,
    },
    /// A connected peer that has delivered blocks before.
    Connected,
    /// A local hint ([`Routing::hint`]).
    Hint,
}

/// A possible provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The peer.
    pub peer: PeerId,
    /// The peer's known addresses.
    pub addrs: Vec<Multiaddr>,
    /// How the peer was found.
    pub source: CandidateSource,
}

/// Starts a listing of the roots to announce, in pages.
pub type RootPages = Arc<dyn Fn() -> BoxStream<'static, Vec<Cid>> + Send + Sync>;

/// Finds providers, ranks peers, announces CIDs. Cheap to clone; all clones are the same service.
#[derive(Clone)]
pub struct Routing {
    inner: Arc<Inner>,
}

/// A handle that does not keep the service alive.
#[derive(Clone)]
pub struct WeakRouting(Weak<Inner>);

impl WeakRouting {
    pub fn upgrade(&self) -> Option<Routing> {
        self.0.upgrade().map(|inner| Routing { inner })
    }
}

struct Inner {
    net: Net,
    /// A DHT handle with its own query limit, so that searches for blocks do not delay users'
    /// queries.
    dht: Dht,
    reputation: ReputationStore,
    hints: Mutex<Hints>,
    placements: OnceLock<Placements>,
    searches: Arc<Semaphore>,
    withheld: Withheld,
    to_everyone: Announcer,
    to_members: Announcer,
    copies: mpsc::Sender<NewCopy>,
    /// Set while the blocks below published roots are announced too.
    below: OnceLock<NewRoots>,
    tasks: Tasks,
}

impl Routing {
    /// Starts the service; reputation is stored in `soft`.
    pub fn start(net: Net, soft: Arc<dyn Kv>, tasks: &Tasks) -> Routing {
        let reputation = ReputationStore::open(soft.clone());
        reputation.save_in_background(tasks);

        let to_everyone = Announcer::start(&net, Audience::Everyone, soft, tasks);
        // The masters are near, so a sweep to them is short, and need not resume after a restart.
        let unsaved = Arc::new(MemoryKv::new());
        let to_members = Announcer::start(&net, Audience::Members, unsaved, tasks);
        let (copies, new_copies) = mpsc::channel(COPIES_CAPACITY);

        let inner = Inner {
            dht: net.dht().separate(),
            net,
            reputation,
            hints: Mutex::new(Hints::new()),
            placements: OnceLock::new(),
            searches: Arc::new(Semaphore::new(MAX_SEARCHES)),
            withheld: Withheld::new(),
            to_everyone,
            to_members,
            copies,
            below: OnceLock::new(),
            tasks: tasks.clone(),
        };
        let routing = Routing {
            inner: Arc::new(inner),
        };

        tasks.spawn(
            "announce copies",
            copies::announce(routing.clone(), new_copies),
        );
        tasks.spawn("announce when opened", routing.clone().follow_privacy());

        for (peer, _) in routing.inner.reputation.blocked() {
            routing.block_while_banned(peer);
        }
        routing
    }

    pub fn downgrade(&self) -> WeakRouting {
        WeakRouting(Arc::downgrade(&self.inner))
    }

    pub(super) fn net(&self) -> &Net {
        &self.inner.net
    }

    pub(super) fn withheld(&self) -> &Withheld {
        &self.inner.withheld
    }

    /// Announces all roots again when the node stops hiding its content.
    async fn follow_privacy(self) {
        let mut filter = self.inner.net.filter().watch();
        while filter.wait_for(Admitted::hides_content).await.is_ok()
            && filter
                .wait_for(|admitted| !admitted.hides_content())
                .await
                .is_ok()
        {
            self.reprovide();
        }
    }

    /// Searches providers of `cid`: hinted peers, connected peers that delivered before, then the
    /// DHT. Each peer is returned once, banned ones never, those in backoff last. The channel
    /// closes when the search ends; dropping it ends the search.
    pub fn find(&self, cid: &Cid, audience: Audience) -> mpsc::Receiver<Candidate> {
        self.find_gated(cid, audience, std::future::ready(true).boxed())
    }

    /// As [`Routing::find`]; the DHT is searched after `gate`, and only if that returns true.
    pub(crate) fn find_gated(
        &self,
        cid: &Cid,
        audience: Audience,
        gate: BoxFuture<'static, bool>,
    ) -> mpsc::Receiver<Candidate> {
        let (out, candidates) = mpsc::channel(CANDIDATE_CAPACITY);
        let routing = self.clone();
        let cid = *cid;
        self.inner.tasks.spawn("find", async move {
            let closed = out.clone();
            tokio::select! {
                () = closed.closed() => {}
                () = routing.search(cid, audience, gate, out) => {}
            }
        });
        candidates
    }

    async fn search(
        &self,
        cid: Cid,
        audience: Audience,
        gate: BoxFuture<'static, bool>,
        out: mpsc::Sender<Candidate>,
    ) {
        let inner = &self.inner;
        let mut filter = CandidateFilter::new(inner.net.local_peer());

        let hinted = self.hints(&cid).into_iter().map(|(peer, addrs)| Candidate {
            peer,
            addrs,
            source: CandidateSource::Hint,
        });
        let connected = inner.net.peers().connected().into_iter().map(|p| p.peer);
        let proven = inner
            .reputation
            .deliverers(connected)
            .into_iter()
            .take(MAX_CONNECTED_CANDIDATES)
            .map(|peer| Candidate {
                peer,
                addrs: Vec::new(),
                source: CandidateSource::Connected,
            });
        for candidate in hinted.chain(proven) {
            let fitness = inner.reputation.fitness(&candidate.peer);
            if let Some(candidate) = filter.admit(candidate.peer, fitness, candidate)
                && out.send(candidate).await.is_err()
            {
                return;
            }
        }

        if !gate.await {
            return;
        }
        let Ok(_permit) = inner.searches.acquire().await else {
            return;
        };

        let mut records = inner
            .dht
            .for_audience(audience)
            .find_providers(&cid.hash().to_bytes(), MAX_DHT_PROVIDERS)
            .await;
        while let Some(record) = records.recv().await {
            let source = CandidateSource::Dht { from: record.from };
            let candidate = Candidate {
                peer: record.peer,
                addrs: record.addrs,
                source,
            };
            let fitness = inner.reputation.fitness(&candidate.peer);
            if let Some(candidate) = filter.admit(candidate.peer, fitness, candidate)
                && out.send(candidate).await.is_err()
            {
                return;
            }
        }

        for candidate in filter.rest() {
            if out.send(candidate).await.is_err() {
                return;
            }
        }
    }

    /// Lets searches and readers ask a cluster, until the service stops.
    pub fn set_locator(&self, locator: Arc<dyn Locator>) {
        self.inner
            .placements
            .get_or_init(|| Placements::new(Arc::downgrade(&locator), self.inner.tasks.clone()));

        // `Placements` holds the locator weakly. This task keeps it alive until the service stops.
        self.inner.tasks.spawn("locator", async move {
            let _owned = locator;
            std::future::pending::<()>().await;
        });
    }

    /// The cluster's placements; `None` unless this node is a member of a cluster.
    pub(crate) fn placements(&self) -> Option<&Placements> {
        self.inner
            .placements
            .get()
            .filter(|placements| placements.is_member())
    }

    /// Streams the cluster members that hold `cid`. For a part, the providers of its pin follow,
    /// because no member may have copied the part yet.
    pub(crate) async fn find_in_cluster(
        &self,
        cid: Cid,
        audience: Audience,
    ) -> Option<BoxStream<'static, Candidate>> {
        let mut placement = self.placements()?.ask(cid).await?;

        let mut filter = CandidateFilter::new(self.inner.net.local_peer());
        let mut holders = Vec::new();
        for peer in placement.peers.drain(..) {
            let candidate = Candidate {
                peer,
                addrs: Vec::new(),
                source: CandidateSource::Hint,
            };
            holders.extend(filter.admit(peer, self.inner.reputation.fitness(&peer), candidate));
        }
        holders.extend(filter.rest());

        let sources = placement
            .pin
            .map(|pin| ReceiverStream::new(self.find(&pin, audience)));
        Some(
            stream::iter(holders)
                .chain(stream::iter(sources).flatten())
                .boxed(),
        )
    }

    /// Records for an hour that `peer` may provide `cid`.
    pub fn hint(&self, cid: &Cid, peer: PeerId, addrs: Vec<Multiaddr>) {
        self.inner.hints.lock().add(cid, peer, addrs, time::now());
    }

    /// The other peers that were hinted for `cid`, with their addresses.
    pub(crate) fn hints(&self, cid: &Cid) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let mut hints = self.inner.hints.lock().get(cid, time::now());
        hints.retain(|(peer, _)| *peer != self.inner.net.local_peer());
        hints
    }

    /// Records an observation of a peer.
    pub fn note(&self, peer: PeerId, observation: Observation) {
        self.inner.reputation.note(peer, observation);
    }

    /// A peer's score.
    pub fn score(&self, peer: &PeerId) -> Score {
        self.inner.reputation.score(peer)
    }

    /// Sorts peers, best first: usable ones before those in backoff, then by score.
    pub fn rank(&self, peers: &mut [PeerId]) {
        self.inner.reputation.rank(peers);
    }

    /// Whether requests may go to a peer: neither banned nor in backoff.
    pub fn usable(&self, peer: &PeerId) -> bool {
        self.inner.reputation.usable(peer)
    }

    /// Bans a peer for `duration`: it may not connect, and gets no requests. The ban survives a
    /// restart.
    pub fn ban(&self, peer: PeerId, duration: Duration) {
        self.inner.reputation.ban(
            peer,
            time::unix_ms().saturating_add(duration.as_millis() as u64),
        );
        self.block_while_banned(peer);
    }

    /// Blocks a peer's connections until its ban, which may be extended meanwhile, has expired.
    fn block_while_banned(&self, peer: PeerId) {
        self.inner.net.peers().block(peer);

        let net = self.inner.net.clone();
        let reputation = self.inner.reputation.clone();
        self.inner.tasks.spawn("end of a ban", async move {
            while let Some((_, until_ms)) = reputation
                .blocked()
                .into_iter()
                .find(|(other, _)| *other == peer)
            {
                let remaining_ms = until_ms.saturating_sub(time::unix_ms());
                tokio::time::sleep(Duration::from_millis(remaining_ms)).await;
            }
            net.peers().unblock(peer);
        });
    }

    /// Writes bans and scores to disk now, without waiting for the periodic save.
    pub async fn sync(&self) -> Result<(), ipfs_kit_store::StoreError> {
        let reputation = self.inner.reputation.clone();
        // The task is cancelled only when the node stops, which saves them too.
        spawn_blocking(move || reputation.sync())
            .await
            .unwrap_or(Ok(()))
    }

    /// Ends the ban of a peer, whatever its reason; false when there is none.
    pub fn unban(&self, peer: &PeerId) -> bool {
        self.inner.net.peers().unblock(*peer);
        self.inner.reputation.unban(peer)
    }

    /// Statistics of this node's announcements of published content.
    pub fn provide_stat(&self) -> ProvideStat {
        *self.inner.to_everyone.shared.stat()
    }

    /// Sets the directory for the temporary files of large sweeps, once.
    pub fn set_scratch(&self, dir: std::path::PathBuf) {
        for announcer in [&self.inner.to_everyone, &self.inner.to_members] {
            announcer.shared.scratch.get_or_init(|| dir.clone());
        }
    }

    /// All peers with a record, best first.
    pub fn scores(&self) -> Vec<(PeerId, Score)> {
        self.inner.reputation.scores()
    }

    /// Queues the provider record of `cid` for the DHT. Failures are retried with backoff, and at
    /// once when a new peer connects; if the queue is full, all roots are announced again when it
    /// has capacity.
    pub async fn provide(&self, cid: &Cid, audience: Audience) {
        self.announcer(audience).push(*cid).await;
        if audience == Audience::Everyone {
            self.provide_below(cid);
        }
    }

    /// As [`Routing::provide`], but a record may wait for others to share its lookup.
    pub(crate) async fn provide_later(&self, cid: &Cid, audience: Audience) {
        self.announcer(audience).push_later(*cid).await;
        if audience == Audience::Everyone {
            self.provide_below(cid);
        }
    }

    /// Announces `cids` for this member's copy of `root`: to the members, and to everyone if a user
    /// has pinned it.
    pub(crate) async fn provide_copy(&self, root: Cid, cids: Vec<Cid>) {
        for cid in &cids {
            self.provide_later(cid, Audience::Members).await;
        }

        if !self.inner.net.filter().is_private() {
            // Sending fails only while the node is stopping.
            let _ = self.inner.copies.send(NewCopy { root, cids }).await;
        }
    }

    /// Announces the stored blocks of a DAG to everyone, after [`Routing::provide_blocks`].
    pub fn provide_below(&self, root: &Cid) {
        if let Some(below) = self.inner.below.get() {
            below.push(*root);
        }
    }

    fn announcer(&self, audience: Audience) -> &Announcer {
        match audience {
            Audience::Members => &self.inner.to_members,
            Audience::Everyone => &self.inner.to_everyone,
        }
    }

    /// Sets the list of roots for an audience; they are announced now and every twelve hours.
    pub fn set_roots(&self, audience: Audience, pages: RootPages) {
        self.announcer(audience).roots.send_replace(Some(pages));
    }

    /// Announces all roots again now.
    pub fn reprovide(&self) {
        for announcer in [&self.inner.to_everyone, &self.inner.to_members] {
            announcer.roots.send_modify(|_| ());
        }
    }

    /// Announces the blocks below `roots` and below new published roots too, and again every twelve
    /// hours.
    pub fn provide_blocks(&self, blocks: Blocks, roots: RootPages, soft: Arc<dyn Kv>) {
        let dht = self.inner.net.dht().separate();
        let shared = self.inner.to_everyone.shared.clone();
        let publish = move |keys| all_blocks::publish(dht.clone(), shared.clone(), keys);

        let sources = all_blocks::Sources {
            blocks,
            roots,
            new_roots: self.inner.below.get_or_init(NewRoots::default).clone(),
            addresses: self.inner.net.peers().address_changes(),
        };
        let shared = self.inner.to_everyone.shared.clone();
        self.inner.tasks.spawn(
            "announce blocks",
            all_blocks::announce(sources, soft, shared, publish),
        );
    }
}
