//! `add`: adds files and folders.

use std::{fs::File, path::PathBuf};

use clap::Args;
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{text_file, time};
use ipfs_kit_client::{
    AddOptions, Added, Client, ClientError,
    incremental::{Incremental, Uploaded},
    survey::{hidden_warning, ignored_note, links_warning},
};
use ipfs_kit_ipfs::content::{IgnoreRules, LeftOut, WalkOptions};
use ipfs_kit_server::http::{model::MetaRecord, rest::uploads::UploadRequest};

use super::meta;
use crate::cli::{
    Context, Failure, Need, cluster, json_help,
    output::{
        bytes,
        printable::printable,
        progress::{Progress, ProgressArg},
    },
    reach,
    several::{Errors, FastProvide, MAX_CONCURRENT, Parallel},
    upload,
};

/// Adds files and folders, pins them and prints their CIDs. CIDs equal Kubo's.
#[derive(Args, Debug)]
#[command(after_help = json_help::<AddOutput>("A folder's hidden files are left out, and so is what a \
.ipfsignore in it names.

Examples:
  ipfs-kit add notes.txt              one file
  ipfs-kit add -r photos videos       two folders, recursively
  ipfs-kit add notes.txt --title Notes --tag draft     found by `meta query tag=draft`
  ipfs-kit add -w notes.txt           a folder with the file in it, so that its name is kept
  ipfs-kit add notes.txt --to-files /drafts/     into the files tree (MFS), too
  ipfs-kit add -r --incremental photos     reads only what has changed
  ipfs-kit add --hidden -r project    include files whose names begin with a dot
  ipfs-kit add -r --ignore '*.log' --ignore-rules-path .gitignore project
  ipfs-kit add -n --profile unixfs-v1-2025 film.mkv     only its CID
  tar c photos | ipfs-kit add         standard input"))]
pub(crate) struct AddArgs {
    /// Files and folders; - is standard input
    #[arg(value_name = "PATH", default_value = "-")]
    pub paths: Vec<PathBuf>,
    /// Add folders with everything in them
    #[arg(short, long)]
    pub recursive: bool,
    /// Include files whose names begin with a dot
    #[arg(short = 'H', long)]
    pub hidden: bool,
    /// Skip files and folders that match a gitignore rule
    #[arg(long, value_name = "RULE")]
    pub ignore: Vec<String>,
    /// Read --ignore rules from this file, one per line
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub ignore_rules_path: Option<PathBuf>,
    /// Add empty folders too [default: true]
    #[arg(short = 'E', long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_short_help = true)]
    pub empty_dirs: Option<bool>,
    /// Follow symbolic links among the PATHs
    #[arg(long, hide_short_help = true)]
    pub dereference_args: bool,
    /// Follow all symbolic links
    #[arg(long, hide_short_help = true)]
    pub dereference_symlinks: bool,
    /// File name for standard input
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    pub stdin_name: Option<String>,
    /// Skip reading files that are unchanged since the last incremental add; implied by --cluster
    #[arg(long)]
    pub incremental: bool,
    /// Read all files, even those that seem unchanged
    #[arg(long, hide_short_help = true)]
    pub rehash: bool,
    #[command(flatten)]
    pub parallel: Parallel,
    #[command(flatten)]
    pub provide: FastProvide,
    #[command(flatten)]
    pub print: PrintOptions,
    #[command(flatten)]
    pub store: StoreOptions,
    #[command(flatten)]
    pub cids: CidOptions,
}

#[derive(Serialize, JsonSchema)]
struct AddOutput {
    #[serde(flatten)]
    #[schemars(required)]
    last: Option<Root>,
    /// Whether the content is pinned on this node
    pinned: bool,
    /// One object per PATH, with the keys above; the top-level keys describe the last PATH
    roots: Vec<Root>,
}

#[derive(Serialize, JsonSchema, Clone)]
struct Root {
    /// CID of the file or folder
    cid: String,
    /// Name of the file or folder; empty for standard input
    name: String,
    /// Total size of the files in bytes
    size: u64,
    /// Number of files and symbolic links
    files: u64,
}

impl From<Added> for Root {
    fn from(added: Added) -> Self {
        Root {
            cid: added.cid,
            name: added.name,
            size: added.size,
            files: added.files,
        }
    }
}

/// Options for the text form.
#[derive(Args, Debug)]
pub(crate) struct PrintOptions {
    /// Print only CIDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Print only the last CID
    #[arg(short = 'Q', long, hide_short_help = true)]
    pub quieter: bool,
    /// Print nothing
    #[arg(long, hide_short_help = true)]
    pub silent: bool,
    #[command(flatten)]
    pub progress: ProgressArg,
}

/// Options for storing and pinning.
#[derive(Args, Debug)]
pub(crate) struct StoreOptions {
    /// Compute CIDs only; store nothing
    #[arg(short = 'n', long, conflicts_with = "copies")]
    pub only_hash: bool,
    /// Put everything into one folder and print that folder's CID
    #[arg(short, long)]
    pub wrap_with_directory: bool,
    /// Pin the added content [default: true]
    #[arg(long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_short_help = true)]
    pub pin: Option<bool>,
    /// Do not pin the added content
    #[arg(long, conflicts_with = "pin")]
    pub no_pin: bool,
    /// Name of the pins, on this node and in the cluster
    #[arg(long = "name", alias = "pin-name", value_name = "NAME")]
    pub pin_name: Option<String>,
    /// Also pin the content in this node's cluster, or only there with --no-pin; implied by
    /// --copies
    #[arg(long, conflicts_with = "only_hash")]
    pub cluster: bool,
    #[command(flatten)]
    pub copies: cluster::pins::CopyOptions,
    /// Wait until the cluster has its copies, as --cluster does by default; implies --cluster
    #[arg(long, conflicts_with = "only_hash", hide_short_help = true)]
    wait: bool,
    /// Return before the cluster has copied the content; keep this node running until it has
    #[arg(long, conflicts_with = "wait", hide_short_help = true)]
    no_wait: bool,
    /// Add a tag to the content's metadata record, for `meta query`; may be repeated
    #[arg(long = "tag", value_name = "TAG", conflicts_with = "only_hash")]
    pub tags: Vec<String>,
    /// Set the title in the content's metadata record
    #[arg(long, conflicts_with = "only_hash", hide_short_help = true)]
    pub title: Option<String>,
    /// Also copy the content into the files tree (MFS): to PATH, or into the directory PATH if it
    /// ends with a slash
    #[arg(long, value_name = "PATH", conflicts_with_all = ["only_hash", "wrap_with_directory"])]
    pub to_files: Option<String>,
    /// Record the modes of files and folders
    #[arg(long, hide_short_help = true)]
    pub preserve_mode: bool,
    /// Record the modification times of files and folders
    #[arg(long, hide_short_help = true)]
    pub preserve_mtime: bool,
    /// Record this mode for everything, such as 0644
    #[arg(long, value_name = "MODE", value_parser = octal, hide_short_help = true)]
    pub mode: Option<u32>,
    /// Record this modification time for everything, in seconds since 1970
    #[arg(
        long,
        value_name = "SECONDS",
        allow_negative_numbers = true,
        hide_short_help = true
    )]
    pub mtime: Option<i64>,
    /// Nanoseconds of --mtime
    #[arg(long, value_name = "NANOSECONDS", requires = "mtime")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..1_000_000_000))]
    #[arg(hide_short_help = true)]
    pub mtime_nsecs: Option<u32>,
    /// Not supported: this node keeps every block in its own store
    #[arg(long, hide = true)]
    pub nocopy: bool,
    /// Not supported: this node keeps every block in its own store
    #[arg(long, hide = true)]
    pub fscache: bool,
}

impl StoreOptions {
    fn is_for_cluster(&self) -> bool {
        self.cluster || self.wait || self.copies.copies.is_some()
    }

    fn pins_locally(&self) -> bool {
        self.pin.unwrap_or(!self.no_pin)
    }

    /// The name for this node's pin.
    fn local_name(&self) -> Option<&String> {
        let is_only_for_cluster = self.is_for_cluster() && !self.pins_locally();
        self.pin_name.as_ref().filter(|_| !is_only_for_cluster)
    }
}

/// Options that change the CIDs.
#[derive(Args, Debug)]
#[command(next_help_heading = "Options that change the CIDs")]
pub(crate) struct CidOptions {
    /// unixfs-v0-2015 (Kubo's default) or unixfs-v1-2025; the options below change parts of it
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// CID version
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=1), value_name = "0|1")]
    pub cid_version: Option<u8>,
    /// Hash function, such as sha2-256, blake2b-256, blake3; all but sha2-256 need CID version 1
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    pub hash: Option<String>,
    /// Store leaves as raw blocks, without UnixFS [default: depends on the CID version]
    #[arg(long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_short_help = true)]
    pub raw_leaves: Option<bool>,
    /// Chunker of files: size-BYTES, rabin-MIN-AVG-MAX or buzhash
    #[arg(short = 's', long, value_name = "CHUNKER")]
    pub chunker: Option<String>,
    /// Use the trickle layout, for sequential reading
    #[arg(short, long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_short_help = true)]
    pub trickle: Option<bool>,
    /// Maximum number of children of a file's node
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub max_file_links: Option<usize>,
    /// Maximum number of entries of an unsharded folder; 0 = as many as fit
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub max_directory_links: Option<usize>,
    /// Fanout of sharded (HAMT) folders: a power of two, 8 to 1024
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub max_hamt_fanout: Option<usize>,
    /// Store small blocks inline, in their CIDs
    #[arg(long, hide_short_help = true)]
    pub inline: bool,
    /// Maximum size of an inline block in bytes, at most 128 [default: 32]
    #[arg(long, value_name = "BYTES", hide_short_help = true)]
    pub inline_limit: Option<usize>,
}

fn octal(text: &str) -> Result<u32, String> {
    let digits = text.strip_prefix("0o").unwrap_or(text);
    u32::from_str_radix(digits, 8)
        .ok()
        .filter(|mode| *mode <= 0o7777)
        .ok_or_else(|| "expected an octal mode such as 0644".into())
}

pub(crate) async fn run(args: AddArgs, context: &Context) -> Result<(), Failure> {
    if args.store.nocopy || args.store.fscache {
        return Err(Failure::new(
            "`--nocopy` and `--fscache` are not supported: this node has no filestore and keeps \
             every block in its own store",
        ));
    }
    if args.store.no_pin && args.store.pin_name.is_some() && !args.store.is_for_cluster() {
        return Err(Failure::new(
            "`--name` names a pin, but `--no-pin` makes none; leave one out, or add `--cluster`",
        ));
    }
    args.store.copies.check()?;
    args.provide.warn_if_set();

    let options = options(&args)?;
    context.note_stdin(&args.paths);
    let need = if args.store.only_hash {
        Need::Read
    } else {
        Need::Write
    };
    let node = reach::node(context, need).await?;
    let client = node
        .client()
        .clone()
        .with_timeout(context.timeout_or(None))
        .without_cid_base();

    // One request for all paths when one folder wraps them, else one for each.
    let groups: Vec<&[PathBuf]> = if options.wrap {
        vec![&args.paths]
    } else {
        args.paths.chunks(1).collect()
    };
    let flag = args.print.progress.off_by_default_if(args.print.silent);
    let progress = Progress::new(context, flag, "added", groups.len());

    let mut roots = Vec::new();
    let mut errors = Errors::new(groups.len());
    // Roots that were streamed to the cluster instead of stored here, with their lease owners.
    let mut streamed = Vec::new();
    let mut warnings = Vec::new();
    let mut left_out = LeftOut::default();
    let incremental = &incremental(&args, context);
    let concurrent_adds = if incremental.is_some() && !are_small(&args.paths) {
        1
    } else {
        concurrency(&args.paths)
    };
    let mut uploads = stream::iter(groups.into_iter().enumerate())
        .map(|(number, paths)| {
            let report = progress.of(number);
            let upload = add(&client, paths, &options, incremental.as_ref(), report);
            async move { (paths, upload.await) }
        })
        .buffered(concurrent_adds);

    let adding = async {
        while let Some((paths, added)) = uploads.next().await {
            progress.item_done(added.is_ok());
            match added {
                Ok(mut uploaded) => {
                    if let Some(owner) = uploaded.lease_owner {
                        streamed.push((uploaded.added.cid.clone(), owner));
                    }
                    warnings.extend(uploaded.warnings);
                    left_out.extend(std::mem::take(&mut uploaded.added.left_out));
                    roots.push(uploaded.added);
                }
                Err(error) => errors.add(&paths[0].display().to_string(), error),
            }
        }
    };
    progress
        .while_counting(adding, client.add_total(&args.paths, &options))
        .await;
    drop(uploads);
    drop(progress);

    warnings.extend(hidden_warning(&left_out.hidden));
    warnings.extend(links_warning(&left_out.link_targets));
    if let Some(note) = ignored_note(&left_out.ignored) {
        context.note(&note);
    }

    let mut cluster_pins = Vec::new();
    if args.store.is_for_cluster() && !roots.is_empty() {
        let cids: Vec<String> = roots.iter().map(|root| root.cid.clone()).collect();
        let name = args.store.pin_name.as_deref();
        cluster_pins = cluster::pins::add(node.client(), &cids, &args.store.copies, name).await?;
    }
    for (cid, owner) in &streamed {
        upload::end_lease(node.client(), owner, context).await;
        if options.pin {
            context.note(&format!(
                "note: this node has no space for {cid}, so only the cluster pins it"
            ));
        }
    }
    for warning in &warnings {
        context.note(&format!("warning: {}", printable(warning)));
    }

    write_metadata(node.client(), &roots, &args.store).await?;
    if !cluster_pins.is_empty() && !args.store.no_wait {
        cluster::pins::wait_for_copies(node.client(), context, &cluster_pins, time::now()).await?;
    }
    node.close().await;

    if !errors.all_failed() && !args.print.silent {
        for root in &mut roots {
            context.rebase(&mut root.cid)?;
        }
        let roots: Vec<_> = roots.into_iter().map(Root::from).collect();
        let pinned = options.pin && !options.only_hash && streamed.is_empty();
        let output = AddOutput {
            last: roots.last().cloned(),
            pinned,
            roots,
        };
        context.show(&output, || output.text(&args.print))?;
    }

    errors.end()
}

/// Writes `--tag` and `--title`, if either was given, to the metadata record of each root.
async fn write_metadata(
    client: &Client,
    roots: &[Added],
    store: &StoreOptions,
) -> Result<(), Failure> {
    let has_metadata = !store.tags.is_empty() || store.title.is_some();
    if !has_metadata || roots.is_empty() {
        return Ok(());
    }

    let record = |root: &Added| {
        let mut record = MetaRecord::default();
        record.cid = root.cid.clone();
        record.name = Some(root.name.clone()).filter(|name| !name.is_empty());
        record.title = store.title.clone();
        record.size = Some(root.size);
        record.tags = store.tags.iter().cloned().collect();
        record
    };
    meta::extend(client, roots.iter().map(record).collect()).await
}

async fn add(
    client: &Client,
    paths: &[PathBuf],
    options: &AddOptions,
    incremental: Option<&Incremental>,
    progress: impl FnMut(u64),
) -> Result<Uploaded, ClientError> {
    match incremental {
        Some(incremental) => {
            client
                .add_incremental(paths, options, incremental, None, progress)
                .await
        }
        None => Ok(client.add_form(paths, options, progress).await?.into()),
    }
}

/// The settings for an incremental upload, or `None` if the files are sent in full.
fn incremental(args: &AddArgs, context: &Context) -> Option<Incremental> {
    let store = &args.store;
    // Sending a small file is faster than asking about it.
    let is_implied =
        store.is_for_cluster() && (store.wrap_with_directory || !are_small(&args.paths));
    // A name is for the local pin too, unless there is to be none.
    let needs_local_copy =
        store.pin == Some(true) || store.local_name().is_some() || store.to_files.is_some();

    let request = UploadRequest {
        cluster: store.is_for_cluster() && !needs_local_copy,
        copies: store.copies.copies,
        min_copies: store.copies.min_copies,
        max_copies: store.copies.max_copies,
        ..UploadRequest::default()
    };

    (args.incremental || is_implied).then(|| upload::incremental(context, args.rehash, request))
}

/// Whether all paths are small files. Adding those mostly waits for disk syncs, which concurrent
/// requests share.
fn are_small(paths: &[PathBuf]) -> bool {
    const SMALL_BYTES: u64 = 1 << 20;
    paths.iter().all(|path| {
        path.metadata()
            .is_ok_and(|metadata| metadata.is_file() && metadata.len() <= SMALL_BYTES)
    })
}

/// How many paths are added at once.
fn concurrency(paths: &[PathBuf]) -> usize {
    const CONCURRENT_SMALL: usize = 32;
    // Only one request can read standard input.
    if paths.iter().filter(|path| path.as_os_str() == "-").count() > 1 {
        1
    } else if are_small(paths) {
        CONCURRENT_SMALL
    } else {
        MAX_CONCURRENT
    }
}

impl AddOutput {
    fn text(&self, print: &PrintOptions) -> String {
        let line = |root: &Root| {
            if print.quiet || print.quieter {
                root.cid.clone()
            } else if root.name.is_empty() {
                format!("added {} ({})", root.cid, bytes(root.size))
            } else {
                format!("added {} {} ({})", root.cid, root.name, bytes(root.size))
            }
        };

        let from = if print.quieter {
            self.roots.len().saturating_sub(1)
        } else {
            0
        };
        self.roots[from..]
            .iter()
            .map(line)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// Reads the rules of `--ignore-rules-path` and `--ignore`.
fn ignore_rules(args: &AddArgs) -> Result<IgnoreRules, Failure> {
    const MAX_FILE_BYTES: u64 = 16 << 20;

    let mut lines = Vec::new();
    if let Some(path) = &args.ignore_rules_path {
        let text = File::open(path)
            .and_then(|file| text_file::read_lossy(file, MAX_FILE_BYTES))
            .map_err(|e| Failure::new(format!("{}: {e}", path.display())))?;

        // The CR in `Icon[\r]`, the usual rule for the folder icons of macOS, is no line end.
        lines.extend(text.replace("[\n]", "[\r]").lines().map(str::to_owned));
    }

    let is_garbled =
        |line: &&String| line.contains(char::REPLACEMENT_CHARACTER) && !line.starts_with('#');
    if let Some(line) = lines.iter().find(is_garbled) {
        return Err(Failure::new(format!(
            "the rule `{}` is not UTF-8, so it would match no name that is; save the file as UTF-8",
            printable(line)
        )));
    }
    lines.extend(args.ignore.iter().cloned());

    // Kubo matches only names, and would add what a rule such as `keys/` excludes.
    let lines = lines.iter().map(String::as_str);
    match IgnoreRules::parse(lines.clone()) {
        (of_names, unmatched) if unmatched.is_empty() => Ok(of_names),
        _ => IgnoreRules::default()
            .with_paths(lines)
            .map_err(|reason| Failure::new(printable(&format!("invalid ignore rule: {reason}")))),
    }
}

fn options(args: &AddArgs) -> Result<AddOptions, Failure> {
    let walk = WalkOptions {
        recursive: args.recursive,
        hidden: args.hidden,
        rules: ignore_rules(args)?,
        dereference: args.dereference_symlinks,
        ..WalkOptions::default()
    };

    let store = &args.store;
    let cids = &args.cids;
    Ok(AddOptions {
        walk,
        dereference_args: args.dereference_args,
        stdin_name: args.stdin_name.clone(),
        empty_dirs: args.empty_dirs.unwrap_or(true),
        pin: store.pins_locally(),
        pin_name: store.local_name().cloned(),
        to_files: store.to_files.clone(),
        only_hash: store.only_hash,
        wrap: store.wrap_with_directory,
        profile: cids.profile.clone(),
        cid_version: cids.cid_version,
        hash: cids.hash.clone(),
        raw_leaves: cids.raw_leaves,
        chunker: cids.chunker.clone(),
        trickle: cids.trickle,
        max_file_links: cids.max_file_links,
        max_directory_links: cids.max_directory_links,
        max_hamt_fanout: cids.max_hamt_fanout,
        inline: cids.inline,
        inline_limit: cids.inline_limit,
        preserve_mode: store.preserve_mode,
        preserve_mtime: store.preserve_mtime,
        mode: store.mode,
        mtime: store
            .mtime
            .map(|seconds| (seconds, store.mtime_nsecs.unwrap_or(0))),
    })
}
