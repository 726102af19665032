//! Binds UDP sockets for QUIC, with buffers that hold what a distant peer sends in a burst.

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::Arc,
};

use quinn::{Endpoint, EndpointConfig, ServerConfig, TokioRuntime};
use quinn_proto::HashedConnectionIdGenerator;
use ring::hmac;
use socket2::{Domain, Socket, Type};

use ipfs_kit_base::Keypair;

/// The buffer size that go-libp2p asks for. Linux's default of 208 KiB overflows in a transfer, and
/// the sender takes that for congestion.
const BUFFER_BYTES: usize = 7 << 20;
/// How often the buffer size is halved while the system refuses it.
const MAX_HALVINGS: u32 = 4;

pub(super) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }

    // Linux grants as much as its limit allows; other systems refuse a size above theirs.
    for resize in [Socket::set_recv_buffer_size, Socket::set_send_buffer_size] {
        for halvings in 0..=MAX_HALVINGS {
            if resize(&socket, BUFFER_BYTES >> halvings).is_ok() {
                break;
            }
        }
    }

    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn start(
    mut config: EndpointConfig,
    server: Option<ServerConfig>,
    socket: UdpSocket,
) -> io::Result<Endpoint> {
    config.supported_versions(vec![1]);
    Endpoint::new(config, server, socket, Arc::new(TokioRuntime))
}

/// An endpoint on a free port that accepts no connections.
pub(super) fn dialling(ip: IpAddr) -> io::Result<Endpoint> {
    start(
        EndpointConfig::default(),
        None,
        bind(SocketAddr::new(ip, 0))?,
    )
}

/// An endpoint that accepts connections, and its address.
///
/// Its keys are the same after a restart, so that it can end the connections of the killed process
/// by a stateless reset. They differ between addresses: one endpoint must not answer for another's
/// connections (RFC 9000, 21.11).
pub(super) fn listening(
    address: SocketAddr,
    keypair: &Keypair,
    server: ServerConfig,
) -> io::Result<(Endpoint, SocketAddr)> {
    let socket = bind(address)?;
    let own = socket.local_addr()?;

    let mut config = EndpointConfig::default();
    let secret =
        |purpose| keypair.derive_secret(format!("ipfs-kit quic {purpose} {own}").as_bytes());
    // No secret can be derived from an RSA key.
    if let (Some(resets), Some(ids)) = (secret("resets"), secret("ids")) {
        let ids = u64::from_be_bytes(std::array::from_fn(|at| ids[at]));
        config.reset_key(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &resets)));
        config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(ids)));
    }

    Ok((start(config, Some(server), socket)?, own))
}
