//! Sans-IO: the client's state of one peer: pending requests, latency and rate, and the wantlist
//! entries to write.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant},
};

use ipfs_kit_base::Cid;

use super::{
    ClientLimits, arrivals, arrivals::Arrivals, first_blocks::CHUNK_BYTES, readers::ReaderRecord,
    samples::Samples,
};
use crate::exchange::message::{WantKind, WantlistEntry};

/// Number of recent requests that are remembered, to tell late blocks from unrequested ones.
const MAX_REMEMBERED: usize = 16_384;
/// Maximum number of pending requests to a peer after a timeout, until it delivers a block.
const PROBE_REQUESTS: usize = 4;
/// The rate is measured over at least this long.
const RATE_SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// A peer's queue of requests is limited to what it delivers in this time, in seconds, but is at
/// least two blocks.
const MAX_QUEUE_SECONDS: f64 = 10.0;
/// Blocks that may arrive before one requested earlier: Go nodes send eight at a time.
const MAX_REORDERED_BLOCKS: u64 = 8;
/// The round-trip time assumed before the first measurement.
const DEFAULT_RTT: Duration = Duration::from_millis(100);
/// The shortest time for which [`PeerState::link_bytes`] lasts, as both ends pause to store blocks.
const MIN_LINK_TIME: Duration = Duration::from_millis(100);
/// The rate assumed before the first measurement, in bytes per second.
const DEFAULT_RATE: f64 = 8e6;
/// The lowest rate used in estimates, in bytes per second.
const MIN_RATE: f64 = 1e3;

/// A pending request for a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockRequest {
    pub(super) at: Instant,
    /// The bytes that the request takes in the peer's window.
    pub(super) bytes: usize,
    /// No other request and no earlier want for this block was pending: its response time is the
    /// peer's latency.
    pub(super) idle: bool,
    /// The peer had sent HAVE.
    pub(super) promised: bool,
    /// The entry was already on the peer's wantlist and was not written again.
    pub(super) already_listed: bool,
    /// The request's sequence number at this peer.
    seq: u64,
    /// The response counts as lost once the peer's `answered_bytes` exceeds this value.
    lost_after_bytes: u64,
}

/// How late a peer is with its pending requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lateness {
    InTime,
    /// Silent for 1.5 times the 95th percentile of its response times: the oldest requests are
    /// hedged.
    Late,
    /// Silent for twice as long as `Late`: all requests are hedged, and new ones avoid the peer.
    Stalled,
    /// The timeout has expired.
    TimedOut,
}

/// The client's state of one peer or HTTP source.
#[derive(Debug)]
pub(super) struct PeerState {
    pub(super) connected: bool,
    /// The peer does not support Bitswap. Cleared when it reconnects.
    pub(super) unsupported: bool,
    /// The peer's reputation, in [0, 1].
    pub(super) score: f64,
    /// False while the peer is banned.
    pub(super) usable: bool,
    pub(super) as_reader: ReaderRecord,

    pub(super) requests: HashMap<Cid, BlockRequest>,
    /// The pending requests, oldest first. Entries that are not in `requests` are stale.
    order: VecDeque<(Cid, Instant)>,
    /// The expected bytes of all pending requests.
    pub(super) inflight: usize,
    /// The limit of `inflight`: twice the bandwidth-delay product, within bounds.
    pub(super) window: usize,
    /// The expected size of a session's first block.
    pub(super) first_block_bytes: usize,

    pub(super) lateness: Lateness,
    /// The peer was already charged for its current silence.
    pub(super) charged: bool,
    /// Timeouts in a row.
    pub(super) timeouts: u32,
    /// When the peer last answered a block request.
    pub(super) last_progress: Option<Instant>,
    /// When the last bytes of a message were received; its blocks may still be unsaved.
    last_heard: Option<Instant>,
    /// Messages with blocks that are being received.
    pub(super) arrivals: Arrivals,
    /// The length of a message over the limit. Which block it contained is unknown, so the peer
    /// gets one request at a time.
    pub(super) oversized_message: Option<u64>,
    /// When requests behind a long queue were last hedged.
    queue_hedged: Option<Instant>,

    /// The sequence number of the latest request.
    latest_request: u64,
    /// The highest sequence number among the answered requests.
    latest_answered: u64,
    /// The expected bytes of all answered requests.
    answered_bytes: u64,
    /// Response times of requests that were sent while the peer was idle.
    latency: Samples,
    /// Times between consecutive responses.
    gap: Samples,
    /// Response times of all requests, including their time in the peer's queue.
    age: Samples,
    late_after: Duration,
    rtt: Option<Duration>,
    /// Moving average of the delivery rate, in bytes per second.
    pub(super) rate: Option<f64>,
    /// The start of the current rate sample, which has counted `rate_bytes` so far.
    rate_from: Option<Instant>,
    rate_bytes: u64,

    /// The peer's wantlist, as written to the stream.
    remote: HashMap<Cid, WantKind>,
    /// Wantlist entries that are not written yet.
    outbox: HashMap<Cid, WantlistEntry>,
    outbox_order: VecDeque<Cid>,
    /// The next message must carry the full wantlist.
    pub(super) resend: bool,
    /// The writer was woken and has not emptied the outbox yet.
    pub(super) woken: bool,

    /// For the fingerprint of each requested CID: the number of unmatched requests, and the value
    /// of `seq` at the latest.
    remembered: HashMap<u64, (u8, u32)>,
    seq: u32,
    remembered_order: VecDeque<u64>,
    hasher: RandomState,
}

impl PeerState {
    pub(super) fn new(limits: &ClientLimits) -> Self {
        PeerState {
            connected: false,
            unsupported: false,
            score: 0.5,
            usable: true,
            as_reader: ReaderRecord::default(),
            requests: HashMap::new(),
            order: VecDeque::new(),
            inflight: 0,
            window: limits.window_floor,
            first_block_bytes: CHUNK_BYTES,
            lateness: Lateness::InTime,
            charged: false,
            timeouts: 0,
            last_progress: None,
            last_heard: None,
            arrivals: Arrivals::default(),
            oversized_message: None,
            queue_hedged: None,
            latest_request: 0,
            latest_answered: 0,
            answered_bytes: 0,
            latency: Samples::default(),
            gap: Samples::default(),
            age: Samples::default(),
            late_after: limits.late_unknown,
            rtt: None,
            rate: None,
            rate_from: None,
            rate_bytes: 0,
            remote: HashMap::new(),
            outbox: HashMap::new(),
            outbox_order: VecDeque::new(),
            resend: true,
            woken: false,
            remembered: HashMap::new(),
            seq: 0,
            remembered_order: VecDeque::new(),
            hasher: RandomState::new(),
        }
    }

    /// Whether requests can be sent to the peer.
    pub(super) fn reachable(&self) -> bool {
        self.connected && !self.unsupported && self.usable
    }

    /// Whether a request for `bytes` fits into the peer's window. While sessions compete, the size
    /// is ignored, because small blocks would otherwise fill the window before a large one fits.
    pub(super) fn has_capacity(
        &self,
        bytes: usize,
        contended: bool,
        limits: &ClientLimits,
    ) -> bool {
        if self.requests.is_empty() {
            return true;
        }

        let max_requests = if self.oversized_message.is_some() {
            1
        } else if self.timeouts == 0 {
            limits.asks_per_peer
        } else {
            PROBE_REQUESTS
        };
        let max_queued_bytes = self
            .estimated_rate()
            .map_or(usize::MAX, |rate| (rate * MAX_QUEUE_SECONDS) as usize);

        let fits = if contended {
            self.requests.len() < 2 || self.inflight < self.window.min(max_queued_bytes)
        } else {
            self.inflight + bytes <= self.window.min(max_queued_bytes.max(2 * bytes))
        };
        fits && self.requests.len() < max_requests
    }

    /// Whether the peer has neither answered a block request nor begun to send a block.
    pub(super) fn is_unproven(&self) -> bool {
        self.last_progress.is_none() && self.arrivals.is_empty()
    }

    /// The peer's rate in bytes per second, measured on complete blocks or else on partial
    /// messages.
    pub(super) fn estimated_rate(&self) -> Option<f64> {
        self.rate.or_else(|| self.arrivals.rate())
    }

    /// The pending bytes that keep the link busy: the window without its floor.
    pub(super) fn link_bytes(&self) -> usize {
        let time = (2 * self.rtt.unwrap_or_default()).max(MIN_LINK_TIME);
        (self.rate.unwrap_or(0.0) * time.as_secs_f64()) as usize
    }

    /// When to hedge the requests behind a long queue.
    pub(super) fn hedge_queue_at(&mut self) -> Option<Instant> {
        let rate = self.estimated_rate()?;
        let is_long = self.requests.len() > 1 && self.inflight as f64 > rate * MAX_QUEUE_SECONDS;
        let (_, oldest) = self.oldest()?;
        if !is_long {
            return None;
        }

        let since = self
            .queue_hedged
            .map_or(oldest.at, |queue_hedged| queue_hedged.max(oldest.at));
        Some(since + Duration::from_secs_f64(MAX_QUEUE_SECONDS))
    }

    /// Returns the blocks that would take longer than [`MAX_QUEUE_SECONDS`], newest request first,
    /// each with its expected seconds. Blocks that are being received are left out.
    pub(super) fn long_queue(&mut self, now: Instant) -> Vec<(Cid, f64)> {
        self.queue_hedged = Some(now);
        let Some(rate) = self.estimated_rate() else {
            return Vec::new();
        };

        let mut ahead = 0;
        let arriving_bytes = self.arrivals.length();
        let mut delayed = Vec::new();
        for cid in self.oldest_requests(usize::MAX) {
            let bytes = self.requests.get(&cid).map_or(0, |request| request.bytes);
            let is_arriving = ahead == 0 || ahead + bytes / 2 < arriving_bytes;
            ahead += bytes;
            let seconds = ahead as f64 / rate.max(1.0);
            if !is_arriving && seconds > MAX_QUEUE_SECONDS {
                delayed.push((cid, seconds));
            }
        }

        delayed.reverse();
        delayed
    }

    /// Estimated seconds until `bytes` more arrive, increased for peers with a low score.
    pub(super) fn eta(&self, bytes: usize) -> f64 {
        let latency = self.rtt.unwrap_or(DEFAULT_RTT).as_secs_f64();
        let rate = self.rate.unwrap_or(DEFAULT_RATE).max(MIN_RATE);
        (latency + (self.inflight + bytes) as f64 / rate) / self.score.max(0.01).powi(2)
    }

    pub(super) fn add_request(
        &mut self,
        cid: Cid,
        bytes: usize,
        promised: bool,
        already_listed: bool,
        now: Instant,
    ) {
        let wanted_before = already_listed || !promised && self.remote.contains_key(&cid);
        let idle = self.requests.is_empty() && !wanted_before;

        self.latest_request += 1;
        let lost_after_bytes =
            self.answered_bytes + self.inflight as u64 + MAX_REORDERED_BLOCKS * bytes as u64;
        let request = BlockRequest {
            at: now,
            bytes,
            idle,
            promised,
            already_listed,
            seq: self.latest_request,
            lost_after_bytes,
        };

        if let Some(old) = self.requests.insert(cid, request) {
            self.inflight -= old.bytes;
        }
        self.inflight += bytes;
        self.order.push_back((cid, now));

        // Drop stale entries once they far outnumber the live ones.
        if self.order.len() > 4 * self.requests.len() + 64 {
            let requests = &self.requests;
            self.order
                .retain(|(cid, at)| requests.get(cid).is_some_and(|request| request.at == *at));
        }
    }

    pub(super) fn remove_request(&mut self, cid: &Cid) -> Option<BlockRequest> {
        let request = self.requests.remove(cid)?;
        self.inflight -= request.bytes;
        Some(request)
    }

    /// The oldest pending request.
    pub(super) fn oldest(&mut self) -> Option<(Cid, BlockRequest)> {
        while let Some((cid, at)) = self.order.front() {
            match self.requests.get(cid) {
                Some(request) if request.at == *at => return Some((*cid, *request)),
                _ => {
                    self.order.pop_front();
                }
            }
        }
        None
    }

    /// The blocks of the `n` oldest pending requests.
    pub(super) fn oldest_requests(&self, n: usize) -> Vec<Cid> {
        let live = self.order.iter().filter(|(cid, at)| {
            self.requests
                .get(cid)
                .is_some_and(|request| request.at == *at)
        });
        live.take(n).map(|(cid, _)| *cid).collect()
    }

    /// The start of the peer's current silence: its oldest pending request or its last answer,
    /// whichever is later.
    pub(super) fn pending_since(&mut self) -> Option<Instant> {
        let (_, request) = self.oldest()?;
        Some(self.last_progress.map_or(request.at, |p| p.max(request.at)))
    }

    /// How long the peer must be silent to reach `step`.
    pub(super) fn late_after(&self, step: Lateness, limits: &ClientLimits) -> Duration {
        match step {
            Lateness::InTime => Duration::ZERO,
            Lateness::Late => self.late_after,
            Lateness::Stalled => self.late_after * 2,
            Lateness::TimedOut => {
                let first =
                    (self.late_after * 4).clamp(limits.timeout_floor, limits.timeout_ceiling);
                first
                    .saturating_mul(1 << self.timeouts.min(8))
                    .min(limits.timeout_ceiling * 2)
            }
        }
    }

    /// Since when silence counts towards a step of lateness. Steady progress of a block postpones
    /// every step; other bytes show only that the peer is alive and postpone the timeout. Both are
    /// bounded.
    pub(super) fn silent_since(
        &self,
        step: Lateness,
        pending: Instant,
        limits: &ClientLimits,
    ) -> Instant {
        if let Some(from) = self.arrivals.silent_from() {
            return from.clamp(pending, pending + arrivals::BLOCK_TIMEOUT);
        }

        match self.last_heard {
            Some(heard) if step == Lateness::TimedOut => {
                heard.clamp(pending, pending + limits.timeout_ceiling * 4)
            }
            _ => pending,
        }
    }

    /// When the oldest request counts as skipped: later ones were answered, and either so many that
    /// its response is lost, or no message is being received.
    pub(super) fn too_old_at(&mut self, limits: &ClientLimits) -> Option<Instant> {
        let (_, request) = self.oldest()?;
        if self.latest_answered <= request.seq {
            return None;
        }

        if self.answered_bytes > request.lost_after_bytes {
            Some(request.at + limits.age_floor)
        } else if self.arrivals.is_empty() {
            Some(request.at + self.max_age(limits))
        } else {
            None
        }
    }

    /// Reports received bytes of a message.
    pub(super) fn heard(&mut self, at: Instant) {
        self.last_heard = Some(self.last_heard.map_or(at, |heard| heard.max(at)));
    }

    /// Whether the peer's wantlist has a want-block for this CID, written or queued.
    pub(super) fn lists_block(&self, cid: &Cid) -> bool {
        match self.outbox.get(cid) {
            Some(entry) => !entry.cancel && entry.kind == WantKind::Block,
            None => !self.resend && self.remote.get(cid) == Some(&WantKind::Block),
        }
    }

    /// The timeout of a single request while others are answered.
    fn max_age(&self, limits: &ClientLimits) -> Duration {
        let usual = self.age.p95().map_or(limits.age_floor, |p95| p95 * 6);
        usual.clamp(
            limits.age_floor,
            arrivals::BLOCK_TIMEOUT.max(limits.age_floor),
        )
    }

    /// Records that the peer answered `requests` with `bytes` of blocks at `at`. Returns the time
    /// that it took, for its reputation.
    pub(super) fn progress(
        &mut self,
        requests: &[BlockRequest],
        bytes: u64,
        at: Instant,
        limits: &ClientLimits,
    ) -> Duration {
        let mut service_time = Duration::ZERO;
        self.latest_answered = requests
            .iter()
            .map(|request| request.seq)
            .fold(self.latest_answered, u64::max);
        self.answered_bytes += requests
            .iter()
            .map(|request| request.bytes as u64)
            .sum::<u64>();

        if let Some(oldest) = requests.iter().map(|request| request.at).min() {
            let since = self.last_progress.map_or(oldest, |p| p.max(oldest));
            service_time = at.saturating_duration_since(since);
            self.gap.push(service_time);

            for request in requests {
                let age = at.saturating_duration_since(request.at);
                if request.idle {
                    self.latency.push(age);
                    // The estimate falls at once, but rises slowly.
                    self.rtt = Some(match self.rtt {
                        Some(rtt) if age >= rtt => (rtt * 7 + age) / 8,
                        _ => age,
                    });
                }
                self.age.push(age);
            }

            let p95 = self
                .latency
                .p95()
                .max(self.gap.p95())
                .unwrap_or(limits.late_unknown);
            self.late_after = p95
                .mul_f64(1.5)
                .clamp(limits.late_floor, limits.late_ceiling);
            self.measure_rate(since, bytes, at, limits);
        }

        self.last_progress = Some(self.last_progress.map_or(at, |p| p.max(at)));
        self.lateness = Lateness::InTime;
        self.timeouts = 0;
        self.charged = false;
        service_time
    }

    /// Adds a delivery to the current rate sample. A complete sample updates the rate and the
    /// window.
    fn measure_rate(&mut self, since: Instant, bytes: u64, at: Instant, limits: &ClientLimits) {
        // Idle time does not count.
        let from = match self.rate_from {
            Some(from) if self.last_progress.is_some_and(|p| since <= p) => from,
            _ => {
                self.rate_bytes = 0;
                since
            }
        };
        self.rate_from = Some(from);
        self.rate_bytes += bytes;

        let span = at.saturating_duration_since(from);
        if span < RATE_SAMPLE_INTERVAL {
            return;
        }

        let sample = self.rate_bytes as f64 / span.as_secs_f64();
        self.rate = Some(self.rate.map_or(sample, |r| r + 0.5 * (sample - r)));
        self.rate_from = Some(at);
        self.rate_bytes = 0;

        let delay = self.rtt.unwrap_or(limits.late_floor).as_secs_f64();
        let window = 2.0 * self.rate.unwrap_or(0.0) * delay;
        self.window = (window as usize).clamp(limits.window_floor, limits.window_ceiling);
    }

    fn fingerprint(&self, cid: &Cid) -> u64 {
        self.hasher.hash_one(cid.hash())
    }

    /// Records a request for [`PeerState::match_request`], and forgets the oldest beyond the limit.
    fn remember(&mut self, cid: &Cid) {
        let fingerprint = self.fingerprint(cid);
        self.seq = self.seq.wrapping_add(1);
        let (count, last) = self.remembered.entry(fingerprint).or_default();
        *count = count.saturating_add(1);
        *last = self.seq;
        self.remembered_order.push_back(fingerprint);

        if self.remembered_order.len() > MAX_REMEMBERED
            && let Some(old) = self.remembered_order.pop_front()
            && self
                .remembered
                .get(&old)
                .is_some_and(|(_, last)| self.seq.wrapping_sub(*last) == MAX_REMEMBERED as u32)
        {
            self.remembered.remove(&old);
        }
    }

    /// Uses up one remembered request for a received block. Returns false if there is none.
    pub(super) fn match_request(&mut self, cid: &Cid) -> bool {
        let fingerprint = self.fingerprint(cid);
        let Some((count, _)) = self.remembered.get_mut(&fingerprint) else {
            return false;
        };

        *count -= 1;
        if *count == 0 {
            self.remembered.remove(&fingerprint);
        }
        true
    }

    /// Whether any requested block has not been received.
    pub(super) fn owes_anything(&self) -> bool {
        !self.remembered.is_empty()
    }

    /// Queues a wantlist entry. Returns true if the peer's writer must be woken.
    pub(super) fn queue_entry(&mut self, entry: WantlistEntry) -> bool {
        self.remember(&entry.cid);
        if self.outbox.insert(entry.cid, entry).is_none() {
            self.outbox_order.push_back(entry.cid);
        }
        !std::mem::replace(&mut self.woken, true)
    }

    /// Cancels a want. Returns true if the peer's writer must be woken.
    pub(super) fn cancel(&mut self, cid: &Cid) -> bool {
        if !self.remote.contains_key(cid) {
            // The want was never written. `drain` skips its stale entry in `outbox_order`.
            self.outbox.remove(cid);
            return false;
        }

        let entry = WantlistEntry {
            cid: *cid,
            priority: 0,
            kind: WantKind::Block,
            cancel: true,
            send_dont_have: false,
        };
        if self.outbox.insert(*cid, entry).is_none() {
            self.outbox_order.push_back(*cid);
        }
        !std::mem::replace(&mut self.woken, true)
    }

    /// Records that the peer sent the block, which removes the want from its wantlist.
    pub(super) fn served(&mut self, cid: &Cid) {
        self.remote.remove(cid);
        self.outbox.remove(cid);
    }

    /// Moves the written wants back to the outbox. A new stream starts with the full wantlist,
    /// because entries on the old stream may be lost.
    fn requeue_wantlist(&mut self) {
        for (cid, kind) in std::mem::take(&mut self.remote) {
            match self.outbox.get(&cid) {
                Some(entry) if entry.cancel => {
                    self.outbox.remove(&cid);
                }
                Some(_) => {}
                None => {
                    let entry = WantlistEntry {
                        cid,
                        priority: 1,
                        kind,
                        cancel: false,
                        send_dont_have: true,
                    };

                    // A block that is requested twice may be sent twice.
                    self.remember(&cid);
                    self.outbox.insert(cid, entry);
                    self.outbox_order.push_back(cid);
                }
            }
        }
    }

    /// Takes the next entries to write, and says whether they replace the peer's wantlist.
    pub(super) fn drain(&mut self, max: usize) -> Option<(Vec<WantlistEntry>, bool)> {
        let full = std::mem::take(&mut self.resend);
        if full {
            self.requeue_wantlist();
        }

        let mut entries = Vec::new();
        while entries.len() < max
            && let Some(cid) = self.outbox_order.pop_front()
        {
            let Some(entry) = self.outbox.remove(&cid) else {
                continue;
            };
            if entry.cancel {
                self.remote.remove(&cid);
            } else {
                self.remote.insert(cid, entry.kind);
            }
            entries.push(entry);
        }

        if self.outbox_order.is_empty() {
            self.woken = false;
        }
        if entries.is_empty() {
            self.resend |= full;
            return None;
        }
        Some((entries, full))
    }

    /// Whether to charge the peer for a block that another peer delivered. True once per silence.
    pub(super) fn charge_once(&mut self) -> bool {
        let chargeable = self.lateness >= Lateness::Stalled
            || self.lateness == Lateness::Late && self.last_progress.is_none();
        chargeable && !std::mem::replace(&mut self.charged, true)
    }

    /// Whether the peer's wantlist has entries, written or queued.
    pub(super) fn is_busy(&self) -> bool {
        !self.outbox.is_empty() || !self.remote.is_empty()
    }

    /// Clears the state of a closed connection. Returns the CIDs that were on the peer's wantlist.
    pub(super) fn reset(&mut self) -> Vec<Cid> {
        self.requests.clear();
        self.order.clear();
        self.inflight = 0;

        self.lateness = Lateness::InTime;
        self.last_progress = None;
        self.last_heard = None;
        self.timeouts = 0;
        self.oversized_message = None;
        self.queue_hedged = None;
        self.arrivals.clear();

        self.resend = true;
        self.woken = false;
        self.outbox_order.clear();
        let listed = self.remote.drain().map(|(cid, _)| cid);
        listed
            .chain(self.outbox.drain().map(|(cid, _)| cid))
            .collect()
    }
}

#[cfg(test)]
mod tests;
