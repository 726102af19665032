//! Keeps a master's view of the groups up to date with the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::sync::{
    broadcast::{
        Receiver,
        error::{RecvError, TryRecvError},
    },
    watch,
};

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::{
    raft::{Raft, State},
    settings,
    state::{
        Event, PinId, StateError,
        group::{self, Group},
        rows::Table,
        subgroup::Subgroups,
    },
};

use super::{Affected, is_needed};
use crate::{PinTracker, progress::Progress, sites::Sites};

/// The number of pins that are read at once.
const PAGE: usize = 1_000;

/// Whether the cluster has a pin to copy. The outputs of jobs count only if `results` is set.
fn has_pins(state: &State, results: bool) -> Result<bool, StateError> {
    let mut after = None;
    loop {
        let page = state.pins(after.as_ref(), PAGE)?;
        if page.iter().any(|(_, pin)| state.is_copied(pin, results)) {
            return Ok(true);
        }
        match page.last() {
            Some((id, _)) if page.len() == PAGE => after = Some(*id),
            _ => return Ok(false),
        }
    }
}

/// The groups outside the default pool that have pins.
fn groups_of_pools(state: &State) -> Result<BTreeSet<Group>, StateError> {
    let mut out = BTreeSet::new();
    for byte in 0..=u8::MAX {
        let (mut after, last) = Group::bounds_of_pools(byte);
        while let Some((id, _)) = state.pins_between(&after, &last, 1)?.pop() {
            out.insert(Group::of(&id));
            after = Group::of(&id).bounds().1;
        }
    }
    Ok(out)
}

/// Rebuilds the view from the replicated state.
fn reload(progress: &Progress, raft: &Raft) -> Result<(), StateError> {
    let state = raft.state();
    let applied = raft.applied();
    *progress.sites() = Sites::by_node(Sites::decode(&state.rows(
        &Sites::path(""),
        "",
        usize::MAX,
    )?)?);

    let results = settings::copy_results(state)?;
    let used = has_pins(state, results)?;
    let of_pools = groups_of_pools(state)?;
    let placements = (0..=u8::MAX)
        .map(|byte| state.placement_with(byte))
        .collect::<Result<Vec<_>, _>>()?;

    let mut affected = Affected::new();
    progress.groups.send_modify(|groups| {
        groups.used |= used;
        groups.results = results;
        for (byte, placed) in (0..=u8::MAX).zip(placements) {
            affected.extend(groups.place(byte, 0, placed));
        }

        // Changes may have been missed: the holders compare their copies with the pins.
        for group in BTreeSet::from_iter(groups.whole().chain(of_pools.iter().copied())) {
            let state = groups.state_mut(group);
            state.needed = group.pool.is_default() || of_pools.contains(&group);
            for at in 0..state.subgroups.len() {
                state.touch(at, applied, &mut affected);
            }
        }
        groups.forget_unused();
    });
    progress.wake(&affected);
    Ok(())
}

/// Whether a pin, which may be removed by now, is that of a task's result. The ids of other pins
/// follow from their CIDs.
pub(crate) fn is_result(state: &State, id: &PinId, cid: &Cid) -> Result<bool, StateError> {
    // The events of parts name no CID.
    if *cid == Cid::default() {
        return Ok(false);
    }

    let pool = Group::of(id).pool;
    Ok(pool.is_default()
        && pool.pin_id(cid) != *id
        && state.pin(id)?.is_none_or(|pin| pin.task.is_some()))
}

/// Applies a batch of events to the view. Returns whether one of them requires a [`reload`].
fn apply_events(
    progress: &Progress,
    state: &State,
    events: Vec<(u64, Event)>,
) -> Result<bool, StateError> {
    let (mut used, results) = {
        let groups = progress.groups.borrow();
        (groups.used, groups.results)
    };

    let mut pins = Vec::new();
    let mut changed_placements = BTreeMap::new();
    for (index, event) in events {
        if let Some((group, _)) = Subgroups::changed(&event).and_then(Subgroups::parse) {
            changed_placements.insert(group.byte, index);
        }
        if let Some(node) = Sites::changed(&event).and_then(Sites::node_of) {
            match state.row::<Sites>(&Sites::key(node))? {
                Some(site) => progress.sites().insert(node, site),
                None => progress.sites().remove(&node),
            };
        }

        match event {
            // Uncopied outputs are skipped: a new version makes every holder read the whole group
            // again.
            Event::PinChanged { id, cid }
                if is_result(state, &id, &cid)?
                    && state
                        .pin(&id)?
                        .is_some_and(|pin| !state.is_copied(&pin, results)) => {}
            Event::PinChanged { id, .. } => {
                used = used || state.pin(&id)?.is_some();
                pins.push((id, index));
            }
            // Switching the copying of outputs on or off makes holders reread unchanged pins.
            Event::SettingChanged { key, .. }
                if key == settings::KEY && settings::copy_results(state)? != results =>
            {
                return Ok(true);
            }
            Event::SettingChanged { key, .. } => {
                if let Some(byte) = group::byte_of_key(&key) {
                    changed_placements.insert(byte, index);
                }
            }
            Event::Reloaded => return Ok(true),
            _ => {}
        }
    }
    if pins.is_empty() && changed_placements.is_empty() {
        return Ok(false);
    }

    let changed: BTreeSet<Group> = pins.iter().map(|(id, _)| Group::of(id)).collect();
    let needed = changed
        .iter()
        .map(|group| is_needed(state, *group))
        .collect::<Result<Vec<_>, _>>()?;
    let placements = changed_placements
        .keys()
        .map(|byte| state.placement_with(*byte))
        .collect::<Result<Vec<_>, _>>()?;
    let may_be_unused = needed.contains(&false) || !changed_placements.is_empty();

    let mut affected = Affected::new();
    progress.groups.send_modify(|groups| {
        groups.used = used;
        for (id, index) in pins {
            groups.touch(&id, index, &mut affected);
        }
        for (group, needed) in changed.into_iter().zip(needed) {
            groups.state_mut(group).needed = needed;
        }
        for ((byte, index), placed) in changed_placements.into_iter().zip(placements) {
            affected.extend(groups.place(byte, index, placed));
        }
        if may_be_unused {
            groups.forget_unused();
        }
    });
    progress.wake(&affected);
    Ok(false)
}

/// Returns `first` and all events that are queued behind it, or `None` if some were missed.
pub fn batch(
    first: (u64, Event),
    events: &mut Receiver<(u64, Event)>,
) -> Option<Vec<(u64, Event)>> {
    let mut batch = vec![first];
    loop {
        match events.try_recv() {
            Ok(event) => batch.push(event),
            Err(TryRecvError::Lagged(_)) => return None,
            Err(TryRecvError::Empty | TryRecvError::Closed) => return Some(batch),
        }
    }
}

/// Counts the calls of [`catch_up`], and those of them that the follower has served.
#[derive(Debug, Default)]
pub(crate) struct CatchUps {
    requested: watch::Sender<u64>,
    served: watch::Sender<u64>,
}

/// Waits until the view has all entries that were applied before the call.
pub async fn catch_up(progress: &Progress) {
    let CatchUps { requested, served } = &progress.catch_ups;
    requested.send_modify(|count| *count += 1);
    let number = *requested.borrow();

    // It cannot fail, since `progress` owns the sender.
    let _ = served.subscribe().wait_for(|count| *count >= number).await;
}

/// Follows the log on a master.
pub async fn follow_log(tracker: Arc<PinTracker>) {
    let mut events = tracker.raft.events();
    let CatchUps { requested, served } = &tracker.progress.catch_ups;
    let mut requests = requested.subscribe();
    let mut stale = true;

    loop {
        if std::mem::take(&mut stale) {
            let progress = tracker.progress.clone();
            let raft = tracker.raft.clone();
            match ipfs_kit_base::spawn_blocking(move || reload(&progress, &raft)).await {
                Ok(Ok(())) => {}
                Ok(Err(e)) => return error!("failed to read the placement of pins: {e}"),
                // The node is stopping.
                Err(_) => return,
            }
        }

        // The count is read first: the events that its calls wait for were queued before.
        let count = *requests.borrow_and_update();
        if count > *served.borrow() && events.is_empty() {
            served.send_replace(count);
        }

        let received = tokio::select! {
            received = events.recv() => received,
            _ = requests.changed() => continue,
        };
        let batch = match received {
            Ok(event) => batch(event, &mut events),
            Err(RecvError::Lagged(_)) => None,
            Err(RecvError::Closed) => return,
        };
        let Some(batch) = batch else {
            stale = true;
            continue;
        };

        match apply_events(&tracker.progress, tracker.raft.state(), batch) {
            Ok(reload) => stale = reload,
            Err(e) => return error!("failed to read the placement of pins: {e}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ipfs_kit_cluster::{model::spec::IN_JOB, state::group::Pool};

    use super::*;
    use crate::test_member::Node;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn outputs_of_jobs_change_their_group_only_if_they_are_copied() {
        let master = Node::with_kinds(&["echo"]).await;
        let limit = Duration::from_secs(60);
        master.cluster.init().await.unwrap();
        let raft = master.cluster.raft().unwrap();
        let cid = Cid::try_from("bafkqaaa").unwrap();
        let run = async |params| {
            let running =
                master
                    .cluster
                    .submit_and_wait(0, "echo", Some(cid), params, limit, limit);
            PinId(running.await.unwrap().id.0)
        };
        let result = run([].into()).await;
        let output = run([(IN_JOB.into(), String::new())].into()).await;

        let changes = |id, results| {
            let progress = Progress::default();
            progress
                .groups
                .send_modify(|groups| groups.results = results);
            apply_events(
                &progress,
                raft.state(),
                vec![(7, Event::PinChanged { id, cid })],
            )
            .unwrap();
            progress.groups.borrow().pins_version(Group::of(&id)) == 7
        };

        let deleted_result = PinId([9; 32]);
        let removed_pin = Pool::default().pin_id(&cid);
        assert_eq!(
            [output, result, deleted_result, removed_pin].map(|id| changes(id, false)),
            [false, true, true, true]
        );
        assert_eq!(
            [output, result, deleted_result, removed_pin].map(|id| changes(id, true)),
            [true; 4]
        );
        master.stop().await;
    }
}
