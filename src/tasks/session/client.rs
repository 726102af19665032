//! The worker's side of a session: finds the leader, sends heartbeats and outcomes, runs the
//! assigned tasks, and connects to another master when the leader stops responding or is replaced.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use tokio::{sync::mpsc, time::MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{
    HasKind, Kind, OrderBy, PeerId, backoff::Backoff, frame, id_text, random, retry::Retry,
};
use ipfs_kit_cluster::{
    link::{
        Link,
        elections::Elections,
        session::{BEAT_MS, HelloResponse, MAX_FRAME_BYTES, PROTOCOL, ToLeader, ToWorker},
    },
    local::{boot_ms, resources},
    model::{
        ClusterError, MasterInfo, TaskSpec, handlers::PROGRAM, needs::Feature,
        resources::Resources, spec::IN_JOB,
    },
};
use ipfs_kit_net::{Class, NetError};
use ipfs_kit_store::Kv;

use super::{
    outbox::{Outbox, PendingOutcome},
    patience,
    reconnects::{Churn, Overload},
    runner::{Runner, STALL_TIMEOUT},
    server, stop,
};
use crate::{
    Worker,
    offer::{Offer, STOPPING},
    plan::{lease, prefetch::PREFETCHES},
};

/// Time limit for opening a session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// Time without an acknowledged heartbeat after which the session ends: two heartbeats and a
/// margin.
const ACK_TIMEOUT_MS: u64 = 2 * BEAT_MS + 500;
/// [`ACK_TIMEOUT_MS`] grows with the round trip, up to this limit.
const MAX_ACK_TIMEOUT: Duration = Duration::from_secs(7);
/// The backoff after all masters were tried. It is short, because a leadership transfer takes
/// milliseconds and tasks wait for the session.
const RECONNECT_BACKOFF: Backoff = Backoff {
    base: Duration::from_millis(40),
    max: Duration::from_millis(500),
};
/// The interval of [`Runner::tick`].
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The number of messages queued in each direction of a session.
const QUEUE_SIZE: usize = 256;
/// The backoff between attempts to read the outbox. It grows to a minute, because each attempt logs
/// an error and a failing disk needs an operator.
const STORAGE_BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: Duration::from_secs(60),
};
/// How long a master waits after its session was refused: leaders of older versions accept no
/// sessions of masters, but the next leader may.
const REFUSAL_COOLDOWN: Duration = Duration::from_secs(10);

/// Keeps a session with the leader until the node stops: on workers, and on masters, which run
/// tasks if no worker can.
pub async fn run(worker: Arc<Worker>) {
    let kv = worker.link.repo.state().clone();
    run_on(worker, kv, STALL_TIMEOUT).await;
}

/// As [`run`], with the outbox in `kv`, and another timeout for its writes.
pub async fn run_on(worker: Arc<Worker>, kv: Arc<dyn Kv>, stall_timeout: Duration) {
    let _returned = worker.tasks_returned.drop_guard_ref();
    if worker.link.master.is_some() && worker.data.capacity() == 0 {
        return;
    }

    let opening = open_outbox(&worker, kv);
    let Some(outbox) = worker.stopping.run_until_cancelled(opening).await else {
        return;
    };
    let (mut runner, mut outcomes) = Runner::new(
        worker.data.clone(),
        outbox,
        worker.link.tasks.clone(),
        worker.link.metrics.clone(),
    );
    runner.set_limits(capacity(&worker), stall_timeout);
    let clock = worker.link.clone();
    runner.set_clock(move || clock.log_ms());

    let stopped = runner.stop_on(worker.stopping.clone());
    tokio::select! {
        biased;
        () = stopped.cancelled() => {}
        () = keep_session(&worker, &mut runner, &mut outcomes) => {}
    }

    stop::hand_back(&worker.link, &mut runner).await;
}

/// The entries that this member announces to the leader.
fn offers(worker: &Worker) -> Vec<String> {
    let mut offers = worker.data.offers();
    if worker.stopping.is_cancelled() {
        offers.push(Offer::Feature(STOPPING).to_string());
    }
    offers
}

/// Opens one session after another. Never returns.
async fn keep_session(
    worker: &Arc<Worker>,
    runner: &mut Runner,
    outcomes: &mut mpsc::Receiver<PendingOutcome>,
) {
    let mut failures = 0u32;
    let mut hint = None;
    let mut elections = worker.link.elections();
    // The masters whose last session had no acknowledgement, the latest last. A deposed leader that
    // is cut off from the majority still opens sessions, and followers on its side still name it.
    let mut silent = Vec::new();
    let mut churn = Churn::default();
    let mut overload = Overload::default();

    loop {
        if runner.disk_hangs() {
            pause(runner, outcomes, TICK_INTERVAL).await;
            continue;
        }

        let mut had_session = false;
        let mut refused = false;
        let mut tried = silent.clone();
        let mut is_unanswered = false;
        let Elections(mut elected) = worker.link.elections();
        for peer in leaders(&worker.link, hint.take(), &silent) {
            tried.push(peer);
            match run_session(worker, peer, &mut elections, &mut churn, runner, outcomes).await {
                Ok(SessionEnd::Redirect(leader)) => {
                    trace!(%peer, ?leader, "redirected");
                    if leader.is_some_and(|leader| !tried.contains(&leader)) {
                        hint = leader;
                        break;
                    }
                }
                Ok(end @ (SessionEnd::Lost | SessionEnd::Stalled)) => {
                    is_unanswered = matches!(end, SessionEnd::Stalled);
                    silent.clear();
                    had_session = true;
                    break;
                }
                Ok(SessionEnd::Silent) => {
                    silent.retain(|other| *other != peer);
                    silent.push(peer);
                    is_unanswered = true;
                    break;
                }
                Err(e) => {
                    debug!(%peer, "failed to open a session: {e}");
                    refused = worker.link.master.is_some() && e.kind() == Kind::Denied;
                    is_unanswered |=
                        e.kind() != Kind::Denied && worker.link.net.peers().is_connected(&peer);
                }
            }
        }

        failures = if had_session {
            churn.failures()
        } else {
            failures + 1
        };
        let wait = if refused {
            REFUSAL_COOLDOWN
        } else {
            RECONNECT_BACKOFF.wait(failures.max(1), random::fraction())
        };
        pause(runner, outcomes, wait).await;

        if is_unanswered && hint.is_none() {
            let wait = overload.next_delay(boot_ms(), random::fraction());
            tokio::select! {
                () = pause(runner, outcomes, wait) => {}
                Ok(()) = elected.changed() => overload = Overload::default(),
            }
        }
    }
}

/// Opens the outbox and passes its attempts to the data plane, retrying while the disk fails.
async fn open_outbox(worker: &Worker, kv: Arc<dyn Kv>) -> Outbox {
    let mut retry = Retry::new(STORAGE_BACKOFF);
    loop {
        let opened = Outbox::open(kv.clone()).and_then(|outbox| Ok((outbox.held()?, outbox)));
        match opened {
            Ok((held, outbox)) => {
                worker.data.resume(held).await;
                return outbox;
            }
            Err(e) => error!(
                "failed to read the outbox; this node takes no tasks until a retry succeeds: {e}"
            ),
        }
        retry.wait().await;
    }
}

/// The masters to open a session with. A master knows the leader from its own Raft status; it may
/// be itself.
fn leaders(link: &Link, hint: Option<PeerId>, silent: &[PeerId]) -> Vec<PeerId> {
    let Some(side) = &link.master else {
        let mut masters = link.candidates(hint);
        masters.order_by_key(|peer| {
            (
                hint != Some(*peer),
                !link.net.peers().is_connected(peer),
                silent.iter().position(|other| other == peer),
            )
        });
        return masters;
    };

    let status = side.raft.watch();
    let status = status.borrow();
    // A master whose Raft has stopped runs no tasks.
    let leader = status
        .leader_info
        .as_ref()
        .filter(|_| status.stopped.is_none());
    leader.map(|info| info.peer).into_iter().collect()
}

/// How a session, or the attempt to open one, has ended.
enum SessionEnd {
    /// The master is not the leader, and names the leader if it knows one.
    Redirect(Option<PeerId>),
    /// The master opened the session, but acknowledged no heartbeat in time.
    Silent,
    /// The master stopped acknowledging heartbeats.
    Stalled,
    /// Any other end, such as a closed stream, an election or a change of this node's offers.
    Lost,
}

/// Waits between sessions while attempts continue.
async fn pause(runner: &mut Runner, outcomes: &mut mpsc::Receiver<PendingOutcome>, wait: Duration) {
    let pause = tokio::time::sleep(wait);
    tokio::pin!(pause);
    let mut check = tokio::time::interval(TICK_INTERVAL);
    loop {
        tokio::select! {
            () = &mut pause => return,
            _ = check.tick() => runner.tick(),
            // The next session sends the outcomes.
            _ = runner.advance(outcomes) => {}
        }
    }
}

/// How many tasks this member runs at once. One of several masters leaves half of its capacity to
/// the cluster's log.
fn capacity(worker: &Worker) -> u32 {
    let has_other_masters = worker.link.master.as_ref().is_some_and(|side| {
        side.raft
            .watch()
            .borrow()
            .voters
            .iter()
            .any(|(_, voter)| voter.peer != worker.link.peer)
    });
    if has_other_masters {
        worker.data.capacity().div_ceil(2)
    } else {
        worker.data.capacity()
    }
}

/// The first message of a session; adds the features of this machine to `kinds`.
fn hello(worker: &Worker, mut kinds: Vec<String>, runner: &Runner) -> ToLeader {
    let Resources {
        cores,
        memory_total,
        ..
    } = resources::measure(worker.link.repo.dir(), 0);
    let machine = [
        Feature::counted("cores", cores.into()),
        Feature::counted("memory", memory_total),
    ];
    for feature in machine {
        kinds.push(Offer::Feature(&feature.to_string()).to_string());
    }
    kinds.push(Offer::Feature(PREFETCHES).to_string());

    ToLeader::Hello {
        certificate: Box::new(worker.link.certificate()),
        storage_id: worker.link.repo.storage_id(),
        kinds,
        capacity: runner.capacity(),
        addrs: worker.link.own_addrs(),
        running: runner.list(),
    }
}

/// Opens a session while attempts continue; `None` when another master is elected first.
async fn open(
    worker: &Arc<Worker>,
    peer: PeerId,
    kinds: Vec<String>,
    elections: &mut Elections,
    runner: &mut Runner,
    outcomes: &mut mpsc::Receiver<PendingOutcome>,
) -> Result<Option<(ipfs_kit_net::Stream, HelloResponse)>, ClusterError> {
    let hello = hello(worker, kinds, runner);
    let opening = async {
        let (_, mut stream) = worker
            .link
            .net
            .streams()
            .open(peer, &[PROTOCOL], Class::Control)
            .await?;
        frame::write(&mut stream, &hello).await?;
        let first: Option<HelloResponse> = frame::read(&mut stream, MAX_FRAME_BYTES).await?;
        let first = first.ok_or(NetError::Closed { peer })?;
        Ok::<_, ClusterError>(Some((stream, first)))
    };
    let mut limit = worker.link.timeout_for(peer, OPEN_TIMEOUT);
    if worker.link.net.peers().is_connected(&peer) {
        limit += patience(&worker.link);
    }
    let opening = tokio::time::timeout(limit, opening);
    tokio::pin!(opening);

    let mut check = tokio::time::interval(TICK_INTERVAL);
    loop {
        tokio::select! {
            opened = &mut opening => {
                return opened.map_err(|_| ClusterError::Timeout {
                    what: format!("a session with {peer}"),
                    limit,
                })?;
            }
            _ = elections.successor(peer) => return Ok(None),
            _ = check.tick() => runner.tick(),
            _ = runner.advance(outcomes) => {}
        }
    }
}

/// Names the leader as a provider of the input and the program of a detached job's task. The leader
/// coordinates those jobs, so it has both.
fn hint_leader(worker: &Worker, spec: &TaskSpec) {
    if spec.params.get(IN_JOB).is_some_and(|job| !job.is_empty())
        && let Some(leader) = worker.link.leader()
    {
        let program = spec
            .params
            .get(PROGRAM)
            .and_then(|cid| id_text::decode(cid).ok());
        for cid in spec.input.into_iter().chain(program) {
            worker.data.hint(cid, leader);
        }
    }
}

/// Updates the masters' addresses; a master has them from its own log.
fn update_masters(link: &Link, masters: Vec<MasterInfo>) {
    if link.master.is_none() {
        link.update_masters(masters);
    }
}

/// Opens a session with `peer`, and serves it until it ends.
async fn run_session(
    worker: &Arc<Worker>,
    peer: PeerId,
    elections: &mut Elections,
    churn: &mut Churn,
    runner: &mut Runner,
    outcomes: &mut mpsc::Receiver<PendingOutcome>,
) -> Result<SessionEnd, ClusterError> {
    runner.resize(capacity(worker));
    let (to_leader, from_worker) = mpsc::channel(QUEUE_SIZE);
    let (to_worker, from_leader) = mpsc::channel(QUEUE_SIZE);
    let group = worker.link.tasks.child();
    let kinds = offers(worker);

    if let Some(side) = worker.server.as_ref().filter(|_| peer == worker.link.peer) {
        runner
            .guard()
            .extend(lease::extension_ms(side.raft.timing().election_max_ms));
        // The task ends when `to_leader` is dropped.
        worker.link.tasks.spawn(
            "own session",
            server::serve_self(
                side.clone(),
                hello(worker, kinds.clone(), runner),
                from_worker,
                to_worker,
            ),
        );
    } else {
        let Some((stream, first)) =
            open(worker, peer, kinds.clone(), elections, runner, outcomes).await?
        else {
            return Ok(SessionEnd::Lost);
        };
        match first {
            HelloResponse::Welcome {
                masters,
                lease_extension_ms,
            } => {
                update_masters(&worker.link, masters);
                runner.guard().extend(lease_extension_ms);
            }
            HelloResponse::Redirect { leader, masters } => {
                if worker.link.master.is_none() {
                    worker.link.learn_masters(peer, masters);
                }
                return Ok(SessionEnd::Redirect(leader));
            }
            HelloResponse::Refused(e) => {
                let refusal = e.into();
                worker.link.note_removal(&refusal);
                return Err(refusal);
            }
        }

        let (reader, writer) = stream.split();
        group.spawn("session reader", read(reader, to_worker));
        group.spawn("session writer", write(writer, from_worker));
    }

    churn.opened(peer);
    worker.link.set_leader(Some(peer));
    let end = serve(
        worker,
        &kinds,
        elections.successor(peer),
        runner,
        outcomes,
        (to_leader, from_leader),
        &group,
    )
    .await;

    group.stop();
    if !worker.stopping.is_cancelled() {
        worker.link.forget_leader(peer);
    }
    Ok(end)
}

async fn read(reader: futures::io::ReadHalf<ipfs_kit_net::Stream>, out: mpsc::Sender<ToWorker>) {
    let mut messages = pin!(frame::read_all(reader, MAX_FRAME_BYTES));
    while let Some(Ok(message)) = messages.next().await {
        if out.send(message).await.is_err() {
            break;
        }
    }
}

async fn write(
    mut writer: futures::io::WriteHalf<ipfs_kit_net::Stream>,
    from_worker: mpsc::Receiver<ToLeader>,
) {
    if frame::write_all(&mut writer, ReceiverStream::new(from_worker))
        .await
        .is_ok()
    {
        let _ = writer.close().await;
    }
}

/// Serves a session until it is lost, or until this node's offers or capacity change, which only a
/// new session can announce.
async fn serve(
    worker: &Arc<Worker>,
    kinds: &[String],
    successor: impl Future<Output = PeerId>,
    runner: &mut Runner,
    outcomes: &mut mpsc::Receiver<PendingOutcome>,
    (to_leader, mut from_leader): (mpsc::Sender<ToLeader>, mpsc::Receiver<ToWorker>),
    group: &ipfs_kit_base::Tasks,
) -> SessionEnd {
    let mut outgoing: std::collections::VecDeque<ToLeader> = runner.undelivered().into();
    let mut beat = tokio::time::interval(Duration::from_millis(BEAT_MS));
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut check = tokio::time::interval(TICK_INTERVAL);
    let mut seq = 0u64;
    let mut last_ack = boot_ms();
    let mut acknowledged = false;
    let mut received = Vec::new();
    tokio::pin!(successor);

    'session: loop {
        let sendable = outgoing.len().min(to_leader.capacity().max(1));
        tokio::select! {
            biased;
            _ = &mut successor => break,
            _ = check.tick() => {
                runner.tick();
                if runner.disk_hangs() {
                    error!(
                        "a disk write has hung for a minute, so this node's tasks will run \
                         elsewhere; check the disk"
                    );
                    break;
                }

                let timeout = worker.link.timeout_for_masters(Duration::from_millis(ACK_TIMEOUT_MS));
                let timeout = timeout.min(MAX_ACK_TIMEOUT) + patience(&worker.link);
                if boot_ms().saturating_sub(last_ack) > timeout.as_millis() as u64 {
                    info!("the master does not respond; connecting to another one");
                    return if acknowledged { SessionEnd::Stalled } else { SessionEnd::Silent };
                }
            }
            _ = beat.tick() => {
                if offers(worker) != kinds || capacity(worker) != runner.capacity() {
                    break;
                }

                seq += 1;
                runner.guard().sent(seq, boot_ms());
                let heartbeat = ToLeader::Beat { seq, running: runner.list() };
                if let Err(full) = to_leader.try_send(heartbeat) {
                    outgoing.push_front(full.into_inner());
                }

                match runner.due_for_resend() {
                    Ok(resent) => outgoing.extend(resent),
                    Err(e) => debug!("failed to read outcomes from the outbox: {e}"),
                }
            }
            count = from_leader.recv_many(&mut received, QUEUE_SIZE) => {
                if count == 0 {
                    break;
                }
                for message in received.drain(..) {
                    match message {
                        ToWorker::BeatAck { seq } => {
                            last_ack = boot_ms();
                            acknowledged = true;
                            runner.guard().acknowledged(seq);
                        }
                        // The leader reassigns the task when it learns of the shutdown.
                        ToWorker::Assign { .. } if worker.stopping.is_cancelled() => {}
                        ToWorker::Assign { task, fence, spec } => {
                            hint_leader(worker, &spec);
                            runner.assign(task, fence, *spec);
                        }
                        ToWorker::Cancel { task, fence } => runner.cancel(task, fence),
                        ToWorker::CompleteAck { seq, verdict } => runner.settle(seq, verdict),
                        ToWorker::Masters { masters } => update_masters(&worker.link, masters),
                        ToWorker::HoldsQuery { query, cid } => {
                            let held = worker.data.holds(cid);
                            let to_leader = to_leader.clone();
                            group.spawn("holds query", async move {
                                let held = held.await;
                                let _ = to_leader.send(ToLeader::Holds { query, held }).await;
                            });
                        }
                        ToWorker::Redirect { leader, masters } => {
                            update_masters(&worker.link, masters);
                            worker.link.set_leader(leader);
                            break 'session;
                        }
                        ToWorker::Welcome { .. } | ToWorker::Refused(_) => break 'session,
                    }
                }
            }
            messages = runner.advance(outcomes) => outgoing.extend(messages),
            // Reserve before removing from the queue, so that no message is lost with the session.
            permits = to_leader.reserve_many(sendable), if !outgoing.is_empty() => {
                let Ok(permits) = permits else { break };
                for (permit, next) in permits.zip(outgoing.drain(..sendable)) {
                    permit.send(next);
                }
            }
        }
    }
    SessionEnd::Lost
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::Role;

    use super::*;
    use crate::test_member::Node;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_election_ends_the_wait_for_a_welcome() {
        let master = Node::start().await;
        master.cluster.init().await.unwrap();
        let leecher = Node::joined(&master, Role::Leecher).await;
        let silent = Node::joined(&master, Role::Leecher).await;
        let [leader, link, former] =
            [&master, &leecher, &silent].map(|node| node.cluster.link().unwrap());
        let mut sessions = former.net.streams().accept(&[PROTOCOL], Class::Control, 1);
        link.net
            .peers()
            .add_address(former.peer, former.net.peers().listen_addrs());

        let worker = Arc::new(Worker {
            link: link.clone(),
            data: leecher.data.clone(),
            server: None,
            stopping: Default::default(),
            tasks_returned: Default::default(),
        });
        let outbox = Outbox::open(link.repo.state().clone()).unwrap();
        let (mut runner, mut outcomes) = Runner::new(
            worker.data.clone(),
            outbox,
            link.tasks.clone(),
            link.metrics.clone(),
        );
        let mut elections = link.elections();
        let mut churn = Churn::default();

        let electing = async {
            let unanswered = sessions.recv().await;
            link.note_election(leader.peer, leader.peer);
            unanswered
        };
        let (end, _unanswered) = tokio::join!(
            run_session(
                &worker,
                former.peer,
                &mut elections,
                &mut churn,
                &mut runner,
                &mut outcomes
            ),
            electing
        );
        assert!(matches!(end, Ok(SessionEnd::Lost)), "{:?}", end.err());

        drop((worker, runner, leader, link, former));
        for node in [silent, leecher, master] {
            node.stop().await;
        }
    }
}
