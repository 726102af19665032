//! Dials clients outside the swarm and under another identity, as go-libp2p does: the swarm's
//! limits fail no test, and no other protocol uses the connection.

use std::{
    future::poll_fn,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use futures::{AsyncReadExt, AsyncWriteExt, future::BoxFuture};
use libp2p::{
    Transport,
    core::{
        Endpoint,
        muxing::{StreamMuxerBox, StreamMuxerExt},
        transport::{DialOpts, PortUse},
    },
    multiaddr::Protocol::{Ip4, Ip6, QuicV1, Tcp, Udp, Ws},
};
use parking_lot::Mutex;
use tokio::time::timeout;

use ipfs_kit_base::{Keypair, Multiaddr, PeerId};

use super::{
    requests::{Outcome, Prober},
    wire::{self, v2},
};
use crate::{
    Connectivity, NetError, NetOptions, address,
    peers::AddressBook,
    streams::proposal,
    transport::{self, Connections},
};

/// Shorter than the ten seconds for which rust-libp2p's client waits.
const DIAL_TIMEOUT: Duration = Duration::from_secs(8);
const NONCE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The [`Prober`] that dials over the network.
pub(super) struct DialBack {
    transport: Mutex<Connections>,
    book: Arc<AddressBook>,
    has_swarm_key: bool,
}

impl DialBack {
    pub(super) fn new(
        connectivity: &Connectivity,
        book: Arc<AddressBook>,
    ) -> Result<Self, NetError> {
        let options = NetOptions {
            connectivity: connectivity.clone(),
            ..NetOptions::new(Keypair::generate_ed25519())
        };
        let (transport, _) = transport::build(
            &options,
            book.clone(),
            Default::default(),
            &Default::default(),
        )?;
        Ok(DialBack {
            transport: Mutex::new(transport),
            book,
            has_swarm_key: connectivity.swarm_key.is_some(),
        })
    }
}

/// Whether the address is the public address of a single host, with a transport that this node has.
/// Addresses that need DNS or a certificate are excluded: these can fail through this node's fault.
pub(super) fn is_testable(address: &Multiaddr, has_swarm_key: bool) -> bool {
    let has_transport = match address.iter().collect::<Vec<_>>()[..] {
        [Ip4(_) | Ip6(_), Tcp(1..)] => true,
        [Ip4(_) | Ip6(_), Tcp(1..), Ws(_)] | [Ip4(_) | Ip6(_), Udp(1..), QuicV1] => !has_swarm_key,
        _ => false,
    };

    let is_host =
        |ip: IpAddr| !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST;
    has_transport && address::is_public(address) && address::ip(address).is_some_and(is_host)
}

/// Whether this machine has a route to another one, for IPv6 from a public address. No packet is
/// sent.
fn has_route(to: IpAddr) -> bool {
    let any: IpAddr = if to.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };

    let from = UdpSocket::bind((any, 0))
        .and_then(|socket| socket.connect((to, 1)).and_then(|()| socket.local_addr()));
    from.is_ok_and(|from| {
        from.ip() != to && (to.is_ipv4() || address::is_public(&from.ip().into()))
    })
}

impl Prober for DialBack {
    fn can_dial(&self, address: &Multiaddr) -> bool {
        is_testable(address, self.has_swarm_key)
            && self.book.may_dial(address)
            && address::ip(address).is_some_and(has_route)
    }

    fn dial(&self, peer: PeerId, address: Multiaddr, nonce: Option<u64>) -> BoxFuture<'_, Outcome> {
        // Use a new port: the client's router would let the listen port in, because the client has
        // sent to it.
        let options = DialOpts {
            role: Endpoint::Dialer,
            port_use: PortUse::New,
        };
        let dial = self.transport.lock().dial(address, options);

        Box::pin(async move {
            let Ok(dial) = dial else {
                return Outcome::Unreachable;
            };
            let mut muxer = match timeout(DIAL_TIMEOUT, dial).await {
                Ok(Ok((reached, muxer))) if reached == peer => muxer,
                _ => return Outcome::Unreachable,
            };

            let delivered = match nonce {
                Some(nonce) => matches!(
                    timeout(NONCE_TIMEOUT, deliver(&mut muxer, nonce)).await,
                    Ok(Ok(()))
                ),
                None => true,
            };
            let _ = timeout(CLOSE_TIMEOUT, muxer.close()).await;

            if delivered {
                Outcome::Reached
            } else {
                Outcome::NonceNotDelivered
            }
        })
    }
}

/// Sends the nonce to the client on a new stream.
async fn deliver(muxer: &mut StreamMuxerBox, nonce: u64) -> io::Result<()> {
    let mut stream = poll_fn(|cx| muxer.poll_outbound_unpin(cx)).await?;
    let send = async {
        let proposal = proposal(v2::DIAL_BACK);
        stream.write_all(&proposal).await?;
        wire::write(&mut stream, &v2::DialBack { nonce }).await?;

        // The client confirms the protocol, and answers when it has the nonce. go-libp2p then
        // resets the stream, which may discard both; the client knows by itself whether the nonce
        // has come.
        let mut received = Vec::new();
        let _ = stream
            .take(proposal.len() as u64 + 1)
            .read_to_end(&mut received)
            .await;
        let is_refused = received
            .iter()
            .zip(&proposal)
            .any(|(received, proposed)| received != proposed);
        if is_refused {
            Err(io::ErrorKind::Unsupported.into())
        } else {
            Ok(())
        }
    };

    let run_connection = async { while poll_fn(|cx| muxer.poll_unpin(cx)).await.is_ok() {} };
    ipfs_kit_base::alongside(send, Some(run_connection)).await
}
