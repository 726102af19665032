//! The settings of the disk cache, of S3 tiers, and the memory budget.

use std::time::Duration;

use super::{Config, Settings, value::Value};
use crate::tier::TierOptions;

impl Settings {
    pub(crate) fn tiers(&self, config: &Config) -> TierOptions {
        let text = |name| {
            if let Value::Text(text) = self.get(name) {
                Some(text)
            } else {
                None
            }
        };
        let path =
            |name| text(name).map(|path| config.path(path.as_ref(), std::env::var_os("HOME")));
        TierOptions {
            disk_cache: path("cache.disk_path").zip(
                self.get("cache.disk_size")
                    .number()
                    .filter(|bytes| *bytes > 0),
            ),
            max_memory: self.max_memory(),
            check_interval: self
                .get("tier.check_interval")
                .number()
                .map(Duration::from_millis),
            metadata_service: text("tier.metadata_service"),
            ca_file: path("tier.ca_file"),
        }
    }

    pub(super) fn max_memory(&self) -> Option<u64> {
        self.get("resources.max_memory").number()
    }
}
