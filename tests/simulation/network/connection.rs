//! A connection and its streams, which close and reset as those of Yamux do.

use std::{
    collections::{BTreeMap, VecDeque},
    io, mem,
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::{Buf, Bytes};
use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};

use super::{Network, network};

/// The bytes of a connection that may wait for the link before writes block.
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// The bytes of a stream that the other end may leave unread before writes block.
const WINDOW_BYTES: usize = 1 << 20;

pub(super) type Connection = [End; 2];

#[derive(Clone, Copy)]
pub(super) struct EndId {
    pub connection: u64,
    pub side: usize,
}

impl EndId {
    pub fn other(self) -> EndId {
        let side = 1 - self.side;
        EndId { side, ..self }
    }
}

/// The numbers name streams.
pub(super) enum Frame {
    Open(u64),
    Data(u64, Bytes),
    Finish(u64),
    Reset(u64),
    Close,
}

#[derive(Default)]
pub(super) struct End {
    pub host: usize,
    pub outbox: VecDeque<Frame>,
    pub outbox_bytes: usize,
    pub waits_for_room: bool,
    /// When the last packet was sent, how long it took on the slower link, and when it arrives.
    pub last_sent: Duration,
    pub last_packet_time: Duration,
    pub last_arrival: Duration,
    /// Why the connection has ended here.
    error: Option<io::ErrorKind>,
    is_dropped: bool,
    /// The streams that the other end has opened, until libp2p takes them.
    opened: VecDeque<u64>,
    streams: BTreeMap<u64, StreamState>,
    muxer: Option<Waker>,
    blocked_writers: Vec<Waker>,
}

#[derive(Default)]
struct StreamState {
    received: VecDeque<Bytes>,
    /// The bytes written here that the other end has not read.
    unread_bytes: usize,
    has_finished: bool,
    other_has_finished: bool,
    is_reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl StreamState {
    fn wake_both(&mut self) {
        wake(&mut self.reader);
        wake(&mut self.writer);
    }
}

impl End {
    /// Takes frames with up to `limit` bytes of data from the outbox, and counts those bytes.
    pub fn take_packet(&mut self, limit: usize) -> (Vec<Frame>, usize) {
        let mut frames = Vec::new();
        let mut bytes = 0;
        while bytes < limit
            && let Some(mut frame) = self.outbox.pop_front()
        {
            if let Frame::Data(stream, data) = &mut frame {
                if bytes + data.len() > limit {
                    let rest = data.split_off(limit - bytes);
                    self.outbox.push_front(Frame::Data(*stream, rest));
                }
                bytes += data.len();
            }
            frames.push(frame);
        }

        self.outbox_bytes -= bytes;
        if self.outbox_bytes < SEND_BUFFER_BYTES / 2 {
            self.blocked_writers.drain(..).for_each(Waker::wake);
        }
        (frames, bytes)
    }

    fn receive(&mut self, frame: Frame) {
        let stream = match frame {
            Frame::Close => return self.fail(io::ErrorKind::ConnectionReset),
            Frame::Open(stream) => {
                self.streams.insert(stream, StreamState::default());
                self.opened.push_back(stream);
                return wake(&mut self.muxer);
            }
            Frame::Data(stream, _) | Frame::Finish(stream) | Frame::Reset(stream) => stream,
        };
        let Some(state) = self.streams.get_mut(&stream) else {
            return;
        };

        match frame {
            Frame::Data(_, data) => state.received.push_back(data),
            Frame::Finish(_) => state.other_has_finished = true,
            _ => {
                state.is_reset = true;
                wake(&mut state.writer);
            }
        }
        wake(&mut state.reader);
    }

    fn fail(&mut self, error: io::ErrorKind) {
        self.error.get_or_insert(error);
        self.outbox.clear();
        self.outbox_bytes = 0;

        wake(&mut self.muxer);
        self.blocked_writers.drain(..).for_each(Waker::wake);
        self.streams.values_mut().for_each(StreamState::wake_both);
    }
}

impl Network {
    /// Makes a connection, and returns its ends at `from` and `to`.
    pub(super) fn connect(&mut self, from: usize, to: usize) -> [Muxer; 2] {
        let connection = self.next_id();
        let ends = [from, to].map(|host| End {
            host,
            ..End::default()
        });
        self.connections.insert(connection, ends);
        [0, 1].map(|side| Muxer(EndId { connection, side }))
    }

    pub(super) fn end(&mut self, id: EndId) -> Option<&mut End> {
        Some(&mut self.connections.get_mut(&id.connection)?[id.side])
    }

    /// The end, unless the connection has ended there.
    fn open_end(&mut self, id: EndId) -> io::Result<&mut End> {
        let end = self.end(id).ok_or(io::ErrorKind::ConnectionAborted)?;
        match end.error {
            Some(error) => Err(error.into()),
            None => Ok(end),
        }
    }

    fn stream(&mut self, id: EndId, stream: u64) -> Option<&mut StreamState> {
        self.end(id)?.streams.get_mut(&stream)
    }

    fn queue(&mut self, id: EndId, frame: Frame) {
        let Ok(end) = self.open_end(id) else {
            return;
        };

        if let Frame::Data(_, data) = &frame {
            end.outbox_bytes += data.len();
        }
        end.outbox.push_back(frame);
        self.send(id);
    }

    pub(super) fn receive(&mut self, id: EndId, frames: Vec<Frame>) {
        if let Ok(end) = self.open_end(id) {
            frames.into_iter().for_each(|frame| end.receive(frame));
        }
    }

    /// Ends a connection at both ends at once.
    pub(super) fn fail(&mut self, connection: u64, error: io::ErrorKind) {
        for end in self.connections.get_mut(&connection).into_iter().flatten() {
            end.fail(error);
        }
    }

    /// Ends a connection here, and tells the other end after what was written before.
    pub(super) fn abort(&mut self, id: EndId) {
        self.queue(id, Frame::Close);
        let Some(end) = self.end(id) else {
            return;
        };

        let unsent = mem::take(&mut end.outbox);
        let unsent_bytes = end.outbox_bytes;
        end.fail(io::ErrorKind::ConnectionAborted);
        end.outbox = unsent;
        end.outbox_bytes = unsent_bytes;
        end.is_dropped = true;

        if self.end(id.other()).is_some_and(|other| other.is_dropped) {
            self.connections.remove(&id.connection);
        }
    }
}

/// One end of a connection.
pub(super) struct Muxer(EndId);

impl StreamMuxer for Muxer {
    type Substream = Stream;
    type Error = io::Error;

    fn poll_inbound(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        let mut network = network();
        let end = network.open_end(self.0)?;
        let Some(id) = end.opened.pop_front() else {
            end.muxer = Some(context.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(Ok(Stream { end: self.0, id }))
    }

    fn poll_outbound(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<Stream>> {
        let mut network = network();
        let id = network.next_id();
        let end = network.open_end(self.0)?;
        end.streams.insert(id, StreamState::default());
        network.queue(self.0, Frame::Open(id));
        Poll::Ready(Ok(Stream { end: self.0, id }))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        network().abort(self.0);
        Poll::Ready(Ok(()))
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        network().open_end(self.0)?.muxer = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Muxer {
    fn drop(&mut self) {
        network().abort(self.0);
    }
}

pub(super) struct Stream {
    end: EndId,
    id: u64,
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut network = network();
        let end = network
            .end(self.end)
            .ok_or(io::ErrorKind::ConnectionAborted)?;
        let state = end.streams.get_mut(&self.id).unwrap();

        let Some(data) = state.received.front_mut() else {
            if state.other_has_finished {
                return Poll::Ready(Ok(0));
            }
            if state.is_reset || end.error.is_some() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        };

        let count = data.len().min(buffer.len());
        buffer[..count].copy_from_slice(&data[..count]);
        data.advance(count);
        if data.is_empty() {
            state.received.pop_front();
        }

        if let Some(other) = network.stream(self.end.other(), self.id) {
            other.unread_bytes -= count;
            wake(&mut other.writer);
        }
        Poll::Ready(Ok(count))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut network = network();
        let end = network.open_end(self.end)?;
        let state = end.streams.get_mut(&self.id).unwrap();
        if state.is_reset || state.has_finished {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }

        if state.unread_bytes >= WINDOW_BYTES {
            state.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        if end.outbox_bytes >= SEND_BUFFER_BYTES {
            end.blocked_writers.push(context.waker().clone());
            return Poll::Pending;
        }

        let count = data.len().min(SEND_BUFFER_BYTES);
        state.unread_bytes += count;
        let data = Bytes::copy_from_slice(&data[..count]);
        network.queue(self.end, Frame::Data(self.id, data));
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut network = network();
        if let Some(state) = network.stream(self.end, self.id)
            && !mem::replace(&mut state.has_finished, true)
        {
            network.queue(self.end, Frame::Finish(self.id));
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let mut network = network();
        let end = network.end(self.end);
        let Some(state) = end.and_then(|end| end.streams.remove(&self.id)) else {
            return;
        };

        if !state.other_has_finished {
            network.queue(self.end, Frame::Reset(self.id));
        } else if !state.has_finished {
            network.queue(self.end, Frame::Finish(self.id));
        }

        // A waker may own the last reference to a task, which may own streams.
        drop(network);
        drop(state);
    }
}
