//! Sans-IO: the addresses that a master publishes in the log.
//!
//! Most cloud machines and containers have only a private address, and are reached through a NAT. A
//! master learns the NAT's address from the members that observe it.

use std::{collections::BTreeSet, net::IpAddr};

use libp2p::multiaddr::Protocol;

use ipfs_kit_base::Multiaddr;
use ipfs_kit_net::translated;

use super::rpc::MAX_ADDRS;

/// The maximum number of NAT addresses: members in different networks may see different ones.
const MAX_NAT_ADDRS: usize = 3;

/// The IP addresses at which members see this node.
#[derive(Debug, Default)]
pub(crate) struct NatAddresses {
    /// Those of the NATs in front of it, oldest first.
    outer: Vec<IpAddr>,
    /// Those of its own interfaces.
    used: BTreeSet<IpAddr>,
}

fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    }
}

impl NatAddresses {
    /// Records the IP address at which a member sees this node. A known address keeps its position,
    /// since every change of the list is written to the Raft log.
    pub(super) fn add(&mut self, seen: IpAddr, own: &[Multiaddr]) {
        if own.iter().any(|address| ip_of(address) == Some(seen)) {
            self.used.insert(seen);
        }
        if self.outer.contains(&seen) || translated(own, seen).is_empty() {
            return;
        }

        if self.outer.len() == MAX_NAT_ADDRS {
            self.outer.remove(0);
        }
        self.outer.push(seen);
    }

    /// The node's NAT addresses, at most half of [`MAX_ADDRS`], followed by its own.
    pub(super) fn with(&self, mut own: Vec<Multiaddr>) -> Vec<Multiaddr> {
        let outer: Vec<_> = self
            .outer
            .iter()
            .rev()
            .flat_map(|ip| translated(&own, *ip))
            .take(MAX_ADDRS / 2)
            .collect();

        // A machine may have more bridges of containers than the list can hold.
        let limit = MAX_ADDRS - outer.len();
        if own.len() > limit {
            let is_used =
                |address: &Multiaddr| ip_of(address).is_none_or(|ip| self.used.contains(&ip));
            let (used, others): (Vec<_>, Vec<_>) = own.into_iter().partition(is_used);
            own = used.into_iter().chain(others).take(limit).collect();
        }
        [outer, own].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_a_member_uses_outranks_the_bridges_of_containers() {
        let at = |ip: String| format!("/ip4/{ip}/tcp/4001").parse::<Multiaddr>().unwrap();
        let mut own = Vec::from_iter((1..=20).map(|bridge| at(format!("172.18.{bridge}.1"))));
        own.push(at("10.0.0.2".into()));

        let mut addresses = NatAddresses::default();
        addresses.add("10.0.0.2".parse().unwrap(), &own);
        let published = addresses.with(own.clone());
        assert_eq!((&published[0], published.len()), (&own[20], MAX_ADDRS));
    }

    #[test]
    fn only_the_address_of_a_nat_is_added_and_the_list_is_stable() {
        let at = |ip: &str| format!("/ip4/{ip}/tcp/4001").parse::<Multiaddr>().unwrap();
        let own = vec![at("127.0.0.1"), at("10.0.0.2")];
        let mut outer = NatAddresses::default();
        let mut seen = |ip: &str| {
            outer.add(ip.parse().unwrap(), &own);
            let all = outer.with(own.clone());
            all.strip_suffix(&own[..]).unwrap().to_vec()
        };

        for ip in ["10.0.0.2", "127.0.0.2", "2001:db8::1"] {
            assert_eq!(seen(ip), [], "{ip}");
        }

        let [first, second, third, fourth] = [
            "198.51.100.1",
            "192.168.0.1",
            "198.51.100.3",
            "198.51.100.4",
        ];
        assert_eq!(seen(first), [at(first)]);
        for ip in [second, first, "10.0.0.2", second] {
            assert_eq!(seen(ip), [second, first].map(at));
        }
        seen(third);
        assert_eq!(seen(fourth), [fourth, third, second].map(at));
    }
}
