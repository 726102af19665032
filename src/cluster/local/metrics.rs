//! Sans-IO: the Prometheus metrics of the cluster's services.

use std::time::Duration;

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

use crate::model::{
    TaskState,
    alerts::{ALL, Alert},
};

/// A label's name and value.
type Label = (&'static str, &'static str);

const NO_LEADER: &str = "no-leader";
/// The `topic` label of task specs.
pub const TASKS: &str = "tasks";
/// The `topic` label of receipts.
pub const RECEIPTS: &str = "receipts";

/// The validation result of a gossip message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageVerdict {
    /// Valid: processed and forwarded.
    Accepted,
    /// Forged, expired, malformed or of another cluster: not forwarded.
    Rejected,
    /// Over its publisher's rate limit: not forwarded, without a penalty.
    Ignored,
}

impl MessageVerdict {
    fn label(self) -> &'static str {
        match self {
            MessageVerdict::Accepted => "accepted",
            MessageVerdict::Rejected => "rejected",
            MessageVerdict::Ignored => "ignored",
        }
    }
}

/// Histograms from 10 ms to three hours.
#[derive(Clone, Debug)]
struct Durations(Family<[Label; 1], Histogram>);

impl Default for Durations {
    fn default() -> Self {
        Durations(Family::new_with_constructor(|| {
            Histogram::new(exponential_buckets(0.01, 4.0, 11))
        }))
    }
}

/// The metrics. Cheap to clone; clones share them.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetrics {
    messages: Family<[Label; 2], Counter>,
    calls: Family<[Label; 1], Counter>,
    outcomes: Family<[Label; 1], Counter>,
    scheduler_rows: Family<[Label; 1], Counter>,
    running: Gauge,
    tasks: Durations,
    relayed: Gauge,
    under_replicated: Gauge,
    unavailable: Gauge,
    alerts: Family<[Label; 1], Gauge>,
}

impl ClusterMetrics {
    /// Registers the metrics in `registry`.
    pub fn new(registry: &mut Registry) -> Self {
        let metrics = ClusterMetrics::default();

        registry.register(
            "cluster_messages",
            "Messages of the cluster's topics by verdict",
            metrics.messages.clone(),
        );
        registry.register(
            "cluster_calls",
            "Calls of other nodes by kind",
            metrics.calls.clone(),
        );

        registry.register(
            "cluster_outcomes",
            "Outcomes that workers reported to this leader, by verdict",
            metrics.outcomes.clone(),
        );
        registry.register(
            "cluster_scheduler_rows",
            "Rows of the state that the scheduler has read, by cause",
            metrics.scheduler_rows.clone(),
        );
        registry.register(
            "cluster_attempts",
            "Attempts at tasks that run here now",
            metrics.running.clone(),
        );
        registry.register(
            "cluster_task_duration_seconds",
            "From acceptance to the final state, on the leader",
            metrics.tasks.0.clone(),
        );
        registry.register(
            "cluster_relayed",
            "Connections between members that pass here now",
            metrics.relayed.clone(),
        );

        registry.register(
            "cluster_alerts",
            "Open alerts by name, on the leader; no-leader on every master",
            metrics.alerts.clone(),
        );
        registry.register(
            "cluster_pins_under_replicated",
            "Pins below their target of copies, on the leader",
            metrics.under_replicated.clone(),
        );
        registry.register(
            "cluster_pins_unavailable",
            "Pins without a reachable copy, on the leader",
            metrics.unavailable.clone(),
        );

        metrics
    }

    /// Counts a validated message of `topic`.
    pub fn judged(&self, topic: &'static str, verdict: MessageVerdict) {
        self.messages
            .get_or_create(&[("topic", topic), ("verdict", verdict.label())])
            .inc();
    }

    /// Counts an inbound RPC of `kind`.
    pub fn called(&self, kind: &'static str) {
        self.calls.get_or_create(&[("kind", kind)]).inc();
    }

    /// Counts an outcome from a worker: `accepted` or `stale`.
    pub fn decided(&self, verdict: &'static str) {
        self.outcomes.get_or_create(&[("verdict", verdict)]).inc();
    }

    /// Counts rows that the scheduler has read for an `event` or a `timer`.
    pub fn scheduler_read(&self, cause: &'static str, rows: u64) {
        if rows > 0 {
            self.scheduler_rows
                .get_or_create(&[("cause", cause)])
                .inc_by(rows);
        }
    }

    /// Records a task that has ended.
    pub fn task_ended(&self, state: TaskState, duration: Duration) {
        self.tasks
            .0
            .get_or_create(&[("state", state.as_str())])
            .observe(duration.as_secs_f64());
    }

    /// Sets the number of attempts that run here.
    pub fn running(&self, attempts: usize) {
        self.running.set(attempts as i64);
    }

    /// The number of attempts that run here.
    pub fn attempts(&self) -> u32 {
        u32::try_from(self.running.get()).unwrap_or_default()
    }

    /// Adjusts the number of relayed connections: by 1 when one opens, by -1 when it closes.
    pub(crate) fn relayed(&self, change: i64) {
        self.relayed.inc_by(change);
    }

    /// Sets the numbers of pins that lack copies.
    pub fn pins(&self, under_replicated: u64, unavailable: u64) {
        self.under_replicated.set(under_replicated as i64);
        self.unavailable.set(unavailable as i64);
    }

    /// Sets the alert `no-leader`, which every master reports, since there is no leader to do it.
    pub fn no_leader(&self, is_open: bool) {
        self.alerts
            .get_or_create(&[("name", NO_LEADER)])
            .set(is_open.into());
    }

    /// Sets the counts of all open alerts except `no-leader`.
    pub fn alerts(&self, open: &[Alert]) {
        for name in ALL.into_iter().filter(|name| *name != NO_LEADER) {
            let count = open.iter().filter(|alert| alert.name == name).count();
            self.alerts
                .get_or_create(&[("name", name)])
                .set(count as i64);
        }
    }

    /// The number of messages of `topic` with this verdict.
    pub fn messages(&self, topic: &'static str, verdict: MessageVerdict) -> u64 {
        self.messages
            .get_or_create(&[("topic", topic), ("verdict", verdict.label())])
            .get()
    }

    /// The number of inbound RPCs of `kind`.
    pub fn calls(&self, kind: &'static str) -> u64 {
        self.calls.get_or_create(&[("kind", kind)]).get()
    }
}
