//! `init`: creates a repo.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_config::{keys, settings};
use ipfs_kit_store::Repo;

use crate::cli::{Context, Failure, json_help};

/// Creates a repo with a new identity. An existing repo does not change.
#[derive(Args, Debug)]
#[command(after_help = json_help::<InitOutput>("Examples:
  ipfs-kit init                     in ~/.ipfs_kit
  ipfs-kit --repo /data/ipfs init   elsewhere"))]
pub(crate) struct InitArgs {
    /// Set network.profile for a new repo: the networks that the node takes part in
    #[arg(short, long, value_parser = ["local", "public", "server", "lowpower"])]
    profile: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct InitOutput {
    /// Peer ID of the node
    id: String,
    /// Folder of the repo
    repo: String,
    /// Whether the repo was created; false if it already existed
    created: bool,
}

pub(crate) async fn run(args: InitArgs, context: &Context) -> Result<(), Failure> {
    let repo = context.repo()?;
    let report = Repo::init(&repo)?;
    match &args.profile {
        Some(profile) if report.created => set_profile(profile, context)?,
        Some(profile) => context.note(&format!(
            "to change the profile of this repo, run `ipfs-kit config set network.profile {profile}`"
        )),
        None => {}
    }

    let id = report.peer_id.to_string();
    let repo = repo.display().to_string();
    let output = InitOutput {
        id,
        repo,
        created: report.created,
    };
    context.show(&output, || output.text())
}

fn set_profile(profile: &str, context: &Context) -> Result<(), Failure> {
    let key = keys::find("network.profile").expect("the setting is in the table");
    let search = context.search();
    if let Some(file) = search.target()?
        && search.named.is_none()
        && let Some(repo) = &search.repo
        && !file.starts_with(repo)
    {
        return Err(Failure::new(format!(
            "created the repo, but did not set its profile: its settings are in {0}, which other \
             repos may read too; run `ipfs-kit --config {0} config set network.profile {profile}` \
             to change that file",
            file.display()
        )));
    }

    let changed = search.change(|path, text| settings::set(path, text, key, profile))?;
    if let Some(note) = changed.note {
        context.note(&note);
    }
    Ok(())
}

impl InitOutput {
    fn text(&self) -> String {
        let status = if self.created {
            "created"
        } else {
            "already exists"
        };
        format!("repo {status}: {}\npeer id {}", self.repo, self.id)
    }
}
