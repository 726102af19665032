//! Ends the move of a pin to another pool.
//!
//! Pinning a CID with other numbers of copies adds a second record. The newest one counts; the
//! leader removes the older ones once the new one has its copies, so that no copy goes before its
//! replacement is complete.

use std::{sync::Arc, time::Duration};

use ipfs_kit_base::{Cid, DutyCycle, spawn_blocking, time};
use ipfs_kit_cluster::{
    link::upgrade,
    model::{ClusterError, storage},
    state::{
        Command, PinId, Request,
        command::MAX_PIN_CHANGES,
        group::{Group, MAX_POOLS},
    },
};

use super::{PinTracker, status::status_of};

/// The shortest pause between two searches.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// A search reads the ids of all pins, so the pause is at least this many times as long as the last
/// search.
const PAUSE_FACTOR: u32 = 20;
/// The maximum number of CIDs that one search returns.
const MAX_MOVED: usize = 50_000;

/// Pairs each old record of a CID with the newest, which supersedes it. The list is empty while the
/// newest lacks copies. Returns `None` if the CID is not moving between pools.
pub fn end_of_move(
    tracker: &PinTracker,
    cid: &Cid,
) -> Result<Option<Vec<(PinId, PinId)>>, ClusterError> {
    let mut old = tracker.raft.state().records_of(cid).map_err(storage)?;
    let Some((id, newest)) = old.pop().filter(|_| !old.is_empty()) else {
        return Ok(None);
    };

    let status = status_of(tracker, &id, &newest)?;
    let groups = tracker.progress.groups();
    let holders = old
        .iter()
        .map(|(id, _)| groups.borrow().holders_of(id).len());

    // A cluster may have fewer members than the target. Former workers may have copies without
    // being holders, and drop them with the old pin, so the minimum holds in any case.
    let possible = holders.fold(status.replicas.len(), usize::max);
    let required = possible
        .max(status.min as usize)
        .clamp(1, status.target as usize);
    if status.complete() < required {
        return Ok(Some(Vec::new()));
    }
    Ok(Some(old.into_iter().map(|(old, _)| (old, id)).collect()))
}

/// Ends the moves whose copies are complete; returns whether it found any move.
async fn end_moves(tracker: &PinTracker) -> Result<bool, ClusterError> {
    let state = tracker.raft.state().clone();
    let search =
        move || state.cids_with_several_pins(|id| !Group::of(id).pool.is_default(), MAX_MOVED);
    let cids = spawn_blocking(search)
        .await
        .map_err(|_| ClusterError::Stopped)?
        .map_err(storage)?;

    let mut found = false;
    for cids in cids.chunks(MAX_PIN_CHANGES / (MAX_POOLS + 1)) {
        let moves = cids
            .iter()
            .filter_map(|cid| end_of_move(tracker, cid).transpose())
            .collect::<Result<Vec<_>, _>>()?;
        found |= !moves.is_empty();

        let pins = moves.concat();
        let is_empty = pins.is_empty();
        let command = Command::Supersede { pins };
        if is_empty || !upgrade::is_converted(&tracker.raft) {
            tokio::task::yield_now().await;
        } else if let Err(e) = tracker.raft.propose(vec![Request::once(command)]).await {
            return Err(ClusterError::NoLeader {
                reason: e.to_string(),
            });
        }
    }
    Ok(found)
}

/// Runs on every master, and acts on the leader while there are pools.
pub async fn run(tracker: Arc<PinTracker>) {
    let mut groups = tracker.progress.groups();
    let mut leads = tracker.raft.watch_leads();
    let mut cycle = DutyCycle::new(PAUSE_FACTOR);
    loop {
        if groups
            .wait_for(|groups| !groups.pools().is_empty())
            .await
            .is_err()
            || leads.wait_for(|leads| *leads).await.is_err()
        {
            return;
        }

        let started = time::now();
        let may_have_moves = end_moves(&tracker).await.unwrap_or_else(|e| {
            debug!("failed to remove pins from their former pools; will retry: {e}");
            true
        });

        tokio::time::sleep(MIN_INTERVAL.max(cycle.pause_after(started.elapsed()))).await;
        if !may_have_moves && groups.changed().await.is_err() {
            return;
        }
    }
}
