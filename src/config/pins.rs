//! The settings of a node's replicas: its zone, scrubbing, and reclaiming unpinned blocks.

use std::time::Duration;

use super::Settings;

#[derive(Clone, Debug)]
pub struct PinOptions {
    pub zone: Option<String>,
    /// Bytes a second; 0 turns the scrub off.
    pub scrub_rate: u64,
    pub scrub_interval: Duration,
    /// The grace period of spare blocks that were only read.
    pub reclaim_after: Duration,
    /// The grace period of the blocks that a hold has released.
    pub reclaim_released_after: Duration,
}

impl Default for PinOptions {
    fn default() -> Self {
        PinOptions {
            zone: None,
            scrub_rate: 8 << 20,
            scrub_interval: Duration::from_secs(7 * 24 * 3_600),
            reclaim_after: Duration::from_secs(3_600),
            // As long as removed pins can be restored.
            reclaim_released_after: Duration::from_secs(7 * 24 * 3_600),
        }
    }
}

impl Settings {
    pub fn pins(&self) -> PinOptions {
        let number = |name| self.get(name).number().unwrap_or_default();
        let grace = self.get("storage.reclaim_after").number();
        let grace = grace.map(Duration::from_millis);
        let defaults = PinOptions::default();

        PinOptions {
            zone: self.text("node.zone"),
            scrub_rate: number("storage.scrub_rate"),
            scrub_interval: Duration::from_millis(number("storage.scrub_interval")),
            reclaim_after: grace.unwrap_or(defaults.reclaim_after),
            reclaim_released_after: grace.unwrap_or(defaults.reclaim_released_after),
        }
    }
}
