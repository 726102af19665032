//! Sans-IO: the settings of delegated routing and HTTP retrieval.

use super::Key;
use crate::{
    retrieval::{self, Retrieval},
    value::{Shape, Value, list},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "retrieval.routers",
        "IPFS_KIT_RETRIEVAL_ROUTERS",
        Shape::List("URLs, auto or none"),
        "delegated routers (/routing/v1), queried in addition to the DHT; `auto` means the \
         public ones, unless the profile is `local` or there is a swarm key",
    )
    .default(|| Value::List(Retrieval::default().routers))
    .check(|value| retrieval::routers(list(value)?, &[]).map(drop)),
    Key::new(
        "retrieval.gateways",
        "IPFS_KIT_RETRIEVAL_GATEWAYS",
        Shape::List("URLs, or none"),
        "trustless gateways, asked for blocks that no peer offers; every block is verified",
    )
    .unset("none")
    .check(|value| retrieval::gateways(list(value)?).map(drop)),
    Key::new(
        "retrieval.ca_file",
        "IPFS_KIT_RETRIEVAL_CA_FILE",
        Shape::Text("a path, relative to the repo"),
        "PEM file with certificates to trust for routers, gateways, HTTP providers and \
         `network.autoconf`, in addition to the system's",
    )
    .unset("none"),
];
