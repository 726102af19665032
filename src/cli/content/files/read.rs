//! The commands that read the files tree.

use clap::Args;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::OrderBy;
use ipfs_kit_server::http::model::files::{LsEntry, MODE_DIR, MODE_SYMLINK};

use crate::cli::{Context, Failure, Need, json_help, output, reach};

/// The type code of a directory in Kubo's reply to `files/ls`.
const TYPE_DIRECTORY: u8 = 1;

/// Lists a directory.
#[derive(Args, Debug)]
#[command(after_help = json_help::<LsOutput>("Examples:
  ipfs-kit files ls                   the root
  ipfs-kit files ls -l /photos        with CIDs and sizes"))]
pub(super) struct LsArgs {
    /// The directory
    #[arg(default_value = "/", value_name = "PATH")]
    path: String,
    /// Show CIDs and sizes too
    #[arg(short, long)]
    long: bool,
    /// Keep the directory's own order instead of sorting by name
    #[arg(short = 'U')]
    unsorted: bool,
}

#[derive(Serialize, JsonSchema)]
struct LsOutput {
    entries: Vec<Entry>,
}

#[derive(Serialize, JsonSchema)]
struct Entry {
    /// Name of the entry
    name: String,
    /// `file` or `directory`; null without `-l`
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    /// Size of a file in bytes; null without `-l`
    size: Option<u64>,
    /// CID of the entry; null without `-l`
    cid: Option<String>,
    #[serde(skip)]
    is_directory: bool,
}

pub(super) async fn ls(args: LsArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Read).await?;
    let mut entries = node.client().files_ls(&args.path, args.long).await?;
    node.close().await;

    if !args.unsorted {
        entries.order_by(|a, b| a.name.cmp(&b.name));
    }
    let entry = |entry: LsEntry| {
        let is_directory = entry.kind == TYPE_DIRECTORY;
        let kind = if is_directory { "directory" } else { "file" };
        Entry {
            name: entry.name,
            kind: args.long.then_some(kind),
            size: args.long.then_some(entry.size),
            cid: args.long.then_some(entry.hash),
            is_directory,
        }
    };

    let output = LsOutput {
        entries: entries.into_iter().map(entry).collect(),
    };
    context.show(&output, || output.entries.iter().map(Entry::text).collect())
}

impl Entry {
    fn text(&self) -> String {
        let slash = if self.is_directory { "/" } else { "" };
        match (&self.cid, self.size) {
            (Some(cid), Some(size)) => format!("{}{slash}\t{cid}\t{size}\n", self.name),
            _ => format!("{}\n", self.name),
        }
    }
}

const DEFAULT_TEMPLATE: &str = "<hash>
Size: <size>
CumulativeSize: <cumulsize>
ChildBlocks: <childs>
Type: <type>
Mode: <mode> (<mode-octal>)
Mtime: <mtime>";

/// Shows a file or directory of the tree, or of other content (`/ipfs/CID…`).
#[derive(Args, Debug)]
#[command(after_help = json_help::<StatOutput>(
    "Placeholders in a template: <hash> <size> <cumulsize> <childs> <type> <mode> <mode-octal> \
<mtime> <mtime-secs> <mtime-nsecs>

Examples:
  ipfs-kit files stat /
  ipfs-kit files stat --hash /photos
  ipfs-kit files stat --with-local /ipfs/CID          how much of it is in the repo
  ipfs-kit files stat --template '<type> <size>' /a"))]
pub(super) struct StatArgs {
    /// The file or directory
    #[arg(value_name = "PATH")]
    path: String,
    /// Print only the CID
    #[arg(long, conflicts_with_all = ["size", "template"])]
    hash: bool,
    /// Print only the size of the whole DAG
    #[arg(long, conflicts_with = "template")]
    size: bool,
    /// Also show how much of the DAG is in the repo
    #[arg(long)]
    with_local: bool,
    /// Print this text with its placeholders replaced
    #[arg(long, value_name = "TEXT")]
    template: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct StatOutput {
    /// CID of the file or directory
    cid: String,
    /// Size of a file in bytes
    size: u64,
    /// Size of the whole DAG in bytes
    cumulative_size: u64,
    /// Number of links in the root block
    blocks: u64,
    /// `file` or `directory`
    #[serde(rename = "type")]
    kind: String,
    /// Permission bits in octal digits; null when they were not recorded
    mode: Option<String>,
    /// Modification time in seconds since 1970; null when it was not recorded
    mtime: Option<i64>,
    /// Nanoseconds of the modification time
    mtime_nsecs: Option<u32>,
    /// Whether the whole DAG is in the repo; null without `--with-local`
    local: Option<bool>,
    /// Bytes of the DAG that are in the repo; null without `--with-local`
    size_local: Option<u64>,
    /// Permission and type bits in Go's form.
    #[serde(skip)]
    go_mode: Option<u32>,
}

pub(super) async fn stat(args: StatArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Read).await?;
    let stat = node
        .client()
        .files_stat(&args.path, args.with_local)
        .await?;
    node.close().await;

    let mode = u32::from_str_radix(&stat.mode, 8).ok();
    let output = StatOutput {
        cid: stat.hash,
        size: stat.size,
        cumulative_size: stat.cumulative_size,
        blocks: stat.blocks,
        kind: stat.kind,
        mode: mode.map(octal),
        mtime: (stat.mtime != 0).then_some(stat.mtime),
        mtime_nsecs: (stat.mtime != 0).then_some(stat.mtime_nsecs),
        local: stat.with_locality.then_some(stat.local),
        size_local: stat.with_locality.then_some(stat.size_local),
        go_mode: mode,
    };

    let template = if args.hash {
        "<hash>"
    } else if args.size {
        "<cumulsize>"
    } else {
        args.template.as_deref().unwrap_or(DEFAULT_TEMPLATE)
    };
    context.show(&output, || output.text(template))
}

impl StatOutput {
    fn text(&self, template: &str) -> String {
        let unset = || "not set".to_owned();
        let mtime = self.mtime.filter(|mtime| *mtime > 0);
        let nsecs = self.mtime_nsecs.filter(|_| mtime.is_some());
        let placeholders = [
            ("<hash>", self.cid.clone()),
            ("<size>", self.size.to_string()),
            ("<cumulsize>", self.cumulative_size.to_string()),
            ("<childs>", self.blocks.to_string()),
            ("<type>", self.kind.clone()),
            ("<mode>", self.go_mode.map_or_else(unset, mode_letters)),
            ("<mode-octal>", self.mode.clone().unwrap_or_else(unset)),
            ("<mtime>", mtime.map_or_else(unset, format_time)),
            (
                "<mtime-secs>",
                mtime.map_or_else(unset, |secs| secs.to_string()),
            ),
            (
                "<mtime-nsecs>",
                nsecs.map_or_else(unset, |nsecs| nsecs.to_string()),
            ),
        ];

        let mut out = template.to_owned();
        for (placeholder, value) in &placeholders {
            out = out.replace(placeholder, value);
        }

        if let Some(local) = self.size_local {
            let percent = 100.0 * local as f64 / self.cumulative_size.max(1) as f64;
            out.push_str(&format!(
                "\nLocal: {} of {} ({percent:.2}%)",
                format_si_size(local),
                format_si_size(self.cumulative_size)
            ));
        }
        out
    }
}

fn octal(mode: u32) -> String {
    format!("0{:o}", mode & 0o777)
}

/// A mode as `ls -l` shows it.
pub(in crate::cli) fn mode_letters(mode: u32) -> String {
    let first = match mode {
        mode if mode & MODE_DIR != 0 => 'd',
        mode if mode & MODE_SYMLINK != 0 => 'l',
        _ => '-',
    };
    let bits = "rwxrwxrwx"
        .chars()
        .enumerate()
        .map(|(at, c)| if mode & (0o400 >> at) != 0 { c } else { '-' });
    std::iter::once(first).chain(bits).collect()
}

/// Seconds since 1970 as `2 Jan 2006, 15:04:05 UTC`.
fn format_time(seconds: i64) -> String {
    let at = Timestamp::from_second(seconds).unwrap_or(if seconds < 0 {
        Timestamp::MIN
    } else {
        Timestamp::MAX
    });
    at.strftime("%-d %b %-Y, %H:%M:%S UTC").to_string()
}

/// A number of bytes in powers of 1000, as Kubo shows it.
fn format_si_size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }

    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1000.0 && unit + 1 < UNITS.len() {
        value /= 1000.0;
        unit += 1;
    }

    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if value < 10.0 {
        format!("{value:.1} {}", UNITS[unit])
    } else {
        format!("{value:.0} {}", UNITS[unit])
    }
}

/// Writes a file's bytes to standard output, regardless of --format.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  ipfs-kit files read /notes.txt
  ipfs-kit files read --offset 100 --count 20 /data.bin")]
pub(super) struct ReadArgs {
    /// The file
    #[arg(value_name = "PATH")]
    path: String,
    /// Number of bytes to skip
    #[arg(short, long, default_value_t = 0)]
    offset: u64,
    /// Maximum number of bytes to write
    #[arg(short = 'n', long)]
    count: Option<u64>,
}

pub(super) async fn read(args: ReadArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Read).await?;
    let mut reply = node
        .client()
        .files_read(&args.path, args.offset, args.count)
        .await?;
    output::copy(&mut reply, |_| ()).await?;
    node.close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_modes_and_sizes_look_as_kubo_shows_them() {
        for (seconds, shown) in [
            (0, "1 Jan 1970, 00:00:00 UTC"),
            (1_630_937_926, "6 Sep 2021, 14:18:46 UTC"),
            (1_709_210_096, "29 Feb 2024, 12:34:56 UTC"),
            (4_102_444_799, "31 Dec 2099, 23:59:59 UTC"),
        ] {
            assert_eq!(format_time(seconds), shown);
        }

        assert_eq!(mode_letters(MODE_DIR | 0o755), "drwxr-xr-x");
        assert_eq!(mode_letters(MODE_SYMLINK | 0o777), "lrwxrwxrwx");
        assert_eq!(
            (mode_letters(0o604), octal(0o604)),
            ("-rw----r--".into(), "0604".into())
        );

        for (bytes, shown) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (1000, "1.0 kB"),
            (82_854, "83 kB"),
            (1 << 30, "1.1 GB"),
        ] {
            assert_eq!(format_si_size(bytes), shown);
        }
    }
}
