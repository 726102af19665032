//! `repo stat`: the size of the repo.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_server::http::model::repo::RepoStat;

use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// Shows the size of the repo and its limit.
#[derive(Args, Debug)]
#[command(after_help = json_help::<StatOutput>(
    "RepoSize counts all files of the repo; StorageMax limits only the blocks (the setting \
storage.max).

Examples:
  ipfs-kit repo stat
  ipfs-kit repo stat --human
  ipfs-kit repo stat --size-only --format json"))]
pub(super) struct StatArgs {
    /// Show only RepoSize and StorageMax
    #[arg(short, long)]
    pub size_only: bool,
    /// Show sizes with units, such as 1.2 GiB
    #[arg(short = 'H', long)]
    pub human: bool,
}

#[derive(Serialize, JsonSchema)]
struct StatOutput {
    /// Size of all files of the repo in bytes
    repo_size: u64,
    /// Maximum size of all blocks in bytes; null if there is no limit
    storage_max: Option<u64>,
    #[serde(flatten)]
    #[schemars(required)]
    more: Option<More>,
}

/// Keys that `--size-only` leaves out.
#[derive(Serialize, JsonSchema)]
struct More {
    /// Number of blocks; absent with `--size-only`
    num_objects: u64,
    /// Folder of the repo; absent with `--size-only`
    repo_path: String,
    /// Version of the repo's layout, such as `fs-repo@2`; absent with `--size-only`
    version: String,
}

pub(super) async fn run(args: StatArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Repo).await?;
    let stat = node.client().repo_stat(args.size_only).await?;
    node.close().await;

    let RepoStat {
        repo_size,
        storage_max,
        num_objects,
        repo_path,
        version,
    } = stat;
    let storage_max = (storage_max < u64::MAX).then_some(storage_max);
    let more = (!args.size_only).then_some(More {
        num_objects,
        repo_path,
        version,
    });
    let output = StatOutput {
        repo_size,
        storage_max,
        more,
    };
    context.show(&output, || output.text(args.human))
}

impl StatOutput {
    fn text(&self, human: bool) -> String {
        let size = |bytes: u64| {
            if human {
                output::bytes(bytes)
            } else {
                bytes.to_string()
            }
        };
        let max = self.storage_max.map_or_else(|| "no limit".to_owned(), size);
        let sizes = format!("RepoSize:   {}\nStorageMax: {max}", size(self.repo_size));

        match &self.more {
            None => sizes,
            Some(More {
                num_objects,
                repo_path,
                version,
            }) => {
                format!(
                    "NumObjects: {num_objects}\n{sizes}\n\
                     RepoPath:   {repo_path}\n\
                     Version:    {version}"
                )
            }
        }
    }
}
