//! Sans-IO: tests of a peer's outbox, request matching and measurements.

use ipfs_kit_base::{Block, Codec, Hash, time};

use super::*;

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

    assert!(p.match_request(&cid(1)) && p.match_request(&cid(1)));
    assert!(!p.match_request(&cid(1)) && !p.match_request(&cid(2)));

    // The answered requests are forgotten, but not a later one.
    let others = std::iter::repeat_n(2, MAX_REMEMBERED - 3);
    others
        .chain([1, 2, 2])
        .for_each(|number| p.remember(&cid(number)));
    assert!(p.match_request(&cid(1)));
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
        let request = p.remove_request(&cid(1)).unwrap();
        p.progress(&[request], 1, now + age, &limits);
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
    let request = p.remove_request(&cid(0)).unwrap();
    p.progress(
        &[request],
        100_000,
        t0 + Duration::from_millis(100),
        &limits,
    );

    let mut at = t0 + Duration::from_millis(100);
    for n in 1..40 {
        p.add_request(cid(n), 1, false, false, at);
        p.requests.get_mut(&cid(n)).unwrap().idle = false;
        let request = p.remove_request(&cid(n)).unwrap();
        at += Duration::from_millis(10);
        p.progress(&[request], 1_000_000, at, &limits);
    }

    assert!((15_000_000..25_000_000).contains(&p.window), "{}", p.window);
}
