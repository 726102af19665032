//! Tests of the Bitswap server.

use proptest::prelude::*;

use ipfs_kit_base::{Block, Codec, Hash};

use super::*;

fn cid(n: u32) -> Cid {
    *Block::new(Codec::Raw, Hash::Sha2_256, n.to_be_bytes().to_vec())
        .unwrap()
        .cid()
}

fn ask(n: u32, kind: WantKind, size: Option<u32>) -> SizedEntry {
    SizedEntry {
        entry: WantlistEntry {
            cid: cid(n),
            priority: 1,
            kind,
            cancel: false,
            send_dont_have: true,
        },
        size,
    }
}

fn block(n: u32, size: u32) -> SizedEntry {
    ask(n, WantKind::Block, Some(size))
}

fn server() -> BitswapServer {
    BitswapServer::new(ServerLimits::default())
}

#[test]
fn blocks_presences_and_small_blocks_instead_of_haves() {
    let mut s = server();
    let peer = PeerId::random();
    s.wants(
        peer,
        Version::V1_2,
        false,
        [
            block(1, 300_000),
            ask(2, WantKind::Have, Some(1024)),
            ask(3, WantKind::Have, Some(1025)),
            ask(4, WantKind::Block, None),
            ask(5, WantKind::Have, None),
        ],
    );

    let job = s.pop().unwrap();
    assert_eq!(job.blocks, [(cid(1), true), (cid(2), true)]);
    assert_eq!(
        job.presences,
        [(cid(3), true), (cid(4), false), (cid(5), false)]
    );
    assert_eq!(s.pop(), None);
    assert_eq!(s.wants_of(&peer), 2, "the missing ones stay");

    assert!(s.came(&cid(4), 10) && s.came(&cid(5), 5000));
    let job = s.pop().unwrap();
    assert_eq!(
        (job.blocks, job.presences),
        (vec![(cid(4), true)], vec![(cid(5), true)])
    );
    assert!(!s.is_awaited() && s.wants_of(&peer) == 0);
}

#[test]
fn a_short_queue_leaves_in_small_replies_and_a_long_one_in_one() {
    for (wanted, expected) in [(32, &[7, 7, 7, 7, 4][..]), (500, &[500])] {
        let mut s = server();
        s.wants(
            PeerId::random(),
            Version::V1_2,
            false,
            (0..wanted).map(|n| block(n, 1024)),
        );

        let replies: Vec<usize> = std::iter::from_fn(|| s.pop())
            .map(|job| job.blocks.len())
            .collect();
        assert_eq!(replies, expected);
    }
}

#[test]
fn peers_before_1_2_get_no_presences() {
    let mut s = server();
    s.wants(
        PeerId::random(),
        Version::V1_1,
        false,
        [ask(1, WantKind::Block, None)],
    );
    assert_eq!(s.pop(), None);

    assert!(s.came(&cid(1), 10));
    assert_eq!(s.pop().unwrap().blocks, [(cid(1), false)]);
}

#[test]
fn cancels_upgrades_and_full_lists() {
    let mut s = server();
    let peer = PeerId::random();
    s.wants(
        peer,
        Version::V1_2,
        false,
        [
            block(1, 10),
            block(2, 10),
            ask(3, WantKind::Have, Some(5000)),
        ],
    );

    let cancel = WantlistEntry {
        cancel: true,
        ..block(1, 0).entry
    };
    s.wants(
        peer,
        Version::V1_2,
        false,
        [
            SizedEntry {
                entry: cancel,
                size: None,
            },
            block(3, 5000),
        ],
    );
    s.wants(
        peer,
        Version::V1_2,
        false,
        [ask(3, WantKind::Have, Some(5000))],
    );
    assert_eq!(s.pop().unwrap().blocks, [(cid(2), true), (cid(3), true)]);

    s.wants(
        peer,
        Version::V1_2,
        false,
        [block(4, 10), ask(5, WantKind::Block, None)],
    );
    s.wants(peer, Version::V1_2, true, [block(6, 10)]);
    assert_eq!(s.pop().unwrap().blocks, [(cid(6), true)]);
    assert!(!s.is_awaited());

    let identity = Block::new(Codec::Raw, Hash::Identity, &b"hi"[..]).unwrap();
    let entry = WantlistEntry {
        cid: *identity.cid(),
        ..block(0, 0).entry
    };
    s.wants(
        peer,
        Version::V1_2,
        false,
        [SizedEntry {
            entry,
            size: Some(2),
        }],
    );
    assert_eq!((s.pop(), s.wants_of(&peer)), (None, 0));
}

#[test]
fn urgent_wants_go_first() {
    let mut s = server();
    let peer = PeerId::random();
    let with = |n, priority| {
        let a = block(n, 10);
        SizedEntry {
            entry: WantlistEntry {
                priority,
                ..a.entry
            },
            ..a
        }
    };

    s.wants(
        peer,
        Version::V1_2,
        false,
        [with(1, 1), with(2, 5), with(3, 5), with(4, 9)],
    );

    let order: Vec<Cid> = s.pop().unwrap().blocks.into_iter().map(|b| b.0).collect();
    assert_eq!(order, [cid(4), cid(2), cid(3), cid(1)]);
}

#[test]
fn wantlists_are_capped_also_full_ones() {
    for full in [false, true] {
        let mut s = server();
        let peer = PeerId::random();
        s.wants(peer, Version::V1_2, full, (0..3000).map(|n| block(n, 10)));
        assert_eq!(s.wants_of(&peer), 1024);

        let urgent = WantlistEntry {
            priority: 100,
            ..block(9000, 0).entry
        };
        s.wants(
            peer,
            Version::V1_2,
            false,
            [SizedEntry {
                entry: urgent,
                size: Some(10),
            }],
        );
        assert_eq!(s.wants_of(&peer), 1024);
        assert_eq!(s.pop().unwrap().blocks[0].0, cid(9000));
    }

    let mut s = server();
    let peer = PeerId::random();
    s.wants(
        peer,
        Version::V1_2,
        false,
        (0..1024).map(|n| ask(n, WantKind::Have, None)),
    );
    s.wants(peer, Version::V1_2, false, [block(5000, 10)]);
    assert_eq!(s.wants_of(&peer), 1024, "a missing one was evicted");
    assert!(s.pop().unwrap().blocks.iter().any(|b| b.0 == cid(5000)));
}

#[test]
fn a_greedy_peer_does_not_starve_a_modest_one() {
    let mut s = server();
    let greedy = PeerId::random();
    let modest = PeerId::random();
    s.wants(
        greedy,
        Version::V1_2,
        false,
        (0..1000).map(|n| block(n, 262_144)),
    );
    for _ in 0..10 {
        let job = s.pop().unwrap();
        assert!(job.bytes <= ServerLimits::default().reply_bytes);
        s.sent(&job.peer, job.bytes);
    }

    s.wants(
        modest,
        Version::V1_2,
        false,
        (2000..2004).map(|n| block(n, 262_144)),
    );
    let mut turns = Vec::new();
    for _ in 0..2 {
        let job = s.pop().unwrap();
        s.sent(&job.peer, job.bytes);
        turns.push(job.peer);
    }

    assert!(turns.contains(&modest), "{turns:?}");
}

#[test]
fn budgets_hold_a_slow_peer_back() {
    let mut s = server();
    let peer = PeerId::random();
    s.wants(
        peer,
        Version::V1_2,
        false,
        (0..1000).map(|n| block(n, 262_144)),
    );

    let jobs: Vec<ReplyJob> = std::iter::from_fn(|| s.pop()).collect();
    let out: usize = jobs.iter().map(|j| j.bytes).sum();
    let limits = ServerLimits::default();
    assert!(
        out <= limits.peer_bytes && out + limits.reply_bytes > limits.peer_bytes,
        "{out}"
    );

    s.sent(&peer, jobs[0].bytes);
    s.sent(&peer, jobs[1].bytes);
    assert!(s.pop().is_some());

    s.gone(&peer);
    for job in &jobs[2..] {
        s.sent(&peer, job.bytes);
    }
    assert_eq!((s.pop(), s.partners()), (None, 0));
}

#[test]
fn slow_readers_do_not_block_a_new_peer() {
    for slow in [1, 20, 60] {
        let mut s = server();
        for _ in 0..slow {
            s.wants(
                PeerId::random(),
                Version::V1_2,
                false,
                (0..100).map(|n| block(n, 262_144)),
            );
        }
        // No reply is sent.
        while s.pop().is_some() {}

        let new_peer = PeerId::random();
        s.wants(new_peer, Version::V1_2, false, [block(1, 262_144)]);
        assert_eq!(s.pop().map(|job| job.peer), Some(new_peer), "beside {slow}");
    }
}

#[test]
fn peers_that_never_read_large_blocks_do_not_block_a_new_peer() {
    for (slow, size) in [
        (40, 1 << 20),
        (40, 2_097_152),
        (40, 4 << 20),
        (100, 262_144),
    ] {
        let mut s = server();
        for _ in 0..slow {
            s.wants(
                PeerId::random(),
                Version::V1_2,
                false,
                (0..100).map(|n| block(n, size)),
            );
        }
        while s.pop().is_some() {}

        let new_peer = PeerId::random();
        s.wants(new_peer, Version::V1_2, false, [block(1, 262_144)]);
        assert_eq!(
            s.pop().map(|job| job.peer),
            Some(new_peer),
            "beside {slow} with blocks of {size}"
        );
        assert!(
            s.outstanding <= ServerLimits::default().total_bytes * 2 + size as usize,
            "{} bytes",
            s.outstanding
        );
    }
}

#[test]
fn a_block_in_an_outstanding_reply_is_sent_again_only_after_a_failure() {
    let mut s = server();
    let peer = PeerId::random();
    s.wants(peer, Version::V1_2, false, [block(1, 300_000)]);
    let job = s.pop().unwrap();

    s.wants(peer, Version::V1_2, false, [block(1, 300_000)]);
    s.wants(peer, Version::V1_2, true, [block(1, 300_000)]);
    assert_eq!(s.pop(), None);
    s.sent(&peer, job.bytes);
    assert_eq!(s.pop(), None, "it has left");

    s.wants(peer, Version::V1_2, false, [block(1, 300_000)]);
    let job = s.pop().expect("it is requested again");
    s.wants(peer, Version::V1_2, false, [block(1, 300_000)]);
    s.failed(&peer, job.bytes);
    let job = s.pop().expect("it was asked for again and did not leave");

    s.wants(peer, Version::V1_2, false, [block(1, 300_000)]);
    let cancel = WantlistEntry {
        cancel: true,
        ..block(1, 0).entry
    };
    s.wants(
        peer,
        Version::V1_2,
        false,
        [SizedEntry {
            entry: cancel,
            size: None,
        }],
    );
    s.failed(&peer, job.bytes);
    assert_eq!(s.pop(), None, "it is not wanted any more");
}

#[test]
fn a_want_for_a_block_removed_before_the_reply_stays() {
    let mut s = server();
    let peer = PeerId::random();
    s.wants(peer, Version::V1_2, false, [block(1, 300_000)]);
    let job = s.pop().unwrap();

    s.vanished(&peer, &cid(1));
    s.sent(&peer, job.bytes);
    assert_eq!(
        (s.pop(), s.missing(&peer)),
        (None, vec![cid(1)]),
        "the peer was told already"
    );

    assert!(s.came(&cid(1), 300_000));
    assert_eq!(s.pop().unwrap().blocks, [(cid(1), false)]);
}

#[derive(Clone, Debug)]
enum Op {
    Want(usize, u32, WantKind, i32, Option<u32>),
    Cancel(usize, u32),
    Full(usize, u32),
    Came(u32),
    Pop,
    SentAll,
    Gone(usize),
}

fn any_op() -> impl Strategy<Value = Op> {
    let kind = prop_oneof![Just(WantKind::Block), Just(WantKind::Have)];
    prop_oneof![
        8 => (0usize..3, 0u32..40, kind, 0i32..4, proptest::option::of(1u32..2_000_000))
            .prop_map(|(p, n, k, prio, size)| Op::Want(p, n, k, prio, size)),
        3 => (0usize..3, 0u32..40).prop_map(|(p, n)| Op::Cancel(p, n)),
        1 => (0usize..3, 0u32..40).prop_map(|(p, n)| Op::Full(p, n)),
        2 => (0u32..40).prop_map(Op::Came),
        4 => Just(Op::Pop),
        2 => Just(Op::SentAll),
        1 => (0usize..3).prop_map(Op::Gone),
    ]
}

proptest! {
    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn nothing_unwanted_is_sent_and_budgets_hold(
        ops in proptest::collection::vec(any_op(), 1..300),
    ) {
        let limits = ServerLimits { wants_per_peer: 16, ..Default::default() };
        let mut s = BitswapServer::new(limits);
        let peers: Vec<PeerId> = (0..3).map(|_| PeerId::random()).collect();
        let mut wanted: HashSet<(PeerId, Cid)> = HashSet::new();
        let mut out: Vec<ReplyJob> = Vec::new();

        for op in ops {
            match op {
                Op::Want(p, n, kind, priority, size) => {
                    let entry = WantlistEntry {
                        cid: cid(n),
                        priority,
                        kind,
                        cancel: false,
                        send_dont_have: true,
                    };
                    s.wants(peers[p], Version::V1_2, false, [SizedEntry { entry, size }]);
                    wanted.insert((peers[p], cid(n)));
                }
                Op::Cancel(p, n) => {
                    let entry = WantlistEntry { cancel: true, ..block(n, 0).entry };
                    s.wants(peers[p], Version::V1_2, false, [SizedEntry { entry, size: None }]);
                    wanted.remove(&(peers[p], cid(n)));
                }
                Op::Full(p, n) => {
                    s.wants(peers[p], Version::V1_2, true, [block(n, 10)]);
                    wanted.retain(|(q, _)| *q != peers[p]);
                    wanted.insert((peers[p], cid(n)));
                }
                Op::Came(n) => {
                    s.came(&cid(n), 100);
                }
                Op::Pop => {
                    if let Some(job) = s.pop() {
                        prop_assert!(job.blocks.len() + job.presences.len() > 0);
                        for c in job.blocks.iter().chain(&job.presences).map(|b| b.0) {
                            prop_assert!(wanted.contains(&(job.peer, c)));
                        }
                        out.push(job);
                    }
                }
                Op::SentAll => out.drain(..).for_each(|j| s.sent(&j.peer, j.bytes)),
                Op::Gone(p) => {
                    s.gone(&peers[p]);
                    wanted.retain(|(q, _)| *q != peers[p]);
                }
            }

            for p in &peers {
                prop_assert!(s.wants_of(p) <= 16);
            }
            for ledger in s.peers.values() {
                let queued_bytes: usize = ledger.queue.values().map(|q| q.bytes).sum();
                let missing = ledger.wants.values().filter(|w| w.missing).count();
                prop_assert_eq!(ledger.queued_bytes, queued_bytes);
                prop_assert_eq!(ledger.missing.len(), missing);
            }
        }

        for p in &peers {
            s.gone(p);
        }
        prop_assert!(s.waiting.is_empty() && s.active.is_empty());
    }
}
