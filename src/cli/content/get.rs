//! `get`: writes files and folders to disk.

use std::{
    collections::HashSet,
    fs,
    io::{self, Write},
    path::PathBuf,
};

use clap::Args;
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::units::plural;
use ipfs_kit_client::{Archive, Client, ClientError};
use ipfs_kit_ipfs::names::ContentPath;

use super::pin::paths_or_stdin;
use crate::cli::{
    Context, Failure, Need, json_help,
    node::daemon::Stop,
    output::{
        self, bytes,
        part_file::{PartFile, SHARED},
        progress::{Progress, ProgressArg, expected},
    },
    reach,
    several::{Errors, MAX_CONCURRENT, Parallel},
};

const DEFAULT_GZIP_LEVEL: u32 = 6;

/// Writes files and folders to disk, never outside the output path; fetches missing blocks.
#[derive(Args, Debug)]
#[command(after_help = json_help::<GetOutput>(
    "Files and new folders appear under their names only when they are complete. Existing files are
replaced.

Examples:
  ipfs-kit get CID                           into ./CID
  ipfs-kit get CID -o photos                 under another name
  ipfs-kit get CID/notes.txt                 one file of a folder, into ./notes.txt
  ipfs-kit get CID CID2 --output-dir all     several, each under its own name in one folder
  ipfs-kit get -a CID -o photos.tar          as one tar archive
  ipfs-kit get -a -C CID                     compressed, into ./CID.tar.gz
  ipfs-kit get -C -l 9 CID/notes.txt         a single file, into ./notes.txt.gz"))]
pub(crate) struct GetArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Output path; for several CIDs, the folder for all of them [default: the last part of
    /// CID/PATH]
    #[arg(short, long, value_name = "PATH")]
    pub output: Option<PathBuf>,
    /// Folder to write into; created if it is missing
    #[arg(long, value_name = "DIR", conflicts_with = "output")]
    pub output_dir: Option<PathBuf>,
    /// Write one tar archive instead of the files
    #[arg(short, long)]
    pub archive: bool,
    /// Compress the archive, or a single file, with gzip
    #[arg(short = 'C', long)]
    pub compress: bool,
    /// Compression level, 1 to 9
    #[arg(short = 'l', long, value_name = "LEVEL")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=9), requires = "compress")]
    pub compression_level: Option<u32>,
    #[command(flatten)]
    pub progress: ProgressArg,
    #[command(flatten)]
    pub parallel: Parallel,
}

/// A path to fetch, and its output path.
struct Item {
    path: String,
    out: PathBuf,
}

#[derive(Serialize, JsonSchema)]
struct GetOutput {
    #[serde(flatten)]
    #[schemars(required)]
    last: Option<Written>,
    /// One object per path, with the keys above; the top-level keys describe the last path
    items: Vec<Written>,
}

/// A file, folder or archive that was written.
#[derive(Serialize, JsonSchema, Clone)]
struct Written {
    /// CID or path as it was given
    cid: String,
    /// Output path
    path: String,
    /// Total size of the files, or of the archive, in bytes
    size: u64,
    /// Number of files and symbolic links; null for an archive
    files: Option<u64>,
}

pub(crate) async fn run(args: GetArgs, context: &Context) -> Result<(), Failure> {
    let items = items(&args)?;
    let node = reach::node(context, Need::Read).await?;
    let client = node.client();
    let progress = Progress::new(context, args.progress, "written", items.len());

    let mut downloads = stream::iter(items.iter().enumerate())
        .map(|(number, item)| {
            let download = get(client, item, &args, progress.of(number));
            async move { (item, download.await) }
        })
        .buffered(MAX_CONCURRENT);
    let mut written = Vec::new();
    let mut errors = Errors::new(items.len());
    let getting = async {
        while let Some((item, result)) = downloads.next().await {
            progress.item_done(result.is_ok());
            match result {
                Ok(output) => written.push(output),
                Err(error) => errors.add(&item.path, error),
            }
        }
    };

    let paths: Vec<_> = items.iter().map(|item| item.path.clone()).collect();
    let mut stop = Stop::listen()?;
    let is_complete = tokio::select! {
        () = progress.while_counting(getting, expected(client, &paths)) => true,
        () = stop.wait() => false,
    };
    drop(downloads);
    drop(progress);
    if !is_complete {
        return Err(Failure::Stopped);
    }
    node.close().await;

    if !errors.all_failed() {
        let output = GetOutput {
            last: written.last().cloned(),
            items: written,
        };
        context.show(&output, || output.text())?;
    }
    errors.end()
}

impl GetOutput {
    fn text(&self) -> String {
        output::lines(&self.items, |item| {
            let size = bytes(item.size);
            match item.files {
                None => format!("{}: {size}", item.path),
                Some(files) => format!("{}: {}, {size}", item.path, plural(files, "file")),
            }
        })
    }
}

/// The files and folders to write; an error when two have the same path.
fn items(args: &GetArgs) -> Result<Vec<Item>, Failure> {
    let paths = paths_or_stdin(args.paths.clone())?;
    let folder = match (&args.output_dir, &args.output) {
        (Some(folder), _) => Some(folder),
        (None, Some(folder)) if paths.len() > 1 => Some(folder),
        _ => None,
    };
    let is_archive = args.archive || args.compress;

    let mut outputs = HashSet::new();
    let mut items = Vec::new();
    for path in paths {
        let name = ContentPath::file_name(&path);
        let out = match (folder, &args.output) {
            (Some(folder), _) => folder.join(name),
            (None, Some(out)) if is_archive && names_folder(out) => out.join(name),
            (None, Some(out)) => out.clone(),
            (None, None) => PathBuf::from(name),
        };
        let out = if is_archive {
            archive_path(out, args)
        } else {
            out
        };

        if !outputs.insert(out.clone()) {
            let out = out.display();
            return Err(Failure::new(format!(
                "two arguments would both be written to {out}; get them one by one with `-o`"
            )));
        }
        items.push(Item { path, out });
    }

    if let Some(folder) = folder {
        fs::create_dir_all(folder)
            .map_err(|e| Failure::new(format!("{}: {e}", folder.display())))?;
    }
    Ok(items)
}

/// Whether a path ends with `/`, `.` or `..`, to which no extension can be added.
fn names_folder(path: &std::path::Path) -> bool {
    matches!(
        path.as_os_str()
            .as_encoded_bytes()
            .rsplit(|byte| *byte == b'/')
            .next(),
        Some(b"" | b"." | b"..")
    )
}

/// The name of an archive, with the same extensions as in Kubo.
fn archive_path(out: PathBuf, args: &GetArgs) -> PathBuf {
    let mut name = out.into_os_string();
    let ends =
        |name: &std::ffi::OsString, end: &str| name.as_encoded_bytes().ends_with(end.as_bytes());
    if args.archive && !ends(&name, ".tar") && !ends(&name, ".tar.gz") {
        name.push(".tar");
    }
    if args.compress && !ends(&name, ".gz") {
        name.push(".gz");
    }
    name.into()
}

async fn get(
    client: &Client,
    item: &Item,
    args: &GetArgs,
    mut progress: impl FnMut(u64) + Send,
) -> Result<Written, ClientError> {
    let out = item.out.clone();
    let written = |size, files| Written {
        cid: item.path.clone(),
        path: item.out.display().to_string(),
        size,
        files,
    };

    if !args.archive && !args.compress {
        let totals = client.get(&item.path, &out, progress).await?;
        return Ok(written(totals.bytes, Some(totals.files + totals.symlinks)));
    }

    let compression = args
        .compress
        .then(|| args.compression_level.unwrap_or(DEFAULT_GZIP_LEVEL));
    let failed = |e| ClientError::file(&out, &e);
    if out.is_dir() {
        let reason = "a folder with this name exists; choose another path with `-o`";
        return Err(failed(io::Error::new(io::ErrorKind::IsADirectory, reason)));
    }

    let mut reply = client
        .get_archive(
            &item.path,
            Archive {
                tar: args.archive,
                compression,
            },
        )
        .await?;

    let part = PartFile::new(&out, SHARED).map_err(failed)?;
    let mut size = 0;
    while let Some(piece) = reply.next().await? {
        part.file().write_all(&piece).map_err(failed)?;
        size += piece.len() as u64;
        progress(size);
    }
    part.commit(true).map_err(failed)?;
    Ok(written(size, None))
}
