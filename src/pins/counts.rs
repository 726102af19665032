//! The leader's count of the pins in each subgroup. It follows the log with a delay, at a bounded
//! cost.

use std::collections::BTreeMap;

use ipfs_kit_cluster::{
    link::pin_messages::PAGE,
    raft::State,
    state::{StateError, group::Group, subgroup::Subgroup},
};

use super::groups::Groups;

/// The average number of pin records that one placement round may read.
const RECORDS_PER_ROUND: usize = 10_000;

struct Count {
    /// [`Groups::pins_version`] before the count.
    version: u64,
    /// The number of pins at each of the group's 256 positions.
    by_position: Vec<u32>,
}

#[derive(Default)]
pub(crate) struct PinCounts {
    groups: BTreeMap<Group, Count>,
    /// The number of records read that the budgets of later rounds still have to cover.
    debt: usize,
}

impl PinCounts {
    /// The number of pins in a subgroup at the last count.
    pub(crate) fn of(&self, Subgroup { group, first, last }: Subgroup) -> u64 {
        let Some(count) = self.groups.get(&group) else {
            return 0;
        };
        count.by_position[usize::from(first)..=usize::from(last)]
            .iter()
            .copied()
            .map(u64::from)
            .sum()
    }

    /// Whether no group has changed since it was counted.
    pub(crate) fn is_current(&self, groups: &Groups) -> bool {
        self.outdated(groups).next().is_none()
    }

    /// Whether each group was counted at least once.
    pub(crate) fn has_all(&self, groups: &Groups) -> bool {
        groups.whole().all(|group| self.groups.contains_key(&group))
    }

    /// The groups whose pins have changed, each with the version of its count.
    fn outdated(&self, groups: &Groups) -> impl Iterator<Item = (Option<u64>, Group)> {
        let counted = groups
            .whole()
            .map(|group| (self.groups.get(&group).map(|count| count.version), group));
        counted.filter(|(version, group)| *version != Some(groups.pins_version(*group)))
    }

    /// Counts some changed groups again, the oldest counts first.
    pub(crate) fn update(&mut self, state: &State, groups: &Groups) -> Result<(), StateError> {
        self.groups.retain(|group, _| groups.is_needed(*group));
        self.debt = self.debt.saturating_sub(RECORDS_PER_ROUND);

        let mut outdated = Vec::from_iter(self.outdated(groups));
        outdated.sort_unstable();
        for (_, group) in outdated {
            if self.debt >= RECORDS_PER_ROUND {
                break;
            }
            let by_position = self.count(state, group, groups.results)?;
            self.groups.insert(
                group,
                Count {
                    version: groups.pins_version(group),
                    by_position,
                },
            );
        }
        Ok(())
    }

    fn count(
        &mut self,
        state: &State,
        group: Group,
        with_results: bool,
    ) -> Result<Vec<u32>, StateError> {
        let mut by_position = vec![0; 256];
        let (mut after, last) = group.bounds();
        loop {
            let page = state.pins_between(&after, &last, PAGE)?;
            self.debt += page.len();
            for (id, _) in page
                .iter()
                .filter(|(_, pin)| state.is_copied(pin, with_results))
            {
                by_position[usize::from(Group::position(id))] += 1;
            }

            match page.get(PAGE - 1) {
                Some((end, _)) => after = *end,
                None => return Ok(by_position),
            }
        }
    }
}
