//! Limits inbound streams and the memory of inbound messages. A peer's share shrinks as they fill
//! up, so that a few greedy or silent peers leave enough for the others. Start at
//! [`InboundLimits::enter`].

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use ipfs_kit_base::PeerId;

/// Inbound streams; further ones are closed. The minimum is what a Go node needs, which opens a
/// stream for every reply.
const STREAMS: Limit = Limit {
    total: 4096,
    per_peer: 16,
};
/// Bytes of messages being read, hashed and stored; further messages wait.
const BYTES: Limit = Limit {
    total: 128 * 1024 * 1024,
    per_peer: 128 * 1024,
};
/// Messages that may exceed the memory limit, one per peer. Without them, partly read messages that
/// each need more memory could deadlock.
const MAX_OVER_LIMIT: usize = 8;

struct Limit {
    /// The limit for all peers together. Their guaranteed shares may exceed it.
    total: usize,
    /// The share guaranteed to every peer.
    per_peer: usize,
}

impl Limit {
    /// Whether a peer may use `more`. Its share is an eighth of what is free.
    fn admits(&self, peer_used: usize, more: usize, total_used: usize) -> bool {
        peer_used + more <= (self.total.saturating_sub(total_used) / 8).max(self.per_peer)
    }
}

/// The streams and memory in use, by peer.
pub(super) struct InboundLimits {
    held: Mutex<Usage>,
    /// Notified when memory is released.
    freed: Notify,
    over_limit: Arc<Semaphore>,
    /// The number of messages that wait for memory.
    waiting: AtomicUsize,
}

impl Default for InboundLimits {
    fn default() -> Self {
        InboundLimits {
            held: Mutex::default(),
            freed: Notify::new(),
            over_limit: Arc::new(Semaphore::new(MAX_OVER_LIMIT)),
            waiting: AtomicUsize::new(0),
        }
    }
}

#[derive(Default)]
struct Usage {
    peers: HashMap<PeerId, PeerUsage>,
    streams: usize,
    bytes: usize,
}

#[derive(Default)]
struct PeerUsage {
    streams: usize,
    bytes: usize,
    queue_lock: Arc<AsyncMutex<()>>,
}

impl InboundLimits {
    fn held(&self) -> MutexGuard<'_, Usage> {
        self.held.lock()
    }

    /// A permit for one more stream of `peer`, if its share allows it.
    pub(super) fn enter(self: &Arc<Self>, peer: PeerId) -> Option<StreamPermit> {
        let mut held = self.held();
        let peer_used = held.peers.get(&peer).map_or(0, |usage| usage.streams);
        if !STREAMS.admits(peer_used, 1, held.streams) {
            return None;
        }

        held.streams += 1;
        let usage = held.peers.entry(peer).or_default();
        usage.streams += 1;
        Some(StreamPermit {
            limits: self.clone(),
            peer,
            queue_lock: usage.queue_lock.clone(),
        })
    }

    /// Reserves memory if the peer's share allows it, or if `force` is set.
    fn try_reserve(&self, peer: PeerId, bytes: usize, force: bool) -> bool {
        let mut held = self.held();
        let peer_used = held.peers.get(&peer).map_or(0, |usage| usage.bytes);
        let admitted = force || BYTES.admits(peer_used, bytes, held.bytes);
        if admitted {
            held.bytes += bytes;
            held.peers.entry(peer).or_default().bytes += bytes;
        }
        admitted
    }

    fn release(&self, peer: &PeerId, streams: usize, bytes: usize) {
        let mut held = self.held();
        held.streams -= streams;
        held.bytes -= bytes;

        if let Some(usage) = held.peers.get_mut(peer) {
            usage.streams -= streams;
            usage.bytes -= bytes;
            if usage.streams == 0 && usage.bytes == 0 {
                held.peers.remove(peer);
            }
        }
    }
}

/// Permits one inbound stream until it is dropped.
pub(super) struct StreamPermit {
    limits: Arc<InboundLimits>,
    pub(super) peer: PeerId,
    queue_lock: Arc<AsyncMutex<()>>,
}

impl StreamPermit {
    /// An empty reservation for one message.
    pub(super) fn reservation(&self) -> MemoryReservation {
        MemoryReservation {
            limits: self.limits.clone(),
            peer: self.peer,
            bytes: 0,
            queue_lock: self.queue_lock.clone(),
            over_limit: None,
        }
    }

    /// Whether messages wait for memory.
    pub(super) fn is_contended(&self) -> bool {
        self.limits.waiting.load(Relaxed) > 0
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.limits.release(&self.peer, 1, 0);
    }
}

/// The memory reserved for one message; released when dropped.
pub(super) struct MemoryReservation {
    limits: Arc<InboundLimits>,
    peer: PeerId,
    bytes: usize,
    queue_lock: Arc<AsyncMutex<()>>,
    /// Set when the message may exceed the limit (see [`MAX_OVER_LIMIT`]).
    over_limit: Option<(OwnedMutexGuard<()>, OwnedSemaphorePermit)>,
}

impl MemoryReservation {
    /// Waits until `bytes` more can be reserved. Memory is reserved as the message arrives, so that
    /// a declared length without data takes none.
    pub(super) async fn grow(&mut self, bytes: usize) {
        if bytes == 0 || self.try_reserve(bytes) {
            return;
        }

        let _waiting = Waiting::begin(&self.limits);
        // Only one message per peer waits for released memory at a time.
        let queue_lock = self.queue_lock.clone().lock_owned().await;
        let limits = self.limits.clone();

        loop {
            let freed = limits.freed.notified();
            if self.try_reserve(bytes) {
                return;
            }
            tokio::select! {
                () = freed => {}
                Ok(permit) = limits.over_limit.clone().acquire_owned() => {
                    self.over_limit = Some((queue_lock, permit));
                    self.try_reserve(bytes);
                    return;
                }
            }
        }
    }

    fn try_reserve(&mut self, bytes: usize) -> bool {
        let reserved = self
            .limits
            .try_reserve(self.peer, bytes, self.over_limit.is_some());
        if reserved {
            self.bytes += bytes;
        }
        reserved
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.limits.release(&self.peer, 0, self.bytes);
        self.limits.freed.notify_waiters();
    }
}

/// Counts a message as waiting until it is dropped.
struct Waiting(Arc<InboundLimits>);

impl Waiting {
    fn begin(limits: &Arc<InboundLimits>) -> Waiting {
        limits.waiting.fetch_add(1, Relaxed);
        Waiting(limits.clone())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// A message with `bytes` received, if the limit allows them.
    fn message(permit: &StreamPermit, bytes: usize) -> Option<MemoryReservation> {
        let mut reservation = permit.reservation();
        // Otherwise tokio's task budget makes a long test wait.
        tokio::task::unconstrained(reservation.grow(bytes))
            .now_or_never()
            .map(|()| reservation)
    }

    #[tokio::test]
    async fn greedy_peers_leave_streams_and_memory_for_a_new_peer() {
        for greedy in [1, 8, 60, 1000] {
            let limits = Arc::new(InboundLimits::default());
            // All permits to exceed the limit are in use.
            let over_limit = limits
                .over_limit
                .clone()
                .acquire_many_owned(MAX_OVER_LIMIT as u32)
                .await
                .unwrap();

            let mut permits = Vec::new();
            let mut reservations = Vec::new();
            for _ in 0..greedy {
                let peer = PeerId::random();
                permits.extend(std::iter::from_fn(|| limits.enter(peer)));
                let permit = permits.last().unwrap();
                for bytes in [4 << 20, 256 * 1024] {
                    reservations.extend(std::iter::from_fn(|| message(permit, bytes)));
                }
            }

            let new_peer = PeerId::random();
            let streams: Vec<StreamPermit> =
                std::iter::from_fn(|| limits.enter(new_peer)).collect();
            assert!(
                streams.len() >= if greedy <= 8 { 128 } else { STREAMS.per_peer },
                "{} streams",
                streams.len()
            );
            let bytes = if greedy <= 8 { 4 << 20 } else { BYTES.per_peer };
            assert!(
                message(&streams[0], bytes).is_some(),
                "no memory beside {greedy}"
            );

            drop(over_limit);
            assert!(
                message(&streams[0], 4 << 20).is_some(),
                "it cannot be finished beside {greedy}"
            );

            drop((permits, reservations, streams));
            let held = limits.held();
            assert_eq!((held.peers.len(), held.streams, held.bytes), (0, 0, 0));
        }
    }

    #[test]
    fn declared_bytes_reserve_no_memory_before_they_arrive() {
        let limits = Arc::new(InboundLimits::default());
        let mut announced = Vec::new();
        for _ in 0..60 {
            let permit = limits.enter(PeerId::random()).unwrap();
            // Only the first piece of each has arrived.
            announced.extend(
                std::iter::repeat_with(|| message(&permit, BYTES.per_peer / 4).unwrap()).take(4),
            );
        }

        let honest = limits.enter(PeerId::random()).unwrap();
        let whole = message(&honest, 8 << 20).expect("the largest message fits");
        assert!(
            whole.over_limit.is_none() && announced.iter().all(|part| part.over_limit.is_none())
        );
    }

    #[tokio::test]
    async fn partly_received_messages_do_not_deadlock() {
        let limits = Arc::new(InboundLimits::default());
        let permit = limits.enter(PeerId::random()).unwrap();
        let mut parts: Vec<MemoryReservation> = Vec::new();
        while parts.last().is_none_or(|last| last.over_limit.is_none()) {
            parts.push(message(&permit, 4 << 20).expect("one of them may be finished"));
        }

        // One message of the peer may exceed the limit, the next one waits for it.
        let mut next = permit.reservation();
        let mut waiting = Box::pin(next.grow(4 << 20));
        assert!(futures::poll!(&mut waiting).is_pending() && permit.is_contended());

        parts.last_mut().unwrap().grow(64 << 20).await;
        drop(parts.pop());
        waiting.await;
        assert!(!permit.is_contended());
    }
}
