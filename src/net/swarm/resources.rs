//! How much of its limits the network uses.

use crate::net::Net;

/// A limited resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// Its name.
    pub name: &'static str,
    /// How much is used.
    pub used: u64,
    /// The most that may be used; `None` when only each connection has a limit.
    pub limit: Option<u64>,
}

impl Net {
    /// Connections, streams and known peers, with their limits.
    pub fn resources(&self) -> Vec<Resource> {
        let (connections, known) = &self.inner.limits;
        let usage = self.inner.streams.usage();
        let of = |name, used: usize, limit| Resource {
            name,
            used: used as u64,
            limit,
        };
        vec![
            of(
                "connections",
                usage.connections,
                Some(u64::from(*connections)),
            ),
            of("inbound-streams", usage.inbound, None),
            of("outbound-streams", usage.outbound, None),
            of("known-peers", self.inner.peers.known(), Some(*known as u64)),
        ]
    }
}
