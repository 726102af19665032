//! The Raft server: authenticates the streams of other masters and passes their requests to
//! openraft.

use std::{sync::Arc, time::Duration};

use futures::{
    AsyncReadExt, AsyncWriteExt, Stream, StreamExt,
    io::{ReadHalf, WriteHalf},
    stream,
};
use openraft::{async_runtime::WatchReceiver, raft::AppendEntriesRequest};
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};

use ipfs_kit_base::{NodeId, PeerId, Tasks, frame};

use super::{
    link::{BoxDuplex, InboundStream, Link, StreamKind},
    options::{Authorise, SnapshotPolicy},
    snapshot::maintain_log,
    state_machine::StateMachine,
    succession::LeaderActivity,
    types::{TypeConfig, VoteOf, decode_entry},
    wire::{AppendRequest, Hello, MAX_FRAME_BYTES, MAX_HELLO_BYTES, RaftRequest, RaftResponse},
};
use crate::local::peer_limits::{PeerLimits, Permit};
use crate::state::{KvTables, StateReader};

type OpenRaft = openraft::Raft<TypeConfig, StateMachine>;

/// Streams served at once; more are refused.
const MAX_STREAMS: usize = 256;
/// Snapshot streams served at once: a broken one and its successor.
const MAX_SNAPSHOTS: usize = 2;
/// Time limit for the first frame, and for the next message of a snapshot.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves Raft's protocols on one node.
#[derive(Clone)]
pub(crate) struct RaftServer {
    pub node: NodeId,
    pub raft: OpenRaft,
    pub machine: StateMachine,
    pub state: StateReader<KvTables>,
    pub authorise: Arc<dyn Authorise>,
    pub snapshots: SnapshotPolicy,
    pub leader_activity: Arc<LeaderActivity>,
    pub tasks: Tasks,
}

/// The protocol of a stream.
#[derive(Clone, Copy)]
enum Protocol {
    Raft,
    Snapshot,
    ResumableSnapshot,
}

impl RaftServer {
    /// Serves all protocols, builds snapshots and purges the log until the tasks are stopped.
    pub(super) fn start(self, link: &dyn Link) {
        self.machine.snapshots().start();
        self.tasks.spawn(
            "raft log",
            maintain_log(self.raft.clone(), self.machine.clone(), self.snapshots),
        );

        let snapshots = Arc::new(Semaphore::new(MAX_SNAPSHOTS));
        self.accept(
            link.accept(StreamKind::Raft),
            Protocol::Raft,
            Arc::new(Semaphore::new(MAX_STREAMS)),
        );
        self.accept(
            link.accept(StreamKind::Snapshot),
            Protocol::Snapshot,
            snapshots.clone(),
        );
        self.accept(
            link.accept_resumable(),
            Protocol::ResumableSnapshot,
            snapshots,
        );
    }

    /// Starts the task that accepts the streams of one protocol. `slots` limits how many
    /// authenticated ones are served at once.
    fn accept(
        &self,
        mut inbound: mpsc::Receiver<InboundStream>,
        protocol: Protocol,
        slots: Arc<Semaphore>,
    ) {
        // Idle streams of unauthenticated peers must not use up the capacity for masters, least of
        // all for snapshots.
        let this = self.clone();
        let unauthenticated = PeerLimits::unauthenticated();

        self.tasks.spawn("raft accept", async move {
            while let Some(stream) = inbound.recv().await {
                let is_member = this.state.is_member(&stream.peer);
                // Dropping the stream resets it, and the other master backs off.
                let Some(permit) = unauthenticated.try_acquire(stream.peer, is_member) else {
                    continue;
                };

                let server = this.clone();
                let slots = slots.clone();
                this.tasks.spawn("raft stream", async move {
                    let peer = stream.peer;
                    if let Err(why) = server.serve(stream, protocol, permit, slots).await {
                        debug!(%peer, why, "a raft stream ended");
                    }
                });
            }
        });
    }

    async fn serve(
        &self,
        stream: InboundStream,
        protocol: Protocol,
        permit: Permit,
        slots: Arc<Semaphore>,
    ) -> Result<(), String> {
        let InboundStream { peer, stream } = stream;
        let (mut reader, mut writer) = stream.split();
        let hello: Option<Hello> = timeout(READ_TIMEOUT, frame::read(&mut reader, MAX_HELLO_BYTES))
            .await
            .map_err(text)?
            .map_err(text)?;
        let Some(hello) = hello else { return Ok(()) };

        if let Err(why) = self.authenticate(peer, &hello) {
            warn!(%peer, why, "refused a raft stream");
            respond(&mut writer, &RaftResponse::Refused(why)).await?;
            // Read the data in transit, because a reset could lose the refusal.
            let _ = timeout(
                READ_TIMEOUT,
                frame::read_bytes(&mut reader, MAX_FRAME_BYTES),
            )
            .await;
            return writer.close().await.map_err(text);
        }

        let Ok(_slot) = slots.try_acquire_owned() else {
            return Err("too many concurrent Raft streams".into());
        };
        drop(permit);

        match protocol {
            Protocol::Raft => {
                let result = self.serve_requests(reader, writer).await;
                self.leader_activity.record_stream_end();
                result
            }
            Protocol::Snapshot => {
                let reply = match self.receive_snapshot(&mut reader).await {
                    Ok(vote) => RaftResponse::Installed(vote),
                    Err(why) => RaftResponse::Refused(why),
                };
                respond(&mut writer, &reply).await?;
                writer.close().await.map_err(text)
            }
            Protocol::ResumableSnapshot => self.resume_snapshot(&mut reader, &mut writer).await,
        }
    }

    fn authenticate(&self, peer: PeerId, hello: &Hello) -> Result<(), String> {
        if hello.to != self.node {
            return Err(format!("this is node {}, not {}", self.node, hello.to));
        }
        self.authorise
            .may_speak_raft(peer, hello.from, &hello.certificate)?;
        if self.state.is_removed(hello.from).map_err(text)? {
            return Err(format!("node {} is no longer a member", hello.from));
        }
        Ok(())
    }

    async fn serve_requests(
        &self,
        mut reader: ReadHalf<BoxDuplex>,
        mut writer: WriteHalf<BoxDuplex>,
    ) -> Result<(), String> {
        loop {
            let request: Option<RaftRequest> = frame::read(&mut reader, MAX_FRAME_BYTES)
                .await
                .map_err(text)?;

            let reply = match request {
                None => return Ok(()),
                Some(RaftRequest::Append(first)) => {
                    return self.serve_appends(first, reader, writer).await;
                }
                Some(RaftRequest::Vote(candidacy)) => {
                    let request = candidacy.into_request(self.current_vote());
                    RaftResponse::Vote(self.raft.vote(request).await.map_err(text)?)
                }
                Some(RaftRequest::PreVote(candidacy)) => {
                    let request = candidacy.into_request(self.current_vote());
                    RaftResponse::Vote(self.raft.pre_vote(request).await.map_err(text)?)
                }
                Some(RaftRequest::Transfer(request)) => RaftResponse::Transfer(
                    self.raft
                        .handle_transfer_leader(request)
                        .await
                        .map_err(text)?,
                ),
            };
            respond(&mut writer, &reply).await?;
        }
    }

    fn current_vote(&self) -> VoteOf {
        self.raft.metrics().borrow_watched().vote
    }

    /// Serves a pipeline of appends. After its first append, a stream carries no other requests.
    async fn serve_appends(
        &self,
        first: AppendRequest,
        reader: ReadHalf<BoxDuplex>,
        mut writer: WriteHalf<BoxDuplex>,
    ) -> Result<(), String> {
        let requests = stream::once(async { decode_append(first) }).chain(read_appends(reader));
        let stopped = self.tasks.clone();
        let leader_activity = self.leader_activity.clone();
        let requests = requests
            .take_while(|r| std::future::ready(r.is_ok()))
            .filter_map(|r| std::future::ready(r.ok()));
        let requests = requests.take_until(async move { stopped.stopped().await });
        let requests = requests.inspect(move |_| leader_activity.record_append());

        let mut results = std::pin::pin!(self.raft.stream_append(requests));
        while let Some(result) = results.next().await {
            let result = result.map_err(text)?.map_err(Into::into);
            let ended = result.is_err();
            respond(&mut writer, &RaftResponse::Append(result)).await?;
            if ended {
                return writer.close().await.map_err(text);
            }
        }
        Ok(())
    }
}

pub(super) fn text(e: impl ToString) -> String {
    e.to_string()
}

/// Reads one frame of at most `limit` bytes within [`READ_TIMEOUT`].
pub(crate) async fn read_message<T: serde::de::DeserializeOwned>(
    reader: &mut ReadHalf<BoxDuplex>,
    limit: usize,
) -> Result<T, String> {
    let frame = timeout(READ_TIMEOUT, frame::read(reader, limit))
        .await
        .map_err(text)?
        .map_err(text)?;
    frame.ok_or_else(|| "the stream ended early".into())
}

async fn respond(writer: &mut WriteHalf<BoxDuplex>, response: &RaftResponse) -> Result<(), String> {
    frame::write(writer, response).await.map_err(text)
}

fn decode_append(append: AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, String> {
    let entries = append
        .entries
        .into_iter()
        .map(|bytes| decode_entry(bytes.into_vec().into()).map_err(text));
    Ok(AppendEntriesRequest {
        vote: append.vote,
        prev_log_id: append.prev,
        leader_commit: append.commit,
        entries: entries.collect::<Result<_, _>>()?,
    })
}

fn read_appends(
    reader: ReadHalf<BoxDuplex>,
) -> impl Stream<Item = Result<AppendEntriesRequest<TypeConfig>, String>> {
    stream::unfold(reader, |mut reader| async move {
        let next = match frame::read::<_, RaftRequest>(&mut reader, MAX_FRAME_BYTES).await {
            Ok(None) => return None,
            Ok(Some(RaftRequest::Append(append))) => decode_append(append),
            Ok(Some(_)) => Err("unexpected request on a stream of appends".into()),
            Err(e) => Err(e.to_string()),
        };
        Some((next, reader))
    })
}
