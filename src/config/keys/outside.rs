//! Sans-IO: the settings that are newer than `Config`, whose fields are those of 0.1.0: see `Settings::value`.

use super::{
    super::{
        address,
        value::{Shape, Value, flag, list, number, span, text, unusable},
    },
    Key,
};
use crate::{
    base::PeerId,
    cluster::model::needs::Feature,
    net::{AddressFilter, Connectivity, Profile},
};

/// Their names.
pub(in super::super) const OUTSIDE_CONFIG: &[&str] = &[
    "swarm.certificate",
    "swarm.certificate_key",
    "swarm.low_water",
    "swarm.connections_per_address",
    "network.profile",
    "network.provide",
    "network.filters",
    "network.upload",
    "network.download",
    "network.peer_upload",
    "network.peer_download",
    "discovery.mdns",
    "discovery.peering",
    "discovery.rendezvous",
    "tasks.handlers",
    "tasks.labels",
    "tasks.time_limit",
    "tasks.memory",
    "tasks.processes",
    "tasks.disk",
    "metadata.space",
    "metadata.authors",
];

/// A rate limit in bytes a second.
const fn rate(name: &'static str, variable: &'static str, about: &'static str) -> Key {
    let (shape, unset) = (Shape::Bytes(0, 1 << 40), "");
    Key { name, variable, shape, about, unset, set: |_, value| number(value).map(drop), show: |_| Value::Bytes(0) }
}

pub(super) const CERTIFICATE: Key = Key {
    name: "swarm.certificate",
    variable: "IPFS_KIT_SWARM_CERTIFICATE",
    shape: Shape::Text("a path"),
    about: "the certificate chain for /tls/ws in PEM, read at the start; its last certificate is trusted in peers too",
    unset: "none",
    set: |_, value| text(value).map(drop),
    show: |_| Value::Unset,
};

pub(super) const CERTIFICATE_KEY: Key = Key {
    name: "swarm.certificate_key",
    variable: "IPFS_KIT_SWARM_CERTIFICATE_KEY",
    about: "its private key in PEM",
    unset: "the certificate's file",
    ..CERTIFICATE
};

pub(super) const LOW_WATER: Key = Key {
    name: "swarm.low_water",
    variable: "IPFS_KIT_SWARM_LOW_WATER",
    shape: Shape::Number(0, 100_000),
    about: "near swarm.connections, idle connections are closed until this many are left; 0 closes only as many as new ones need",
    unset: "",
    set: |_, value| number(value).map(drop),
    show: |_| Value::Number(0),
};

pub(super) const PER_ADDRESS: Key = Key {
    name: "swarm.connections_per_address",
    variable: "IPFS_KIT_SWARM_CONNECTIONS_PER_ADDRESS",
    shape: Shape::Number(1, 100_000),
    about: "most inbound connections from one IPv4 address or IPv6 /56 network, localhost and protected peers aside",
    unset: "",
    set: |_, value| number(value).map(drop),
    show: |_| Value::Number(Connectivity::PER_ADDRESS as u64),
};

pub(super) const PROVIDE: Key = Key {
    name: "network.provide",
    variable: "IPFS_KIT_NETWORK_PROVIDE",
    shape: Shape::Choice(&["roots", "all"]),
    about: "what is announced in the DHT: what was added or pinned, or every block of the repo too",
    unset: "all with the profiles public and server, else roots",
    set: |_, value| text(value).map(drop),
    show: |_| Value::Unset,
};

pub(super) const PROFILE: Key = Key {
    name: "network.profile",
    variable: "IPFS_KIT_NETWORK_PROFILE",
    shape: Shape::Choice(Profile::NAMES),
    about: "how far the node reaches: the local network, the public IPFS network, or that with less of it",
    unset: "",
    set: |_, value| text(value).map(drop),
    show: |_| Value::Text("local".into()),
};

pub(super) const FILTERS: Key = Key {
    name: "network.filters",
    variable: "IPFS_KIT_NETWORK_FILTERS",
    shape: Shape::List("IP ranges such as /ip4/10.0.0.0/ipcidr/8"),
    about: "neither dial nor accept peers at these addresses",
    unset: "none",
    set: |_, value| list(value)?.iter().try_for_each(|text| text.parse::<AddressFilter>().map(drop)),
    show: |_| Value::Unset,
};

pub(super) const UPLOAD: Key = rate(
    "network.upload",
    "IPFS_KIT_NETWORK_UPLOAD",
    "most bytes of content a second sent to all peers; 0 is no limit",
);
pub(super) const DOWNLOAD: Key = rate(
    "network.download",
    "IPFS_KIT_NETWORK_DOWNLOAD",
    "most bytes of content a second received from all peers; 0 is no limit",
);
pub(super) const PEER_UPLOAD: Key =
    rate("network.peer_upload", "IPFS_KIT_NETWORK_PEER_UPLOAD", "as network.upload, for each peer");
pub(super) const PEER_DOWNLOAD: Key =
    rate("network.peer_download", "IPFS_KIT_NETWORK_PEER_DOWNLOAD", "as network.download, for each peer");

pub(super) const PEERING: Key = Key {
    name: "discovery.peering",
    variable: "IPFS_KIT_DISCOVERY_PEERING",
    shape: Shape::List("multiaddresses that end in /p2p/PEER"),
    about: "peers to stay connected to; the node's own entry is skipped",
    unset: "none",
    set: |_, value| list(value)?.iter().try_for_each(|text| address::with_peer(text).map(drop).map_err(unusable)),
    show: |_| Value::Unset,
};

pub(super) const RENDEZVOUS: Key = Key {
    name: "discovery.rendezvous",
    variable: "IPFS_KIT_DISCOVERY_RENDEZVOUS",
    shape: Shape::Text("a name"),
    about: "connect to the nodes that have the same name here, wherever they are; they find each other by the DHT",
    unset: "none",
    set: |_, value| text(value).map(drop),
    show: |_| Value::Unset,
};

pub(super) const MDNS: Key = Key {
    name: "discovery.mdns",
    variable: "IPFS_KIT_DISCOVERY_MDNS",
    shape: Shape::Flag,
    about: "whether nodes of one network find each other by mDNS; never when the swarm listens on loopback only",
    unset: "",
    set: |_, value| flag(value).map(drop),
    show: |_| Value::Flag(true),
};

pub(super) const HANDLERS: Key = Key {
    name: "tasks.handlers",
    variable: "IPFS_KIT_TASKS_HANDLERS",
    shape: Shape::List("KIND=PROGRAM ARGUMENT…"),
    about: "programs that run tasks of further kinds",
    unset: "none",
    set: |_, value| list(value)?.iter().try_for_each(|text| handler(text).map(drop)),
    show: |_| Value::Unset,
};

pub(super) const LABELS: Key = Key {
    name: "tasks.labels",
    variable: "IPFS_KIT_TASKS_LABELS",
    shape: Shape::List("words such as gpu, or gpus=2"),
    about: "what this machine has, for tasks that need it; its cores and memory are known",
    unset: "none",
    set: |_, value| list(value)?.iter().try_for_each(|text| text.parse::<Feature>().map(drop)).map_err(unusable),
    show: |_| Value::Unset,
};

pub(super) const TIME_LIMIT: Key = Key {
    name: "tasks.time_limit",
    variable: "IPFS_KIT_TASKS_TIME_LIMIT",
    shape: Shape::Time { min_ms: 1_000, max_ms: 86_400_000, zero: false },
    about: "how long such a program may run",
    unset: "",
    set: |_, value| span(value).map(drop),
    show: |_| Value::Time(std::time::Duration::from_secs(3600)),
};

pub(super) const MEMORY: Key = Key {
    name: "tasks.memory",
    variable: "IPFS_KIT_TASKS_MEMORY",
    shape: Shape::Bytes(1 << 20, 1 << 44),
    about: "most memory of such a program with all processes it starts",
    unset: "",
    set: |_, value| number(value).map(drop),
    show: |_| Value::Bytes(1 << 30),
};

pub(super) const PROCESSES: Key = Key {
    name: "tasks.processes",
    variable: "IPFS_KIT_TASKS_PROCESSES",
    shape: Shape::Number(1, 100_000),
    about: "most processes of such a program",
    unset: "",
    set: |_, value| number(value).map(drop),
    show: |_| Value::Number(256),
};

pub(super) const DISK: Key = Key {
    name: "tasks.disk",
    variable: "IPFS_KIT_TASKS_DISK",
    shape: Shape::Bytes(1 << 20, 1 << 50),
    about: "most disk space of the files that such a program writes",
    unset: "",
    set: |_, value| number(value).map(drop),
    show: |_| Value::Bytes(4 << 30),
};

pub(super) const SPACE: Key = Key {
    name: "metadata.space",
    variable: "IPFS_KIT_METADATA_SPACE",
    shape: Shape::Text("1 to 64 letters, digits, '-', '_' or '.'"),
    about: "share records about CIDs with the nodes that name the same space; members of a cluster share those of the cluster",
    unset: "none",
    set: |_, value| match text(value)? {
        name if (1..=64).contains(&name.len())
            && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)) =>
        {
            Ok(())
        }
        name => Err(format!("is '{name}'; use 1 to 64 letters, digits, '-', '_' or '.'")),
    },
    show: |_| Value::Unset,
};

pub(super) const AUTHORS: Key = Key {
    name: "metadata.authors",
    variable: "IPFS_KIT_METADATA_AUTHORS",
    shape: Shape::List("peer IDs"),
    about: "the nodes whose records this one takes and passes on in metadata.space",
    unset: "none",
    set: |_, value| list(value)?.iter().try_for_each(|text| text.parse::<PeerId>().map(drop).map_err(unusable)),
    show: |_| Value::Unset,
};

/// Parses an entry of `tasks.handlers` into the kind and the command with its arguments.
pub(in super::super) fn handler(text: &str) -> Result<(String, Vec<String>), String> {
    let (kind, command) = text.split_once('=').ok_or_else(|| format!("has '{text}'; write KIND=PROGRAM ARGUMENT…"))?;
    let command: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
    let named = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'_' | b'.');
    if !(1..=64).contains(&kind.len()) || !kind.bytes().all(named) {
        return Err(format!("has the kind '{kind}'; use 1 to 64 lower-case letters, digits, '-', '_' or '.'"));
    }
    if command.is_empty() {
        return Err(format!("names no program for the kind '{kind}'"));
    }
    // It would be searched in the folder of the attempt.
    if command[0].contains('/') && !command[0].starts_with('/') {
        return Err(format!("has the program '{}'; give its absolute path, or a name in PATH", command[0]));
    }
    Ok((kind.to_owned(), command))
}
