//! Watches peers, pins and the cluster, and publishes their changes.

use std::{pin::pin, time::Duration};

use futures::{StreamExt, future};
use tokio::sync::{
    Notify,
    broadcast::{self, error::RecvError},
    mpsc,
};

use super::{
    Events, START_TIMEOUT,
    event::{Details, Notice, Topic},
    feed,
    members::{self, Members},
};
use crate::{
    base::time,
    cluster::{AlertEvent, Cluster, changes::Change},
    net::{Net, PeerEvent},
    store::pins::{PinEvent, Pins},
};

/// The pause between two looks at the cluster's status, and what each member adds to it.
const STATUS_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(2);
const RETRY: Duration = Duration::from_secs(1);

/// A source drops this once it reports every change. `None` for a membership that begins while
/// events are read: then its members and alerts are news.
type Starting = Option<mpsc::Sender<()>>;

pub struct Sources {
    pub events: Events,
    pub net: Net,
    pub pins: Pins,
    pub cluster: Cluster,
}

fn of_peer(event: PeerEvent) -> Option<Notice> {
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

fn of_pin(event: PinEvent) -> Notice {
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
    pub async fn run(&self) {
        let (starting, mut started) = mpsc::channel(1);
        let peers = self.forward(Topic::Peers, self.net.peers().subscribe(), of_peer);
        let pins = self.forward(Topic::Pins, self.pins.subscribe(), |event| {
            Some(of_pin(event))
        });
        let ready = async {
            started.recv().await;
            self.events.sources_are_ready();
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
                Err(RecvError::Lagged(_)) => {
                    self.publish([Notice::missed(topic, None, "too many came at once")])
                }
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn publish(&self, notices: impl IntoIterator<Item = Notice>) {
        notices
            .into_iter()
            .for_each(|notice| self.events.publish(notice));
    }

    async fn memberships(&self, mut starting: Starting) {
        let mut roles = self.cluster.watch_role();
        loop {
            let (role, starting, changed) =
                (*roles.borrow_and_update(), starting.take(), Notify::new());
            let watching = async {
                let [log, members, alerts] = [starting.clone(), starting.clone(), starting];
                let all = future::join3(
                    self.log(log, &changed),
                    self.members(members, &changed),
                    self.alerts(alerts),
                );
                future::OptionFuture::from(role.map(|_| all)).await;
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

    /// Tasks and the cluster's pins: from the log on a master, else from a master's feed.
    async fn log(&self, mut starting: Starting, members_changed: &Notify) {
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
        let began = time::now();
        let mut is_interrupted = false;
        loop {
            for master in self.cluster.master_peers() {
                let Some(mut stream) = feed::open(&self.net, &self.cluster, master).await else {
                    continue;
                };
                if is_interrupted || began.elapsed() >= START_TIMEOUT {
                    self.publish(feed::missed("a master sends them again from now on"));
                }
                drop(starting.take());
                while let Some(notices) = feed::receive(&mut stream).await {
                    self.publish(notices);
                }
                is_interrupted = false;
                break;
            }
            if !std::mem::replace(&mut is_interrupted, true) {
                self.publish(feed::missed("no master sends them"));
            }
            drop(starting.take());
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn members(&self, mut starting: Starting, changed: &Notify) {
        let began = time::now();
        let mut members = Members::default();
        loop {
            if let Ok(status) = self.cluster.status().await {
                let rest = PAUSE_PER_MEMBER * status.members.len() as u32;
                let notices = members.update(status);
                match starting.take() {
                    None => self.publish(notices),
                    Some(_) if began.elapsed() < START_TIMEOUT => {}
                    Some(_) => self.publish([Notice::missed(
                        Topic::Members,
                        None,
                        "no master has answered until now",
                    )]),
                }
                tokio::time::sleep(rest).await;
            }
            let _ = tokio::time::timeout(STATUS_PAUSE, changed.notified()).await;
        }
    }

    async fn alerts(&self, mut starting: Starting) {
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
