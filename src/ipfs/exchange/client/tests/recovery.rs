//! Sans-IO: recovery of the client from lost, late and duplicate messages; one honest peer is
//! enough.

use super::*;

#[test]
fn blocks_stored_by_other_tasks_free_the_window() {
    let mut sim = Sim::new(&[Behavior::Stalls], 0);
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);
    sim.want_all(session, 0..100);
    let asked = sim.asked[0];
    assert!(asked < 90, "the window is full after {asked}");

    (0..10).for_each(|n| sim.client.came(&cid(n), sim.now));
    sim.act();
    assert!(sim.asked[0] >= asked + 10, "{} after {asked}", sim.asked[0]);
    sim.check();
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_blocked_session_gets_the_window_of_another() {
    let mut sim = Sim::new(&[Behavior::Honest], 400);
    let big = sim.client.open(cid(0));
    let small = sim.client.open(cid(300));
    for session in [big, small] {
        sim.client.provider(session, sim.nodes[0].id, sim.now);
    }

    sim.want_all(big, 0..300);
    sim.want_all(small, 300..310);
    sim.run(ms(5000));
    assert_eq!((sim.got.len(), sim.late), (310, 0));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn lost_replies_are_requested_again_from_the_only_peer() {
    for (loss, limit) in [(5, 30), (30, 60), (60, 120)] {
        let mut sim = Sim::new(&[Behavior::Honest], 250);
        sim.loss = loss;
        let session = sim.client.open(cid(0));
        sim.client.provider(session, sim.nodes[0].id, sim.now);

        sim.want_all(session, 0..250);
        sim.run(Duration::from_secs(limit));

        assert_eq!(
            sim.got.len(),
            250,
            "with {loss} of a hundred lost, after {limit} s"
        );
        assert_eq!(sim.unasked, 0);
        assert!(
            sim.late < 25,
            "{} duplicates with {loss} of a hundred lost",
            sim.late
        );
    }
}

#[test]
fn a_silent_only_peer_gets_requests_again_and_at_once_in_the_next_session() {
    let mut sim = Sim::new(&[Behavior::Stalls], 120);
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);
    sim.want_all(session, 0..100);
    sim.run(Duration::from_secs(20));
    assert!(sim.got.is_empty());
    assert!(
        sim.asked[0] < 100,
        "{} wants told to a silent peer",
        sim.asked[0]
    );

    sim.client.close(session);
    sim.act();
    sim.nodes[0].behavior = Behavior::Honest;
    let session = sim.client.open(cid(100));
    sim.want_all(session, 100..120);
    sim.run(ms(1000));
    assert_eq!(sim.got.len(), 20, "there is no other peer");
}

#[test]
fn received_blocks_are_not_requested_again_before_they_are_stored() {
    let mut sim = Sim::new(&[Behavior::Stalls], 40);
    let peer = sim.nodes[0].id;
    let session = sim.client.open(cid(0));
    sim.client.provider(session, peer, sim.now);
    sim.want_all(session, 0..15);
    let asked = sim.asked[0];

    // Bytes arrive for longer than any timeout while the store is slow.
    for _ in 0..20 {
        sim.run(ms(500));
        sim.client.heard(&peer, sim.now);
    }
    assert_eq!(sim.asked[0], asked);

    // A delivery after the timeout: the other blocks are awaited without repeating their entries.
    sim.run(Duration::from_secs(15));
    let told = sim.asked[0];
    sim.client
        .arrived(peer, &[(cid(0), SIZE)], sim.now, sim.now);
    sim.act();
    assert_eq!(sim.asked[0], told);
    sim.check();
}

#[test]
fn wants_are_cancelled_at_refusing_peers_after_delivery() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 100);
    sim.nodes[0].has.clear();
    sim.client.disconnected(&sim.nodes[1].id, sim.now);
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);
    sim.want_all(session, 0..100);
    sim.run(ms(4000));
    assert!(
        sim.asked[0] > ClientLimits::default().probe_blocks,
        "{} refused",
        sim.asked[0]
    );

    sim.client.connected(sim.nodes[1].id, 0.5, true, sim.now);
    sim.client.provider(session, sim.nodes[1].id, sim.now);
    sim.run(ms(3000));
    assert_eq!(sim.from(1), 100);
    assert_eq!(
        sim.nodes[0].server.partners(),
        0,
        "the refusing peer still has wants"
    );
}

#[test]
fn a_want_is_repeated_after_a_lost_reply() {
    let mut sim = Sim::new(&[Behavior::Stalls], 1);
    let session = sim.client.open(cid(0));
    sim.want_all(session, 0..1);
    sim.run(ms(1000));

    sim.nodes[0].behavior = Behavior::Honest;
    sim.run(ms(4000));
    assert_eq!(sim.from(0), 1);
}

#[test]
fn a_repeated_presence_changes_nothing() {
    let mut sim = Sim::new(&[Behavior::Stalls], 1);
    let peer = sim.nodes[0].id;
    let session = sim.client.open(cid(0));
    sim.want_all(session, 0..1);

    for have in [false, true] {
        sim.client.presence(peer, &cid(0), have, sim.now);
        assert!(!sim.client.take_actions().is_empty());
        sim.client.presence(peer, &cid(0), have, sim.now);
        assert_eq!(sim.client.take_actions(), []);
    }
}

#[test]
fn two_providers_share_the_work() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 400);
    sim.nodes.iter_mut().for_each(|n| n.rate = 20e6);
    let session = sim.client.open(cid(0));
    (0..2).for_each(|n| sim.client.provider(session, sim.nodes[n].id, sim.now));

    sim.want_all(session, 0..400);
    sim.run(ms(20_000));

    assert_eq!(sim.got.len(), 400);
    assert!(
        sim.from(0) > 100 && sim.from(1) > 100,
        "{} {}",
        sim.from(0),
        sim.from(1)
    );
    assert!(sim.late < 20, "{} duplicates", sim.late);
}

#[test]
fn a_slow_link_causes_few_duplicates() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 60);
    sim.nodes.iter_mut().for_each(|n| n.rate = 500e3);
    let session = sim.client.open(cid(0));
    (0..2).for_each(|n| sim.client.provider(session, sim.nodes[n].id, sim.now));

    sim.want_all(session, 0..60);
    sim.run(Duration::from_secs(120));
    assert_eq!(sim.got.len(), 60);
    assert!(sim.late <= 12, "{} duplicates", sim.late);
}

fn any_behavior() -> impl Strategy<Value = Behavior> {
    prop_oneof![
        Just(Behavior::Honest),
        Just(Behavior::Stalls),
        Just(Behavior::Promises),
        Just(Behavior::Junk)
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    // A failure prints the seed and the nodes.
    #[test]
    #[ignore = "slow; .ci/run long runs it"]
    fn one_honest_peer_suffices(
        seed in any::<u64>(),
        others in proptest::collection::vec((any_behavior(), 0u64..60, 0u32..60), 0..5),
        jitter_ms in 0u64..40,
        breaks in proptest::collection::vec((0usize..6, 1u64..400), 0..6),
        cancels in proptest::collection::vec(0u32..60, 0..10),
        known in any::<bool>(),
    ) {
        let behaviors: Vec<Behavior> = std::iter::once(Behavior::Honest)
            .chain(others.iter().map(|(behavior, ..)| *behavior))
            .collect();
        let mut sim = Sim::new(&behaviors, 60);
        sim.seed = seed;
        sim.jitter_ms = jitter_ms;
        for (n, (_, delay, has)) in others.iter().enumerate() {
            sim.nodes[n + 1].delay = ms(*delay);
            sim.nodes[n + 1].has.retain(|c| (0..*has).any(|n| cid(n) == *c));
        }

        let session = sim.client.open(cid(0));
        if known {
            for node in &sim.nodes {
                sim.client.provider(session, node.id, sim.now);
            }
        }
        sim.want_all(session, 0..60);

        let mut gone = BTreeSet::new();
        for n in &cancels {
            sim.client.unwant(session, &cid(*n));
            gone.insert(*n);
        }

        for (n, after) in breaks {
            sim.run(ms(after));
            let n = n % sim.nodes.len();
            let id = sim.nodes[n].id;
            if seed % 2 == 0 {
                sim.client.stream_lost(&id);
            } else {
                sim.client.disconnected(&id, sim.now);
                let me = PeerId::from_bytes(&[0, 1, 7]).unwrap_or(id);
                sim.nodes[n].server.gone(&me);
                sim.client.connected(id, 0.5, true, sim.now);
            }
        }

        sim.run(Duration::from_secs(300));
        prop_assert_eq!(sim.client.wants(), 0, "left after {:?}", sim.now - sim.start);
        let distinct: BTreeSet<Cid> = sim.got.iter().map(|g| g.0).collect();
        prop_assert_eq!(distinct.len(), sim.got.len());
        prop_assert!(distinct.len() >= 60 - gone.len());
        sim.check();
    }
}

/// Found by the test above: entries repeated on a new stream may cause duplicates, which are not
/// charged.
#[test]
fn copies_after_a_broken_stream_are_not_charged() {
    let mut sim = Sim::new(&[Behavior::Honest], 60);
    let peer = sim.nodes[0].id;
    let session = sim.client.open(cid(0));
    sim.client.provider(session, peer, sim.now);
    sim.want_all(session, 0..60);

    sim.client.stream_lost(&peer);
    sim.act();
    sim.run(ms(5000));
    assert_eq!((sim.got.len(), sim.unasked), (60, 0));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn fifteen_bad_providers_of_twenty_at_most_double_the_time() {
    let milliseconds = |behaviors: &[Behavior]| {
        let mut sim = Sim::new(behaviors, 400);
        let session = sim.client.open(cid(0));
        for node in &mut sim.nodes {
            node.rate = 50e6;
            sim.client.provider(session, node.id, sim.now);
        }

        sim.want_all(session, 0..400);
        let done = |_: &u64| {
            // As the service, which also ticks between deadlines.
            sim.client.tick(sim.now);
            sim.run(ms(20));
            sim.got.len() == 400
        };
        (20..20_000).step_by(20).find(done).unwrap()
    };

    let all = [
        Behavior::Stalls,
        Behavior::Promises,
        Behavior::Junk,
        Behavior::Honest,
    ]
    .map(|kind| [kind; 5]);
    let alone = milliseconds(&all[3]);
    let among = milliseconds(all.as_flattened());

    assert!(
        among <= 2 * alone,
        "{alone} ms from good ones alone, {among} ms among bad ones"
    );
}

/// Runs for `seconds`, in which every provider search ends without a result.
fn run_and_find_nobody(sim: &mut Sim, seconds: u64) {
    for _ in 0..seconds {
        sim.run(ms(1000));
        for (id, _) in std::mem::take(&mut sim.searches) {
            sim.client.search_done(id, sim.now);
        }
    }
}

#[test]
fn searches_go_on_beside_a_provider_that_lacks_a_block_or_is_silent() {
    for behavior in [Behavior::Honest, Behavior::Stalls] {
        let mut sim = Sim::new(&[behavior], 0);
        let session = sim.client.open(cid(0));
        sim.client.provider(session, sim.nodes[0].id, sim.now);

        sim.want_all(session, 0..1);
        run_and_find_nobody(&mut sim, 45);
        let report = sim.client.report(session);
        assert!(
            (5..=8).contains(&report.searches),
            "{behavior:?}: {report:?}"
        );
    }
}

#[test]
fn a_silent_provider_does_not_keep_the_last_block_from_other_peers() {
    let behaviors: Vec<_> = std::iter::once(Behavior::Stalls)
        .chain([Behavior::Honest; 20])
        .collect();
    let mut sim = Sim::new(&behaviors, 1);
    sim.nodes[1..20]
        .iter_mut()
        .for_each(|node| node.has.clear());
    // Ranked last.
    sim.client.rate(&sim.nodes[20].id, 0.45, true);
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);

    sim.want_all(session, 0..1);
    run_and_find_nobody(&mut sim, 10);
    assert_eq!(sim.from(20), 1);
}
