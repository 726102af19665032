//! The leechers in `cluster status` and `cluster peers`.

use crate::{
    base::time,
    cli::{Context, Failure, output},
    http::{
        Client,
        rest::{
            leechers::{LeechersReply, ListedLeecher},
            member_names::NamedStatus,
        },
    },
};

pub async fn read(client: &Client) -> Result<Vec<ListedLeecher>, Failure> {
    let reply: LeechersReply = client.get_json("/api/v1/cluster/leechers", &[]).await?;
    if reply.truncated {
        output::warn("the cluster has more leechers than it records, so some are not listed");
    }
    Ok(reply.leechers)
}

/// As [`read`], but a failure is only a note: the other members can be listed without a leader, and
/// by daemons of earlier releases.
pub async fn read_or_note(
    status: &NamedStatus,
    client: &Client,
    context: &Context,
) -> Vec<ListedLeecher> {
    if status.leader.is_none() {
        context.note("note: leechers are not listed without a leader");
        return Vec::new();
    }

    read(client).await.unwrap_or_else(|failure| {
        let reason = failure.text().unwrap_or_default();
        context.note(&format!("note: failed to list the leechers: {reason}"));
        Vec::new()
    })
}

/// The peer ID, the role and the last contact, of which the cluster records only the day.
pub fn describe(leecher: &ListedLeecher) -> String {
    let seen = leecher.seen_ms.map(time::utc).unwrap_or_default();
    let contact = match seen.split_once(' ') {
        _ if leecher.connected => "connected".to_owned(),
        Some((day, _)) => format!("seen {day}"),
        None => "not connected".to_owned(),
    };
    format!("{} leecher {contact}", leecher.id)
}
