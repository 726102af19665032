//! `version`: the version of this program.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cli::{Context, Failure, json_help};

/// Shows the version of this program.
#[derive(Args, Debug)]
#[command(after_help = json_help::<VersionOutput>("Examples:
  ipfs-kit version
  ipfs-kit version -n      only the number"))]
pub(crate) struct VersionArgs {
    /// Print only the version number
    #[arg(short, long)]
    pub number: bool,
}

#[derive(Serialize, JsonSchema)]
struct VersionOutput {
    /// Version of this program
    version: &'static str,
    /// Agent version that nodes of this program report to peers
    agent_version: String,
    /// Processor architecture and operating system
    system: String,
}

pub(crate) async fn run(args: VersionArgs, context: &Context) -> Result<(), Failure> {
    let output = VersionOutput {
        version: env!("CARGO_PKG_VERSION"),
        agent_version: ipfs_kit_config::agent_version(),
        system: format!("{}/{}", std::env::consts::ARCH, std::env::consts::OS),
    };
    context.show(&output, || {
        if args.number {
            output.version.to_owned()
        } else {
            format!("ipfs-kit {} ({})", output.version, output.system)
        }
    })
}
