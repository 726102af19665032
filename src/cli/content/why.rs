//! `why`: the holds that keep a CID.

use clap::Args;

use ipfs_kit_base::time;
use ipfs_kit_client::routes;
use ipfs_kit_server::http::rest::why::{ClusterHold, HeldRoot, OwnerReply, WhyReply};
use ipfs_kit_store::pins::OwnerKind;

use super::resolve::cid_of;
use crate::cli::{
    Context, Failure, Need, cluster::names::Names, json_help, output::printable::printable, reach,
};

/// Lists the holds that retain a CID on this node and in its cluster: their owners and expiry, and
/// where the copies are.
#[derive(Args, Debug)]
#[command(after_help = json_help::<WhyReply>("A CID inside a held folder, version or result is \
found too. If the lists may be incomplete, the reason is printed and the exit code is 1.

Examples:
  ipfs-kit why CID"))]
pub(crate) struct WhyArgs {
    /// A CID, or a path below one
    #[arg(value_name = "CID[/PATH]")]
    path: String,
}

pub(crate) async fn run(args: WhyArgs, context: &Context) -> Result<(), Failure> {
    let node = reach::node(context, Need::Read).await?;
    let client = node.client();
    let reading = async {
        let cid = cid_of(client, context, args.path).await?;
        client.call(routes::WHY, &[("cid", &cid)]).await
    };
    let reply = reading.await;
    let names = Names::read(client).await;
    node.close().await;

    let reply = reply?;
    context.show(&reply, || names.substitute(&text(&reply)))?;
    if reply.gaps.is_empty() {
        Ok(())
    } else {
        Err(Failure::new(names.substitute(&reply.gaps.join("\n"))))
    }
}

fn text(reply: &WhyReply) -> String {
    let mut lines: Vec<String> = reply.cluster.iter().flat_map(cluster_lines).collect();

    if !reply.node.is_empty() {
        lines.push("on this node:".into());
    }
    for hold in &reply.node {
        lines.push(format!(
            "  {}{}",
            owner_text(&hold.owner),
            inside_text(hold.inside.as_deref())
        ));
    }

    if lines.is_empty() {
        lines.push(format!("found nothing that keeps {}", reply.cid));
    }
    if reply.node.is_empty() && reply.stored {
        lines.push("this node stores it without a hold; `ipfs-kit repo gc` removes it here".into());
    }

    lines
        .iter()
        .map(|line| printable(line))
        .collect::<Vec<_>>()
        .join("\n")
}

fn cluster_lines(root: &HeldRoot) -> Vec<String> {
    let mut lines = vec![format!(
        "in the cluster{}:",
        inside_text(root.inside.as_deref())
    )];
    lines.extend(
        root.holds
            .iter()
            .map(|hold| format!("  {}", hold_text(hold))),
    );

    let complete = root.copies.iter().filter(|copy| copy.is_pinned()).count();
    let parts = root
        .parts
        .map(|parts| format!(", spread in {parts} parts"))
        .unwrap_or_default();
    lines.push(format!("  {complete} of {} copies{parts}", root.target));
    if root.parts.is_none() {
        for copy in &root.copies {
            lines.push(format!(
                "    {} {}{}",
                copy.peer,
                copy.state,
                copy.remarks()
            ));
        }
    }
    lines.extend(root.risk.notes.iter().map(|note| format!("  {note}")));
    lines
}

fn hold_text(hold: &ClusterHold) -> String {
    let mut parts = vec![owner_text(&hold.owner)];
    if let Some(name) = &hold.name {
        parts.push(format!("named {name}"));
    }
    match hold.copies {
        Some(1) => parts.push("1 copy".into()),
        Some(copies) => parts.push(format!("{copies} copies")),
        None => {}
    }

    parts.push(match (&hold.replaced_by, hold.expires_ms) {
        (Some(successor), _) => format!("until {successor} is copied"),
        (None, Some(end)) => format!("until {}", time::utc(end)),
        (None, None) if hold.owner.kind == OwnerKind::TaskResult.as_str() => {
            "until the task's record expires".into()
        }
        (None, None) => "until it is removed".into(),
    });
    parts.join(", ")
}

pub(crate) fn owner_text(owner: &OwnerReply) -> String {
    let kind = owner.kind.replace('_', " ");
    match &owner.owner {
        Some(name) => format!("{kind} ({name})"),
        None => kind,
    }
}

fn inside_text(root: Option<&str>) -> String {
    root.map(|root| format!(", inside {root}"))
        .unwrap_or_default()
}
