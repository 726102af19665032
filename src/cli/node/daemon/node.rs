//! Builds the daemon's node from its settings.

use ipfs_kit_config::{Config, keys, value::Value};
use ipfs_kit_net::Profile;
use ipfs_kit_node::{MetadataSpace, Node};
use ipfs_kit_worker::Programs;

use super::DaemonArgs;
use crate::cli::{Context, Failure};

/// Starts the node, which does not join a cluster yet.
pub(super) async fn start(
    args: &DaemonArgs,
    config: Config,
    context: &Context,
) -> Result<Node, Failure> {
    let mdns_key = keys::find("discovery.mdns").expect("the setting is in the table");
    let mut connectivity = context.settings()?.connectivity(&config)?;
    if let Some(profile) = &args.profile {
        connectivity.profile = profile.parse().map_err(Failure::new)?;
    }
    // No mDNS on a server: its hosting provider may mistake the queries for a network scan.
    let mdns = context.settings()?.value(mdns_key, &config) == Value::Flag(true)
        && connectivity.profile != Profile::Server;

    let programs = context.settings()?.task_programs(&config)?;
    let space = context.settings()?.metadata_space(&config);
    let handlers = Programs::new(context.settings()?, context.search(), config.repo.clone())?;

    let mut builder = Node::builder()
        .tiers(context.settings()?.tiers(&config))
        .config(config)
        .connectivity(connectivity)
        .mdns(mdns)
        .names(context.settings()?.names()?)
        .pins(context.settings()?.pins())
        .settings_search(context.search())
        .retrieval(context.settings()?.retrieval())
        .join_later()
        .cluster_settings(context.settings()?.own())
        .task_labels(programs.labels);
    if let Some((name, authors)) = space {
        builder = builder.metadata_space(MetadataSpace { name, authors });
    }
    let is_private = context.settings()?.is_private();
    if let Some(is_private) = is_private {
        builder = builder.private(is_private);
    }
    let node = builder.task_programs(handlers).start().await?;
    if let Some(former) = context.settings()?.brings_from() {
        node.online()?.cluster.bring_content_from(former);
    }

    if is_private == Some(true) && !node.is_private() {
        context.note(
            "warning: `cluster.private` is set here, but this node's cluster is not private; on \
             a master, run `ipfs-kit cluster config propose cluster.private true`",
        );
    }
    // A missing program may be installed later, so the daemon starts anyway.
    for note in node.handler_notes().await {
        if let Some(advice) = note.advice {
            context.note(&format!("{} {advice}", note.found));
        }
    }
    for notice in node.notices().iter() {
        context.note(notice);
    }
    Ok(node)
}
