//! Tells members where a root and its parts are, from the placement.

use std::collections::{BTreeMap, BTreeSet};

use ipfs_kit_base::{Cid, Multiaddr, PeerId, dag::parts::is_manifest, time};
use ipfs_kit_cluster::{
    link::part_messages::{LocatedPart, Location},
    model::{ClusterError, PinRecord, storage},
    raft::State,
    state::StateError,
};

use super::{MAX_DEPTH, survey::parts_in_place_of};
use crate::{PinTracker, holds::result_holders, status::RootCopies};

const ADDRESSES_PER_MEMBER: usize = 4;
/// The maximum number of one CID's records that are searched for task results.
const MAX_RESULTS: usize = 4;

/// The version of `cid` (v0 or v1) that the cluster has pinned. Readers may use either.
pub(crate) fn held_version(state: &State, cid: Cid) -> Result<Cid, StateError> {
    let v0 = Cid::new_v0(*cid.hash())
        .ok()
        .filter(|v0| v0.codec() == cid.codec());
    for version in [cid, Cid::new_v1(cid.codec(), *cid.hash())]
        .into_iter()
        .chain(v0)
    {
        if !state.pins_of(&version, 1)?.is_empty() {
            return Ok(version);
        }
    }
    Ok(cid)
}

impl PinTracker {
    pub(super) fn locate(&self, cid: Cid) -> Result<Location, ClusterError> {
        let reports = RootCopies::new(self)?;
        let cid = held_version(self.raft.state(), cid).map_err(storage)?;
        let (peers, _) = self.members_with(&reports, cid)?;
        let mut location = Location {
            peers,
            above: self.roots_above(cid).map_err(storage)?,
            parts: Vec::new(),
        };

        let spread = self.raft.state().catalog().spread(&cid).map_err(storage)?;
        for part in spread.into_iter().flat_map(|spread| spread.parts) {
            let (peers, is_spread) = self.members_with(&reports, part.root)?;
            location.parts.push(LocatedPart {
                part,
                peers,
                is_spread,
            });
        }

        // The two parts with a node's own block repair each other.
        if let Some(whole) = location.above.first()
            && reports.status(cid)?.complete() == 0
        {
            location
                .peers
                .extend(self.members_with(&reports, *whole)?.0);
        }
        Ok(location)
    }

    /// The members to ask for the block of a root, and whether they have only that block because
    /// the root is spread.
    fn members_with(
        &self,
        reports: &RootCopies<'_>,
        root: Cid,
    ) -> Result<(Vec<PeerId>, bool), ClusterError> {
        let mut statuses = vec![reports.status(root)?];
        let spread = parts_in_place_of(self, &statuses[0])?;
        if let Some(spread) = &spread {
            let own_block = spread.parts.iter().filter(|part| part.count == 0);
            statuses = own_block
                .map(|part| reports.status(part.root))
                .collect::<Result<_, _>>()?;
        }

        let mut peers: Vec<PeerId> = statuses
            .iter()
            .flat_map(|status| status.holders())
            .collect();
        if peers.is_empty() {
            for (id, pin) in self
                .raft
                .state()
                .pins_of(&root, MAX_RESULTS)
                .map_err(storage)?
            {
                match pin.task {
                    Some(_) => peers.extend(result_holders(self, &id, &pin)?),
                    None => peers.extend(self.origin_of(&pin).map_err(storage)?),
                }
            }

            // A new leader has no reports yet.
            let copies = statuses.iter().flat_map(|status| &status.replicas);
            peers.extend(
                copies
                    .filter(|copy| copy.is_unreported())
                    .map(|copy| copy.peer),
            );
        }

        let mut seen = BTreeSet::new();
        peers.retain(|peer| seen.insert(*peer));
        Ok((peers, spread.is_some()))
    }

    /// The member that has probably added a pin, or the pin that this one is a part of.
    pub(crate) fn origin_of(&self, pin: &PinRecord) -> Result<Option<PeerId>, StateError> {
        let catalog = self.raft.state().catalog();
        if let Some(whole) = catalog.wholes_of(&pin.cid)?.first()
            && let Some(source) = catalog.spread(whole)?.and_then(|spread| spread.source)
        {
            return Ok(Some(source));
        }
        Ok(self.progress.origins().of(pin, time::unix_ms()))
    }

    /// One chain of spread roots above a part, the nearest first.
    pub(super) fn roots_above(&self, part: Cid) -> Result<Vec<Cid>, StateError> {
        let catalog = self.raft.state().catalog();
        let mut above = Vec::new();

        while above.len() < MAX_DEPTH {
            let wholes = catalog.wholes_of(above.last().unwrap_or(&part))?;
            let Some(whole) = wholes.first() else { break };
            above.push(*whole);
        }
        Ok(above)
    }

    /// The block whose presence shows that a member has content of `root`. For a manifest that is
    /// the nearest DAG node above it, since the source of a part lacks the manifest.
    pub(crate) fn indicator_block(&self, root: Cid) -> Cid {
        if !is_manifest(&root) {
            return root;
        }
        let above = self.roots_above(root).unwrap_or_default();
        above
            .into_iter()
            .find(|whole| !is_manifest(whole))
            .unwrap_or(root)
    }

    /// The known addresses of all members that `location` names.
    pub(super) fn addresses_in(&self, location: &Location) -> BTreeMap<PeerId, Vec<Multiaddr>> {
        let peers = self.link.net.peers();
        let mut addresses = BTreeMap::new();

        for peer in location
            .parts
            .iter()
            .flat_map(|part| &part.peers)
            .chain(&location.peers)
        {
            addresses.entry(*peer).or_insert_with(|| {
                let mut known = if *peer == self.link.peer {
                    peers.announce_addrs()
                } else {
                    peers.addresses_of(peer)
                };
                known.truncate(ADDRESSES_PER_MEMBER);
                known
            });
        }
        addresses
    }
}
