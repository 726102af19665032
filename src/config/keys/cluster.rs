//! Sans-IO: the settings of joining a cluster.

use std::path::PathBuf;

use super::Key;
use crate::config::{
    address,
    value::{Shape, list, optional, shown, text, unusable},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "role",
        "IPFS_KIT_ROLE",
        Shape::Choice(&["master", "worker", "leecher"]),
        "the role that this node requests when it joins a cluster",
    )
    .unset("the token's role")
    .in_config(
        |config, value| {
            config.role = Some(text(value)?.parse().map_err(unusable)?);
            Ok(())
        },
        |config| optional(config.role),
    ),
    Key::new(
        "cluster.join",
        "IPFS_KIT_CLUSTER_JOIN",
        Shape::List("multiaddresses or HOST:PORT"),
        "members of the cluster to join; a node that is a member already stays what it is",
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
];
