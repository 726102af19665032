//! `cluster pin`: pins with copies on several members.

use std::time::Instant;

use clap::{
    Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser},
};
use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use crate::{
    base::{Cid, Codec, HasKind, Kind, cid, time},
    cli::{Context, Failure, Item, Listing, content::resolve::cid_of, json_help, tasks::task::with_waiting_line},
    cluster::replication::{PinState, Pool},
    http::{
        Client,
        client::ClientError,
        model::{ClusterPinsReply, ReplicasReply},
    },
};

/// Longest wait of one request for copies, in milliseconds.
const WAIT_MS: u64 = 20_000;
const CIDS_PER_REQUEST: usize = 500;
/// Pins whose status is asked at once; each answer takes two round trips to the leader.
const CONCURRENT_STATUS: usize = 32;

/// The numbers of copies of a pin, as the route takes them.
#[derive(Args, Debug, Serialize)]
pub struct CopyOptions {
    /// Keep this many copies in the cluster, 1 to 16 [default: the cluster's pins.target_copies]
    #[arg(long, value_name = "N")]
    pub copies: Option<u8>,
    /// With fewer copies it is copied at once [default: the cluster's pins.min_copies]
    #[arg(long, value_name = "N", requires = "copies")]
    min_copies: Option<u8>,
    /// Most copies while one moves to another member [default: one more than --copies]
    #[arg(long, value_name = "N", requires = "copies")]
    max_copies: Option<u8>,
}

impl CopyOptions {
    /// Checks the numbers before any work is done.
    pub fn check(&self) -> Result<(), Failure> {
        self.copies.map(|target| Pool::new(self.min_copies, target, self.max_copies)).transpose()?;
        Ok(())
    }
}

/// The subcommands of `cluster pin`.
#[derive(Subcommand, Debug)]
pub enum ClusterPinCommand {
    /// Pin content in the cluster: its members copy it
    #[command(after_help = json_help::<AddOutput>("Members fetch it from this node or from others that provide it.
Pinning a CID again changes its numbers of copies; the old copies stay until the new ones are complete.

Examples:
  ipfs-kit cluster pin add CID
  ipfs-kit cluster pin add CID --copies 5  with more copies than the cluster's settings say
  ipfs-kit cluster pin add CID --wait      until it has the minimum of copies"))]
    Add {
        /// Roots of what is pinned
        #[arg(value_name = "CID[/PATH]", required = true, value_parser = NonEmptyStringValueParser::new())]
        cids: Vec<String>,
        #[command(flatten)]
        copies: CopyOptions,
        /// Wait until each has its minimum of copies
        #[arg(long)]
        wait: bool,
    },
    /// Remove pins from the cluster; its members drop their copies
    #[command(after_help = json_help::<RemoveOutput>("Examples:
  ipfs-kit cluster pin rm CID"))]
    Rm {
        /// Roots of what is pinned
        #[arg(value_name = "CID[/PATH]", required = true)]
        cids: Vec<String>,
    },
    /// List what the cluster pins
    #[command(after_help = json_help::<Listing<ClusterPin>>("Examples:
  ipfs-kit cluster pin ls
  ipfs-kit cluster pin ls --state under-replicated"))]
    Ls {
        /// Only pins with their target of copies, with fewer, with none, or with a copy in this state
        #[arg(long, value_parser = PossibleValuesParser::new(PinState::NAMES))]
        state: Option<String>,
    },
    /// Show where the copies of a pin are, and why one is missing
    #[command(after_help = json_help::<ReplicasReply>("Examples:
  ipfs-kit cluster pin status CID"))]
    Status {
        /// Root of what is pinned
        #[arg(value_name = "CID[/PATH]")]
        cid: String,
    },
    /// Try failed copies again now, and have all members check theirs for missing blocks
    #[command(after_help = json_help::<RecoverOutput>("Examples:
  ipfs-kit cluster pin recover"))]
    Recover,
}

#[derive(Serialize, JsonSchema)]
struct AddOutput {
    /// Where the copies of each pin are; without --wait it is empty
    pins: Vec<ReplicasReply>,
    /// CIDs that the cluster pins now
    added: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct RemoveOutput {
    /// CIDs that the cluster pins no longer
    removed: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct RecoverOutput {
    /// Whether the members were notified
    told: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct ClusterPin {
    /// CID that is pinned
    cid: String,
}

impl Item for ClusterPin {
    const LIST: &'static str = "pins";
}

/// Pins roots in the cluster.
pub async fn add(client: &Client, cids: &[String], copies: &CopyOptions) -> Result<Vec<String>, ClientError> {
    change(client, "/api/v1/cluster/pins", json!(copies), cids).await
}

/// Posts `body` with the CIDs, in parts that fit into a request.
async fn change(
    client: &Client,
    route: &'static str,
    mut body: serde_json::Value,
    cids: &[String],
) -> Result<Vec<String>, ClientError> {
    let mut changed = Vec::new();
    for part in cids.chunks(CIDS_PER_REQUEST) {
        body["cids"] = json!(part);
        changed.extend(client.post_json::<ClusterPinsReply>(route, &body).await?.cids);
    }
    Ok(changed)
}

async fn status(client: &Client, cid: &str, wait_ms: u64) -> Result<ReplicasReply, ClientError> {
    let wait = wait_ms.to_string();
    client.get_json("/api/v1/cluster/pins/status", &[("cid", cid), ("wait_ms", &wait)]).await
}

/// The status of the pin of this CID, or else of its version 0, which `--cid-base` prints as version 1.
async fn find(client: &Client, cid: &str) -> Result<ReplicasReply, ClientError> {
    let v1 =
        cid::parse(cid).ok().filter(|cid| cid.version() == ::cid::Version::V1 && cid.codec() == Codec::DagPb.code());
    match (status(client, cid, 0).await, v1.and_then(|cid| Cid::new_v0(*cid.hash()).ok())) {
        (Err(error @ ClientError::Refused { kind: Kind::NotFound, .. }), Some(v0)) => {
            status(client, &v0.to_string(), 0)
                .await
                .map_err(|other| if other.kind() == Kind::NotFound { error } else { other })
        }
        (found, _) => found,
    }
}

/// Waits until a pin has its minimum of copies, at most until `--timeout` after the command `began`.
async fn replicated(client: &Client, context: &Context, cid: &str, began: Instant) -> Result<ReplicasReply, Failure> {
    // Each request has the time limit too.
    let wait_ms = context.timeout().map_or(WAIT_MS, |limit| WAIT_MS.min(limit.as_millis() as u64 / 2));
    loop {
        let left = context.timeout_or(None).map(|limit| limit.saturating_sub(began.elapsed()));
        let status = status(client, cid, left.map_or(wait_ms, |left| wait_ms.min(left.as_millis() as u64))).await?;
        if status.replicated {
            return Ok(status);
        }
        if let Some(limit) = context.timeout_or(None).filter(|limit| began.elapsed() >= *limit) {
            return Err(Failure::new(format!("too few copies after {limit:?}; the pin stays.\n{}", text(&status))));
        }
    }
}

async fn cids_of(client: &Client, context: &Context, arguments: Vec<String>) -> Result<Vec<String>, ClientError> {
    let mut cids = Vec::with_capacity(arguments.len());
    for argument in arguments {
        cids.push(cid_of(client, context, argument).await?);
    }
    Ok(cids)
}

/// Removes pins, and fails afterwards if some were unknown. The route takes those silently, so that calls can be repeated.
async fn remove(client: &Client, context: &Context, cids: Vec<String>) -> Result<(), Failure> {
    let (mut removed, mut unknown) = (Vec::new(), Vec::new());
    let removing = async {
        let asked = stream::iter(&cids).map(async |cid| match context.common.cid_base {
            Some(_) => (cid, find(client, cid).await),
            // Otherwise a repeated command could remove the pin of the other version.
            None => (cid, status(client, cid, 0).await),
        });
        let mut answers = asked.buffered(CONCURRENT_STATUS);
        while let Some((cid, answer)) = answers.next().await {
            match answer {
                Ok(pin) => removed.push(pin.cid),
                Err(ClientError::Refused { kind: Kind::NotFound, .. }) => unknown.push(cid.as_str()),
                Err(error) => return Err(error),
            }
        }
        let all: Vec<String> =
            removed.iter().map(String::as_str).chain(unknown.iter().copied()).map(String::from).collect();
        change(client, "/api/v1/cluster/pins/rm", json!({}), &all).await
    };
    with_waiting_line(context, "the cluster's log", removing).await?;
    let output = RemoveOutput { removed };
    if !output.removed.is_empty() {
        let lines = || output.removed.iter().map(|cid| format!("unpinned {cid}")).collect::<Vec<_>>().join("\n");
        context.show(&output, lines)?;
    }
    if unknown.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the cluster does not pin {}; 'ipfs-kit cluster pin ls' lists its pins",
        unknown.join(", ")
    )))
}

pub async fn pin(command: ClusterPinCommand, client: &Client, context: &Context) -> Result<(), Failure> {
    match command {
        ClusterPinCommand::Add { cids, copies, wait } => {
            let began = time::now();
            let cids = cids_of(client, context, cids).await?;
            let added = with_waiting_line(context, "the cluster's log", add(client, &cids, &copies)).await?;
            let waits = stream::iter(added.iter().filter(|_| wait)).map(|cid| replicated(client, context, cid, began));
            let pins = with_waiting_line(context, "copies", waits.buffered(CONCURRENT_STATUS).try_collect()).await?;
            let output = AddOutput { pins, added };
            context.show(&output, || match output.pins.is_empty() {
                true => output.added.iter().map(|cid| format!("pinned {cid}")).collect::<Vec<_>>().join("\n"),
                false => output.pins.iter().map(text).collect::<Vec<_>>().join("\n"),
            })
        }
        ClusterPinCommand::Rm { cids } => remove(client, context, cids_of(client, context, cids).await?).await,
        ClusterPinCommand::Ls { state } => {
            let (mut listing, mut after) = (Listing::new(context), String::new());
            loop {
                let mut query = vec![("after", after.as_str()), ("state", state.as_deref().unwrap_or_default())];
                query.retain(|(_, value)| !value.is_empty());
                let page: ClusterPinsReply = client.get_json("/api/v1/cluster/pins", &query).await?;
                for cid in context.cids(&page.cids)? {
                    let pin = ClusterPin { cid };
                    listing.item(&pin, || pin.cid.clone())?;
                }
                match page.next {
                    Some(next) => after = next,
                    None => return listing.end(),
                }
            }
        }
        ClusterPinCommand::Status { cid } => {
            let cid = cid_of(client, context, cid).await?;
            let status = with_waiting_line(context, "the leader's answer", find(client, &cid)).await?;
            context.show(&status, || text(&status))
        }
        ClusterPinCommand::Recover => {
            let _: ClusterPinsReply = client.post_json("/api/v1/cluster/pins/recover", &json!({})).await?;
            context.show(&RecoverOutput { told: true }, || "the members try failed copies again".into())
        }
    }
}

fn text(status: &ReplicasReply) -> String {
    let short = if status.replicated { "" } else { ", fewer than the minimum" };
    let mut out = format!("{}: {} of {} copies{short}", status.cid, status.complete, status.target);
    for copy in &status.copies {
        let reason = copy.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        out.push_str(&format!("\n  {} {}{reason}", copy.peer, copy.state));
    }
    if status.copies.len() < status.target as usize {
        out.push_str("\n  no further holder is chosen; if that lasts, there are too few: 'ipfs-kit cluster peers'");
    }
    out
}
