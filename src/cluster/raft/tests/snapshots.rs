//! Masters keep running with damaged snapshots and with snapshots that cannot be written.

use std::{collections::BTreeMap, ops::Bound, path::PathBuf};

use futures::AsyncReadExt;
use openraft::async_runtime::WatchReceiver;
use tokio::{sync::watch, time::timeout};

use ipfs_kit_base::{frame, random, time};
use ipfs_kit_store::{Batch, Durability, Kv, StoreError, kv::KvPair};

use super::{test_network::TestNetwork, *};
use crate::{
    model::{MemberInfo, TaskSpec},
    raft::{
        link::{Link, StreamKind},
        snapshot_messages::{CHUNK_BYTES, SnapshotChunk, SnapshotHead},
        wire::{Hello, MAX_FRAME_BYTES, RaftResponse},
    },
    state::{Command, Reply, Request},
};

/// No automatic snapshots, and almost no log behind one.
pub(super) const BY_HAND: SnapshotPolicy = SnapshotPolicy {
    every: 1_000_000,
    keep: 3,
};

/// Puts `count` entries of ten tasks of 7 KiB each into the log and the state.
pub(super) async fn fill(raft: &Raft, count: u64) {
    let cluster = ClusterKey::from_seed([9; 32]).id();
    let founder = MemberInfo {
        peer: peer(1),
        storage_id: [1; 16],
        role: Role::Master,
        addrs: vec![],
    };
    raft.propose(vec![Request::once(Command::Found { cluster, founder })])
        .await
        .unwrap();

    let submit = |n: u64| {
        let spec = TaskSpec {
            cluster,
            author: peer(100),
            nonce: random::bytes(),
            kind: "noop".into(),
            input: None,
            params: BTreeMap::from([("text".to_owned(), format!("{n:07168}"))]),
            not_after_ms: time::unix_ms() + 3_600_000,
            priority: 0,
        };
        Request::once(Command::Submit {
            task: spec.id(),
            spec,
        })
    };

    for _ in 0..count {
        let replies = raft.propose((0..10).map(submit).collect()).await.unwrap();
        assert!(
            replies
                .iter()
                .all(|reply| matches!(reply, Reply::Task { .. })),
            "{replies:?}"
        );
    }
}

/// Starts a single master with a snapshot and a purged log.
pub(super) async fn leader(dir: &Path, network: &TestNetwork, tasks: &Tasks) -> Raft {
    let raft = start(dir, 1, network, BY_HAND, Timing::LAN, tasks)
        .await
        .unwrap();
    raft.initialize(info(1)).await.unwrap();
    raft.watch().wait_for(|s| s.is_leader).await.unwrap();
    fill(&raft, 10).await;
    raft.snapshot_now().await.unwrap();
    assert!(raft.status().purged > 0);
    raft
}

fn current(dir: &Path) -> PathBuf {
    dir.join("raft/snapshots/current.snapshot")
}

/// Flips a bit in the middle of the snapshot in `dir`.
fn damage(dir: &Path) {
    let mut bytes = std::fs::read(current(dir)).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(current(dir), bytes).unwrap();
}

pub(super) async fn until(raft: &Raft, is: impl FnMut(&super::super::RaftStatus) -> bool) {
    let found = timeout(PATIENCE, async { raft.watch().wait_for(is).await.is_ok() }).await;
    assert_eq!(found, Ok(true), "it never got there: {:?}", raft.status());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_damaged_snapshot_is_rebuilt_before_it_is_sent() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let network = TestNetwork::default();
    let tasks = Tasks::new();
    let leader = leader(one.path(), &network, &tasks).await;

    damage(one.path());
    let joined = start(two.path(), 2, &network, BY_HAND, Timing::LAN, &tasks)
        .await
        .unwrap();
    leader.add_learner(node(2), info(2)).await.unwrap();
    let applied = leader.status().applied;
    until(&joined, |s| s.applied >= applied || s.stopped.is_some()).await;
    assert_eq!(
        (leader.status().stopped, joined.status().stopped),
        (None, None)
    );
    assert_eq!(
        leader.state().state_hash().unwrap(),
        joined.state().state_hash().unwrap()
    );

    // The same for a missing file.
    std::fs::remove_file(current(one.path())).unwrap();
    let three = tempfile::tempdir().unwrap();
    let joined = start(three.path(), 3, &network, BY_HAND, Timing::LAN, &tasks)
        .await
        .unwrap();
    leader.add_learner(node(3), info(3)).await.unwrap();
    until(&joined, |s| s.applied >= applied || s.stopped.is_some()).await;
    assert_eq!(
        (leader.status().stopped, joined.status().stopped),
        (None, None)
    );
    fill(&leader, 1).await;
    assert!(tasks.shutdown(PATIENCE).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_damaged_snapshot_is_refused_and_a_valid_one_installed() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let network = TestNetwork::default();
    let tasks = Tasks::new();
    let leader = leader(one.path(), &network, &tasks).await;
    let receiver = start(two.path(), 2, &network, BY_HAND, Timing::LAN, &tasks)
        .await
        .unwrap();
    let vote = leader.inner.raft.metrics().borrow_watched().vote;
    let meta = leader
        .inner
        .raft
        .get_snapshot()
        .await
        .unwrap()
        .unwrap()
        .meta;
    let sound = std::fs::read(current(one.path())).unwrap();

    let send = async |bytes: &[u8]| {
        let stream = network
            .link(peer(1))
            .open(info(2), StreamKind::Snapshot)
            .await
            .unwrap();
        let (mut reader, mut writer) = stream.split();
        let hello = Hello {
            from: node(1),
            to: node(2),
            certificate: masters(9, 1).certificate,
        };
        frame::write(&mut writer, &hello).await.unwrap();
        let head = SnapshotHead {
            vote,
            meta: meta.clone(),
            bytes: bytes.len() as u64,
        };
        frame::write(&mut writer, &head).await.unwrap();
        for data in bytes.chunks(CHUNK_BYTES) {
            let chunk = SnapshotChunk {
                crc: crc32fast::hash(data),
                data: data.into(),
            };
            frame::write(&mut writer, &chunk).await.unwrap();
        }
        timeout(
            PATIENCE,
            frame::read::<_, RaftResponse>(&mut reader, MAX_FRAME_BYTES),
        )
        .await
        .unwrap()
        .unwrap()
        .unwrap()
    };

    for at in [12, sound.len() / 2, sound.len() - 3] {
        let mut damaged = sound.clone();
        damaged[at] ^= 1;
        let answer = send(&damaged).await;
        assert!(matches!(answer, RaftResponse::Refused(_)), "{answer:?}");
        assert_eq!(
            (receiver.status().stopped, receiver.status().applied),
            (None, 0)
        );
    }

    // Of a transfer that an earlier leader has begun.
    std::fs::write(two.path().join("raft/snapshots/part-earlier"), b"half").unwrap();
    let answer = send(&sound).await;
    assert!(matches!(answer, RaftResponse::Installed(_)), "{answer:?}");
    assert_eq!(
        leader.state().state_hash().unwrap(),
        receiver.state().state_hash().unwrap()
    );

    // No other file remains.
    let files = std::fs::read_dir(two.path().join("raft/snapshots"))
        .unwrap()
        .count();
    assert_eq!(files, 1);
    assert!(tasks.shutdown(PATIENCE).await);
}

async fn noops(raft: &Raft, count: u64) {
    for _ in 0..count {
        raft.propose(vec![Request::once(Command::Noop { payload: vec![1] })])
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_slow_master_does_not_keep_the_log_beyond_its_limit() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let network = TestNetwork::default();
    let tasks = Tasks::new();
    let policy = SnapshotPolicy { every: 10, keep: 3 };
    let leader = start(one.path(), 1, &network, policy, Timing::LAN, &tasks)
        .await
        .unwrap();
    leader.initialize(info(1)).await.unwrap();
    until(&leader, |s| s.is_leader && s.applied > 0).await;

    network.slow_down(peer(2));
    let slow = start(two.path(), 2, &network, policy, Timing::LAN, &tasks)
        .await
        .unwrap();
    leader.add_learner(node(2), info(2)).await.unwrap();
    let applied = leader.status().applied;
    until(&slow, |s| s.applied >= applied).await;

    // These take it minutes.
    fill(&leader, 80).await;
    until(&leader, |s| s.snapshot > 70).await;
    assert!(leader.status().purged < 40, "the log is kept for it");

    // The limit of a full disk, which is far lower than the usual one.
    std::fs::rename(
        one.path().join("raft/snapshots"),
        one.path().join("raft/aside"),
    )
    .unwrap();
    noops(&leader, 25).await;
    until(&leader, |s| s.purged > 60).await;
    assert!(slow.status().applied < 60);
    assert!(tasks.shutdown(PATIENCE).await);
}

struct CountedSyncs(Arc<dyn Kv>, watch::Sender<u64>);

impl Kv for CountedSyncs {
    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: &str,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Vec<KvPair>, StoreError> {
        self.0.scan(table, from, to, limit)
    }

    fn last(&self, table: &str) -> Result<Option<KvPair>, StoreError> {
        self.0.last(table)
    }

    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), StoreError> {
        self.0.commit(batch, durability)
    }

    fn dump(
        &self,
        tables: &[&str],
        row: &mut dyn FnMut(&str, &[u8], &[u8]) -> std::io::Result<()>,
    ) -> Result<(), StoreError> {
        self.0.dump(tables, row)
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.1.send_modify(|syncs| *syncs += 1);
        self.0.sync()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_cannot_be_written_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let network = TestNetwork::default();
    let tasks = Tasks::new();
    let policy = SnapshotPolicy { every: 10, keep: 3 };
    let mut disk = disk_at(dir.path(), [1; 16]);
    let syncs = watch::Sender::new(0);
    disk.kv = Arc::new(CountedSyncs(disk.kv, syncs.clone()));
    let link = Arc::new(network.link(peer(1)));
    let authorise = Arc::new(masters(9, 1));
    let options = StartOptions {
        node: node(1),
        link,
        timing: Timing::LAN,
        snapshots: policy,
        authorise,
    };
    let raft = start_on(disk, options, &tasks).await.unwrap();

    // Without the folder no snapshot can be written.
    let folder = dir.path().join("raft/snapshots");
    let aside = dir.path().join("raft/aside");
    std::fs::rename(&folder, &aside).unwrap();
    raft.initialize(info(1)).await.unwrap();
    raft.watch().wait_for(|s| s.is_leader).await.unwrap();
    fill(&raft, 25).await;
    until(&raft, |s| s.applied >= 25).await;
    assert_eq!((raft.status().stopped, raft.status().snapshot), (None, 0));

    // The state is still synced, which limits the entries to apply after a crash.
    while raft.postponed_snapshot().is_none() {
        noops(&raft, 1).await;
    }
    let before = *syncs.borrow();
    noops(&raft, 11).await;
    timeout(PATIENCE, syncs.subscribe().wait_for(|now| *now > before))
        .await
        .expect("no sync")
        .unwrap();

    std::fs::rename(&aside, &folder).unwrap();
    until(&raft, |s| s.snapshot >= 25 && s.purged > 0).await;
    assert!(current(dir.path()).exists());
    assert!(tasks.shutdown(PATIENCE).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_starts_despite_a_damaged_snapshot_that_it_does_not_need() {
    let dir = tempfile::tempdir().unwrap();
    let network = TestNetwork::default();
    let tasks = Tasks::new();
    let raft = leader(dir.path(), &network, &tasks).await;
    let applied = raft.status().applied;
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);

    let sound = std::fs::read(current(dir.path())).unwrap();
    // Truncated, without a version, and with damaged metadata.
    for bytes in [
        &sound[..5],
        &b"not a snapshot at all"[..],
        &[&sound[..20], &[0xff; 300][..]].concat(),
    ] {
        std::fs::write(current(dir.path()), bytes).unwrap();
        let tasks = Tasks::new();
        let raft = start(dir.path(), 1, &network, BY_HAND, Timing::LAN, &tasks)
            .await
            .unwrap();
        until(&raft, |s| {
            s.is_leader && s.applied >= applied && s.snapshot >= applied
        })
        .await;
        assert!(tasks.shutdown(PATIENCE).await);
        assert!(super::super::check_snapshot(&current(dir.path())).is_ok());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_large_state_gets_snapshots_at_longer_intervals() {
    const EVERY: u64 = 250;
    let masters = masters::Masters::new(
        1,
        SnapshotPolicy {
            every: EVERY,
            keep: 3,
        },
    )
    .await;
    let raft = masters.raft(1);

    // Over 16 MiB.
    fill(raft, 235).await;
    raft.snapshot_now().await.unwrap();
    let first = raft.status().snapshot;

    while raft.status().applied < first + 3 * EVERY {
        masters.write_at(1, "key", "value").await.unwrap();
        let snapshot = raft.status().snapshot;
        assert!(
            snapshot == first || snapshot >= first + 2 * EVERY,
            "{snapshot} follows {first}"
        );
    }
    masters.until(1, |status| status.snapshot > first).await;
    masters.end().await;
}
