//! `dataset push` and `model push`.

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;

use ipfs_kit_base::dag::Chunking;
use ipfs_kit_client::{
    Client,
    pull::{compare::chunks, record::Record},
    push::{Pending, PushFiles},
    routes,
    survey::{Survey, ignored_note},
};
use ipfs_kit_datasets::{Collection, Draft, Version, check_alias, check_name};
use ipfs_kit_ipfs::content::local::ListedFile;
use ipfs_kit_jobs::name_some;
use ipfs_kit_member::catalog::Owner;

use super::{
    import::{self, SourceArgs},
    registry::warn,
    resolve::check_path,
};
use crate::cli::{
    Context, Failure, json_help,
    node::daemon::Stop,
    output::{
        printable::printable,
        progress::{Progress, ProgressArg},
    },
    reach,
};

/// How often the copies of a waiting push are counted.
const COPIES_INTERVAL: Duration = Duration::from_millis(500);
/// A smaller file costs too little for advice about its chunks.
const LARGE_FILE_BYTES: u64 = 16 << 20;

#[derive(Args, Debug)]
#[command(after_help = json_help::<Version>("Symbolic links are followed. Unchanged files are \
neither read nor stored again. A folder that lacks the changes of a later version is refused.

Examples:
  ipfs-kit dataset push pets photos -m 'with the summer pictures'
  ipfs-kit model push classifier project --from dataset:pets --metric accuracy=0.93"))]
pub(super) struct PushArgs {
    /// A name such as iris or acme/resnet-50
    #[arg(value_parser = check_name)]
    name: String,
    /// A folder, a file, a CID, hf://ORG/REPO@REVISION or s3://BUCKET/PREFIX
    #[arg(value_name = "PATH|CID")]
    path: PathBuf,
    /// A description of the changes
    #[arg(short, long)]
    message: Option<String>,
    /// A metric, such as accuracy=0.93; may be repeated
    #[arg(long, value_name = "NAME=NUMBER", value_parser = metric)]
    metric: Vec<(String, f64)>,
    /// A parameter used to produce the version; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    param: Vec<(String, String)>,
    /// A source of the version: dataset:NAME, model:NAME@3 or a CID; may be repeated
    #[arg(long, value_name = "SOURCE")]
    from: Vec<String>,
    /// An alias to point to the new version; may be repeated
    #[arg(long, value_parser = check_alias)]
    alias: Vec<String>,
    #[command(flatten)]
    files: FileChoice,
    /// How files are cut, from now on for this name. With buzhash, an insertion costs little
    #[arg(long, value_parser = chunker)]
    chunker: Option<String>,
    /// Keep this many copies in the cluster, 1 to 16, also of this name's later versions
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    copies: Option<u8>,
    /// Push even if that undoes versions or drops files which the folder has not pulled
    #[arg(long)]
    force: bool,
    /// Read all files, even those that seem unchanged since the last push
    #[arg(long)]
    rehash: bool,
    /// Return before the cluster has copies of the files
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    progress: ProgressArg,
}

/// Which files a push takes.
#[derive(Args, Debug)]
pub(super) struct FileChoice {
    /// Include files whose names begin with a dot; Zarr metadata is always included
    #[arg(short = 'H', long)]
    pub hidden: bool,
    /// Leave out what this rule names, as in .gitignore; may be repeated. Every .ipfsignore in
    /// the folder applies too
    #[arg(long, value_name = "RULE")]
    pub ignore: Vec<String>,
}

impl FileChoice {
    pub(super) async fn survey(&self, root: &Path) -> Result<Survey, Failure> {
        Survey::for_push(root, self.hidden, &self.ignore)
            .await
            .map_err(|error| Failure::new(printable(&error.to_string())))
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .ok_or("expected NAME=VALUE")?;
    Ok((name.into(), value.into()))
}

fn metric(text: &str) -> Result<(String, f64), &'static str> {
    let (name, value) = pair(text)?;
    match value.parse::<f64>() {
        Ok(number) if number.is_finite() => Ok((name, number)),
        _ => Err("expected a number such as 0.93"),
    }
}

fn chunker(text: &str) -> Result<String, String> {
    let chunking = Chunking::parse(text).map_err(|error| error.to_string())?;
    Ok(chunking.to_string())
}

pub(super) async fn run(
    kind: Collection,
    args: PushArgs,
    client: &Client,
    context: &Context,
) -> Result<Version, Failure> {
    let client = client
        .clone()
        .with_timeout(context.timeout_or(None))
        .without_cid_base();
    let mut draft = Draft {
        name: args.name.clone(),
        message: args.message.clone(),
        metrics: args.metric.iter().cloned().collect(),
        params: args.param.iter().cloned().collect(),
        sources: args.from.clone(),
        aliases: args.alias.iter().cloned().collect(),
        chunker: args.chunker.clone(),
        copies: args.copies,
        ..Draft::default()
    };

    let remote = args.path.to_str().filter(|_| !args.path.exists());
    if !remote.is_some_and(import::is_source) {
        args.source.check_unused()?;
    }

    let progress = Progress::new(context, args.progress, "added", 1);
    let mut pending = match remote {
        Some(url) if import::is_source(url) => {
            let import = import::Import {
                client: &client,
                context,
                progress: &progress,
                files: &args.files,
                source: &args.source,
            };
            Box::pin(import.run(kind, url, &mut draft)).await?
        }
        Some(stored) if check_path(stored).is_ok() => Pending::already_stored(stored.to_owned()),
        _ => upload(kind, &args, &draft, &client, &progress, context).await?,
    };
    let files = pending.take_files();
    let is_unchecked = pending.is_unchecked;
    let based_on = pending.based_on.clone();
    let modes = pending.modes.clone();

    let mut stop = Stop::listen()?;
    let version = tokio::select! {
        version = client.commit_version(kind, pending, draft, args.no_wait) => version?,
        never = show_copies(&client, kind, &args.name, &progress) => never,
        () = stop.wait() => {
            return Err(Failure::new(format!(
                "stopped while the cluster was copying the files. No version was made, unless \
                 `ipfs-kit {kind} log {}` shows one of this moment",
                args.name
            )));
        }
    };
    drop(progress);
    warn(context, &version.warnings);
    if is_unchecked && version.version > 1 {
        context.note(&format!(
            "note: no pull or push of {} is recorded for this folder, so it was not checked for \
             changes that others have made to its files. `ipfs-kit {kind} diff` compares versions",
            args.name
        ));
    }

    if let Some(files) = files.filter(|_| based_on.as_ref() != Some(&version.id)) {
        if version.chunker.is_none() {
            advise_chunker(&client, &args.path, &files, context).await;
        }

        // Without this record, the next update or status lists the version and reads the files.
        if let Err(error) = Record::save_pushed(&args.path, &version, files, &modes) {
            info!(%error, "failed to record the pushed files");
        }
    }
    Ok(version)
}

async fn upload(
    kind: Collection,
    args: &PushArgs,
    draft: &Draft,
    client: &Client,
    progress: &Progress,
    context: &Context,
) -> Result<Pending, Failure> {
    let is_stdin = args.path.as_os_str() == "-";
    let survey = if is_stdin {
        None
    } else {
        Some(args.files.survey(&args.path).await?)
    };

    if let Some(survey) = &survey {
        if let Some(note) = ignored_note(&survey.ignored) {
            context.note(&note);
        }
        progress.expect(survey.scan.bytes());
    }

    let files = PushFiles {
        path: args.path.clone(),
        survey,
        rehash: args.rehash,
        force: args.force,
        cache_folder: None,
        is_local: reach::named_api(context).is_none(),
    };
    let uploading = client.upload_version(kind, draft, files, progress.of(0));
    Ok(uploading.await?)
}

/// Shows the copies of a push that waits for them. Until its commit, its pin expires soon.
async fn show_copies<T>(client: &Client, kind: Collection, name: &str, progress: &Progress) -> T {
    let owner = Owner::Versions(format!("{kind}:{name}")).to_string();
    let query = [("owner", owner.as_str()), ("expires_within", "5m")];

    while progress.shown() {
        tokio::time::sleep(COPIES_INTERVAL).await;
        let page = client.call(routes::CLUSTER_PINS, &query);
        let pins = page.await.ok().and_then(|page| page.pins);
        let newest = pins
            .into_iter()
            .flatten()
            .max_by_key(|pin| pin.entry.created_ms);
        if let Some(pin) = newest
            && let (Some(complete), Some(target)) = (pin.complete, pin.target)
        {
            progress.copies(complete, target);
        }
    }
    std::future::pending().await
}

/// Recommends buzhash if the largest file whose size has changed shares few chunks with its
/// predecessor. A file that keeps its size, as weights do, gains nothing by it.
async fn advise_chunker(client: &Client, folder: &Path, files: &[ListedFile], context: &Context) {
    let large = Vec::from_iter(
        files
            .iter()
            .filter(|file| file.stamp.size >= LARGE_FILE_BYTES),
    );
    if large.is_empty() {
        return;
    }

    let before = Record::load(folder)
        .map(|record| record.items)
        .unwrap_or_default();
    let resized = large.into_iter().filter_map(|file| {
        let old = before.get(&file.path[..])?;
        (old.is_file() && old.node.size != file.stamp.size).then_some((file, old))
    });
    let Some((file, old)) = resized.max_by_key(|(file, _)| file.stamp.size) else {
        return;
    };

    let client = client.clone().offline();
    let (Ok(old_chunks), Ok(new_chunks)) = (
        chunks(&client, &old.node.cid).await,
        chunks(&client, &file.cid.to_string()).await,
    ) else {
        return;
    };

    let known: HashSet<&str> = old_chunks.iter().map(|chunk| chunk.cid.as_str()).collect();
    let shared = new_chunks
        .iter()
        .filter(|chunk| known.contains(chunk.cid.as_str()));
    if shared.count() < old_chunks.len().min(new_chunks.len()) / 2 {
        context.note(&format!(
            "note: most of {} was stored anew. If only a part of it changes, push with \
             `--chunker buzhash` once; later versions then store little more than their changes",
            name_some(&[&file.path])
        ));
    }
}
