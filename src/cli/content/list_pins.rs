//! `list-pins` and `pin ls`: list pins.

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::PinQuery;
use ipfs_kit_server::http::model::PinLine;

use super::pin::check_paths;
use crate::cli::{Context, Failure, Item, Listing, Need, json_help, reach};

/// Lists pins.
#[derive(Args, Debug)]
#[command(after_help = json_help::<Listing<Pin>>("Examples:
  ipfs-kit list-pins
  ipfs-kit list-pins --type all      indirect pins too"))]
pub(crate) struct ListPinsArgs {
    /// Type of the pins
    #[arg(long = "type", value_enum, default_value_t = PinFilter::Roots)]
    pub which: PinFilter,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Pin {
    /// CID that is pinned
    cid: String,
    /// `recursive`, `direct`, `indirect`, or `indirect through CID` for a CID given as an argument
    #[serde(rename = "type")]
    kind: String,
    /// Name of the pin
    name: Option<String>,
}

impl Item for Pin {
    const LIST: &'static str = "pins";
}

/// Arguments of `pin ls`.
#[derive(Args, Debug)]
pub(crate) struct LsArgs {
    /// List only the pins of these CIDs; the exit code is 1 if one is not pinned
    #[arg(value_name = "CID[/PATH]")]
    pub paths: Vec<String>,
    /// Type of the pins
    #[arg(short = 't', long = "type", value_enum, default_value_t = PinFilter::All)]
    pub which: PinFilter,
    /// Show names too
    #[arg(short = 'l', long = "long", alias = "names")]
    pub names: bool,
    /// List only pins whose name contains this text
    #[arg(short, long)]
    pub name: Option<String>,
    /// Accepted without effect: pins are always printed as they are found
    #[arg(short, long)]
    pub stream: bool,
}

/// The values of `--type`.
#[derive(ValueEnum, Debug, Clone, Copy)]
pub(crate) enum PinFilter {
    /// Recursive and direct pins
    Roots,
    /// Pins of whole DAGs
    Recursive,
    /// Pins of single blocks
    Direct,
    /// Blocks below recursive pins
    Indirect,
    /// All of these
    All,
}

pub(crate) async fn run(args: ListPinsArgs, context: &Context) -> Result<(), Failure> {
    list(
        LsArgs {
            paths: Vec::new(),
            which: args.which,
            names: true,
            name: None,
            stream: true,
        },
        context,
    )
    .await
}

pub(crate) async fn list(args: LsArgs, context: &Context) -> Result<(), Failure> {
    check_paths(&args.paths)?;
    let node = reach::node(context, Need::Read).await?;

    let kind = match args.which {
        PinFilter::Roots => "roots",
        PinFilter::Recursive => "recursive",
        PinFilter::Direct => "direct",
        PinFilter::Indirect => "indirect",
        PinFilter::All => "all",
    };
    let mut listing = Listing::new(context);
    let query = PinQuery {
        kind: kind.into(),
        paths: args.paths,
        names: args.names,
        name: args.name,
    };

    let mut lines = node.client().pins(&query).await?;
    while let Some(pin) = lines.next::<PinLine>().await? {
        let pin = Pin {
            cid: pin.cid,
            kind: pin.kind,
            name: Some(pin.name).filter(|name| !name.is_empty()),
        };
        listing.item(&pin, || pin.text(context.common.quiet))?;
    }
    listing.end()?;

    node.close().await;
    Ok(())
}

impl Pin {
    fn text(&self, quiet: bool) -> String {
        match &self.name {
            _ if quiet => self.cid.clone(),
            Some(name) => format!("{} {} {name}", self.cid, self.kind),
            None => format!("{} {}", self.cid, self.kind),
        }
    }
}
