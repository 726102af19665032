//! Connects to peers that may have moved: at their known addresses, or else at those that the DHT
//! has.

use std::pin::pin;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{Dht, backoff::ServerBackoff, kademlia::SLOW_PEER_TIMEOUT};
use crate::NetError;

/// Concurrent lookups of providers that were not reached.
const MAX_LOOKUPS: usize = 8;

/// Limits the lookups of providers that were not reached at their known addresses.
pub(super) struct MovedProviders {
    lookups: Semaphore,
    /// Providers that a lookup did not reach either. The searches for many CIDs may return the same
    /// provider.
    unreachable: Mutex<ServerBackoff>,
}

impl Default for MovedProviders {
    fn default() -> Self {
        MovedProviders {
            lookups: Semaphore::new(MAX_LOOKUPS),
            unreachable: Mutex::default(),
        }
    }
}

/// Whether another address may help.
fn may_have_moved(dialled: &Result<(), NetError>) -> bool {
    !matches!(
        dialled,
        Ok(()) | Err(NetError::OwnAddress | NetError::Refused { .. })
    )
}

impl Dht {
    /// Connects to a peer at its known addresses, or else at those that the DHT has.
    pub async fn connect(&self, peer: PeerId) -> Result<(), NetError> {
        let tried = self.peers.addresses_of(&peer);
        let dialled = self.peers.connect_peer(peer, Vec::new()).await;
        if !may_have_moved(&dialled) {
            return dialled;
        }

        match self.find_peer(peer).await {
            Ok(found) => self
                .dial_others(peer, found, &tried)
                .await
                .unwrap_or(dialled),
            Err(error) if tried.is_empty() => Err(error),
            Err(_) => dialled,
        }
    }

    /// Connects to a provider by `dial`, and looks it up as soon as that fails or is slow. `tried`
    /// are the dialled addresses.
    pub async fn reach(
        &self,
        peer: PeerId,
        tried: &[Multiaddr],
        dial: impl Future<Output = Result<(), NetError>>,
    ) -> Result<(), NetError> {
        let mut dial = pin!(dial);
        let mut found = pin!(self.find_moved(peer, tried));
        let dialled = match tokio::time::timeout(SLOW_PEER_TIMEOUT, &mut dial).await {
            Ok(dialled) => dialled,
            Err(_) => tokio::select! {
                dialled = &mut dial => dialled,
                found = &mut found => return if found { Ok(()) } else { dial.await },
            },
        };

        if may_have_moved(&dialled) && found.await {
            Ok(())
        } else {
            dialled
        }
    }

    /// Looks up a provider; true when it is connected then.
    async fn find_moved(&self, peer: PeerId, tried: &[Multiaddr]) -> bool {
        let moved = &self.limits.moved;
        let unreachable = || moved.unreachable.lock();
        let _permit = moved.lookups.acquire().await;

        if !self.peers.is_connected(&peer) && !unreachable().skips(&peer, time::now()) {
            let (found, _) = self.look_up(peer).await;
            match self.dial_others(peer, found, tried).await {
                Some(Ok(())) => unreachable().answered(&peer),
                _ => unreachable().failed(peer, time::now()),
            }
        }
        self.peers.is_connected(&peer)
    }

    /// Connects at the addresses that were not tried; `None` without any.
    async fn dial_others(
        &self,
        peer: PeerId,
        mut found: Vec<Multiaddr>,
        tried: &[Multiaddr],
    ) -> Option<Result<(), NetError>> {
        found.retain(|address| !tried.contains(address));
        if found.is_empty() && !self.peers.is_connected(&peer) {
            return None;
        }
        Some(self.peers.dialer.dial_named(peer, found).await)
    }
}
