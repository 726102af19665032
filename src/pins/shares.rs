//! A member's share of a split group. Members know only whole groups: masters list the pins that
//! the caller holds.
//!
//! A member drops the copies that are not listed. Those from before its start or a restore may be
//! the only ones, so it first asks which are [`needed`].

use std::collections::BTreeSet;

use ipfs_kit_base::Kind;
use ipfs_kit_cluster::{
    link::{
        Link, REQUEST_TIMEOUT, Response, RpcResponse, ask,
        pin_messages::{CopiesResponse, PAGE, PinsPage},
    },
    local::boot_ms,
    model::{Certificate, ClusterError, refused, storage},
    settings,
    state::{PinId, group::Group},
};

use super::{
    PinTracker,
    server::{is_present, pins_in},
};

/// Answers `RpcRequest::Pins` for a group.
pub async fn page(
    tracker: &PinTracker,
    from: &Certificate,
    group: Group,
    since: u64,
    after: Option<PinId>,
) -> Response {
    let state = tracker.raft.state();
    let applied = tracker.raft.applied();
    let mut placed = state.placement_of(group).map_err(storage)?;
    let holder = from.node.filter(|_| placed.len() > 1);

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

/// Answers `CopiesRequest::Needed`, on a leader that has applied every change.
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
            .is_some_and(|pin| state.is_copied(&pin, results));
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
        let call = ask::NeededPins(pins.to_vec());
        needed.extend(link.ask_leader(call, REQUEST_TIMEOUT).await?);
    }
    Ok(needed)
}
