//! Streams the events of a node and of its cluster to any number of readers.
//!
//! `sources` watch the services below and append to the `backlog`, in which each [`Reader`] has a
//! position. Workers and leechers get the changes of tasks and pins from a master (`feed`).
//! Invariants: no source waits for a reader; a reader gets each event of its topics in order, or a
//! `missed` in its place; without readers the sources do not run. Start with [`Events::subscribe`].

mod backlog;
mod event;
mod feed;
mod members;
mod reader;
mod sources;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use ipfs_kit_base::{HasKind, Kind, Tasks, time};
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Net;
use ipfs_kit_store::pins::Pins;

#[cfg(any(fuzzing, test))]
pub use self::feed::fuzz;
use self::{backlog::Backlog, event::Notice, sources::Sources};
pub use self::{
    backlog::Encoded,
    event::{Event, Topic},
    reader::Reader,
};

/// Maximum number of concurrent readers.
const MAX_READERS: usize = 20_000;
/// How long the sources outlast the last reader, which may come back and resume.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the first reader waits for the sources, some of which call a master.
const START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("too many open event streams (the limit is {MAX_READERS}); try again later")]
pub struct TooManyReaders;

impl HasKind for TooManyReaders {
    fn kind(&self) -> Kind {
        Kind::Busy
    }
}

/// The events of a node. Cheap to clone.
#[derive(Clone)]
pub struct Events(Arc<Shared>);

struct Shared {
    backlog: Mutex<Backlog>,
    /// Notified when an event is appended. One per topic, so that a busy topic does not wake the
    /// readers of others.
    appended: [Notify; Topic::ALL.len()],
    demand: watch::Sender<Demand>,
    tasks: Tasks,
}

/// Whether the sources are needed, and whether they are running.
#[derive(Default)]
struct Demand {
    readers: usize,
    /// Whether the sources report every change from now on.
    sources_ready: bool,
}

impl Events {
    fn new(tasks: &Tasks) -> Self {
        let backlog = Mutex::new(Backlog::new(time::unix_ms()));
        Events(Arc::new(Shared {
            backlog,
            appended: Default::default(),
            demand: Default::default(),
            tasks: tasks.clone(),
        }))
    }

    /// Reports the events of these services until `tasks` are stopped.
    pub fn start(net: Net, pins: Pins, cluster: Cluster, tasks: &Tasks) -> Self {
        let events = Events::new(tasks);
        tasks.spawn("event feed", feed::serve(net.clone(), cluster.clone()));

        let sources = Sources {
            events: events.clone(),
            net,
            pins,
            cluster,
        };
        tasks.spawn("events", async move {
            loop {
                sources.events.run_on_demand(sources.run()).await;
            }
        });
        events
    }

    /// Reads the events of `topics` from now on, or those `after` an id. The reader yields a
    /// heartbeat first, and again after each `heartbeat` interval without an event.
    pub async fn subscribe(
        &self,
        topics: &[Topic],
        after: Option<u64>,
        heartbeat: Duration,
    ) -> Result<Reader, TooManyReaders> {
        let reader = Reader::new(self.clone(), topics, after, heartbeat);
        let mut demand = self.0.demand.subscribe();
        if demand.borrow().readers > MAX_READERS {
            return Err(TooManyReaders);
        }

        // A source that starts later reports what it may have missed.
        let _ = tokio::time::timeout(
            START_TIMEOUT,
            demand.wait_for(|demand| demand.sources_ready),
        )
        .await;
        Ok(reader)
    }

    /// Waits for a reader, then runs `sources` until there has been no reader for
    /// [`LINGER_TIMEOUT`].
    async fn run_on_demand(&self, sources: impl Future<Output = ()>) {
        let mut demand = self.0.demand.subscribe();
        let _ = demand.wait_for(|demand| demand.readers > 0).await;

        // This runs under the lock that new readers take, so that no reader relies on sources that
        // are about to stop.
        let stop_if_unread = |demand: &mut Demand| {
            if demand.readers == 0 {
                demand.sources_ready = false;
                self.backlog().restart();
            }
            demand.readers == 0
        };
        let unread = async {
            loop {
                let _ = demand.wait_for(|demand| demand.readers == 0).await;
                if tokio::time::timeout(LINGER_TIMEOUT, demand.changed())
                    .await
                    .is_err()
                    && self.0.demand.send_if_modified(stop_if_unread)
                {
                    return;
                }
            }
        };

        tokio::select! {
            () = sources => self.0.tasks.stopped().await,
            () = unread => {}
        }
    }

    fn mark_sources_ready(&self) {
        self.0
            .demand
            .send_modify(|demand| demand.sources_ready = true);
    }

    /// Publishes that one of this node's local alerts has opened or closed.
    pub(crate) fn own_alert(&self, kind: &'static str, name: &str, message: &str) {
        let data = event::Details {
            name: Some(name.into()),
            ..Default::default()
        };
        self.publish(Notice {
            topic: Topic::Alerts,
            kind: kind.into(),
            message: message.into(),
            data,
        });
    }

    fn publish(&self, notice: Notice) {
        let topic = notice.topic;
        self.backlog().append(notice, time::unix_ms());
        self.0.appended[topic as usize].notify_waiters();
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.0.backlog.lock()
    }
}
