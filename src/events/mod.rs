//! What happens on a node and in its cluster, as a stream of events for any number of readers.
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

#[cfg(any(fuzzing, test))]
pub(crate) use self::feed::fuzz;
use self::{backlog::Backlog, event::Notice, sources::Sources};
pub use self::{
    backlog::Encoded,
    event::{Event, Topic},
    reader::Reader,
};
use crate::{
    base::{HasKind, Kind, Tasks, time},
    cluster::Cluster,
    net::Net,
    store::pins::Pins,
};

/// Most readers of a node.
const MAX_READERS: usize = 20_000;
/// How long the sources outlast the last reader, which may come back and resume.
const LINGER: Duration = Duration::from_secs(60);
/// How long the first reader waits for the sources, some of which call a master.
const START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("{MAX_READERS} event streams are open already; try again later")]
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
    /// One for each topic, so that a busy one does not wake the readers of others.
    appended: [Notify; Topic::ALL.len()],
    demand: watch::Sender<Demand>,
    tasks: Tasks,
}

#[derive(Default)]
struct Demand {
    readers: usize,
    /// Whether the sources report every change from now on.
    is_met: bool,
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
                sources.events.while_read(sources.run()).await;
            }
        });
        events
    }

    /// Reads the events of `topics` from now on, or those `after` an id. The reader begins with a
    /// heartbeat, and has another whenever it was silent for that interval.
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
        let _ = tokio::time::timeout(START_TIMEOUT, demand.wait_for(|demand| demand.is_met)).await;
        Ok(reader)
    }

    /// Waits for a reader, and runs `sources` until there has been none for a while.
    async fn while_read(&self, sources: impl Future<Output = ()>) {
        let mut demand = self.0.demand.subscribe();
        let _ = demand.wait_for(|demand| demand.readers > 0).await;
        // Under the lock that new readers take, so that none relies on sources that are about to
        // end.
        let end = |demand: &mut Demand| {
            if demand.readers == 0 {
                demand.is_met = false;
                self.backlog().restart();
            }
            demand.readers == 0
        };
        let unread = async {
            loop {
                let _ = demand.wait_for(|demand| demand.readers == 0).await;
                if tokio::time::timeout(LINGER, demand.changed())
                    .await
                    .is_err()
                    && self.0.demand.send_if_modified(end)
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

    fn sources_are_ready(&self) {
        self.0.demand.send_modify(|demand| demand.is_met = true);
    }

    /// Reports that an alert of this node itself has opened or closed.
    pub fn own_alert(&self, kind: &'static str, name: &str, message: &str) {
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
