//! A TCP probe that detects a peer whose process has ended: its machine answers with "connection
//! refused".

use std::{io, net::SocketAddr, time::Duration};

use futures::future::join_all;
use libp2p::multiaddr::Protocol;
use tokio::{net::TcpStream, time::timeout};

use ipfs_kit_base::{Multiaddr, PeerId};

use super::{Peers, address};

fn socket(address: &Multiaddr) -> Option<SocketAddr> {
    let port = address.iter().find_map(|part| match part {
        Protocol::Tcp(port) => Some(port),
        _ => None,
    });
    Some(SocketAddr::new(address::ip(address)?, port?))
}

impl Peers {
    /// Whether connections to the peer's TCP addresses are refused. False if one accepts, or none
    /// answers within `limit`.
    pub async fn refuses(&self, peer: &PeerId, limit: Duration) -> bool {
        let mut known = self.addresses_of(peer);
        let book = &self.dialer.book;
        known.retain(|known| {
            !address::is_relayed(known) && !book.is_own(known) && book.may_dial(known)
        });
        // The loopback addresses of a peer on another machine would lead to this machine.
        if known.iter().any(|known| !address::is_loopback(known)) {
            known.retain(|known| !address::is_loopback(known));
        }

        let probes = known
            .iter()
            .filter_map(socket)
            .map(|at| timeout(limit, self.probe(at)));
        let answers = join_all(probes).await;

        let refused = |e: &io::Error| e.kind() == io::ErrorKind::ConnectionRefused;
        answers
            .iter()
            .any(|answer| matches!(answer, Ok(Err(e)) if refused(e)))
            && !answers.iter().any(|answer| matches!(answer, Ok(Ok(()))))
    }

    async fn probe(&self, at: SocketAddr) -> io::Result<()> {
        match &self.backend {
            Some(backend) => backend.probe(at).await,
            None => TcpStream::connect(at).await.map(drop),
        }
    }
}
