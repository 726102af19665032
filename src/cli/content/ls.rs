//! `ls`: lists folders.

use clap::{ArgAction, Args};
use futures::{FutureExt, StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::Tasks;
use ipfs_kit_client::{ClientError, Listing as Entries};
use ipfs_kit_server::http::model::{
    LsLink,
    files::{MODE_DIR, MODE_SYMLINK},
};

use super::{files::mode_letters, pin::paths_or_stdin};
use crate::cli::{Context, Failure, Item, Listing, Need, json_help, reach, several::Errors};

/// Number of folders requested concurrently: each may take round trips to a peer.
const CONCURRENT_LISTINGS: usize = 16;

/// Lists the entries of folders, or the parts of large files.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Listing<Entry>>(
    "Prints CID, size (- for a folder) and name, in the folder's own order: by name, unless it is \
sharded.

Examples:
  ipfs-kit ls CID
  ipfs-kit ls CID CID2             several folders
  ipfs-kit ls -l CID               with modes and times, where they were recorded
  ipfs-kit ls --quiet CID          only CIDs
  ipfs-kit ls --resolve-type=false --size=false CID     faster: does not read the entries"))]
pub(crate) struct LsArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Show modes and modification times too
    #[arg(short, long)]
    pub long: bool,
    /// Print a line with the names of the columns
    #[arg(long)]
    pub headers: bool,
    /// Show sizes too
    #[arg(long, default_value_t = true)]
    #[arg(default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    #[arg(action = ArgAction::Set, value_name = "BOOL")]
    pub size: bool,
    /// Read the entries themselves to find their types
    #[arg(long, default_value_t = true)]
    #[arg(default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    #[arg(action = ArgAction::Set, value_name = "BOOL")]
    pub resolve_type: bool,
    /// Accepted without effect: entries are always printed as they are found
    #[arg(short, long)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub stream: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct Entry {
    /// Path as it was given
    path: String,
    /// Name of the entry; empty for a part of a file
    name: String,
    /// `file`, `directory`, `symlink` or `unknown`
    #[serde(rename = "type")]
    #[schemars(with = "String")]
    kind: EntryKind,
    /// Size of a file's content in bytes; null for a directory
    size: Option<u64>,
    /// CID of the entry
    cid: String,
    /// Target of a symbolic link
    target: Option<String>,
    /// Permission bits in octal digits; null when they were not recorded
    mode: Option<String>,
    /// Modification time (RFC 3339); null when it was not recorded
    mtime: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum EntryKind {
    Directory,
    File,
    Symlink,
    Unknown,
}

impl EntryKind {
    /// Decodes the UnixFS type code in Kubo's reply to `ls`.
    fn of(link: &LsLink) -> Self {
        match link.kind {
            1 => EntryKind::Directory,
            2 => EntryKind::File,
            4 => EntryKind::Symlink,
            _ => EntryKind::Unknown,
        }
    }
}

impl Item for Entry {
    const LIST: &'static str = "entries";
}

pub(crate) async fn run(args: LsArgs, context: &Context) -> Result<(), Failure> {
    let paths = paths_or_stdin(args.paths.clone())?;
    let node = reach::node(context, Need::Read).await?;
    let client = node.client();
    let mut errors = Errors::new(paths.len());
    let mut printer = Printer {
        listing: Listing::new(context),
        args: &args,
        quiet: context.common.quiet,
    };
    let resolve_entries = args.size || args.resolve_type;

    // Each request runs in its own task: it could time out if it were not polled while another
    // reply is printed.
    let tasks = Tasks::new();
    let request = |path: String| {
        let client = client.clone();
        let (reply, replied) = oneshot::channel();
        let task = tasks.spawn("ls", async move {
            drop(reply.send(client.ls(&[path], resolve_entries).await))
        });
        let task = AbortOnDropHandle::new(task);
        replied.inspect(move |_| drop(task))
    };
    let mut replies = stream::iter(paths.clone())
        .map(request)
        .buffered(CONCURRENT_LISTINGS);

    for (number, path) in paths.iter().enumerate() {
        let reply = replies.next().await.and_then(Result::ok);
        let reply = reply.ok_or_else(|| Failure::new(format!("failed to list {path}")))?;
        let listed = match reply {
            Ok(entries) => {
                printer.begin(path, number, paths.len());
                printer.entries(path, entries).await?
            }
            Err(error) => Err(error),
        };
        if let Err(error) = listed {
            errors.add(path, error);
        }
    }
    drop(replies);
    node.close().await;

    if !errors.all_failed() {
        printer.listing.end()?;
    }
    errors.end()
}

struct Printer<'a> {
    listing: Listing<Entry>,
    args: &'a LsArgs,
    quiet: bool,
}

impl Printer<'_> {
    /// Prints the path and the column titles before the entries of a folder.
    fn begin(&mut self, path: &str, number: usize, total: usize) {
        if total > 1 && !self.quiet {
            self.listing
                .remark(&format!("{}{path}:\n", if number > 0 { "\n" } else { "" }));
        }

        if self.args.headers {
            let mut columns = vec!["CID"];
            if self.args.size {
                columns.push("Size");
            }
            if self.args.long {
                columns.extend(["Mode", "Modified"]);
            }
            columns.push("Name");
            self.listing.remark(&format!("{}\n", columns.join("\t")));
        }
    }

    /// Prints the entries of one folder. The outer error (writing to standard output) ends the
    /// command; the inner one (reading the folder) ends only this folder.
    async fn entries(
        &mut self,
        path: &str,
        mut entries: Entries,
    ) -> Result<Result<(), ClientError>, Failure> {
        loop {
            let link = match entries.next().await {
                Ok(Some((_, link))) => link,
                Ok(None) => return Ok(Ok(())),
                Err(error) => return Ok(Err(error)),
            };

            let entry = Entry::new(path, link);
            self.listing.item(&entry, || {
                if self.quiet {
                    entry.cid.clone()
                } else {
                    entry.text(self.args)
                }
            })?;
        }
    }
}

impl Entry {
    fn new(path: &str, link: LsLink) -> Self {
        let kind = EntryKind::of(&link);
        Entry {
            path: path.to_owned(),
            kind,
            size: (kind != EntryKind::Directory).then_some(link.size),
            mode: (link.mode != 0).then(|| format!("{:04o}", link.mode & 0o7777)),
            mtime: link.mtime().map(|_| link.mod_time),
            name: link.name,
            cid: link.hash,
            target: Some(link.target).filter(|target| !target.is_empty()),
        }
    }

    fn text(&self, args: &LsArgs) -> String {
        let mut out = self.cid.clone();
        if args.size {
            let size = self
                .size
                .map_or_else(|| "-".to_owned(), |size| size.to_string());
            out.push_str(&format!("\t{size}"));
        }
        if args.long {
            let mode = self
                .mode
                .as_ref()
                .map_or_else(|| "-".to_owned(), |mode| format_mode(mode, self.kind));
            out.push_str(&format!(
                "\t{mode}\t{}",
                self.mtime.as_deref().unwrap_or("-")
            ));
        }

        out.push('\t');
        for c in self.name.chars() {
            if c.is_control() {
                out.extend(c.escape_default());
            } else {
                out.push(c);
            }
        }
        if self.kind == EntryKind::Directory {
            out.push('/');
        }
        out
    }
}

/// A mode as `ls -l` shows it.
fn format_mode(octal: &str, kind: EntryKind) -> String {
    let permissions = u32::from_str_radix(octal, 8).unwrap_or(0);
    let type_bits = match kind {
        EntryKind::Directory => MODE_DIR,
        EntryKind::Symlink => MODE_SYMLINK,
        EntryKind::File | EntryKind::Unknown => 0,
    };
    mode_letters(permissions | type_bits)
}
