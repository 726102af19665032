//! Bootstrap and peering: dials bootstrap peers while few DHT servers are connected, and redials
//! the peering list.

pub(super) mod mdns;
pub(super) mod rendezvous;

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, broadcast::error::RecvError};

use ipfs_kit_base::{
    Multiaddr, OrderBy, PeerId, Tasks, backoff::Backoff, random, retry::Retry, time,
};

use super::{Dht, NetError, Peers, address};

/// Bootstrap peers are dialled while the DHT has fewer servers than this.
const ENOUGH_SERVERS: usize = 4;
/// Bootstrap peers dialled at a time.
const MAX_DIALS: usize = 4;
/// How often the number of servers is checked.
const BOOTSTRAP_INTERVAL: Duration = Duration::from_secs(60);
/// The wait between attempts while no server is known. It grows to the regular interval, because a
/// node may be offline for long and bootstrap peers are shared.
const BOOTSTRAP_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: BOOTSTRAP_INTERVAL,
};
/// The wait between attempts to reach a peer of the peering list, which may be gone for good.
const PEERING_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(600),
};
/// A shorter connection counts as a failure: a peer that bans this node, or is at its connection
/// limit, refuses after the handshake.
const MIN_STABLE_DURATION: Duration = Duration::from_secs(10);
/// Concurrent DHT lookups for peers of the peering list.
const MAX_SEARCHES: usize = 2;
/// The tag that keeps the connections to peers of the peering list open.
const TAG: &str = "peering";
/// The maximum length of the bootstrap list, and of the peering list.
const MAX_PEERS: usize = 1000;

/// The default bootstrap peers of the public IPFS network.
pub const PUBLIC_BOOTSTRAP: [&str; 7] = [
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmNnooDu7bfjPFoTZYxMNLWUQJyrVwtbZg5gBMjTezGAJN",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmQCU2EcMqAqQPR2i9bChDtGNJchTbq5TbXJJ16u19uLTa",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmbLHAnMoJPWSCR5Zhtx6BHJX9KiKNN6tpvbUcqanj75Nb",
    "/dnsaddr/bootstrap.libp2p.io/p2p/QmcZf59bWwK5XFi76CZX8cbJ4BhTzzA3gU1ZjYZcYW3dwt",
    "/dnsaddr/va1.bootstrap.libp2p.io/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8",
    "/ip4/104.131.131.82/tcp/4001/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ",
    "/ip4/104.131.131.82/udp/4001/quic-v1/p2p/QmaCpDMGvV2BGHeYERUEnRQAwe3N8SzbUtfsmvsqQLuvuJ",
];

#[derive(Default)]
struct Lists {
    bootstrap: Vec<Multiaddr>,
    /// The addresses of each peer, and the task that keeps the connection.
    peering: HashMap<PeerId, (Vec<Multiaddr>, Tasks)>,
}

/// The handle for bootstrap peers and peering. Cheap to clone.
#[derive(Clone)]
pub struct Discovery {
    lists: Arc<Mutex<Lists>>,
    changed: Arc<Notify>,
    peers: Peers,
    dht: Dht,
    searches: Arc<Semaphore>,
    tasks: Tasks,
}

impl Discovery {
    /// Starts without any peer.
    pub(super) fn start(peers: Peers, dht: Dht, tasks: &Tasks) -> Self {
        let searches = Arc::new(Semaphore::new(MAX_SEARCHES));
        let discovery = Discovery {
            lists: Arc::default(),
            changed: Arc::default(),
            peers,
            dht,
            searches,
            tasks: tasks.clone(),
        };
        tasks.spawn("bootstrap", discovery.clone().bootstrap());
        discovery
    }

    fn lists(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock()
    }

    /// The bootstrap peers, as they were set.
    pub fn bootstrap_peers(&self) -> Vec<Multiaddr> {
        self.lists().bootstrap.clone()
    }

    /// Sets the bootstrap peers. They are dialled while few DHT servers are known.
    pub fn set_bootstrap_peers(&self, mut peers: Vec<Multiaddr>) {
        peers.truncate(MAX_PEERS);
        self.lists().bootstrap = peers;
        self.changed.notify_one();
    }

    /// Dials bootstrap peers whenever too few DHT servers are known, until the node stops.
    async fn bootstrap(self) {
        let mut retry = Retry::new(BOOTSTRAP_BACKOFF);
        let mut has_warned = false;
        loop {
            let listed = self.bootstrap_peers();
            if !listed.is_empty() && self.dht.primary_servers() < ENOUGH_SERVERS {
                let error = self.dial_bootstrap_peers(listed).await;
                if let Some(error) = error
                    && !has_warned
                    && self.dht.primary_servers() == 0
                {
                    warn!(%error, "no bootstrap peer was reached; this node keeps trying");
                    has_warned = true;
                }
            }

            let wait = if self.dht.primary_servers() == 0 {
                retry.next_delay()
            } else {
                retry.reset();
                has_warned = false;
                BOOTSTRAP_INTERVAL
            };
            if tokio::time::timeout(wait, self.changed.notified())
                .await
                .is_ok()
            {
                retry.reset();
            }
        }
    }

    /// Dials a random selection of `listed`, which must not be empty. Returns one of the errors if
    /// every dial failed.
    async fn dial_bootstrap_peers(&self, mut listed: Vec<Multiaddr>) -> Option<NetError> {
        let start = random::u64() as usize % listed.len();
        listed.rotate_left(start);

        let dials = listed
            .into_iter()
            .take(MAX_DIALS)
            .map(|address| async move {
                let error = self.dial_bootstrap_peer(address.clone()).await.err()?;
                debug!(%address, %error, "failed to reach a bootstrap peer");
                Some(error)
            });
        let errors: Option<Vec<_>> = join_all(dials).await.into_iter().collect();

        // All nodes of a group may share one list, so this node's own address is not an error.
        errors?
            .into_iter()
            .find(|error| !matches!(error, NetError::OwnAddress))
    }

    /// Connects to a bootstrap peer, without trusting its address after a restart.
    pub async fn dial_bootstrap_peer(&self, address: Multiaddr) -> Result<(), NetError> {
        self.peers.dialer.book.trust_bootstrap(&address);
        self.peers.connect(address).await.map(drop)
    }

    /// The peers that this node stays connected to, with their addresses.
    pub fn peering(&self) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let mut all: Vec<_> = self
            .lists()
            .peering
            .iter()
            .map(|(peer, (addrs, _))| (*peer, addrs.clone()))
            .collect();
        all.order_by_key(|(peer, _)| *peer);
        all
    }

    /// Stays connected to the peer at an address that ends in `/p2p/PEER`: its connections are
    /// never trimmed, and it is dialled again when they end.
    ///
    /// # Errors
    /// [`NetError::BadAddress`] without a peer id, [`NetError::OwnAddress`], [`NetError::Busy`]
    /// when the list is full.
    pub fn add_peering(&self, address: &Multiaddr) -> Result<PeerId, NetError> {
        let (bare, peer) = address::split(address);
        let missing = || NetError::BadAddress {
            address: address.to_string(),
            reason: "it does not end in `/p2p/PEER`".into(),
        };
        let peer = peer.ok_or_else(missing)?;
        if peer == self.peers.local {
            return Err(NetError::OwnAddress);
        }

        let mut lists = self.lists();
        if lists.peering.len() >= MAX_PEERS && !lists.peering.contains_key(&peer) {
            return Err(NetError::Busy { what: "peering" });
        }

        let (addrs, tasks) = lists
            .peering
            .entry(peer)
            .or_insert_with(|| (Vec::new(), self.tasks.child()));
        if !addrs.contains(&bare) {
            addrs.push(bare);
            self.peers.protect(peer, TAG);
            // A new address is tried at once.
            std::mem::replace(tasks, self.tasks.child()).stop();
            tasks.spawn("peering", self.clone().stay_connected(peer));
        }
        Ok(peer)
    }

    /// Stops keeping a connection to the peer. Returns false if it was not in the peering list.
    pub fn remove_peering(&self, peer: &PeerId) -> bool {
        let removed = self.lists().peering.remove(peer);
        if let Some((_, tasks)) = &removed {
            tasks.stop();
            self.peers.unprotect(*peer, TAG);
        }
        removed.is_some()
    }

    /// Redials `peer` whenever its connection ends, while it is in the peering list.
    async fn stay_connected(self, peer: PeerId) {
        let mut events = self.peers.subscribe();
        let mut failures = 0;
        loop {
            let Some((addrs, _)) = self.lists().peering.get(&peer).cloned() else {
                return;
            };

            if !self.peers.is_connected(&peer) {
                self.peers.add_address(peer, addrs);
                // The peer may have moved, so every second retry looks it up in the DHT. Most peers
                // only restart, and many lookups would delay those of other callers.
                let search = if failures > 0 && failures % 2 == 0 {
                    self.searches.try_acquire().ok()
                } else {
                    None
                };
                let dialled = match search {
                    Some(_permit) => self.dht.connect(peer).await,
                    None => self.peers.connect_peer(peer, Vec::new()).await,
                };
                if let Err(error) = dialled {
                    debug!(%peer, %error, "failed to reach a peer of the peering list");
                }
            }

            let since = time::now();
            // Check the state rather than the event, because events can be missed.
            while self.peers.is_connected(&peer) {
                if events.recv().await == Err(RecvError::Closed) {
                    return;
                }
            }

            if since.elapsed() < MIN_STABLE_DURATION {
                failures += 1;
                tokio::time::sleep(PEERING_BACKOFF.wait(failures, random::fraction())).await;
            } else {
                failures = 0;
            }
        }
    }
}
