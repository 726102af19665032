//! openraft's network client: requests to the other masters over streams that are reused.

use std::{
    collections::VecDeque,
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    AsyncReadExt, FutureExt, Stream, StreamExt,
    future::BoxFuture,
    io::{ReadHalf, WriteHalf},
};
use openraft::{
    OptionalSend,
    base::{BoxFuture as RaftFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use serde_bytes::ByteBuf;
use tokio::{sync::watch, time::timeout};

use crate::{
    base::{
        NodeId,
        frame::{self, FrameError},
    },
    cluster::model::MasterInfo,
};

use super::{
    link::{BoxDuplex, Link, StreamKind},
    options::Authorise,
    pacing::paced,
    snapshot::SnapshotFile,
    state_machine::SnapshotOf,
    types::{LogIdOf, MasterNode, TypeConfig, VoteOf, encode_entry},
    wire::{AppendRequest, Hello, MAX_FRAME_BYTES, PIPELINE, RaftRequest, RaftResponse},
};

pub(crate) type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// The pause after a failed dial for appends. openraft repeats them at once: its backoff delays
/// only the requests of an open stream.
const REDIAL_PAUSE: Duration = Duration::from_millis(50);

/// Creates a [`NetworkClient`] for each other master.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub node: NodeId,
    pub link: Arc<dyn Link>,
    pub authorise: Arc<dyn Authorise>,
    /// The last index of the log.
    pub appended: watch::Receiver<u64>,
    /// The index up to which the log is to be purged.
    pub purging: Arc<AtomicU64>,
    /// Time limit for the response to an append, after which the stream is closed. Entries add
    /// their transfer time.
    pub response_limit: Duration,
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = NetworkClient;

    async fn new_client(&mut self, target: u64, node: &MasterNode) -> NetworkClient {
        NetworkClient {
            factory: self.clone(),
            target: NodeId(target),
            info: node.info(),
            conn: IdleConn::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MasterNode) -> NetworkClient {
        // Heartbeats need no entries.
        NetworkFactory {
            purging: Arc::default(),
            ..self.clone()
        }
        .new_client(target, node)
        .await
    }
}

/// The client for one other master.
pub(crate) struct NetworkClient {
    factory: NetworkFactory,
    target: NodeId,
    info: Option<MasterInfo>,
    /// An open stream that is not in use. The mutex only makes the type `Sync` and is never locked.
    conn: IdleConn,
}

type IdleConn = Mutex<Option<Conn>>;

fn idle(conn: &mut IdleConn) -> &mut Option<Conn> {
    conn.get_mut()
}

struct Conn {
    reader: HalfStream<ReadHalf<BoxDuplex>, Result<RaftResponse, String>>,
    writer: HalfStream<WriteHalf<BoxDuplex>, Result<(), FrameError>>,
    /// Outstanding responses to requests that timed out, as heartbeats often do.
    late: usize,
    /// The bytes of entries in the largest request since all were answered.
    largest: usize,
}

/// One half of a stream. A read or write in progress is kept, because it must not be cancelled
/// within a frame.
enum HalfStream<T, R> {
    Idle(T),
    Busy(BoxFuture<'static, (R, T)>),
}

impl Conn {
    fn new(reader: ReadHalf<BoxDuplex>, writer: WriteHalf<BoxDuplex>) -> Self {
        Conn {
            reader: HalfStream::Idle(reader),
            writer: HalfStream::Idle(writer),
            late: 0,
            largest: 0,
        }
    }

    /// The halves, if no read, write or response is outstanding.
    fn into_clean(self) -> Option<(ReadHalf<BoxDuplex>, WriteHalf<BoxDuplex>)> {
        match self {
            Conn {
                reader: HalfStream::Idle(reader),
                writer: HalfStream::Idle(writer),
                late: 0,
                ..
            } => Some((reader, writer)),
            _ => None,
        }
    }
}

pub(crate) fn unreachable(e: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(e))
}

pub(crate) fn broken(e: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(e))
}

pub(crate) async fn read_answer(
    reader: &mut ReadHalf<BoxDuplex>,
) -> Result<RaftResponse, FrameError> {
    let ended = || FrameError::Io(io::ErrorKind::UnexpectedEof.into());
    frame::read(reader, MAX_FRAME_BYTES)
        .await?
        .ok_or_else(ended)
}

impl NetworkClient {
    /// The other master's node id.
    pub fn target(&self) -> u64 {
        self.target.0
    }

    fn info(&self) -> Rpc<MasterInfo> {
        self.info
            .clone()
            .ok_or_else(|| unreachable("the membership has no address of this node"))
    }

    async fn dial(&self) -> Rpc<(ReadHalf<BoxDuplex>, WriteHalf<BoxDuplex>)> {
        let stream = self
            .factory
            .link
            .open(self.info()?, StreamKind::Raft)
            .await
            .map_err(unreachable)?;
        self.send_hello(stream).await
    }

    /// Opens a stream for a snapshot; true if its protocol can resume a transfer.
    pub async fn dial_snapshot(&self) -> Rpc<(ReadHalf<BoxDuplex>, WriteHalf<BoxDuplex>, bool)> {
        let (stream, resumable) = self
            .factory
            .link
            .open_snapshot(self.info()?)
            .await
            .map_err(unreachable)?;
        let (reader, writer) = self.send_hello(stream).await?;
        Ok((reader, writer, resumable))
    }

    async fn send_hello(
        &self,
        stream: BoxDuplex,
    ) -> Rpc<(ReadHalf<BoxDuplex>, WriteHalf<BoxDuplex>)> {
        let (reader, mut writer) = stream.split();
        let certificate = self.factory.authorise.certificate();
        let hello = Hello {
            from: self.factory.node,
            to: self.target,
            certificate,
        };
        frame::write(&mut writer, &hello)
            .await
            .map_err(unreachable)?;
        Ok((reader, writer))
    }

    async fn call(&mut self, ask: RaftRequest, option: RPCOption) -> Rpc<RaftResponse> {
        let work = async {
            let (mut reader, mut writer) =
                match idle(&mut self.conn).take().and_then(Conn::into_clean) {
                    Some(halves) => halves,
                    None => self.dial().await?,
                };
            frame::write(&mut writer, &ask).await.map_err(broken)?;
            match read_answer(&mut reader).await.map_err(broken)? {
                RaftResponse::Refused(why) => Err(unreachable(why)),
                answer => {
                    *idle(&mut self.conn) = Some(Conn::new(reader, writer));
                    Ok(answer)
                }
            }
        };
        // Opening the stream takes a round trip too, so the call needs all the time that openraft
        // gives it.
        timeout(option.hard_ttl(), work)
            .await
            .unwrap_or_else(|_| Err(unreachable("no answer in time")))
    }

    async fn request_vote(
        &mut self,
        ask: RaftRequest,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        match self.call(ask, option).await? {
            RaftResponse::Vote(response) => Ok(response),
            _ => Err(broken("the response does not match the request")),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for NetworkClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<TypeConfig>> {
        let once = Box::pin(futures::stream::once(async { rpc }));
        let mut answers = RaftNetworkV2::stream_append(self, once, option).await?;
        let result = answers.next().await.ok_or_else(|| broken("no answer"))??;
        // The end of the stream returns the connection.
        while answers.next().await.is_some() {}
        Ok(result.into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> RaftFuture<'s, Rpc<BoxStream<'s, Rpc<StreamAppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let response_limit = self.factory.response_limit.max(option.soft_ttl());
            let conn = match idle(&mut self.conn).take() {
                Some(conn) => conn,
                None => {
                    let dialled = timeout(response_limit, self.dial()).await;
                    if matches!(dialled, Ok(Err(_))) {
                        tokio::time::sleep(REDIAL_PAUSE).await;
                    }
                    let (reader, writer) =
                        dialled.unwrap_or_else(|_| Err(unreachable("no connection in time")))?;
                    Conn::new(reader, writer)
                }
            };
            let stream = AppendStream {
                back: idle(&mut self.conn),
                input: Some(paced(input, self.factory.appended.clone()).boxed()),
                writer: Some(conn.writer),
                reader: Some(conn.reader),
                late: conn.late,
                largest: conn.largest,
                waiting: VecDeque::new(),
                matched: None,
                purging: self.factory.purging.clone(),
                response_limit,
                closed: false,
            };
            Ok(Box::pin(stream) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.request_vote(RaftRequest::Vote(rpc), option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.request_vote(RaftRequest::PreVote(rpc), option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf,
        snapshot: SnapshotOf,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => Ok(SnapshotResponse::new(sent?)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        match self.call(RaftRequest::Transfer(req), option).await? {
            RaftResponse::Transfer(response) => Ok(response),
            _ => Err(broken("the response does not match the request")),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let waits = [50, 100, 200, 400].map(Duration::from_millis);
        Some(Backoff::new(
            waits
                .into_iter()
                .chain(std::iter::repeat(Duration::from_millis(500))),
        ))
    }
}

/// Pipelined appends: writes requests before earlier responses arrive; responses come in order.
/// Returns the connection when it ends or is dropped; the next user skips the late responses.
struct AppendStream<'s, S> {
    back: &'s mut Option<Conn>,
    input: Option<S>,
    writer: Option<HalfStream<WriteHalf<BoxDuplex>, Result<(), FrameError>>>,
    reader: Option<HalfStream<ReadHalf<BoxDuplex>, Result<RaftResponse, String>>>,
    /// Late responses to skip before the first expected one.
    late: usize,
    /// The last log id of each request without a response.
    waiting: VecDeque<Option<LogIdOf>>,
    /// The index after which the other master needs entries, from the first request with entries
    /// on.
    matched: Option<u64>,
    /// As [`NetworkFactory::purging`].
    purging: Arc<AtomicU64>,
    /// As [`Conn::largest`].
    largest: usize,
    response_limit: Duration,
    /// Whether the stream has failed, so that the connection cannot be reused.
    closed: bool,
}

impl<S> AppendStream<'_, S> {
    fn is_full(&self) -> bool {
        self.late + self.waiting.len() >= PIPELINE
    }

    /// Time limit for writing a request, and for the next response. Either may wait for the largest
    /// outstanding request.
    fn limit(&self) -> Duration {
        self.response_limit + frame::transfer_time(self.largest)
    }
}

impl<S> AppendStream<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        loop {
            match self.writer.take() {
                Some(HalfStream::Busy(mut writing)) => match writing.poll_unpin(cx) {
                    Poll::Ready((result, writer)) => {
                        result.map_err(|e| e.to_string())?;
                        self.writer = Some(HalfStream::Idle(writer));
                    }
                    Poll::Pending => {
                        self.writer = Some(HalfStream::Busy(writing));
                        return Poll::Pending;
                    }
                },
                idle => self.writer = idle,
            }
            if self.is_full() {
                return Poll::Pending;
            }
            let Some(input) = &mut self.input else {
                return Poll::Pending;
            };
            let Some(request) = std::task::ready!(input.poll_next_unpin(cx)) else {
                self.input = None;
                return Poll::Ready(Ok(()));
            };
            let Some(HalfStream::Idle(mut writer)) = self.writer.take() else {
                return Poll::Ready(Err("the stream is broken".into()));
            };
            let entries: Vec<ByteBuf> = request
                .entries
                .iter()
                .map(|e| encode_entry(e).to_vec().into())
                .collect();
            let earlier = if self.late == 0 && self.waiting.is_empty() {
                0
            } else {
                self.largest
            };
            self.largest = earlier.max(entries.iter().map(|entry| entry.len()).sum());
            // Requests without entries are sent during a snapshot too.
            if !entries.is_empty() {
                self.matched
                    .get_or_insert(request.prev_log_id.map_or(0, |id| id.index));
            }
            self.waiting.push_back(
                request
                    .entries
                    .last()
                    .map(|e| e.log_id)
                    .or(request.prev_log_id),
            );
            let response_limit = self.limit();
            self.writer = Some(HalfStream::Busy(Box::pin(async move {
                let ask = RaftRequest::Append(AppendRequest {
                    vote: request.vote,
                    prev: request.prev_log_id,
                    commit: request.leader_commit,
                    entries,
                });
                let result = timeout(response_limit, frame::write(&mut writer, &ask)).await;
                (
                    result.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into())),
                    writer,
                )
            })));
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<RaftResponse, String>> {
        loop {
            if self.late == 0 && self.waiting.is_empty() {
                return Poll::Pending;
            }
            let mut reading = match self.reader.take() {
                Some(HalfStream::Busy(reading)) => reading,
                Some(HalfStream::Idle(mut reader)) => {
                    let response_limit = self.limit();
                    async move {
                        let result = match timeout(response_limit, read_answer(&mut reader)).await {
                            Ok(result) => result.map_err(|e| e.to_string()),
                            Err(_) => Err("no answer in time".into()),
                        };
                        (result, reader)
                    }
                    .boxed()
                }
                None => return Poll::Ready(Err("the stream is broken".into())),
            };
            let Poll::Ready((result, reader)) = reading.poll_unpin(cx) else {
                self.reader = Some(HalfStream::Busy(reading));
                return Poll::Pending;
            };
            self.reader = Some(HalfStream::Idle(reader));
            match result {
                // A late response: its request has timed out, but the other master is alive.
                Ok(RaftResponse::Append(Ok(_))) if self.late > 0 => self.late -= 1,
                // A late refusal, after which the other master closes the stream.
                Ok(_) if self.late > 0 => {
                    return Poll::Ready(Err("an earlier request was refused".into()));
                }
                result => return Poll::Ready(result),
            }
        }
    }
}

impl<S> Stream for AppendStream<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    type Item = Rpc<StreamAppendResult<TypeConfig>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.closed {
            return Poll::Ready(None);
        }
        if let Poll::Ready(Err(why)) = this.poll_write(cx) {
            this.closed = true;
            return Poll::Ready(Some(Err(broken(why))));
        }
        // openraft purges nothing while a stream needs any of those entries, however long that
        // lasts. After an error it sends a snapshot.
        if this
            .matched
            .is_some_and(|matched| matched < this.purging.load(Ordering::Relaxed))
        {
            this.closed = true;
            return Poll::Ready(Some(Err(broken(
                "the other master is too far behind for the log",
            ))));
        }
        let full = this.is_full();
        if let Poll::Ready(answer) = this.poll_read(cx) {
            let sent = this.waiting.pop_front().flatten();
            let result = match answer {
                // openraft would take this response for the next request's too, which has no
                // further entries, and date its leadership from when that was sent. Only the last
                // response for a log id proves that.
                Ok(RaftResponse::Append(Ok(_)))
                    if this.waiting.front().is_some_and(|next| *next <= sent) =>
                {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Ok(RaftResponse::Append(Ok(_))) => {
                    this.matched = this
                        .matched
                        .map(|matched| matched.max(sent.map_or(0, |id| id.index)));
                    Ok(Ok(sent))
                }
                Ok(RaftResponse::Append(Err(e))) => Ok(Err(e)),
                Ok(RaftResponse::Refused(why)) => Err(unreachable(why)),
                Ok(_) => Err(broken("the response does not match the request")),
                Err(why) => Err(broken(why)),
            };
            // After a conflict or an error the other master closes its half of the stream.
            this.closed = !matches!(result, Ok(Ok(_)));
            return Poll::Ready(Some(result));
        }
        if full && !this.is_full() {
            // Late responses have freed capacity for waiting requests.
            cx.waker().wake_by_ref();
        }
        if this.input.is_none()
            && this.waiting.is_empty()
            && matches!(this.writer, Some(HalfStream::Idle(_)))
        {
            return Poll::Ready(None);
        }
        Poll::Pending
    }
}

impl<S> Drop for AppendStream<'_, S> {
    fn drop(&mut self) {
        let late = self.late + self.waiting.len();
        // Too many responses are outstanding: drop the connection.
        if self.closed || late >= PIPELINE {
            return;
        }
        if let (Some(reader), Some(writer)) = (self.reader.take(), self.writer.take()) {
            *self.back = Some(Conn {
                reader,
                writer,
                late,
                largest: self.largest,
            });
        }
    }
}
