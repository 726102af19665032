//! The cluster's alerts as a stream of events, on any member.

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream};

use crate::cluster::link::{Link, RpcRequest, RpcResponse};
use crate::cluster::model::{
    ClusterError,
    alerts::{Alert, Alerts, problems},
};

/// The leader looks for problems once in this time.
const PAUSE: Duration = Duration::from_secs(1);
/// Time limit of a call to the leader.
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
    /// The heartbeat, which follows the changes of each check: so many alerts are open.
    Checked(usize),
}

struct Watcher {
    link: Arc<Link>,
    alerts: Alerts,
    failures: u32,
}

impl Watcher {
    async fn check(&mut self) -> Vec<AlertEvent> {
        let found = match self
            .link
            .call_leader(RpcRequest::Alerts, CALL_TIMEOUT)
            .await
        {
            Ok(RpcResponse::Alerts(alerts)) => {
                self.failures = 0;
                alerts
            }
            // There is a leader, but its build has no alerts.
            Err(ClusterError::Outdated { .. }) => {
                self.failures = 0;
                Vec::new()
            }
            _ => {
                self.failures = self.failures.saturating_add(1);
                let no_leader = problems(self.failures != MAX_FAILURES, &[]);
                self.alerts.open().into_iter().chain(no_leader).collect()
            }
        };
        let (opened, closed) = self.alerts.update(found, self.link.clock.now_ms());
        let changes = closed
            .into_iter()
            .map(AlertEvent::Closed)
            .chain(opened.into_iter().map(AlertEvent::Opened));
        changes
            .chain([AlertEvent::Checked(self.alerts.open().len())])
            .collect()
    }
}

/// The events until the membership ends.
pub fn watch(link: Arc<Link>) -> impl Stream<Item = AlertEvent> + Send {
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
            Some((stream::iter(watcher.check().await), (watcher, PAUSE)))
        },
    );
    checks
        .flatten()
        .take_until(async move { tasks.stopped().await })
}
