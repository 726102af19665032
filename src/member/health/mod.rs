//! The cluster's [`status`] and [`alerts`], gathered from membership, pins and tasks, and the
//! [`eviction`] of lost workers that no pin or task needs.

pub(crate) mod alert_events;
mod alerts;
mod eviction;
pub(crate) mod eviction_plan;
mod expiry;
mod metrics;
pub(crate) mod outsiders;
pub(crate) mod status;
pub(crate) mod tiers;

use std::sync::Arc;

use tokio::sync::watch;

use ipfs_kit_cluster::{link::Link, membership::Members, model::alerts::Alert, raft::Raft};
use ipfs_kit_pins::PinTracker;
use ipfs_kit_tasks::TaskServer;

/// Watches the cluster, on a master.
pub(crate) struct Monitor {
    pub link: Arc<Link>,
    pub raft: Raft,
    pub members: Arc<Members>,
    pub pins: Arc<PinTracker>,
    pub tasks: Arc<TaskServer>,
    pub outsiders: outsiders::Outsiders,
    pub tiers: tiers::ReportedProblems,
    pub privacy_gaps: tiers::ReportedProblems,
    pub forgotten: tiers::ReportedProblems,
    /// The open alerts, known on the leader from its first check on.
    pub alerts: watch::Sender<Option<Vec<Alert>>>,
}
