//! `cluster usage`.

use ipfs_kit_client::{Client, routes};
use ipfs_kit_cluster::{model::MemberState, view::ShownState};
use ipfs_kit_server::http::rest::usage::MemberUsage;

use super::names::Names;
use crate::cli::{
    Context, Failure,
    content::why::owner_text,
    output::{bytes, printable::printable},
    tasks::task::with_waiting_line,
};
pub(super) use ipfs_kit_server::http::rest::usage::UsageReply;

pub(super) async fn run(client: &Client, context: &Context) -> Result<(), Failure> {
    let reading = client.call(routes::CLUSTER_USAGE, &[]);
    let usage: UsageReply = with_waiting_line(context, "the members' sizes", reading).await?;

    let names = Names::read(client).await;
    context.show(&usage, || names.substitute(&text(&usage)))
}

fn text(usage: &UsageReply) -> String {
    let row = |roots: &str, size: &str, more: &str, name: &str| {
        format!("{roots:>8}  {size:>10}  {more:>10}  {name}")
    };

    let mut lines = vec![row("ROOTS", "SIZE", "ALL COPIES", "OWNER")];
    for owner in &usage.owners {
        let name = printable(&owner_text(&owner.owner));
        lines.push(row(
            &owner.roots.to_string(),
            &bytes(owner.bytes),
            &bytes(owner.copied_bytes),
            &name,
        ));
    }

    lines.extend([String::new(), row("COPIES", "SIZE", "FREE", "MEMBER")]);
    for member in &usage.members {
        let free = member.disk_free.map_or_else(|| "unknown".into(), bytes);
        let state =
            if ShownState::parse(&member.state) == Some(ShownState::Logged(MemberState::Alive)) {
                String::new()
            } else {
                format!(" ({})", member.state)
            };
        lines.push(row(
            &member.roots.to_string(),
            &bytes(member.bytes),
            &free,
            &format!("{}{state}", member.peer),
        ));
    }

    lines.push(String::new());
    lines.extend(store_lines(&usage.members));

    if usage.unmeasured > 0 {
        lines.push(format!(
            "\nroots that no member could measure, counted as 0 B: {}",
            usage.unmeasured
        ));
    }
    lines.join("\n")
}

/// The table of the members' stores, and a line for each member that has forgotten copies.
fn store_lines(members: &[MemberUsage]) -> Vec<String> {
    let row = |cells: [String; 5], name: &str| {
        let cells = cells.map(|cell| format!("{cell:>10}"));
        format!("{}  {name}", cells.join("  "))
    };

    let heads = ["USED", "HELD", "USER'S", "SPARE", "OVERHEAD"];
    let mut lines = vec![row(heads.map(String::from), "MEMBER")];
    let mut notes = Vec::new();
    for member in members {
        let Some(store) = &member.store else {
            lines.push(row(heads.map(|_| "unknown".into()), &member.peer));
            continue;
        };

        let sizes = [
            store.used_bytes,
            store.held_bytes,
            store.user_bytes,
            store.spare_bytes,
            store.overhead_bytes,
        ];
        lines.push(row(sizes.map(bytes), &member.peer));
        if store.forgotten_bytes > 0 {
            notes.push(format!(
                "{} holds {} that the masters forgot; run `ipfs-kit cluster pin restore --forgotten` \
                 or `ipfs-kit cluster gc --forgotten`",
                member.peer,
                bytes(store.forgotten_bytes)
            ));
        }
    }

    lines.extend(notes);
    lines
}
