//! `cluster gc`: collects garbage on all masters and workers.

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::{
    cluster_gc::{ClusterGcReply, CollectedMember, UncollectedMember},
    usage::UsageReply,
};

use super::names::Names;
use crate::cli::{
    Context, Failure,
    output::{bytes, printable::printable},
    tasks::task::with_waiting_line,
};

#[derive(Args, Debug)]
pub(crate) struct GcArgs {
    /// Delete nothing, and show what each member would delete
    #[arg(long)]
    dry_run: bool,
    /// Also delete the copies of pins that the masters forgot, which may be the only ones
    #[arg(long)]
    forgotten: bool,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct GcOutput {
    #[serde(flatten)]
    reply: ClusterGcReply,
    /// With --dry-run, the most that each member would delete
    garbage: Vec<Garbage>,
}

#[derive(Serialize, JsonSchema)]
struct Garbage {
    /// Peer ID of the member
    peer: String,
    /// Bytes of unpinned content that users added or fetched there
    user_bytes: u64,
    /// Bytes of the cluster's released content, whose removal could still be undone
    spare_bytes: u64,
    /// With --forgotten, bytes of the copies that the masters forgot
    forgotten_bytes: u64,
}

pub(super) async fn run(args: GcArgs, client: &Client, context: &Context) -> Result<(), Failure> {
    // A collection can take long, so only an explicit `--timeout` limits it.
    let patient = client.clone().with_timeout(context.timeout_or(None));
    let output = if args.dry_run {
        with_waiting_line(context, "the members' stores", measure(&args, &patient)).await?
    } else {
        with_waiting_line(
            context,
            "the members' collections",
            collect(&args, &patient),
        )
        .await?
    };

    let GcOutput { reply, garbage } = &output;
    let names = Names::read(client).await;
    let collected = reply.members.iter().map(line);
    let lines = Vec::from_iter(collected.chain(garbage.iter().map(garbage_line)));
    context.show(&output, || names.annotate(&lines.join("\n")))?;

    let keepers = reply.keep_forgotten.iter().map(|peer| names.annotate(peer));
    let keepers = Vec::from_iter(keepers).join(", ");
    if !reply.failed.is_empty() {
        return Err(failure(&args, reply, lines.len(), &names));
    }
    if args.forgotten && !keepers.is_empty() {
        let message = format!("failed to delete the forgotten copies on {keepers}; try again");
        return Err(Failure::new(message));
    }
    if !keepers.is_empty() {
        context.note(&format!(
            "the copies that the masters forgot stay on {keepers}; \
             `ipfs-kit cluster pin restore --forgotten` pins them, and `--forgotten` deletes them"
        ));
    }
    Ok(())
}

async fn collect(args: &GcArgs, client: &Client) -> Result<GcOutput, Failure> {
    let query = Vec::from_iter(args.forgotten.then_some(("forgotten", "true")));
    Ok(GcOutput {
        reply: client.call(routes::CLUSTER_GC, &query).await?,
        garbage: Vec::new(),
    })
}

async fn measure(args: &GcArgs, client: &Client) -> Result<GcOutput, Failure> {
    let usage: UsageReply = client.call(routes::CLUSTER_USAGE, &[]).await?;
    let mut reply = ClusterGcReply::default();
    let mut garbage = Vec::new();

    for member in usage.members {
        let peer = member.peer;
        let Some(store) = member.store else {
            let error = "it is away or too slow".into();
            reply.failed.push(UncollectedMember { peer, error });
            continue;
        };

        if store.forgotten_bytes > 0 && !args.forgotten {
            reply.keep_forgotten.push(peer.clone());
        }
        garbage.push(Garbage {
            peer,
            user_bytes: store.user_bytes,
            spare_bytes: store.spare_bytes,
            forgotten_bytes: store.forgotten_bytes * u64::from(args.forgotten),
        });
    }
    Ok(GcOutput { reply, garbage })
}

/// `answered` is the number of the other members.
fn failure(args: &GcArgs, reply: &ClusterGcReply, answered: usize, names: &Names) -> Failure {
    let verb = if args.dry_run { "measure" } else { "collect" };
    let failed = reply.failed.len();
    let mut message = format!(
        "failed to {verb} garbage on {failed} of {} members:",
        answered + failed
    );

    for member in &reply.failed {
        message.push_str(&format!(
            "\n  {}: {}",
            names.annotate(&member.peer),
            printable(&member.error)
        ));
    }
    Failure::new(message)
}

fn line(member: &CollectedMember) -> String {
    let mut line = format!(
        "{} freed {}, {} used",
        member.peer,
        bytes(member.freed_bytes),
        bytes(member.used_bytes)
    );
    if member.freed_bytes == 0 && member.removed_blocks > 0 {
        let blocks = ipfs_kit_base::units::plural(member.removed_blocks, "block");
        line.push_str(&format!("; deleted {blocks}, whose space returns later"));
    }
    line
}

fn garbage_line(garbage: &Garbage) -> String {
    let mut line = format!(
        "{} would delete up to {} of its users, and {} spare",
        garbage.peer,
        bytes(garbage.user_bytes),
        bytes(garbage.spare_bytes)
    );
    if garbage.forgotten_bytes > 0 {
        line.push_str(&format!(
            ", and {} forgotten",
            bytes(garbage.forgotten_bytes)
        ));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_blocks_are_named_only_if_they_have_freed_nothing() {
        let line_of = |removed_blocks, freed_bytes| {
            line(&CollectedMember {
                peer: "worker".into(),
                removed_blocks,
                freed_bytes,
                used_bytes: 100,
            })
        };

        assert!(line_of(3, 0).contains("deleted 3 blocks"));
        assert!(!line_of(3, 50).contains("deleted"));
        assert!(!line_of(0, 0).contains("deleted"));
    }
}
