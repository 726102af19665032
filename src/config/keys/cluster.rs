//! Sans-IO: the settings of founding and joining a cluster.

use std::{path::PathBuf, time::Duration};

use super::{HOUR_MS, Key, SECOND_MS};
use crate::cluster::state::facts::Facts;
use crate::config::{
    RoleChoice, address,
    value::{Shape, Value, list, optional, shown, text, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "role",
        "IPFS_KIT_ROLE",
        Shape::Choice(&["auto", "gateway", "observer", "master", "worker", "leecher"]),
        "the role that this node requests when it joins a cluster; gateway and observer are leechers with other defaults",
    )
    .unset("the token's role")
    .in_config(
        |config, value| {
            config.role = Some(text(value)?.parse().map(RoleChoice::role).map_err(unusable)?);
            Ok(())
        },
        |config| optional(config.role),
    ),
    Key::new(
        "cluster.join",
        "IPFS_KIT_CLUSTER_JOIN",
        Shape::List("multiaddresses or HOST:PORT"),
        "members of the cluster to join, with a secret its masters; a node that is a member already stays what it is",
    )
    .unset("none")
    .in_config(
        |config, value| {
            let addresses = list(value)?.iter().map(|text| address::peer(text));
            config.join_addresses = addresses.collect::<Result<_, _>>().map_err(unusable)?;
            Ok(())
        },
        |config| shown(&config.join_addresses),
    ),
    Key::new(
        "cluster.token_file",
        "IPFS_KIT_CLUSTER_TOKEN_FILE",
        Shape::Text("a path; ~ is the home folder, a relative one begins in the repo"),
        "the file with the token that admits this node",
    )
    .unset("none")
    .in_config(
        |config, value| text(value).map(|value| config.token_file = Some(PathBuf::from(value))),
        |config| optional(config.token_file.as_ref().map(|path| path.display().to_string())),
    ),
    Key::new("cluster.secret_file", "IPFS_KIT_CLUSTER_SECRET_FILE", Shape::Text("a path; ~ is the home folder, a relative one begins in the repo"), "the file with the cluster's secrets, one a line, instead of a token; read at each use").unset("none"),
    Key::new("cluster.expect", "IPFS_KIT_CLUSTER_EXPECT", Shape::Number(1, 9), "how many masters found the cluster together; more than half of cluster.join").unset("this node founds none"),
    Key::new("cluster.timing", "IPFS_KIT_CLUSTER_TIMING", Shape::Choice(&["lan", "wan"]), "Raft's timeouts in a cluster that is founded by cluster.expect").default(|| Value::Text("lan".into())),
    Key::new("cluster.private", "IPFS_KIT_CLUSTER_PRIVATE", Shape::Flag, "whether a node in no cluster keeps its content to itself, and founds a private cluster; a member follows its cluster's setting").unset("as the node was before"),
    Key::new("node.name", "IPFS_KIT_NODE_NAME", Shape::Text("up to 63 letters, digits, '-', '_' and '.'"), "this member's name, which commands show and accept like its peer ID").unset("the host name")
    .check(|value| match Facts::is_name(text(value)?) {
        true => Ok(()),
        false => Err("is no name, which begins with a letter or digit and is no peer ID or node ID".into()),
    }),
    Key::new("node.auto_memory", "IPFS_KIT_NODE_AUTO_MEMORY", Shape::Bytes(1 << 20, 1 << 50), "the free memory that a node with the role auto needs to be a worker").default(|| Value::Bytes(1 << 30)),
    Key::new("node.auto_disk", "IPFS_KIT_NODE_AUTO_DISK", Shape::Bytes(1 << 20, 1 << 50), "the space for blocks, used or free, that it needs").default(|| Value::Bytes(5 << 30)),
    Key::new("node.auto_window", "IPFS_KIT_NODE_AUTO_WINDOW", Shape::Time { min_ms: SECOND_MS, max_ms: 24 * HOUR_MS, zero: false }, "for how long it observes both before it changes its role").default(|| Value::Time(Duration::from_secs(300))),
];
