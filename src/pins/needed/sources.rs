//! Gets the links of blocks from the members that store them, or from the network.

use std::{collections::HashMap, time::Duration};

use futures::{StreamExt, future::join_all, stream};

use ipfs_kit_base::{
    Cid, PeerId,
    dag::outline::{Child, Children},
};
use ipfs_kit_cluster::{
    link::{ask, space_messages::MAX_ROOTS},
    local::options::DataPlane,
    model::{ClusterError, Member, storage},
};

use super::trace::Lookup;
use crate::{PinTracker, server::is_away, status::RootCopies};

/// The number of blocks that are looked up together.
pub(super) const BATCH_BLOCKS: usize = MAX_ROOTS;
/// The number of blocks that a member fetches for one search.
const SEARCH_BLOCKS: usize = 128;
/// A response ends before the block that would take it beyond this number of links.
const MAX_RESPONSE_LINKS: usize = 20_000;
const CONCURRENT_CALLS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(4);

/// Answers `SpaceRequest::Links`.
pub(crate) async fn answer_links(
    data: &dyn DataPlane,
    cids: Vec<Cid>,
) -> Result<Vec<Children>, ClusterError> {
    let mut response = LinksResponse::default();
    for cid in cids.into_iter().take(BATCH_BLOCKS) {
        if !response.push(data.stored_children(cid).await?) {
            break;
        }
    }
    Ok(response.blocks)
}

/// Answers `SpaceRequest::FetchLinks`.
pub(crate) async fn answer_fetch(data: &dyn DataPlane, mut cids: Vec<Cid>) -> Vec<Children> {
    cids.truncate(SEARCH_BLOCKS);

    let mut response = LinksResponse::default();
    for children in data.fetch_children(cids, SEARCH_TIMEOUT).await {
        if !response.push(children) {
            break;
        }
    }
    response.blocks
}

#[derive(Default)]
struct LinksResponse {
    blocks: Vec<Children>,
    links: usize,
}

impl LinksResponse {
    /// Returns false if the response is full.
    fn push(&mut self, children: Children) -> bool {
        self.links += children.as_ref().map_or(0, Vec::len);
        let fits = self.blocks.is_empty() || self.links <= MAX_RESPONSE_LINKS;
        if fits {
            self.blocks.push(children);
        }
        fits
    }
}

/// The members that the leader asks for links.
pub(super) struct Sources<'a> {
    tracker: &'a PinTracker,
    /// Members that have had a block come first, since they probably have its children too.
    answering: Vec<PeerId>,
    silent: Vec<PeerId>,
}

impl<'a> Sources<'a> {
    /// The masters and workers that pass `filter`.
    pub(super) fn new(
        tracker: &'a PinTracker,
        filter: impl Fn(&Member) -> bool,
    ) -> Result<Self, ClusterError> {
        let members = tracker.raft.state().members().map_err(storage)?;
        let mut answering = Vec::new();
        let mut silent = Vec::new();

        for member in members.iter().filter(|member| filter(member)) {
            if is_away(tracker, member) {
                silent.push(member.peer);
            } else {
                answering.push(member.peer);
            }
        }
        Ok(Sources {
            tracker,
            answering,
            silent,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.answering.is_empty()
    }

    /// A member that has not answered, and so may have any block.
    pub(super) fn silent(&self) -> Option<PeerId> {
        self.silent.first().copied()
    }

    /// The results of the first lookups, one at least: as many as fit into the responses.
    pub(super) async fn read(&mut self, lookups: &[Lookup]) -> Vec<(Lookup, Children)> {
        let tracker = self.tracker;
        let cids: &[Cid] = &Vec::from_iter(lookups.iter().map(|lookup| lookup.cid));
        let calls = stream::iter(self.answering.clone()).map(|peer| async move {
            let request = ask::Links(cids.to_vec());
            (peer, call(tracker, peer, request, CALL_TIMEOUT).await)
        });
        let mut responses = calls.buffer_unordered(CONCURRENT_CALLS);

        let mut found: Vec<Children> = vec![None; cids.len()];
        while found.contains(&None)
            && let Some((peer, response)) = responses.next().await
        {
            let Some(response) = response else {
                self.answering.retain(|other| *other != peer);
                self.silent.push(peer);
                continue;
            };
            if response.iter().any(Option::is_some) {
                self.answering.retain(|other| *other != peer);
                self.answering.insert(0, peer);
            }

            found = std::iter::zip(found, response)
                .map(|(known, new)| known.or(new))
                .collect();
        }
        lookups.iter().copied().zip(found).collect()
    }
}

/// Searches the network for the first of these blocks, from a holder of each pin, which has to find
/// them for its copy too, and from the leader, to which the leechers are connected.
pub(super) async fn search(
    tracker: &PinTracker,
    mut lookups: Vec<Lookup>,
) -> Result<Vec<(Lookup, Children)>, ClusterError> {
    lookups.truncate(SEARCH_BLOCKS);

    let leader = tracker.link.peer;
    let copies = RootCopies::new(tracker)?;
    let mut by_member: HashMap<PeerId, Vec<Cid>> = HashMap::new();
    for lookup in &lookups {
        let holders = copies.status(lookup.root)?.replicas;
        let holder = holders
            .iter()
            .find(|copy| copy.peer != leader && !copy.is_away());
        for peer in holder.map(|copy| copy.peer).into_iter().chain([leader]) {
            by_member.entry(peer).or_default().push(lookup.cid);
        }
    }

    let calls = by_member.into_iter().map(|(peer, cids)| async move {
        let request = ask::FetchLinks(cids.clone());
        let response = call(tracker, peer, request, SEARCH_TIMEOUT + CALL_TIMEOUT).await;
        (cids, response)
    });

    let mut found: HashMap<Cid, Vec<Child>> = HashMap::new();
    let mut cut_off = Vec::new();
    for (cids, response) in join_all(calls).await {
        let Some(response) = response else { continue };
        cut_off.extend(cids.iter().skip(response.len()).copied());
        for (cid, children) in cids.into_iter().zip(response) {
            found.extend(children.map(|children| (cid, children)));
        }
    }

    lookups.retain(|lookup| found.contains_key(&lookup.cid) || !cut_off.contains(&lookup.cid));
    Ok(lookups
        .into_iter()
        .map(|lookup| (lookup, found.get(&lookup.cid).cloned()))
        .collect())
}

/// `None` if the member fails.
async fn call(
    tracker: &PinTracker,
    peer: PeerId,
    request: impl ask::Ask<Answer = Vec<Children>>,
    timeout: Duration,
) -> Option<Vec<Children>> {
    let blocks = tracker.link.ask_member(peer, request, timeout).await;
    blocks.ok().filter(|blocks| !blocks.is_empty())
}
