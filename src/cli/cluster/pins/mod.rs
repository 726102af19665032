//! `cluster pin`: pins with copies on several members.

mod import;
mod list;
mod pin_set;
mod remove;
mod restore;
mod update;
mod wait;

use std::{io::IsTerminal, path::PathBuf, time::Instant};

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, ClientError, routes};
use ipfs_kit_cluster::Pool;
use ipfs_kit_member::catalog::Labels;
use ipfs_kit_server::http::{
    model::{ClusterPinsReply, ReplicasReply},
    rest::{
        cluster_pins::PinsRequest,
        pin_catalog::{ClusterPin, label},
        pin_changes::AddRequest,
        pin_parts::{PartsReply, PathAtRisk},
    },
};

pub(crate) use self::wait::wait_for_copies;
use crate::cli::{
    Context, Failure, Listing,
    content::resolve::cid_of,
    json_help,
    output::{printable::printable, write_stderr},
    tasks::task::with_waiting_line,
};

/// The maximum number of under-replicated paths in a text status.
const SHOWN_PATHS: usize = 20;
const CIDS_PER_REQUEST: usize = 500;
/// The number of concurrent status requests. Each takes two round trips to the leader.
const CONCURRENT_STATUS: usize = 32;

/// The numbers of copies of a pin, as the route takes them.
#[derive(Args, Debug)]
pub(crate) struct CopyOptions {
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
    fn request(&self) -> PinsRequest {
        PinsRequest {
            cids: Vec::new(),
            copies: self.copies,
            min_copies: self.min_copies,
            max_copies: self.max_copies,
        }
    }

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

    /// Checks the numbers before any work is done.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.copies
            .map(|target| Pool::new(self.min_copies, target, self.max_copies))
            .transpose()?;
        Ok(())
    }
}

/// The options of a pin other than its numbers of copies.
#[derive(Args, Debug)]
pub(crate) struct Details {
    /// Name by which `ls` finds the pin; each name is a pin of its own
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
    fn request(self, copies: &CopyOptions) -> AddRequest {
        AddRequest {
            pins: copies.request(),
            name: self.name,
            labels: Some(Labels::from_iter(self.label)),
            expire_in: self.expire_in,
            owner: self.owner,
            follow: Some(self.follow),
        }
    }
}

/// The subcommands of `cluster pin`.
#[derive(Subcommand, Debug)]
pub(crate) enum ClusterPinCommand {
    /// Pin content in the cluster: its members copy it
    #[command(after_help = json_help::<AddOutput>("\
Members fetch the content from this node or from other providers.
A pin belongs to the member or token that made it. Adding your pin again under the same name can give
it labels, a later expiry or more copies; `update` renames, shortens or weakens it.

Examples:
  ipfs-kit cluster pin add CID
  ipfs-kit cluster pin add CID --name reports/2026 --label team=sales --expire-in 30d
  ipfs-kit cluster pin add CID --copies 5  with more copies than the cluster's settings say
  ipfs-kit cluster pin add CID --wait      until it has its copies"))]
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
        /// Wait until each pin has its copies, as far as live members can hold them
        #[arg(long)]
        wait: bool,
    },
    /// Change a pin's name, labels, expiry or copies, or move it to another CID in one step
    #[command(after_help = json_help::<AddOutput>("\
The pin keeps the details that are not given. After a move, the old content stays until the new
content has its copies. Removing the pin before then restores the old pin.

Examples:
  ipfs-kit cluster pin update CID CID2
  ipfs-kit cluster pin update CID2 --rename reports/2027 --expire-in 90d --copies 1"))]
    Update(update::UpdateArgs),
    /// Remove your pins from the cluster; its members drop their copies
    #[command(after_help = json_help::<remove::RemoveOutput>("\
A pin that another member or token made needs `--name` or `--all`.

Examples:
  ipfs-kit cluster pin rm CID
  ipfs-kit cluster pin rm --owner pinning:guest --all"))]
    Rm(remove::RemoveArgs),
    /// Bring back removed or forgotten pins, while members have their content
    #[command(after_help = json_help::<restore::RestoreOutput>("\
A removed pin comes back with its name, labels, owner, expiry and numbers of copies. Members keep
its content for `storage.reclaim_after`, by default 7 days, unless they need the space. Waits for the
copies, and exits with 1 if any content is gone.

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
pub(crate) async fn add(
    client: &Client,
    cids: &[String],
    copies: &CopyOptions,
    name: Option<&str>,
) -> Result<Vec<String>, ClientError> {
    copies.warn_if_unattainable(client).await;

    let request = AddRequest {
        pins: copies.request(),
        name: name.map(Into::into),
        ..AddRequest::default()
    };
    add_all(client, request, cids).await
}

/// Posts `body` with the CIDs, in parts that fit into a request.
async fn add_all(
    client: &Client,
    mut request: AddRequest,
    cids: &[String],
) -> Result<Vec<String>, ClientError> {
    let mut changed = Vec::new();
    for part in cids.chunks(CIDS_PER_REQUEST) {
        request.pins.cids = part.to_vec();
        let reply = client.post(routes::CLUSTER_PINS_ADD, &request).await?;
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
    client.call(routes::CLUSTER_PINS_STATUS, &query).await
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

pub(crate) async fn pin(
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
            let adding = add_all(client, details.request(&copies), &cids);
            let added = with_waiting_line(context, "the cluster's log", adding).await?;
            copies.warn_if_unattainable(client).await;
            show_added(client, context, added, wait.then_some(started)).await
        }
        ClusterPinCommand::Update(args) => update::run(args, client, context).await,
        ClusterPinCommand::Rm(args) => remove::run(args, client, context).await,
        ClusterPinCommand::Restore(args) => restore::run(args, client, context).await,
        ClusterPinCommand::Ls(args) => list::run(args, client, context).await,
        ClusterPinCommand::Import { file } => import::run(file, client, context).await,
        ClusterPinCommand::Status { cid } => {
            let cid = cid_of(client, context, cid).await?;
            let asking = status(client, &cid, None);
            let status = with_waiting_line(context, "the leader's answer", asking).await?;
            let names = super::names::Names::read(client).await;
            context.show(&status, || names.annotate(&text(&status)))
        }
        ClusterPinCommand::Recover => {
            let _: ClusterPinsReply = client.call(routes::CLUSTER_PINS_RECOVER, &[]).await?;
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
        match list::details_among(entry, status.entries.iter()) {
            details if entry.cid != status.cid => {
                out.push_str(&format!("\nkept until {} is copied{details}", entry.cid))
            }
            details if details.is_empty() => {}
            details => out.push_str(&format!("\npin:{details}")),
        }
    }
    out
}
