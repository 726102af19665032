//! `name`: publishes and resolves names.

use std::{
    fs::File,
    io::{self, Read},
    path::PathBuf,
    time::Duration,
};

use clap::{ArgAction, Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{ClientError, routes};
use ipfs_kit_ipfs::names::MAX_RECORD_BYTES;
use ipfs_kit_server::http::{
    model::dag::PathReply,
    rpc::name::{Inspection, PublishReply},
};
use ipfs_kit_store::keys::OWN_KEY;

use crate::cli::{Context, Failure, Need, content::pin::path_or_stdin, json_help, output, reach};

/// Publishes and resolves names, which stay the same when their content changes.
#[derive(Args, Debug)]
#[command(
    after_help = "/ipns/NAME works wherever a path does. NAME is the ID of a key, or a domain \
with a DNSLink.

Examples:
  ipfs-kit name publish CID && ipfs-kit name resolve"
)]
pub(crate) struct NameArgs {
    #[command(subcommand)]
    command: NameCommand,
}

#[derive(Subcommand, Debug)]
enum NameCommand {
    /// Point a name to a path; the daemon keeps it published
    Publish(PublishArgs),
    /// Show the path that a name points to
    Resolve(ResolveArgs),
    /// Write the signed record of a name to standard output
    #[command(after_help = "Prints bytes, regardless of --format.

Examples:
  ipfs-kit name get \"$(ipfs-kit name publish -Q CID)\" > name.record")]
    Get {
        /// The ID of a key
        name: String,
    },
    /// Store a signed record without its key; the daemon republishes it until it expires
    Put(PutArgs),
    /// Show the fields of a record
    Inspect(InspectArgs),
}

#[derive(Args, Debug)]
#[command(after_help = json_help::<PublishOutput>("Publishing pins nothing.

Examples:
  ipfs-kit name publish CID
  ipfs-kit key gen news && ipfs-kit name publish --key news --ttl 1m --lifetime 30d CID"))]
struct PublishArgs {
    /// A CID or /ipns/NAME, or a path below one [default: read from standard input]
    #[arg(value_name = "CID[/PATH]")]
    path: Option<String>,
    /// Name or ID of the key
    #[arg(short, long, default_value = OWN_KEY)]
    key: String,
    /// How long the record is valid after this node has last renewed it [default: 48h]
    #[arg(short = 't', long, value_name = "TIME")]
    lifetime: Option<String>,
    /// How long readers may cache the record [default: 5m]
    #[arg(long, value_name = "TIME")]
    ttl: Option<String>,
    /// Sequence number; must be above the current one [default: the time in milliseconds]
    #[arg(long, value_name = "N")]
    sequence: Option<u64>,
    /// Check first that the path exists
    #[arg(long, default_value_t = true, action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    resolve: bool,
    /// Print the name only
    #[arg(short = 'Q', long)]
    quieter: bool,
    /// Accepted without effect: publishing needs no peers
    #[arg(long, hide = true)]
    allow_offline: bool,
}

#[derive(Args, Debug)]
#[command(after_help = json_help::<NameOutput>("Examples:
  ipfs-kit name publish CID && ipfs-kit name resolve --nocache"))]
struct ResolveArgs {
    /// The ID of a key, or a domain [default: the ID of this node]
    name: Option<String>,
    /// Bypass the cache, regardless of the record's TTL
    #[arg(short, long)]
    nocache: bool,
    /// Follow names that point to names
    #[arg(short, long, default_value_t = true, action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    recursive: bool,
}

#[derive(Args, Debug)]
#[command(after_help = json_help::<PublishOutput>("Examples:
  n=$(ipfs-kit name publish -Q CID); ipfs-kit name get $n | ipfs-kit --api-url OTHER name put $n"))]
struct PutArgs {
    /// The ID of the key that signed the record
    name: String,
    /// The record; - is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Accepted without effect: storing needs no peers
    #[arg(long, hide = true)]
    allow_offline: bool,
}

#[derive(Args, Debug)]
#[command(after_help = json_help::<RecordOutput>("Examples:
  n=$(ipfs-kit name publish -Q CID) && ipfs-kit name get $n | ipfs-kit name inspect --verify $n"))]
struct InspectArgs {
    /// The record; - is standard input
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Verify the record against this name; the exit code is 1 if it is invalid
    #[arg(long, value_name = "NAME")]
    verify: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct PublishOutput {
    /// IPNS name
    name: String,
    /// Path that the name points to
    value: String,
    /// Sequence number of the record
    sequence: u64,
    /// Number of DHT servers and routers that stored the record
    copies: usize,
    /// URL for a browser; null when no gateway runs
    link: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct NameOutput {
    /// Path that the name points to
    path: String,
}

#[derive(Serialize, JsonSchema)]
struct RecordOutput {
    /// Path that the record points to
    value: String,
    /// Sequence number; the record with the highest one wins
    sequence: u64,
    /// Expiry time (RFC 3339)
    expires: String,
    /// How long readers may cache the record
    ttl_seconds: f64,
    /// `V2`, or `V1+V2`
    signatures: &'static str,
    /// Whether the record is valid for the name; null without `--verify`
    valid: Option<bool>,
}

pub(crate) async fn run(args: NameArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        NameCommand::Publish(args) => publish(args, context).await,
        NameCommand::Resolve(args) => resolve(args, context).await,
        NameCommand::Get { name } => get(&name, context).await,
        NameCommand::Put(args) => put(args, context).await,
        NameCommand::Inspect(args) => inspect(&args, context),
    }
}

async fn publish(args: PublishArgs, context: &Context) -> Result<(), Failure> {
    let options = [
        ("arg", Some(path_or_stdin(args.path)?)),
        ("key", Some(args.key)),
        ("lifetime", args.lifetime),
        ("ttl", args.ttl),
        ("sequence", args.sequence.map(|number| number.to_string())),
        ("resolve", Some(args.resolve.to_string())),
    ];
    let query: Vec<_> = options
        .iter()
        .filter_map(|(name, value)| Some((*name, value.as_deref()?)))
        .collect();

    let node = reach::node(context, Need::Write).await?;
    let reply = node.client().call(routes::NAME_PUBLISH, &query).await?;
    node.close().await;

    show_published(reply, args.quieter, context)
}

async fn put(args: PutArgs, context: &Context) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&args.file));
    let node = reach::node(context, Need::Write).await?;
    let reply = node
        .client()
        .call_with_file(routes::NAME_PUT, &[("arg", &args.name)], &args.file)
        .await?;
    node.close().await;
    show_published(reply, false, context)
}

fn show_published(reply: PublishReply, name_only: bool, context: &Context) -> Result<(), Failure> {
    let output = PublishOutput {
        name: reply.name,
        value: reply.value,
        sequence: reply.sequence,
        copies: reply.copies,
        link: reply.link,
    };
    if name_only || context.common.quiet {
        return context.show(&output, || output.name.clone());
    }

    let link = output.link.as_deref().unwrap_or_default();
    context.show(&output, || {
        format!(
            "Published to {}: {}\n{link}",
            output.name,
            printable(&output.value)
        )
    })?;
    if output.copies == 0 {
        context.note(
            "only this node has the record so far; its daemon will publish it once it has peers",
        );
    }
    Ok(())
}

/// Escapes control characters: a record's author chooses the path, and must not control the
/// reader's terminal with it.
fn printable(path: &str) -> String {
    path.chars()
        .map(|c| {
            if c.is_control() {
                c.escape_default().to_string()
            } else {
                c.to_string()
            }
        })
        .collect()
}

async fn resolve(args: ResolveArgs, context: &Context) -> Result<(), Failure> {
    let name = args.name.as_deref().unwrap_or_default();
    let query = [
        ("arg", name),
        ("nocache", &args.nocache.to_string()),
        ("recursive", &args.recursive.to_string()),
    ];

    let node = reach::node(context, Need::Read).await?;
    let PathReply { path } = node.client().call(routes::NAME_RESOLVE, &query).await?;
    node.close().await;

    let output = NameOutput { path };
    context.show(&output, || printable(&output.path))
}

async fn get(name: &str, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Read).await?;
    let record = node
        .client()
        .call(routes::NAME_GET, &[("arg", name)])
        .await?
        .bytes()
        .await?;
    node.close().await;

    output::write(&record)?;
    output::flush()
}

fn inspect(args: &InspectArgs, context: &Context) -> Result<(), Failure> {
    context.note_stdin(std::slice::from_ref(&args.file));
    let mut record = Vec::new();
    let limit = MAX_RECORD_BYTES as u64 + 1;
    let read = if args.file.as_os_str() == "-" {
        io::stdin().take(limit).read_to_end(&mut record)
    } else {
        File::open(&args.file).and_then(|file| file.take(limit).read_to_end(&mut record))
    };
    if read.map_err(|error| ClientError::file(&args.file, &error))? > MAX_RECORD_BYTES {
        return Err(Failure::new(format!(
            "invalid IPNS record: larger than {MAX_RECORD_BYTES} bytes"
        )));
    }

    let Inspection {
        entry,
        signature_type,
        validation,
        ..
    } = Inspection::of(&record, args.verify.as_deref(), false)?;
    let output = RecordOutput {
        value: entry.value,
        sequence: entry.sequence,
        expires: entry.validity,
        ttl_seconds: Duration::from_nanos(entry.ttl_ns).as_secs_f64(),
        signatures: signature_type,
        valid: validation.as_ref().map(|validation| validation.valid),
    };
    context.show(&output, || output.text())?;

    match validation {
        Some(validation) if !validation.valid => Err(Failure::new(validation.reason)),
        _ => Ok(()),
    }
}

impl RecordOutput {
    fn text(&self) -> String {
        let valid = match self.valid {
            Some(valid) => valid.to_string(),
            None => "not checked; pass `--verify NAME`".into(),
        };
        let rows = [
            ("Value:", printable(&self.value)),
            ("Sequence:", self.sequence.to_string()),
            ("Expires:", self.expires.clone()),
            ("TTL:", format!("{} s", self.ttl_seconds)),
            ("Signatures:", self.signatures.into()),
            ("Valid:", valid),
        ];
        rows.map(|(label, value)| format!("{label:12}{value}"))
            .join("\n")
    }
}
