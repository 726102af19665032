//! `repo import`: imports the blocks, pins, files tree and keys of another repo.

use std::path::{Component, Path, PathBuf};

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::Keypair;
use ipfs_kit_client::ClientError;
use ipfs_kit_ipfs::content::repo_transfer::{ExportFolder, KuboKeys, Skipped};
use ipfs_kit_node::state_transfer::{ImportLine, ImportedState, StateCounts};
use ipfs_kit_server::http::model::moving::{ImportFrom, ImportRequest};
use ipfs_kit_store::Repo;

use super::{REMOTE_KEYS_ERROR, imported_keys::ImportedKeys, totals::totals};
use crate::cli::{
    Context, Failure, Need, json_help,
    output::{
        self,
        progress::{Progress, ProgressArg},
    },
    reach,
};

/// Maximum number of skipped items in the output; standard error lists all of them.
const MAX_LISTED_SKIPS: usize = 1000;

/// Imports an export, or the blocks, pins and files tree of Kubo. Nothing in this repo is replaced.
#[derive(Args, Debug)]
#[command(after_help = json_help::<ImportOutput>(
    "Every block is hashed, and a pin is made when all of its blocks are durable. Run an \
interrupted import again to continue it. Items that cannot be imported completely are listed, and \
the exit code is 1.
Stop Kubo before you import its folder, which is never written to. Folders and the key file are on \
the daemon's machine.

Examples:
  ipfs-kit repo import monday
  ipfs-kit repo import --from-kubo ~/.ipfs --with-keys --without-files
  ipfs-kit repo import --from-kubo ~/.ipfs --files-to /kubo
  ipfs-kit repo import --from-kubo 127.0.0.1:5001
  ipfs-kit --repo heir repo import --from-kubo ~/.ipfs --with-keys --with-identity"))]
pub(super) struct ImportArgs {
    /// A folder written by `repo export`
    #[arg(value_name = "DIR", required_unless_present = "from_kubo")]
    pub dir: Option<PathBuf>,
    /// The folder of a Kubo repo, or the address of a running Kubo's API
    #[arg(long, value_name = "DIR|ADDR", conflicts_with = "dir")]
    pub from_kubo: Option<PathBuf>,
    /// The age key with which the export is encrypted
    #[arg(long, value_name = "FILE", conflicts_with = "from_kubo")]
    pub key_file: Option<PathBuf>,
    /// Import the named keys too
    #[arg(long)]
    pub with_keys: bool,
    /// Import the node's private key too and take over its identity; only into a new repo
    #[arg(long)]
    pub with_identity: bool,
    /// Import the files tree as this new directory [default: as the root of the tree, which must be
    /// empty]
    #[arg(long, value_name = "/DIR", conflicts_with = "without_files")]
    pub files_to: Option<String>,
    /// Do not import the files tree
    #[arg(long)]
    pub without_files: bool,
    #[command(flatten)]
    pub progress: ProgressArg,
}

#[derive(Serialize, JsonSchema)]
struct ImportOutput {
    /// Number of blocks that were imported
    blocks: u64,
    /// Size of the imported blocks in bytes
    bytes: u64,
    /// Number of blocks that were in the repo already, counted each time a link led to them
    blocks_here: u64,
    /// Number of pins in the other repo
    pins: u64,
    /// Number of pins that were imported
    pins_brought: u64,
    /// Number of pins that were in this repo already
    pins_here: u64,
    /// CID of the root of the imported files tree; null when none was imported
    files_root: Option<String>,
    /// Number of blocks of that tree that the other repo does not have either
    files_missing: u64,
    /// Name of a key that was imported; none without `--with-keys`
    keys: Vec<String>,
    left_behind: Vec<SkippedItem>,
    /// Number of items that were not imported
    left_behind_count: u64,
    #[serde(flatten)]
    state: StateCounts,
    /// Something that needs attention, such as a name whose key is missing
    warnings: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct SkippedItem {
    /// Type of a skipped item, such as `pin`, `files` or `key`; only the first 1000 items are
    /// listed
    what: String,
    /// CID or name of the item
    name: String,
    /// Why the item was not imported
    reason: String,
}

pub(super) async fn run(args: ImportArgs, context: &Context) -> Result<(), Failure> {
    let from = source(&args)?;
    let key_file = args.key_file.as_deref().map(canonical).transpose()?;
    let repo = context.repo()?;
    if args.with_keys {
        // This process writes the keys itself, even if a daemon is running.
        ipfs_kit_store::owner::check_owner(&repo)?;
    }
    if args.with_identity {
        init_identity(&identity(&from, key_file.as_deref()).await?, &repo)?;
    }

    let node = reach::node(context, Need::Write).await?;
    if args.with_keys && !node.client().serves(&repo).await {
        return Err(Failure::new(REMOTE_KEYS_ERROR));
    }

    let mut keys = ImportedKeys::new(&repo);
    if args.with_keys {
        keys.import(&from, key_file.as_deref()).await?;
    }
    let mut skipped = std::mem::take(&mut keys.skipped);
    for item in &skipped {
        report_skipped(item);
    }
    let mut is_incomplete = !skipped.is_empty();

    let is_from_kubo = matches!(&from, ImportFrom::KuboFolder(_));
    let request = ImportRequest {
        from,
        key_file,
        files_to: args.files_to,
        without_files: args.without_files,
        keys_taken: args.with_keys,
    };
    let progress = Progress::new(context, args.progress, "imported", 1).with_json_verb("brought");
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let mut events = client.repo_import(&request).await?;

    let skipped_keys = skipped.len() as u64;
    let mut done = None;
    while let Some(event) = events.next::<ImportLine>().await? {
        match event {
            ImportLine::Progress(counts) => progress.blocks(counts.blocks, counts.bytes),
            ImportLine::LeftBehind(item) => {
                is_incomplete |= !item.is_key() || args.with_keys;
                report_skipped(&item);
                if skipped.len() < MAX_LISTED_SKIPS {
                    skipped.push(item);
                }
            }
            ImportLine::Done { content, state } => done = Some((content, state)),
        }
    }
    drop(progress);

    let Some((summary, state)) = done else {
        let reason = "the import was interrupted; run it again to continue it".into();
        return Err(ClientError::Broken { reason }.into());
    };
    let lacks_keys = keys.source_has_none;
    let keys = keys.keep();
    node.close().await;

    let ImportedState {
        counts,
        mut warnings,
    } = state.unwrap_or_default();
    if is_from_kubo && (args.with_identity || !keys.is_empty()) {
        warnings.push(
            "Kubo's IPNS records are not imported; run `ipfs-kit name publish` for each name, or \
             it expires"
                .into(),
        );
    }
    if lacks_keys {
        warnings.push("the export has no keys; it was made without `--with-keys`".into());
    }
    for warning in &warnings {
        output::write_stderr(&format!("warning: {warning}\n"));
    }

    let to_item = |Skipped { what, name, reason }| SkippedItem { what, name, reason };
    let output = ImportOutput {
        blocks: summary.blocks,
        bytes: summary.bytes,
        blocks_here: summary.blocks_here,
        pins: summary.pins,
        pins_brought: summary.pins_brought,
        pins_here: summary.pins_here,
        files_root: summary.files_root,
        files_missing: summary.files_missing,
        keys,
        left_behind: skipped.into_iter().map(to_item).collect(),
        left_behind_count: summary.left_behind + skipped_keys,
        state: counts,
        warnings,
    };
    context.show(&output, || output.text())?;

    if is_incomplete {
        return Err(Failure::new(
            "some items could not be imported; they are listed above",
        ));
    }
    Ok(())
}

impl ImportOutput {
    fn text(&self) -> String {
        let mut out = format!(
            "imported {}",
            totals(self.blocks, self.bytes, self.pins_brought, &self.state)
        );
        if self.pins_here > 0 {
            out.push_str(&format!("; {} pins were here already", self.pins_here));
        }

        if let Some(root) = &self.files_root {
            out.push_str(&format!("\nfiles tree {root}"));
        }
        if self.files_missing > 0 {
            let missing = self.files_missing;
            out.push_str(&format!(
                "\n{missing} blocks below it are missing in the other repo too; they are fetched \
                 when they are read"
            ));
        }
        if !self.keys.is_empty() {
            out.push_str(&format!("\nkeys: {}", self.keys.join(", ")));
        }
        out
    }
}

fn report_skipped(skipped: &Skipped) {
    output::write_stderr(&format!(
        "skipped {} {}: {}\n",
        skipped.what, skipped.name, skipped.reason
    ));
}

/// The source of the import; `--from-kubo` is an address unless it is an existing folder.
fn source(args: &ImportArgs) -> Result<ImportFrom, Failure> {
    let Some(kubo) = &args.from_kubo else {
        return Ok(ImportFrom::Export(canonical(
            args.dir.as_deref().unwrap_or(Path::new(".")),
        )?));
    };

    if kubo.is_dir() {
        // Kubo's filestore paths are relative to the repo's parent folder as it was spelled, so a
        // symbolic link must not be resolved.
        if !kubo.components().any(|part| part == Component::ParentDir)
            && let Ok(absolute) = std::path::absolute(kubo)
        {
            return Ok(ImportFrom::KuboFolder(absolute));
        }
        return Ok(ImportFrom::KuboFolder(canonical(kubo)?));
    }

    let address = kubo
        .to_str()
        .filter(|address| ipfs_kit_config::address::api(address).is_ok());
    match address {
        Some(address) => Ok(ImportFrom::KuboApi(address.to_owned())),
        None => Err(Failure::new(format!(
            "invalid `--from-kubo` value `{}`: expected an existing folder, or an API address \
             such as 127.0.0.1:5001",
            kubo.display()
        ))),
    }
}

fn canonical(path: &Path) -> Result<PathBuf, Failure> {
    let found = path.canonicalize();
    found.map_err(|e| ClientError::file(path, &e).into())
}

async fn identity(from: &ImportFrom, key_file: Option<&Path>) -> Result<Keypair, Failure> {
    let key = match from {
        ImportFrom::KuboApi(_) => {
            return Err(Failure::new(
                "Kubo's API does not expose the node's key; stop Kubo and pass its folder \
                 instead, such as `--from-kubo ~/.ipfs`",
            ));
        }
        ImportFrom::KuboFolder(dir) => KuboKeys::open_stopped(dir).and_then(|keys| keys.identity()),
        ImportFrom::Export(dir) => {
            let keys = ExportFolder::open(dir, key_file).await?.keys().await?;
            let missing =
                || Failure::new("the export has no keys; export again with `--with-keys`");
            return keys.identity()?.ok_or_else(missing);
        }
    };
    Ok(key.map_err(ClientError::from)?)
}

/// Creates the repo with this identity; an error when it has another one.
fn init_identity(key: &Keypair, repo: &Path) -> Result<(), Failure> {
    if key.clone().try_into_ed25519().is_err() {
        return Err(Failure::new(
            "the identity is not an Ed25519 key, which this repo needs; remove `--with-identity`",
        ));
    }

    let report = Repo::init_as(repo, key)?;
    let wanted = key.public().to_peer_id();
    if report.peer_id != wanted {
        return Err(Failure::new(format!(
            "the repo {} already has an identity ({}); pass a new folder with `--repo`, or \
             remove `--with-identity`",
            repo.display(),
            report.peer_id
        )));
    }
    Ok(())
}
