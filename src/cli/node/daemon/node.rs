//! Builds the daemon's node from its settings.

use super::DaemonArgs;
use crate::{
    cli::{Context, Failure},
    config::{Config, TaskPrograms, keys, value::Value},
    net::Profile,
    node::{MetadataSpace, Node},
    work::{ProcessHandler, ProcessLimits},
};

/// Starts the node, which does not join a cluster yet.
pub(super) async fn start(args: &DaemonArgs, config: Config, context: &Context) -> Result<Node, Failure> {
    let mdns = keys::find("discovery.mdns").expect("the setting is in the table");
    let mut connectivity = context.settings()?.connectivity(&config)?;
    if let Some(profile) = &args.profile {
        connectivity.profile = profile.parse().map_err(Failure::new)?;
    }
    // A server's network belongs to its provider, who may take queries for a scan.
    let mdns = context.settings()?.value(mdns, &config) == Value::Flag(true) && connectivity.profile != Profile::Server;
    let (programs, space) = (context.settings()?.task_programs(&config)?, context.settings()?.metadata_space(&config));
    let TaskPrograms { time, memory, processes, disk, .. } = programs;
    let mut own = context.settings()?.own();
    if args.enable_gc {
        own.insert("storage.gc");
    }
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
        .cluster_settings(own)
        .task_labels(programs.labels);
    if let Some((name, authors)) = space {
        builder = builder.metadata_space(MetadataSpace { name, authors });
    }
    for (kind, command) in programs.commands {
        // It may be installed later, so the daemon starts all the same.
        if let Some(program) = command.first().filter(|program| !is_executable(program)) {
            context.note(&format!(
                "tasks of kind '{kind}' fail on this node: {program} is missing or not executable; see the setting tasks.handlers"
            ));
        }
        let handler = ProcessHandler::new(command, ProcessLimits { time, memory, processes, disk });
        builder = builder.task_handler(kind, handler);
    }
    let node = builder.start().await?;
    node.notices().iter().for_each(|notice| context.note(notice));
    Ok(node)
}

/// Whether `program`, an absolute path or a name in `PATH`, is a file that this process may execute.
fn is_executable(program: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .map(|folder| folder.join(program))
        .any(|file| file.is_file() && rustix::fs::access(&file, rustix::fs::Access::EXEC_OK).is_ok())
}
