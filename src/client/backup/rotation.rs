//! Each backup reads a part of the older packs, so that rot is found without a `verify`. Start with
//! [`read_due_packs`].

use std::{collections::BTreeMap, ops::Bound};

use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use ipfs_kit_backup::{
    Destination,
    index::{CONCURRENT_PACKS, Depth, Fault, Load},
    pack::{self, PACKS},
};

use super::Result;

/// The document with the [`Rotation`]. If it is lost, a new round begins.
const ROTATION: &str = "rotation";
/// The time in which regular backups read all packs.
const ROUND_MS: u64 = 28 * 24 * 3_600_000;
/// The least that a backup reads.
const MIN_BYTES: u64 = 64 << 20;

/// The progress of the readings. A round goes through the packs in the order of their ids; those
/// that it misses were written after it began. Times are by the clocks of the commands.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Rotation {
    /// The last pack that the current round has read; empty between rounds.
    after: String,
    round_began_ms: u64,
    last_step_ms: u64,
    /// The start of the last round that is complete.
    all_read_since_ms: Option<u64>,
}

impl Rotation {
    fn between_rounds(now_ms: u64, all_read_since_ms: Option<u64>) -> Rotation {
        Rotation {
            after: String::new(),
            round_began_ms: now_ms,
            last_step_ms: now_ms,
            all_read_since_ms,
        }
    }

    /// Chooses the next packs by the time since the last step, and counts them as read.
    fn step(&mut self, sizes: &BTreeMap<String, u64>, now_ms: u64) -> Vec<(String, u64)> {
        let total: u64 = sizes.values().sum();
        let elapsed_ms = now_ms.saturating_sub(self.last_step_ms).min(ROUND_MS);
        let share = u128::from(total) * u128::from(elapsed_ms) / u128::from(ROUND_MS);
        let budget = (share as u64).max(MIN_BYTES);

        if self.after.is_empty() {
            self.round_began_ms = now_ms;
        }
        self.last_step_ms = now_ms;

        let mut due = Vec::new();
        let mut bytes = 0;
        for (id, size) in sizes.range((Bound::Excluded(self.after.clone()), Bound::Unbounded)) {
            if bytes >= budget {
                return due;
            }
            bytes += size;
            self.after = id.clone();
            due.push((id.clone(), *size));
        }

        *self = Rotation::between_rounds(now_ms, Some(self.round_began_ms));
        due
    }
}

/// Reads the packs that are due, and notes damaged blocks in their indexes. Also returns the time
/// since which every pack was read or written.
pub(super) async fn read_due_packs(
    destination: &Destination,
    now_ms: u64,
) -> Result<(Vec<Fault>, Option<u64>)> {
    let saved = destination.get(ROTATION).await?;
    let mut rotation = saved.unwrap_or_else(|| Rotation::between_rounds(now_ms, None));
    let mut sizes = destination.storage.list(PACKS).await?;
    sizes.retain(|id, _| pack::is_id(id));

    let load = Load {
        destination,
        depth: Depth::Data,
        may_write: true,
        on_pack: &|_| (),
    };
    let faults = stream::iter(rotation.step(&sizes, now_ms))
        .map(|(id, bytes)| load.pack(id, Some(bytes)))
        .buffered(CONCURRENT_PACKS)
        .try_filter_map(async |(id, _, kind)| Ok(kind.map(|kind| Fault { id, kind })))
        .try_collect()
        .await?;

    destination.put(ROTATION, &rotation).await?;
    Ok((faults, rotation.all_read_since_ms))
}

/// Records a reading of all packs that began at `began_ms`.
pub(super) async fn note_all_read(destination: &Destination, began_ms: u64) -> Result<()> {
    let rotation = Rotation::between_rounds(began_ms, Some(began_ms));
    destination.put(ROTATION, &rotation).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3_600_000;

    #[test]
    fn nightly_backups_read_each_pack_once_in_a_round() {
        let sizes = BTreeMap::from_iter((0..2_800).map(|id| (format!("{id:04}"), 16 << 20)));
        let mut rotation = Rotation::between_rounds(0, None);

        let mut read = Vec::new();
        for day in 1..=28 {
            assert_eq!(rotation.all_read_since_ms, None);
            let due = rotation.step(&sizes, day * DAY_MS);
            assert_eq!(due.len(), 100);
            read.extend(due);
        }

        assert_eq!(read, Vec::from_iter(sizes));
        assert_eq!(rotation.all_read_since_ms, Some(DAY_MS));
    }
}
