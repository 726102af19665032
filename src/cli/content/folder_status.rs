//! `dataset status` and `model status`: how a folder differs from the version that it has.

use std::path::PathBuf;

use clap::Args;

use ipfs_kit_client::{
    Client,
    origin::{Base, Origin},
    pull::FolderStatus,
};
use ipfs_kit_datasets::Collection;

use super::{push::FileChoice, registry::warn};
use crate::cli::{Context, Failure, json_help, output::printable::printable, upload::failure};

#[derive(Args, Debug)]
#[command(after_help = json_help::<FolderStatus>("Lists added (+), changed (~) and deleted (-) \
files.

Examples:
  ipfs-kit dataset status photos
  ipfs-kit model status project"))]
pub(super) struct StatusArgs {
    /// A folder that was pushed or pulled
    #[arg(default_value = ".")]
    folder: PathBuf,
    #[command(flatten)]
    files: FileChoice,
}

pub(super) async fn run(
    kind: Collection,
    args: StatusArgs,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let out = &args.folder;
    let origin = Origin::load(out)?;
    let base = origin.last().ok_or_else(|| {
        let advice = format!("`ipfs-kit {kind} pull NAME@VERSION --update -o FOLDER` records one");
        failure(
            out,
            format!("no pull or push of this folder is recorded; {advice}"),
        )
    })?;

    let survey = args.files.survey(out).await?;
    let status = FolderStatus::of(client, out, &origin, base, &survey, context.timeout()).await?;

    warn(context, &status.warnings);
    context.show(&status, || text(&status, base))
}

fn text(status: &FolderStatus, base: &Base) -> String {
    let mut first = status.reference.clone();
    if let Some(latest) = status
        .latest
        .as_ref()
        .filter(|latest| **latest != base.reference)
    {
        first += &format!("; the latest version is {latest}");
    }

    let mut lines = vec![first];
    let lists = [
        ('+', &status.added),
        ('~', &status.changed),
        ('-', &status.deleted),
    ];
    for (sign, paths) in lists {
        lines.extend(paths.iter().map(|path| format!("{sign} {path}")));
    }
    if lines.len() == 1 {
        lines.push("no local changes".into());
    }
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
