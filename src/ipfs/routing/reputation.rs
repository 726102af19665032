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

use ipfs_kit_base::{OrderBy, PeerId, backoff::Backoff, cbor, time};

/// Maximum number of peers with a record. Records with the least evidence are evicted first.
pub const MAX_PEERS: usize = 8192;
/// Longest backoff after failures.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// How long a peer is banned for bytes that do not match their CID.
pub(crate) const BAN_BAD_BYTES: Duration = Duration::from_secs(24 * 3600);
/// How long a peer is banned for sending too many unrequested blocks.
pub(crate) const BAN_UNASKED: Duration = Duration::from_secs(3600);
/// The score of an unknown peer.
pub const NEUTRAL: f64 = 0.5;

/// Evidence halves in this time, in milliseconds (one day).
const HALF_LIFE_MS: f64 = 24.0 * 3_600_000.0;
/// Successes and failures assumed before any evidence: Beta(2, 2).
const PRIOR: f64 = 2.0;
/// Caps the evidence, in observations, so that a long good record cannot hide a new failure.
const MAX_EVIDENCE: f64 = 200.0;
/// Weight of the newest sample in the moving average of the latency.
const ALPHA: f64 = 0.25;
/// The rate is averaged over about this many seconds of transfer.
const RATE_WINDOW_S: f64 = 5.0;
/// Unrequested bytes that never lead to a ban.
const UNASKED_ALLOWANCE: f64 = 4.0 * 1024.0 * 1024.0;
/// Maximum size of an encoded record.
const MAX_RECORD_BYTES: usize = 512;
/// Larger numbers in a stored record mean damage; sums of numbers up to it stay finite.
const MAX_NUMBER: f64 = 1e30;

// How many failures each kind of observation counts as. A delivery counts as one success.
const TIMEOUT_WEIGHT: f64 = 2.0;
const DIAL_FAILURE_WEIGHT: f64 = 0.5;
const BAD_BYTES_WEIGHT: f64 = 10.0;

/// The backoff of a failing peer. It grows to minutes, because most such peers have left for good.
const BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(1),
    max: MAX_BACKOFF,
};

/// An observed action of a peer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Observation {
    /// The peer delivered requested blocks.
    Delivered {
        /// Bytes delivered.
        bytes: u64,
        /// From the request to the first byte.
        first_byte: Duration,
        /// From the request to the last byte.
        whole: Duration,
    },
    /// The peer did not respond in time.
    Timeout,
    /// The peer sent HAVE for a block and did not deliver it.
    HaveWithoutDelivery,
    /// The peer sent unrequested blocks.
    Unasked {
        /// The total size of the blocks.
        bytes: u64,
    },
    /// The peer's bytes did not match the CID of the response.
    BadBytes,
    /// The peer could not be reached.
    DialFailed,
    /// The peer sent DONT_HAVE without an earlier HAVE.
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
    /// The operator has banned the peer, so it may not connect either.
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
    /// Decayed bytes that the peer has delivered.
    pub delivered_bytes: f64,
    /// Decayed unrequested bytes.
    pub unasked_bytes: f64,
    /// Failures since the peer's last success.
    pub failures_in_a_row: u32,
    /// In backoff until this time (milliseconds since 1970).
    pub retry_at_ms: Option<u64>,
    /// Banned until this time (milliseconds since 1970).
    pub banned_until_ms: Option<u64>,
}

impl Score {
    /// The reasons for the score, in words.
    pub fn reasons(&self, now_ms: u64) -> Vec<String> {
        let mut reasons = Vec::new();
        let time_left = |until_ms: u64| time::span(until_ms.saturating_sub(now_ms));

        if let Some(until) = self.banned_until_ms {
            reasons.push(format!("banned for {}", time_left(until)));
        }

        if self.evidence < 0.5 {
            reasons.push("not observed lately".into());
        } else {
            // Remove the prior, to show only what was observed.
            let good = (self.success * (self.evidence + 2.0 * PRIOR) - PRIOR) / self.evidence;
            reasons.push(format!(
                "{:.0} % of its answers are good",
                good.abs() * 100.0
            ));
        }

        if let (Some(first), Some(rate)) = (self.first_byte_ms, self.bytes_per_second) {
            reasons.push(format!(
                "{first:.0} ms to the first byte, {:.1} MB/s",
                rate / 1e6
            ));
        }

        if self.failures_in_a_row > 0 {
            let wait = self
                .retry_at_ms
                .map(|at| format!(", asked again in {}", time_left(at)))
                .unwrap_or_default();
            reasons.push(format!(
                "failures in a row: {}{wait}",
                self.failures_in_a_row
            ));
        }

        if self.unasked_bytes >= 1.0 {
            reasons.push(format!(
                "sent {:.1} MB that were not requested",
                self.unasked_bytes / 1e6
            ));
        }

        reasons
    }
}

impl Record {
    fn ban_for(&mut self, time: Duration, now_ms: u64) {
        self.banned_until_ms = self.banned_until_ms.max(now_ms + time.as_millis() as u64);
    }

    fn decay(&mut self, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(self.at_ms) as f64;
        if elapsed_ms > 0.0 {
            let factor = 0.5f64.powf(elapsed_ms / HALF_LIFE_MS);
            for value in [
                &mut self.good,
                &mut self.bad,
                &mut self.samples,
                &mut self.delivered,
                &mut self.unasked,
            ] {
                *value *= factor;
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

    /// Scales the evidence down to [`MAX_EVIDENCE`], keeping the success rate.
    fn cap(&mut self) {
        let sum = self.good + self.bad;
        if sum > MAX_EVIDENCE {
            self.good *= MAX_EVIDENCE / sum;
            self.bad *= MAX_EVIDENCE / sum;
        }
    }

    /// Adds a delivery to the moving averages of latency and rate.
    fn sample(&mut self, bytes: u64, first_byte: Duration, whole: Duration) {
        let first_ms = first_byte.as_secs_f64() * 1e3;
        if self.samples < 0.5 {
            self.first_byte_ms = first_ms;
            self.rate_s = 0.0;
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
        let mut record = self.clone();
        record.decay(now_ms);
        let success = (record.good + PRIOR) / (record.good + record.bad + 2.0 * PRIOR);

        // 0.5 at 100 ms and at 4 MB/s; without evidence speed is neutral.
        let latency = 100.0 / (100.0 + record.first_byte_ms);
        let rate = record.bytes_per_s / (record.bytes_per_s + 4e6);
        let trust = record.samples / (record.samples + 2.0);
        let speed = 0.5 + ((latency + rate) / 2.0 - 0.5) * trust;

        // Unrequested bytes scale the whole score down by their share of the traffic.
        let honesty = (UNASKED_ALLOWANCE / 4.0 + record.delivered)
            / (UNASKED_ALLOWANCE / 4.0 + record.delivered + record.unasked);

        let banned = record.banned_until_ms > now_ms;
        let value = if banned {
            0.0
        } else {
            ((0.8 * success + 0.2 * speed) * honesty).clamp(0.0, 1.0)
        };

        Score {
            value,
            success,
            evidence: record.good + record.bad,
            first_byte_ms: (record.samples > 0.01).then_some(record.first_byte_ms),
            bytes_per_second: (record.samples > 0.01).then_some(record.bytes_per_s),
            delivered_bytes: record.delivered,
            unasked_bytes: record.unasked,
            failures_in_a_row: record.streak,
            retry_at_ms: (record.retry_at_ms > now_ms).then_some(record.retry_at_ms),
            banned_until_ms: banned.then_some(record.banned_until_ms),
        }
    }

    /// The record's evidence, for eviction.
    fn weight(&self, now_ms: u64) -> f64 {
        let ban = if self.banned_until_ms > now_ms {
            MAX_EVIDENCE
        } else {
            0.0
        };
        let elapsed_ms = now_ms.saturating_sub(self.at_ms) as f64;
        (self.good + self.bad) * 0.5f64.powf(elapsed_ms / HALF_LIFE_MS) + ban
    }

    /// Whether all numbers of a stored record are in range.
    fn is_valid(&self) -> bool {
        let speed = [
            self.first_byte_ms,
            self.bytes_per_s,
            self.samples,
            self.rate_s,
        ];
        [self.good, self.bad, self.delivered, self.unasked]
            .iter()
            .chain(&speed)
            .all(|value| (0.0..=MAX_NUMBER).contains(value))
    }
}

/// The records of all observed peers.
#[derive(Debug, Default)]
pub(crate) struct ReputationTable {
    peers: HashMap<PeerId, Record>,
    dirty: HashSet<PeerId>,
}

impl ReputationTable {
    /// An empty table.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Records an observation of `peer` at `now_ms`; `jitter` in [0, 1) shortens the backoff after
    /// a failure.
    pub(crate) fn note(
        &mut self,
        peer: PeerId,
        observation: Observation,
        now_ms: u64,
        jitter: f64,
    ) {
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
            Observation::Timeout | Observation::HaveWithoutDelivery => {
                record.fail(TIMEOUT_WEIGHT, now_ms, jitter)
            }
            Observation::DialFailed => record.fail(DIAL_FAILURE_WEIGHT, now_ms, jitter),
            Observation::Unasked { bytes } => {
                record.unasked += bytes as f64;
                if record.unasked > UNASKED_ALLOWANCE.max(record.delivered / 10.0) {
                    record.ban_for(BAN_UNASKED, now_ms);
                }
            }
            Observation::BadBytes => {
                record.bad += BAD_BYTES_WEIGHT;
                record.cap();
                record.ban_for(BAN_BAD_BYTES, now_ms);
            }
        }

        self.dirty.insert(peer);
        if self.peers.len() > MAX_PEERS {
            self.evict(now_ms);
        }
    }

    /// Bans a peer until `until_ms`, and marks it as blocked by the operator.
    pub(crate) fn ban(&mut self, peer: PeerId, until_ms: u64, now_ms: u64) {
        let record = self.peers.entry(peer).or_default();
        record.decay(now_ms);
        record.at_ms = now_ms;
        record.banned_until_ms = until_ms;
        record.blocked = true;
        self.dirty.insert(peer);
    }

    /// Ends the ban of a peer, whatever its reason. False when there is none.
    pub(crate) fn unban(&mut self, peer: &PeerId, now_ms: u64) -> bool {
        let Some(record) = self
            .peers
            .get_mut(peer)
            .filter(|record| record.banned_until_ms > now_ms)
        else {
            return false;
        };

        record.banned_until_ms = 0;
        record.blocked = false;
        record.unasked = 0.0;
        self.dirty.insert(*peer);
        true
    }

    /// The peers that the operator has banned, and until when.
    pub(crate) fn blocked(&self, now_ms: u64) -> Vec<(PeerId, u64)> {
        self.peers
            .iter()
            .filter(|(_, record)| record.blocked && record.banned_until_ms > now_ms)
            .map(|(peer, record)| (*peer, record.banned_until_ms))
            .collect()
    }

    /// The score of `peer` at `now_ms`.
    pub(crate) fn score(&self, peer: &PeerId, now_ms: u64) -> Score {
        self.peers
            .get(peer)
            .cloned()
            .unwrap_or_default()
            .score(now_ms)
    }

    /// Whether requests may go to `peer` now: neither banned nor in backoff.
    pub(crate) fn usable(&self, peer: &PeerId, now_ms: u64) -> bool {
        self.peers
            .get(peer)
            .is_none_or(|record| record.banned_until_ms <= now_ms && record.retry_at_ms <= now_ms)
    }

    /// Whether `peer` has delivered blocks, as far as that has not decayed.
    pub(crate) fn has_delivered(&self, peer: &PeerId, now_ms: u64) -> bool {
        self.peers
            .get(peer)
            .is_some_and(|record| record.score(now_ms).delivered_bytes >= 1.0)
    }

    /// Every peer with a record and its score at `now_ms`, best first.
    pub(crate) fn scores(&self, now_ms: u64) -> Vec<(PeerId, Score)> {
        let mut all: Vec<_> = self
            .peers
            .iter()
            .map(|(peer, record)| (*peer, record.score(now_ms)))
            .collect();
        all.order_by(|a, b| b.1.value.total_cmp(&a.1.value).then_with(|| a.0.cmp(&b.0)));
        all
    }

    /// Takes the records that changed since the last call, to be saved: key and value, or `None`
    /// for an evicted peer.
    pub(crate) fn take_dirty(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let peers = &self.peers;
        self.dirty
            .drain()
            .map(|peer| (peer.to_bytes(), peers.get(&peer).map(cbor::to_vec)))
            .collect()
    }

    /// Restores one saved record. Returns false, and skips it, if it is corrupt or the table is
    /// full.
    pub(crate) fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let Ok(peer) = PeerId::from_bytes(key) else {
            return false;
        };
        let Ok(record) = cbor::from_slice::<Record>(value, MAX_RECORD_BYTES) else {
            return false;
        };
        if !record.is_valid() || self.peers.len() >= MAX_PEERS {
            return false;
        }

        self.peers.insert(peer, record);
        true
    }

    /// Evicts the sixteenth of the table that has the least evidence.
    fn evict(&mut self, now_ms: u64) {
        let mut weights: Vec<(f64, PeerId)> = self
            .peers
            .iter()
            .map(|(peer, record)| (record.weight(now_ms), *peer))
            .collect();
        weights.order_by(|a, b| a.0.total_cmp(&b.0));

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
    let mut input = ipfs_kit_base::fuzz::Input(data);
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
        #[ignore = "slow; .ci/run long runs it"]
        fn scores_stay_in_bounds_whatever_happens(
            observations in proptest::collection::vec(
                (any_observation(), 0u64..1 << 36, 0.0f64..1.0),
                1..200,
            ),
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
