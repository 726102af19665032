//! `/api/v2/history`: the daemon's totals of the last ten minutes, from which the dashboard draws
//! its charts.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use axum::Json;
use futures::{StreamExt, future};
use parking_lot::{Mutex, MutexGuard};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{alongside, time};
use ipfs_kit_cluster::TaskState;
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Traffic;
use ipfs_kit_node::Node;

use crate::http::{HttpError, params::Params, serving::Daemon};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_SAMPLES: usize = 600;

/// The node's totals at one time.
#[derive(Clone, Copy, Default, Serialize, JsonSchema)]
struct NodeSample {
    /// Time of the sample, in milliseconds since 1970
    time_ms: u64,
    /// Bytes received from peers since the daemon started
    received: u64,
    /// Bytes sent to peers since the daemon started
    sent: u64,
    /// Bytes of the stored blocks
    stored: u64,
    /// The cluster's tasks that this master has seen end; null on other nodes
    tasks: Option<EndedTasks>,
}

/// Numbers of tasks that have ended.
#[derive(Clone, Copy, Default, Serialize, JsonSchema)]
struct EndedTasks {
    /// Tasks that have completed
    completed: u64,
    /// Tasks that have failed or timed out
    failed: u64,
}

/// The node's latest samples.
#[derive(Serialize, JsonSchema)]
pub(super) struct NodeHistory {
    /// One sample per second, oldest first
    samples: Vec<NodeSample>,
}

/// The latest samples, in memory. Cheap to clone; clones share them.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<Recorded>>);

#[derive(Default)]
struct Recorded {
    samples: VecDeque<NodeSample>,
    tasks: Option<EndedTasks>,
}

impl History {
    /// Takes samples of `node` for as long as it is polled.
    pub async fn record(self, node: Node) {
        let Ok(online) = node.online() else { return };

        let sampling = async {
            loop {
                let [received, sent] = online.net.bandwidth().bytes(&Traffic::All);
                let stored = node.repo().blocks().stat().bytes;
                let tasks = self.lock().tasks;
                self.push(NodeSample {
                    time_ms: time::unix_ms(),
                    received,
                    sent,
                    stored,
                    tasks,
                });

                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        };
        alongside(sampling, Some(self.count_tasks(&online.cluster))).await
    }

    /// Counts the tasks that end, whenever this node is a master.
    async fn count_tasks(&self, cluster: &Cluster) {
        let mut roles = cluster.watch_role();
        loop {
            let ends = cluster.task_ends();
            self.lock().tasks = ends.is_some().then(EndedTasks::default);

            let count = |state| {
                self.count(state);
                future::ready(())
            };
            let changed = alongside(roles.changed(), ends.map(|ends| ends.for_each(count))).await;
            if changed.is_err() {
                return;
            }
        }
    }

    fn count(&self, state: TaskState) {
        let mut recorded = self.lock();
        let tasks = recorded.tasks.get_or_insert_default();
        match state {
            TaskState::Completed => tasks.completed += 1,
            TaskState::Failed | TaskState::TimedOut => tasks.failed += 1,
            _ => {}
        }
    }

    fn push(&self, sample: NodeSample) {
        let samples = &mut self.lock().samples;

        // Timestamps must increase, even after the clock was set back.
        samples.retain(|earlier| earlier.time_ms < sample.time_ms);
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// The samples after the one taken at `time_ms`; all of them if there is no such sample.
    fn after(&self, time_ms: Option<u64>) -> Vec<NodeSample> {
        let samples = &self.lock().samples;
        let known = samples
            .iter()
            .rposition(|sample| Some(sample.time_ms) == time_ms);
        samples
            .iter()
            .skip(known.map_or(0, |index| index + 1))
            .copied()
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock()
    }
}

pub(super) async fn show(daemon: Daemon, params: Params) -> Result<Json<NodeHistory>, HttpError> {
    let samples = daemon.serving.history.after(params.number("after")?);
    Ok(Json(NodeHistory { samples }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_bounded_and_continue_after_the_clock_is_set_back() {
        let history = History::default();
        let push = |time_ms| {
            history.push(NodeSample {
                time_ms,
                ..NodeSample::default()
            })
        };
        let times =
            |after| Vec::from_iter(history.after(after).iter().map(|sample| sample.time_ms));

        (1..=1000).for_each(push);
        assert_eq!(times(None), Vec::from_iter(401..=1000));
        assert_eq!(times(Some(998)), [999, 1000]);

        push(403);
        assert_eq!(times(Some(1000)), [401, 402, 403]);
    }
}
