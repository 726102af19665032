//! Opens ports on the router by PCP (RFC 6887) or NAT-PMP (RFC 6886). UPnP runs beside it, in
//! libp2p's behaviour.
//!
//! The `portmapper` crate (0.20) cannot replace this module. It picks the gateway itself and keeps
//! its protocol code private, so it can neither be limited to routers with a private address nor be
//! tested against a mock on loopback. It also sends a mapping request only once and waits 500 ms,
//! where the RFCs call for retransmission, and it draws a new PCP nonce for each
//! request, so a router may refuse a renewal.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::LazyLock,
    time::Duration,
};

use libp2p::multiaddr::Protocol;
use tokio::{net::UdpSocket, sync::mpsc};

use ipfs_kit_base::{Multiaddr, backoff::Backoff, platform, random};

use crate::address::is_relayed;

/// The port on which routers answer.
const ROUTER_PORT: u16 = 5351;
/// How long a port is to stay open, in seconds. It is renewed after half of what the router grants.
const LIFETIME_SECS: u32 = 3600;
/// The shortest time between two renewals.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for an answer before the request is sent again (RFC 6886, section 3.1).
const RETRANSMISSION: Backoff = Backoff {
    base: Duration::from_millis(250),
    max: Duration::from_secs(2),
};
const MAX_TRANSMISSIONS: u32 = 4;
/// How often the router is asked while no port is mapped. Many routers support neither protocol.
const PROBE_INTERVAL: Duration = Duration::from_secs(900);
/// How often the listen addresses are checked for new ones.
const LISTEN_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The largest answer of either protocol.
const MAX_ANSWER_BYTES: usize = 1100;

const PCP_VERSION: u8 = 2;
const PCP_OPCODE_MAP: u8 = 1;
const PCP_HEADER_BYTES: usize = 24;
const PCP_LIFETIME_OFFSET: usize = 4;
const PMP_VERSION: u8 = 0;
const PMP_OPCODE_ADDRESS: u8 = 0;
const PMP_LIFETIME_OFFSET: usize = 12;
/// The bit that both protocols set in the opcode of an answer.
const ANSWER_BIT: u8 = 0x80;

/// A router renews a mapping only for the nonce that has made it (RFC 6887, section 11.3).
static NONCE: LazyLock<[u8; 12]> = LazyLock::new(random::bytes);

/// A transport protocol, with its number in IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Tcp = 6,
    Udp = 17,
}

impl Transport {
    /// The NAT-PMP opcode that maps a port of this transport.
    fn pmp_opcode(self) -> u8 {
        match self {
            Transport::Udp => 1,
            Transport::Tcp => 2,
        }
    }
}

/// The IPv4 transport and port of a listen address.
fn port_of(address: &Multiaddr) -> Option<(Transport, u16)> {
    // The port of a relayed address is the relay's choice, and may be that of any local service.
    if is_relayed(address) {
        return None;
    }

    let mut parts = address.iter();
    match (parts.next()?, parts.next()?) {
        (Protocol::Ip4(ip), _) if ip.is_loopback() => None,
        (Protocol::Ip4(_), Protocol::Tcp(port)) => Some((Transport::Tcp, port)),
        (Protocol::Ip4(_), Protocol::Udp(port)) => Some((Transport::Udp, port)),
        _ => None,
    }
}

/// A PCP request to map a port.
fn pcp_request(client: Ipv4Addr, nonce: &[u8; 12], transport: Transport, port: u16) -> Vec<u8> {
    let client = client.to_ipv6_mapped().octets();
    let head = [
        &[PCP_VERSION, PCP_OPCODE_MAP, 0, 0][..],
        &LIFETIME_SECS.to_be_bytes(),
        &client,
        nonce,
        &[transport as u8, 0, 0, 0],
    ]
    .concat();
    let any = Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().octets();
    [&head[..], &port.to_be_bytes(), &port.to_be_bytes(), &any].concat()
}

/// The external address in a PCP answer; `None` for a refusal, or an answer to another request.
fn pcp_answer(answer: &[u8], nonce: &[u8; 12]) -> Option<SocketAddr> {
    let (head, body) = answer.split_at_checked(PCP_HEADER_BYTES)?;
    let result_code = head[3];
    let is_success = head[..2] == [PCP_VERSION, ANSWER_BIT | PCP_OPCODE_MAP]
        && result_code == 0
        && body.get(..12)? == nonce;

    let port = u16::from_be_bytes(body.get(18..20)?.try_into().ok()?);
    let ip: [u8; 16] = body.get(20..36)?.try_into().ok()?;
    is_success.then(|| SocketAddr::new(IpAddr::from(Ipv6Addr::from(ip)).to_canonical(), port))
}

/// A NAT-PMP request to map a port.
fn pmp_request(transport: Transport, port: u16) -> Vec<u8> {
    [
        &[PMP_VERSION, transport.pmp_opcode(), 0, 0][..],
        &port.to_be_bytes(),
        &port.to_be_bytes(),
        &LIFETIME_SECS.to_be_bytes(),
    ]
    .concat()
}

/// Whether `answer` is a successful NAT-PMP answer to a request with `opcode`.
fn is_pmp_success(answer: &[u8], opcode: u8) -> bool {
    answer.starts_with(&[PMP_VERSION, ANSWER_BIT | opcode, 0, 0])
}

/// The external port in the answer to a NAT-PMP mapping request.
fn pmp_port(answer: &[u8], transport: Transport) -> Option<u16> {
    let port = u16::from_be_bytes(answer.get(10..12)?.try_into().ok()?);
    is_pmp_success(answer, transport.pmp_opcode()).then_some(port)
}

/// The router's external IP address in the answer to a NAT-PMP address request.
fn pmp_address(answer: &[u8]) -> Option<Ipv4Addr> {
    let ip: [u8; 4] = answer.get(8..12)?.try_into().ok()?;
    is_pmp_success(answer, PMP_OPCODE_ADDRESS).then_some(ip.into())
}

/// Sends a request until the router answers. An answer that `read` rejects counts as a refusal.
async fn exchange<T>(
    socket: &UdpSocket,
    request: &[u8],
    read: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<T> {
    let mut buffer = [0; MAX_ANSWER_BYTES];
    for transmission in 1..=MAX_TRANSMISSIONS {
        socket.send(request).await?;
        let wait = RETRANSMISSION.wait(transmission, 0.0);
        if let Ok(length) = tokio::time::timeout(wait, socket.recv(&mut buffer)).await {
            return read(&buffer[..length?])
                .ok_or_else(|| io::Error::other("the router refused the request"));
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// When to renew a mapping whose lifetime is at this offset of the answer.
fn renewal(answer: &[u8], offset: usize) -> Option<Duration> {
    let granted = u32::from_be_bytes(*answer.get(offset..)?.first_chunk()?).min(LIFETIME_SECS);
    Some(MIN_RENEWAL_INTERVAL.max(Duration::from_secs(granted.into()) / 2))
}

/// Opens a port; returns its external address, and when to renew it.
async fn open(
    router: SocketAddr,
    transport: Transport,
    port: u16,
) -> io::Result<(SocketAddr, Duration)> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(router).await?;
    let IpAddr::V4(client) = socket.local_addr()?.ip() else {
        return Err(io::ErrorKind::Unsupported.into());
    };

    let request = pcp_request(client, &NONCE, transport, port);
    let read = |answer: &[u8]| pcp_answer(answer, &NONCE).zip(renewal(answer, PCP_LIFETIME_OFFSET));
    if let Ok(opened) = exchange(&socket, &request, read).await {
        return Ok(opened);
    }

    // Fall back to NAT-PMP, which needs a second request for the external IP address.
    let read =
        |answer: &[u8]| pmp_port(answer, transport).zip(renewal(answer, PMP_LIFETIME_OFFSET));
    let (port, renew) = exchange(&socket, &pmp_request(transport, port), read).await?;
    let ip = exchange(&socket, &[PMP_VERSION, PMP_OPCODE_ADDRESS], pmp_address).await?;
    Ok((SocketAddr::new(ip.into(), port), renew))
}

/// The listen address with the IP address and port of its mapping.
fn external_address(listen: &Multiaddr, external: SocketAddr) -> Multiaddr {
    let part = |part| match part {
        Protocol::Ip4(_) => external.ip().into(),
        Protocol::Tcp(_) => Protocol::Tcp(external.port()),
        Protocol::Udp(_) => Protocol::Udp(external.port()),
        other => other,
    };
    listen.iter().map(part).collect()
}

/// Keeps the ports of the listen addresses open; sends their external addresses to `opened`, for
/// AutoNAT to test.
pub(crate) async fn run(
    listen_addrs: impl Fn() -> Vec<Multiaddr>,
    opened: mpsc::Sender<Multiaddr>,
) {
    loop {
        let listen = listen_addrs();
        let mut renewals = Vec::new();
        if let Some(router) = platform::default_router()
            .await
            .filter(|ip| ip.is_private() || ip.is_link_local())
        {
            let mut requested = Vec::new();
            for address in &listen {
                let Some((transport, port)) =
                    port_of(address).filter(|port| !requested.contains(port))
                else {
                    continue;
                };
                requested.push((transport, port));

                match open((router, ROUTER_PORT).into(), transport, port).await {
                    Ok((external, renew)) => {
                        renewals.push(renew);
                        debug!(%address, %external, "the router has opened a port");
                        if opened
                            .send(external_address(address, external))
                            .await
                            .is_err()
                        {
                            return;
                        }
                    }
                    Err(error) => {
                        debug!(%router, %error, "failed to open a port by PCP or NAT-PMP")
                    }
                }
            }
        }

        // A listener on all interfaces reports them one by one, and they may change.
        let changed = async {
            while listen_addrs()
                .iter()
                .all(|address| port_of(address).is_none() || listen.contains(address))
            {
                tokio::time::sleep(LISTEN_POLL_INTERVAL).await;
            }
        };
        let wait = renewals.into_iter().min().unwrap_or(PROBE_INTERVAL);
        let _ = tokio::time::timeout(wait, changed).await;
    }
}

/// Reads any bytes as each kind of answer.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(answer: &[u8]) {
    let found = [
        pcp_answer(answer, &[0; 12]).is_some(),
        pmp_port(answer, Transport::Tcp).is_some(),
        pmp_address(answer).is_some(),
    ];
    assert!(
        found.iter().filter(|found| **found).count() <= 1,
        "one answer is of two kinds"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_relayed_address_is_not_mapped() {
        let port = |address: &str| port_of(&address.parse().unwrap());

        assert_eq!(port("/ip4/198.18.0.1/tcp/22/p2p-circuit"), None);
        assert_eq!(
            port("/ip4/192.168.1.5/tcp/4001"),
            Some((Transport::Tcp, 4001))
        );
    }

    /// A router on loopback that speaks both protocols, or the older one only, which answers PCP
    /// with a refusal.
    async fn mock(pcp: bool) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();

        #[allow(clippy::disallowed_methods)]
        tokio::spawn(async move {
            let mut buffer = [0; MAX_ANSWER_BYTES];
            let mut nonce = None;
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let request = &buffer[..length];
                let answer = match request[..2] {
                    // Only the nonce that has opened a port renews it.
                    [2, 1]
                        if pcp
                            && *nonce.get_or_insert(request[24..36].to_vec())
                                == request[24..36] =>
                    {
                        let external = Ipv4Addr::new(198, 18, 0, 9).to_ipv6_mapped().octets();
                        let head = [&[2, 0x81, 0, 0][..], &600u32.to_be_bytes(), &[0; 16]].concat();
                        [
                            &head[..],
                            &request[24..42],
                            &7001u16.to_be_bytes(),
                            &external,
                        ]
                        .concat()
                    }
                    [2, _] => vec![0, 0x81, 0, 1, 0, 0, 0, 0],
                    [0, 0] => vec![0, 128, 0, 0, 0, 0, 0, 1, 198, 18, 0, 8],
                    [0, kind] => [
                        &[0, 128 + kind, 0, 0, 0, 0, 0, 1][..],
                        &request[4..6],
                        &[0x1b, 0x5a],
                        &request[8..],
                    ]
                    .concat(),
                    _ => continue,
                };
                socket.send_to(&answer, from).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn ports_are_opened_by_either_protocol() {
        let listen: Multiaddr = "/ip4/192.168.0.5/udp/4001/quic-v1".parse().unwrap();
        let (transport, port) = port_of(&listen).unwrap();
        let router = mock(true).await;

        let (external, _) = open(router, transport, port).await.unwrap();
        assert_eq!(
            open(router, transport, port).await.unwrap(),
            (external, Duration::from_secs(300)),
            "it is renewed"
        );
        assert_eq!(
            external_address(&listen, external).to_string(),
            "/ip4/198.18.0.9/udp/7001/quic-v1"
        );

        assert_eq!(
            open(mock(false).await, Transport::Tcp, 4001).await.unwrap(),
            (
                "198.18.0.8:7002".parse().unwrap(),
                Duration::from_secs(1800)
            )
        );
        assert_eq!(port_of(&"/ip4/127.0.0.1/tcp/1".parse().unwrap()), None);
    }

    #[test]
    fn damaged_answers_are_refused() {
        let answer = [
            &[2, 0x81, 0, 0][..],
            &[0; 20],
            &[5; 12],
            &[6, 0, 0, 0],
            &[0, 1, 0, 2],
            &[0; 16],
        ]
        .concat();

        assert!(pcp_answer(&answer, &[5; 12]).is_some() && pcp_answer(&answer, &[6; 12]).is_none());
        for length in 0..answer.len() {
            assert!(
                pcp_answer(&answer[..length], &[5; 12]).is_none(),
                "{length}"
            );
            let _ = (
                pmp_port(&answer[..length], Transport::Tcp),
                pmp_address(&answer[..length]),
            );
        }
    }
}
