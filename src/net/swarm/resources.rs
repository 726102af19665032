//! How much of its limits the network uses.

use crate::Net;

/// A limited resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The name of the resource.
    pub name: &'static str,
    /// How much is used.
    pub used: u64,
    /// The limit; `None` if there is only a limit per connection.
    pub limit: Option<u64>,
}

impl Net {
    /// Connections, streams and known peers, with their limits.
    pub fn resources(&self) -> Vec<Resource> {
        let usage = self.inner.streams.usage();
        let resource = |name, used: usize, limit| Resource {
            name,
            used: used as u64,
            limit,
        };

        vec![
            resource(
                "connections",
                usage.connections,
                Some(u64::from(self.inner.max_connections)),
            ),
            resource("inbound-streams", usage.inbound, None),
            resource("outbound-streams", usage.outbound, None),
            resource(
                "known-peers",
                self.inner.peers.known(),
                Some(self.inner.max_known_peers as u64),
            ),
        ]
    }
}
