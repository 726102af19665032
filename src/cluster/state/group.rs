//! Sans-IO: pools and placement groups. A pin's id names both, so neither needs a table in the log.
//!
//! An id is the SHA2-256 of the CID; its first byte chooses one of a pool's 256 groups. Outside the
//! default pool, the next eight bytes are zero and the three after them are the pool. So the ids of
//! a group are one range of keys.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, Kind, NodeId};

use super::PinId;
use crate::model::ClusterError;

/// The maximum number of pools besides the default one. Even at [`MAX_COPIES`], the holders of all
/// groups with the same first byte then fit into one setting.
pub const MAX_POOLS: usize = 8;
/// The most copies that a pin can ask for.
pub const MAX_COPIES: u8 = 16;
/// The prefix of the settings that store the holders. Users cannot set them.
const PREFIX: &str = "placement.";
/// Where the pool begins and ends in an id.
const POOL_START: usize = 9;
const POOL_END: usize = 12;

/// The numbers of copies of a pin: minimum, target and maximum. The default pool follows the
/// cluster's settings.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Pool([u8; 3]);

impl Pool {
    /// The pool with `target` copies. Unless given, its minimum is 1 and its maximum one above the
    /// target.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] unless the numbers ascend from 1 to at most [`MAX_COPIES`].
    pub fn new(min: Option<u8>, target: u8, max: Option<u8>) -> Result<Pool, ClusterError> {
        if !(1..=MAX_COPIES).contains(&target) {
            return Err(ClusterError::Refused {
                kind: Kind::Invalid,
                message: format!(
                    "invalid number of copies {target}: expected a number from 1 to {MAX_COPIES}"
                ),
            });
        }

        let min = min.unwrap_or(1);
        let max = max.unwrap_or(target.saturating_add(1).min(MAX_COPIES));
        if ![1, min, target, max, MAX_COPIES].is_sorted() {
            let message = format!(
                "invalid numbers of copies (minimum {min}, target {target}, maximum {max}): \
                 expected numbers from 1 to {MAX_COPIES} in ascending order"
            );
            return Err(ClusterError::Refused {
                kind: Kind::Invalid,
                message,
            });
        }
        Ok(Pool([min, target, max]))
    }

    /// Whether the pool follows the cluster's settings.
    pub fn is_default(self) -> bool {
        self == Pool::default()
    }

    /// The pool's target number of copies, unless it follows the settings.
    pub fn own_target(self) -> Option<u8> {
        let [_, target, _] = self.0;
        (!self.is_default()).then_some(target)
    }

    pub(super) fn to_bytes(self) -> [u8; 3] {
        self.0
    }

    pub(super) fn from_bytes(bytes: [u8; 3]) -> Pool {
        Pool(bytes)
    }

    /// Checks a pool that came from the network.
    pub fn checked(self) -> Result<Pool, ClusterError> {
        let [min, target, max] = self.0;
        if self.is_default() {
            Ok(self)
        } else {
            Pool::new(Some(min), target, Some(max))
        }
    }

    /// The pool's numbers of copies. The cluster's minimum is guarded by votes, so it applies to
    /// every pin, up to the pin's target.
    pub fn copies(self, settings: Copies) -> Copies {
        let [min, target, max] = self.0.map(usize::from);
        if self.is_default() {
            settings
        } else {
            Copies {
                min: min.max(settings.min).min(target),
                target,
                max,
            }
        }
    }

    /// The id of the pin of `cid` in this pool.
    pub fn pin_id(self, cid: &Cid) -> PinId {
        let mut id: [u8; 32] = Sha256::new()
            .chain_update(b"ipfs-kit pin v1")
            .chain_update(cid.to_bytes())
            .finalize()
            .into();
        if !self.is_default() {
            id[1..POOL_START].fill(0);
            id[POOL_START..POOL_END].copy_from_slice(&self.0);
        }
        PinId(id)
    }

    fn parse(text: &str) -> Option<Pool> {
        let numbers: Option<Vec<u8>> = text.split('/').map(|number| number.parse().ok()).collect();
        numbers?.try_into().ok().map(Pool)
    }
}

/// `minimum/target/maximum`.
impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [min, target, max] = self.0;
        write!(f, "{min}/{target}/{max}")
    }
}

/// A placement group: the pins of a pool whose ids have the same first byte. They have the same
/// holders until it splits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "u32", into = "u32")]
pub struct Group {
    /// The first byte of the ids.
    pub byte: u8,
    /// The pool.
    pub pool: Pool,
}

impl From<u32> for Group {
    fn from(number: u32) -> Self {
        let [pool @ .., byte] = number.to_be_bytes();
        Group {
            byte,
            pool: Pool(pool),
        }
    }
}

impl From<Group> for u32 {
    fn from(group: Group) -> Self {
        let Pool([min, target, max]) = group.pool;
        u32::from_be_bytes([min, target, max, group.byte])
    }
}

/// The id that starts with `prefix` and continues with `rest`.
fn padded(prefix: &[u8], rest: u8) -> PinId {
    PinId(std::array::from_fn(|at| {
        prefix.get(at).copied().unwrap_or(rest)
    }))
}

impl Group {
    /// The group of a pin.
    pub fn of(PinId(id): &PinId) -> Group {
        let has_pool = id[1..POOL_START].iter().all(|byte| *byte == 0);
        let pool = if has_pool {
            Pool(std::array::from_fn(|at| id[POOL_START + at]))
        } else {
            Pool::default()
        };
        Group { byte: id[0], pool }
    }

    /// The group of the default pool with this first byte.
    pub fn default_with(byte: u8) -> Group {
        Group {
            byte,
            pool: Pool::default(),
        }
    }

    /// The groups of all pools with this first byte.
    pub fn all_with(byte: u8) -> RangeInclusive<Group> {
        Group::default_with(byte)..=Group {
            byte,
            pool: Pool([u8::MAX; 3]),
        }
    }

    /// The prefix of all ids in the group. In the default pool, the prefix also matches ids of
    /// other pools.
    pub fn prefix(self) -> Vec<u8> {
        if self.pool.is_default() {
            vec![self.byte]
        } else {
            [&[self.byte][..], &[0; POOL_START - 1], &self.pool.0].concat()
        }
    }

    /// The exclusive lower and the inclusive upper bound of the group's ids.
    pub fn bounds(self) -> (PinId, PinId) {
        let before = if self.pool.is_default() {
            Group::bounds_of_pools(self.byte).1
        } else {
            padded(&self.prefix(), 0)
        };
        (before, padded(&self.prefix(), u8::MAX))
    }

    /// The byte of an id after its group's prefix. It chooses the subgroup.
    pub fn position(id: &PinId) -> u8 {
        if Group::of(id).pool.is_default() {
            id.0[1]
        } else {
            id.0[POOL_END]
        }
    }

    /// The group's last id with this [position](Group::position).
    pub fn last_id_at(self, position: u8) -> PinId {
        let mut prefix = self.prefix();
        prefix.push(position);
        padded(&prefix, u8::MAX)
    }

    /// As [`Group::bounds`], of all groups with this first byte but the default pool's.
    pub fn bounds_of_pools(byte: u8) -> (PinId, PinId) {
        let prefix = [&[byte][..], &[0; POOL_START - 1]].concat();
        (padded(&prefix, 0), padded(&prefix, u8::MAX))
    }
}

/// The holders of groups.
pub type Holders = BTreeMap<Group, Vec<NodeId>>;

/// The name of the setting with the holders of the groups with this first byte.
pub fn key(byte: u8) -> String {
    format!("{PREFIX}{byte:02x}")
}

/// The reverse of [`key`].
pub fn byte_of_key(name: &str) -> Option<u8> {
    u8::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()
}

/// Encodes the value of the setting named by [`key`]: `1 2;1/3/4:1 2 3` names two holders in the
/// default pool and three in another.
pub fn to_text(holders: &Holders) -> String {
    let part = |(group, nodes): (&Group, &Vec<NodeId>)| {
        let nodes = nodes
            .iter()
            .map(|node| node.0.to_string())
            .collect::<Vec<_>>()
            .join(" ");
        if group.pool.is_default() {
            nodes
        } else {
            format!("{}:{nodes}", group.pool)
        }
    };

    holders
        .iter()
        .filter(|(_, nodes)| !nodes.is_empty())
        .map(part)
        .collect::<Vec<_>>()
        .join(";")
}

/// The reverse of [`to_text`].
pub(crate) fn from_text(byte: u8, text: &str) -> Holders {
    let part = |part: &str| {
        let (pool, nodes) = match part.split_once(':') {
            Some((pool, nodes)) => (Pool::parse(pool)?, nodes),
            None => (Pool::default(), part),
        };
        Some((
            Group { byte, pool },
            nodes
                .split(' ')
                .filter_map(|number| number.parse().ok().map(NodeId))
                .collect(),
        ))
    };

    text.split(';').filter_map(part).collect()
}

/// How many copies of a pin there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copies {
    /// Below this number a pin is repaired at once, and no member drops a copy if fewer would be
    /// left.
    pub min: usize,
    /// The number of copies that the cluster maintains.
    pub target: usize,
    /// The upper limit while a copy moves to another member.
    pub max: usize,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{FOUNDER, command::MAX_TEXT_BYTES};

    fn pools() -> impl Iterator<Item = Pool> {
        (0..MAX_POOLS as u8)
            .map(|less| Pool::new(Some(9), MAX_COPIES - less, None).unwrap())
            .chain([Pool::default()])
    }

    #[test]
    fn a_pin_is_within_the_bounds_of_its_group_and_of_no_other() {
        for n in 0..=u8::MAX {
            let cid = Cid::new_v1(
                0x55,
                ipfs_kit_base::cid::Hash::Sha2_256.digest(&[n]).unwrap(),
            );
            for pool in pools() {
                let id = pool.pin_id(&cid);
                let group = Group::of(&id);
                assert_eq!((group.pool, Group::from(u32::from(group))), (pool, group));
                assert!(id.0.starts_with(&group.prefix()));
                for other in pools() {
                    let (before, last) = Group {
                        pool: other,
                        ..group
                    }
                    .bounds();
                    assert_eq!(before < id && id <= last, other == pool);
                }
            }
        }
    }

    #[test]
    fn the_holders_of_all_pools_fit_into_one_setting() {
        let nodes = |count| (0..count).map(|n| NodeId(FOUNDER.0 + n)).collect();
        let count = |pool: Pool| {
            if pool.is_default() {
                64
            } else {
                u64::from(MAX_COPIES) + 4
            }
        };
        let holders: Holders = pools()
            .map(|pool| (Group { byte: 7, pool }, nodes(count(pool))))
            .collect();

        assert!(to_text(&holders).len() <= MAX_TEXT_BYTES);
        assert_eq!(from_text(7, &to_text(&holders)), holders);
        assert_eq!(
            from_text(7, "1 2"),
            [(Group::default_with(7), vec![NodeId(1), NodeId(2)])].into()
        );
    }

    #[test]
    fn numbers_of_copies_ascend_and_keep_the_clusters_minimum() {
        for (min, target, max) in [
            (None, 0, None),
            (Some(3), 2, None),
            (None, 3, Some(2)),
            (None, 17, None),
        ] {
            assert!(
                Pool::new(min, target, max)
                    .unwrap_err()
                    .to_string()
                    .contains("from 1 to 16")
            );
        }
        assert!(Pool([0, 2, 3]).checked().is_err());

        let settings = Copies {
            min: 2,
            target: 2,
            max: 3,
        };
        let copies = |target| Pool::new(None, target, None).unwrap().copies(settings);
        assert_eq!(
            [copies(1), copies(5)],
            [
                Copies {
                    min: 1,
                    target: 1,
                    max: 2
                },
                Copies {
                    min: 2,
                    target: 5,
                    max: 6
                }
            ]
        );
        assert_eq!(Pool::default().copies(settings), settings);
    }
}
