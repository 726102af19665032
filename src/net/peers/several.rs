//! Connects to the peers in a list of addresses from a third party.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;

use ipfs_kit_base::{Multiaddr, PeerId};

use super::Peers;
use crate::address;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

impl Peers {
    /// As [`Peers::connect_all`], and dials public addresses whatever the profile.
    pub async fn connect_all_public(&self, addrs: Vec<Multiaddr>) {
        for (bare, peer) in addrs.iter().map(address::split) {
            if let Some(peer) = peer.filter(|_| address::is_public(&bare)) {
                self.add_address(peer, vec![bare]);
            }
        }
        self.connect_all(addrs).await;
    }

    /// As [`Peers::connect_peer`], for the addresses that name a peer. Returns the peers that are
    /// connected in time.
    pub async fn connect_all(&self, addrs: Vec<Multiaddr>) -> Vec<PeerId> {
        let mut peers: BTreeMap<PeerId, Vec<Multiaddr>> = BTreeMap::new();
        for (bare, peer) in addrs.iter().map(address::split) {
            if let Some(peer) = peer {
                peers.entry(peer).or_default().push(bare);
            }
        }

        let dials = peers.into_iter().map(|(peer, addrs)| async move {
            match tokio::time::timeout(CONNECT_TIMEOUT, self.connect_peer(peer, addrs)).await {
                Ok(Ok(())) => Some(peer),
                Ok(Err(_)) | Err(_) => None,
            }
        });
        join_all(dials).await.into_iter().flatten().collect()
    }
}
