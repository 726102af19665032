//! `cluster status`, whose text fits in 100 columns.

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_net::Privacy;
use ipfs_kit_server::http::{
    model::MemberReply,
    rest::{leechers::ListedLeecher, member_names::NamedStatus},
};

use super::{leechers, names::Names};
use crate::cli::{
    Context, Failure, args::Format, output::printable::printable, tasks::task::with_waiting_line,
};

const WIDTH: usize = 100;
const LABEL_WIDTH: usize = 11;
/// The columns that a member's line leaves for its name.
const NAME_WIDTH: usize = 23;
/// The columns that a leecher's line leaves for its name.
const LEECHER_NAME_WIDTH: usize = 21;
const MAX_LEECHER_LINES: usize = 10;

pub(super) async fn read(client: &Client, context: &Context) -> Result<NamedStatus, Failure> {
    Ok(with_waiting_line(
        context,
        "a master's answer",
        client.call(routes::CLUSTER_STATUS, &[]),
    )
    .await?)
}

pub(super) async fn run(check: bool, client: &Client, context: &Context) -> Result<(), Failure> {
    let status = read(client, context).await?;
    let mut warnings = status.warnings.clone();
    let mut notes = status.notes.clone();
    if !warnings.is_empty() || !notes.is_empty() {
        let names = Names::read(client).await;
        for text in warnings.iter_mut().chain(&mut notes) {
            *text = names.substitute(text);
        }
    }

    let leechers = match context.common.format {
        Format::Text => leechers::read_or_note(&status, client, context).await,
        _ => Vec::new(),
    };

    context.show(&status, || text(&status, &leechers, &warnings, &notes))?;
    if check && !status.healthy {
        Err(Failure::new("the cluster needs attention"))
    } else {
        Ok(())
    }
}

/// A label and its text, wrapped between words.
fn field(label: &str, text: &str) -> String {
    let mut out = format!("{label:0$}", LABEL_WIDTH - 1);
    let mut column = LABEL_WIDTH - 1;
    for word in text.split_whitespace() {
        let width = 1 + word.chars().count();
        if column + width > WIDTH && column >= LABEL_WIDTH {
            column = LABEL_WIDTH - 1;
            out += &format!("\n{:column$}", "");
        }
        out += &format!(" {word}");
        column += width;
    }
    out
}

/// Shortens a long name in the middle, because the names in one cluster tend to differ at either
/// end.
fn shortened(name: Option<&str>, width: usize) -> String {
    let name: Vec<char> = printable(name.unwrap_or("-")).chars().collect();
    match name.len() {
        length if length <= width => name.iter().collect(),
        length => name[..width / 2]
            .iter()
            .chain(&['~'])
            .chain(&name[length - width / 2..])
            .collect(),
    }
}

fn text(
    status: &NamedStatus,
    leechers: &[ListedLeecher],
    warnings: &[String],
    notes: &[String],
) -> String {
    let health = match warnings {
        [] => "ok".into(),
        [only] => format!("needs attention: {only}"),
        [first, more @ ..] => format!("needs attention: {first} (and {} more below)", more.len()),
    };
    let privacy = match status.privacy {
        Privacy::Open => "open: any peer hears the cluster's topics and reads its content",
        Privacy::Topics => {
            "topics: only members hear them; any peer that knows a CID reads its content"
        }
        Privacy::Private => "private: only members get content and hear the topics",
    };

    let full_name = |name: Option<&str>| printable(name.unwrap_or_default());
    let leader = status
        .members
        .iter()
        .find(|one| Some(&one.member.peer) == status.leader.as_ref());
    let me = &status.me;
    let leader_name = full_name(leader.and_then(|leader| leader.name.as_deref()));

    let mut lines = vec![
        field("health", &health),
        field("cluster", &status.cluster),
        field(
            "this node",
            &format!(
                "{} ({}) {}",
                me.member.peer,
                me.member.role,
                full_name(me.name.as_deref())
            ),
        ),
        field(
            "leader",
            &format!(
                "{} {leader_name}",
                status.leader.as_deref().unwrap_or("unknown")
            ),
        ),
        field("term", &status.term.to_string()),
        field("committed", &status.committed.to_string()),
        field("applied", &status.applied.to_string()),
        field("features", &format!("level {}", status.feature_level)),
        field("privacy", privacy),
    ];
    if let Some(seconds) = status.backup_age_seconds {
        let span = |seconds: u64| time::span(seconds.saturating_mul(1_000));
        let read = match status.backup_read_age_seconds {
            Some(seconds) => format!("all read within {}", span(seconds)),
            None => "not all read yet".into(),
        };
        lines.push(field("backup", &format!("{} old; {read}", span(seconds))));
    }
    lines.push("members".into());

    let names: Vec<_> = status
        .members
        .iter()
        .map(|one| shortened(one.name.as_deref(), NAME_WIDTH))
        .collect();
    let width = names.iter().map(String::len).max().unwrap_or(0);
    for (one, name) in status.members.iter().zip(names) {
        let MemberReply {
            peer,
            role,
            state,
            voter,
            ..
        } = &one.member;
        lines.push(format!(
            "  {name:width$} {peer} {role} {state}{}",
            if *voter { " voter" } else { "" }
        ));
    }

    let width = width.min(LEECHER_NAME_WIDTH);
    for leecher in leechers.iter().take(MAX_LEECHER_LINES) {
        let name = shortened(leecher.name.as_deref(), LEECHER_NAME_WIDTH);
        lines.push(format!("  {name:width$} {}", leechers::describe(leecher)));
    }
    if leechers.len() > MAX_LEECHER_LINES {
        lines.push(format!(
            "  `ipfs-kit cluster peers` lists all {} leechers",
            leechers.len()
        ));
    }

    lines.extend(
        warnings
            .iter()
            .skip(1)
            .map(|warning| field("warning", warning)),
    );
    lines.extend(notes.iter().map(|note| field("note", note)));
    lines.join("\n")
}
