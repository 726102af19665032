//! The cluster's alerts as a stream of events, on any member.

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream};

use ipfs_kit_cluster::{
    link::{Link, ask},
    model::alerts::{Alert, Alerts, problems},
};

/// The interval between polls, which matches that of the leader's checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a call to the leader.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// After this many failed calls in a row the alert `no-leader` opens. An election ends sooner.
const MAX_FAILURES: u32 = 3;

/// A change of the cluster's alerts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AlertEvent {
    /// An alert has opened, or was open when the stream began.
    Opened(Alert),
    /// An alert has closed.
    Closed(Alert),
    /// A heartbeat with the number of open alerts. It follows the changes of each check.
    Checked(usize),
}

/// Polls the leader for its alerts, and turns the differences into events.
struct Watcher {
    link: Arc<Link>,
    alerts: Alerts,
    /// Consecutive calls to the leader that have failed.
    failures: u32,
}

impl Watcher {
    async fn check(&mut self) -> Vec<AlertEvent> {
        let current = match self.link.ask_leader(ask::Alerts, CALL_TIMEOUT).await {
            Ok(alerts) => {
                self.failures = 0;
                alerts
            }
            _ => {
                self.failures = self.failures.saturating_add(1);
                let mut alerts = self.alerts.open();
                if self.failures == MAX_FAILURES {
                    // Opens `no-leader`, which later failures carry over with the other alerts.
                    alerts.extend(problems(false, &[]));
                }
                alerts
            }
        };

        let (opened, closed) = self.alerts.update(current, self.link.clock.now_ms());
        let mut events: Vec<_> = closed.into_iter().map(AlertEvent::Closed).collect();
        events.extend(opened.into_iter().map(AlertEvent::Opened));
        events.push(AlertEvent::Checked(self.alerts.open().len()));
        events
    }
}

/// Streams the alert events until the membership ends.
pub(crate) fn watch(link: Arc<Link>) -> impl Stream<Item = AlertEvent> + Send {
    let tasks = link.tasks.clone();
    let watcher = Watcher {
        link,
        alerts: Alerts::default(),
        failures: 0,
    };
    let checks = stream::unfold(
        (watcher, Duration::ZERO),
        |(mut watcher, pause)| async move {
            tokio::time::sleep(pause).await;
            Some((
                stream::iter(watcher.check().await),
                (watcher, POLL_INTERVAL),
            ))
        },
    );

    checks
        .flatten()
        .take_until(async move { tasks.stopped().await })
}
