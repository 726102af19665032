//! A member's share of a split group. Members know only whole groups: masters list the pins that
//! the caller holds.
//!
//! A member drops the copies that are not listed. Those from before its start or a restore may be
//! the only ones, so it first asks which are [`needed`]. An earlier release does not ask, and is
//! therefore given all pins of its groups.

use std::collections::BTreeSet;

use super::{
    PinTracker,
    server::{is_present, pins_in},
};
use crate::base::Kind;
use crate::cluster::link::{
    Link, REQUEST_TIMEOUT, Response, RpcRequest, RpcResponse,
    pin_messages::{CopiesRequest, CopiesResponse, PAGE, PinsPage},
    unexpected,
};
use crate::cluster::local::boot_ms;
use crate::cluster::model::{Certificate, ClusterError, refused, storage};
use crate::cluster::settings;
use crate::cluster::state::{PinId, SPLIT_LEVEL, group::Group};

/// Answers [`RpcRequest::Pins`] for a group, to a member whose build has this feature `level`.
pub async fn page(
    tracker: &PinTracker,
    from: &Certificate,
    level: u32,
    group: Group,
    since: u64,
    after: Option<PinId>,
) -> Response {
    let state = tracker.raft.state();
    let applied = tracker.raft.applied();
    let mut placed = state.placement_of(group).map_err(storage)?;
    let holder = from
        .node
        .filter(|_| level >= SPLIT_LEVEL && placed.len() > 1);

    // Only a full read makes a member drop copies, so only that needs the newest placement.
    if holder.is_some() && since == 0 {
        if tracker.raft.read_barrier().await.is_err() {
            return Ok(tracker.link.redirect());
        }
        placed = state.placement_of(group).map_err(storage)?;
    }

    let mut ranges = Vec::new();
    for placed in placed
        .iter()
        .filter(|placed| holder.is_none_or(|node| placed.holders.contains(&node)))
    {
        let may_be_new = holder.is_some() && placed.revision > since;
        ranges.push((placed.subgroup, if may_be_new { 0 } else { since }));
    }
    Ok(RpcResponse::Pins(PinsPage {
        applied,
        ..pins_in(tracker, &ranges, after)?
    }))
}

/// Answers [`CopiesRequest::Needed`], on a leader that has applied every change.
pub fn answer_needed(tracker: &PinTracker, pins: &[PinId]) -> Response {
    if pins.len() > PAGE {
        return Err(refused(
            Kind::Invalid,
            format!("too many pins in one request: the limit is {PAGE}"),
        ));
    }

    let state = tracker.raft.state();
    let (copies, _) = settings::placement(state).map_err(storage)?;
    let results = settings::copy_results(state).map_err(storage)?;
    let groups = tracker.progress.groups.borrow().clone();

    let mut needed = Vec::new();
    for id in pins {
        let exists = state
            .pin(id)
            .map_err(storage)?
            .is_some_and(|pin| pin.task.is_none() || results);
        let counts = |node| is_present(tracker, node);
        if exists
            && !tracker.progress.is_covered(
                &groups,
                groups.subgroup_of(id),
                copies,
                counts,
                boot_ms(),
            )
        {
            needed.push(*id);
        }
    }
    Ok(RpcResponse::Copies(CopiesResponse::Needed(needed)))
}

/// Asks the leader which of `pins` still exist and are not yet complete on their holders.
pub(super) async fn needed(link: &Link, pins: &[PinId]) -> Result<BTreeSet<PinId>, ClusterError> {
    let mut needed = BTreeSet::new();
    for pins in pins.chunks(PAGE) {
        let request = RpcRequest::Copies(CopiesRequest::Needed(pins.to_vec()));
        match link.call_leader(request, REQUEST_TIMEOUT).await {
            Ok(RpcResponse::Copies(CopiesResponse::Needed(pins))) => needed.extend(pins),
            Ok(_) => return Err(unexpected(link.peer)),
            // No group is split while a master runs an earlier release.
            Err(ClusterError::Outdated { .. }) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(needed)
}
