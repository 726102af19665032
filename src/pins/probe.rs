//! Asks other members in bulk which roots they store, so that those pins are copied before the ones
//! that no peer has.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;

use ipfs_kit_base::{Cid, OrderBy, PeerId, random};
use ipfs_kit_cluster::{
    link::{Link, ask, pin_messages::PAGE, rpc},
    state::PinId,
};
use ipfs_kit_store::Repo;

use super::replicas::Root;

/// The maximum number of members that one probe asks.
const MAX_PEERS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// For each block, whether it is stored.
pub async fn stored(repo: &Repo, roots: &[Cid]) -> Vec<bool> {
    let mut out = Vec::new();
    for root in roots.iter().take(PAGE) {
        out.push(repo.blocks().has(root).await.unwrap_or(false));
    }
    out
}

/// Finds the pins whose root blocks are on this node, on their sources or on connected members.
/// Returns a pair for each peer that has one.
pub(super) async fn find(link: Arc<Link>, pins: Vec<(PinId, Root)>) -> Vec<(PinId, PeerId)> {
    let sources: BTreeSet<PeerId> = pins.iter().filter_map(|(_, root)| root.source).collect();
    let mut others = link.net.peers().connected();
    others.retain(|info| {
        !sources.contains(&info.peer) && info.protocols.iter().any(|name| name == rpc::PROTOCOL)
    });
    others.order_by_key(|_| random::u64());
    let peers = sources
        .into_iter()
        .chain(others.into_iter().map(|info| info.peer))
        .filter(|peer| *peer != link.peer);
    let peers: Vec<PeerId> = peers.take(MAX_PEERS).collect();

    let roots: Vec<Cid> = pins.iter().map(|(_, root)| root.cid).collect();
    let call = ask::Stored(roots.clone());
    let mut answers = join_all(
        peers
            .iter()
            .map(|peer| link.ask_member(*peer, call.clone(), CALL_TIMEOUT)),
    )
    .await;
    answers.push(Ok(stored(&link.repo, &roots).await));

    let mut found = Vec::new();
    for (peer, answer) in peers.into_iter().chain([link.peer]).zip(answers) {
        if let Ok(has) = answer {
            found.extend(
                pins.iter()
                    .zip(has)
                    .filter(|(_, has)| *has)
                    .map(|((pin, _), _)| (*pin, peer)),
            );
        }
    }
    found
}
