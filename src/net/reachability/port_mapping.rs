//! Opens ports on the router by PCP (RFC 6887) or NAT-PMP (RFC 6886). UPnP runs beside it, in
//! libp2p's behaviour.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::LazyLock,
    time::Duration,
};

use libp2p::multiaddr::Protocol;
use tokio::{net::UdpSocket, sync::mpsc};

use crate::base::{Multiaddr, platform, random};

/// The port on which routers answer.
const PORT: u16 = 5351;
/// How long a port is to stay open, in seconds. It is renewed after half of what the router grants.
const LIFETIME: u32 = 3600;
/// The shortest time between two renewals.
const MIN_RENEWAL: Duration = Duration::from_secs(30);
/// How long to wait for an answer, each time twice as long.
const WAITS: [Duration; 4] = [
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
];
/// After a router did not answer or refused, it is asked again this much later.
const RETRY: Duration = Duration::from_secs(900);
/// The interval between looks for new listen addresses.
const LOOK: Duration = Duration::from_secs(5);
/// The largest answer of either protocol.
const MAX_ANSWER: usize = 1100;

/// A router renews a mapping only for the nonce that has made it (RFC 6887, section 11.3).
static NONCE: LazyLock<[u8; 12]> = LazyLock::new(random::bytes);

/// A transport protocol, with its number in IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Transport {
    Tcp = 6,
    Udp = 17,
}

/// The IPv4 transport and port of a listen address.
fn port_of(address: &Multiaddr) -> Option<(Transport, u16)> {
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
        &[2, 1, 0, 0][..],
        &LIFETIME.to_be_bytes(),
        &client,
        nonce,
        &[transport as u8, 0, 0, 0],
    ]
    .concat();
    let any = Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().octets();
    [&head[..], &port.to_be_bytes(), &port.to_be_bytes(), &any].concat()
}

/// The external address in the answer to it; `None` for a refusal, or an answer to another request.
fn pcp_answer(answer: &[u8], nonce: &[u8; 12]) -> Option<SocketAddr> {
    let (head, body) = answer.split_at_checked(24)?;
    let good = head[..2] == [2, 0x81] && head[3] == 0 && body.get(..12)? == nonce;
    let port = u16::from_be_bytes(body.get(18..20)?.try_into().ok()?);
    let ip: [u8; 16] = body.get(20..36)?.try_into().ok()?;
    good.then(|| SocketAddr::new(IpAddr::from(Ipv6Addr::from(ip)).to_canonical(), port))
}

/// A NAT-PMP request to map a port.
fn pmp_request(transport: Transport, port: u16) -> Vec<u8> {
    let kind = if transport == Transport::Udp { 1 } else { 2 };
    [
        &[0, kind, 0, 0][..],
        &port.to_be_bytes(),
        &port.to_be_bytes(),
        &LIFETIME.to_be_bytes(),
    ]
    .concat()
}

/// The external port in the answer to it.
fn pmp_port(answer: &[u8], transport: Transport) -> Option<u16> {
    let kind = if transport == Transport::Udp {
        129
    } else {
        130
    };
    let port = u16::from_be_bytes(answer.get(10..12)?.try_into().ok()?);
    (answer[..4] == [0, kind, 0, 0]).then_some(port)
}

/// The router's address in the answer to a request for it.
fn pmp_address(answer: &[u8]) -> Option<Ipv4Addr> {
    let ip: [u8; 4] = answer.get(8..12)?.try_into().ok()?;
    (answer[..4] == [0, 128, 0, 0]).then_some(ip.into())
}

/// Sends a request until the router gives the answer that `read` accepts.
async fn ask<T>(
    socket: &UdpSocket,
    request: &[u8],
    read: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<T> {
    let mut buffer = [0; MAX_ANSWER];
    for wait in WAITS {
        socket.send(request).await?;
        match tokio::time::timeout(wait, socket.recv(&mut buffer)).await {
            Ok(length) => {
                return read(&buffer[..length?])
                    .ok_or_else(|| io::Error::other("the router refuses"));
            }
            Err(_) => continue,
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// When to renew a mapping whose lifetime is at this offset of the answer.
fn renewal(answer: &[u8], offset: usize) -> Option<Duration> {
    let granted = u32::from_be_bytes(*answer.get(offset..)?.first_chunk()?).min(LIFETIME);
    Some(MIN_RENEWAL.max(Duration::from_secs(granted.into()) / 2))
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
    if let Ok(opened) = ask(&socket, &request, |answer| {
        pcp_answer(answer, &NONCE).zip(renewal(answer, 4))
    })
    .await
    {
        return Ok(opened);
    }
    let read = |answer: &[u8]| pmp_port(answer, transport).zip(renewal(answer, 12));
    let (port, renew) = ask(&socket, &pmp_request(transport, port), read).await?;
    let ip = ask(&socket, &[0, 0], pmp_address).await?;
    Ok((SocketAddr::new(ip.into(), port), renew))
}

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
pub(in crate::net) async fn run(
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
            let mut asked = Vec::new();
            for address in &listen {
                let Some(port) = port_of(address).filter(|port| !asked.contains(port)) else {
                    continue;
                };
                asked.push(port);
                match open((router, PORT).into(), port.0, port.1).await {
                    Ok((external, renew)) => {
                        renewals.push(renew);
                        tracing::debug!(%address, %external, "the router has opened a port");
                        if opened
                            .send(external_address(address, external))
                            .await
                            .is_err()
                        {
                            return;
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%router, %error, "the router opens no port by PCP or NAT-PMP")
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
                tokio::time::sleep(LOOK).await;
            }
        };
        let _ = tokio::time::timeout(renewals.into_iter().min().unwrap_or(RETRY), changed).await;
    }
}

/// Reads any bytes as each kind of answer.
#[cfg(any(fuzzing, test))]
pub(in crate::net) fn fuzz(answer: &[u8]) {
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

    /// A router on loopback that speaks both protocols, or the older one only, which answers PCP
    /// with a refusal.
    async fn mock(pcp: bool) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        #[allow(clippy::disallowed_methods)]
        tokio::spawn(async move {
            let mut buffer = [0; MAX_ANSWER];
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
