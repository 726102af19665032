//! A master's view of the placement groups, which follows the log: their holders, and when their pins last changed.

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

use super::{PinTracker, placement::GROUPS};
use crate::base::{Cid, NodeId};
use crate::cluster::link::pin_messages::{GroupVersion, HeldGroups};
use crate::cluster::raft::{Raft, State};
use crate::cluster::settings;
use crate::cluster::state::{
    Event, PinId, StateError,
    group::{self, Group, Holders, Pool},
};

/// Pins read at once.
const PAGE: usize = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct GroupState {
    /// The log index of the last change of its pins or holders.
    version: u64,
    /// Each with the log index since which it has the group; its reports from before tell of copies that it may have dropped.
    holders: Vec<(NodeId, u64)>,
    /// Whether it has pins; always true in the default pool.
    needed: bool,
}

/// The placement groups, as the log has them: all of the default pool, and of other pools those with pins or holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups {
    groups: BTreeMap<Group, GroupState>,
    /// Whether the cluster has, or had, pins to copy.
    pub used: bool,
    /// Whether the results of tasks are copied, too.
    results: bool,
    /// Rises when failed copies are to be tried again at once.
    pub retries: u64,
}

impl Default for Groups {
    fn default() -> Self {
        let group = |byte| (Group::default_with(byte), GroupState { needed: true, ..GroupState::default() });
        Groups { groups: (0..=u8::MAX).map(group).collect(), used: false, results: false, retries: 0 }
    }
}

impl Groups {
    /// All groups.
    pub fn all(&self) -> impl Iterator<Item = Group> {
        self.groups.keys().copied()
    }

    /// The groups with this first byte, and their holders.
    pub fn with(&self, byte: u8) -> Holders {
        self.groups.range(Group::all_with(byte)).map(|(group, _)| (*group, self.holders(*group))).collect()
    }

    /// The pools in use beside the default one.
    pub fn pools(&self) -> BTreeSet<Pool> {
        // This is asked after every entry, and most clusters have only the default pool.
        if self.groups.len() == GROUPS {
            return BTreeSet::new();
        }
        self.all().map(|group| group.pool).filter(|pool| !pool.is_default()).collect()
    }

    /// Whether a group needs holders.
    pub fn is_needed(&self, group: Group) -> bool {
        self.groups.get(&group).is_some_and(|state| state.needed)
    }

    /// The log index of the last change of a group's pins or holders.
    pub fn version(&self, group: Group) -> Option<u64> {
        self.groups.get(&group).map(|state| state.version)
    }

    /// The members that hold a group.
    pub fn holders(&self, group: Group) -> Vec<NodeId> {
        self.holders_since(group).iter().map(|(node, _)| *node).collect()
    }

    /// The members that hold a group, each with the oldest version of it that its report may name.
    pub fn holders_since(&self, group: Group) -> &[(NodeId, u64)] {
        self.groups.get(&group).map_or(&[], |state| &state.holders)
    }

    /// The groups of a member.
    pub fn of(&self, node: NodeId) -> HeldGroups {
        let held = self.groups.iter().filter(|(_, state)| state.holders.iter().any(|(holder, _)| *holder == node));
        let groups = held.map(|(group, state)| GroupVersion { group: *group, version: state.version }).collect();
        HeldGroups { groups, retries: self.retries, copy_rate: 0, covered: BTreeSet::new(), log: 0 }
    }

    /// Whether the groups with this first byte are as in the replicated state, which this view follows with a delay.
    pub fn is_current(&self, state: &State, byte: u8) -> Result<bool, StateError> {
        let seen = self.with(byte);
        for group in seen.keys() {
            if self.is_needed(*group) != is_needed(state, *group)? {
                return Ok(false);
            }
        }
        Ok(group::to_text(&seen) == group::to_text(&read_holders(state, byte)?))
    }

    /// The log entry at `index` has changed the holders of the groups with this first byte.
    pub(super) fn set_holders(&mut self, byte: u8, index: u64, mut holders: Holders) {
        for group in holders.keys() {
            self.groups.entry(*group).or_default();
        }
        for (group, state) in self.groups.range_mut(Group::all_with(byte)) {
            let since = |node| state.holders.iter().find(|(old, _)| *old == node).map_or(index, |(_, since)| *since);
            state.holders =
                holders.remove(group).unwrap_or_default().into_iter().map(|node| (node, since(node))).collect();
            // New holders outdate the reports too: one of them may have dropped the group since its last.
            state.version = state.version.max(index);
        }
    }

    fn forget_unused(&mut self) {
        self.groups.retain(|_, state| state.needed || !state.holders.is_empty());
    }
}

/// Whether there is a pin to copy; `results` of tasks count if they are copied.
fn has_pins(state: &State, results: bool) -> Result<bool, StateError> {
    let mut after = None;
    loop {
        let page = state.pins(after.as_ref(), PAGE)?;
        if page.iter().any(|(_, pin)| pin.task.is_none() || results) {
            return Ok(true);
        }
        match page.last() {
            Some((id, _)) if page.len() == PAGE => after = Some(*id),
            _ => return Ok(false),
        }
    }
}

/// Whether a group needs holders, by the replicated state.
pub(super) fn is_needed(state: &State, group: Group) -> Result<bool, StateError> {
    let (before, last) = group.bounds();
    Ok(group.pool.is_default() || !state.pins_between(&before, &last, 1)?.is_empty())
}

/// The holders of the groups with this first byte, by the replicated state.
pub(super) fn read_holders(state: &State, byte: u8) -> Result<Holders, StateError> {
    Ok(state.setting(&group::key(byte))?.map(|record| group::from_text(byte, &record.value)).unwrap_or_default())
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

fn reload(groups: &watch::Sender<Groups>, raft: &Raft) -> Result<(), StateError> {
    let (state, applied) = (raft.state(), raft.applied());
    let results = settings::copy_results(state)?;
    let (used, of_pools, settings) = (has_pins(state, results)?, groups_of_pools(state)?, state.settings()?);
    groups.send_modify(|groups| {
        groups.used |= used;
        groups.results = results;
        for group in &of_pools {
            groups.groups.entry(*group).or_default();
        }
        for (name, record) in &settings {
            if let Some(byte) = group::byte_of_key(name) {
                groups.set_holders(byte, record.revision.min(applied), group::from_text(byte, &record.value));
            }
        }
        for (group, state) in &mut groups.groups {
            // Changes may have been missed: the holders compare their copies with the pins.
            state.version = applied;
            state.needed = group.pool.is_default() || of_pools.contains(group);
        }
        groups.forget_unused();
    });
    Ok(())
}

/// Whether a pin, which may be removed by now, is that of a task's result. The ids of other pins follow from their CIDs.
fn is_result(state: &State, id: &PinId, cid: &Cid) -> Result<bool, StateError> {
    // The events of parts name no CID.
    if *cid == Cid::default() {
        return Ok(false);
    }

    let pool = Group::of(id).pool;
    Ok(pool.is_default() && pool.pin_id(cid) != *id && state.pin(id)?.is_none_or(|pin| pin.task.is_some()))
}

/// Takes events that belong together; returns whether one of them needs the whole state to be read again.
fn follow(groups: &watch::Sender<Groups>, state: &State, events: Vec<(u64, Event)>) -> Result<bool, StateError> {
    let (mut used, results) = {
        let groups = groups.borrow();
        (groups.used, groups.results)
    };
    let (mut changed, mut placed) = (BTreeMap::new(), Vec::new());
    for (index, event) in events {
        match event {
            // Uncopied results are skipped: a new version makes every holder read the whole group again.
            Event::PinChanged { id, cid } if !results && is_result(state, &id, &cid)? => {}
            Event::PinChanged { id, .. } => {
                used = used || state.pin(&id)?.is_some_and(|pin| pin.task.is_none() || results);
                changed.insert(Group::of(&id), index);
            }
            // The holders have to read pins again that have not changed.
            Event::SettingChanged { key, .. } if key == settings::KEY && settings::copy_results(state)? != results => {
                return Ok(true);
            }
            Event::SettingChanged { key, .. } => {
                if let Some(byte) = group::byte_of_key(&key) {
                    placed.push((byte, index, read_holders(state, byte)?));
                }
            }
            Event::Reloaded => return Ok(true),
            _ => {}
        }
    }
    if changed.is_empty() && placed.is_empty() {
        return Ok(false);
    }
    let needed = changed.keys().map(|group| is_needed(state, *group)).collect::<Result<Vec<_>, _>>()?;
    let may_be_unused = needed.contains(&false) || !placed.is_empty();
    groups.send_modify(|groups| {
        groups.used = used;
        for ((group, index), needed) in changed.into_iter().zip(needed) {
            let state = groups.groups.entry(group).or_default();
            (state.version, state.needed) = (index, needed);
        }
        for (byte, index, holders) in placed {
            groups.set_holders(byte, index, holders);
        }
        if may_be_unused {
            groups.forget_unused();
        }
    });
    Ok(false)
}

/// The first event with all that have arrived since; `None` when some were missed.
pub(super) fn batch(first: (u64, Event), events: &mut Receiver<(u64, Event)>) -> Option<Vec<(u64, Event)>> {
    let mut batch = vec![first];
    loop {
        match events.try_recv() {
            Ok(event) => batch.push(event),
            Err(TryRecvError::Lagged(_)) => return None,
            Err(TryRecvError::Empty | TryRecvError::Closed) => return Some(batch),
        }
    }
}

/// Follows the log on a master.
pub async fn follow_log(tracker: Arc<PinTracker>) {
    let mut events = tracker.raft.events();
    let mut stale = true;
    loop {
        if stale {
            let (progress, raft) = (tracker.progress.clone(), tracker.raft.clone());
            match crate::base::spawn_blocking(move || reload(&progress.groups, &raft)).await {
                Ok(Ok(())) => {}
                Ok(Err(e)) => return tracing::error!("the placement of pins cannot be read: {e}"),
                // The node is stopping.
                Err(_) => return,
            }
        }
        let batch = match events.recv().await {
            Ok(event) => batch(event, &mut events),
            Err(RecvError::Lagged(_)) => None,
            Err(RecvError::Closed) => return,
        };
        let Some(batch) = batch else {
            stale = true;
            continue;
        };
        match follow(&tracker.progress.groups, tracker.raft.state(), batch) {
            Ok(reload) => stale = reload,
            Err(e) => return tracing::error!("the placement of pins cannot be read: {e}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::cluster::tests::Node;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn results_change_their_group_only_if_they_are_copied() {
        let (master, limit) = (Node::with_kinds(&["echo"]).await, Duration::from_secs(60));
        master.cluster.init().await.unwrap();
        let (raft, cid) = (master.cluster.raft().unwrap(), Cid::try_from("bafkqaaa").unwrap());
        let task = master.cluster.submit_and_wait(0, "echo", Some(cid), [].into(), limit, limit).await.unwrap();
        let changes = |id, results| {
            let groups = watch::Sender::new(Groups { results, ..Groups::default() });
            follow(&groups, raft.state(), vec![(7, Event::PinChanged { id, cid })]).unwrap();
            groups.borrow().version(Group::of(&id)) == Some(7)
        };
        let (result, deleted_result, removed_pin) = (PinId(task.id.0), PinId([9; 32]), Pool::default().pin_id(&cid));
        assert_eq!([result, deleted_result, removed_pin].map(|id| changes(id, false)), [false, false, true]);
        assert_eq!([result, deleted_result, removed_pin].map(|id| changes(id, true)), [true; 3]);
        master.stop().await;
    }
}
