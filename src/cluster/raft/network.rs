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
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use serde_bytes::ByteBuf;
use tokio::sync::watch;

use ipfs_kit_base::{
    NodeId, backoff,
    frame::{self, FrameError},
};

use crate::{local::round_trips::RoundTrips, model::MasterInfo};

use super::{
    background::Background,
    heartbeats::Stopwatch,
    link::{BoxDuplex, Link, StreamKind},
    options::Authorise,
    pacing::paced,
    snapshot::SnapshotFile,
    state_machine::SnapshotOf,
    timer_clock::{sleep, timeout},
    types::{LogIdOf, MasterNode, TypeConfig, VoteOf, encode_entry},
    wire::{AppendRequest, Hello, MAX_FRAME_BYTES, PIPELINE, RaftRequest, RaftResponse},
};

pub(crate) type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// The minimum time between failed dials for appends. openraft repeats them at once: its backoff
/// delays only the requests of an open stream.
const REDIAL_COOLDOWN: Duration = Duration::from_millis(50);
/// openraft's waits for an unreachable master. They start below the shared schedules, so that a
/// brief outage does not cause an election.
const UNREACHABLE_BACKOFF: backoff::Backoff = backoff::Backoff {
    base: Duration::from_millis(50),
    max: Duration::from_millis(500),
};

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
    pub response_timeout: Duration,
    /// Receives the response times of heartbeats.
    pub round_trips: RoundTrips,
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = NetworkClient;

    async fn new_client(&mut self, target: u64, node: &MasterNode) -> NetworkClient {
        NetworkClient {
            factory: self.clone(),
            target: NodeId(target),
            info: node.info(),
            conn: IdleConn::default(),
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MasterNode) -> NetworkClient {
        // Heartbeats need no entries.
        let mut factory = NetworkFactory {
            purging: Arc::default(),
            ..self.clone()
        };
        NetworkClient {
            is_for_heartbeats: true,
            ..factory.new_client(target, node).await
        }
    }
}

/// The client for one other master.
pub(crate) struct NetworkClient {
    factory: NetworkFactory,
    target: NodeId,
    info: Option<MasterInfo>,
    /// An open stream that is not in use. The mutex only makes the type `Sync` and is never locked.
    conn: IdleConn,
    is_for_heartbeats: bool,
}

type IdleConn = Mutex<Option<Conn>>;

fn idle(conn: &mut IdleConn) -> &mut Option<Conn> {
    conn.get_mut()
}

/// An open stream to another master.
struct Conn {
    reader: HalfStream<ReadHalf<BoxDuplex>, Result<RaftResponse, String>>,
    writer: HalfStream<WriteHalf<BoxDuplex>, Result<(), FrameError>>,
    /// Outstanding responses to requests that timed out, as heartbeats often do.
    late: usize,
    /// The bytes of entries in the largest request since all were answered.
    largest_request: usize,
    /// Times the responses on a stream of heartbeats.
    stopwatch: Option<Stopwatch>,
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
            largest_request: 0,
            stopwatch: None,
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

/// An error after which openraft backs off.
pub(super) fn unreachable(e: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(e))
}

/// An error after which openraft retries at once.
pub(crate) fn network_error(e: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(e))
}

/// The output of `work`; `None` if it takes longer than `limit`, or if Raft shuts down.
async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        output = timeout(limit, work) => output.ok(),
        () = Background::current().ending() => None,
    }
}

pub(crate) async fn read_response(
    reader: &mut ReadHalf<BoxDuplex>,
) -> Result<RaftResponse, FrameError> {
    let ended = || FrameError::Io(io::ErrorKind::UnexpectedEof.into());
    frame::read(reader, MAX_FRAME_BYTES)
        .await?
        .ok_or_else(ended)
}

/// An open stream for sending a snapshot.
pub(crate) struct SnapshotStream {
    pub reader: ReadHalf<BoxDuplex>,
    pub writer: WriteHalf<BoxDuplex>,
    /// Whether the negotiated protocol can resume a transfer.
    pub resumable: bool,
}

impl NetworkClient {
    /// The other master's node id.
    pub(super) fn target(&self) -> u64 {
        self.target.0
    }

    fn info(&self) -> Rpc<MasterInfo> {
        self.info
            .clone()
            .ok_or_else(|| unreachable("the membership has no address of this node"))
    }

    /// A stopwatch for a new stream, unless entries will delay its responses.
    fn stopwatch(&self) -> Option<Stopwatch> {
        let master = self.info.as_ref().filter(|_| self.is_for_heartbeats)?;
        Some(Stopwatch::new(
            master.peer,
            self.factory.round_trips.clone(),
        ))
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

    /// Opens a stream for a snapshot.
    pub(crate) async fn dial_snapshot(&self) -> Rpc<SnapshotStream> {
        let (stream, resumable) = self
            .factory
            .link
            .open_snapshot(self.info()?)
            .await
            .map_err(unreachable)?;
        let (reader, writer) = self.send_hello(stream).await?;
        Ok(SnapshotStream {
            reader,
            writer,
            resumable,
        })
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

    /// Sends one request and reads its response, on the idle stream or a new one.
    async fn call(&mut self, request: RaftRequest, option: RPCOption) -> Rpc<RaftResponse> {
        let work = async {
            let (mut reader, mut writer) =
                match idle(&mut self.conn).take().and_then(Conn::into_clean) {
                    Some(halves) => halves,
                    None => self.dial().await?,
                };

            frame::write(&mut writer, &request)
                .await
                .map_err(network_error)?;
            match read_response(&mut reader).await.map_err(network_error)? {
                RaftResponse::Refused(reason) => Err(unreachable(reason)),
                response => {
                    *idle(&mut self.conn) = Some(Conn::new(reader, writer));
                    Ok(response)
                }
            }
        };

        // Opening the stream takes a round trip too, so the call needs all the time that openraft
        // gives it.
        within(option.hard_ttl(), work)
            .await
            .unwrap_or_else(|| Err(unreachable("timed out waiting for a response")))
    }

    async fn request_vote(
        &mut self,
        request: RaftRequest,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        match self.call(request, option).await? {
            RaftResponse::Vote(response) => Ok(response),
            _ => Err(network_error("the response does not match the request")),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for NetworkClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        let once = Box::pin(futures::stream::once(async { rpc }));
        let mut responses = RaftNetworkV2::stream_append(self, once, option).await?;
        let result = responses
            .next()
            .await
            .ok_or_else(|| network_error("the stream ended without a response"))??;
        // The end of the stream returns the connection.
        while responses.next().await.is_some() {}
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> RaftFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // openraft sends no heartbeat until the last one has ended, so a late one is given up.
            let deadline = self.is_for_heartbeats.then(|| sleep(option.hard_ttl()));

            let response_timeout = self.factory.response_timeout.max(option.soft_ttl());
            let conn = match idle(&mut self.conn).take() {
                Some(conn) => conn,
                None => {
                    let limit = if self.is_for_heartbeats {
                        option.hard_ttl()
                    } else {
                        response_timeout
                    };
                    let dialled = within(limit, self.dial()).await;
                    if matches!(dialled, Some(Err(_))) {
                        tokio::time::sleep(REDIAL_COOLDOWN).await;
                    }
                    let (reader, writer) =
                        dialled.unwrap_or_else(|| Err(unreachable("timed out connecting")))?;
                    Conn {
                        stopwatch: self.stopwatch(),
                        ..Conn::new(reader, writer)
                    }
                }
            };

            let stream = AppendStream {
                idle_conn: idle(&mut self.conn),
                input: Some(paced(input, self.factory.appended.clone()).boxed()),
                writer: Some(conn.writer),
                reader: Some(conn.reader),
                late: conn.late,
                largest_request: conn.largest_request,
                stopwatch: conn.stopwatch,
                waiting: VecDeque::new(),
                matched: None,
                purging: self.factory.purging.clone(),
                response_timeout,
                closed: false,
            };
            let stream = stream.take_until(Background::current().ending());
            Ok(match deadline {
                Some(deadline) => stream.take_until(deadline).boxed(),
                None => stream.boxed(),
            })
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.request_vote(RaftRequest::Vote(rpc.into()), option)
            .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.request_vote(RaftRequest::PreVote(rpc.into()), option)
            .await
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
            _ => Err(network_error("the response does not match the request")),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let delays = (1..=u32::MAX).map(|failures| UNREACHABLE_BACKOFF.wait(failures, 0.0));
        Some(Backoff::new(delays))
    }
}

/// Pipelined appends: writes requests before earlier responses arrive; responses come in order.
/// Returns the connection when it ends or is dropped; the next user skips the late responses.
struct AppendStream<'s, S> {
    /// The client's slot, to which the connection is returned.
    idle_conn: &'s mut Option<Conn>,
    input: Option<S>,
    writer: Option<HalfStream<WriteHalf<BoxDuplex>, Result<(), FrameError>>>,
    reader: Option<HalfStream<ReadHalf<BoxDuplex>, Result<RaftResponse, String>>>,
    /// Late responses to skip before the first expected one.
    late: usize,
    /// The last log id of each request without a response.
    waiting: VecDeque<Option<LogIdOf>>,
    /// The index after which the other master needs entries; `None` until a request has carried
    /// entries.
    matched: Option<u64>,
    /// As [`NetworkFactory::purging`].
    purging: Arc<AtomicU64>,
    /// As [`Conn::largest_request`].
    largest_request: usize,
    /// As [`Conn::stopwatch`].
    stopwatch: Option<Stopwatch>,
    response_timeout: Duration,
    /// Whether the stream has failed, so that the connection cannot be reused.
    closed: bool,
}

impl<S> AppendStream<'_, S> {
    fn is_full(&self) -> bool {
        self.late + self.waiting.len() >= PIPELINE
    }

    /// Time limit for writing a request, and for the next response. Either may wait for the largest
    /// outstanding request.
    fn io_timeout(&self) -> Duration {
        self.response_timeout + frame::transfer_time(self.largest_request)
    }
}

impl<S> AppendStream<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    /// Writes requests until the input, the stream or the pipeline has to wait.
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
                self.largest_request
            };
            self.largest_request = earlier.max(entries.iter().map(|entry| entry.len()).sum());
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
            if let Some(stopwatch) = &mut self.stopwatch {
                stopwatch.record_request();
            }

            let response_timeout = self.io_timeout();
            self.writer = Some(HalfStream::Busy(Box::pin(async move {
                let message = RaftRequest::Append(AppendRequest {
                    vote: request.vote,
                    prev: request.prev_log_id,
                    commit: request.leader_commit,
                    entries,
                });
                let result = timeout(response_timeout, frame::write(&mut writer, &message)).await;
                (
                    result.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into())),
                    writer,
                )
            })));
        }
    }

    /// Reads the next expected response, skipping late ones.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<RaftResponse, String>> {
        loop {
            if self.late == 0 && self.waiting.is_empty() {
                return Poll::Pending;
            }

            let mut reading = match self.reader.take() {
                Some(HalfStream::Busy(reading)) => reading,
                Some(HalfStream::Idle(mut reader)) => {
                    let response_timeout = self.io_timeout();
                    async move {
                        let result =
                            match timeout(response_timeout, read_response(&mut reader)).await {
                                Ok(result) => result.map_err(|e| e.to_string()),
                                Err(_) => Err("timed out waiting for a response".into()),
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
            if let (Ok(_), Some(stopwatch)) = (&result, &mut self.stopwatch) {
                stopwatch.record_response();
            }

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
    type Item = Rpc<AppendResult<TypeConfig>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.closed {
            return Poll::Ready(None);
        }
        if let Poll::Ready(Err(reason)) = this.poll_write(cx) {
            this.closed = true;
            return Poll::Ready(Some(Err(network_error(reason))));
        }

        // openraft purges nothing while a stream needs any of those entries, however long that
        // lasts. After an error it sends a snapshot.
        if this
            .matched
            .is_some_and(|matched| matched < this.purging.load(Ordering::Relaxed))
        {
            this.closed = true;
            return Poll::Ready(Some(Err(network_error(
                "the other master needs log entries that are being purged",
            ))));
        }

        let full = this.is_full();
        if let Poll::Ready(response) = this.poll_read(cx) {
            let sent = this.waiting.pop_front().flatten();
            let result = match response {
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
                Ok(RaftResponse::Append(Err(e))) => Ok(Err(e.into())),
                Ok(RaftResponse::Refused(reason)) => Err(unreachable(reason)),
                Ok(_) => Err(network_error("the response does not match the request")),
                Err(reason) => Err(network_error(reason)),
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
            *self.idle_conn = Some(Conn {
                reader,
                writer,
                late,
                largest_request: self.largest_request,
                stopwatch: self.stopwatch.take(),
            });
        }
    }
}
