//! Sans-IO: helpers for multiaddresses: splitting off the peer id, private and supported addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use libp2p::multiaddr::Protocol;

use ipfs_kit_base::{Multiaddr, PeerId};

use super::options::Profile;

/// The longest address that is stored or sent to other peers, in bytes.
pub(super) const MAX_BYTES: usize = 256;

/// The addresses that may appear in the messages of a DHT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All addresses, for a node with a single DHT.
    Any,
    /// Direct addresses on the local network.
    Local,
    /// Addresses that every peer can reach.
    Public,
}

impl Scope {
    pub(super) fn admits(self, address: &Multiaddr) -> bool {
        match self {
            Scope::Any => true,
            Scope::Local => (is_loopback(address) || is_private(address)) && !is_relayed(address),
            Scope::Public => is_public(address),
        }
    }
}

/// Which discovered addresses this node dials. Addresses from the operator or the cluster are
/// exempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DialPolicy {
    /// Allows loopback, private and link-local addresses.
    private: bool,
    /// Allows public addresses, and circuits through public relays.
    public: bool,
}

impl From<Profile> for DialPolicy {
    fn from(profile: Profile) -> Self {
        DialPolicy {
            private: profile != Profile::Server,
            public: profile.is_public(),
        }
    }
}

impl DialPolicy {
    pub(super) fn allows(self, address: &Multiaddr) -> bool {
        if is_relayed(address) {
            return self.public && is_public(address);
        }

        match ip(address) {
            Some(_) if is_local_or_named(address) => self.private,
            Some(_) => self.public,
            None => is_local_or_named(address),
        }
    }
}

/// Whether the address looks publicly reachable: a public IP address or a DNS name.
pub(super) fn is_public(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(_) | Protocol::Ip6(_)) => !is_local_or_named(address),
        Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)) => {
            true
        }
        _ => false,
    }
}

/// Whether the address leads through a relay.
pub(super) fn is_relayed(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// Whether it is the address of a [tunnel](super::transport::tunnels), which names its relay by
/// peer id only.
pub(super) fn is_tunnel(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::P2p(_))) && is_relayed(address)
}

/// Whether the address begins with a DNS name.
pub(super) fn is_named(address: &Multiaddr) -> bool {
    matches!(
        address.iter().next(),
        Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_))
    )
}

/// Splits off a trailing `/p2p/…`.
pub(super) fn split(address: &Multiaddr) -> (Multiaddr, Option<PeerId>) {
    let mut rest = address.clone();
    match rest.pop() {
        Some(Protocol::P2p(peer)) => (rest, Some(peer)),
        _ => (address.clone(), None),
    }
}

/// Whether the address is loopback, private, link-local or a DNS name.
pub(super) fn is_local_or_named(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => is_local_v4(ip),
        Some(Protocol::Ip6(ip)) => is_local_v6(ip),
        Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)) => {
            true
        }
        _ => false,
    }
}

fn is_local_v4(ip: Ipv4Addr) -> bool {
    // 100.64/10 is shared address space, which overlay networks use as private.
    let shared = ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64;
    ip.is_loopback() || ip.is_private() || ip.is_link_local() || shared
}

fn is_local_v6(ip: Ipv6Addr) -> bool {
    match ip.to_ipv4_mapped() {
        Some(ip) => is_local_v4(ip),
        None => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

/// Whether the address is a loopback address.
pub fn is_loopback(address: &Multiaddr) -> bool {
    match address.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_loopback(),
        Some(Protocol::Ip6(ip)) => ip.is_loopback(),
        _ => false,
    }
}

/// The IP address that the multiaddress begins with.
pub(super) fn ip(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.to_canonical()),
        _ => None,
    }
}

/// The key for per-address limits: the IPv4 address, or the /56 prefix of an IPv6 address, which is
/// a common allocation for one site. `None` for `localhost`, which all clients of a reverse proxy
/// share.
pub(super) fn origin(ip: IpAddr) -> Option<IpAddr> {
    match ip {
        IpAddr::V4(Ipv4Addr::LOCALHOST) | IpAddr::V6(Ipv6Addr::LOCALHOST) => None,
        IpAddr::V4(_) => Some(ip),
        IpAddr::V6(ip) => Some(Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 72)).into()),
    }
}

/// Whether the address is a private or link-local IP address.
pub(super) fn is_private(address: &Multiaddr) -> bool {
    ip(address).is_some_and(|ip| !ip.is_loopback()) && is_local_or_named(address)
}

/// Guesses the addresses of a node behind a NAT: its private addresses with the NAT's IP address
/// `outer` and the same ports. Empty if the node has that IP address itself.
pub fn translated(own: &[Multiaddr], outer: IpAddr) -> Vec<Multiaddr> {
    let mut addrs = Vec::new();
    if outer.is_loopback() || own.iter().any(|own| ip(own) == Some(outer)) {
        return addrs;
    }

    let inner = own
        .iter()
        .filter(|own| is_private(own) && !is_relayed(own) && is_ipv6(own) == outer.is_ipv6());
    for address in inner.filter_map(|own| own.replace(0, |_| Some(outer.into()))) {
        if !addrs.contains(&address) {
            addrs.push(address);
        }
    }
    addrs
}

/// The maximum number of one peer's addresses in a message.
const MAX_ADVERTISED: usize = 16;
/// The maximum size of one peer's addresses in a message, including `/p2p/…`. Twenty providers and
/// the twenty closest peers then fit into a DHT response that every implementation reads.
const MAX_ADVERTISED_BYTES: usize = 1400;
/// Bytes that `/p2p/…` adds to an address in a message.
const PEER_BYTES: usize = 45;

/// The first addresses of a peer that fit the limits of a message.
pub(super) fn fitting(addrs: impl IntoIterator<Item = Multiaddr>) -> Vec<Multiaddr> {
    let mut budget = MAX_ADVERTISED_BYTES;
    let fits = |address: &Multiaddr| match budget.checked_sub(address.len() + PEER_BYTES) {
        Some(remaining) => {
            budget = remaining;
            true
        }
        None => false,
    };

    addrs
        .into_iter()
        .filter(fits)
        .take(MAX_ADVERTISED)
        .collect()
}

/// Whether the multiaddress begins with an IPv6 address.
pub(super) fn is_ipv6(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::Ip6(_)))
}

/// Whether dialling needs an interface name (zone id), as for IPv6 link-local addresses; these are
/// not supported.
pub(super) fn needs_interface(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::Ip6(ip)) if ip.is_unicast_link_local())
}

/// Whether this node has a transport for the address.
pub(super) fn is_supported(address: &Multiaddr) -> bool {
    let mut tcp = false;
    let mut quic = false;
    let mut named = false;
    for part in address.iter() {
        match part {
            Protocol::Ip4(ip) if ip.is_unspecified() => return false,
            Protocol::Ip6(ip) if ip.is_unspecified() => return false,
            Protocol::Quic | Protocol::WebTransport | Protocol::WebRTCDirect => return false,
            Protocol::Tcp(0) | Protocol::Udp(0) => return false,
            Protocol::Tcp(_) => tcp = true,
            Protocol::QuicV1 => quic = true,
            Protocol::Dnsaddr(_) => named = true,
            _ => {}
        }
    }

    tcp || quic || named
}

/// Whether the address uses TCP.
pub(super) fn is_tcp(address: &Multiaddr) -> bool {
    address.iter().any(|part| matches!(part, Protocol::Tcp(_)))
}

/// Whether the address uses WebSocket.
pub(super) fn is_websocket(address: &Multiaddr) -> bool {
    address
        .iter()
        .any(|part| matches!(part, Protocol::Ws(_) | Protocol::Wss(_)))
}

/// Whether the address uses a transport that browsers have and this node lacks.
pub(super) fn is_for_browsers(address: &Multiaddr) -> bool {
    address
        .iter()
        .any(|part| matches!(part, Protocol::WebTransport | Protocol::WebRTCDirect))
}

/// Whether the address uses QUIC.
pub(super) fn is_quic(address: &Multiaddr) -> bool {
    address.iter().any(|part| matches!(part, Protocol::QuicV1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    #[test]
    fn local_and_dns_addresses_are_distinguished_from_public_ones() {
        for local in [
            "/ip4/127.0.0.1/tcp/1",
            "/ip4/10.1.2.3/tcp/1",
            "/ip6/::1/tcp/1",
            "/ip6/fd00::1/tcp/1",
        ] {
            assert!(is_local_or_named(&at(local)), "{local}");
        }

        for local in [
            "/dns4/node/tcp/1",
            "/ip4/192.168.0.9/udp/1/quic-v1",
            "/ip4/100.64.0.1/tcp/1",
        ] {
            assert!(is_local_or_named(&at(local)), "{local}");
        }

        for public in [
            "/ip4/8.8.8.8/tcp/1",
            "/ip6/2001:4860::1/tcp/1",
            "/ip4/172.32.0.1/tcp/1",
            "/memory/5",
        ] {
            assert!(!is_local_or_named(&at(public)), "{public}");
        }
    }

    #[test]
    fn a_name_belongs_to_the_public_dht_only() {
        let named = at("/dns4/node.example/tcp/1/tls/ws");
        assert!(Scope::Public.admits(&named) && !Scope::Local.admits(&named));
        assert!(
            ["/ip4/10.1.2.3/tcp/1", "/ip6/::1/tcp/1"]
                .iter()
                .all(|local| Scope::Local.admits(&at(local)))
        );
    }

    #[test]
    fn profiles_differ_in_what_they_dial() {
        let relay = "/ip4/8.8.8.8/tcp/1/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8/p2p-circuit";
        let near_relay = relay.replace("8.8.8.8", "10.0.0.1");
        let dialled = |profile: Profile| {
            let addrs = [
                "/ip4/10.0.0.1/tcp/1",
                "/dns4/node/tcp/1",
                "/ip4/8.8.8.8/tcp/1",
                relay,
                &near_relay,
            ];
            addrs.map(|address| DialPolicy::from(profile).allows(&at(address)))
        };

        assert_eq!(dialled(Profile::Local), [true, true, false, false, false]);
        assert_eq!(dialled(Profile::Public), [true, true, true, true, false]);
        assert_eq!(dialled(Profile::Server), [false, true, true, true, false]);
    }

    #[test]
    fn addresses_without_a_transport_are_unsupported() {
        assert!(is_supported(&at("/ip4/1.2.3.4/udp/1/quic-v1")));
        assert!(is_supported(&at("/dnsaddr/bootstrap.example")));
        assert!(is_supported(&at("/dns4/relay.example/tcp/443/wss")));

        for bad in [
            "/ip4/0.0.0.0/tcp/4001",
            "/ip4/1.2.3.4/tcp/0",
            "/ip4/1.2.3.4/udp/1",
            "/ip4/1.2.3.4/udp/1/quic",
        ] {
            assert!(!is_supported(&at(bad)), "{bad}");
        }
    }

    #[test]
    fn the_peer_id_is_split_off() {
        let peer = PeerId::random();
        let bare = at("/ip4/1.2.3.4/tcp/1");
        assert_eq!(
            split(&bare.clone().with_p2p(peer).unwrap()),
            (bare.clone(), Some(peer))
        );
        assert_eq!(split(&bare), (bare, None));
    }
}
