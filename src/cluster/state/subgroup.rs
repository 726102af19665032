//! Sans-IO: the ranges into which a placement group is split, and the table with their holders.
//!
//! A group without rows is its own only subgroup, and has its holders in a setting
//! ([`group::key`]).

use std::collections::BTreeMap;

use ipfs_kit_base::NodeId;

use super::{
    PinId, StateError, StateRead, StateReader,
    group::{self, Group},
    records,
    rows::{Table, Write},
};

/// The pins of a group whose [`Group::position`] is in a range. They have the same holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subgroup {
    pub group: Group,
    pub first: u8,
    pub last: u8,
}

impl Subgroup {
    pub fn whole(group: Group) -> Subgroup {
        Subgroup {
            group,
            first: 0,
            last: u8::MAX,
        }
    }

    pub fn is_whole(self) -> bool {
        self == Subgroup::whole(self.group)
    }

    /// The number of positions in the subgroup, from 1 to 256.
    pub fn width(self) -> u64 {
        u64::from(self.last - self.first) + 1
    }

    /// Splits the subgroup in two; `None` if it has a single position.
    pub fn halves(self) -> Option<[Subgroup; 2]> {
        let middle = self.first.midpoint(self.last);
        (self.first < self.last).then(|| {
            [
                Subgroup {
                    last: middle,
                    ..self
                },
                Subgroup {
                    first: middle + 1,
                    ..self
                },
            ]
        })
    }

    /// The exclusive lower and the inclusive upper bound of the subgroup's ids.
    pub fn bounds(self) -> (PinId, PinId) {
        let before = match self.first.checked_sub(1) {
            Some(position) => self.group.last_id_at(position),
            None => self.group.bounds().0,
        };
        (before, self.group.last_id_at(self.last))
    }
}

/// The holders of a subgroup, as the log has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    pub subgroup: Subgroup,
    pub holders: Vec<NodeId>,
    /// The log index that wrote its row or setting.
    pub revision: u64,
}

impl Placed {
    /// The placement of a group that has no holders yet.
    pub fn nowhere(group: Group) -> Placed {
        Placed {
            subgroup: Subgroup::whole(group),
            holders: Vec::new(),
            revision: 0,
        }
    }
}

/// The holders of subgroups, by first byte, pool and first position. A subgroup ends where the next
/// one begins.
pub struct Subgroups;

impl Table for Subgroups {
    const NAME: &str = "subgroups";
    type Row = Vec<NodeId>;
}

impl Subgroups {
    fn prefix(group: Group) -> String {
        format!("{:08x}", u32::from(group).rotate_right(8))
    }

    /// The group and the first position that a key names.
    pub fn parse(key: &str) -> Option<(Group, u8)> {
        let (group, first) = key.split_at_checked(8)?;
        let group = u32::from_str_radix(group, 16).ok()?.rotate_left(8);
        Some((group.into(), u8::from_str_radix(first, 16).ok()?))
    }

    /// The write that sets or deletes a row if it is still at `revision`, which is 0 for a new one.
    pub fn replace(subgroup: Subgroup, revision: u64, holders: Option<&Vec<NodeId>>) -> Write {
        let key = format!(
            "{}{:02x}",
            Subgroups::prefix(subgroup.group),
            subgroup.first
        );
        Write {
            revision: Some(revision),
            ..Subgroups::write(&key, holders)
        }
    }
}

impl<R: StateRead> StateReader<R> {
    /// The subgroups of a group, in their order; at least one.
    pub fn placement_of(&self, group: Group) -> Result<Vec<Placed>, StateError> {
        let placed = self
            .read_placement(group.byte, &Subgroups::prefix(group))?
            .remove(&group);
        Ok(placed.unwrap_or_else(|| vec![Placed::nowhere(group)]))
    }

    /// The subgroups of the placed groups with this first byte.
    pub fn placement_with(&self, byte: u8) -> Result<BTreeMap<Group, Vec<Placed>>, StateError> {
        self.read_placement(byte, &format!("{byte:02x}"))
    }

    fn read_placement(
        &self,
        byte: u8,
        prefix: &str,
    ) -> Result<BTreeMap<Group, Vec<Placed>>, StateError> {
        // Read the setting first: a group is removed from it only after the group has rows.
        let setting = self.setting(&group::key(byte))?;

        let mut groups: BTreeMap<Group, Vec<Placed>> = BTreeMap::new();
        for row in self.rows(&Subgroups::path(prefix), "", usize::MAX)? {
            let damaged = || StateError::Damaged {
                table: Subgroups::NAME,
                reason: "invalid group in a key".into(),
            };
            let (group, first) = Subgroups::key_of(&row.path)
                .and_then(Subgroups::parse)
                .ok_or_else(damaged)?;
            let holders = records::decode(Subgroups::NAME, &row.value.unwrap_or_default())?;

            let placed = groups.entry(group).or_default();
            if let Some(previous) = placed.last_mut() {
                previous.subgroup.last = first.saturating_sub(1);
            }
            let subgroup = Subgroup {
                group,
                first,
                last: u8::MAX,
            };
            placed.push(Placed {
                subgroup,
                holders,
                revision: row.revision.unwrap_or(0),
            });
        }

        if let Some(setting) = setting {
            for (group, holders) in group::from_text(byte, &setting.value) {
                let whole = Placed {
                    subgroup: Subgroup::whole(group),
                    holders,
                    revision: setting.revision,
                };
                groups.entry(group).or_insert_with(|| vec![whole]);
            }
        }
        Ok(groups)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use ipfs_kit_base::{Cid, cid::Hash};

    use super::*;
    use crate::state::group::Pool;

    proptest! {
        #[test]
        fn each_split_leaves_a_pin_in_exactly_one_half(content in any::<[u8; 8]>(), copies in 0u8..4) {
            let pool = Pool::new(None, copies, None).unwrap_or_default();
            let id = pool.pin_id(&Cid::new_v1(0x55, Hash::Sha2_256.digest(&content).unwrap()));
            let mut parent = Subgroup::whole(Group::of(&id));
            prop_assert_eq!(parent.bounds(), parent.group.bounds());

            while let Some([lower, upper]) = parent.halves() {
                prop_assert_eq!((lower.bounds().0, upper.bounds().1), parent.bounds());
                prop_assert_eq!(lower.bounds().1, upper.bounds().0);
                parent = if id <= lower.bounds().1 { lower } else { upper };

                let path = Subgroups::replace(parent, 0, None).path;
                prop_assert_eq!(Subgroups::key_of(&path).and_then(Subgroups::parse), Some((parent.group, parent.first)));
            }
            prop_assert_eq!(parent.first, Group::position(&id));
        }
    }
}
