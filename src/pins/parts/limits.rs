//! The size of parts, which follows the capacities of the members.

use std::sync::Arc;

use parking_lot::Mutex;

use ipfs_kit_base::Role;
use ipfs_kit_cluster::{
    link::part_messages::PartLimits,
    local::boot_ms,
    model::MemberState,
    state::{StateError, group::Pool},
};

use crate::{PinTracker, sites::Sites};

const MIN_PART_BYTES: u64 = 2 << 20;
const MAX_PART_BYTES: u64 = 512 << 20;
/// The minimum number of parts that fit on the smallest member.
const PARTS_PER_MEMBER: u64 = 32;
/// A member that is this many times smaller than the median makes the parts no smaller. It gets few
/// of them.
const OUTLIER_FACTOR: u64 = 8;
/// In a cluster with more members than this, the capacities are cached for [`CACHE_TTL_MS`].
const MANY_MEMBERS: usize = 16;
const CACHE_TTL_MS: u64 = 5_000;

/// The capacities of the members that take copies, in ascending order.
#[derive(Debug, Default)]
struct Capacities {
    workers: Vec<u64>,
    /// Workers and masters. Masters stand in when workers are too few or full.
    all: Vec<u64>,
    /// When the capacities were read, in milliseconds since boot.
    read_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct CapacityCache(Mutex<Arc<Capacities>>);

impl Capacities {
    fn limits(&self, copies: usize) -> Option<PartLimits> {
        let preferred = if self.workers.len() >= copies {
            &self.workers
        } else {
            &self.all
        };
        let disks = &preferred[..preferred.partition_point(|capacity| *capacity < u64::MAX)];
        let median = disks.get(disks.len() / 2).unwrap_or(&0);
        let smallest = u64::max(*preferred.first()?, median / OUTLIER_FACTOR);

        // A power of two changes rarely, so later versions are cut as earlier ones were.
        let ideal_bytes = (smallest / PARTS_PER_MEMBER).clamp(MIN_PART_BYTES, MAX_PART_BYTES);
        let part_bytes = 1 << ideal_bytes.ilog2();
        Some(PartLimits {
            part_bytes,
            room: self.max_dag_bytes(copies),
            can_share: disks.len() > copies,
        })
    }

    /// The size of the largest DAG of which `copies` copies fit. However large a member is, it
    /// keeps at most one copy, so the others have to fit the rest.
    fn max_dag_bytes(&self, copies: usize) -> u64 {
        let copies = copies.min(self.all.len());
        let without_largest = |largest: usize| {
            let others = &self.all[..self.all.len() - largest];
            others.iter().copied().fold(0, u64::saturating_add) / (copies - largest) as u64
        };
        (0..copies).map(without_largest).min().unwrap_or(0)
    }
}

impl PinTracker {
    /// The limits for parts in a pool; `None` if no member's capacity is known.
    pub(super) fn part_limits(&self, pool: Pool) -> Result<Option<PartLimits>, StateError> {
        let mut capacities = self.progress.capacities.0.lock().clone();
        if capacities.all.len() <= MANY_MEMBERS || boot_ms() >= capacities.read_ms + CACHE_TTL_MS {
            capacities = Arc::new(self.read_capacities()?);
            *self.progress.capacities.0.lock() = capacities.clone();
        }
        let default_copies = self.raft.state().catalog().default_copies()?;
        Ok(capacities.limits(pool.copies(default_copies).target))
    }

    fn read_capacities(&self) -> Result<Capacities, StateError> {
        let state = self.raft.state();
        let mut capacities = Capacities {
            read_ms: boot_ms(),
            ..Capacities::default()
        };

        // Lost members count, so that a restart changes no cut.
        for member in state.members()? {
            if !matches!(member.state, MemberState::Alive | MemberState::Lost) {
                continue;
            }

            let reported = self
                .progress
                .reported(member.node, boot_ms())
                .map(|report| report.resources.disk_total);
            let logged = state
                .row::<Sites>(&Sites::key(member.node))?
                .map(|site| site.capacity);
            let Some(capacity) = logged.or(reported).filter(|capacity| *capacity > 0) else {
                continue;
            };

            // A member with a tier has unlimited capacity.
            let capacity = if self.progress.buckets.has_tier(&member.peer) {
                u64::MAX
            } else {
                capacity
            };
            capacities.all.push(capacity);
            if member.role == Role::Worker {
                capacities.workers.push(capacity);
            }
        }

        capacities.workers.sort_unstable();
        capacities.all.sort_unstable();
        Ok(capacities)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size of parts and the room for two copies, all in MiB.
    fn limits(workers: &[u64]) -> (u64, u64) {
        let workers: Vec<u64> = workers.iter().map(|mebibytes| mebibytes << 20).collect();
        let limits = Capacities {
            all: workers.clone(),
            workers,
            read_ms: 0,
        }
        .limits(2)
        .unwrap();
        (limits.part_bytes >> 20, limits.room >> 20)
    }

    #[test]
    fn parts_follow_the_smallest_member_unless_it_is_an_outlier() {
        assert_eq!(limits(&[256; 6]), (8, 768));
        assert_eq!(limits(&[200, 1_000, 1_000]).0, 4);
        assert_eq!(limits(&[100, 1 << 20, 1 << 20]).0, 512);
    }

    #[test]
    fn one_large_member_gives_no_room_for_a_second_copy() {
        assert_eq!(limits(&[100, 100, 10_000]).1, 200);
        assert_eq!(limits(&[100]).1, 100);
    }
}
