//! `pin`: adds, lists, updates and verifies pins.

use std::io::IsTerminal;

use clap::{ArgAction, Args, Subcommand};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::text_file;
use ipfs_kit_server::http::model::PinVerifyLine;

use super::resolve::check_path;
use super::{list_pins, pin_remote, unpin};
use crate::cli::{
    Context, Failure, Item, Listing, Need, json_help,
    output::progress::{Progress, ProgressArg, expected},
    reach,
    several::Parallel,
};

/// Adds, lists, updates and checks pins, which protect content from garbage collection. `pin CID`
/// is short for `pin add CID`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = json_help::<PinOutput>("Examples:
  ipfs-kit pin CID
  ipfs-kit pin add CID --name holidays
  ipfs-kit pin ls --type recursive --long
  ipfs-kit pin rm CID"))]
pub(crate) struct PinArgs {
    #[command(subcommand)]
    pub command: Option<PinCommand>,
    #[command(flatten)]
    pub add: AddPinArgs,
}

/// The subcommands of `pin`.
#[derive(Subcommand, Debug)]
pub(crate) enum PinCommand {
    /// Pin CIDs with all blocks below them; fetches missing blocks
    #[command(after_help = json_help::<PinOutput>(
        "Run an interrupted `pin add` again to resume it.

Examples:
  ipfs-kit pin add CID
  ipfs-kit pin add CID CID/notes.txt
  ipfs-kit pin add CID --name holidays
  ipfs-kit pin add CID --recursive=false      only the root block
  ipfs-kit pin ls --quiet | ipfs-kit pin add      CIDs from standard input"))]
    Add(AddPinArgs),
    /// Remove pins
    #[command(after_help = json_help::<unpin::UnpinOutput>("Removes all of these pins, or none \
when one of them does not exist.

Examples:
  ipfs-kit pin rm CID
  ipfs-kit pin rm CID CID2"))]
    Rm(unpin::RmArgs),
    /// List pins and their types
    #[command(after_help = json_help::<Listing<list_pins::Pin>>("Examples:
  ipfs-kit pin ls
  ipfs-kit pin ls --type recursive --long
  ipfs-kit pin ls --name holi      pins whose name contains this text
  ipfs-kit pin ls CID              how this one is pinned"))]
    Ls(list_pins::LsArgs),
    /// Move a recursive pin to another root; fetches only the blocks that differ
    #[command(after_help = json_help::<UpdateOutput>("The new pin keeps the name.

Examples:
  ipfs-kit pin update CID CID2
  ipfs-kit pin update CID CID2 --unpin=false      keep the old one too"))]
    Update {
        /// Root of the recursive pin
        #[arg(value_name = "FROM")]
        from: String,
        /// Root to pin instead
        #[arg(value_name = "TO")]
        to: String,
        /// Remove the old pin
        #[arg(long, default_value_t = true)]
        #[arg(default_missing_value = "true", num_args = 0..=1, require_equals = true)]
        #[arg(action = ArgAction::Set, value_name = "BOOL")]
        unpin: bool,
    },
    /// Check that all retained content, or each given DAG, is complete and undamaged
    #[command(after_help = json_help::<Listing<VerifiedPin>>(
        "Reads and hashes every block, archived ones too, without asking peers. The given DAGs \
need not be pinned.
The exit code is 1 when something is broken.

Examples:
  ipfs-kit pin verify
  ipfs-kit pin verify CID --verbose      only this DAG, pinned or not
  ipfs-kit pin verify --verbose      list intact pins too
  ipfs-kit pin verify --quiet        only the CIDs of broken pins"))]
    Verify {
        /// CIDs, or paths below them [default: recursive pins, versions, pin requests, cluster
        /// copies, results]
        #[arg(value_name = "CID[/PATH]")]
        paths: Vec<String>,
    },
    /// Pin at remote pinning services
    #[command(
        subcommand,
        after_help = "Examples:
  ipfs-kit pin remote service ls"
    )]
    Remote(pin_remote::RemoteCommand),
}

/// Arguments of `pin add`.
#[derive(Args, Debug)]
pub(crate) struct AddPinArgs {
    /// CIDs, or paths below them [default: read from standard input, one per line]
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Pin all blocks below them too
    #[arg(short, long, default_value_t = true)]
    #[arg(default_missing_value = "true", num_args = 0..=1, require_equals = true)]
    #[arg(action = ArgAction::Set, value_name = "BOOL")]
    pub recursive: bool,
    /// Pin only the block itself: the same as --recursive=false
    #[arg(long)]
    pub direct: bool,
    /// In a private cluster, also ask other peers, routers and gateways, which learn the CIDs
    #[arg(long)]
    pub outside: bool,
    /// Name of the pins
    #[arg(short, long)]
    pub name: Option<String>,
    #[command(flatten)]
    pub progress: ProgressArg,
    #[command(flatten)]
    pub parallel: Parallel,
}

#[derive(Serialize, JsonSchema)]
struct PinOutput {
    #[serde(flatten)]
    #[schemars(required)]
    last: Option<Pinned>,
    /// One object per pin, with the keys above; the top-level keys describe the last pin
    pins: Vec<Pinned>,
}

#[derive(Serialize, JsonSchema, Clone)]
struct Pinned {
    /// CID that was pinned
    cid: String,
    /// `recursive` or `direct`
    #[serde(rename = "type")]
    kind: &'static str,
}

#[derive(Serialize, JsonSchema)]
struct UpdateOutput {
    /// CID of the root that was pinned before
    from: String,
    /// CID of the root that is pinned now
    to: String,
    /// Whether the old pin was removed
    unpinned: bool,
}

#[derive(Serialize, JsonSchema)]
struct VerifiedPin {
    /// CID of a pin or of a given root; only broken ones are listed without `--verbose`
    cid: String,
    /// Whether every block below it is in the repo and undamaged
    ok: bool,
    bad: Vec<BadBlock>,
}

#[derive(Serialize, JsonSchema)]
struct BadBlock {
    /// CID of a missing or damaged block
    cid: String,
    /// Why the block could not be read
    error: String,
}

impl Item for VerifiedPin {
    const LIST: &'static str = "pins";
}

pub(crate) async fn run(args: PinArgs, context: &Context) -> Result<(), Failure> {
    match args.command {
        None if args.add.paths.is_empty() => Err(Failure::new(
            "no CID given; run `ipfs-kit pin add CID`, or see `ipfs-kit pin --help` for subcommands",
        )),
        None => add(args.add, context).await,
        Some(PinCommand::Add(args)) => add(args, context).await,
        Some(PinCommand::Rm(args)) => unpin::remove(args, context).await,
        Some(PinCommand::Ls(args)) => list_pins::list(args, context).await,
        Some(PinCommand::Update { from, to, unpin }) => update(&from, &to, unpin, context).await,
        Some(PinCommand::Verify { paths }) => verify(&paths, context).await,
        Some(PinCommand::Remote(command)) => pin_remote::run(command, context).await,
    }
}

async fn add(args: AddPinArgs, context: &Context) -> Result<(), Failure> {
    let paths = paths_or_stdin(args.paths)?;
    let recursive = args.recursive && !args.direct;
    let node = reach::node(context, Need::Write).await?;

    let progress = Progress::new(context, args.progress, "fetched", paths.len());
    let client = node.client();
    let fetcher = if args.outside {
        client.clone().with_outside()
    } else {
        client.clone()
    };
    let pinning = fetcher.pin(&paths, recursive, args.name.as_deref(), |blocks, bytes| {
        progress.blocks(blocks, bytes)
    });
    let counting = async {
        if recursive {
            expected(client, &paths).await
        } else {
            None
        }
    };
    let pins = progress.while_counting(pinning, counting).await;

    // Either all paths are pinned or none.
    for _ in &paths {
        progress.item_done(pins.is_ok());
    }
    drop(progress);
    let pins = pins?;
    node.close().await;

    let kind = if recursive { "recursive" } else { "direct" };
    let pins: Vec<_> = pins.into_iter().map(|cid| Pinned { cid, kind }).collect();
    let output = PinOutput {
        last: pins.last().cloned(),
        pins,
    };
    context.show(&output, || output.text())
}

impl PinOutput {
    fn text(&self) -> String {
        self.pins
            .iter()
            .map(|pin| format!("pinned {} {}ly", pin.cid, pin.kind))
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// Checks that every argument is a valid content path.
pub(crate) fn check_paths(paths: &[String]) -> Result<(), Failure> {
    for path in paths {
        check_path(path)?;
    }
    Ok(())
}

/// The path arguments or, without any, the lines of standard input. Each must be a content path.
pub(crate) fn paths_or_stdin(mut paths: Vec<String>) -> Result<Vec<String>, Failure> {
    const MAX_INPUT_BYTES: u64 = 1 << 30;

    if paths.is_empty() && !std::io::stdin().is_terminal() {
        let text = text_file::read(std::io::stdin(), MAX_INPUT_BYTES)
            .map_err(|e| Failure::new(format!("standard input: {e}")))?;
        paths = text
            .lines()
            .map(|line| line.trim().to_owned())
            .filter(|line| !line.is_empty())
            .collect();
    }

    if paths.is_empty() {
        return Err(Failure::new(
            "no CID given; pass at least one CID as an argument, or one per line on standard input",
        ));
    }
    check_paths(&paths)?;
    Ok(paths)
}

/// The one path given, else the one on standard input.
pub(crate) fn path_or_stdin(path: Option<String>) -> Result<String, Failure> {
    let mut paths = paths_or_stdin(path.into_iter().collect())?;
    match paths.len() {
        1 => Ok(paths.remove(0)),
        n => Err(Failure::new(format!(
            "standard input has {n} CIDs, but this command takes one; use `xargs -n 1`"
        ))),
    }
}

async fn update(from: &str, to: &str, unpin: bool, context: &Context) -> Result<(), Failure> {
    check_path(from)?;
    check_path(to)?;

    let node = reach::node(context, Need::Repo).await?;
    // The reply arrives only when everything is fetched.
    let client = node.client().clone().with_timeout(context.timeout_or(None));
    let pins = client.pin_update(from, to, unpin).await?;
    node.close().await;

    let from = pins.first().map_or(from, String::as_str);
    let to = pins.last().map_or(to, String::as_str);
    let output = UpdateOutput {
        from: from.into(),
        to: to.into(),
        unpinned: unpin,
    };
    context.show(&output, || format!("updated {from} to {to}"))
}

async fn verify(paths: &[String], context: &Context) -> Result<(), Failure> {
    check_paths(paths)?;

    let node = reach::node(context, Need::Repo).await?;
    // The node sends nothing for intact pins, so a long silence is not a timeout.
    let client = node.client().clone();
    let client = if context.common.timeout.is_some() {
        client
    } else {
        client.with_node_timeout()
    };
    let mut lines = client.pin_verify(paths, context.common.verbose).await?;

    let mut listing = Listing::new(context);
    let mut broken = 0;
    // Pins that were checked before an error are printed, too.
    let outcome = loop {
        let line = match lines.next::<PinVerifyLine>().await {
            Ok(Some(line)) => line,
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        };

        broken += u64::from(!line.ok);
        let bad = line
            .bad_nodes
            .into_iter()
            .map(|node| BadBlock {
                cid: node.cid,
                error: node.err,
            })
            .collect();
        let pin = VerifiedPin {
            cid: line.cid,
            ok: line.ok,
            bad,
        };
        listing.item(&pin, || pin.text(context.common.quiet))?;
    };
    listing.end()?;
    node.close().await;
    outcome?;

    if paths.is_empty() {
        if broken == 0 {
            context.note("all recursive pins are complete");
        }
        context.note(
            "did not read direct pins, the files tree, unpinned blocks, or copies on other members",
        );
    }
    if broken > 0 {
        context.note("did not read the blocks below those that are missing or damaged");
    }

    let checked = if paths.is_empty() {
        "recursive pins"
    } else {
        "given DAGs"
    };
    match broken {
        0 => Ok(()),
        n => Err(Failure::new(format!(
            "{n} of the {checked} are broken; run `ipfs-kit pin add` to fetch the missing blocks"
        ))),
    }
}

impl VerifiedPin {
    fn text(&self, quiet: bool) -> String {
        if quiet {
            return self.cid.clone();
        }
        if self.ok {
            return format!("{} ok", self.cid);
        }

        let mut text = format!("{} broken", self.cid);
        for block in &self.bad {
            text += &format!("\n  {}: {}", block.cid, block.error);
        }
        text
    }
}
