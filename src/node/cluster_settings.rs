//! Adopts the cluster's values for settings of its members while the node runs. Those that need a
//! restart are read from the repo then.

use std::collections::BTreeSet;

use tokio::sync::watch;

use ipfs_kit_cluster::settings::members::MemberValues;
use ipfs_kit_config::{ConfigError, LIVE, Settings, Storage, cluster_keys};
use ipfs_kit_member::Cluster;
use ipfs_kit_net::{Net, RateLimits};
use ipfs_kit_store::Repo;

/// The services that [`Adopter::run`] changes.
pub(crate) struct Adopter {
    pub repo: Repo,
    pub net: Net,
    pub storage: watch::Sender<Storage>,
    /// The rate limits at the start.
    pub rates: RateLimits,
    /// The names of the settings that this node decides itself.
    pub own: BTreeSet<&'static str>,
    /// The cluster's values that the node has started with.
    pub started: MemberValues,
}

impl Adopter {
    /// Runs until the node stops.
    pub(crate) async fn run(self, cluster: Cluster) {
        let mut values = cluster.watch_member_values();
        // The cluster runs already, and may have brought newer values than those that the node
        // started with.
        if values.borrow().revision > 0 {
            values.mark_changed();
        }

        while values.changed().await.is_ok() {
            let values = values.borrow_and_update().clone();
            match self.adopt(&values) {
                Ok(()) => {
                    info!(revision = values.revision, "applied the cluster's settings")
                }
                Err(error) => warn!(%error, "failed to apply the cluster's settings"),
            }

            let pending = self.needing_restart(&values).join(", ");
            if !pending.is_empty() {
                warn!("restart this daemon to apply the cluster's settings {pending}");
            }
        }
    }

    /// The settings that have changed since the start, and take effect only with a restart.
    fn needing_restart(&self, now: &MemberValues) -> Vec<&'static str> {
        let value = |of: &MemberValues, name| of.values.get(name).map(|(value, _)| *value);
        let names = cluster_keys().iter().map(|key| key.name);
        let at_start = names.filter(|name| !LIVE.contains(name) && !self.own.contains(name));
        at_start
            .filter(|name| value(now, *name) != value(&self.started, *name))
            .collect()
    }

    /// Applies the rate limits and storage settings that this node does not set itself.
    fn adopt(&self, values: &MemberValues) -> Result<(), ConfigError> {
        let mut settings = Settings::default();
        settings.add_cluster_values(values, self.repo.dir());
        let config = settings.config(self.repo.dir())?;

        let shared = settings.connectivity(&config)?.rates;
        let rate = |name, shared, own| if self.own.contains(name) { own } else { shared };
        self.net.streams().set_rates(RateLimits {
            upload: rate("network.upload", shared.upload, self.rates.upload),
            download: rate("network.download", shared.download, self.rates.download),
            peer_upload: rate(
                "network.peer_upload",
                shared.peer_upload,
                self.rates.peer_upload,
            ),
            peer_download: rate(
                "network.peer_download",
                shared.peer_download,
                self.rates.peer_download,
            ),
        });

        let Storage {
            max,
            collect,
            watermark_percent,
            interval,
        } = config.storage;
        let follows_cluster = |name| !self.own.contains(name);
        self.storage.send_if_modified(|storage| {
            let before = storage.clone();
            if follows_cluster("storage.max") {
                storage.max = max;
            }
            if follows_cluster("storage.gc") {
                storage.collect = collect;
            }
            if follows_cluster("storage.gc_watermark") {
                storage.watermark_percent = watermark_percent;
            }
            if follows_cluster("storage.gc_interval") {
                storage.interval = interval;
            }
            *storage != before
        });
        Ok(())
    }
}
