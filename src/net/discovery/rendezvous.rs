//! Lets nodes find each other by a key of the DHT: each announces itself as a provider of the key,
//! and looks for the others.

use std::time::Duration;

use futures::future::join_all;

use ipfs_kit_base::{PeerId, backoff::Backoff, cid::Hash, retry::Retry, time::WallClock};

use super::super::{Dht, NetError};

/// How often a node announces itself; records expire after 48 hours.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// The wait while no other node accepts the record. The ceiling is high because a node may stay
/// alone, and each attempt is a DHT lookup.
const ANNOUNCE_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(600),
};
/// The wait between searches that find nothing: short at first because a caller waits, then longer
/// because each search is a DHT lookup.
const SEARCH_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(200),
    max: Duration::from_secs(5),
};
/// The maximum number of nodes that a search returns.
const MAX_FOUND: usize = 20;
/// How often a node searches its rendezvous point while it has reached no other node there.
const ALONE_SEARCH_INTERVAL: Duration = Duration::from_secs(30);
/// How often a node searches its rendezvous point once it has reached another node there.
const SEARCH_INTERVAL: Duration = Duration::from_secs(600);
/// The time limit for one search of the rendezvous point.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// The DHT key for `name` in the namespace `kind`.
pub fn rendezvous_key(kind: &str, name: &[u8]) -> Vec<u8> {
    let hash = Hash::Sha2_256.digest(&[kind.as_bytes(), b"\0", name].concat());
    hash.expect("a SHA-256 digest fits").to_bytes()
}

impl Dht {
    /// Announces this node under a key until the future is dropped, also after its address has
    /// changed.
    pub async fn stay_announced(&self, key: &[u8]) {
        let _disclosed = self.filter.disclose(key);
        let mut retry = Retry::new(ANNOUNCE_BACKOFF);
        let mut address_changes = self.peers.address_changes();
        let clock = WallClock::default();

        loop {
            let wait = match self.provide(key).await {
                Ok(()) => {
                    retry.reset();
                    ANNOUNCE_INTERVAL
                }
                Err(NetError::Stopped) => return,
                Err(error) => {
                    debug!(%error, "no other node has accepted the announcement yet");
                    retry.next_delay()
                }
            };

            tokio::select! {
                () = clock.sleep(wait) => {}
                changed = address_changes.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    /// Searches until other nodes are found under a key, or the timeout expires. Their addresses
    /// are hints in the address book.
    pub async fn find_announced(&self, key: &[u8], limit: Duration) -> Vec<PeerId> {
        let _disclosed = self.filter.disclose(key);
        let searching = async {
            let mut retry = Retry::new(SEARCH_BACKOFF);
            loop {
                let mut providers = self.find_providers(key, MAX_FOUND).await;
                let mut found = Vec::new();
                while let Some(record) = providers.recv().await {
                    if record.peer != self.peers.local {
                        self.peers.hint_address(record.peer, record.addrs);
                        found.push(record.peer);
                    }
                }

                if !found.is_empty() {
                    return found;
                }
                retry.wait().await;
            }
        };

        tokio::time::timeout(limit, searching)
            .await
            .unwrap_or_default()
    }
}

/// Connects to the nodes with the same rendezvous name, until the node stops.
pub(crate) async fn meet(dht: Dht, name: String) {
    let key = rendezvous_key("ipfs-kit rendezvous v1", name.as_bytes());
    let looking = async {
        loop {
            let found = dht.find_announced(&key, SEARCH_TIMEOUT).await;
            let dials = found
                .into_iter()
                .map(|peer| dht.peers.connect_peer(peer, Vec::new()));
            let connected = join_all(dials)
                .await
                .into_iter()
                .filter(Result::is_ok)
                .count();

            let interval = if connected == 0 {
                ALONE_SEARCH_INTERVAL
            } else {
                SEARCH_INTERVAL
            };
            tokio::time::sleep(interval).await;
        }
    };

    tokio::join!(dht.stay_announced(&key), looking);
}
