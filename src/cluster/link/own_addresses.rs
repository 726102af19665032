//! Sans-IO: the addresses that a master publishes in the log.
//!
//! Most cloud machines and containers have only a private address, and are reached through a NAT. A
//! master learns the NAT's address from the members that observe it.

use std::net::IpAddr;

use super::rpc::MAX_ADDRS;
use crate::base::Multiaddr;
use crate::net::translated;

/// The maximum number of NAT addresses: members in different networks may see different ones.
const MAX_NAT_ADDRS: usize = 3;

/// The addresses of the NATs in front of this node, oldest first.
#[derive(Debug, Default)]
pub(crate) struct NatAddresses(Vec<IpAddr>);

impl NatAddresses {
    /// Records the IP address at which a member sees this node. A known address keeps its position,
    /// since every change of the list is written to the Raft log.
    pub(crate) fn add(&mut self, seen: IpAddr, own: &[Multiaddr]) {
        if self.0.contains(&seen) || translated(own, seen).is_empty() {
            return;
        }

        if self.0.len() == MAX_NAT_ADDRS {
            self.0.remove(0);
        }
        self.0.push(seen);
    }

    /// The node's NAT addresses, at most half of [`MAX_ADDRS`], followed by its own.
    pub(crate) fn with(&self, mut own: Vec<Multiaddr>) -> Vec<Multiaddr> {
        let outer: Vec<_> = self
            .0
            .iter()
            .rev()
            .flat_map(|ip| translated(&own, *ip))
            .take(MAX_ADDRS / 2)
            .collect();
        own.truncate(MAX_ADDRS - outer.len());
        [outer, own].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
