//! `cluster pin`: pins with copies on several members.

mod import;
mod list;
mod pin_set;
mod remove;
mod restore;

use std::{io::IsTerminal, path::PathBuf, time::Instant};

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::json;

use crate::{
    base::{Cid, Codec, HasKind, Kind, cid, time},
    cli::{
        Context, Failure, Listing,
        content::{dag::warn_of_jose_roots, resolve::cid_of},
        json_help,
        output::{printable::printable, write_stderr},
        tasks::task::with_waiting_line,
    },
    cluster::replication::{CopyFailure, Pool, ReplicaState},
    http::{
        Client,
        client::ClientError,
        model::{ClusterPinsReply, ReplicasReply},
        rest::{
            pin_catalog::{ClusterPin, label},
            pin_parts::{PartsReply, PathAtRisk},
        },
    },
};

/// How long one status request waits for copies. It is long enough for the leader to choose
/// substitutes for full members.
const POLL_TIMEOUT_MS: u64 = 2_500;
/// The maximum number of under-replicated paths in a text status.
const SHOWN_PATHS: usize = 20;
const CIDS_PER_REQUEST: usize = 500;
/// The number of concurrent status requests. Each takes two round trips to the leader.
const CONCURRENT_STATUS: usize = 32;

/// The numbers of copies of a pin, as the route takes them.
#[derive(Args, Debug, Serialize)]
pub struct CopyOptions {
    /// Keep this many copies in the cluster, 1 to 16 [default: the cluster's pins.target_copies]
    #[arg(long, value_name = "N")]
    pub copies: Option<u8>,
    /// Replace unreachable copies at once when fewer than this remain [default: the cluster's
    /// pins.min_copies]
    #[arg(long, value_name = "N", requires = "copies", hide_short_help = true)]
    pub min_copies: Option<u8>,
    /// Maximum number of copies while one moves to another member [default: one more than --copies]
    #[arg(long, value_name = "N", requires = "copies", hide_short_help = true)]
    pub max_copies: Option<u8>,
}

impl CopyOptions {
    /// Warns if the cluster has fewer members than the requested copies.
    async fn warn_if_unattainable(&self, client: &Client) {
        if let Some(copies) = self.copies
            && let Ok(status) = client.cluster_status().await
            && status.members.len() < copies.into()
        {
            crate::cli::output::warn(&format!(
                "{copies} copies need {copies} masters or workers, but the cluster has {}; the pin \
                 stays under-replicated until more join",
                status.members.len()
            ));
        }
    }

    /// Warns of the pins that have their minimum, but not yet the requested copies.
    pub fn warn_if_lacking(&self, pins: &[ReplicasReply]) {
        let Some(copies) = self.copies else { return };
        for pin in pins.iter().filter(|pin| pin.complete < copies.into()) {
            crate::cli::output::warn(&format!(
                "{} has only {} of {copies} copies so far; `--min-copies {copies}` makes `--wait` \
                 wait for all",
                pin.cid, pin.complete
            ));
        }
    }

    /// Checks the numbers before any work is done.
    pub fn check(&self) -> Result<(), Failure> {
        self.copies
            .map(|target| Pool::new(self.min_copies, target, self.max_copies))
            .transpose()?;
        Ok(())
    }
}

/// The options of a pin other than its numbers of copies.
#[derive(Args, Debug)]
pub struct Details {
    /// Name by which `ls` finds the pin; an empty string removes the name
    #[arg(long)]
    name: Option<String>,
    /// Set a label; may be repeated; `KEY=` removes the label
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Remove the pin after this time, such as 12h or 30d [default: never]
    #[arg(long, value_name = "TIME")]
    expire_in: Option<String>,
    /// Pin for this owner; the content stays while a user or any owner has a pin of it
    #[arg(long, conflicts_with = "follow")]
    owner: Option<String>,
    /// Move the pin whenever its /ipns/ name changes, and republish the name's record
    #[arg(long)]
    follow: bool,
}

impl Details {
    /// The request, without the keys that are not given: earlier releases refuse them.
    fn request(self, copies: &CopyOptions) -> serde_json::Value {
        let mut request = json!(copies);
        let texts = [
            ("name", self.name),
            ("expire_in", self.expire_in),
            ("owner", self.owner),
        ];
        for (key, text) in texts {
            if let Some(text) = text {
                request[key] = text.into();
            }
        }

        if !self.label.is_empty() {
            request["labels"] = self.label.into_iter().collect();
        }
        if self.follow {
            request["follow"] = true.into();
        }
        request
    }
}

/// The subcommands of `cluster pin`.
#[derive(Subcommand, Debug)]
pub enum ClusterPinCommand {
    /// Pin content in the cluster: its members copy it
    #[command(after_help = json_help::<AddOutput>("\
Members fetch the content from this node or from other providers.
Pinning a CID again changes its number of copies; the old copies stay until the new ones are
complete. The pin keeps its name and labels, and expires only if `--expire-in` is given again. If an
add under another name would shorten a pin's life or lower its copies, it creates a second pin
instead.

Examples:
  ipfs-kit cluster pin add CID
  ipfs-kit cluster pin add CID --name reports/2026 --label team=sales --expire-in 30d
  ipfs-kit cluster pin add CID --copies 5  with more copies than the cluster's settings say
  ipfs-kit cluster pin add CID --wait      until it has the minimum of copies"))]
    Add {
        /// Content to pin
        #[arg(
            value_name = "CID[/PATH]",
            required = true,
            value_parser = NonEmptyStringValueParser::new()
        )]
        cids: Vec<String>,
        #[command(flatten)]
        copies: CopyOptions,
        #[command(flatten)]
        details: Details,
        /// Wait until each pin has its minimum number of copies
        #[arg(long)]
        wait: bool,
    },
    /// Move a pin to another CID in one step, with its name, labels, expiry and numbers of copies
    #[command(after_help = json_help::<AddOutput>("\
The old content stays until the new content has its copies. Removing the pin before then restores
the old pin.

Examples:
  ipfs-kit cluster pin update CID CID2"))]
    Update {
        /// CID that is pinned now
        #[arg(value_name = "FROM")]
        from: String,
        /// CID to pin instead
        #[arg(value_name = "TO")]
        to: String,
        /// Move the pin of this owner
        #[arg(long)]
        owner: Option<String>,
        /// Move the pin with this name, if FROM has several
        #[arg(long)]
        name: Option<String>,
        /// Wait until the new CID has its minimum number of copies
        #[arg(long)]
        wait: bool,
    },
    /// Remove pins from the cluster; its members drop their copies
    #[command(after_help = json_help::<remove::RemoveOutput>("Examples:
  ipfs-kit cluster pin rm CID
  ipfs-kit cluster pin rm --owner pinning:guest --all"))]
    Rm(remove::RemoveArgs),
    /// Bring back removed or forgotten pins, while members have their content
    #[command(after_help = json_help::<restore::RestoreOutput>("\
A removed pin comes back with its name, labels, owner, expiry and numbers of copies. Members keep
its content for `storage.reclaim_after`, unless they need the space. Waits for the copies, and exits
with 1 if any content is gone.

Examples:
  ipfs-kit cluster pin restore --list
  ipfs-kit cluster pin restore CID
  ipfs-kit cluster pin restore --forgotten   after `cluster restore` from an older backup"))]
    Restore(restore::RestoreArgs),
    /// List the cluster's pins
    #[command(after_help = json_help::<Listing<ClusterPin>>("Examples:
  ipfs-kit cluster pin ls
  ipfs-kit cluster pin ls --long | sort      without --long a pipe gets only the CIDs
  ipfs-kit cluster pin ls --name 'reports/*' --label team=sales --limit 50
  ipfs-kit cluster pin ls --state under-replicated"))]
    Ls(list::ListArgs),
    /// Import pins from a list of CIDs, or from another cluster's export
    #[command(after_help = json_help::<import::ImportOutput>("\
Accepts the output of `ipfs-cluster-ctl --enc=json pin ls` or `ipfs-cluster-service state export`
(with names, metadata, expiry and replication factors), the output of `cluster pin ls --format json`,
or one CID per line.
Members fetch the content, so keep the old peers running and connected.

Examples:
  echo '{\"cid\": \"CID\", \"name\": \"notes\"}' | ipfs-kit cluster pin import -"))]
    Import {
        /// The exported pin set, or - for standard input
        file: PathBuf,
    },
    /// Show where the copies of a pin are, and why one is missing
    #[command(after_help = json_help::<ReplicasReply>("Examples:
  ipfs-kit cluster pin status CID"))]
    Status {
        /// The pinned content
        #[arg(value_name = "CID[/PATH]")]
        cid: String,
    },
    /// Retry failed copies now, and make all members check their copies for missing blocks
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
struct RecoverOutput {
    /// Whether the members were notified
    told: bool,
}

/// Pins roots in the cluster.
pub async fn add(
    client: &Client,
    cids: &[String],
    copies: &CopyOptions,
    name: Option<&str>,
) -> Result<Vec<String>, ClientError> {
    copies.warn_if_unattainable(client).await;

    let mut request = json!(copies);
    if let Some(name) = name {
        request["name"] = name.into();
    }
    change(client, "/api/v1/cluster/pins", request, cids).await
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
        let reply: ClusterPinsReply = client.post_json(route, &body).await?;
        for note in &reply.notes {
            write_stderr(&format!("{}\n", printable(note)));
        }
        changed.extend(reply.cids);
    }
    Ok(changed)
}

/// Reads the status of a pin, waiting up to `wait_ms` for its copies. Only a status without
/// `wait_ms` has the copies' buckets, which costs each holder a walk of its copy.
async fn status(
    client: &Client,
    cid: &str,
    wait_ms: Option<u64>,
) -> Result<ReplicasReply, ClientError> {
    let wait = wait_ms.map(|wait_ms| wait_ms.to_string());
    let mut query = vec![("cid", cid)];
    query.extend(wait.as_deref().map(|wait| ("wait_ms", wait)));
    client.get_json("/api/v1/cluster/pins/status", &query).await
}

/// The status of the pin of this CID, or else of its version 0, which daemons of earlier
/// releases do not try by themselves.
async fn find(
    client: &Client,
    cid: &str,
    wait_ms: Option<u64>,
) -> Result<ReplicasReply, ClientError> {
    let not_found = match status(client, cid, wait_ms).await {
        Err(
            error @ ClientError::Refused {
                kind: Kind::NotFound,
                ..
            },
        ) => error,
        result => return result,
    };

    let v0 = cid::parse(cid)
        .ok()
        .filter(|cid| cid.version() == ::cid::Version::V1 && cid.codec() == Codec::DagPb.code())
        .and_then(|cid| Cid::new_v0(*cid.hash()).ok());
    let Some(v0) = v0 else {
        return Err(not_found);
    };

    match status(client, &v0.to_string(), wait_ms).await {
        // The first error names the CID as the user wrote it.
        Err(error) if error.kind() == Kind::NotFound => Err(not_found),
        result => result,
    }
}

/// Waits until a pin has its minimum number of copies. Fails once `--timeout` has passed since the
/// command `started`, or if the pin's holders stay full.
async fn wait_until_replicated(
    client: &Client,
    context: &Context,
    cid: &str,
    started: Instant,
) -> Result<ReplicasReply, Failure> {
    // `--timeout` also limits each request, so a request waits for at most half of it.
    let wait_ms = context.timeout().map_or(POLL_TIMEOUT_MS, |limit| {
        POLL_TIMEOUT_MS.min(limit.as_millis() as u64 / 2)
    });

    let mut full_before = None;
    loop {
        let left = context
            .timeout_or(None)
            .map(|limit| limit.saturating_sub(started.elapsed()));
        let status = status(
            client,
            cid,
            Some(left.map_or(wait_ms, |left| wait_ms.min(left.as_millis() as u64))),
        )
        .await?;
        if status.replicated {
            return Ok(status);
        }

        // The same count twice in a row means that the leader has found no substitute.
        let full = full_holders(&status);
        if full.is_some() && full == full_before {
            let advice = "the pin stays until `ipfs-kit cluster pin rm`";
            return Err(Failure::new(format!(
                "too few members have space for {cid}; {advice}.\n{}",
                text(&status)
            )));
        }
        full_before = full;

        if let Some(limit) = context
            .timeout_or(None)
            .filter(|limit| started.elapsed() >= *limit)
        {
            return Err(Failure::new(format!(
                "too few copies after {limit:?}; the pin stays.\n{}",
                text(&status)
            )));
        }
    }
}

/// The number of holders that lack the space for a pin, if no other holder can still copy it.
fn full_holders(status: &ReplicasReply) -> Option<usize> {
    let mut full = 0;
    for copy in &status.copies {
        match (copy.state(), &copy.reason) {
            (ReplicaState::Failed, Some(reason))
                if CopyFailure::from_reason(reason).is_out_of_space =>
            {
                full += 1
            }
            (ReplicaState::Pinned, _) | (ReplicaState::Away, None) => {}
            _ => return None,
        }
    }
    (full > 0).then_some(full)
}

async fn cids_of(
    client: &Client,
    context: &Context,
    arguments: Vec<String>,
) -> Result<Vec<String>, ClientError> {
    let mut cids = Vec::with_capacity(arguments.len());
    for argument in arguments {
        cids.push(cid_of(client, context, argument).await?);
    }
    Ok(cids)
}

/// Waits until each pin has its minimum number of copies; `--timeout` counts from `started`.
pub async fn wait_for_copies(
    client: &Client,
    context: &Context,
    cids: &[String],
    started: Instant,
) -> Result<Vec<ReplicasReply>, Failure> {
    let waits = stream::iter(cids)
        .map(|cid| wait_until_replicated(client, context, cid, started))
        .buffered(CONCURRENT_STATUS);
    with_waiting_line(context, "copies", waits.try_collect()).await
}

/// Prints new pins. If `wait` has the start time of the command, first waits for their copies.
async fn show_added(
    client: &Client,
    context: &Context,
    added: Vec<String>,
    wait: Option<Instant>,
) -> Result<(), Failure> {
    let pins = match wait {
        Some(started) => wait_for_copies(client, context, &added, started).await?,
        None => {
            context
                .note("note: members make the copies in the background; `--wait` waits for them");
            Vec::new()
        }
    };

    // No member may have the content yet, but scripts read the word `pinned`.
    let verb = if std::io::stdout().is_terminal() {
        "accepted"
    } else {
        "pinned"
    };
    let output = AddOutput { pins, added };
    context.show(&output, || {
        let lines: Vec<_> = if output.pins.is_empty() {
            output
                .added
                .iter()
                .map(|cid| format!("{verb} {cid}"))
                .collect()
        } else {
            output.pins.iter().map(text).collect()
        };
        lines.join("\n")
    })
}

pub async fn pin(
    command: ClusterPinCommand,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let started = time::now();
    match command {
        ClusterPinCommand::Add {
            cids,
            copies,
            details,
            wait,
        } => {
            let cids = if details.follow {
                cids
            } else {
                cids_of(client, context, cids).await?
            };
            let adding = change(
                client,
                "/api/v1/cluster/pins",
                details.request(&copies),
                &cids,
            );
            let added = with_waiting_line(context, "the cluster's log", adding).await?;
            warn_of_jose_roots(&added);
            copies.warn_if_unattainable(client).await;
            show_added(client, context, added, wait.then_some(started)).await
        }
        ClusterPinCommand::Update {
            from,
            to,
            owner,
            name,
            wait,
        } => {
            let cids = cids_of(client, context, vec![from, to]).await?;
            let mut request = json!({"from": cids[0], "to": cids[1], "owner": owner});
            if let Some(name) = name {
                request["name"] = name.into();
            }

            let updating =
                client.post_json::<ClusterPinsReply>("/api/v1/cluster/pins/update", &request);
            let added = with_waiting_line(context, "the cluster's log", updating)
                .await?
                .cids;
            if !wait && cids[0] != cids[1] {
                context.note(&format!(
                    "{} stays until {} has its copies",
                    cids[0], cids[1]
                ));
            }
            show_added(client, context, added, wait.then_some(started)).await
        }
        ClusterPinCommand::Rm(args) => remove::run(args, client, context).await,
        ClusterPinCommand::Restore(args) => restore::run(args, client, context).await,
        ClusterPinCommand::Ls(args) => list::run(args, client, context).await,
        ClusterPinCommand::Import { file } => import::run(file, client, context).await,
        ClusterPinCommand::Status { cid } => {
            let cid = cid_of(client, context, cid).await?;
            let status =
                with_waiting_line(context, "the leader's answer", find(client, &cid, None)).await?;
            let names = super::names::Names::read(client).await;
            context.show(&status, || names.annotate(&text(&status)))
        }
        ClusterPinCommand::Recover => {
            let _: ClusterPinsReply = client
                .post_json("/api/v1/cluster/pins/recover", &json!({}))
                .await?;
            context.show(&RecoverOutput { told: true }, || {
                "the members are retrying their failed copies".into()
            })
        }
    }
}

/// Continues the first line of a status. If parts lack copies, the holders of the weakest one
/// follow.
fn parts_text(parts: &PartsReply) -> String {
    let mut out = format!(", in {} parts on {} members", parts.total, parts.members);
    if parts.lacking == 0 {
        return out;
    }

    out.push_str(&format!("\nparts with too few copies: {}", parts.lacking));
    for PathAtRisk { path, copies } in parts.at_risk.iter().take(SHOWN_PATHS) {
        let risk = match copies {
            0 => "no copy".into(),
            1 => "1 copy".into(),
            _ => format!("{copies} copies"),
        };
        out.push_str(&format!("\n  {}: {risk}", printable(path)));
    }
    if parts.at_risk.len() > SHOWN_PATHS {
        out.push_str(&format!(
            "\n  and {} more, which `--format json` lists",
            parts.at_risk.len() - SHOWN_PATHS
        ));
    }
    if parts.more_at_risk && !parts.at_risk.is_empty() {
        out.push_str("\n  further paths are at risk and not listed");
    }

    out.push_str("\nholders of the weakest part:");
    out
}

fn text(status: &ReplicasReply) -> String {
    let short = if status.replicated {
        ""
    } else {
        ", fewer than the minimum"
    };
    let mut out = format!(
        "{}: {} of {} copies{short}",
        status.cid, status.complete, status.target
    );
    if let Some(parts) = &status.parts {
        out.push_str(&parts_text(parts));
    }

    let are_parts_complete = status
        .parts
        .as_ref()
        .is_some_and(|parts| parts.lacking == 0);
    for copy in status.copies.iter().filter(|_| !are_parts_complete) {
        let zone = copy
            .zone
            .as_ref()
            .map(|zone| format!(" in {}", printable(zone)))
            .unwrap_or_default();
        out.push_str(&format!(
            "\n  {} {}{zone}{}",
            copy.peer,
            copy.state,
            printable(&copy.remarks())
        ));
    }

    for note in &status.risk.notes {
        out.push_str(&format!("\n  {}", printable(note)));
    }
    if status.copies.len() < status.target as usize {
        out.push_str(
            "\n  no further holder is chosen; if this persists, the cluster has too few members \
             (see `ipfs-kit cluster peers`)",
        );
    }

    for entry in &status.entries {
        match list::details(entry) {
            details if entry.cid != status.cid => {
                out.push_str(&format!("\nkept until {} is copied{details}", entry.cid))
            }
            details if details.is_empty() => {}
            details => out.push_str(&format!("\npin:{details}")),
        }
    }
    out
}
