//! A node's local state: its clock, files, limits, metrics and data plane. Raft and all layers
//! above use them.

mod cgroup;
pub mod clock;
pub mod member_file;
pub mod member_values;
pub mod metrics;
pub mod options;
pub mod peer_limits;
pub mod privacy_marks;
pub mod resources;
pub mod round_trips;
pub mod saved_time;
pub(crate) mod seen_leechers;

use std::{path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::watch;

use ipfs_kit_base::{Tasks, time};
use ipfs_kit_net::{Net, Privacy};
use ipfs_kit_store::Repo;

use super::model::timing::Timing;
use clock::Clock;
use member_values::MemberValues;
use metrics::ClusterMetrics;
use options::DataPlane;

/// Milliseconds since boot.
pub fn boot_ms() -> u64 {
    time::since_boot().as_millis() as u64
}

/// The services that every membership of this node needs.
#[derive(Clone)]
pub struct Dependencies {
    pub repo: Repo,
    pub net: Net,
    pub data: Arc<dyn DataPlane>,
    pub timing: Timing,
    pub founding_privacy: Privacy,
    pub metrics: ClusterMetrics,
    pub clock: Clock,
    pub member_values: watch::Sender<MemberValues>,
    pub tasks: Tasks,
    /// The file with the secrets by which this node joins, and admits others.
    pub secret_file: Arc<Mutex<Option<PathBuf>>>,
}
