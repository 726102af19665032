//! Connects to peers that cannot simply be dialled, with the help of a peer that both are connected
//! to.
//!
//! [`Peers::reach`] reports such a peer as [`Unreached`]. The layer that knows a helper, which is
//! the cluster, then calls [`Peers::dial_introduced`] on both nodes, and [`Peers::connect_through`]
//! if that fails.

use std::{
    collections::HashMap,
    pin::pin,
    time::{Duration, Instant},
};

use libp2p::{core::Endpoint, multiaddr::Protocol};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, broadcast::error::RecvError, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{
    super::{address, error::NetError, streams::Stream},
    Peers,
    dial::HEAD_START,
};

/// The capacity of the queue of [`Unreached`] peers.
const REPORT_QUEUE: usize = 64;
/// A peer is reported at most once in this time: many searches may return a peer that is gone.
const REPORT_COOLDOWN: Duration = Duration::from_secs(2);

/// A peer that a dial has not reached. Callers of [`Peers::reach`] wait until this is dropped.
pub struct Unreached {
    pub peer: PeerId,
    _done: DropGuard,
}

/// The queue of [`Unreached`] peers, and the reports that are in progress or within
/// [`REPORT_COOLDOWN`].
#[derive(Default)]
pub(in super::super) struct Reports {
    inner: Mutex<Inner>,
    /// Notified by [`Peers::want_more`].
    more: Notify,
}

#[derive(Default)]
struct Inner {
    queue: Option<mpsc::Sender<Unreached>>,
    recent: HashMap<PeerId, (Instant, CancellationToken)>,
}

impl Reports {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Reports the peer. The token is cancelled when the receiver is done; `None` if there is no
    /// receiver or its queue is full.
    fn report(&self, peer: PeerId) -> Option<CancellationToken> {
        let mut inner = self.inner();
        let now = time::now();
        inner
            .recent
            .retain(|_, (at, done)| now < *at + REPORT_COOLDOWN || !done.is_cancelled());
        if let Some((_, done)) = inner.recent.get(&peer) {
            return Some(done.clone());
        }

        let done = CancellationToken::new();
        inner
            .queue
            .as_ref()?
            .try_send(Unreached {
                peer,
                _done: done.clone().drop_guard(),
            })
            .ok()?;
        inner.recent.insert(peer, (now, done.clone()));
        Some(done)
    }
}

/// A peer's addresses to send to another peer. `seen` and `recipient` are the remote addresses of
/// their connections.
fn addresses_for(
    announced: &[Multiaddr],
    seen: &Multiaddr,
    recipient: &Multiaddr,
) -> Vec<Multiaddr> {
    let mut addrs = address::ip(seen)
        .map(|outer| address::translated(announced, outer))
        .unwrap_or_default();
    // Most NATs keep the port; a QUIC connection may show the one that was chosen instead.
    if !addrs.is_empty() && !address::is_tcp(seen) && !addrs.contains(seen) {
        addrs.push(seen.clone());
    }
    addrs.extend_from_slice(announced);

    let same_host = address::is_loopback(seen) && address::is_loopback(recipient);
    let same_network =
        !address::is_public(recipient) || address::ip(recipient) == address::ip(seen);
    addrs.retain(|own| !address::is_relayed(own));
    addrs.retain(|own| {
        if address::is_loopback(own) {
            same_host
        } else {
            same_network || address::is_public(own)
        }
    });
    address::fitting(addrs)
}

impl Peers {
    /// Returns a receiver of the peers that [`Peers::reach`] fails to dial from now on. It replaces
    /// the previous receiver.
    pub fn unreached(&self) -> mpsc::Receiver<Unreached> {
        let (queue, receiver) = mpsc::channel(REPORT_QUEUE);
        self.unreached.inner().queue = Some(queue);
        receiver
    }

    /// As [`Peers::connect_peer`]; when the dial fails or is slow, an introduction may connect the
    /// peer instead.
    pub async fn reach(&self, peer: PeerId, addrs: Vec<Multiaddr>) -> Result<(), NetError> {
        let mut dial = pin!(self.connect_peer(peer, addrs));
        let early = match tokio::time::timeout(HEAD_START, &mut dial).await {
            Ok(done @ (Ok(()) | Err(NetError::OwnAddress | NetError::Refused { .. }))) => {
                return done;
            }
            early => early.ok(),
        };

        let dial_result = async {
            match early {
                Some(failed) => failed,
                None => dial.await,
            }
        };
        let Some(introduced) = self.unreached.report(peer) else {
            return dial_result.await;
        };

        let both = async {
            let dialled = dial_result.await;
            introduced.cancelled().await;
            dialled
        };
        tokio::select! {
            biased;
            () = self.until_connected(peer) => Ok(()),
            dialled = both => dialled,
        }
    }

    /// Reports that neither the connected peers nor the DHT have led to some content.
    pub fn want_more(&self) {
        self.unreached.more.notify_one();
    }

    /// Waits for a call of [`Peers::want_more`]. Returns at once if there was one since the last
    /// wait.
    pub async fn more_wanted(&self) {
        self.unreached.more.notified().await;
    }

    /// Returns when there is a connection to the peer.
    pub async fn until_connected(&self, peer: PeerId) {
        let mut events = self.subscribe();
        while !self.is_connected(&peer) {
            if let Err(RecvError::Closed) = events.recv().await {
                return std::future::pending().await;
            }
        }
    }

    /// The addresses at which `recipient` may reach `peer`, derived from those that `peer`
    /// announced. `None` unless both are connected.
    pub fn addresses_for(
        &self,
        recipient: &PeerId,
        peer: &PeerId,
        announced: &[Multiaddr],
    ) -> Option<Vec<Multiaddr>> {
        let state = &self.dialer.state;
        Some(addresses_for(
            announced,
            &state.seen_at(peer)?,
            &state.seen_at(recipient)?,
        ))
    }

    /// The peers that are connected only by [`Peers::connect_through`].
    pub fn tunnelled(&self) -> Vec<PeerId> {
        self.dialer.state.tunnelled()
    }

    /// Dials addresses that the cluster gave, in any profile, unless there is a direct connection.
    /// When the peer dials this node at the same time, QUIC passes the routers of both.
    pub async fn dial_introduced(
        &self,
        peer: PeerId,
        addrs: Vec<Multiaddr>,
    ) -> Result<(), NetError> {
        let mut addrs = address::fitting(addrs);
        addrs.retain(|address| address::is_supported(address) && !address::is_relayed(address));
        for address in &addrs {
            self.dialer.book.trust_introduced(address);
        }

        let is_tunnelled = self.tunnelled().contains(&peer);
        let dialled = self.dialer.dial(Some(peer), addrs, is_tunnelled).await;
        dialled.map(drop)
    }

    /// Connects to `peer` inside a stream to `relay`. The peer does the same, with the opposite
    /// `dials`.
    pub async fn connect_through(
        &self,
        relay: PeerId,
        peer: PeerId,
        stream: Stream,
        dials: bool,
    ) -> Result<(), NetError> {
        let tunnel = Multiaddr::empty()
            .with(Protocol::P2p(relay))
            .with(Protocol::P2pCircuit);
        let full = tunnel.clone().with(Protocol::P2p(peer));
        self.dialer.book.trust(&tunnel);
        // The streams inside the tunnel already count towards the bandwidth limits.
        self.tunnels.insert(full.clone(), stream.without_rate());

        let role = if dials {
            Endpoint::Dialer
        } else {
            Endpoint::Listener
        };
        let connected = self
            .dialer
            .request(Some(peer), vec![tunnel], true, role)
            .await;

        // The swarm may have refused the dial before the transport saw it.
        self.tunnels.take(&full);
        connected.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told_to(recipient: &str, seen: &str, announced: &[&str]) -> Vec<String> {
        let at = |text: &str| text.parse::<Multiaddr>().unwrap();
        let announced: Vec<_> = announced.iter().map(|text| at(text)).collect();
        addresses_for(&announced, &at(seen), &at(recipient))
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn a_peer_behind_a_nat_is_introduced_by_its_outer_address() {
        let [host, tcp, quic] = [
            "/ip4/127.0.0.1/tcp/1",
            "/ip4/10.0.0.2/tcp/1",
            "/ip4/10.0.0.2/udp/1/quic-v1",
        ];
        let [outer_tcp, outer_quic] =
            ["/ip4/198.51.100.1/tcp/1", "/ip4/198.51.100.1/udp/1/quic-v1"];
        let own = [host, tcp, quic];
        let far = "/ip4/203.0.113.1/tcp/7";
        let seen = "/ip4/198.51.100.1/tcp/9";

        assert_eq!(told_to(far, seen, &own), [outer_tcp, outer_quic]);
        assert_eq!(
            told_to("/ip4/198.51.100.1/tcp/8", seen, &own),
            [outer_tcp, outer_quic, tcp, quic]
        );

        let mapped = "/ip4/198.51.100.1/udp/9/quic-v1";
        assert_eq!(told_to(far, mapped, &own), [outer_tcp, outer_quic, mapped]);
    }

    #[test]
    fn an_introduction_names_no_address_outside_its_scope() {
        let own @ [host, private, public] = [
            "/ip4/127.0.0.1/tcp/1",
            "/ip4/10.0.0.2/tcp/1",
            "/ip4/198.51.100.1/tcp/1",
        ];
        assert_eq!(
            told_to("/ip4/127.0.0.1/tcp/7", "/ip4/127.0.0.1/tcp/9", &own),
            [host, private, public]
        );
        assert_eq!(
            told_to("/ip4/10.0.0.3/tcp/7", "/ip4/127.0.0.1/tcp/9", &own),
            [private, public]
        );
        assert_eq!(
            told_to("/ip4/203.0.113.1/tcp/7", "/ip4/10.0.0.2/tcp/9", &own),
            [public]
        );
    }

    #[test]
    fn a_peer_is_reported_once_for_all_who_want_it() {
        let reports = Reports::default();
        let peer = PeerId::random();
        let (queue, mut receiver) = mpsc::channel(2);
        assert!(reports.report(peer).is_none());

        reports.inner().queue = Some(queue);
        let waiting = [reports.report(peer).unwrap(), reports.report(peer).unwrap()];
        let unreached = receiver.try_recv().unwrap();
        assert!(
            receiver.try_recv().is_err() && !waiting.iter().any(CancellationToken::is_cancelled)
        );

        drop(unreached);
        assert!(waiting.iter().all(CancellationToken::is_cancelled));
    }
}
