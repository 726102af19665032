//! Tests of the Bitswap client against servers, with a simulated clock and network.

mod many_readers;
mod recovery;
mod slow;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proptest::prelude::*;

use ipfs_kit_base::{Block, Hash, time};

use super::*;
use crate::{
    exchange::{
        message::Version,
        server::{BitswapServer, ServerLimits, SizedEntry},
    },
    routing::reputation::ReputationTable,
};

const SIZE: u32 = 262_144;

fn cid(n: u32) -> Cid {
    *Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec())
        .unwrap()
        .cid()
}

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Behavior {
    Honest,
    /// Does not reply.
    Stalls,
    /// Sends HAVE and never delivers.
    Promises,
    /// Replies to every want with an unrequested block.
    Junk,
}

struct Node {
    id: PeerId,
    behavior: Behavior,
    has: BTreeSet<Cid>,
    delay: Duration,
    /// Bytes per second.
    rate: f64,
    busy_until: Instant,
    server: BitswapServer,
}

enum Event {
    Wants(usize, Vec<WantlistEntry>, bool),
    Presence(usize, Cid, bool),
    Block(usize, Cid),
    /// Progress of a message: node, message, received bytes.
    Part(usize, u64, usize),
}

struct Sim {
    start: Instant,
    now: Instant,
    seq: u64,
    queue: BTreeMap<(Instant, u64), Event>,
    client: BitswapClient,
    reputation: ReputationTable,
    nodes: Vec<Node>,
    got: Vec<(Cid, PeerId)>,
    /// Number of duplicates, and of requested blocks by node.
    late: u64,
    asked: Vec<usize>,
    searches: Vec<(SessionId, Cid)>,
    unasked: u64,
    /// Pseudo-random extra delay up to this many milliseconds, which reorders messages.
    jitter_ms: u64,
    seed: u64,
    /// Percentage of replies with a block that are lost, as after a stream reset.
    loss: u64,
    /// Whether the progress of messages is reported.
    parts: bool,
    /// The size of every block.
    size: u32,
    coming: BTreeMap<u64, u64>,
}

impl Sim {
    fn new(behaviors: &[Behavior], blocks: u32) -> Sim {
        let now = time::now();
        let node = |behavior: &Behavior| Node {
            id: PeerId::random(),
            behavior: *behavior,
            has: if *behavior == Behavior::Junk {
                BTreeSet::new()
            } else {
                (0..blocks).map(cid).collect()
            },
            delay: ms(5),
            rate: 500e6,
            busy_until: now,
            server: BitswapServer::new(ServerLimits::default()),
        };

        let mut sim = Sim {
            start: now,
            now,
            seq: 0,
            queue: BTreeMap::new(),
            client: BitswapClient::new(ClientLimits::default()),
            reputation: ReputationTable::new(),
            nodes: behaviors.iter().map(node).collect(),
            got: Vec::new(),
            late: 0,
            asked: vec![0; behaviors.len()],
            searches: Vec::new(),
            unasked: 0,
            jitter_ms: 0,
            seed: 1,
            loss: 0,
            parts: false,
            size: SIZE,
            coming: BTreeMap::new(),
        };

        for n in 0..sim.nodes.len() {
            sim.client.connected(sim.nodes[n].id, 0.5, true, now);
        }
        sim
    }

    fn wall(&self) -> u64 {
        1_700_000_000_000 + (self.now - self.start).as_millis() as u64
    }

    fn random(&mut self, below: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.seed >> 33) % below.max(1)
    }

    fn post(&mut self, delay: Duration, event: Event) {
        let jitter = self.random(self.jitter_ms + 1);
        self.seq += 1;
        self.queue
            .insert((self.now + delay + ms(jitter), self.seq), event);
    }

    fn want_all(&mut self, session: SessionId, blocks: impl IntoIterator<Item = u32>) {
        for n in blocks {
            assert!(self.client.want(session, cid(n), self.now));
        }
        self.act();
    }

    fn act(&mut self) {
        loop {
            let actions = self.client.take_actions();
            if actions.is_empty() {
                return;
            }

            for action in actions {
                match action {
                    Action::Wake(peer) => {
                        let Some(n) = self.nodes.iter().position(|p| p.id == peer) else {
                            continue;
                        };
                        while let Some((entries, full)) = self.client.drain(&peer, 512) {
                            let blocks = entries
                                .iter()
                                .filter(|e| !e.cancel && e.kind == WantKind::Block)
                                .count();
                            self.asked[n] += blocks;
                            let delay = self.nodes[n].delay;
                            self.post(delay, Event::Wants(n, entries, full));
                        }
                    }
                    Action::Note(peer, observation) => {
                        let wall = self.wall();
                        self.reputation.note(peer, observation, wall, 0.0);
                        let score = self.reputation.score(&peer, wall);
                        let usable = score.banned_until_ms.is_none();
                        let value = if self.reputation.usable(&peer, wall) {
                            score.value
                        } else {
                            score.value.min(0.1)
                        };
                        self.client.rate(&peer, value, usable);
                    }
                    Action::Search { session, cid } => self.searches.push((session, cid)),
                }
            }
        }
    }

    fn serve(&mut self, n: usize) {
        let size = self.size as usize;
        while let Some(job) = self.nodes[n].server.pop() {
            self.nodes[n].server.sent(&job.peer, job.bytes);
            let delay = self.nodes[n].delay;
            for (cid, have) in job.presences {
                self.post(delay, Event::Presence(n, cid, have));
            }

            for (cid, _) in job.blocks {
                if self.nodes[n].behavior == Behavior::Promises {
                    continue;
                }

                let node = &mut self.nodes[n];
                let took = Duration::from_secs_f64(f64::from(self.size) / node.rate);
                let begins = node.busy_until.max(self.now);
                node.busy_until = begins + took;

                if self.parts {
                    let message = self.seq;
                    let pieces = (took.as_millis() as u32 / 200).max(1);
                    for piece in 0..=pieces {
                        let at = delay + (begins - self.now) + took * piece / pieces;
                        let received = size / pieces as usize * piece as usize;
                        self.post(
                            at,
                            Event::Part(n, message, if piece == pieces { size } else { received }),
                        );
                    }
                }

                let delay = delay + (self.nodes[n].busy_until - self.now);
                if self.random(100) < self.loss {
                    continue;
                }
                self.post(delay, Event::Block(n, cid));
            }
        }
    }

    /// Runs until there are no more events, or for `limit`.
    fn run(&mut self, limit: Duration) {
        let end = self.now + limit;
        self.act();

        loop {
            let next = self.queue.keys().next().map(|k| k.0);
            let deadline = self.client.next_deadline();
            let Some(at) = next
                .into_iter()
                .chain(deadline)
                .min()
                .filter(|at| *at <= end)
            else {
                self.now = end;
                return;
            };

            self.now = self.now.max(at);
            if next.is_none_or(|n| n > self.now) {
                self.client.tick(self.now);
                self.act();
                continue;
            }

            let Some((_, event)) = self.queue.pop_first() else {
                return;
            };

            // Most events are parts of a message. They end no want, and a check reads all wants.
            let is_part = matches!(event, Event::Part(..));
            self.handle(event);
            self.act();
            if !is_part {
                self.check();
            }
        }
    }

    fn handle(&mut self, event: Event) {
        let size = self.size as usize;
        let me = PeerId::from_bytes(&[0, 1, 7]).unwrap_or_else(|_| self.nodes[0].id);

        match event {
            Event::Wants(n, entries, full) => {
                let node = &mut self.nodes[n];
                match node.behavior {
                    Behavior::Stalls => {}
                    Behavior::Junk => {
                        for _ in entries.iter().filter(|e| !e.cancel) {
                            let junk = 1_000_000 + self.seq as u32;
                            self.post(ms(1), Event::Block(n, cid(junk)));
                        }
                    }
                    _ => {
                        let asked: Vec<SizedEntry> = entries
                            .into_iter()
                            .map(|entry| SizedEntry {
                                entry,
                                size: node.has.contains(&entry.cid).then_some(self.size),
                            })
                            .collect();
                        node.server.wants(me, Version::V1_2, full, asked);
                        self.serve(n);
                    }
                }
            }
            Event::Part(n, message, received) => {
                let id = self.nodes[n].id;
                let now = self.now;
                let client = &mut self.client;
                let whole = received == size;
                let number = *self
                    .coming
                    .entry(message)
                    .or_insert_with(|| client.message_started(&id, size, now));
                client.message_progress(&id, number, received, now);
                if whole {
                    // The block is delivered at the same time.
                    client.message_ended(&id, number);
                }
            }
            Event::Presence(n, cid, have) => {
                self.client.presence(self.nodes[n].id, &cid, have, self.now)
            }
            Event::Block(n, cid) => {
                let id = self.nodes[n].id;
                match self.client.inspect(id, &cid, size, self.now) {
                    Verdict::Wanted(wanted) => {
                        assert_eq!(
                            self.client
                                .arrived(id, &[(wanted, self.size)], self.now, self.now),
                            [true]
                        );
                        self.got.push((wanted, id));
                    }
                    Verdict::Late => {
                        self.late += 1;
                        self.client.duplicate(&id, size, self.now);
                    }
                    Verdict::Unasked => self.unasked += 1,
                }
            }
        }
    }

    /// Checks the invariants of the client.
    fn check(&self) {
        for peer in self.client.peers.values() {
            assert_eq!(
                peer.inflight,
                peer.requests.values().map(|a| a.bytes).sum::<usize>()
            );
            for cid in peer.requests.keys() {
                assert!(
                    self.client.wants.contains_key(cid),
                    "a request for an unwanted block"
                );
            }
        }

        for (cid, want) in &self.client.wants {
            assert!(!want.sessions.is_empty());
            for id in &want.sessions {
                let session = &self.client.sessions[id];
                assert!(session.wants.contains(cid));
                assert!(
                    !want.requests.is_empty() || session.queue.contains(cid),
                    "a want that is neither requested nor queued"
                );
            }
        }
    }

    fn from(&self, n: usize) -> usize {
        self.got
            .iter()
            .filter(|(_, id)| *id == self.nodes[n].id)
            .count()
    }
}

#[test]
fn a_known_provider_is_asked_for_blocks_directly_and_deeply() {
    let mut sim = Sim::new(&[Behavior::Honest], 400);
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);

    sim.want_all(session, 0..400);
    let before = sim.client.peers[&sim.nodes[0].id].requests.len();
    assert!(before >= 15, "{before} blocks in flight");

    sim.run(ms(5000));
    assert_eq!((sim.got.len(), sim.late, sim.unasked), (400, 0, 0));
    assert_eq!(sim.asked, [400]);
    assert_eq!(
        sim.searches,
        [(session, cid(0))],
        "searched at once, and once"
    );
    assert!(sim.reputation.score(&sim.nodes[0].id, sim.wall()).value > 0.5);
}

#[test]
fn want_haves_find_the_provider() {
    let mut sim = Sim::new(&[Behavior::Honest; 6], 10);
    (0..5).for_each(|n| sim.nodes[n].has.clear());
    let session = sim.client.open(cid(0));

    sim.want_all(session, 0..10);
    sim.run(ms(500));

    assert_eq!((sim.got.len(), sim.from(5)), (10, 10));
    assert_eq!(
        sim.asked[..5],
        [0; 5],
        "only presence was asked of the others"
    );
    let report = sim.client.report(session);
    assert_eq!((report.asked, report.refused), (6, 5));
}

#[test]
fn a_refusal_moves_on_at_once() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 1);
    sim.nodes[0].has.clear();
    let session = sim.client.open(cid(0));
    sim.client.rate(&sim.nodes[0].id, 0.9, true);
    sim.client.provider(session, sim.nodes[0].id, sim.now);
    sim.client.provider(session, sim.nodes[1].id, sim.now);

    sim.want_all(session, 0..1);
    sim.run(ms(25));

    assert_eq!(sim.from(1), 1, "two round trips of 10 ms each");
    assert_eq!(sim.asked, [1, 1]);
}

#[test]
fn a_stalling_provider_delays_no_fetch_and_ranks_last_in_the_next() {
    for behavior in [Behavior::Stalls, Behavior::Promises] {
        let mut sim = Sim::new(&[behavior, Behavior::Honest], 200);
        let session = sim.client.open(cid(0));
        // The stalling peer has the better score at first.
        sim.client.rate(&sim.nodes[0].id, 0.6, true);
        (0..2).for_each(|n| sim.client.provider(session, sim.nodes[n].id, sim.now));

        sim.want_all(session, 0..100);
        assert!(sim.asked[0] > 0, "{behavior:?}");
        sim.run(ms(3000));
        assert_eq!(sim.from(1), 100, "{behavior:?}");

        sim.client.close(session);
        let bad = sim.reputation.score(&sim.nodes[0].id, sim.wall()).value;
        let good = sim.reputation.score(&sim.nodes[1].id, sim.wall()).value;
        assert!(bad < 0.42 && good > 0.5, "{behavior:?}: {bad} {good}");

        // After a restart only the reputation is left.
        let mut restarted = ReputationTable::new();
        sim.reputation
            .take_dirty()
            .into_iter()
            .for_each(|(k, v)| assert!(restarted.restore(&k, &v.unwrap())));
        sim.reputation = restarted;
        sim.client = BitswapClient::new(ClientLimits::default());
        for node in &sim.nodes {
            sim.client.connected(
                node.id,
                sim.reputation.score(&node.id, sim.wall()).value,
                true,
                sim.now,
            );
        }

        sim.asked = vec![0; 2];
        let session = sim.client.open(cid(100));
        (0..2).for_each(|n| sim.client.provider(session, sim.nodes[n].id, sim.now));
        sim.want_all(session, 100..200);
        sim.run(ms(3000));
        assert_eq!(sim.asked, [0, 100], "{behavior:?}");
        assert_eq!(sim.got.len(), 200);
    }
}

#[test]
fn only_peers_that_have_delivered_are_waited_for_before_a_search() {
    let mut sim = Sim::new(&[Behavior::Honest], 1);
    let first = sim.client.open(cid(0));
    sim.want_all(first, 0..1);

    assert!(
        !sim.client.may_deliver(first),
        "an unknown peer may never answer"
    );
    sim.run(ms(100));

    let second = sim.client.open(cid(1));
    sim.want_all(second, 1..2);
    assert!(sim.client.may_deliver(second));
    sim.run(ms(100));
    assert!(
        sim.client.is_waiting(second) && !sim.client.may_deliver(second),
        "it has refused the block"
    );
}

#[test]
fn a_late_block_is_hedged_after_the_peers_own_p95_not_after_a_timeout() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 100);
    sim.nodes[1].delay = ms(8);
    let session = sim.client.open(cid(0));
    (0..2).for_each(|n| sim.client.provider(session, sim.nodes[n].id, sim.now));

    for n in 0..20 {
        sim.want_all(session, n..n + 1);
        sim.run(ms(40));
    }
    assert_eq!((sim.got.len(), sim.client.hedges()), (20, 0));
    assert_eq!(sim.from(0), 20, "the nearer one");

    sim.nodes[0].behavior = Behavior::Stalls;
    sim.want_all(session, 50..51);
    sim.run(ms(100));
    assert_eq!((sim.from(1), sim.client.hedges()), (1, 1));
}

#[test]
fn a_disconnected_peers_blocks_go_to_others() {
    let mut sim = Sim::new(&[Behavior::Stalls, Behavior::Honest], 50);
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);
    sim.want_all(session, 0..10);
    assert!(sim.asked[0] == 10);

    sim.client.provider(session, sim.nodes[1].id, sim.now);
    sim.client.disconnected(&sim.nodes[0].id, sim.now);
    sim.run(ms(100));
    assert_eq!(sim.from(1), 10);
}

#[test]
fn sessions_share_wants_and_cancel_only_their_own() {
    let mut sim = Sim::new(&[Behavior::Honest], 10);
    let a = sim.client.open(cid(0));
    let b = sim.client.open(cid(1));
    sim.client.provider(a, sim.nodes[0].id, sim.now);
    sim.want_all(a, 0..5);
    sim.want_all(b, 0..5);

    sim.client.unwant(a, &cid(3));
    sim.client.close(a);
    sim.act();
    sim.run(ms(100));

    assert_eq!((sim.got.len(), sim.asked[0]), (5, 5));
    assert_eq!(sim.client.wants(), 0);
}

#[test]
fn late_blocks_are_not_charged_and_unrequested_ones_are() {
    let mut sim = Sim::new(&[Behavior::Honest, Behavior::Honest], 10);
    let peer = sim.nodes[0].id;
    let other = sim.nodes[1].id;
    let session = sim.client.open(cid(0));
    sim.client.provider(session, peer, sim.now);
    sim.want_all(session, 0..1);
    sim.client.unwant(session, &cid(0));
    sim.act();

    assert_eq!(
        sim.client.inspect(peer, &cid(0), 10, sim.now),
        Verdict::Late
    );
    assert!(sim.client.take_actions().is_empty());

    assert_eq!(
        sim.client.inspect(peer, &cid(0), 10, sim.now),
        Verdict::Unasked,
        "one asking covers one copy"
    );
    assert_eq!(
        sim.client.inspect(other, &cid(0), 10, sim.now),
        Verdict::Unasked
    );
    let notes = sim.client.take_actions();
    assert_eq!(
        notes,
        [peer, other].map(|p| Action::Note(p, Observation::Unasked { bytes: 10 }))
    );

    let twin = Cid::new_v1(Codec::DagPb.code(), *cid(5).hash());
    sim.want_all(session, 5..6);
    assert_eq!(
        sim.client.inspect(peer, &twin, 10, sim.now),
        Verdict::Wanted(cid(5)),
        "the same bytes by another name"
    );
}

#[test]
fn a_peer_that_sends_wrong_blocks_is_charged_and_another_delivers() {
    let mut sim = Sim::new(&[Behavior::Junk, Behavior::Honest], 40);
    let session = sim.client.open(cid(0));
    sim.client.rate(&sim.nodes[0].id, 0.6, true);
    (0..2).for_each(|n| sim.client.provider(session, sim.nodes[n].id, sim.now));

    sim.want_all(session, 0..40);
    sim.run(ms(2000));

    assert_eq!(sim.from(1), 40);
    assert!(sim.unasked > 0);
    let wall = sim.wall();
    assert!(
        sim.reputation.score(&sim.nodes[0].id, wall).value
            < sim.reputation.score(&sim.nodes[1].id, wall).value
    );
}

#[test]
fn a_missing_block_is_searched_with_backoff_among_more_peers() {
    let mut sim = Sim::new(&[Behavior::Honest; 30], 0);
    let session = sim.client.open(cid(0));
    sim.want_all(session, 0..1);
    assert_eq!(sim.searches.len(), 1);
    assert_eq!(
        sim.client.report(session).asked,
        ClientLimits::default().probe_first
    );

    for _ in 0..60 {
        sim.run(ms(1000));
        for (id, _) in std::mem::take(&mut sim.searches) {
            sim.client.search_done(id, sim.now);
        }
    }
    let report = sim.client.report(session);
    assert_eq!((report.asked, report.refused), (30, 30));
    assert!((4..=9).contains(&report.searches), "{report:?}");

    // Once a peer stores the block, it is delivered without another request.
    sim.nodes[7].has.insert(cid(0));
    sim.nodes[7].server.came(&cid(0), SIZE);
    sim.serve(7);
    sim.run(ms(100));
    assert_eq!(sim.from(7), 1);
}

#[test]
fn a_new_peer_gets_pending_wants_at_once() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 1);
    sim.client.disconnected(&sim.nodes[1].id, sim.now);
    sim.nodes[0].has.clear();
    let session = sim.client.open(cid(0));
    sim.want_all(session, 0..1);
    sim.run(ms(50));
    assert!(sim.got.is_empty());

    sim.client.connected(sim.nodes[1].id, 0.5, true, sim.now);
    sim.run(ms(30));
    assert_eq!(sim.from(1), 1);
}

#[test]
fn a_session_that_waits_for_its_turn_at_a_provider_needs_no_search_yet() {
    let mut sim = Sim::new(&[Behavior::Honest], 200);
    sim.nodes[0].rate = 10e6;
    let mut open = |n| {
        let session = sim.client.open(cid(n));
        sim.client.provider(session, sim.nodes[0].id, sim.now);
        sim.want_all(session, n..n + 1);
        session
    };
    let sessions: Vec<_> = (0..200).map(&mut open).collect();
    let first = sessions[0];
    let last = sessions[199];

    assert!(
        sim.client.may_deliver(last),
        "it is behind the provider's window"
    );
    assert_eq!(sim.client.first_block_progress(last), None);

    sim.run(ms(1_000));
    assert!(
        sim.client.is_waiting(last)
            && sim.client.first_block_progress(last) > Some(sim.start + ms(900))
    );
    assert_eq!(sim.client.first_block_progress(first), None);
}
