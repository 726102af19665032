//! `ls`: lists folders.

use clap::{ArgAction, Args};
use futures::{FutureExt, StreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::{files::mode_letters, pin::paths_or_stdin};
use crate::{
    base::Tasks,
    cli::{Context, Failure, Item, Listing, Need, json_help, reach, several::Errors},
    http::{
        client::{ClientError, Listing as Entries},
        model::LsLink,
    },
};

/// Folders that are requested at once: each may take round trips to a peer.
const CONCURRENT_LISTINGS: usize = 16;

/// Lists the entries of folders, or the parts of large files.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Listing<Entry>>(
    "Prints CID, size (- for a folder) and name, in the folder's own order: by name, unless it is sharded.

Examples:
  ipfs-kit ls CID
  ipfs-kit ls CID CID2             several folders
  ipfs-kit ls -l CID               with modes and times, where they were recorded
  ipfs-kit ls --quiet CID          CIDs alone
  ipfs-kit ls --resolve-type=false --size=false CID     at once, without looking at the entries themselves"))]
pub struct LsArgs {
    /// CIDs, or paths below them [default: the lines of standard input]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Show modes and modification times too
    #[arg(short, long)]
    pub long: bool,
    /// Print a line with the names of the columns
    #[arg(long)]
    pub headers: bool,
    /// Show sizes too
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    #[arg(action = ArgAction::Set, value_name = "BOOL")]
    pub size: bool,
    /// Read the entries themselves to find their types
    #[arg(long, default_value_t = true, default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    #[arg(action = ArgAction::Set, value_name = "BOOL")]
    pub resolve_type: bool,
    /// Accepted without effect: entries are always printed as they are found
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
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
    kind: &'static str,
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

impl Item for Entry {
    const LIST: &'static str = "entries";
}

pub async fn run(args: LsArgs, context: &Context) -> Result<(), Failure> {
    let paths = paths_or_stdin(args.paths.clone())?;
    let node = reach::node(context, Need::Repo).await?;
    let client = node.client();
    let mut errors = Errors::new(paths.len());
    let mut out = Out {
        listing: Listing::new(context),
        args: &args,
        quiet: context.common.quiet,
    };
    let look = args.size || args.resolve_type;
    // In tasks of their own: a request that is not polled while another reply is printed could time
    // out.
    let tasks = Tasks::new();
    let request = |path: String| {
        let client = client.clone();
        let (reply, replied) = oneshot::channel();
        let task = tasks.spawn("ls", async move {
            drop(reply.send(client.ls(&[path], look).await))
        });
        let task = AbortOnDropHandle::new(task);
        replied.inspect(move |_| drop(task))
    };
    let mut replies = stream::iter(paths.clone())
        .map(request)
        .buffered(CONCURRENT_LISTINGS);
    for (number, path) in paths.iter().enumerate() {
        let reply = replies.next().await.and_then(Result::ok);
        let listed = match reply
            .ok_or_else(|| Failure::new(format!("the request for {path} has failed")))?
        {
            Ok(entries) => {
                out.begin(path, number, paths.len());
                out.entries(path, entries).await?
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
        out.listing.end()?;
    }
    errors.end()
}

struct Out<'a> {
    listing: Listing<Entry>,
    args: &'a LsArgs,
    quiet: bool,
}

impl Out<'_> {
    /// Prints the path and the column titles before the entries of a folder.
    fn begin(&mut self, path: &str, number: usize, all: usize) {
        if all > 1 && !self.quiet {
            self.listing
                .remark(&format!("{}{path}:\n", if number > 0 { "\n" } else { "" }));
        }
        if self.args.headers {
            let mut columns = vec!["CID"];
            columns.extend(self.args.size.then_some("Size"));
            columns.extend(
                self.args
                    .long
                    .then_some(["Mode", "Modified"])
                    .into_iter()
                    .flatten(),
            );
            columns.push("Name");
            self.listing.remark(&format!("{}\n", columns.join("\t")));
        }
    }

    /// Prints the entries. An error of standard output ends the command, an error of the folder
    /// only this list.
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
        let kind = match link.kind {
            1 => "directory",
            2 => "file",
            4 => "symlink",
            _ => "unknown",
        };
        Entry {
            path: path.to_owned(),
            kind,
            size: (link.kind != 1).then_some(link.size),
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
                .map_or_else(|| "-".to_owned(), |mode| shown_mode(mode, self.kind));
            out.push_str(&format!(
                "\t{mode}\t{}",
                self.mtime.as_deref().unwrap_or("-")
            ));
        }
        out.push('\t');
        out.extend(self.name.chars().flat_map(|c| {
            if c.is_control() {
                c.escape_default().collect()
            } else {
                vec![c]
            }
        }));
        if self.kind == "directory" {
            out.push('/');
        }
        out
    }
}

/// A mode as `ls -l` shows it.
fn shown_mode(octal: &str, kind: &str) -> String {
    use crate::http::model::files::{MODE_DIR, MODE_SYMLINK};
    let bits = u32::from_str_radix(octal, 8).unwrap_or(0);
    mode_letters(
        bits | match kind {
            "directory" => MODE_DIR,
            "symlink" => MODE_SYMLINK,
            _ => 0,
        },
    )
}
