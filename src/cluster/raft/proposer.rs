//! The proposer: batches the requests of concurrent callers into log entries and replicates several
//! entries at once.

use std::time::Duration;

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use openraft::{
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, ForwardToLeader},
    impls::ProgressResponder,
    raft::ClientWriteResult,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use ipfs_kit_base::{Kind, NodeId, Tasks, cbor, time::now};

use super::{
    error::ProposeError,
    state_machine::StateMachine,
    status,
    types::{LoggedEntry, TypeConfig},
};
use crate::local::clock::Clock;
use crate::state::{
    Command, Entry, OLDEST_LEVEL, Reply, Request,
    command::{MAX_ENTRY_BYTES, MAX_ENTRY_REQUESTS},
};

/// The time of new log entries.
#[derive(Clone)]
pub(crate) struct LogClock {
    pub clock: Clock,
    pub state: super::State,
}

impl LogClock {
    pub(super) fn now_ms(&self) -> u64 {
        // An unreadable state stops this node elsewhere.
        let applied_ms = self.state.meta().map_or(0, |meta| meta.time_ms);
        let may_rewind = || self.state.level().is_ok_and(|level| level >= OLDEST_LEVEL);
        self.clock.log_ms(applied_ms, may_rewind)
    }
}

type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;

/// Proposals that may wait; more are refused as busy.
const QUEUE_CAPACITY: usize = 4_096;
/// Entries that are replicated at once.
const MAX_IN_FLIGHT: usize = 16;
/// How long the next entry waits for the previous one to commit. An entry costs every master more
/// than dozens of requests in it, but distant masters need several entries in flight.
const PIPELINE_DELAY: Duration = Duration::from_millis(5);
/// The most bytes of requests in one entry; the rest of the limit is for its encoding.
const MAX_BATCH_BYTES: usize = MAX_ENTRY_BYTES / 2;
/// Time limit of a proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for openraft to publish why it has stopped.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);

type ProposeResult = Result<Vec<Reply>, ProposeError>;

struct Proposal {
    /// The encoded requests.
    requests: Vec<Vec<u8>>,
    bytes: usize,
    /// Whether the proposal may wait for others to share its entry.
    may_linger: bool,
    /// Whether the proposal admits a member. An entry may admit only one.
    admits: bool,
    reply_to: oneshot::Sender<ProposeResult>,
}

/// The proposals that will share one log entry.
struct Batch {
    proposals: Vec<Proposal>,
    bytes: usize,
    request_count: usize,
    /// Whether all proposals may wait for more.
    may_linger: bool,
    /// Whether one of the proposals admits a member.
    admits: bool,
}

impl Batch {
    fn new(first: Proposal) -> Self {
        Batch {
            bytes: first.bytes,
            request_count: first.requests.len(),
            may_linger: first.may_linger,
            admits: first.admits,
            proposals: vec![first],
        }
    }

    fn can_add(&self, next: &Proposal) -> bool {
        self.bytes + next.bytes <= MAX_BATCH_BYTES
            && self.request_count + next.requests.len() <= MAX_ENTRY_REQUESTS
            && !(self.admits && next.admits)
    }

    fn add(&mut self, next: Proposal) {
        self.bytes += next.bytes;
        self.request_count += next.requests.len();
        self.admits |= next.admits;
        self.may_linger &= next.may_linger;
        self.proposals.push(next);
    }
}

/// Queues proposals. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Proposal>,
    state: super::State,
    /// The interval between entries that are about tasks only and not full.
    pub linger: watch::Sender<Duration>,
}

impl Proposer {
    /// Starts the task that proposes.
    pub(super) fn start(node: NodeId, raft: OpenRaft, time: LogClock, tasks: &Tasks) -> Self {
        let (queue, inbox) = mpsc::channel(QUEUE_CAPACITY);
        let linger = watch::Sender::new(Duration::ZERO);
        let state = time.state.clone();
        tasks.spawn(
            "raft proposer",
            run(node, raft, time, linger.subscribe(), inbox),
        );
        Proposer {
            queue,
            state,
            linger,
        }
    }

    /// See [`Raft::propose`](super::Raft::propose).
    pub(super) async fn propose(&self, requests: Vec<Request>) -> ProposeResult {
        if requests.is_empty() {
            return Ok(Vec::new());
        }
        if requests.len() > MAX_ENTRY_REQUESTS {
            return Err(ProposeError::TooLarge(format!(
                "{} requests exceed the limit of {MAX_ENTRY_REQUESTS}",
                requests.len()
            )));
        }

        // Refused before the log: masters of this version would stop at an unknown command.
        if requests.iter().any(|r| !r.command.is_known()) {
            let refused = Reply::refused(
                Kind::Invalid,
                "this master does not know the command; upgrade it",
            );
            return Ok(vec![refused; requests.len()]);
        }

        // Masters of the previous release would stop at a command about tasks.
        let is_about_tasks = |request: &Request| matches!(request.command, Command::Tasks(_));
        if requests.iter().any(is_about_tasks) && !self.state.takes_task_commands() {
            return Ok(vec![Reply::tasks_are_paused(); requests.len()]);
        }

        // It has more than one reply, and would take those of the requests behind it.
        if requests
            .iter()
            .any(|r| matches!(r.command, Command::Batch(_)))
        {
            let refused = Reply::refused(Kind::Invalid, "only earlier releases log this command");
            return Ok(vec![refused; requests.len()]);
        }

        let admits = requests
            .iter()
            .any(|r| matches!(r.command, Command::Admit { .. } | Command::Found { .. }));
        let may_linger = requests.iter().all(is_about_tasks);

        let encoded: Vec<Vec<u8>> = requests.iter().map(cbor::to_vec).collect();
        let bytes = encoded.iter().map(Vec::len).sum();
        if bytes > MAX_BATCH_BYTES {
            return Err(ProposeError::TooLarge(format!(
                "{bytes} bytes exceed the limit of {MAX_BATCH_BYTES}"
            )));
        }

        let (reply_to, reply) = oneshot::channel();
        self.queue
            .try_send(Proposal {
                requests: encoded,
                bytes,
                may_linger,
                admits,
                reply_to,
            })
            .map_err(|e| match e {
                mpsc::error::TrySendError::Full(_) => ProposeError::Busy,
                mpsc::error::TrySendError::Closed(_) => {
                    ProposeError::Stopped("the node is stopping".into())
                }
            })?;

        match timeout(PROPOSE_TIMEOUT, reply).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ProposeError::Stopped("the node is stopping".into())),
            Err(_) => Err(ProposeError::Timeout),
        }
    }
}

/// Turns queued proposals into log entries, until the queue is closed.
async fn run(
    node: NodeId,
    raft: OpenRaft,
    time: LogClock,
    linger: watch::Receiver<Duration>,
    mut inbox: mpsc::Receiver<Proposal>,
) {
    let mut in_flight: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    let mut next_proposal: Option<Proposal> = None;
    let mut last_entry = now();

    loop {
        let first = match next_proposal.take() {
            Some(proposal) => proposal,
            None => tokio::select! {
                proposal = inbox.recv() => match proposal {
                    Some(proposal) => proposal,
                    None => return,
                },
                Some(()) = in_flight.next(), if !in_flight.is_empty() => continue,
            },
        };

        // At the limit the queue fills, and the next entry is larger.
        while in_flight.len() >= MAX_IN_FLIGHT {
            in_flight.next().await;
        }
        time.clock.settled().await;

        // Collect proposals until the entry is full or due.
        let mut batch = Batch::new(first);
        loop {
            let mut delay = if batch.may_linger {
                *linger.borrow()
            } else {
                Duration::ZERO
            };
            if !in_flight.is_empty() {
                delay = delay.max(PIPELINE_DELAY);
            }
            let due = last_entry + delay;

            let next = match inbox.try_recv() {
                Ok(next) => next,
                Err(_) if now() >= due => break,
                Err(_) => tokio::select! {
                    Some(next) = inbox.recv() => next,
                    Some(()) = in_flight.next() => continue,
                    () = tokio::time::sleep_until(due.into()) => break,
                },
            };
            if !batch.can_add(&next) {
                next_proposal = Some(next);
                break;
            }
            batch.add(next);
        }

        last_entry = now();
        let mut requests = Vec::with_capacity(batch.request_count);
        let mut callers = Vec::with_capacity(batch.proposals.len());
        for proposal in batch.proposals {
            callers.push((proposal.requests.len(), proposal.reply_to));
            requests.extend(proposal.requests);
        }
        let entry = Entry::encode_parts(time.now_ms(), node, &requests);

        let (responder, outcome) = ProgressResponder::complete_only();
        match raft
            .client_write_ff(LoggedEntry(entry.into()), Some(responder))
            .await
        {
            Ok(()) => {
                let raft = raft.clone();
                in_flight.push(Box::pin(async move {
                    let result = match outcome.await {
                        Ok(result) => into_replies(result),
                        Err(_) => Err(ProposeError::Stopped(stop_reason(&raft).await)),
                    };
                    deliver(callers, result);
                }));
            }
            Err(fatal) => deliver(callers, Err(ProposeError::Stopped(status::reason(&fatal)))),
        }
    }
}

/// Why openraft has dropped an entry: it publishes the reason shortly after the drop.
async fn stop_reason(raft: &OpenRaft) -> String {
    let mut metrics = raft.metrics();
    let reason = async {
        loop {
            if let Err(fatal) = &metrics.borrow_watched().running_state {
                return status::reason(fatal);
            }
            if metrics.changed().await.is_err() {
                return "the node is stopping".into();
            }
        }
    };

    timeout(REASON_TIMEOUT, reason)
        .await
        .unwrap_or_else(|_| "the entry was dropped".into())
}

fn into_replies(result: ClientWriteResult<TypeConfig>) -> ProposeResult {
    match result {
        Ok(response) => Ok(response.data.0),
        Err(ClientWriteError::ForwardToLeader(forward)) => Err(not_leader(&forward)),
        // Another leader may still commit it.
        Err(ClientWriteError::LogEntryDiscarded(_)) => Err(ProposeError::Timeout),
        Err(e) => Err(ProposeError::Membership(e.to_string())),
    }
}

/// The error that names the current leader.
pub(crate) fn not_leader(forward: &ForwardToLeader<TypeConfig>) -> ProposeError {
    let info = forward.leader_node.as_ref().and_then(|node| node.info());
    ProposeError::NotLeader {
        leader: forward.leader_id.map(NodeId).zip(info),
    }
}

/// Distributes an entry's result. Each caller comes with the number of its requests.
fn deliver(callers: Vec<(usize, oneshot::Sender<ProposeResult>)>, result: ProposeResult) {
    // Callers may have stopped waiting.
    match result {
        Ok(replies) => {
            let mut replies = replies.into_iter();
            for (count, caller) in callers {
                let _ = caller.send(Ok(replies.by_ref().take(count).collect()));
            }
        }
        Err(e) => {
            for (_, caller) in callers {
                let _ = caller.send(Err(e.clone()));
            }
        }
    }
}
