//! `cluster pin ls`.

use std::{io::IsTerminal, num::NonZeroUsize};

use clap::{Args, builder::PossibleValuesParser};

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_cluster::PinState;
use ipfs_kit_server::http::rest::pin_catalog::{ClusterPin, ClusterPinPage, EntryReply};

use crate::cli::{Context, Failure, Item, Listing, args::Format, output::printable::printable};

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Only pins with this name; `PREFIX*` matches by prefix, and sorts by name
    #[arg(long)]
    name: Option<String>,
    /// Only pins with this label; the value may end with `*`; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Only pins of this owner; the owner may end with `*`
    #[arg(long)]
    owner: Option<String>,
    /// Only pins that expire within this time
    #[arg(long, value_name = "TIME")]
    expires_within: Option<String>,
    /// Only pins in this state; `queued`, `copying` and `failed` match the state of any copy
    #[arg(long, value_parser = PossibleValuesParser::new(PinState::NAMES))]
    state: Option<String>,
    /// Stop after this many pins, and print a cursor for `--after`
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
    /// Continue a listing that `--limit` has stopped
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// Print names and other details even if the output is not a terminal
    #[arg(short, long)]
    long: bool,
}

impl Item for ClusterPin {
    const LIST: &'static str = "pins";
}

/// Formats an entry's fields other than its CID, each preceded by two spaces.
pub(super) fn details(entry: &EntryReply) -> String {
    let mut parts = Vec::from_iter(entry.name.clone());
    parts.extend(
        entry
            .labels
            .iter()
            .map(|(key, value)| format!("{key}={value}")),
    );
    parts.extend(entry.follows.iter().map(|path| format!("follows {path}")));
    parts.extend(entry.owner.iter().map(|owner| format!("owner {owner}")));
    parts.extend(
        entry
            .expires_ms
            .map(|at| format!("expires {}", time::utc(at))),
    );
    parts.extend(
        entry
            .replaces
            .iter()
            .map(|old| format!("replaces {old} once copied")),
    );

    parts
        .iter()
        .flat_map(|part| ["  ".into(), printable(part)])
        .collect()
}

/// As [`details`], with the author if another one has pinned the same CID among `all`.
pub(super) fn details_among<'a>(
    entry: &EntryReply,
    mut all: impl Iterator<Item = &'a EntryReply>,
) -> String {
    let is_shared = all.any(|other| other.cid == entry.cid && other.author != entry.author);
    let author = entry.author.as_ref().filter(|_| is_shared);
    let author = author.map(|author| format!("  by {}", printable(author)));
    details(entry) + &author.unwrap_or_default()
}

pub(super) async fn run(args: ListArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    let filters = [
        ("name", &args.name),
        ("owner", &args.owner),
        ("expires_within", &args.expires_within),
    ];
    let mut filters = Vec::from_iter(
        filters
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.as_deref()?))),
    );
    filters.extend(args.label.iter().map(|label| ("label", label.as_str())));

    let mut listing = Listing::new(context);
    let mut after = args.after;
    let mut remaining = args.limit.map(NonZeroUsize::get);
    // Scripts read one CID a line.
    let is_bare = context.common.quiet || !(args.long || std::io::stdout().is_terminal());

    while remaining != Some(0) {
        let limit = remaining.map(|remaining| remaining.to_string());
        let mut query = [&filters[..], &[("details", "true")]].concat();
        let paging = [("after", &after), ("state", &args.state), ("limit", &limit)];
        query.extend(
            paging
                .into_iter()
                .filter_map(|(name, value)| Some((name, value.as_deref()?))),
        );

        let ClusterPinPage { roots, pins } = client.call(routes::CLUSTER_PINS, &query).await?;
        let mut pins = pins.unwrap_or_default();
        for pin in &mut pins {
            context.rebase(&mut pin.entry.cid)?;
        }
        // Bare lines would only repeat the CID.
        if is_bare && filters.is_empty() && context.common.format == Format::Text {
            pins.dedup_by(|one, other| one.entry.cid == other.entry.cid);
        }

        for of_cid in pins.chunk_by(|one, other| one.entry.cid == other.entry.cid) {
            for pin in of_cid {
                let entry = &pin.entry;
                listing.item(pin, || {
                    if is_bare {
                        return entry.cid.clone();
                    }
                    let all = of_cid.iter().map(|pin| &pin.entry);
                    format!("{}{}", entry.cid, details_among(entry, all))
                })?;
                remaining = remaining.map(|remaining| remaining.saturating_sub(1));
            }
        }

        after = roots.next;
        if after.is_none() {
            break;
        }
    }

    listing.end()?;
    if let Some(after) = after {
        context.note(&format!("more may follow: --after {after}"));
    }
    Ok(())
}
