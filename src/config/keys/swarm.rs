//! Sans-IO: the settings of the swarm's listeners and connections.

use ipfs_kit_net::Connectivity;

use super::{HOUR_MS, Key, SECOND_MS};
use crate::{
    address,
    value::{Shape, Value, list, optional_list, small, span, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "swarm.listen",
        "IPFS_KIT_SWARM_LISTEN",
        Shape::List(
            "multiaddresses with /tcp/PORT, /tcp/PORT/ws, /tcp/PORT/tls/ws or /udp/PORT/quic-v1",
        ),
        "listen addresses of the swarm",
    )
    .unset("port 4001 of IPv4 and IPv6 over TCP and QUIC, or another port when it is taken")
    .in_config(
        |config, value| {
            let addresses = list(value)?.iter().map(|text| address::swarm(text));
            config.swarm = Some(addresses.collect::<Result<_, _>>().map_err(unusable)?);
            Ok(())
        },
        |config| optional_list(config.swarm.iter().flatten()),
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
        |config| optional_list(&config.announce),
    ),
    Key::new(
        "swarm.certificate",
        "IPFS_KIT_SWARM_CERTIFICATE",
        Shape::Text("a path"),
        "PEM file with the certificate chain for /tls/ws, read at startup; its last certificate \
         is also trusted for peers",
    )
    .unset("none"),
    Key::new(
        "swarm.certificate_key",
        "IPFS_KIT_SWARM_CERTIFICATE_KEY",
        Shape::Text("a path"),
        "PEM file with the private key of `swarm.certificate`",
    )
    .unset("the certificate's file"),
    Key::new(
        "swarm.connections",
        "IPFS_KIT_SWARM_CONNECTIONS",
        Shape::Number(1, 100_000),
        "maximum number of connections; an eighth is reserved for outbound ones",
    )
    .in_config(
        |config, value| {
            config.limits.connections = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.limits.connections.into()),
    ),
    Key::new(
        "swarm.low_water",
        "IPFS_KIT_SWARM_LOW_WATER",
        Shape::Number(0, 100_000),
        "number of connections to keep when idle ones are closed near `swarm.connections`; 0 \
         closes only enough to make room for new ones",
    )
    .default(|| Value::Number(0)),
    Key::new(
        "swarm.connections_per_address",
        "IPFS_KIT_SWARM_CONNECTIONS_PER_ADDRESS",
        Shape::Number(1, 100_000),
        "maximum inbound connections from one IPv4 address or IPv6 /56 network; localhost and \
         protected peers are exempt",
    )
    .default(|| Value::Number(Connectivity::PER_ADDRESS as u64)),
    Key::new(
        "swarm.connections_per_peer",
        "IPFS_KIT_SWARM_CONNECTIONS_PER_PEER",
        Shape::Number(2, 64),
        "maximum number of connections with one peer",
    )
    .in_config(
        |config, value| {
            config.limits.connections_per_peer = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.limits.connections_per_peer.into()),
    ),
    Key::new(
        "swarm.pending_connections",
        "IPFS_KIT_SWARM_PENDING_CONNECTIONS",
        Shape::Number(1, 100_000),
        "maximum number of connections being established, in each direction",
    )
    .in_config(
        |config, value| {
            config.limits.pending_connections = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.limits.pending_connections.into()),
    ),
    Key::new(
        "swarm.idle_timeout",
        "IPFS_KIT_SWARM_IDLE_TIMEOUT",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 24 * HOUR_MS,
            zero: false,
        },
        "how long an idle connection is kept",
    )
    .in_config(
        |config, value| {
            config.limits.idle_timeout = span(value)?;
            Ok(())
        },
        |config| Value::Time(config.limits.idle_timeout),
    ),
    Key::new(
        "swarm.known_peers",
        "IPFS_KIT_SWARM_KNOWN_PEERS",
        Shape::Number(16, 10_000_000),
        "maximum number of peers whose addresses are remembered",
    )
    .in_config(
        |config, value| {
            config.limits.known_peers = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.limits.known_peers as u64),
    ),
];
