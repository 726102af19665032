//! `/ipfs-kit/events/1.0.0`: a master sends the changes of tasks and pins to members that have
//! readers but no log.
//!
//! The member sends its certificate. Each frame of the master is a list of [`Notice`]s; the first
//! is empty, and so are its heartbeats. A master refuses by resetting the stream.

use std::{
    collections::{HashMap, VecDeque},
    pin::pin,
    time::Duration,
};

use futures::{
    StreamExt,
    future::{self, AbortHandle, abortable},
    stream::FuturesUnordered,
};
use tokio::time::{MissedTickBehavior, timeout};

use ipfs_kit_base::{PeerId, Role, frame};
use ipfs_kit_cluster::{Certificate, TaskState};
use ipfs_kit_member::{Cluster, changes::Change};
use ipfs_kit_net::{Class, Inbound, Net, Stream};

use super::event::{Details, Notice, Topic};

const PROTOCOL: &str = "/ipfs-kit/events/1.0.0";
const MAX_CERTIFICATE_BYTES: usize = 4 * 1024;
/// Maximum number of changes in a frame.
const MAX_FRAME_CHANGES: usize = 64;
const MAX_FRAME_BYTES: usize = 256 * 1024;
/// Maximum number of pending handshakes. A further one aborts the oldest.
const MAX_HANDSHAKES: usize = 64;
/// Maximum number of members that one master feeds, with one stream each.
const MAX_MEMBERS: usize = 256;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for each step of either side.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// A `missed` notice for each topic that comes from the Raft log.
pub(crate) fn missed(reason: &str) -> Vec<Notice> {
    [Topic::Tasks, Topic::Pins, Topic::Jobs]
        .map(|topic| Notice::missed(topic, None, reason))
        .into()
}

/// Converts a change in the Raft log to notices. Member events come from the cluster's status
/// instead.
pub(super) fn notices(change: Change) -> Vec<Notice> {
    match change {
        Change::Members => Vec::new(),
        Change::Missed => missed("the cluster's log advanced too fast"),
        Change::Job { id, state, cid } => {
            vec![Notice::new(
                Topic::Jobs,
                &format!("job.{state}"),
                Details {
                    job: Some(id),
                    cid,
                    ..Details::default()
                },
            )]
        }
        Change::Pin { cid, pinned } => {
            let kind = if pinned {
                "cluster_pin.added"
            } else {
                "cluster_pin.removed"
            };
            vec![Notice::new(
                Topic::Pins,
                kind,
                Details {
                    cid: Some(cid.to_string()),
                    ..Details::default()
                },
            )]
        }
        Change::Task {
            id,
            state,
            worker,
            record,
        } => {
            let (transition, has_failed) = match (state, worker) {
                (TaskState::Pending, None) => ("submitted", false),
                (TaskState::Pending, Some(_)) => ("requeued", true),
                _ => (state.as_str(), state == TaskState::Failed),
            };

            let mut data = Details {
                task: Some(id.to_string()),
                peer: worker.map(|peer| peer.to_string()),
                ..Details::default()
            };
            if let Some(record) = record {
                data.cid = record
                    .result
                    .filter(|_| state == TaskState::Completed)
                    .map(|cid| cid.to_string());
                data.error = record.error.filter(|_| has_failed);
                data.kind = Some(record.spec.kind);
            }

            vec![Notice::new(
                Topic::Tasks,
                &format!("task.{transition}"),
                data,
            )]
        }
    }
}

/// Asks a master for its feed; `None` if the master is unreachable or refuses.
pub(super) async fn open(net: &Net, cluster: &Cluster, master: PeerId) -> Option<Stream> {
    request(net, master, &cluster.membership()?.certificate).await
}

/// Opens a feed with this certificate, and waits for the master's first frame.
pub(super) async fn request(
    net: &Net,
    master: PeerId,
    certificate: &Certificate,
) -> Option<Stream> {
    let opening = async {
        let (_, mut stream) = net
            .streams()
            .open(master, &[PROTOCOL], Class::Bulk)
            .await
            .ok()?;
        frame::write(&mut stream, certificate).await.ok()?;
        receive(&mut stream).await.map(|_| stream)
    };
    timeout(STEP_TIMEOUT, opening).await.ok()?
}

/// The next frame; `None` when the feed has ended.
pub(super) async fn receive(stream: &mut Stream) -> Option<Vec<Notice>> {
    timeout(STEP_TIMEOUT, frame::read(stream, MAX_FRAME_BYTES))
        .await
        .ok()?
        .ok()?
}

/// Serves feeds whenever this node is a master.
pub(super) async fn serve(net: Net, cluster: Cluster) {
    let mut roles = cluster.watch_role();
    while roles
        .wait_for(|role| *role == Some(Role::Master))
        .await
        .is_ok()
    {
        tokio::select! {
            _ = roles.changed() => {}
            () = accept(&net, &cluster) => return,
        }
    }
}

/// Accepts feed streams, verifies their members and sends their feeds.
async fn accept(net: &Net, cluster: &Cluster) {
    let mut inbound = net
        .streams()
        .accept(&[PROTOCOL], Class::Bulk, MAX_HANDSHAKES);
    let mut handshakes = FuturesUnordered::new();
    let mut handshake_handles = VecDeque::<AbortHandle>::new();
    let mut feeds = FuturesUnordered::new();
    let mut members = HashMap::<PeerId, AbortHandle>::new();

    loop {
        tokio::select! {
            next = inbound.recv() => {
                let Some(Inbound { peer, stream, .. }) = next else { return };
                let handshake = timeout(STEP_TIMEOUT, admit(cluster, peer, stream));
                let (handshake, handle) = abortable(handshake);
                handshakes.push(handshake);
                handshake_handles.push_back(handle);

                if handshake_handles.len() > MAX_HANDSHAKES
                    && let Some(oldest) = handshake_handles.pop_front()
                {
                    oldest.abort();
                }
            }
            Some(handshake) = handshakes.next() => {
                let Ok(Ok(Some((certificate, stream)))) = handshake else { continue };
                let peer = certificate.peer;
                if let Some(previous) = members.remove(&peer) {
                    previous.abort();
                }

                if members.len() < MAX_MEMBERS {
                    let feed = send(cluster, certificate, stream);
                    let (feed, handle) = abortable(future::join(future::ready(peer), feed));
                    members.insert(peer, handle);
                    feeds.push(feed);
                }
            }
            Some(ended) = feeds.next() => {
                if let Ok((peer, _)) = ended {
                    members.remove(&peer);
                }
            }
        }
    }
}

/// Reads a member's certificate and verifies it.
async fn admit(
    cluster: &Cluster,
    peer: PeerId,
    mut stream: Stream,
) -> Option<(Certificate, Stream)> {
    let certificate = frame::read(&mut stream, MAX_CERTIFICATE_BYTES)
        .await
        .ok()??;
    cluster.verify_member(peer, &certificate).await.ok()?;
    Some((certificate, stream))
}

/// Sends a member's feed until the member disconnects, is too slow, or leaves the cluster.
async fn send(cluster: &Cluster, certificate: Certificate, mut stream: Stream) -> Option<()> {
    let mut changes = pin!(cluster.changes()?.ready_chunks(MAX_FRAME_CHANGES));
    let mut next = Vec::<Notice>::new();
    let mut heartbeats = tokio::time::interval(HEARTBEAT_INTERVAL);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        timeout(
            STEP_TIMEOUT,
            frame::write(&mut stream, &std::mem::take(&mut next)),
        )
        .await
        .ok()?
        .ok()?;

        tokio::select! {
            changes = changes.next() => next.extend(changes?.into_iter().flat_map(notices)),
            _ = heartbeats.tick() => {
                cluster.verify_member(certificate.peer, &certificate).await.ok()?;
            }
        }
    }
}

/// Fuzz target: whatever a master sends, each event is one line.
#[cfg(any(fuzzing, test))]
pub fn fuzz(data: &[u8]) {
    for notice in
        ipfs_kit_base::cbor::from_slice::<Vec<Notice>>(data, MAX_FRAME_BYTES).unwrap_or_default()
    {
        assert!(
            !super::Encoded::from(notice.at(1, 0))
                .json
                .contains(['\r', '\n'])
        );
    }
}
