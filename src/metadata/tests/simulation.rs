//! Fifty members with real stores and the real protocol, on a simulated network with simulated
//! time.
//!
//! Gossip loses a fifth of its messages, repeats and reorders others. The network is split in three
//! for a minute, members restart, and their clocks jump by an hour.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio_util::{compat::TokioAsyncReadCompatExt, io::InspectWriter};

use ipfs_kit_base::{Keypair, PeerId, cbor};
use ipfs_kit_store::Durability;

use crate::{
    record::tests::cid,
    replica::{FruitlessSyncs, Replica},
    sync::{MIN_COMPARE_INTERVAL, pause},
    tests::{Open, new, record},
    wire::Message,
    *,
};

const MEMBERS: usize = 50;
const HOUR_MS: u64 = 3_600_000;
/// Members write until the split ends.
const SPLIT_MS: std::ops::Range<u64> = 5_000..65_000;
/// The duration of a comparison: three round trips of 50 ms.
const COMPARISON: Duration = Duration::from_millis(150);
const STEP_MS: u64 = 50;

fn replica(metadata: Metadata) -> Replica {
    Replica::new("space".into(), metadata, Arc::new(Open))
}

fn peer(replica: &Replica) -> PeerId {
    replica.metadata.inner.repo.keypair().public().to_peer_id()
}

/// Returns whether the caller and the called member got new entries.
async fn compare(
    caller: &Replica,
    called: &Replica,
    fruitless: &mut FruitlessSyncs,
) -> (bool, bool) {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let received = Cell::new(false);
    let calling = caller.compare(peer(called), near.compat(), fruitless, false);
    let (new, ()) = tokio::try_join!(
        calling,
        called.answer(peer(caller), far.compat(), || received.set(true))
    )
    .unwrap();
    (new > 0, received.get())
}

#[tokio::test]
#[ignore = "slow; .ci/run slow runs it"]
async fn fifty_members_hold_the_same_records_ten_seconds_after_a_split() {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let start_ms = time::unix_ms();
    let folders: Vec<_> = (0..MEMBERS).map(|_| tempfile::tempdir().unwrap()).collect();
    let mut members: Vec<_> = folders.iter().map(|folder| replica(new(folder))).collect();
    let mut fruitless = vec![FruitlessSyncs::new(); MEMBERS];
    let mut due: Vec<u64> = (0..MEMBERS)
        .map(|_| random.random_range(0..4_000))
        .collect();
    let mut gossip = Vec::<(u64, usize, Message)>::new();
    let mut expected = BTreeMap::new();

    for now in (0..).step_by(STEP_MS as usize) {
        let reachable = |from: usize| -> Vec<usize> {
            (0..MEMBERS)
                .filter(|to| *to != from && (!SPLIT_MS.contains(&now) || to % 3 == from % 3))
                .collect()
        };

        if now < SPLIT_MS.end && random.random_bool(0.15) {
            let author = random.random_range(0..MEMBERS);
            let about = cid(&random.random_range(0..3).to_string());
            let written = random
                .random_bool(0.8)
                .then(|| record(&now.to_string(), &[], now));
            let clock = start_ms + now - HOUR_MS + HOUR_MS * random.random_range(0..3u64);
            let entries = members[author]
                .metadata
                .put_at(vec![(about, written.clone())], clock)
                .await
                .unwrap();
            expected.insert((peer(&members[author]), about), written);

            if random.random_bool(0.2) {
                // It restarts before it has published the entry.
                members[author] =
                    replica(Metadata::new(members[author].metadata.inner.repo.clone()));
                fruitless[author].clear();
            } else {
                let message = members[author]
                    .messages(|_| Ok(entries))
                    .await
                    .unwrap()
                    .remove(0);
                for to in reachable(author) {
                    for _ in 0..[0, 1, 1, 1, 2][random.random_range(0..5)] {
                        gossip.push((now + random.random_range(0..3_000), to, message.clone()));
                    }
                }
            }
        }

        for (_, to, message) in gossip.extract_if(.., |(at, ..)| *at <= now) {
            assert!(
                members[to]
                    .ingest(message, Some(start_ms + now))
                    .await
                    .unwrap()
                    .refusal
                    .is_none()
            );
        }

        for caller in 0..MEMBERS {
            if due[caller] <= now {
                let others = reachable(caller);
                let called = others[random.random_range(0..others.len())];
                let (got, gave) =
                    compare(&members[caller], &members[called], &mut fruitless[caller]).await;
                due[caller] = now
                    + (COMPARISON + pause(got.then_some(COMPARISON), random.random())).as_millis()
                        as u64;
                if gave {
                    due[called] = due[called]
                        .min(now + (COMPARISON + MIN_COMPARE_INTERVAL).as_millis() as u64);
                }
            }
        }

        let Some(healed_ms) = now.checked_sub(SPLIT_MS.end) else {
            continue;
        };
        let mut digests = HashSet::new();
        for member in &members {
            digests.insert(member.metadata.totals().await.unwrap().digest);
        }
        if digests.len() == 1 {
            assert!(healed_ms > 0, "the split has had an effect");
            println!("SEED={seed}: the same records {healed_ms} ms after the split");
            break;
        }
        assert!(
            healed_ms < 10_000,
            "SEED={seed}: {} different sets of records",
            digests.len()
        );
    }

    expected.retain(|_, record| record.is_some());
    for member in &members {
        let found = member
            .metadata
            .find(Query {
                limit: 1_000,
                ..Query::parse("", 0).unwrap()
            })
            .await
            .unwrap();
        let held: BTreeMap<_, _> = found
            .entries
            .into_iter()
            .map(|e| ((e.author, e.cid), e.record))
            .collect();
        assert!(
            held == expected,
            "SEED={seed}: the last write of each author wins"
        );
    }
}

/// `RECORDS` sets the number of shared records, for example to 1000000.
#[tokio::test]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_hundred_differences_cost_two_round_trips_and_16_kib_besides_the_records() {
    let shared = std::env::var("RECORDS").map_or(3_000, |count| count.parse().unwrap());
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [caller, called] = folders.each_ref().map(|folder| replica(new(folder)));
    let records = |count: usize| (0..count).map(|n| (cid(&n.to_string()), None));
    for _ in 0..shared / 1_000 {
        let stamped = records(1_000).map(|record| (record, Stamp::default()));
        let entries = signature::sign(&Keypair::generate_ed25519(), stamped).unwrap();
        for (member, entries) in [(&caller, entries.clone()), (&called, entries)] {
            member
                .metadata
                .with(|store| store.insert(entries, &[], Durability::Lazy))
                .await
                .unwrap();
        }
    }

    // A summary with a random salt fails about once in 400 comparisons, which then take more steps.
    for _ in 0..3 {
        let mut payload = 0;
        for member in [&caller, &called] {
            payload +=
                cbor::to_vec(&member.metadata.put(records(50).collect()).await.unwrap()).len();
        }

        let (near, far) = tokio::io::duplex(64 * 1024);
        let traffic = RefCell::new(Vec::new());
        let near = InspectWriter::new(near, |bytes| traffic.borrow_mut().push((true, bytes.len())));
        let far = InspectWriter::new(far, |bytes| traffic.borrow_mut().push((false, bytes.len())));
        let mut fruitless = FruitlessSyncs::new();
        let calling = caller.compare(peer(&called), near.compat(), &mut fruitless, false);
        tokio::try_join!(calling, called.answer(peer(&caller), far.compat(), || ())).unwrap();
        assert_eq!(
            caller.metadata.totals().await.unwrap(),
            called.metadata.totals().await.unwrap()
        );

        let traffic = traffic.into_inner();
        let bytes = traffic.iter().map(|(_, bytes)| bytes).sum::<usize>() - payload;
        let round_trips = traffic
            .chunk_by(|one, next| one.0 == next.0)
            .count()
            .div_ceil(2);
        println!(
            "{shared} shared records: {round_trips} round trips, {bytes} bytes besides {payload} of records"
        );
        if round_trips <= 2 && bytes <= 16 * 1024 {
            return;
        }
    }

    panic!("every comparison cost more");
}

#[tokio::test]
async fn a_wrong_clock_neither_ends_a_comparison_nor_moves_the_time_of_others() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [wrong, right] = folders.each_ref().map(|folder| replica(new(folder)));
    let one = |name: &str| vec![(cid(name), Some(record(name, &[], 1)))];
    for (name, hours) in [("taken", 1), ("refused", 48)] {
        wrong
            .metadata
            .put_at(one(name), time::unix_ms() + hours * HOUR_MS)
            .await
            .unwrap();
    }
    right.metadata.put(one("own")).await.unwrap();

    assert_eq!(
        compare(&wrong, &right, &mut FruitlessSyncs::new()).await,
        (true, true)
    );
    assert_eq!(right.metadata.totals().await.unwrap().records, 2);
    assert!(right.metadata.put(one("later")).await.unwrap()[0].stamp.ms <= time::unix_ms());

    // The clock is right again.
    wrong.metadata.put(one("after")).await.unwrap();
    wrong
        .metadata
        .put(vec![(cid("taken"), None), (cid("refused"), None)])
        .await
        .unwrap();

    compare(&wrong, &right, &mut FruitlessSyncs::new()).await;
    for member in [&wrong, &right] {
        for (name, records) in [("after", 1), ("taken", 0), ("refused", 0)] {
            assert_eq!(
                member.metadata.get(cid(name)).await.unwrap().len(),
                records,
                "{name}"
            );
        }
    }
}

#[tokio::test]
async fn a_member_that_is_far_behind_is_sent_only_what_it_asks_for() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [ahead, behind] = folders.each_ref().map(|folder| replica(new(folder)));
    for (member, count) in [(&ahead, 1_100), (&behind, 1)] {
        member
            .metadata
            .put((0..count).map(|n| (cid(&n.to_string()), None)).collect())
            .await
            .unwrap();
    }

    assert_eq!(
        compare(&ahead, &behind, &mut FruitlessSyncs::new()).await,
        (false, false)
    );
    assert_eq!(
        compare(&behind, &ahead, &mut FruitlessSyncs::new()).await,
        (true, true)
    );
    assert_eq!(
        behind.metadata.totals().await.unwrap(),
        ahead.metadata.totals().await.unwrap()
    );
}

#[tokio::test]
async fn a_comparison_that_is_cut_off_has_brought_records() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [ahead, behind] = folders.each_ref().map(|folder| replica(new(folder)));
    ahead
        .metadata
        .put((0..3_000).map(|n| (cid(&n.to_string()), None)).collect())
        .await
        .unwrap();

    // Less than all ids and one message of records.
    let (near, far) = tokio::io::duplex(64 * 1024);
    let bytes = 140_000;
    let (reader, writer) = tokio::io::split(near);
    let near = tokio::io::join(tokio::io::AsyncReadExt::take(reader, bytes), writer);
    let mut fruitless = FruitlessSyncs::new();
    let calling = behind.compare(peer(&ahead), near.compat(), &mut fruitless, false);
    tokio::try_join!(calling, ahead.answer(peer(&behind), far.compat(), || ())).unwrap_err();

    assert!(behind.metadata.totals().await.unwrap().removed > 0);
}
