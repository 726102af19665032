//! Sans-IO: the settings of reclaiming, of the scrub and of a member's zone.

use super::{HOUR_MS, Key, SECOND_MS};
use crate::{
    PinOptions,
    value::{Shape, Value, text},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "storage.reclaim_after",
        "IPFS_KIT_STORAGE_RECLAIM_AFTER",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 365 * 24 * HOUR_MS,
            zero: false,
        },
        "how long blocks are kept after the cluster or a pin request releases them, or after they \
         were read from a member, unless their space is needed",
    )
    .unset("7d if released, 1h if read"),
    Key::new(
        "storage.scrub_rate",
        "IPFS_KIT_STORAGE_SCRUB_RATE",
        Shape::Bytes(0, 1 << 40),
        "bytes per second that the daemon hashes to find and repair damaged blocks; 0 disables \
         scrubbing",
    )
    .default(|| Value::Bytes(PinOptions::default().scrub_rate)),
    Key::new(
        "storage.scrub_interval",
        "IPFS_KIT_STORAGE_SCRUB_INTERVAL",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 365 * 24 * HOUR_MS,
            zero: false,
        },
        "time between two scrubs of all blocks",
    )
    .default(|| Value::Time(PinOptions::default().scrub_interval)),
    Key::new(
        "node.zone",
        "IPFS_KIT_NODE_ZONE",
        Shape::Text("up to 63 letters, digits, '-', '_' or '.'"),
        "rack, room or site of this member; the copies of a cluster pin go to different zones",
    )
    .unset("none")
    .check(|value| check_zone(text(value)?)),
];

fn check_zone(zone: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    if !(1..=63).contains(&zone.chars().count()) || !zone.chars().all(is_allowed) {
        return Err("is not a valid zone name".into());
    }
    Ok(())
}
