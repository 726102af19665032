//! Watches peers, pins and the cluster, and publishes their changes.

use std::{pin::pin, time::Duration};

use futures::{StreamExt, future};
use tokio::sync::{
    Notify,
    broadcast::{self, error::RecvError},
    mpsc,
};

use ipfs_kit_base::{
    retry::{self, Retry},
    time,
};
use ipfs_kit_member::{AlertEvent, Cluster, changes::Change};
use ipfs_kit_net::{Net, PeerEvent};
use ipfs_kit_store::pins::{PinEvent, Pins};

use super::{
    Events, START_TIMEOUT,
    event::{Details, Notice, Topic},
    feed,
    members::{self, Members},
};

/// How often the cluster's status is polled, unless the log reports a membership change first.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// Added to [`STATUS_INTERVAL`] for each member, because a larger status costs more.
const PER_MEMBER_DELAY: Duration = Duration::from_millis(2);

/// A source drops this guard once it reports every change. It is `None` for a membership that
/// begins while readers exist, whose initial members and alerts are then published as events.
type StartGuard = Option<mpsc::Sender<()>>;

/// The services whose changes become events.
pub(super) struct Sources {
    pub events: Events,
    pub net: Net,
    pub pins: Pins,
    pub cluster: Cluster,
}

fn peer_notice(event: PeerEvent) -> Option<Notice> {
    let (kind, peer) = match event {
        PeerEvent::Connected(peer) => ("peer.connected", peer),
        PeerEvent::Disconnected(peer) => ("peer.disconnected", peer),
        PeerEvent::Identified(_) => return None,
    };
    Some(Notice::new(
        Topic::Peers,
        kind,
        Details {
            peer: Some(peer.to_string()),
            ..Details::default()
        },
    ))
}

fn pin_notice(event: PinEvent) -> Notice {
    let (kind, cid, name) = match event {
        PinEvent::Added(pin) => ("pin.added", pin.cid, pin.name),
        PinEvent::Removed(cid) => ("pin.removed", cid, None),
        PinEvent::CopyAdded(cid) => ("copy.added", cid, None),
        PinEvent::CopyRemoved(cid) => ("copy.removed", cid, None),
    };
    Notice::new(
        Topic::Pins,
        kind,
        Details {
            cid: Some(cid.to_string()),
            name,
            ..Details::default()
        },
    )
}

impl Sources {
    /// Runs all sources, and marks them ready when each has dropped its [`StartGuard`].
    pub(super) async fn run(&self) {
        let (starting, mut started) = mpsc::channel(1);
        let peers = self.forward(Topic::Peers, self.net.peers().subscribe(), peer_notice);
        let pins = self.forward(Topic::Pins, self.pins.subscribe(), |event| {
            Some(pin_notice(event))
        });
        let ready = async {
            started.recv().await;
            self.events.mark_sources_ready();
        };

        tokio::join!(peers, pins, self.memberships(Some(starting)), ready);
    }

    async fn forward<T: Clone>(
        &self,
        topic: Topic,
        mut from: broadcast::Receiver<T>,
        notice: fn(T) -> Option<Notice>,
    ) {
        loop {
            match from.recv().await {
                Ok(event) => self.publish(notice(event)),
                Err(RecvError::Lagged(_)) => self.publish([Notice::missed(
                    topic,
                    None,
                    "too many events arrived at once",
                )]),
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn publish(&self, notices: impl IntoIterator<Item = Notice>) {
        for notice in notices {
            self.events.publish(notice);
        }
    }

    /// Runs the cluster's sources while this node is a member, and restarts them when its role
    /// changes.
    async fn memberships(&self, mut starting: StartGuard) {
        let mut roles = self.cluster.watch_role();
        loop {
            let role = *roles.borrow_and_update();
            let starting = starting.take();
            let changed = Notify::new();

            let watching = async {
                if role.is_some() {
                    future::join3(
                        self.log(starting.clone(), &changed),
                        self.members(starting.clone(), &changed),
                        self.alerts(starting),
                    )
                    .await;
                } else {
                    drop(starting);
                }
                future::pending().await
            };
            tokio::select! {
                next = roles.changed() => if next.is_err() { return },
                () = watching => {}
            }

            self.publish(
                role.map(|role| members::notice("member.left", &self.net.local_peer(), role, None)),
            );
        }
    }

    /// Publishes the changes of tasks, jobs and cluster pins: from the Raft log on a master, else
    /// from a master's feed.
    async fn log(&self, starting: StartGuard, members_changed: &Notify) {
        if let Some(changes) = self.cluster.changes() {
            drop(starting);
            let report = |change| {
                match change {
                    Change::Members => members_changed.notify_one(),
                    change => self.publish(feed::notices(change)),
                }
                future::ready(())
            };
            return changes.for_each(report).await;
        }

        self.follow_feed(starting).await;
    }

    /// Publishes a master's feed, reconnects when it ends, and reports each gap as `missed`.
    async fn follow_feed(&self, mut starting: StartGuard) {
        let began = time::now();
        let mut is_interrupted = false;
        let mut retry = Retry::new(retry::SERVICE);

        loop {
            for master in self.cluster.master_peers() {
                let Some(mut stream) = feed::open(&self.net, &self.cluster, master).await else {
                    continue;
                };
                if is_interrupted || began.elapsed() >= START_TIMEOUT {
                    self.publish(feed::missed("the event feed from a master has resumed"));
                }
                drop(starting.take());

                while let Some(notices) = feed::receive(&mut stream).await {
                    self.publish(notices);
                }
                is_interrupted = false;
                retry.reset();
                break;
            }

            if !std::mem::replace(&mut is_interrupted, true) {
                self.publish(feed::missed("no master is sending its event feed"));
            }
            drop(starting.take());
            retry.wait().await;
        }
    }

    /// Polls the cluster's status and publishes the differences.
    async fn members(&self, mut starting: StartGuard, changed: &Notify) {
        let began = time::now();
        let mut members = Members::default();

        loop {
            if let Ok(status) = self.cluster.status().await {
                let delay = PER_MEMBER_DELAY * status.members.len() as u32;
                let notices = members.update(status);
                match starting.take() {
                    None => self.publish(notices),
                    Some(_) if began.elapsed() < START_TIMEOUT => {}
                    Some(_) => self.publish([Notice::missed(
                        Topic::Members,
                        None,
                        "the cluster's status was unavailable until now",
                    )]),
                }
                tokio::time::sleep(delay).await;
            }

            let _ = tokio::time::timeout(STATUS_INTERVAL, changed.notified()).await;
        }
    }

    /// Publishes alerts as they open and close, except those that are already open at the start.
    async fn alerts(&self, mut starting: StartGuard) {
        let Ok(events) = self.cluster.alert_events() else {
            return;
        };

        let mut events = pin!(events);
        while let Some(event) = events.next().await {
            let (kind, alert) = match event {
                AlertEvent::Checked(_) => {
                    starting = None;
                    continue;
                }
                _ if starting.is_some() => continue,
                AlertEvent::Opened(alert) => ("alert.opened", alert),
                AlertEvent::Closed(alert) => ("alert.closed", alert),
                _ => continue,
            };

            let data = Details {
                name: Some(alert.name),
                peer: alert.peer.map(|peer| peer.to_string()),
                ..Details::default()
            };
            self.publish([Notice {
                topic: Topic::Alerts,
                kind: kind.into(),
                message: alert.message,
                data,
            }]);
        }
    }
}
