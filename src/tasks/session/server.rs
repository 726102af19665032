//! The leader's side of sessions: authenticates workers and masters, answers their heartbeats and
//! commits outcomes. The leader has a session with itself too, without a stream.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{
    AsyncReadExt, AsyncWriteExt, FutureExt, StreamExt,
    future::{Fuse, FusedFuture},
};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Kind, NodeId, PeerId, Role, frame, time};
use ipfs_kit_cluster::{
    error::MemberName,
    link::{
        session::{HelloResponse, MAX_FRAME_BYTES, MAX_RUNNING, PROTOCOL, ToLeader, ToWorker},
        upgrade::OUTDATED,
    },
    local::{
        boot_ms,
        peer_limits::{PeerLimits, Permit},
    },
    model::{ClusterError, Fence, TaskId, storage},
    state::MAX_MEMBERS,
};
use ipfs_kit_net::{Class, Inbound, Stream};

use super::{
    commits::{Commits, Report},
    patience,
};
use crate::{
    TaskServer,
    leader::{Heartbeats, LeaderMsg, NewSession},
    plan::{lease, prefetch::MAX_WINDOW},
};

/// The maximum number of inbound streams that wait to be accepted.
const ACCEPT_BACKLOG: usize = 256;
/// The maximum number of sessions of one master: one for each member, and some that are being
/// replaced.
const MAX_SESSIONS: usize = MAX_MEMBERS as usize + ACCEPT_BACKLOG;
/// Frames queued between a session and its stream.
const MAX_QUEUED_FRAMES: usize = 256;
/// Messages queued for a worker; a worker that does not keep up loses its session.
const MAX_QUEUED_MESSAGES: usize = 4 * MAX_WINDOW;
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a heartbeat after which a session ends, beside [`patience`] and the leader's own
/// delay.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);

static NEXT_SESSION_ID: AtomicU64 = AtomicU64::new(1);

/// Serves sessions until the node stops.
pub async fn run(server: Arc<TaskServer>) {
    let mut inbound = server
        .link
        .net
        .streams()
        .accept(&[PROTOCOL], Class::Control, ACCEPT_BACKLOG);
    let unauthenticated = PeerLimits::unauthenticated();
    let slots = Arc::new(Semaphore::new(MAX_SESSIONS));

    while let Some(Inbound { peer, stream, .. }) = inbound.recv().await {
        // Dropping the stream resets it.
        let Some(permit) = unauthenticated.try_acquire(peer, server.link.is_member(&peer)) else {
            continue;
        };

        let session_server = server.clone();
        let slots = slots.clone();
        server.link.tasks.spawn("session", async move {
            if let Err(e) = serve(&session_server, peer, stream, permit, slots).await {
                debug!(%peer, "a session ended: {e}");
            }
        });
    }
}

async fn send(
    stream: &mut (impl futures::AsyncWrite + Unpin),
    response: &HelloResponse,
) -> Result<(), ClusterError> {
    match tokio::time::timeout(WRITE_TIMEOUT, frame::write(stream, response)).await {
        Ok(written) => Ok(written?),
        Err(_) => Err(ClusterError::Timeout {
            what: "a worker to read a frame".into(),
            limit: WRITE_TIMEOUT,
        }),
    }
}

/// Performs the handshake on an inbound stream, and serves its session.
async fn serve(
    server: &TaskServer,
    peer: PeerId,
    mut stream: Stream,
    permit: Permit,
    slots: Arc<Semaphore>,
) -> Result<(), ClusterError> {
    let first: Option<ToLeader> =
        tokio::time::timeout(HELLO_TIMEOUT, frame::read(&mut stream, MAX_FRAME_BYTES))
            .await
            .map_err(|_| ClusterError::Timeout {
                what: "a session's first frame".into(),
                limit: HELLO_TIMEOUT,
            })??;
    let Some(hello @ ToLeader::Hello { .. }) = first else {
        return Err(ClusterError::Protocol {
            peer,
            why: "the first message of a session is not hello".into(),
        });
    };

    let (down, from_scheduler) = mpsc::channel(MAX_QUEUED_MESSAGES);
    let session = match authenticate(server, peer, hello, down) {
        Ok(session) => session,
        Err(e) => return send(&mut stream, &HelloResponse::Refused(e.to_wire())).await,
    };
    if !server.raft.watch().borrow().is_leader {
        return send(
            &mut stream,
            &HelloResponse::Redirect {
                leader: server.link.leader(),
                masters: server.link.masters(),
            },
        )
        .await;
    }

    let Ok(_slot) = slots.try_acquire_owned() else {
        return Ok(());
    };
    drop(permit);
    let lease_extension_ms = lease::extension_ms(server.raft.timing().election_max_ms);
    send(
        &mut stream,
        &HelloResponse::Welcome {
            masters: server.link.masters(),
            lease_extension_ms,
        },
    )
    .await?;

    let (reader, mut writer) = stream.split();
    let (read, from_worker) = mpsc::channel::<ToLeader>(MAX_QUEUED_FRAMES);
    let group = server.link.tasks.child();
    let link = server.link.clone();
    group.spawn("session reader", async move {
        let mut messages = pin!(frame::read_all(reader, MAX_FRAME_BYTES));
        while let Some(Ok(message)) = messages.next().await {
            // The member's release may have been unknown when the session began.
            let is_outdated = matches!(message, ToLeader::Beat { .. })
                && !link.net.filter().admitted().to_content(&peer)
                && link.is_outdated(&peer);
            if is_outdated || read.send(message).await.is_err() {
                return;
            }
        }
    });

    let (to_worker, frames) = mpsc::channel(MAX_QUEUED_FRAMES);
    let writing = group.spawn("session writer", async move {
        if frame::write_all(&mut writer, ReceiverStream::new(frames))
            .await
            .is_ok()
        {
            let _ = writer.close().await;
        }
    });

    let ended = serve_session(server, session, from_worker, to_worker, from_scheduler).await;
    // The last frame may name the next leader.
    let _ = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
    group.stop();
    ended
}

/// Serves this leader's session with itself, until it loses its leadership or `from_worker` is
/// closed.
pub(crate) async fn serve_self(
    server: Arc<TaskServer>,
    hello: ToLeader,
    from_worker: mpsc::Receiver<ToLeader>,
    to_worker: mpsc::Sender<ToWorker>,
) {
    let serving = async {
        let (down, from_scheduler) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let session = authenticate(&server, server.link.peer, hello, down)?;
        serve_session(&server, session, from_worker, to_worker, from_scheduler).await
    };
    if let Err(e) = serving.await {
        debug!("this master's session with itself ended: {e}");
    }
}

/// Registers a session with the leader's task and serves it until it ends.
async fn serve_session(
    server: &TaskServer,
    session: NewSession,
    from_worker: mpsc::Receiver<ToLeader>,
    to_worker: mpsc::Sender<ToWorker>,
    from_scheduler: mpsc::Receiver<ToWorker>,
) -> Result<(), ClusterError> {
    let NewSession { node, id, role, .. } = session;
    heard(server, node, role);
    server
        .leader_task
        .send(LeaderMsg::Session(Box::new(session)))
        .await
        .map_err(|_| ClusterError::Stopped)?;

    let ended = match server.ask(LeaderMsg::Heartbeats).await {
        Ok(heartbeats) => {
            let identity = SessionIdentity { node, id, role };
            forward(
                server,
                &heartbeats,
                identity,
                from_worker,
                &to_worker,
                from_scheduler,
            )
            .await
        }
        Err(e) => Err(e),
    };
    if !server.raft.watch().borrow().is_leader {
        let _ = to_worker.try_send(ToWorker::Redirect {
            leader: server.link.leader(),
            masters: server.link.masters(),
        });
    }
    drop(to_worker);

    let _ = server
        .leader_task
        .send(LeaderMsg::SessionEnded { node, id })
        .await;
    ended
}

/// Checks the certificate and the storage id in a member's first message.
fn authenticate(
    server: &TaskServer,
    peer: PeerId,
    hello: ToLeader,
    down: mpsc::Sender<ToWorker>,
) -> Result<NewSession, ClusterError> {
    let ToLeader::Hello {
        certificate,
        storage_id,
        kinds,
        capacity,
        running,
        ..
    } = hello
    else {
        return Err(ClusterError::Protocol {
            peer,
            why: "the first message of a session is not hello".into(),
        });
    };

    certificate.verify_shown_by(peer, &server.link.cluster, server.link.clock.now_ms())?;
    // Masters run tasks while no worker is available.
    certificate
        .require(Role::Master)
        .or_else(|_| certificate.require(Role::Worker))?;

    let refused = |message: String| ClusterError::Refused {
        kind: Kind::Denied,
        message,
    };
    let node = certificate
        .node
        .ok_or_else(|| refused("the certificate of a worker has no node id".into()))?;
    if server
        .raft
        .state()
        .was_removed(&peer, node)
        .map_err(storage)?
    {
        let member = MemberName::Node(node);
        return Err(ClusterError::Removed { member });
    }
    if server.link.is_outdated(&peer) {
        return Err(refused(OUTDATED.into()));
    }

    // This master may not have applied the admission yet; the certificate suffices.
    if server
        .raft
        .state()
        .member(node)
        .map_err(storage)?
        .is_some_and(|member| member.storage_id != storage_id)
    {
        return Err(ClusterError::Identity {
            node,
            reason: "another disk was admitted under this node id".into(),
        });
    }

    let id = NEXT_SESSION_ID.fetch_add(1, Ordering::Relaxed);
    Ok(NewSession {
        id,
        node,
        peer,
        role: certificate.role,
        kinds,
        capacity,
        running,
        down,
    })
}

/// A session's id, and the member that has opened it.
struct SessionIdentity {
    node: NodeId,
    id: u64,
    role: Role,
}

/// The loop of a session: answers heartbeats, commits outcomes, and relays other messages between
/// the member and the leader task.
async fn forward(
    server: &TaskServer,
    heartbeats: &Heartbeats,
    SessionIdentity { node, id, role }: SessionIdentity,
    mut from_worker: mpsc::Receiver<ToLeader>,
    to_worker: &mpsc::Sender<ToWorker>,
    mut from_scheduler: mpsc::Receiver<ToWorker>,
) -> Result<(), ClusterError> {
    let mut leads = server.raft.watch_leads();
    let mut masters = server.link.watch_masters();
    let mut received = Vec::new();
    let mut scheduled = Vec::new();
    let mut commits = Commits::new(server.raft.clone(), node);
    let timeout = || HEARTBEAT_TIMEOUT + patience(&server.link);
    let silence = tokio::time::sleep(timeout());
    let mut own_delay_ms = server.members.own_delay_ms();

    // A heartbeat waits until a majority has confirmed the leader. The next one must not take its
    // place, or none would be acknowledged while that is slow.
    let mut next_beat = None;
    let renew = |seq: u64, running: Vec<(TaskId, Fence)>| async move {
        (seq, heartbeats.renew(node, &running).await)
    };
    let renewal = Fuse::terminated();
    tokio::pin!(silence, renewal);

    // Messages wait here while the leader task is busy, so that heartbeats are not delayed. The
    // leader task tolerates the loss of any of them.
    let mut for_scheduler = VecDeque::new();

    loop {
        if renewal.is_terminated()
            && let Some((seq, running)) = next_beat.take()
        {
            renewal.set(renew(seq, running).fuse());
        }

        for_scheduler.truncate(MAX_QUEUED_MESSAGES);
        let message = tokio::select! {
            count = from_worker.recv_many(&mut received, MAX_QUEUED_FRAMES), if !commits.is_full() => {
                if count == 0 {
                    break Ok(());
                }

                let mut reports = Vec::new();
                for message in std::mem::take(&mut received) {
                    match message {
                        ToLeader::Complete { seq, task, fence, outcome } => {
                            reports.push(Report { seq, task, fence, outcome });
                        }
                        ToLeader::Beat { seq, mut running } => {
                            running.truncate(MAX_RUNNING);
                            silence.as_mut().reset(deadline(timeout()));
                            own_delay_ms = server.members.own_delay_ms();
                            heard(server, node, role);
                            next_beat = Some((seq, running));
                        }
                        ToLeader::Holds { query, held } => {
                            for_scheduler.push_back(LeaderMsg::Holds { node, query, held });
                        }
                        ToLeader::Hello { .. } => {}
                    }
                }
                commits.start(reports);
                continue;
            }
            (seq, due) = &mut renewal => {
                for (task, fence) in due.cancel {
                    write(to_worker, ToWorker::Cancel { task, fence }).await?;
                }
                if !due.tell.is_empty() {
                    for_scheduler.push_back(LeaderMsg::Resend { node, id, attempts: due.tell });
                }
                ToWorker::BeatAck { seq }
            }
            permit = server.leader_task.reserve(), if !for_scheduler.is_empty() => {
                let Ok(permit) = permit else { break Ok(()) };
                let Some(message) = for_scheduler.pop_front() else { break Ok(()) };
                permit.send(message);
                continue;
            }
            Some(verdicts) = commits.next() => {
                for (seq, verdict) in verdicts? {
                    server.link.metrics.decided(verdict.as_str());
                    write(to_worker, ToWorker::CompleteAck { seq, verdict }).await?;
                }
                continue;
            }
            count = from_scheduler.recv_many(&mut scheduled, MAX_QUEUED_FRAMES) => {
                // The leader's task has ended the session.
                if count == 0 {
                    break Ok(());
                }
                for message in scheduled.drain(..) {
                    write(to_worker, message).await?;
                }
                continue;
            }
            changed = masters.changed() => match changed {
                Ok(()) => ToWorker::Masters { masters: server.link.masters() },
                Err(_) => break Ok(()),
            },
            () = leads.wait_for(|leads| !leads).map(drop) => break Ok(()),
            () = &mut silence => {
                let before_ms = std::mem::replace(&mut own_delay_ms, server.members.own_delay_ms());
                if own_delay_ms <= before_ms {
                    debug!(%node, "ending a session without heartbeats");
                    break Ok(());
                }
                silence.as_mut().reset(deadline(Duration::from_millis(own_delay_ms - before_ms)));
                continue;
            }
        };
        write(to_worker, message).await?;
    }
}

async fn write(to_worker: &mpsc::Sender<ToWorker>, message: ToWorker) -> Result<(), ClusterError> {
    let sent = to_worker.send_timeout(message, WRITE_TIMEOUT).await;
    sent.map_err(|_| ClusterError::Timeout {
        what: "a worker to read a frame".into(),
        limit: WRITE_TIMEOUT,
    })
}

/// Tells the failure detector of a heartbeat. Only workers count: masters send `Hello` as long as
/// their Raft runs.
fn heard(server: &TaskServer, node: NodeId, role: Role) {
    if role == Role::Worker {
        server.members.heard().detector.heard(node, boot_ms());
    }
}

fn deadline(timeout: Duration) -> tokio::time::Instant {
    tokio::time::Instant::from_std(time::now() + timeout)
}

#[cfg(test)]
mod tests {

    use test_support::poll;

    use super::*;
    use crate::test_member::Node;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_heartbeat_is_acknowledged_although_the_next_arrives_before_its_confirmation() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let server = master.task_server();

        let heartbeats = Heartbeats::default();
        let identity = SessionIdentity {
            node: NodeId::new(1, 98),
            id: 1,
            role: Role::Worker,
        };
        let (to_leader, from_worker) = mpsc::channel(1);
        let (to_worker, mut from_leader) = mpsc::channel(8);
        let (_scheduler, from_scheduler) = mpsc::channel(1);
        let session = forward(
            &server,
            &heartbeats,
            identity,
            from_worker,
            &to_worker,
            from_scheduler,
        );

        let beat = async |seq| {
            let running = Vec::new();
            let sending = to_leader.send(ToLeader::Beat { seq, running });
            sending.await.unwrap();
        };
        let worker = async {
            beat(1).await;
            let confirm = heartbeats.begin_confirming().await;
            let began_ms = boot_ms();
            poll("time passes", async || (boot_ms() > began_ms).then_some(())).await;

            // The queue has room again when the session has read the heartbeat.
            beat(2).await;
            drop(to_leader.reserve().await);
            confirm();
            loop {
                if let Some(ToWorker::BeatAck { seq }) = from_leader.recv().await {
                    return seq;
                }
            }
        };

        tokio::select! {
            ended = session => panic!("the session has ended: {ended:?}"),
            acknowledged = worker => assert_eq!(acknowledged, 1),
        }
        drop(server);
        master.stop().await;
    }
}
