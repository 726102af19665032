//! The findings of `doctor` about the hosts through which a node finds its network.

use std::time::Duration;

use futures::{StreamExt, stream};

use ipfs_kit_base::{Multiaddr, time, units::plural};
use ipfs_kit_net::NetError;
use ipfs_kit_node::{Node, Online};

use super::doctor::{Finding, finding};

const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Only so many bootstrap peers are dialled, all at once.
const MAX_DIALS: usize = 32;

/// Reads the AutoConf document, if the node uses one.
pub(super) async fn check_autoconf(node: &Node) -> Option<Finding> {
    let refresh = Box::pin(node.refresh_autoconf()).await?;
    let url = refresh.url;

    Some(match refresh.outcome {
        Ok(hosts) => {
            let peers = plural(hosts.bootstrap.len(), "bootstrap peer");
            let routers = plural(hosts.routers.len(), "router");
            let found = format!("The AutoConf document {url} lists {peers} and {routers}.");
            finding("autoconf", found, None)
        }
        Err(reason) => {
            let in_use = match refresh.fetched_ms {
                Some(time_ms) => format!("the copy of {}", time::utc(time_ms)),
                None => "its built-in bootstrap peers and routers".into(),
            };
            let advice = format!(
                "The node uses {in_use}. If the document is gone for good, set `network.autoconf` \
                 to another, or to none."
            );
            let found = format!("The AutoConf document {url} cannot be read: {reason}.");
            finding("autoconf", found, Some(advice))
        }
    })
}

/// Dials the bootstrap peers, and names those that do not answer.
pub(super) async fn check_bootstrap(online: &Online) -> Option<Finding> {
    let discovery = online.net.discovery();
    let dial = |address: Multiaddr| async move {
        let dialling = discovery.dial_bootstrap_peer(address.clone());
        match tokio::time::timeout(DIAL_TIMEOUT, dialling).await {
            Ok(Err(NetError::OwnAddress)) => None,
            outcome => Some((address, matches!(outcome, Ok(Ok(()))))),
        }
    };

    let listed = discovery.bootstrap_peers().into_iter().take(MAX_DIALS);
    let outcomes: Vec<_> = stream::iter(listed)
        .map(dial)
        .buffered(MAX_DIALS)
        .collect()
        .await;
    let tried = outcomes.iter().flatten().count();
    let dead = outcomes.iter().flatten().filter(|(_, answers)| !answers);
    let dead = Vec::from_iter(dead.map(|(address, _)| address.to_string()));
    if tried == 0 {
        return None;
    }

    let mut found = format!(
        "Bootstrap peers that answer: {} of {tried}.",
        tried - dead.len()
    );
    if !dead.is_empty() {
        found += &format!(" No answer came from {}.", dead.join(", "));
    }
    let advice = "After a restart the node depends on the peers that it has met before. Name \
        working ones in `discovery.bootstrap`, or run `ipfs-kit bootstrap add ADDRESS`.";
    Some(finding(
        "bootstrap",
        found,
        (dead.len() == tried).then(|| advice.into()),
    ))
}
