//! The address filters and the profile, for connections outside the swarm.

use std::net::IpAddr;

use ipfs_kit_base::Multiaddr;

use super::Peers;

impl Peers {
    /// Whether a connection to `ip` is allowed. The profile does not restrict an address that the
    /// operator has configured.
    pub fn may_contact(&self, ip: IpAddr, is_configured: bool) -> bool {
        let book = &self.dialer.book;
        let address = Multiaddr::from(ip);
        if is_configured {
            !book.filters.deny(&address)
        } else {
            book.may_dial(&address) && !is_special(ip)
        }
    }
}

/// Whether `ip` cannot belong to a provider. The unspecified address leads to this machine, and
/// link-local addresses lead to a cloud's metadata services.
fn is_special(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            ip.octets()[0] == 0 || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast()
        }
        IpAddr::V6(ip) => ip.is_unspecified() || ip.is_unicast_link_local() || ip.is_multicast(),
    }
}
