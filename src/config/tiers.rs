//! The settings of the disk cache, of S3 tiers, and the memory budget.

use std::time::Duration;

use ipfs_kit_tier::TierOptions;

use super::{Config, Settings};

impl Settings {
    pub fn tiers(&self, config: &Config) -> TierOptions {
        let cache_path = self.path("cache.disk_path", config);
        let cache_bytes = self
            .get("cache.disk_size")
            .number()
            .filter(|bytes| *bytes > 0);

        TierOptions {
            disk_cache: cache_path.zip(cache_bytes),
            max_memory: self.max_memory(),
            check_interval: self
                .get("tier.check_interval")
                .number()
                .map(Duration::from_millis),
            metadata_service: self.text("tier.metadata_service"),
            ca_file: self.path("tier.ca_file", config),
        }
    }

    pub(super) fn max_memory(&self) -> Option<u64> {
        self.get("resources.max_memory").number()
    }
}
