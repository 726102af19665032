//! Sans-IO: the client's state of one peer: pending requests, latency and rate, and the wantlist
//! entries to write.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant},
};

use super::{
    ClientLimits, arrivals, arrivals::Arrivals, first_blocks::CHUNK_BYTES, samples::Samples,
};
use crate::{
    base::Cid,
    exchange::message::{WantKind, WantlistEntry},
};

/// Most requests remembered, to tell late blocks from unrequested ones.
const MAX_REMEMBERED: usize = 16_384;
/// Most pending requests of a peer after a timeout, until it delivers a block.
const PROBE_REQUESTS: usize = 4;
/// The rate is measured over at least this long.
const RATE_SPAN: Duration = Duration::from_millis(50);
/// A peer's queue of requests is limited to what it delivers in this time, in seconds, but is at
/// least two blocks.
const AHEAD_SECONDS: f64 = 10.0;
/// Blocks that may arrive before one requested earlier: Go nodes send eight at a time.
const OVERTAKING: u64 = 8;

/// A pending request for a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockRequest {
    pub(super) at: Instant,
    /// The bytes it counts for in the window.
    pub(super) bytes: usize,
    /// No other request and no earlier want for this block was pending: its response time is the
    /// peer's latency.
    pub(super) idle: bool,
    /// The peer had sent HAVE.
    pub(super) promised: bool,
    /// Its entry was already on the peer's wantlist and was not written again.
    pub(super) already_listed: bool,
    /// Its number in the order of requests.
    seq: u64,
    /// When the peer has answered requests for more bytes than this, the response to this one is
    /// lost.
    due: u64,
}

/// How late a peer is with its pending requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lateness {
    InTime,
    /// Past 1.5 times its 95th percentile: the oldest requests are hedged.
    Late,
    /// Twice that: all requests are hedged, and new ones avoid the peer.
    Stalled,
    /// The timeout has expired.
    TimedOut,
}

#[derive(Debug)]
pub(super) struct PeerState {
    pub(super) connected: bool,
    /// It does not speak Bitswap (until it connects again).
    pub(super) unsupported: bool,
    /// Score in [0, 1] and usability, from its reputation.
    pub(super) score: f64,
    pub(super) usable: bool,
    pub(super) requests: HashMap<Cid, BlockRequest>,
    /// Oldest first; entries without a request are stale.
    order: VecDeque<(Cid, Instant)>,
    pub(super) inflight: usize,
    pub(super) window: usize,
    pub(super) first_block_bytes: usize,
    pub(super) lateness: Lateness,
    /// It was charged for the current silence.
    pub(super) charged: bool,
    /// Timeouts in a row.
    pub(super) timeouts: u32,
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
    /// Number of requests, the latest answered one, and the bytes of all answered ones.
    asked: u64,
    latest_answered: u64,
    answered_bytes: u64,
    latency: Samples,
    gap: Samples,
    age: Samples,
    late_after: Duration,
    rtt: Option<Duration>,
    pub(super) rate: Option<f64>,
    rate_from: Option<Instant>,
    rate_bytes: u64,
    /// The peer's wantlist, as written to the stream.
    remote: HashMap<Cid, WantKind>,
    outbox: HashMap<Cid, WantlistEntry>,
    outbox_order: VecDeque<Cid>,
    pub(super) resend: bool,
    pub(super) woken: bool,
    /// Fingerprints of requested CIDs, with the count of their requests and the value of `seq` at
    /// the last.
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
            asked: 0,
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

    /// Whether it can get requests.
    pub(super) fn reachable(&self) -> bool {
        self.connected && !self.unsupported && self.usable
    }

    /// Whether it can get a request for `bytes`. While sessions compete, the size does not matter:
    /// small blocks would take the whole window before a large one fits.
    pub(super) fn has_capacity(
        &self,
        bytes: usize,
        contended: bool,
        limits: &ClientLimits,
    ) -> bool {
        let requests = match self.timeouts {
            _ if self.oversized_message.is_some() => 1,
            0 => limits.asks_per_peer,
            _ => PROBE_REQUESTS,
        };
        let ahead = self
            .pace()
            .map_or(usize::MAX, |pace| (pace * AHEAD_SECONDS) as usize);
        let fits = match contended {
            true => self.requests.len() < 2 || self.inflight < self.window.min(ahead),
            false => self.inflight + bytes <= self.window.min(ahead.max(2 * bytes)),
        };
        self.requests.is_empty() || (fits && self.requests.len() < requests)
    }

    /// Whether it has never sent any part of a block.
    pub(super) fn is_unproven(&self) -> bool {
        self.last_progress.is_none() && self.arrivals.is_empty()
    }

    /// Bytes per second, if known.
    fn pace(&self) -> Option<f64> {
        self.rate.or_else(|| self.arrivals.pace())
    }

    /// When to hedge the requests behind a long queue.
    pub(super) fn hedge_queue_at(&mut self) -> Option<Instant> {
        let pace = self.pace()?;
        let long = self.requests.len() > 1 && self.inflight as f64 > pace * AHEAD_SECONDS;
        let (_, oldest) = self.oldest().filter(|_| long)?;
        let since = self
            .queue_hedged
            .map_or(oldest.at, |queue_hedged| queue_hedged.max(oldest.at));
        Some(since + Duration::from_secs_f64(AHEAD_SECONDS))
    }

    /// The requests behind a long queue, the last first, with the expected seconds; without those
    /// being received.
    pub(super) fn long_queue(&mut self, now: Instant) -> Vec<(Cid, f64)> {
        self.queue_hedged = Some(now);
        let Some(pace) = self.pace() else {
            return Vec::new();
        };
        let mut ahead = 0;
        let coming = self.arrivals.length();
        let mut out = Vec::new();
        for cid in self.oldest_requests(usize::MAX) {
            let bytes = self.requests.get(&cid).map_or(0, |ask| ask.bytes);
            let begun = ahead == 0 || ahead + bytes / 2 < coming;
            ahead += bytes;
            let seconds = ahead as f64 / pace.max(1.0);
            if !begun && seconds > AHEAD_SECONDS {
                out.push((cid, seconds));
            }
        }
        out.reverse();
        out
    }

    /// Estimated seconds until `bytes` more arrive, increased for peers with a low score.
    pub(super) fn eta(&self, bytes: usize) -> f64 {
        let latency = self.rtt.unwrap_or(Duration::from_millis(100)).as_secs_f64();
        let rate = self.rate.unwrap_or(8e6).max(1e3);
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
        self.asked += 1;
        let due = self.answered_bytes + self.inflight as u64 + OVERTAKING * bytes as u64;
        let ask = BlockRequest {
            at: now,
            bytes,
            idle,
            promised,
            already_listed,
            seq: self.asked,
            due,
        };
        if let Some(old) = self.requests.insert(cid, ask) {
            self.inflight -= old.bytes;
        }
        self.inflight += bytes;
        self.order.push_back((cid, now));
        if self.order.len() > 4 * self.requests.len() + 64 {
            let requests = &self.requests;
            self.order
                .retain(|(cid, at)| requests.get(cid).is_some_and(|a| a.at == *at));
        }
    }

    pub(super) fn remove_request(&mut self, cid: &Cid) -> Option<BlockRequest> {
        let ask = self.requests.remove(cid)?;
        self.inflight -= ask.bytes;
        Some(ask)
    }

    /// The oldest pending request.
    pub(super) fn oldest(&mut self) -> Option<(Cid, BlockRequest)> {
        while let Some((cid, at)) = self.order.front() {
            match self.requests.get(cid) {
                Some(ask) if ask.at == *at => return Some((*cid, *ask)),
                _ => {
                    self.order.pop_front();
                }
            }
        }
        None
    }

    /// The blocks of the `n` oldest pending requests.
    pub(super) fn oldest_requests(&self, n: usize) -> Vec<Cid> {
        let live = self
            .order
            .iter()
            .filter(|(cid, at)| self.requests.get(cid).is_some_and(|a| a.at == *at));
        live.take(n).map(|(cid, _)| *cid).collect()
    }

    /// Since when it has pending requests without a delivery.
    pub(super) fn pending_since(&mut self) -> Option<Instant> {
        let (_, ask) = self.oldest()?;
        Some(self.last_progress.map_or(ask.at, |p| p.max(ask.at)))
    }

    /// The time without a delivery until each step of lateness.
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
            return from.clamp(pending, pending + arrivals::LONGEST);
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
        let (_, ask) = self.oldest()?;
        match self.latest_answered > ask.seq {
            true if self.answered_bytes > ask.due => Some(ask.at + limits.age_floor),
            true if self.arrivals.is_empty() => Some(ask.at + self.max_age(limits)),
            _ => None,
        }
    }

    /// Reports received bytes of a message.
    pub(super) fn heard(&mut self, at: Instant) {
        self.last_heard = Some(self.last_heard.map_or(at, |heard| heard.max(at)));
    }

    /// Whether its wantlist has a want-block for this CID, written or queued.
    pub(super) fn lists_block(&self, cid: &Cid) -> bool {
        match self.outbox.get(cid) {
            Some(entry) => !entry.cancel && entry.kind == WantKind::Block,
            None => !self.resend && self.remote.get(cid) == Some(&WantKind::Block),
        }
    }

    /// The timeout of a single request while others are answered.
    fn max_age(&self, limits: &ClientLimits) -> Duration {
        let usual = self.age.p95().map_or(limits.age_floor, |p95| p95 * 6);
        usual.clamp(limits.age_floor, arrivals::LONGEST.max(limits.age_floor))
    }

    /// Records that it answered `requests` with `bytes` of blocks at `at`. Returns the time it
    /// took, for its reputation.
    pub(super) fn progress(
        &mut self,
        requests: &[BlockRequest],
        bytes: u64,
        at: Instant,
        limits: &ClientLimits,
    ) -> Duration {
        let mut service = Duration::ZERO;
        self.latest_answered = requests
            .iter()
            .map(|ask| ask.seq)
            .fold(self.latest_answered, u64::max);
        self.answered_bytes += requests.iter().map(|ask| ask.bytes as u64).sum::<u64>();
        if let Some(oldest) = requests.iter().map(|a| a.at).min() {
            let since = self.last_progress.map_or(oldest, |p| p.max(oldest));
            service = at.saturating_duration_since(since);
            self.gap.push(service);
            for ask in requests {
                let age = at.saturating_duration_since(ask.at);
                if ask.idle {
                    self.latency.push(age);
                    self.rtt = Some(
                        self.rtt
                            .map_or(age, |r| if age < r { age } else { (r * 7 + age) / 8 }),
                    );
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
        service
    }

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
        if span < RATE_SPAN {
            return;
        }
        let sample = self.rate_bytes as f64 / span.as_secs_f64();
        self.rate = Some(self.rate.map_or(sample, |r| r + 0.5 * (sample - r)));
        self.rate_from = Some(at);
        self.rate_bytes = 0;
        let delay = self.rtt.unwrap_or(limits.late_floor).as_secs_f64();
        let product = 2.0 * self.rate.unwrap_or(0.0) * delay;
        self.window = (product as usize).clamp(limits.window_floor, limits.window_ceiling);
    }

    fn fingerprint(&self, cid: &Cid) -> u64 {
        self.hasher.hash_one(cid.hash())
    }

    fn remember(&mut self, cid: &Cid) {
        let print = self.fingerprint(cid);
        self.seq = self.seq.wrapping_add(1);
        let (count, last) = self.remembered.entry(print).or_default();
        (*count, *last) = (count.saturating_add(1), self.seq);
        self.remembered_order.push_back(print);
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

    /// Whether this block was requested; each request covers one copy.
    pub(super) fn was_asked(&mut self, cid: &Cid) -> bool {
        let print = self.fingerprint(cid);
        let Some((count, _)) = self.remembered.get_mut(&print) else {
            return false;
        };
        *count -= 1;
        if *count == 0 {
            self.remembered.remove(&print);
        }
        true
    }

    /// Whether any requested block has not been received.
    pub(super) fn owes_anything(&self) -> bool {
        !self.remembered.is_empty()
    }

    /// Queues a wantlist entry; true when its writer must be woken.
    pub(super) fn queue_entry(&mut self, entry: WantlistEntry) -> bool {
        self.remember(&entry.cid);
        if self.outbox.insert(entry.cid, entry).is_none() {
            self.outbox_order.push_back(entry.cid);
        }
        !std::mem::replace(&mut self.woken, true)
    }

    /// Cancels a want; true when its writer must be woken.
    pub(super) fn cancel(&mut self, cid: &Cid) -> bool {
        if !self.remote.contains_key(cid) {
            // Never written: the order has a stale id, which `drain` skips.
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

    /// It sent the block, which removes the want from its wantlist.
    pub(super) fn served(&mut self, cid: &Cid) {
        self.remote.remove(cid);
        self.outbox.remove(cid);
    }

    /// The next entries to write, and whether they are the whole list.
    pub(super) fn drain(&mut self, max: usize) -> Option<(Vec<WantlistEntry>, bool)> {
        let full = std::mem::take(&mut self.resend);
        if full {
            // A new stream starts with the full wantlist, because entries on the old one may be
            // lost.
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
                        // Requested twice, it may be sent twice.
                        self.remember(&cid);
                        self.outbox.insert(cid, entry);
                        self.outbox_order.push_back(cid);
                    }
                }
            }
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

    /// Whether to charge it because another peer delivered its block; true once per silence.
    pub(super) fn charge_once(&mut self) -> bool {
        let chargeable = self.lateness >= Lateness::Stalled
            || self.lateness == Lateness::Late && self.last_progress.is_none();
        chargeable && !std::mem::replace(&mut self.charged, true)
    }

    /// Whether its wantlist has entries, written or queued.
    pub(super) fn is_busy(&self) -> bool {
        !self.outbox.is_empty() || !self.remote.is_empty()
    }

    /// The connection closed, which ends its wantlist. Returns the CIDs that were on it.
    pub(super) fn reset(&mut self) -> Vec<Cid> {
        self.requests.clear();
        self.order.clear();
        self.inflight = 0;
        self.lateness = Lateness::InTime;
        (self.last_progress, self.last_heard, self.timeouts) = (None, None, 0);
        (self.oversized_message, self.queue_hedged) = (None, None);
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
mod tests {
    use super::*;
    use crate::base::{Block, Codec, Hash, time};

    fn cid(n: u32) -> Cid {
        *Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec())
            .unwrap()
            .cid()
    }

    fn entry(n: u32, kind: WantKind) -> WantlistEntry {
        WantlistEntry {
            cid: cid(n),
            priority: 1,
            kind,
            cancel: false,
            send_dont_have: true,
        }
    }

    #[test]
    fn the_outbox_merges_and_a_new_stream_gets_the_whole_list() {
        let mut p = PeerState::new(&ClientLimits::default());
        assert!(p.queue_entry(entry(1, WantKind::Have)));
        assert!(!p.queue_entry(entry(1, WantKind::Block)), "already woken");
        p.queue_entry(entry(2, WantKind::Have));
        p.queue_entry(entry(3, WantKind::Have));
        p.cancel(&cid(3));
        let (entries, full) = p.drain(100).unwrap();
        assert!(full);
        assert_eq!(
            entries,
            [entry(1, WantKind::Block), entry(2, WantKind::Have)]
        );
        assert!(p.cancel(&cid(2)));
        let (entries, full) = p.drain(100).unwrap();
        assert!(!full && entries[0].cancel && entries.len() == 1);
        assert_eq!(p.drain(100), None);
        p.resend = true;
        let (entries, full) = p.drain(100).unwrap();
        assert!(full && entries.len() == 1 && entries[0].cid == cid(1));
    }

    #[test]
    fn each_request_covers_one_copy() {
        let mut p = PeerState::new(&ClientLimits::default());
        p.queue_entry(entry(1, WantKind::Have));
        p.queue_entry(entry(1, WantKind::Block));
        assert!(p.was_asked(&cid(1)) && p.was_asked(&cid(1)));
        assert!(!p.was_asked(&cid(1)) && !p.was_asked(&cid(2)));
        // The answered requests are forgotten, but not a later one.
        let others = std::iter::repeat_n(2, MAX_REMEMBERED - 3);
        others
            .chain([1, 2, 2])
            .for_each(|number| p.remember(&cid(number)));
        assert!(p.was_asked(&cid(1)));
    }

    #[test]
    fn the_answer_to_an_earlier_want_is_no_measure_of_latency() {
        let limits = ClientLimits::default();
        let now = time::now();
        let age = Duration::from_millis(1);
        // Small blocks are sent instead of a HAVE.
        for (kind, promised) in [
            (WantKind::Have, false),
            (WantKind::Block, true),
            (WantKind::Have, true),
        ] {
            let mut p = PeerState::new(&limits);
            p.queue_entry(entry(1, kind));
            p.drain(1);
            p.add_request(cid(1), 1, promised, kind == WantKind::Block, now);
            let ask = p.remove_request(&cid(1)).unwrap();
            p.progress(&[ask], 1, now + age, &limits);
            assert_eq!(p.rtt, (promised && kind == WantKind::Have).then_some(age));
        }
    }

    #[test]
    fn the_window_follows_bandwidth_times_delay() {
        let limits = ClientLimits::default();
        let mut p = PeerState::new(&limits);
        let t0 = time::now();
        // Latency 100 ms, 100 MB/s: 2 x 10 MB.
        p.add_request(cid(0), 1, false, false, t0);
        let ask = p.remove_request(&cid(0)).unwrap();
        p.progress(&[ask], 100_000, t0 + Duration::from_millis(100), &limits);
        let mut at = t0 + Duration::from_millis(100);
        for n in 1..40 {
            p.add_request(cid(n), 1, false, false, at);
            p.requests.get_mut(&cid(n)).unwrap().idle = false;
            let ask = p.remove_request(&cid(n)).unwrap();
            at += Duration::from_millis(10);
            p.progress(&[ask], 1_000_000, at, &limits);
        }
        assert!((15_000_000..25_000_000).contains(&p.window), "{}", p.window);
    }
}
