//! Sans-IO: slow links: blocks with progress are awaited, and other peers take over long queues.

use super::*;

/// Nodes with these transfer rates in bytes per second, whose messages report progress.
fn slow(rates: &[f64], blocks: u32) -> (Sim, SessionId) {
    let mut sim = Sim::new(&vec![Behavior::Honest; rates.len()], blocks);
    sim.parts = true;
    sim.nodes
        .iter_mut()
        .zip(rates)
        .for_each(|(node, rate)| node.rate = *rate);

    let session = sim.client.open(cid(0));
    (0..rates.len()).for_each(|n| sim.client.provider(session, sim.nodes[n].id, sim.now));
    (sim, session)
}

#[test]
fn blocks_with_slow_progress_are_requested_once() {
    // A block takes 13 s, 5 s and 1 s.
    for rate in [20e3, 50e3, 250e3] {
        let (mut sim, session) = slow(&[rate, rate], 12);
        for n in 0..12 {
            sim.want_all(session, n..n + 1);
            sim.run(Duration::from_secs(20));
            assert_eq!(
                (sim.got.len(), sim.late),
                (n as usize + 1, 0),
                "block {n} at {rate} bytes/s"
            );
        }

        assert_eq!(sim.asked.iter().sum::<usize>(), 12, "at {rate} bytes/s");
        let wall = sim.wall();
        assert!(
            sim.nodes
                .iter()
                .all(|node| sim.reputation.score(&node.id, wall).failures_in_a_row == 0)
        );
    }
}

#[test]
fn a_slow_provider_sends_every_block_once() {
    for rate in [20e3, 100e3] {
        let (mut sim, session) = slow(&[rate], 40);
        sim.want_all(session, 0..40);
        sim.run(Duration::from_secs(900));
        assert_eq!(
            (sim.got.len(), sim.late, sim.asked[0]),
            (40, 0, 40),
            "at {rate} bytes/s"
        );
    }
}

#[test]
fn a_trickling_peer_does_not_delay_a_block_of_another() {
    let (mut sim, session) = slow(&[500.0, 50e6], 1);
    sim.client.rate(&sim.nodes[0].id, 0.9, true);
    sim.client.rate(&sim.nodes[1].id, 0.5, true);
    sim.want_all(session, 0..1);
    assert_eq!(sim.asked, [1, 0]);

    sim.run(Duration::from_secs(10));
    assert_eq!(sim.from(1), 1);
}

#[test]
fn a_trickling_peer_without_alternative_gets_one_request() {
    let (mut sim, session) = slow(&[2e3], 1);
    sim.want_all(session, 0..1);
    sim.run(Duration::from_secs(140));
    assert_eq!((sim.got.len(), sim.late, sim.asked[0]), (1, 0, 1));
}

#[test]
fn a_faster_peer_takes_over_the_queue_of_a_slow_one() {
    let (mut sim, session) = slow(&[50e3], 16);
    sim.want_all(session, 0..16);
    let asked = sim.asked[0];
    assert!(asked >= 15, "{asked} blocks would take over a minute");

    sim.nodes.push(Node {
        id: PeerId::random(),
        rate: 50e6,
        busy_until: sim.now,
        ..Sim::new(&[Behavior::Honest], 16).nodes.remove(0)
    });
    sim.asked.push(0);
    sim.client.connected(sim.nodes[1].id, 0.5, true, sim.now);
    sim.client.provider(session, sim.nodes[1].id, sim.now);

    sim.run(Duration::from_secs(35));
    assert_eq!(sim.got.len(), 16, "{:?}", sim.asked);
}

#[test]
fn more_peers_are_searched_when_the_only_provider_is_slow() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 16);
    sim.parts = true;
    sim.nodes[0].rate = 50e3;
    sim.nodes[1].rate = 50e6;
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);
    sim.want_all(session, 0..16);
    assert_eq!(sim.asked[1], 0);

    // Alone it would take 84 s.
    sim.run(Duration::from_secs(45));
    assert_eq!(sim.got.len(), 16, "{:?}", sim.asked);
}

#[test]
fn two_slow_providers_send_few_duplicates() {
    let mut sim = Sim::new(&[Behavior::Honest; 2], 16);
    sim.parts = true;
    sim.nodes.iter_mut().for_each(|node| node.rate = 50e3);
    let session = sim.client.open(cid(0));
    sim.client.provider(session, sim.nodes[0].id, sim.now);

    sim.want_all(session, 0..16);
    sim.run(Duration::from_secs(200));
    assert_eq!(sim.got.len(), 16);
    assert!(
        sim.from(1) > 0 && sim.late <= 2,
        "{} twice, {:?}",
        sim.late,
        sim.asked
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn sessions_take_turns_at_a_peer() {
    for rate in [10e3, 300e3, 100e6] {
        let (mut sim, first) = slow(&[rate], 300);
        sim.want_all(first, 0..100);
        for blocks in [100..200, 200..300] {
            let session = sim.client.open(cid(blocks.start));
            sim.client.provider(session, sim.nodes[0].id, sim.now);
            sim.want_all(session, blocks);
        }

        while sim.got.len() < 90 {
            sim.run(Duration::from_secs_f64(f64::from(SIZE) / rate));
        }

        for blocks in [0..100, 100..200, 200..300] {
            let got = blocks
                .clone()
                .filter(|n| sim.got.iter().any(|(got, _)| *got == cid(*n)))
                .count();
            assert!(
                got >= 20,
                "{got} of the blocks {blocks:?} at {rate} bytes/s"
            );
        }
    }
}

#[test]
fn a_session_with_small_blocks_leaves_capacity_for_one_with_large_blocks() {
    let (mut sim, small) = slow(&[1e9], 0);
    let peer = sim.nodes[0].id;
    let now = sim.now;
    sim.client
        .sessions
        .get_mut(&small)
        .unwrap()
        .record_block(peer, 16_384, time::now());
    sim.want_all(small, 0..1_000);

    let large = sim.client.open(cid(1_000));
    sim.client.provider(large, peer, now);
    sim.want_all(large, [1_000]);

    for n in 0..20 {
        sim.client.arrived(peer, &[(cid(n), 16_384)], now, now);
    }
    assert!(sim.client.peers[&peer].requests.contains_key(&cid(1_000)));
}

#[test]
fn blocks_that_wait_for_capacity_do_not_outrank_a_request_that_was_sent_before() {
    let (mut sim, large) = slow(&[1e9], 0);
    let peer = sim.nodes[0].id;
    let now = sim.now;
    sim.want_all(large, 0..100);

    let other = sim.client.open(cid(100));
    sim.client.want(other, cid(100), now);
    let (earlier, _) = sim.client.drain(&peer, 512).unwrap();
    sim.client.arrived(peer, &[(cid(0), SIZE)], now, now);
    let (later, _) = sim.client.drain(&peer, 512).unwrap();

    assert_eq!(earlier[0].cid, cid(100));
    assert!(
        later[0].priority < earlier[0].priority,
        "{later:?} outranks {earlier:?}"
    );
}

#[test]
fn a_block_comes_closer_while_it_waits_behind_others_and_not_after_a_refusal() {
    let (mut sim, large) = slow(&[1e9], 0);
    let peer = sim.nodes[0].id;
    let start = sim.now;
    sim.want_all(large, 0..100);
    let [probing, blocked] = [100, 101].map(|n| sim.client.open(cid(n)));
    sim.client.provider(blocked, peer, start);
    sim.client.want(probing, cid(100), start + ms(1));
    sim.client.want(blocked, cid(101), start + ms(1));

    let progress = |sim: &Sim| {
        [(large, 99), (probing, 100), (blocked, 101)]
            .map(|(id, n)| sim.client.last_progress(id, &cid(n)))
    };
    assert_eq!(progress(&sim), [None; 3]);

    let later = start + ms(10);
    sim.client.arrived(peer, &[(cid(0), SIZE)], later, later);
    assert_eq!(progress(&sim), [Some(later); 3]);

    sim.client.presence(peer, &cid(100), false, later);
    assert_eq!(progress(&sim), [Some(later), None, Some(later)]);
}

/// Opens a session for each block, with the first node as its provider.
fn want_singly(sim: &mut Sim, blocks: std::ops::Range<u32>) {
    for n in blocks {
        let session = sim.client.open(cid(n));
        sim.client.provider(session, sim.nodes[0].id, sim.now);
        sim.want_all(session, [n]);
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_distant_peer_sends_the_small_blocks_of_many_sessions_in_few_round_trips() {
    let (mut sim, _) = slow(&[100e3], 600);
    sim.size = 100;
    sim.nodes[0].delay = ms(150);
    want_singly(&mut sim, 0..300);
    sim.run(ms(10 * 300));
    assert_eq!(sim.got.len(), 300);

    // Now the guess is wrong.
    sim.size = SIZE;
    want_singly(&mut sim, 300..600);
    assert!(sim.asked[0] <= 300 + 70, "{:?}", sim.asked);
    sim.run(Duration::from_secs(300));
    assert!(
        sim.asked[0] - sim.got.len() <= 5,
        "{:?} for {}",
        sim.asked,
        sim.got.len()
    );
    assert_eq!((sim.got.len() > 400, sim.late), (true, 0));
}
