//! Sans-IO: the settings of founding and joining a cluster.

use std::{path::PathBuf, time::Duration};

use ipfs_kit_cluster::{ClusterId, state::facts::Facts};

use super::{HOUR_MS, Key, SECOND_MS};
use crate::{
    RoleChoice, address,
    value::{Shape, Value, list, optional, optional_list, text, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "role",
        "IPFS_KIT_ROLE",
        Shape::Choice(&["auto", "gateway", "observer", "master", "worker", "leecher"]),
        "role that this node requests when it joins a cluster; gateway and observer are leechers \
         with different defaults",
    )
    .unset("the token's role")
    .in_config(
        |config, value| {
            config.role = Some(
                text(value)?
                    .parse()
                    .map(RoleChoice::role)
                    .map_err(unusable)?,
            );
            Ok(())
        },
        |config| optional(config.role),
    ),
    Key::new(
        "cluster.join",
        "IPFS_KIT_CLUSTER_JOIN",
        Shape::List("multiaddresses, HOST:PORT, or HOST for port 4001"),
        "addresses of members of the cluster to join (of its masters, when joining with a \
         secret); an existing member keeps its membership",
    )
    .unset("none")
    .in_config(
        |config, value| {
            let addresses = list(value)?.iter().map(|text| address::member(text));
            config.join_addresses = addresses.collect::<Result<_, _>>().map_err(unusable)?;
            Ok(())
        },
        |config| optional_list(&config.join_addresses),
    ),
    Key::new(
        "cluster.token_file",
        "IPFS_KIT_CLUSTER_TOKEN_FILE",
        Shape::Text("a path, relative to the repo; ~ is the home folder"),
        "file with this node's join token",
    )
    .unset("none")
    .in_config(
        |config, value| {
            config.token_file = Some(PathBuf::from(text(value)?));
            Ok(())
        },
        |config| {
            optional(
                config
                    .token_file
                    .as_ref()
                    .map(|path| path.display().to_string()),
            )
        },
    ),
    Key::new(
        "cluster.secret_file",
        "IPFS_KIT_CLUSTER_SECRET_FILE",
        Shape::Text("a path, relative to the repo; ~ is the home folder"),
        "file with the cluster's secrets, one per line, used instead of a token; read on each \
         use",
    )
    .unset("none"),
    Key::new(
        "cluster.expect",
        "IPFS_KIT_CLUSTER_EXPECT",
        Shape::Number(1, 9),
        "number of masters that found the cluster together; must be more than half of \
         `cluster.join`",
    )
    .unset("this node founds none"),
    Key::new(
        "cluster.timing",
        "IPFS_KIT_CLUSTER_TIMING",
        Shape::Choice(&["lan", "wan"]),
        "Raft timeouts of a cluster that is founded with `cluster.expect`",
    )
    .default(|| Value::Text("lan".into())),
    Key::new(
        "cluster.private",
        "IPFS_KIT_CLUSTER_PRIVATE",
        Shape::Flag,
        "whether a node outside a cluster withholds its content from peers, and whether a cluster \
         that it founds is private; a member follows its cluster's setting",
    )
    .unset("the node stays as it was, and founds a private cluster"),
    Key::new(
        "cluster.bring_from",
        "IPFS_KIT_CLUSTER_BRING_FROM",
        Shape::Text("a cluster ID"),
        "the private cluster that this node has left, if its content may enter another cluster",
    )
    .unset("the node joins and founds no other cluster")
    .check(|value| match text(value)?.parse::<ClusterId>() {
        Ok(_) => Ok(()),
        Err(_) => Err("is not a cluster ID".into()),
    }),
    Key::new(
        "node.name",
        "IPFS_KIT_NODE_NAME",
        Shape::Text("up to 63 letters, digits, '-', '_' and '.'"),
        "this member's name, which commands show and accept in place of its peer ID",
    )
    .unset("the host name")
    .check(|value| check_name(text(value)?)),
    Key::new(
        "node.auto_memory",
        "IPFS_KIT_NODE_AUTO_MEMORY",
        Shape::Bytes(1 << 20, 1 << 50),
        "free memory that a node with the role `auto` needs to be a worker",
    )
    .default(|| Value::Bytes(1 << 30)),
    Key::new(
        "node.auto_disk",
        "IPFS_KIT_NODE_AUTO_DISK",
        Shape::Bytes(1 << 20, 1 << 50),
        "space for blocks, used or free, that a node with the role `auto` needs to be a worker",
    )
    .default(|| Value::Bytes(5 << 30)),
    Key::new(
        "node.auto_window",
        "IPFS_KIT_NODE_AUTO_WINDOW",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 24 * HOUR_MS,
            zero: false,
        },
        "how long a node with the role `auto` observes its memory and disk before it changes its \
         role",
    )
    .default(|| Value::Time(Duration::from_secs(300))),
];

fn check_name(name: &str) -> Result<(), String> {
    if !Facts::is_name(name) {
        let rule = "it must start with a letter or digit, and must not be a peer ID or node ID";
        return Err(format!("is not a valid name: {rule}"));
    }
    Ok(())
}
