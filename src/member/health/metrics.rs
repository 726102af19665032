//! The metrics that a master reads from Raft and the replicated state.

use std::{sync::Arc, time::Duration};

use prometheus_client::{
    metrics::{
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};
use tokio::sync::broadcast::error::RecvError;

use ipfs_kit_base::alongside;
use ipfs_kit_cluster::{
    model::view::ShownState,
    state::{Event, MAX_LIVE_TASKS, StateError, backups::LastBackup, tasks::Run},
};

use super::Monitor;

impl Monitor {
    /// Adds the current values to `registry`. Only the leader reports cluster-wide values, so that
    /// a sum over the masters counts them once.
    pub(crate) fn sample(&self, registry: &mut Registry) -> Result<(), StateError> {
        let raft = self.raft.status();
        let state = self.raft.state();
        let mut gauge = |name: &str, help: &str, value: u64| {
            registry.register(name, help, ConstGauge::new(value as i64))
        };

        gauge(
            "raft_is_leader",
            "Whether this master leads",
            raft.is_leader.into(),
        );
        gauge(
            "raft_term",
            "The term, which rises with each election",
            raft.term,
        );
        gauge(
            "raft_committed_index",
            "The last log entry that is known to be committed",
            raft.committed,
        );
        gauge(
            "raft_applied_index",
            "The last log entry that this master has applied",
            raft.applied,
        );
        gauge(
            "raft_snapshot_index",
            "The last log entry in this master's snapshot",
            raft.snapshot,
        );
        gauge("raft_voters", "Masters that vote", raft.voters.len() as u64);
        if !raft.is_leader {
            return Ok(());
        }

        let lag = raft
            .matched
            .iter()
            .map(|(_, stored)| raft.committed.saturating_sub(*stored))
            .max();
        gauge(
            "raft_lag_entries",
            "Committed entries that the slowest master lacks, on the leader",
            lag.unwrap_or(0),
        );

        let meta = state.meta()?;
        gauge(
            "pins",
            "Pins of the cluster and their parts, on the leader",
            meta.pins,
        );
        let subgroups = self.pins.progress.groups.borrow().all().count();
        gauge(
            "placement_groups",
            "Groups of pins with holders of their own, on the leader",
            subgroups as u64,
        );
        gauge(
            "tasks_open",
            "Tasks that wait or run, on the leader",
            meta.live_tasks,
        );
        gauge(
            "tasks_open_limit",
            "The most tasks that may be open, on the leader",
            MAX_LIVE_TASKS,
        );
        if let Some(saved_ms) = state.row::<LastBackup>(LastBackup::SAVED)? {
            gauge(
                "backup_age_seconds",
                "The age of the last complete backup with content, on the leader",
                self.link.clock.now_ms().saturating_sub(saved_ms) / 1_000,
            );
        }
        if let Some(read_ms) = state.row::<LastBackup>(LastBackup::READ)? {
            gauge(
                "backup_read_age_seconds",
                "The time within which all content of the backups was read, on the leader",
                self.link.clock.now_ms().saturating_sub(read_ms) / 1_000,
            );
        }

        let members = Family::<[(&str, String); 2], Gauge>::default();
        for member in state.members()? {
            let shown =
                ShownState::new(member.state, self.members.is_silent(member.node)).to_string();
            members
                .get_or_create(&[("role", member.role.to_string()), ("state", shown)])
                .inc();
        }
        registry.register(
            "members",
            "Masters and workers by state, on the leader",
            members,
        );
        Ok(())
    }

    /// Records the tasks that end while this master leads.
    pub(crate) async fn time_tasks(self: Arc<Self>) {
        let mut leads = self.raft.watch_leads();
        while leads.wait_for(|leads| *leads).await.is_ok() {
            let leadership_lost = async { drop(leads.wait_for(|leads| !leads).await) };
            alongside(leadership_lost, Some(self.record_ends())).await;
        }
    }

    async fn record_ends(&self) {
        let mut events = self.raft.events();
        loop {
            match events.recv().await {
                Ok((_, Event::Tasks(event))) if event.run.status.state.is_final() => {
                    let Run { batch, status, .. } = &event.run;
                    let duration_ms = status.changed_ms.saturating_sub(batch.accepted_ms);
                    for _ in 0..event.run.count() {
                        let duration = Duration::from_millis(duration_ms);
                        self.link.metrics.task_ended(status.state, duration);
                    }
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}
