//! Lets nodes find each other by a key of the DHT: each announces itself as a provider of the key,
//! and looks for the others.

use std::time::Duration;

use futures::future::join_all;

use super::super::{Dht, NetError};
use crate::base::{PeerId, backoff::Backoff, cid::Hash, random, time::WallClock};

/// How often a node announces itself; records expire after 48 hours.
const ANNOUNCE: Duration = Duration::from_secs(12 * 3600);
/// Pauses while no other node takes the record.
const RETRY: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(600),
};
/// Pauses between searches that find nothing.
const PAUSE: Backoff = Backoff {
    base: Duration::from_millis(200),
    max: Duration::from_secs(5),
};
/// The most nodes that a search returns.
const MAX_FOUND: usize = 20;
/// How often a node looks for others with the same name: while it knows none, and later.
const LOOK: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));
/// The time limit of such a search.
const SEARCH: Duration = Duration::from_secs(20);

/// The key for a name of this kind.
pub fn rendezvous_key(kind: &str, name: &[u8]) -> Vec<u8> {
    let hash = Hash::Sha2_256.digest(&[kind.as_bytes(), b"\0", name].concat());
    hash.expect("a SHA-256 digest fits").to_bytes()
}

impl Dht {
    /// Announces this node under a key until the future is dropped, also after its address has
    /// changed.
    pub async fn stay_announced(&self, key: &[u8]) {
        let _disclosed = self.filter.disclose(key);
        let mut failures = 0;
        let mut moved = self.peers.address_changes();
        let clock = WallClock::default();
        loop {
            let wait = match self.provide(key).await {
                Ok(()) => {
                    failures = 0;
                    ANNOUNCE
                }
                Err(NetError::Stopped) => return,
                Err(error) => {
                    failures += 1;
                    tracing::debug!(%error, "no other node takes the announcement yet");
                    RETRY.wait(failures, random::fraction())
                }
            };
            tokio::select! {
                () = clock.sleep(wait) => {}
                changed = moved.changed() => if changed.is_err() {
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
            for tries in 1.. {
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
                tokio::time::sleep(PAUSE.wait(tries, random::fraction())).await;
            }
            Vec::new()
        };
        tokio::time::timeout(limit, searching)
            .await
            .unwrap_or_default()
    }
}

/// Connects to the nodes that name the same meeting point, until the node stops.
pub(in crate::net) async fn meet(dht: Dht, name: String) {
    let key = rendezvous_key("ipfs-kit rendezvous v1", name.as_bytes());
    let looking = async {
        loop {
            let found = dht.find_announced(&key, SEARCH).await;
            let dials = found
                .into_iter()
                .map(|peer| dht.peers.connect_peer(peer, Vec::new()));
            let met = join_all(dials)
                .await
                .into_iter()
                .filter(Result::is_ok)
                .count();
            tokio::time::sleep(if met == 0 { LOOK.0 } else { LOOK.1 }).await;
        }
    };
    tokio::join!(dht.stay_announced(&key), looking);
}
