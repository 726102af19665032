//! Sans-IO: the settings of the networks that a node takes part in.

use ipfs_kit_net::{AddressFilter, Profile};

use super::{HOUR_MS, Key};
use crate::{
    address,
    value::{Shape, Value, list, optional, small, span, text, unusable},
};

use crate::{
    autoconf,
    retrieval::{AUTO, NONE},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "network.profile",
        "IPFS_KIT_NETWORK_PROFILE",
        Shape::Choice(Profile::NAMES),
        "networks that the node joins: the local network only, or the public IPFS network with \
         all or fewer features",
    )
    .default(|| Value::Text("local".into())),
    Key::new(
        "network.provide",
        "IPFS_KIT_NETWORK_PROVIDE",
        Shape::Choice(&["roots", "all"]),
        "content announced in the DHT: the roots that were added or pinned, or the blocks below \
         them and in the files tree too",
    )
    .unset("all with the profiles public and server, else roots"),
    Key::new(
        "network.filters",
        "IPFS_KIT_NETWORK_FILTERS",
        Shape::List("IP ranges such as /ip4/10.0.0.0/ipcidr/8"),
        "neither dial nor accept peers at these addresses",
    )
    .unset("none")
    .check(|value| {
        list(value)?
            .iter()
            .try_for_each(|text| text.parse::<AddressFilter>().map(drop))
    }),
    rate(
        "network.upload",
        "IPFS_KIT_NETWORK_UPLOAD",
        "maximum bytes of content per second sent to all peers; 0 means no limit",
    ),
    rate(
        "network.download",
        "IPFS_KIT_NETWORK_DOWNLOAD",
        "maximum bytes of content per second received from all peers; 0 means no limit",
    ),
    rate(
        "network.peer_upload",
        "IPFS_KIT_NETWORK_PEER_UPLOAD",
        "maximum bytes of content per second sent to each peer; 0 means no limit",
    ),
    rate(
        "network.peer_download",
        "IPFS_KIT_NETWORK_PEER_DOWNLOAD",
        "maximum bytes of content per second received from each peer; 0 means no limit",
    ),
    Key::new(
        "network.autoconf",
        "IPFS_KIT_NETWORK_AUTOCONF",
        Shape::Text("a URL, or none"),
        "AutoConf document with the public network's bootstrap peers and routers, which `auto` \
         stands for; with `none` the node uses the built-in ones",
    )
    .default(|| Value::Text(autoconf::PUBLIC_URL.into()))
    .check(|value| autoconf::check_url(&value.to_string())),
    Key::new(
        "discovery.bootstrap",
        "IPFS_KIT_DISCOVERY_BOOTSTRAP",
        Shape::List("multiaddresses that end in /p2p/PEER, auto or none"),
        "peers that the node dials first to find others; `auto` means the public ones, unless the \
         profile is `local` or there is a swarm key. A list made by `bootstrap add` or \
         `bootstrap rm` takes precedence",
    )
    .default(|| Value::List(vec![AUTO.into()]))
    .check(|value| {
        let peers = list(value)?;
        if peers.len() > 1 && peers.iter().any(|text| text == NONE) {
            return Err("has `none` together with other items".into());
        }
        peers
            .iter()
            .filter(|text| ![AUTO, NONE].contains(&text.as_str()))
            .try_for_each(|text| address::with_peer(text).map(drop).map_err(unusable))
    }),
    Key::new(
        "discovery.peering",
        "IPFS_KIT_DISCOVERY_PEERING",
        Shape::List("multiaddresses that end in /p2p/PEER"),
        "peers to stay connected to; the node's own entry is skipped",
    )
    .unset("none")
    .check(|value| {
        list(value)?
            .iter()
            .try_for_each(|text| address::with_peer(text).map(drop).map_err(unusable))
    }),
    Key::new(
        "discovery.rendezvous",
        "IPFS_KIT_DISCOVERY_RENDEZVOUS",
        Shape::Text("a name"),
        "connect to all nodes that set the same name; they find each other through the DHT",
    )
    .unset("none"),
    Key::new(
        "discovery.mdns",
        "IPFS_KIT_DISCOVERY_MDNS",
        Shape::Flag,
        "whether to discover peers on the local network with mDNS; always off when the swarm \
         listens on loopback only",
    )
    .default(|| Value::Flag(true)),
    Key::new(
        "dht.namespace",
        "IPFS_KIT_DHT_NAMESPACE",
        Shape::Text("1 to 64 letters, digits, '-', '_' or '.'"),
        "name of a private DHT, separate from all others",
    )
    .unset("the local network's DHT")
    .in_config(
        |config, value| {
            config.dht_namespace = Some(text(value)?.to_owned());
            config.kad_protocol().map(|_| ()).map_err(unusable)
        },
        |config| optional(config.dht_namespace.as_ref()),
    ),
    Key::new(
        "dht.records",
        "IPFS_KIT_DHT_RECORDS",
        Shape::Number(1_000, 10_000_000),
        "maximum number of provider records stored for other peers",
    )
    .in_config(
        |config, value| {
            config.limits.remote_records = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.limits.remote_records as u64),
    ),
    Key::new(
        "timeouts.api",
        "IPFS_KIT_TIMEOUT",
        Shape::Time {
            min_ms: 1,
            max_ms: 24 * HOUR_MS,
            zero: true,
        },
        "how long a command, or a request without its own timeout, waits for a response or its \
         next part",
    )
    .in_config(
        |config, value| {
            config.timeout = Some(span(value)?).filter(|limit| !limit.is_zero());
            Ok(())
        },
        |config| Value::Time(config.timeout.unwrap_or_default()),
    ),
    Key::new(
        "timeouts.peer_connect",
        "IPFS_KIT_TIMEOUTS_PEER_CONNECT",
        Shape::Time {
            min_ms: 100,
            max_ms: HOUR_MS,
            zero: false,
        },
        "how long connecting to a peer may take",
    )
    .in_config(
        |config, value| {
            config.limits.dial_timeout = span(value)?;
            Ok(())
        },
        |config| Value::Time(config.limits.dial_timeout),
    ),
];

/// A rate limit in bytes a second.
const fn rate(name: &'static str, variable: &'static str, about: &'static str) -> Key {
    Key::new(name, variable, Shape::Bytes(0, 1 << 40), about).default(|| Value::Bytes(0))
}
