//! The leechers in `cluster status` and `cluster peers`.

use ipfs_kit_base::time;
use ipfs_kit_client::{Client, routes};
use ipfs_kit_server::http::rest::{
    leechers::{LeechersReply, ListedLeecher},
    member_names::NamedStatus,
};

use crate::cli::{Context, Failure, output};

pub(super) async fn read(client: &Client) -> Result<Vec<ListedLeecher>, Failure> {
    let reply: LeechersReply = client.call(routes::CLUSTER_LEECHERS, &[]).await?;
    if reply.truncated {
        output::warn("the cluster has more leechers than it records, so some are not listed");
    }
    Ok(reply.leechers)
}

/// As [`read`], but a failure is only a note: the other members can be listed without a leader.
pub(super) async fn read_or_note(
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
pub(super) fn describe(leecher: &ListedLeecher) -> String {
    let seen = leecher.seen_ms.map(time::utc).unwrap_or_default();
    let contact = match seen.split_once(' ') {
        _ if leecher.connected => "connected".to_owned(),
        Some((day, _)) => format!("seen {day}"),
        None => "not connected".to_owned(),
    };
    format!("{} leecher {contact}", leecher.id)
}
