//! Sans-IO: the settings of reclaiming, of the scrub and of a member's zone.

use super::{HOUR_MS, Key, SECOND_MS};
use crate::config::{
    PinOptions,
    value::{Shape, Value, text},
};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "storage.reclaim_after",
        "IPFS_KIT_STORAGE_RECLAIM_AFTER",
        Shape::Time { min_ms: SECOND_MS, max_ms: 365 * 24 * HOUR_MS, zero: false },
        "how long blocks stay that the cluster or a pin request has released, unless their space is needed",
    )
    .default(|| Value::Time(PinOptions::default().reclaim_after)),
    Key::new(
        "storage.scrub_rate",
        "IPFS_KIT_STORAGE_SCRUB_RATE",
        Shape::Bytes(0, 1 << 40),
        "bytes a second that the daemon hashes to find and repair damaged blocks; 0 turns this off",
    )
    .default(|| Value::Bytes(PinOptions::default().scrub_rate)),
    Key::new(
        "storage.scrub_interval",
        "IPFS_KIT_STORAGE_SCRUB_INTERVAL",
        Shape::Time { min_ms: SECOND_MS, max_ms: 365 * 24 * HOUR_MS, zero: false },
        "pause between two passes of the scrub over all blocks",
    )
    .default(|| Value::Time(PinOptions::default().scrub_interval)),
    Key::new(
        "node.zone",
        "IPFS_KIT_NODE_ZONE",
        Shape::Text("up to 63 letters, digits, '-', '_' or '.'"),
        "the rack, room or site of this member; the copies of a cluster pin go to different zones",
    )
    .unset("none")
    .check(|value| check_zone(text(value)?)),
];

fn check_zone(zone: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    let fits = (1..=63).contains(&zone.chars().count()) && zone.chars().all(is_allowed);
    fits.then_some(())
        .ok_or_else(|| "is not the name of a zone".into())
}
