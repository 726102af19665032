//! `cluster usage`.

use super::names::Names;
pub(super) use crate::http::rest::usage::UsageReply;
use crate::{
    cli::{
        Context, Failure,
        content::why::owner_text,
        output::{bytes, printable::printable},
        tasks::task::with_waiting_line,
    },
    cluster::{model::MemberState, view::ShownState},
    http::Client,
};

pub async fn run(client: &Client, context: &Context) -> Result<(), Failure> {
    let reading = client.get_json("/api/v1/cluster/usage", &[]);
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

    if usage.unmeasured > 0 {
        lines.push(format!(
            "\nroots that no member could measure, counted as 0 B: {}",
            usage.unmeasured
        ));
    }
    lines.join("\n")
}
