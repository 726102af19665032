//! `dataset restore` and `model restore`.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_datasets::{Collection, RemovedList, RemovedVersion, Version};
use ipfs_kit_server::http::rest::registry::RegistryRestore;

use super::registry::warn;
use crate::cli::{
    Context, Failure, json_help,
    output::{bytes, printable::printable},
    tasks::task::with_waiting_line,
};

#[derive(Args, Debug)]
#[command(after_help = json_help::<RestoreOutput>("A cluster keeps the files for \
`storage.reclaim_after`, unless it needs their space; a lone node
keeps them until garbage is collected.

Examples:
  ipfs-kit dataset restore --list
  ipfs-kit dataset restore pets@1
  ipfs-kit model restore classifier      all that its last `rm` has removed"))]
pub(super) struct RestoreArgs {
    /// The version, or the name alone for the versions that were removed last
    #[arg(value_name = "NAME[@VERSION]", required_unless_present = "list")]
    reference: Option<String>,
    /// Only list the removed versions
    #[arg(long, conflicts_with = "reference")]
    list: bool,
}

#[derive(Default, Serialize, JsonSchema)]
struct RestoreOutput {
    /// With --list, the removed versions, the last removed first; their files may be gone
    removed: Vec<RemovedVersion>,
    /// The versions that are back
    restored: Vec<Version>,
}

/// The argument that brings back what one removal has removed.
pub(super) fn reference_of(removed: &[Version]) -> String {
    match removed {
        [one] => format!("{}@{}", one.name, one.version),
        [first, ..] => first.name.clone(),
        [] => "--list".into(),
    }
}

pub(super) async fn run(
    kind: Collection,
    args: RestoreArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let Some(reference) = args.reference else {
        return list(kind, client, context).await;
    };

    // Copies can take long, so only an explicit `--timeout` limits the wait.
    let client = client.clone().with_timeout(context.timeout_or(None));
    let request = RegistryRestore { kind, reference };
    let restoring = client.post(routes::REGISTRY_RESTORE, &request);
    let reply = with_waiting_line(context, "the files", restoring).await?;

    let mut lines = Vec::new();
    for version in &reply.restored {
        warn(context, &version.warnings);
        lines.push(format!("restored {}", version.reference));
    }
    let output = RestoreOutput {
        restored: reply.restored,
        ..RestoreOutput::default()
    };
    context.show(&output, || lines.join("\n"))?;

    if reply.failures.is_empty() {
        return Ok(());
    }
    let failures = Vec::from_iter(reply.failures.iter().map(|failure| printable(failure)));
    Err(Failure::new(failures.join("\n")))
}

async fn list(kind: Collection, client: &Client, context: &Context) -> Result<(), Failure> {
    let query = [("kind", kind.name())];
    let list: RemovedList = client.call(routes::REGISTRY_REMOVED, &query).await?;
    warn(context, &list.warnings);

    let output = RestoreOutput {
        removed: list.removed,
        ..RestoreOutput::default()
    };
    context.show(&output, || {
        Vec::from_iter(output.removed.iter().map(line)).join("\n")
    })
}

fn line(removed: &RemovedVersion) -> String {
    let RemovedVersion {
        name, version, cid, ..
    } = removed;
    let size = bytes(removed.size.unwrap_or(0));
    let time = time::utc(removed.removed_ms);

    let mut line = format!("{name}@{version}  {cid}  {size}  removed {time}");
    if !removed.aliases.is_empty() {
        line.push_str(&format!("  ({})", removed.aliases.join(", ")));
    }
    line
}
