//! `repo migrate`: migrates the repo to another layout.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_store::Repo;

use crate::cli::{Context, Failure, json_help, missing_repo};

/// Migrates the repo to the newest layout that this program supports. Stop its daemon first.
#[derive(Args, Debug)]
#[command(after_help = json_help::<MigrateOutput>("An interrupted migration continues when the \
command is run again.

Examples:
  ipfs-kit repo migrate"))]
pub(super) struct MigrateArgs {
    /// Version of the layout [default: the newest]
    #[arg(long, value_name = "VERSION")]
    pub to: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
struct MigrateOutput {
    /// Layout version before the migration
    from: u32,
    /// Layout version after the migration
    to: u32,
    /// A step that was done
    steps: Vec<String>,
}

pub(super) async fn run(args: MigrateArgs, context: &Context) -> Result<(), Failure> {
    let folder = context.repo()?;
    missing_repo::refuse(&folder)?;
    let migrating = ipfs_kit_base::spawn_blocking(move || Repo::migrate(&folder, args.to));
    let report = migrating
        .await
        .map_err(|e| Failure::new(format!("the migration failed: {e}")))??;

    let steps = report.steps.iter().map(ToString::to_string).collect();
    let output = MigrateOutput {
        from: report.from,
        to: report.to,
        steps,
    };
    context.show(&output, || output.text())
}

impl MigrateOutput {
    fn text(&self) -> String {
        let MigrateOutput { from, to, steps } = self;
        if steps.is_empty() {
            format!("the repo's layout is version {to} already; nothing to do")
        } else {
            format!(
                "the repo's layout went from version {from} to {to}: {}",
                steps.join(", ")
            )
        }
    }
}
