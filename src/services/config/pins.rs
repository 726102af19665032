//! The settings of a node's replicas: its zone, scrubbing, and reclaiming unpinned blocks.

use std::time::Duration;

use super::Settings;

#[derive(Clone, Debug)]
pub struct PinOptions {
    pub zone: Option<String>,
    /// Bytes a second; 0 turns the scrub off.
    pub scrub_rate: u64,
    pub scrub_interval: Duration,
    /// The grace period before released blocks are deleted.
    pub reclaim_after: Duration,
}

impl Default for PinOptions {
    fn default() -> Self {
        PinOptions {
            zone: None,
            scrub_rate: 8 << 20,
            scrub_interval: Duration::from_secs(7 * 24 * 3_600),
            reclaim_after: Duration::from_secs(3_600),
        }
    }
}

impl Settings {
    #[doc(hidden)]
    pub fn pins(&self) -> PinOptions {
        let number = |name| self.get(name).number().unwrap_or_default();
        PinOptions {
            zone: self.text("node.zone"),
            scrub_rate: number("storage.scrub_rate"),
            scrub_interval: Duration::from_millis(number("storage.scrub_interval")),
            reclaim_after: Duration::from_millis(number("storage.reclaim_after")),
        }
    }
}
