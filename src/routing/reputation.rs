//! Sans-IO: peer reputation: one score in [0, 1] per peer, from observations that decay.
//!
//! The success rate is a Beta distribution's mean whose evidence decays by half every day, so a new
//! peer starts in the middle and old failures are forgotten. Speed counts for less than success,
//! and only as far as there is evidence. Times are wall-clock milliseconds since 1970, because
//! records outlive the process.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

#[allow(deprecated)]
pub use super::compat::{Book, Deed};
use crate::base::{PeerId, backoff::Backoff, cbor, time};

/// Most peers with a record; records with the least evidence are evicted first.
pub const MAX_PEERS: usize = 8192;
/// Longest backoff after failures.
pub const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// Ban of a peer whose bytes did not match the CID of its response.
pub const BAN_BAD_BYTES: Duration = Duration::from_secs(24 * 3600);
/// Ban of a peer that keeps sending unrequested blocks.
pub const BAN_UNASKED: Duration = Duration::from_secs(3600);
/// The score of an unknown peer.
pub const NEUTRAL: f64 = 0.5;

/// Evidence halves in this time, in milliseconds (one day).
const HALF_LIFE_MS: f64 = 24.0 * 3_600_000.0;
/// Successes and failures assumed before any evidence: Beta(2, 2).
const PRIOR: f64 = 2.0;
/// Most evidence, in observations, so that a long good record cannot hide a new failure.
const MAX_EVIDENCE: f64 = 200.0;
/// Weight of the newest sample in the moving average of the latency.
const ALPHA: f64 = 0.25;
/// The rate is that of about so many seconds of delivering.
const RATE_WINDOW_S: f64 = 5.0;
/// Unrequested bytes that never lead to a ban.
const UNASKED_FREE: f64 = 4.0 * 1024.0 * 1024.0;
/// Encoded size of a record at most, in bytes.
const MAX_RECORD_BYTES: usize = 512;
/// Larger numbers in a stored record mean damage; sums of numbers up to it stay finite.
const MAX_NUMBER: f64 = 1e30;

const BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: MAX_BACKOFF,
};

/// An observed action of a peer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Observation {
    /// It delivered requested blocks.
    Delivered {
        /// Bytes delivered.
        bytes: u64,
        /// From the request to the first byte.
        first_byte: Duration,
        /// From the request to the last byte.
        whole: Duration,
    },
    /// It did not respond in time.
    Timeout,
    /// It sent HAVE for a block and did not deliver it.
    HaveWithoutDelivery,
    /// It sent unrequested blocks.
    Unasked {
        /// Their size.
        bytes: u64,
    },
    /// Its bytes did not match the CID of the response.
    BadBytes,
    /// It could not be reached.
    DialFailed,
    /// It sent DONT_HAVE without an earlier HAVE.
    DontHave,
}

/// The stored record of one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// Successes and failures, decayed to `at_ms`.
    good: f64,
    bad: f64,
    at_ms: u64,
    /// Moving averages; `samples` decays with the rest and says how far to trust them.
    first_byte_ms: f64,
    bytes_per_s: f64,
    samples: f64,
    /// The seconds of delivering over which `bytes_per_s` was measured.
    #[serde(default)]
    rate_s: f64,
    /// Decayed bytes delivered and unrequested bytes.
    delivered: f64,
    unasked: f64,
    /// Failures since the last success.
    streak: u32,
    retry_at_ms: u64,
    banned_until_ms: u64,
    /// The operator has banned it, so that it may not connect either.
    #[serde(default)]
    blocked: bool,
}

/// A peer's score and its parts.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Score {
    /// The score in [0, 1]; 0.5 for an unknown peer, 0 while banned.
    pub value: f64,
    /// The decayed success rate, in [0, 1].
    pub success: f64,
    /// Decayed number of observations.
    pub evidence: f64,
    /// Milliseconds from a request to the first byte, averaged.
    pub first_byte_ms: Option<f64>,
    /// Bytes per second, averaged.
    pub bytes_per_second: Option<f64>,
    /// Decayed bytes it has delivered.
    pub delivered_bytes: f64,
    /// Decayed unrequested bytes.
    pub unasked_bytes: f64,
    /// Failures since its last success.
    pub failures_in_a_row: u32,
    /// In backoff until this time (milliseconds since 1970).
    pub retry_at_ms: Option<u64>,
    /// Banned until this time (milliseconds since 1970).
    pub banned_until_ms: Option<u64>,
}

impl Score {
    /// The reasons for the score, in words.
    pub fn reasons(&self, now_ms: u64) -> Vec<String> {
        let mut out = Vec::new();
        let left = |until_ms: u64| time::span(until_ms.saturating_sub(now_ms));
        if let Some(until) = self.banned_until_ms {
            out.push(format!("banned for {}", left(until)));
        }
        if self.evidence < 0.5 {
            out.push("not observed lately".into());
        } else {
            // Without the prior, which no user has observed.
            let good = (self.success * (self.evidence + 2.0 * PRIOR) - PRIOR) / self.evidence;
            out.push(format!(
                "{:.0} % of its answers are good",
                good.abs() * 100.0
            ));
        }
        if let (Some(first), Some(rate)) = (self.first_byte_ms, self.bytes_per_second) {
            out.push(format!(
                "{first:.0} ms to the first byte, {:.1} MB/s",
                rate / 1e6
            ));
        }
        if self.failures_in_a_row > 0 {
            let wait = self
                .retry_at_ms
                .map(|at| format!(", asked again in {}", left(at)))
                .unwrap_or_default();
            out.push(format!(
                "failures in a row: {}{wait}",
                self.failures_in_a_row
            ));
        }
        if self.unasked_bytes >= 1.0 {
            out.push(format!(
                "sent {:.1} MB that were not requested",
                self.unasked_bytes / 1e6
            ));
        }
        out
    }
}

impl Record {
    fn ban_for(&mut self, time: Duration, now_ms: u64) {
        self.banned_until_ms = self.banned_until_ms.max(now_ms + time.as_millis() as u64);
    }

    fn decay(&mut self, now_ms: u64) {
        let past = now_ms.saturating_sub(self.at_ms) as f64;
        if past > 0.0 {
            let keep = 0.5f64.powf(past / HALF_LIFE_MS);
            for v in [
                &mut self.good,
                &mut self.bad,
                &mut self.samples,
                &mut self.delivered,
                &mut self.unasked,
            ] {
                *v *= keep;
            }
            self.at_ms = now_ms;
        }
    }

    fn succeed(&mut self, weight: f64) {
        self.good += weight;
        self.cap();
        self.streak = 0;
        self.retry_at_ms = 0;
    }

    fn fail(&mut self, weight: f64, now_ms: u64, jitter: f64) {
        self.bad += weight;
        self.cap();
        self.streak = self.streak.saturating_add(1);
        self.retry_at_ms = now_ms + BACKOFF.wait(self.streak, jitter).as_millis() as u64;
    }

    fn cap(&mut self) {
        let sum = self.good + self.bad;
        if sum > MAX_EVIDENCE {
            self.good *= MAX_EVIDENCE / sum;
            self.bad *= MAX_EVIDENCE / sum;
        }
    }

    fn sample(&mut self, bytes: u64, first_byte: Duration, whole: Duration) {
        let first_ms = first_byte.as_secs_f64() * 1e3;
        if self.samples < 0.5 {
            (self.first_byte_ms, self.rate_s) = (first_ms, 0.0);
        }
        self.first_byte_ms += ALPHA * (first_ms - self.first_byte_ms);
        // Weighted by time: messages that arrive together would each count as very fast.
        let seconds = self.rate_s + whole.as_secs_f64().max(1e-6);
        self.bytes_per_s = (self.bytes_per_s * self.rate_s + bytes as f64) / seconds;
        self.rate_s = seconds.min(RATE_WINDOW_S);
        self.samples = (self.samples + 1.0).min(MAX_EVIDENCE);
        self.delivered += bytes as f64;
    }

    fn score(&self, now_ms: u64) -> Score {
        let mut r = self.clone();
        r.decay(now_ms);
        let success = (r.good + PRIOR) / (r.good + r.bad + 2.0 * PRIOR);
        // 0.5 at 100 ms and at 4 MB/s; without evidence speed is neutral.
        let latency = 100.0 / (100.0 + r.first_byte_ms);
        let rate = r.bytes_per_s / (r.bytes_per_s + 4e6);
        let trust = r.samples / (r.samples + 2.0);
        let speed = 0.5 + ((latency + rate) / 2.0 - 0.5) * trust;
        let honesty =
            (UNASKED_FREE / 4.0 + r.delivered) / (UNASKED_FREE / 4.0 + r.delivered + r.unasked);
        let banned = r.banned_until_ms > now_ms;
        let value = if banned {
            0.0
        } else {
            ((0.8 * success + 0.2 * speed) * honesty).clamp(0.0, 1.0)
        };
        Score {
            value,
            success,
            evidence: r.good + r.bad,
            first_byte_ms: (r.samples > 0.01).then_some(r.first_byte_ms),
            bytes_per_second: (r.samples > 0.01).then_some(r.bytes_per_s),
            delivered_bytes: r.delivered,
            unasked_bytes: r.unasked,
            failures_in_a_row: r.streak,
            retry_at_ms: (r.retry_at_ms > now_ms).then_some(r.retry_at_ms),
            banned_until_ms: banned.then_some(r.banned_until_ms),
        }
    }

    /// The record's evidence, for eviction.
    fn weight(&self, now_ms: u64) -> f64 {
        let ban = if self.banned_until_ms > now_ms {
            MAX_EVIDENCE
        } else {
            0.0
        };
        let past = now_ms.saturating_sub(self.at_ms) as f64;
        (self.good + self.bad) * 0.5f64.powf(past / HALF_LIFE_MS) + ban
    }

    fn is_sane(&self) -> bool {
        let speed = [
            self.first_byte_ms,
            self.bytes_per_s,
            self.samples,
            self.rate_s,
        ];
        [self.good, self.bad, self.delivered, self.unasked]
            .iter()
            .chain(&speed)
            .all(|v| (0.0..=MAX_NUMBER).contains(v))
    }
}

/// The records of all observed peers.
#[derive(Debug, Default)]
pub struct ReputationTable {
    peers: HashMap<PeerId, Record>,
    dirty: HashSet<PeerId>,
}

impl ReputationTable {
    /// An empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records an observation of `peer` at `now_ms`; `jitter` in [0, 1) shortens the backoff after
    /// a failure.
    pub fn note(&mut self, peer: PeerId, observation: Observation, now_ms: u64, jitter: f64) {
        let record = self.peers.entry(peer).or_default();
        record.decay(now_ms);
        record.at_ms = now_ms;
        match observation {
            Observation::Delivered {
                bytes,
                first_byte,
                whole,
            } => {
                record.sample(bytes, first_byte, whole);
                record.succeed(1.0);
            }
            // A DONT_HAVE shows that the peer is reachable, but says nothing about its deliveries.
            Observation::DontHave => {
                record.streak = 0;
                record.retry_at_ms = 0;
            }
            Observation::Timeout => record.fail(2.0, now_ms, jitter),
            Observation::HaveWithoutDelivery => record.fail(2.0, now_ms, jitter),
            Observation::DialFailed => record.fail(0.5, now_ms, jitter),
            Observation::Unasked { bytes } => {
                record.unasked += bytes as f64;
                if record.unasked > UNASKED_FREE.max(record.delivered / 10.0) {
                    record.ban_for(BAN_UNASKED, now_ms);
                }
            }
            Observation::BadBytes => {
                record.bad += 10.0;
                record.cap();
                record.ban_for(BAN_BAD_BYTES, now_ms);
            }
        }
        self.dirty.insert(peer);
        if self.peers.len() > MAX_PEERS {
            self.forget_some(now_ms);
        }
    }

    /// Bans a peer until `until_ms`, and marks it as blocked by the operator.
    pub fn ban(&mut self, peer: PeerId, until_ms: u64, now_ms: u64) {
        let record = self.peers.entry(peer).or_default();
        record.decay(now_ms);
        (record.at_ms, record.banned_until_ms, record.blocked) = (now_ms, until_ms, true);
        self.dirty.insert(peer);
    }

    /// Ends the ban of a peer, whatever its reason. False when there is none.
    pub fn unban(&mut self, peer: &PeerId, now_ms: u64) -> bool {
        let Some(record) = self
            .peers
            .get_mut(peer)
            .filter(|record| record.banned_until_ms > now_ms)
        else {
            return false;
        };
        (record.banned_until_ms, record.blocked, record.unasked) = (0, false, 0.0);
        self.dirty.insert(*peer);
        true
    }

    /// The peers that the operator has banned, and until when.
    pub fn blocked(&self, now_ms: u64) -> Vec<(PeerId, u64)> {
        let blocked = self
            .peers
            .iter()
            .filter(|(_, record)| record.blocked && record.banned_until_ms > now_ms);
        blocked
            .map(|(peer, record)| (*peer, record.banned_until_ms))
            .collect()
    }

    /// The score of `peer` at `now_ms`.
    pub fn score(&self, peer: &PeerId, now_ms: u64) -> Score {
        self.peers
            .get(peer)
            .cloned()
            .unwrap_or_default()
            .score(now_ms)
    }

    /// Whether requests may go to `peer` now: neither banned nor in backoff.
    pub fn usable(&self, peer: &PeerId, now_ms: u64) -> bool {
        self.peers
            .get(peer)
            .is_none_or(|r| r.banned_until_ms <= now_ms && r.retry_at_ms <= now_ms)
    }

    /// Whether `peer` has delivered blocks, as far as that has not decayed.
    pub fn has_delivered(&self, peer: &PeerId, now_ms: u64) -> bool {
        self.peers
            .get(peer)
            .is_some_and(|r| r.score(now_ms).delivered_bytes >= 1.0)
    }

    /// Every peer with a record and its score at `now_ms`, best first.
    pub fn scores(&self, now_ms: u64) -> Vec<(PeerId, Score)> {
        let mut all: Vec<_> = self
            .peers
            .iter()
            .map(|(p, r)| (*p, r.score(now_ms)))
            .collect();
        all.sort_by(|a, b| b.1.value.total_cmp(&a.1.value).then_with(|| a.0.cmp(&b.0)));
        all
    }

    /// Takes the records that changed since the last call, to be saved: key and value, or `None`
    /// for an evicted peer.
    pub fn take_dirty(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let peers = &self.peers;
        self.dirty
            .drain()
            .map(|p| (p.to_bytes(), peers.get(&p).map(cbor::to_vec)))
            .collect()
    }

    /// Restores one saved record. False when it is damaged or the table is full, and it is skipped.
    pub fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let (Ok(peer), Ok(record)) = (
            PeerId::from_bytes(key),
            cbor::from_slice::<Record>(value, MAX_RECORD_BYTES),
        ) else {
            return false;
        };
        if !record.is_sane() || self.peers.len() >= MAX_PEERS {
            return false;
        }
        self.peers.insert(peer, record);
        true
    }

    fn forget_some(&mut self, now_ms: u64) {
        let mut weights: Vec<(f64, PeerId)> = self
            .peers
            .iter()
            .map(|(p, r)| (r.weight(now_ms), *p))
            .collect();
        weights.sort_by(|a, b| a.0.total_cmp(&b.0));
        for (_, peer) in weights.into_iter().take(MAX_PEERS / 16) {
            self.peers.remove(&peer);
            self.dirty.insert(peer);
        }
    }
}

/// Part of a fuzz target: with any stored record the score stays in [0, 1], also after further
/// observations.
#[cfg(any(fuzzing, test))]
pub(crate) fn fuzz(data: &[u8]) {
    let mut input = crate::base::fuzz::Input(data);
    let peer = PeerId::random();
    let now_ms = input.number() >> 16;
    let mut all = ReputationTable::new();
    if !all.restore(&peer.to_bytes(), input.0) {
        return;
    }
    for observation in [
        Observation::DontHave,
        Observation::Timeout,
        Observation::Unasked { bytes: now_ms },
        Observation::BadBytes,
    ] {
        let score = all.score(&peer, now_ms);
        assert!(
            (0.0..=1.0).contains(&score.value) && (0.0..=1.0).contains(&score.success),
            "{score:?}"
        );
        all.note(peer, observation, now_ms, 0.5);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const T0: u64 = 1_700_000_000_000;
    const GOOD: Observation = Observation::Delivered {
        bytes: 262_144,
        first_byte: Duration::from_millis(5),
        whole: Duration::from_millis(8),
    };

    #[test]
    fn an_unknown_peer_has_a_neutral_score_and_observations_change_it() {
        let peer = PeerId::random();
        let mut table = ReputationTable::new();
        assert_eq!(table.score(&peer, T0).value, NEUTRAL);
        table.note(peer, GOOD, T0, 0.0);
        let good = table.score(&peer, T0).value;
        assert!(good > NEUTRAL, "{good}");
        let bad_peer = PeerId::random();
        table.note(bad_peer, Observation::Timeout, T0, 0.0);
        assert!(table.score(&bad_peer, T0).value < NEUTRAL);
        assert_eq!(table.scores(T0).first().map(|s| s.0), Some(peer));
        assert!(table.has_delivered(&peer, T0) && !table.has_delivered(&bad_peer, T0));
    }

    #[test]
    fn the_rate_of_bursts_is_their_bytes_over_their_time() {
        let peer = PeerId::random();
        let mut table = ReputationTable::new();
        // Ten messages of 100 kB every 100 ms.
        for took in [100_000, 0, 0, 0, 0, 0, 0, 0, 0, 0]
            .repeat(100)
            .into_iter()
            .map(Duration::from_micros)
        {
            table.note(
                peer,
                Observation::Delivered {
                    bytes: 100_000,
                    first_byte: took,
                    whole: took,
                },
                T0,
                0.0,
            );
        }
        let rate = table.score(&peer, T0).bytes_per_second.unwrap();
        assert!((9.5e6..10.5e6).contains(&rate), "{rate}");
    }

    #[test]
    fn scores_decay_towards_neutral() {
        let good = PeerId::random();
        let bad = PeerId::random();
        let mut table = ReputationTable::new();
        for _ in 0..20 {
            table.note(good, GOOD, T0, 0.0);
            table.note(bad, Observation::HaveWithoutDelivery, T0, 0.0);
        }
        let month = T0 + 30 * 24 * 3_600_000;
        assert!((table.score(&good, month).value - NEUTRAL).abs() < 0.01);
        assert!((table.score(&bad, month).value - NEUTRAL).abs() < 0.01);
        assert!(table.usable(&bad, month));
    }

    #[test]
    fn backoff_grows_to_its_ceiling_and_a_success_ends_it() {
        let peer = PeerId::random();
        let mut table = ReputationTable::new();
        for (n, wait) in [1u64, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]
            .into_iter()
            .enumerate()
        {
            table.note(peer, Observation::Timeout, T0, 0.0);
            assert!(!table.usable(&peer, T0 + wait * 1000 - 1), "failure {n}");
            assert!(table.usable(&peer, T0 + wait * 1000), "failure {n}");
        }
        table.note(peer, GOOD, T0, 0.0);
        assert!(table.usable(&peer, T0));
        table.note(peer, Observation::Timeout, T0, 0.0);
        table.note(peer, Observation::DontHave, T0, 0.0);
        assert!(table.usable(&peer, T0), "an answer ends the wait");
    }

    #[test]
    fn bad_bytes_ban_and_unasked_bytes_are_charged() {
        let liar = PeerId::random();
        let flood = PeerId::random();
        let mut table = ReputationTable::new();
        for _ in 0..50 {
            table.note(liar, GOOD, T0, 0.0);
        }
        table.note(liar, Observation::BadBytes, T0, 0.0);
        assert_eq!(table.score(&liar, T0).value, 0.0);
        assert!(!table.usable(&liar, T0 + 23 * 3_600_000));
        assert!(table.usable(&liar, T0 + 25 * 3_600_000));

        table.note(flood, Observation::Unasked { bytes: 1 << 20 }, T0, 0.0);
        let charged = table.score(&flood, T0).value;
        assert!(charged < NEUTRAL && table.usable(&flood, T0), "{charged}");
        table.note(flood, Observation::Unasked { bytes: 8 << 20 }, T0, 0.0);
        assert!(!table.usable(&flood, T0));
    }

    #[test]
    fn a_stalling_provider_ranks_below_a_good_one_also_after_a_restart() {
        let stalling = PeerId::random();
        let good = PeerId::random();
        let mut table = ReputationTable::new();
        table.note(stalling, Observation::HaveWithoutDelivery, T0, 0.5);
        table.note(good, GOOD, T0, 0.5);
        let first = |table: &ReputationTable, now: u64| table.scores(now)[0].0;
        assert_eq!(first(&table, T0), good);

        let mut restarted = ReputationTable::new();
        for (key, value) in table.take_dirty() {
            assert!(restarted.restore(&key, &value.unwrap()));
        }
        let later = T0 + 60_000;
        assert_eq!(first(&restarted, later), good);
        assert_eq!(restarted.scores(later), table.scores(later));
        assert!(table.take_dirty().is_empty());
    }

    #[test]
    fn a_ban_lasts_until_its_end_or_until_it_is_lifted() {
        let peer = PeerId::random();
        let mut table = ReputationTable::new();
        table.ban(peer, T0 + 1000, T0);
        assert!(!table.usable(&peer, T0 + 999) && table.usable(&peer, T0 + 1000));
        assert_eq!(
            (table.blocked(T0), table.blocked(T0 + 1000)),
            (vec![(peer, T0 + 1000)], vec![])
        );
        let mut restarted = ReputationTable::new();
        for (key, value) in table.take_dirty() {
            assert!(restarted.restore(&key, &value.unwrap()));
        }
        assert!(restarted.score(&peer, T0).reasons(T0)[0].starts_with("banned for 1 s"));
        assert!(
            restarted.unban(&peer, T0)
                && !restarted.unban(&peer, T0)
                && restarted.usable(&peer, T0)
        );
    }

    #[test]
    fn damaged_records_are_skipped() {
        let mut table = ReputationTable::new();
        let peer = PeerId::random();
        assert!(!table.restore(b"junk", &[]));
        assert!(!table.restore(&peer.to_bytes(), b"junk"));
        let nan = Record {
            good: f64::NAN,
            ..Record::default()
        };
        assert!(!table.restore(&peer.to_bytes(), &cbor::to_vec(&nan)));
        assert_eq!(table.score(&peer, T0).value, NEUTRAL);
    }

    #[test]
    fn the_table_is_bounded_and_retains_bans() {
        let mut table = ReputationTable::new();
        let banned = PeerId::random();
        table.note(banned, Observation::BadBytes, T0, 0.0);
        for _ in 0..MAX_PEERS + 10 {
            table.note(PeerId::random(), Observation::DialFailed, T0, 0.0);
        }
        assert!(table.peers.len() <= MAX_PEERS);
        assert!(!table.usable(&banned, T0));
    }

    fn any_observation() -> impl Strategy<Value = Observation> {
        prop_oneof![
            (0u64..1 << 40, 0u64..100_000, 0u64..100_000).prop_map(|(bytes, a, b)| {
                Observation::Delivered {
                    bytes,
                    first_byte: Duration::from_millis(a),
                    whole: Duration::from_millis(a + b),
                }
            }),
            Just(Observation::Timeout),
            Just(Observation::HaveWithoutDelivery),
            (0u64..1 << 40).prop_map(|bytes| Observation::Unasked { bytes }),
            Just(Observation::BadBytes),
            Just(Observation::DialFailed),
            Just(Observation::DontHave),
        ]
    }

    proptest! {
        #[test]
        fn scores_stay_in_bounds_whatever_happens(
            observations in proptest::collection::vec((any_observation(), 0u64..1 << 36, 0.0f64..1.0), 1..200),
        ) {
            let peer = PeerId::random();
            let mut table = ReputationTable::new();
            let mut last = T0;
            for (observation, jump, jitter) in observations {
                // The wall clock may also jump back.
                let now = T0 + jump;
                table.note(peer, observation, now, jitter);
                let score = table.score(&peer, now);
                prop_assert!((0.0..=1.0).contains(&score.value), "{score:?}");
                let retry = score.retry_at_ms.unwrap_or(now);
                prop_assert!(retry <= now.max(last) + MAX_BACKOFF.as_millis() as u64);
                last = last.max(now);
            }
        }
    }

    #[test]
    fn observations_neither_shorten_a_ban_nor_undo_its_end() {
        let peer = PeerId::random();
        let mut table = ReputationTable::new();
        let until = T0 + 365 * 24 * 3_600_000;
        table.ban(peer, until, T0);
        table.note(peer, Observation::Unasked { bytes: 64 << 20 }, T0, 0.0);
        table.note(peer, Observation::BadBytes, T0, 0.0);
        assert_eq!(table.blocked(T0), [(peer, until)]);
        assert!(table.unban(&peer, T0));
        table.note(peer, Observation::Unasked { bytes: 1_000 }, T0, 0.0);
        assert!(
            !table.unban(&peer, T0),
            "one stray block has banned it again"
        );
    }

    #[test]
    fn a_peer_that_delivered_everything_has_only_good_answers() {
        for (good, bad, percent) in [(2.0, 0.0, 100), (6.0, 2.0, 75), (0.0, 2.0, 0)] {
            let reasons = Record {
                good,
                bad,
                ..Record::default()
            }
            .score(1000)
            .reasons(1000);
            assert_eq!(reasons, [format!("{percent} % of its answers are good")]);
        }
    }
}
