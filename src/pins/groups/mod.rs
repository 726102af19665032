//! A master's view of the placement groups, which follows the log: their holders, and when their
//! pins last changed.

pub mod follower;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::{
    link::pin_messages::{GroupVersion, HeldGroups},
    raft::State,
    state::{
        PinId, StateError,
        group::{Group, Holders, Pool},
        subgroup::{Placed, Subgroup},
    },
};

use super::placement::GROUPS;

/// The members whose groups have new versions.
pub(super) type Affected = BTreeSet<NodeId>;

#[derive(Clone, Debug, PartialEq, Eq)]
struct SubgroupState {
    subgroup: Subgroup,
    /// See [`Placed::revision`].
    revision: u64,
    /// The log index of the last change of its pins or holders.
    version: u64,
    /// Each holder, with the log index at which it was assigned the subgroup. Its earlier reports
    /// describe copies that it may have dropped.
    holders: Vec<(NodeId, u64)>,
}

impl SubgroupState {
    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.holders.iter().map(|(node, _)| *node)
    }

    fn matches(&self, placed: &Placed) -> bool {
        self.subgroup == placed.subgroup && self.nodes().eq(placed.holders.iter().copied())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct GroupState {
    /// The subgroups, sorted by position. Never empty.
    subgroups: Vec<SubgroupState>,
    /// The group's version for each holder: the log index of the last change of that member's
    /// share.
    versions: BTreeMap<NodeId, u64>,
    /// The log index of the last change of its pins.
    pins_version: u64,
    /// Whether the group has pins, and so needs holders. Always true in the default pool.
    needed: bool,
}

impl GroupState {
    fn new(group: Group) -> Arc<GroupState> {
        let whole = SubgroupState {
            subgroup: Subgroup::whole(group),
            revision: 0,
            version: 0,
            holders: Vec::new(),
        };
        let needed = group.pool.is_default();
        Arc::new(GroupState {
            subgroups: vec![whole],
            versions: BTreeMap::new(),
            pins_version: 0,
            needed,
        })
    }

    /// The index of the subgroup with this position.
    fn find(&self, position: u8) -> usize {
        self.subgroups
            .partition_point(|state| state.subgroup.last < position)
    }

    /// Records that the log entry at `index` has changed pins of `self.subgroups[at]`.
    fn touch(&mut self, at: usize, index: u64, affected: &mut Affected) {
        self.pins_version = self.pins_version.max(index);
        let state = &mut self.subgroups[at];
        state.version = state.version.max(index);
        for node in state.nodes() {
            self.versions
                .entry(node)
                .and_modify(|version| *version = index.max(*version));
            affected.insert(node);
        }
    }

    /// Replaces the subgroups with `placed`, which was read at the log index `index` or later.
    fn place(&mut self, index: u64, placed: &[Placed], affected: &mut Affected) {
        let mut subgroups = Vec::with_capacity(placed.len());
        for new in placed {
            let old = &self.subgroups[self.find(new.subgroup.first)];
            if old.matches(new) && old.revision == new.revision {
                subgroups.push(old.clone());
                continue;
            }

            // A change of holders invalidates reports too: a new holder may have dropped the pins
            // since its last report.
            let changed = index.max(new.revision);
            let version = old.version.max(changed);
            for node in old.nodes().chain(new.holders.iter().copied()) {
                let known = self.versions.entry(node).or_default();
                *known = version.max(*known);
                affected.insert(node);
            }

            // After a split, a holder has had each half for as long as the whole.
            let inherited = if new.subgroup.last <= old.subgroup.last {
                &old.holders[..]
            } else {
                &[]
            };
            let with_since = |node: &NodeId| {
                *inherited
                    .iter()
                    .find(|(old, _)| old == node)
                    .unwrap_or(&(*node, changed))
            };
            let holders = new.holders.iter().map(with_since).collect();
            subgroups.push(SubgroupState {
                subgroup: new.subgroup,
                revision: new.revision,
                version,
                holders,
            });
        }

        let holders: BTreeSet<NodeId> = subgroups.iter().flat_map(|state| state.nodes()).collect();
        affected.extend(self.versions.keys().filter(|node| !holders.contains(node)));
        self.versions.retain(|node, _| holders.contains(node));
        self.subgroups = subgroups;
    }
}

/// The placement groups, as the log has them: all of the default pool, and of other pools those
/// with pins or holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups {
    /// Shared, so that a copy of the view is cheap.
    groups: BTreeMap<Group, Arc<GroupState>>,
    /// Whether the cluster has, or had, pins to copy.
    pub used: bool,
    /// Whether the results of tasks are copied, too.
    pub(super) results: bool,
    /// A counter that is incremented to make members retry their failed copies at once.
    pub retries: u64,
}

impl Default for Groups {
    fn default() -> Self {
        let group = |byte| {
            (
                Group::default_with(byte),
                GroupState::new(Group::default_with(byte)),
            )
        };
        Groups {
            groups: (0..=u8::MAX).map(group).collect(),
            used: false,
            results: false,
            retries: 0,
        }
    }
}

impl Groups {
    /// All groups.
    pub fn whole(&self) -> impl Iterator<Item = Group> {
        self.groups.keys().copied()
    }

    /// The subgroups of all groups.
    pub fn all(&self) -> impl Iterator<Item = Subgroup> {
        self.groups
            .values()
            .flat_map(|group| &group.subgroups)
            .map(|state| state.subgroup)
    }

    pub fn subgroups(&self, group: Group) -> impl Iterator<Item = Subgroup> {
        self.groups
            .get(&group)
            .into_iter()
            .flat_map(|group| &group.subgroups)
            .map(|state| state.subgroup)
    }

    pub(crate) fn subgroup_of(&self, id: &PinId) -> Subgroup {
        let group = Group::of(id);
        self.at(group, Group::position(id))
            .map_or(Subgroup::whole(group), |state| state.subgroup)
    }

    /// The state of the subgroup that contains `position`.
    fn at(&self, group: Group, position: u8) -> Option<&SubgroupState> {
        let group = self.groups.get(&group)?;
        group.subgroups.get(group.find(position))
    }

    /// The state of a subgroup, or `None` if the subgroup has been split.
    fn get(&self, subgroup: Subgroup) -> Option<&SubgroupState> {
        self.at(subgroup.group, subgroup.first)
            .filter(|state| subgroup.last <= state.subgroup.last)
    }

    /// The groups with this first byte, and the holders of those that are not split.
    pub fn with(&self, byte: u8) -> Holders {
        let groups = self.groups.range(Group::all_with(byte));
        groups
            .map(|(group, _)| (*group, self.holders(Subgroup::whole(*group))))
            .collect()
    }

    /// The pools in use beside the default one.
    pub fn pools(&self) -> BTreeSet<Pool> {
        // Fast path: this runs after every log entry, and most clusters have only the default pool.
        if self.groups.len() == GROUPS {
            return BTreeSet::new();
        }
        self.whole()
            .map(|group| group.pool)
            .filter(|pool| !pool.is_default())
            .collect()
    }

    /// Whether a group needs holders.
    pub fn is_needed(&self, group: Group) -> bool {
        self.groups.get(&group).is_some_and(|state| state.needed)
    }

    /// The log index of the last change of a group's pins.
    pub(crate) fn pins_version(&self, group: Group) -> u64 {
        self.groups
            .get(&group)
            .map_or(0, |state| state.pins_version)
    }

    /// The revision of a subgroup's row; 0 for a whole group, which has none.
    pub(crate) fn row_revision(&self, subgroup: Subgroup) -> u64 {
        self.get(subgroup)
            .filter(|_| !subgroup.is_whole())
            .map_or(0, |state| state.revision)
    }

    /// Whether a member holds a subgroup, and knows all its pins if it has read the group at
    /// `version`.
    pub(crate) fn is_newest(&self, subgroup: Subgroup, node: NodeId, version: u64) -> bool {
        let Some(state) = self
            .get(subgroup)
            .filter(|state| state.nodes().any(|holder| holder == node))
        else {
            return false;
        };

        // A higher version is from a leader that knew more.
        state.version <= version
            && Some(&version) <= self.groups[&subgroup.group].versions.get(&node)
    }

    /// The members that hold a subgroup.
    pub fn holders(&self, subgroup: Subgroup) -> Vec<NodeId> {
        self.holders_since(subgroup)
            .iter()
            .map(|(node, _)| *node)
            .collect()
    }

    /// The members that hold a subgroup, each with the oldest version of the group that its report
    /// may name.
    pub(crate) fn holders_since(&self, subgroup: Subgroup) -> &[(NodeId, u64)] {
        self.get(subgroup).map_or(&[], |state| &state.holders)
    }

    /// [`Groups::holders_since`] for the subgroup of a pin.
    pub fn holders_of(&self, id: &PinId) -> &[(NodeId, u64)] {
        self.holders_since(self.subgroup_of(id))
    }

    /// The groups of which a member holds a share.
    pub fn of(&self, node: NodeId) -> HeldGroups {
        let held = self
            .groups
            .iter()
            .filter_map(|(group, state)| Some((*group, *state.versions.get(&node)?)));
        let groups = held
            .map(|(group, version)| GroupVersion { group, version })
            .collect();
        HeldGroups {
            groups,
            retries: self.retries,
            copy_rate: 0,
            covered: BTreeSet::new(),
            log: 0,
        }
    }

    /// Whether the groups with this first byte are as in the replicated state, which this view
    /// follows with a delay.
    pub fn is_current(&self, state: &State, byte: u8) -> Result<bool, StateError> {
        let mut logged = state.placement_with(byte)?;
        for (group, seen) in self.groups.range(Group::all_with(byte)) {
            let placed = logged
                .remove(group)
                .unwrap_or_else(|| vec![Placed::nowhere(*group)]);
            let is_same = seen
                .subgroups
                .iter()
                .zip(&placed)
                .all(|(seen, placed)| seen.matches(placed));
            if !is_same || seen.needed != is_needed(state, *group)? {
                return Ok(false);
            }
        }
        Ok(logged.is_empty())
    }

    fn state_mut(&mut self, group: Group) -> &mut GroupState {
        Arc::make_mut(
            self.groups
                .entry(group)
                .or_insert_with(|| GroupState::new(group)),
        )
    }

    /// Replaces the placement of the groups with this first byte with `placed`, which was read at
    /// the log index `index` or later.
    pub(super) fn place(
        &mut self,
        byte: u8,
        index: u64,
        mut placed: BTreeMap<Group, Vec<Placed>>,
    ) -> Affected {
        for (group, _) in self.groups.range(Group::all_with(byte)) {
            placed
                .entry(*group)
                .or_insert_with(|| vec![Placed::nowhere(*group)]);
        }

        let mut affected = Affected::new();
        for (group, placed) in placed {
            self.state_mut(group).place(index, &placed, &mut affected);
        }
        affected
    }

    /// Records that the log entry at `index` has changed a pin.
    pub(super) fn touch(&mut self, id: &PinId, index: u64, affected: &mut Affected) {
        let state = self.state_mut(Group::of(id));
        state.touch(state.find(Group::position(id)), index, affected);
    }

    fn forget_unused(&mut self) {
        self.groups.retain(|_, state| {
            state.needed || !state.versions.is_empty() || state.subgroups.len() > 1
        });
    }
}

/// Whether a group needs holders, by the replicated state.
pub(super) fn is_needed(state: &State, group: Group) -> Result<bool, StateError> {
    let (before, last) = group.bounds();
    Ok(group.pool.is_default() || !state.pins_between(&before, &last, 1)?.is_empty())
}
