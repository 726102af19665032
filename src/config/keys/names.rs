//! Sans-IO: settings of names.

use super::{Key, Shape};
use crate::config::names::dns_servers;

pub(super) const KEYS: &[Key] = &[Key::new(
    "names.dns_servers",
    "IPFS_KIT_NAMES_DNS_SERVERS",
    Shape::List("IP or IP:PORT"),
    "the DNS servers that are asked for DNSLinks",
)
.unset("those of the system")
.check(|value| dns_servers(value).map(drop))];
