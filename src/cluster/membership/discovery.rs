//! Finds masters whose addresses are not known, through the DHT.
//!
//! Masters announce themselves under a key that is derived from the cluster's id. Nodes that join
//! without an address look it up, and so do members that can reach none of the masters they know.
//! On a local network mDNS connects the nodes first, so their own DHT is enough. A result is only a
//! hint: the peer still has to present its certificate.

use std::{sync::Arc, time::Duration};

use tokio::sync::broadcast::error::RecvError;

use ipfs_kit_base::Multiaddr;
use ipfs_kit_net::{Net, PeerEvent, rendezvous_key};

use super::meeting;
use crate::{link::Link, model::ClusterId};

/// How long a member must not have reached a master before it looks for others.
const SEARCH_DELAY: Duration = Duration::from_secs(30);
/// The timeout of a search by a member.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

fn key(cluster: &ClusterId) -> Vec<u8> {
    rendezvous_key("ipfs-kit cluster members v1", &cluster.0)
}

/// Searches until a master is found or the timeout expires; returns addresses such as `/p2p/PEER`.
pub async fn find(net: &Net, cluster: &ClusterId, limit: Duration) -> Vec<Multiaddr> {
    net.dht()
        .find_announced(&key(cluster), limit)
        .await
        .into_iter()
        .map(meeting::address_of)
        .collect()
}

/// Announces this master until the membership ends.
pub async fn announce(link: Arc<Link>) {
    link.net.dht().stay_announced(&key(&link.cluster)).await;
}

/// Looks for masters whenever this member has been without one for a while.
pub async fn look(link: Arc<Link>) {
    // Joining nodes may ask this one for the masters.
    let _disclosed = link.net.filter().disclose(&key(&link.cluster));
    let mut events = link.net.peers().subscribe();

    loop {
        let reached = async {
            while !link
                .masters()
                .iter()
                .any(|master| link.net.peers().is_connected(&master.peer))
            {
                if let Err(RecvError::Closed) = events.recv().await {
                    return;
                }
            }
        };

        if tokio::time::timeout(SEARCH_DELAY, reached).await.is_ok() {
            // A master is connected. Check again when a connection closes.
            loop {
                match events.recv().await {
                    Ok(PeerEvent::Disconnected(_)) | Err(RecvError::Lagged(_)) => break,
                    Ok(_) => {}
                    Err(RecvError::Closed) => return,
                }
            }
            continue;
        }

        let mut found = find(&link.net, &link.cluster, SEARCH_TIMEOUT).await;
        for rival in link.remembered_rivals() {
            found.retain(|addr| *addr != meeting::address_of(rival));
        }
        if !found.is_empty()
            && let Err(error) = meeting::meet(&link, found).await
        {
            debug!(%error, "failed to reach the masters found in the DHT");
        }
    }
}
