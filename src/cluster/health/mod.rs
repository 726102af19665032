//! The cluster's [`status`] and [`alerts`], gathered from membership, pins and tasks, and the
//! [`eviction`] of lost workers that no pin or task needs.

pub mod alert_events;
mod alerts;
mod eviction;
pub mod eviction_plan;
mod expiry;
mod metrics;
pub mod outsiders;
pub mod status;
pub mod tiers;

use std::sync::Arc;

use tokio::sync::watch;

use super::{
    link::Link, membership::Members, model::alerts::Alert, pins::PinTracker, raft::Raft,
    tasks::TaskServer,
};

/// Watches the cluster, on a master.
pub struct Monitor {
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
