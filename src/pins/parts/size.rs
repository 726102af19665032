//! Measures a spread pin for a quota. The holders count the blocks of their parts, since declared
//! sizes can lie.

use std::collections::BTreeMap;

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_cluster::{
    link::{ask, part_messages::SpreadSize},
    model::ClusterError,
};

use super::survey::{PartWalk, parts_in_place_of};
use crate::{
    PinTracker,
    holds::{MEMBERS_TIMEOUT, PAGE, ask_members},
    status::RootCopies,
};

/// The maximum number of holders in [`SpreadSize::waiting`].
const MAX_WAITING: usize = 64;

/// Measures the parts of `root` that have a copy. Returns `None` if the root is not spread.
pub(super) async fn measure(
    leader: &PinTracker,
    root: Cid,
) -> Result<Option<SpreadSize>, ClusterError> {
    let status = RootCopies::new(leader)?.status(root)?;
    let Some(spread) = parts_in_place_of(leader, &status)? else {
        return Ok(None);
    };

    let mut by_holder: BTreeMap<PeerId, Vec<Cid>> = BTreeMap::new();
    let mut waiting = BTreeMap::new();
    let mut walk = PartWalk::new(leader, spread)?;
    while let Some(part) = walk.next().await? {
        if let Some(holder) = part.holders().first() {
            by_holder.entry(*holder).or_default().push(part.cid);
        } else if waiting.len() < MAX_WAITING {
            let present = part.replicas.iter().filter(|copy| !copy.is_away());
            waiting.extend(present.map(|copy| (copy.peer, part.cid)));
        }
    }

    Ok(Some(SpreadSize {
        bytes: total(leader, by_holder).await,
        waiting,
    }))
}

/// Sums the sizes that holders report for their parts. Returns `None` if any size is missing.
async fn total(leader: &PinTracker, mut by_holder: BTreeMap<PeerId, Vec<Cid>>) -> Option<u64> {
    let mut bytes = 0u64;

    while !by_holder.is_empty() {
        let mut requests = Vec::new();
        for (holder, parts) in &mut by_holder {
            requests.push((
                *holder,
                ask::Sizes(parts.split_off(parts.len().saturating_sub(PAGE))),
            ));
        }

        let mut answers = ask_members(leader, requests, MEMBERS_TIMEOUT).await;
        for holder in by_holder.keys() {
            for size in answers.remove(holder)? {
                bytes = bytes.saturating_add(size?);
            }
        }
        by_holder.retain(|_, parts| !parts.is_empty());
    }
    Some(bytes)
}
