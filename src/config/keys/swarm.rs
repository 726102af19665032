//! Sans-IO: the settings of the swarm's listeners and connections.

use super::{HOUR_MS, Key, SECOND_MS};
use crate::{
    config::{
        address,
        value::{Shape, Value, list, shown, small, span, unusable},
    },
    net::Connectivity,
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "swarm.listen",
        "IPFS_KIT_SWARM_LISTEN",
        Shape::List("multiaddresses with /tcp/PORT, /tcp/PORT/ws, /tcp/PORT/tls/ws or /udp/PORT/quic-v1"),
        "where the swarm listens",
    )
    .unset("port 4001 of IPv4 and IPv6 over TCP and QUIC, or free ports when it is taken")
    .in_config(
        |config, value| {
            let addresses = list(value)?.iter().map(|text| address::swarm(text));
            config.swarm = Some(addresses.collect::<Result<_, _>>().map_err(unusable)?);
            Ok(())
        },
        |config| shown(config.swarm.iter().flatten()),
    ),
    Key::new(
        "swarm.announce",
        "IPFS_KIT_SWARM_ANNOUNCE",
        Shape::List("multiaddresses"),
        "addresses to announce besides the listen addresses, such as a forwarded port's",
    )
    .unset("none")
    .in_config(
        |config, value| {
            let addresses = list(value)?.iter().map(|text| address::announced(text));
            config.announce = addresses.collect::<Result<_, _>>().map_err(unusable)?;
            Ok(())
        },
        |config| shown(&config.announce),
    ),
    Key::new(
        "swarm.certificate",
        "IPFS_KIT_SWARM_CERTIFICATE",
        Shape::Text("a path"),
        "the certificate chain for /tls/ws in PEM, read at the start; its last certificate is trusted in peers too",
    )
    .unset("none"),
    Key::new(
        "swarm.certificate_key",
        "IPFS_KIT_SWARM_CERTIFICATE_KEY",
        Shape::Text("a path"),
        "its private key in PEM",
    )
    .unset("the certificate's file"),
    Key::new(
        "swarm.connections",
        "IPFS_KIT_SWARM_CONNECTIONS",
        Shape::Number(1, 100_000),
        "most connections at once, an eighth of them kept for dialling others",
    )
    .in_config(
        |config, value| small(value).map(|value| config.limits.connections = value),
        |config| Value::Number(config.limits.connections.into()),
    ),
    Key::new(
        "swarm.low_water",
        "IPFS_KIT_SWARM_LOW_WATER",
        Shape::Number(0, 100_000),
        "near swarm.connections, idle connections are closed until this many are left; 0 closes only as many as new \
         ones need",
    )
    .default(|| Value::Number(0)),
    Key::new(
        "swarm.connections_per_address",
        "IPFS_KIT_SWARM_CONNECTIONS_PER_ADDRESS",
        Shape::Number(1, 100_000),
        "most inbound connections from one IPv4 address or IPv6 /56 network, localhost and protected peers aside",
    )
    .default(|| Value::Number(Connectivity::PER_ADDRESS as u64)),
    Key::new(
        "swarm.connections_per_peer",
        "IPFS_KIT_SWARM_CONNECTIONS_PER_PEER",
        Shape::Number(2, 64),
        "most connections with one peer",
    )
    .in_config(
        |config, value| small(value).map(|value| config.limits.connections_per_peer = value),
        |config| Value::Number(config.limits.connections_per_peer.into()),
    ),
    Key::new(
        "swarm.pending_connections",
        "IPFS_KIT_SWARM_PENDING_CONNECTIONS",
        Shape::Number(1, 100_000),
        "most connections being set up at once, each way",
    )
    .in_config(
        |config, value| small(value).map(|value| config.limits.pending_connections = value),
        |config| Value::Number(config.limits.pending_connections.into()),
    ),
    Key::new(
        "swarm.idle_timeout",
        "IPFS_KIT_SWARM_IDLE_TIMEOUT",
        Shape::Time { min_ms: SECOND_MS, max_ms: 24 * HOUR_MS, zero: false },
        "how long an idle connection is kept",
    )
    .in_config(
        |config, value| span(value).map(|value| config.limits.idle_timeout = value),
        |config| Value::Time(config.limits.idle_timeout),
    ),
    Key::new(
        "swarm.known_peers",
        "IPFS_KIT_SWARM_KNOWN_PEERS",
        Shape::Number(16, 10_000_000),
        "peers whose addresses are remembered",
    )
    .in_config(
        |config, value| small(value).map(|value| config.limits.known_peers = value),
        |config| Value::Number(config.limits.known_peers as u64),
    ),
];
