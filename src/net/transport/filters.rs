//! Address filters: IP ranges whose peers this node neither dials nor accepts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use libp2p::multiaddr::Protocol;
use parking_lot::RwLock;

use ipfs_kit_base::{Multiaddr, id_text};

use crate::address;

const MAX_FILTERS: usize = 10_000;

/// An IP range, written as Kubo does: `/ip4/10.0.0.0/ipcidr/8`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressFilter {
    text: Multiaddr,
    network: u128,
    mask: u128,
    is_v4: bool,
}

/// The bits of an IP address, left-aligned, and whether it is IPv4.
fn bits(ip: IpAddr) -> (u128, bool) {
    match ip.to_canonical() {
        IpAddr::V4(ip) => (u128::from(u32::from(ip)) << 96, true),
        IpAddr::V6(ip) => (u128::from(ip), false),
    }
}

impl AddressFilter {
    fn new(text: Multiaddr) -> Option<Self> {
        let mut parts = text.iter();
        let (ip, max_len) = match parts.next()? {
            Protocol::Ip4(ip) => (IpAddr::from(ip), Ipv4Addr::BITS),
            Protocol::Ip6(ip) => (IpAddr::from(ip), Ipv6Addr::BITS),
            _ => return None,
        };
        let len = match (parts.next(), parts.next()) {
            (Some(Protocol::Ipcidr(len)), None) => u32::from(len),
            (None, None) => max_len,
            _ => return None,
        };

        let (network, is_v4) = bits(ip);
        let mask = if len == 0 {
            0
        } else {
            u128::MAX.checked_shl(u128::BITS.checked_sub(len)?)?
        };
        (len <= max_len).then_some(AddressFilter {
            network: network & mask,
            mask,
            is_v4,
            text,
        })
    }

    pub(crate) fn matches(&self, ip: IpAddr) -> bool {
        let (ip, is_v4) = bits(ip);
        is_v4 == self.is_v4 && ip & self.mask == self.network
    }
}

impl std::str::FromStr for AddressFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let filter = id_text::decode(text).ok().and_then(AddressFilter::new);
        filter.ok_or_else(|| {
            format!(
                "invalid address filter `{text}`: expected a range like `/ip4/10.0.0.0/ipcidr/8`"
            )
        })
    }
}

impl std::fmt::Display for AddressFilter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.text.fmt(f)
    }
}

/// The filters of a node.
#[derive(Debug, Default)]
pub(crate) struct Filters(RwLock<Vec<AddressFilter>>);

impl Filters {
    pub(crate) fn new(filters: Vec<AddressFilter>) -> Self {
        Filters(RwLock::new(filters))
    }

    pub(crate) fn list(&self) -> Vec<AddressFilter> {
        self.0.read().clone()
    }

    /// Adds a filter; false when there are too many.
    pub(crate) fn add(&self, filter: AddressFilter) -> bool {
        let mut filters = self.0.write();
        let known = filters.contains(&filter);
        if !known && filters.len() < MAX_FILTERS {
            filters.push(filter);
            return true;
        }
        known
    }

    /// Removes a filter; false when there was none.
    pub(crate) fn remove(&self, filter: &AddressFilter) -> bool {
        let mut filters = self.0.write();
        let before = filters.len();
        filters.retain(|other| other != filter);
        filters.len() < before
    }

    /// Whether a filter excludes the address. For a circuit, the relay's IP address counts.
    pub(crate) fn deny(&self, address: &Multiaddr) -> bool {
        let Some(ip) = address::ip(address) else {
            return false;
        };
        self.0.read().iter().any(|filter| filter.matches(ip))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_both_families_are_matched() {
        let filters = Filters::new(vec![
            "/ip4/10.64.0.0/ipcidr/10".parse().unwrap(),
            "/ip6/fd00::/ipcidr/8".parse().unwrap(),
        ]);
        let denied = |address: &str| filters.deny(&address.parse().unwrap());

        assert!(denied("/ip4/10.127.1.1/tcp/1") && denied("/ip6/fdab::1/udp/1/quic-v1"));
        assert!(
            !denied("/ip4/10.128.1.1/tcp/1")
                && !denied("/ip6/fe80::1/tcp/1")
                && !denied("/dns4/x/tcp/1")
        );

        let all: AddressFilter = "/ip4/0.0.0.0/ipcidr/0".parse().unwrap();
        assert!(filters.add(all.clone()) && filters.add(all.clone()) && filters.list().len() == 3);
        assert!(denied("/ip4/1.2.3.4/tcp/1") && !denied("/ip6/::1/tcp/1"));
        assert!(filters.remove(&all) && !filters.remove(&all) && !denied("/ip4/1.2.3.4/tcp/1"));

        for wrong in [
            "10.0.0.0/8",
            "/ip4/10.0.0.0/ipcidr/33",
            "/ip6/::/ipcidr/200",
            "/ip4/10.0.0.0/tcp/1",
            "/dns4/x/ipcidr/8",
        ] {
            assert!(wrong.parse::<AddressFilter>().is_err(), "{wrong}");
        }
    }
}
