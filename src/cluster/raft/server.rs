//! The Raft server: authenticates the streams of other masters and passes their requests to
//! openraft.

use std::{sync::Arc, time::Duration};

use futures::{
    AsyncReadExt, AsyncWriteExt, Stream, StreamExt,
    io::{ReadHalf, WriteHalf},
    stream,
};
use openraft::raft::AppendEntriesRequest;
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};

use super::{
    link::{BoxDuplex, InboundStream, Link, StreamKind},
    options::{Authorise, SnapshotPolicy},
    snapshot::maintain_log,
    state_machine::StateMachine,
    succession::Pulse,
    types::{TypeConfig, decode_entry},
    wire::{AppendRequest, Hello, MAX_FRAME_BYTES, MAX_HELLO_BYTES, RaftRequest, RaftResponse},
};
use crate::base::{NodeId, PeerId, Tasks, frame};
use crate::cluster::local::peer_limits::{PeerLimits, Permit};
use crate::cluster::state::{KvTables, StateReader};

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
    pub pulse: Arc<Pulse>,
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
    pub fn start(self, link: &dyn Link) {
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

    fn accept(
        &self,
        mut inbound: mpsc::Receiver<InboundStream>,
        protocol: Protocol,
        served: Arc<Semaphore>,
    ) {
        // Idle streams of unauthenticated peers must not use up the capacity for masters, least of
        // all for snapshots.
        let this = self.clone();
        let unauthenticated = PeerLimits::unauthenticated();
        self.tasks.spawn("raft accept", async move {
            while let Some(stream) = inbound.recv().await {
                let member = this.state.is_member(&stream.peer);
                // Dropping the stream resets it, and the other master backs off.
                let Some(permit) = unauthenticated.try_acquire(stream.peer, member) else {
                    continue;
                };
                let server = this.clone();
                let served = served.clone();
                this.tasks.spawn("raft stream", async move {
                    let peer = stream.peer;
                    if let Err(why) = server.serve(stream, protocol, permit, served).await {
                        tracing::debug!(%peer, why, "a raft stream ended");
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
        served: Arc<Semaphore>,
    ) -> Result<(), String> {
        let InboundStream { peer, stream } = stream;
        let (mut reader, mut writer) = stream.split();
        let hello: Option<Hello> = timeout(READ_TIMEOUT, frame::read(&mut reader, MAX_HELLO_BYTES))
            .await
            .map_err(text)?
            .map_err(text)?;
        let Some(hello) = hello else { return Ok(()) };
        if let Err(why) = self.check(peer, &hello) {
            tracing::warn!(%peer, why, "refused a raft stream");
            answer(&mut writer, &RaftResponse::Refused(why)).await?;
            // Read the data in transit, because a reset could lose the refusal.
            let _ = timeout(
                READ_TIMEOUT,
                frame::read_bytes(&mut reader, MAX_FRAME_BYTES),
            )
            .await;
            return writer.close().await.map_err(text);
        }
        let Ok(_served) = served.try_acquire_owned() else {
            return Err("too many streams are served".into());
        };
        drop(permit);
        match protocol {
            Protocol::Raft => {
                let served = self.serve_requests(reader, writer).await;
                self.pulse.lost();
                served
            }
            Protocol::Snapshot => {
                let reply = match self.receive_snapshot(&mut reader).await {
                    Ok(vote) => RaftResponse::Installed(vote),
                    Err(why) => RaftResponse::Refused(why),
                };
                answer(&mut writer, &reply).await?;
                writer.close().await.map_err(text)
            }
            Protocol::ResumableSnapshot => self.resume_snapshot(&mut reader, &mut writer).await,
        }
    }

    fn check(&self, peer: PeerId, hello: &Hello) -> Result<(), String> {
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
            let ask: Option<RaftRequest> = frame::read(&mut reader, MAX_FRAME_BYTES)
                .await
                .map_err(text)?;
            let reply = match ask {
                None => return Ok(()),
                Some(RaftRequest::Append(first)) => {
                    return self.serve_appends(first, reader, writer).await;
                }
                Some(RaftRequest::Vote(request)) => {
                    RaftResponse::Vote(self.raft.vote(request).await.map_err(text)?)
                }
                Some(RaftRequest::PreVote(request)) => {
                    RaftResponse::Vote(self.raft.pre_vote(request).await.map_err(text)?)
                }
                Some(RaftRequest::Transfer(request)) => RaftResponse::Transfer(
                    self.raft
                        .handle_transfer_leader(request)
                        .await
                        .map_err(text)?,
                ),
            };
            answer(&mut writer, &reply).await?;
        }
    }

    async fn serve_appends(
        &self,
        first: AppendRequest,
        reader: ReadHalf<BoxDuplex>,
        mut writer: WriteHalf<BoxDuplex>,
    ) -> Result<(), String> {
        let requests = stream::once(async { request(first) }).chain(rest(reader));
        let stopped = self.tasks.clone();
        let pulse = self.pulse.clone();
        let requests = requests
            .take_while(|r| std::future::ready(r.is_ok()))
            .filter_map(|r| std::future::ready(r.ok()));
        let requests = requests.take_until(async move { stopped.stopped().await });
        let requests = requests.inspect(move |_| pulse.heard());
        let mut results = std::pin::pin!(self.raft.stream_append(requests));
        while let Some(result) = results.next().await {
            let result = result.map_err(text)?;
            let ended = result.is_err();
            answer(&mut writer, &RaftResponse::Append(result)).await?;
            if ended {
                return writer.close().await.map_err(text);
            }
        }
        Ok(())
    }
}

pub(crate) fn text(e: impl ToString) -> String {
    e.to_string()
}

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

async fn answer(writer: &mut WriteHalf<BoxDuplex>, answer: &RaftResponse) -> Result<(), String> {
    frame::write(writer, answer).await.map_err(text)
}

fn request(append: AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, String> {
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

fn rest(
    reader: ReadHalf<BoxDuplex>,
) -> impl Stream<Item = Result<AppendEntriesRequest<TypeConfig>, String>> {
    stream::unfold(reader, |mut reader| async move {
        let next = match frame::read::<_, RaftRequest>(&mut reader, MAX_FRAME_BYTES).await {
            Ok(None) => return None,
            Ok(Some(RaftRequest::Append(append))) => request(append),
            Ok(Some(_)) => Err("a request of another kind among appends".into()),
            Err(e) => Err(e.to_string()),
        };
        Some((next, reader))
    })
}
