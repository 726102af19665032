//! Sans-IO: settings of names.

use ipfs_kit_ipfs::names::NameOptions;

use super::{HOUR_MS, Key, SECOND_MS, Shape, Value};
use crate::names::dns_servers;

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "names.dns_servers",
        "IPFS_KIT_NAMES_DNS_SERVERS",
        Shape::List("IP or IP:PORT"),
        "DNS servers for DNSLink lookups",
    )
    .unset("those of the system")
    .check(|value| dns_servers(value).map(drop)),
    Key::new(
        "names.max_ttl",
        "IPFS_KIT_NAMES_MAX_TTL",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 24 * HOUR_MS,
            zero: false,
        },
        "maximum time for which this node and the gateway's clients cache a name, regardless of \
         its TTL",
    )
    .default(|| Value::Time(NameOptions::default().max_ttl)),
];
