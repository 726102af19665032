//! Bootstrap and peering: dials bootstrap peers while few DHT servers are connected, and redials
//! the peering list.

pub(super) mod mdns;
pub(super) mod rendezvous;

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, broadcast::error::RecvError};

use super::{Dht, NetError, Peers, address};
use crate::base::{Multiaddr, PeerId, Tasks, backoff::Backoff, random, time};

/// While the DHT has fewer servers, bootstrap peers are dialled.
const ENOUGH_SERVERS: usize = 4;
/// Bootstrap peers dialled at a time.
const MAX_DIALS: usize = 4;
/// How often the number of servers is checked.
const INTERVAL: Duration = Duration::from_secs(60);
/// Between two tries while no server is known.
const RETRY: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: INTERVAL,
};
/// Between two tries to reach a peer that this node is to stay connected to.
const PEERING_RETRY: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(600),
};
/// A shorter connection counts as a failed try: a peer that bans this node, or is at its connection
/// limit, refuses after the handshake.
const STABLE: Duration = Duration::from_secs(10);
/// Such peers that are searched in the DHT at a time.
const MAX_SEARCHES: usize = 2;
/// The tag that keeps the connections of such peers open.
const TAG: &str = "peering";
/// The most peers of each list.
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

    async fn bootstrap(self) {
        let mut tries = 0;
        let mut has_warned = false;
        loop {
            let mut listed = self.bootstrap_peers();
            if !listed.is_empty() && self.dht.primary_servers() < ENOUGH_SERVERS {
                // Another selection at each try.
                let start = random::u64() as usize % listed.len();
                listed.rotate_left(start);
                let peers = &self.peers;
                let dialled = listed
                    .into_iter()
                    .take(MAX_DIALS)
                    .map(|address| async move {
                        peers.dialer.book.trust_bootstrap(&address);
                        let error = peers.connect(address.clone()).await.err()?;
                        tracing::debug!(%address, %error, "a bootstrap peer was not reached");
                        Some(error)
                    });
                let errors: Option<Vec<_>> = join_all(dialled).await.into_iter().collect();
                // All nodes of a group may have the same list.
                let error = errors
                    .into_iter()
                    .flatten()
                    .find(|error| !matches!(error, NetError::OwnAddress));
                if let Some(error) =
                    error.filter(|_| !has_warned && self.dht.primary_servers() == 0)
                {
                    tracing::warn!(%error, "no bootstrap peer was reached; this node keeps trying");
                    has_warned = true;
                }
            }
            (tries, has_warned) = if self.dht.primary_servers() == 0 {
                (tries + 1, has_warned)
            } else {
                (0, false)
            };
            let wait = if tries == 0 {
                INTERVAL
            } else {
                RETRY.wait(tries, random::fraction())
            };
            if tokio::time::timeout(wait, self.changed.notified())
                .await
                .is_ok()
            {
                tries = 0;
            }
        }
    }

    /// The peers that this node stays connected to, with their addresses.
    pub fn peering(&self) -> Vec<(PeerId, Vec<Multiaddr>)> {
        let mut all: Vec<_> = self
            .lists()
            .peering
            .iter()
            .map(|(peer, (addrs, _))| (*peer, addrs.clone()))
            .collect();
        all.sort_unstable_by_key(|(peer, _)| *peer);
        all
    }

    /// Stays connected to the peer at an address that ends in `/p2p/PEER`: its connections are
    /// never trimmed, and it is dialled again when they end.
    ///
    /// # Errors
    /// [`NetError::BadAddress`] without a peer id, [`NetError::OwnAddress`], [`NetError::Busy`] for
    /// too many.
    pub fn add_peering(&self, address: &Multiaddr) -> Result<PeerId, NetError> {
        let (bare, peer) = address::split(address);
        let missing = || NetError::BadAddress {
            address: address.to_string(),
            reason: "it names no /p2p/PEER".into(),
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

    /// Lets connections to the peer end. False when it was not in the list.
    pub fn remove_peering(&self, peer: &PeerId) -> bool {
        let removed = self.lists().peering.remove(peer);
        if let Some((_, tasks)) = &removed {
            tasks.stop();
            self.peers.unprotect(*peer, TAG);
        }
        removed.is_some()
    }

    async fn stay_connected(self, peer: PeerId) {
        let mut events = self.peers.subscribe();
        let mut tries = 0;
        loop {
            let Some((addrs, _)) = self.lists().peering.get(&peer).cloned() else {
                return;
            };
            if !self.peers.is_connected(&peer) {
                self.peers.add_address(peer, addrs);
                // It may have moved. Most peers only restart, and many searches would delay those
                // of others.
                let search = (tries > 0 && tries % 2 == 0)
                    .then(|| self.searches.try_acquire().ok())
                    .flatten();
                let dialled = match search {
                    Some(_permit) => self.dht.connect(peer).await,
                    None => self.peers.connect_peer(peer, Vec::new()).await,
                };
                if let Err(error) = dialled {
                    tracing::debug!(%peer, %error, "a peer to stay connected to was not reached");
                }
            }
            let since = time::now();
            // Also after missed events the connection is checked anew.
            while self.peers.is_connected(&peer) {
                if events.recv().await == Err(RecvError::Closed) {
                    return;
                }
            }
            if since.elapsed() < STABLE {
                tries += 1;
                tokio::time::sleep(PEERING_RETRY.wait(tries, random::fraction())).await;
            } else {
                tries = 0;
            }
        }
    }
}
