//! Raft refuses logs and states of another node, and those that have lost acknowledged entries.

use futures::StreamExt;
use openraft::{
    LogId, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};

use ipfs_kit_base::Kind;
use ipfs_kit_store::{Batch, Durability};

use super::*;
use crate::{
    raft::{
        ProposeError,
        log::LogStore,
        types::{CommittedLeaderId, EntryOf, LoggedEntry},
    },
    state::{
        Command, FEATURE_LEVEL, Request,
        records::{META, META_KEY},
    },
};

async fn one(dir: &Path, n: u8) -> Result<(Raft, Tasks), ClusterError> {
    let tasks = Tasks::new();
    let raft = start(
        dir,
        n,
        &test_network::TestNetwork::default(),
        SnapshotPolicy::default(),
        Timing::LAN,
        &tasks,
    )
    .await?;
    Ok((raft, tasks))
}

async fn written(dir: &Path) -> u64 {
    let (raft, tasks) = one(dir, 1).await.unwrap();
    raft.initialize(info(1)).await.unwrap();
    raft.watch().wait_for(|s| s.is_leader).await.unwrap();
    let noop = || Request::once(Command::Noop { payload: vec![1] });
    for _ in 0..10 {
        raft.propose(vec![noop()]).await.unwrap();
    }
    let applied = raft.status().applied;
    assert!(tasks.shutdown(PATIENCE).await);
    applied
}

fn is_identity<T>(result: Result<T, ClusterError>) -> bool {
    matches!(result, Err(ClusterError::Identity { .. }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_serves_its_node_and_repo_only() {
    let dir = tempfile::tempdir().unwrap();
    let applied = written(dir.path()).await;

    // Another node id.
    assert!(is_identity(one(dir.path(), 2).await));

    // The same node id with the files copied into another repo.
    let settings = StartOptions {
        node: node(1),
        link: Arc::new(test_network::TestNetwork::default().link(peer(1))),
        timing: Timing::LAN,
        snapshots: SnapshotPolicy::default(),
        authorise: Arc::new(masters(9, 1)),
    };
    let tasks = Tasks::new();
    assert!(is_identity(
        start_on(disk_at(dir.path(), [77; 16]), settings, &tasks).await
    ));
    assert!(tasks.shutdown(PATIENCE).await);

    // Its own log is complete.
    let (raft, tasks) = one(dir.path(), 1).await.unwrap();
    raft.watch()
        .wait_for(|s| s.is_leader && s.applied >= applied)
        .await
        .unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);

    // Without the identity file.
    std::fs::remove_file(dir.path().join("raft/identity")).unwrap();
    assert!(is_identity(one(dir.path(), 1).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_behind_the_state_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    written(dir.path()).await;
    std::fs::remove_dir_all(dir.path().join("raft/log")).unwrap();
    assert!(is_identity(one(dir.path(), 1).await));

    // A snapshot of the whole state does not have the votes.
    let dir = tempfile::tempdir().unwrap();
    written(dir.path()).await;
    let (raft, tasks) = one(dir.path(), 1).await.unwrap();
    raft.snapshot_now().await.unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);
    std::fs::remove_dir_all(dir.path().join("raft/log")).unwrap();

    let Err(ClusterError::Identity { reason, .. }) = one(dir.path(), 1).await else {
        panic!("it started")
    };
    assert!(reason.contains("votes"), "{reason}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_above_this_builds_feature_level_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    written(dir.path()).await;

    let disk = disk_at(dir.path(), [1; 16]);
    let mut batch = Batch::new();
    batch.put(
        META,
        META_KEY,
        [&[2][..], &(FEATURE_LEVEL + 1).to_be_bytes(), b"newer"].concat(),
    );
    disk.kv.commit(batch, Durability::Immediate).unwrap();
    drop(disk);

    let Err(error) = one(dir.path(), 1).await else {
        panic!("it started")
    };
    assert!(
        matches!(
            error,
            ClusterError::Level {
                supported: FEATURE_LEVEL,
                ..
            }
        ),
        "{error}"
    );
    assert!(error.to_string().contains("upgrade it"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_log_and_state_are_not_taken_for_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    written(dir.path()).await;
    let (raft, tasks) = one(dir.path(), 1).await.unwrap();

    let mut look = tokio::time::interval(Duration::from_millis(10));
    let noted = async {
        while !dir.path().join("begun").exists() {
            look.tick().await;
        }
    };
    tokio::time::timeout(PATIENCE, noted).await.unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);

    std::fs::remove_dir_all(dir.path().join("raft")).unwrap();
    std::fs::remove_file(dir.path().join("cluster.redb")).unwrap();
    let Err(ClusterError::Identity { reason, .. }) = one(dir.path(), 1).await else {
        panic!("it started")
    };
    assert!(reason.contains("votes"), "{reason}");

    // With another node id it is a new log.
    let (raft, tasks) = one(dir.path(), 2).await.unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);
}

/// Erases the last frame of the log in `dir`, like a disk that loses an acknowledged write.
fn forget_last_frame(dir: &Path) {
    let files = std::fs::read_dir(dir.join("raft/log"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let path = files
        .filter(|path| path.extension().is_some_and(|e| e == "wal"))
        .max()
        .unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let at = bytes.windows(4).rposition(|w| w == b"WFR1").unwrap();
    bytes[at..].fill(0);
    std::fs::write(&path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_without_its_last_acknowledged_frame_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let applied = written(dir.path()).await;

    // The frames after the last entry only have the committed id.
    let last = loop {
        forget_last_frame(dir.path());
        let last = disk_at(dir.path(), [1; 16]).wal.1.last.unwrap();
        if last < applied {
            break last;
        }
    };

    for _ in 0..2 {
        let Err(ClusterError::Identity { reason, .. }) = one(dir.path(), 1).await else {
            panic!("it started")
        };
        assert!(
            reason.contains("rolled back") && reason.contains(&format!("ends at entry {last},")),
            "{reason}"
        );
    }

    // The same for a log that is older than the state.
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    written(old.path()).await;
    let (raft, tasks) = {
        written(new.path()).await;
        one(new.path(), 1).await.unwrap()
    };
    raft.watch().wait_for(|s| s.is_leader).await.unwrap();
    raft.propose(vec![Request::once(Command::Noop { payload: vec![2] })])
        .await
        .unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);

    let log = new.path().join("raft/log");
    std::fs::remove_dir_all(&log).unwrap();
    std::fs::rename(old.path().join("raft/log"), &log).unwrap();
    assert!(is_identity(one(new.path(), 1).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_state_is_rebuilt_from_the_log_and_a_damaged_snapshot_refused_when_it_is_needed() {
    let dir = tempfile::tempdir().unwrap();
    let applied = written(dir.path()).await;

    // Commits of the state are lazy: it may be lost while the log is complete.
    std::fs::remove_file(dir.path().join("cluster.redb")).unwrap();
    let (raft, tasks) = one(dir.path(), 1).await.unwrap();
    raft.watch()
        .wait_for(|s| s.is_leader && s.applied >= applied)
        .await
        .unwrap();
    raft.snapshot_now().await.unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);

    let damage = || {
        let path = dir.path().join("raft/snapshots/current.snapshot");
        let mut bytes = std::fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        std::fs::remove_file(dir.path().join("cluster.redb")).unwrap();
    };
    damage();
    let (raft, tasks) = one(dir.path(), 1).await.unwrap();
    raft.watch()
        .wait_for(|s| s.is_leader && s.applied >= applied)
        .await
        .unwrap();
    raft.snapshot_now().await.unwrap();

    // Without the log's first entries the state cannot be rebuilt.
    raft.inner.raft.trigger().purge_log(applied).await.unwrap();
    raft.watch()
        .wait_for(|s| s.purged >= applied)
        .await
        .unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);

    damage();
    let refused = one(dir.path(), 1).await;
    assert!(matches!(
        &refused,
        Err(ClusterError::Storage { kind: Kind::Corrupt, message })
            if message.contains("join again")
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_whose_log_cannot_be_written_stops_leading_and_reports_why() {
    let dir = tempfile::tempdir().unwrap();
    let applied = written(dir.path()).await;
    let (raft, tasks) = one(dir.path(), 1).await.unwrap();
    raft.watch()
        .wait_for(|s| s.is_leader && s.applied >= applied)
        .await
        .unwrap();

    // The next segment cannot be created without the folder.
    std::fs::rename(dir.path().join("raft/log"), dir.path().join("raft/gone")).unwrap();
    let noop = || {
        vec![Request::once(Command::Noop {
            payload: vec![3; 60_000],
        })]
    };
    let mut acknowledged = 0;
    let error = loop {
        match raft.propose(noop()).await {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
        assert!(acknowledged < 100, "a log of 1 MiB took 6 MB");
    };

    let why = "failed to write the Raft log";
    assert!(
        matches!(&error, ProposeError::Stopped(text) if text.starts_with(why)),
        "{error}"
    );

    let status = raft
        .watch()
        .wait_for(|s| s.stopped.is_some())
        .await
        .unwrap()
        .clone();
    assert_eq!(
        (status.leader, &status.leader_info, status.is_leader),
        (None, &None, false)
    );
    assert!(
        status
            .stopped
            .is_some_and(|text| text.contains(why) && text.contains("then restart"))
    );

    let again = raft.propose(noop()).await;
    assert!(
        matches!(&again, Err(ProposeError::Stopped(text)) if text.contains(why)),
        "{again:?}"
    );
    assert!(tasks.shutdown(PATIENCE).await);
    drop(raft);

    // With the folder back, no acknowledged entry is lost.
    std::fs::rename(dir.path().join("raft/gone"), dir.path().join("raft/log")).unwrap();
    let (raft, tasks) = one(dir.path(), 1).await.unwrap();
    raft.watch()
        .wait_for(|s| s.is_leader && s.applied >= applied + acknowledged)
        .await
        .unwrap();
    assert!(tasks.shutdown(PATIENCE).await);
}

/// openraft stops with the first error that reaches it: that of the append, or of the entries to
/// apply that wait for it.
#[tokio::test]
async fn entries_that_wait_for_a_failed_write_report_why_it_failed() {
    let dir = tempfile::tempdir().unwrap();
    let RaftFiles {
        folder,
        wal: (wal, recovered),
        ..
    } = disk_at(dir.path(), [0; 16]);
    let mut log = LogStore::open(wal, recovered).await.unwrap();
    std::fs::rename(folder.join("log"), folder.join("gone")).unwrap();

    let leader_id = CommittedLeaderId {
        term: 1,
        node_id: 1,
    };
    let payload = || EntryPayload::Normal(LoggedEntry(vec![3; 60_000].into()));
    for index in 0..100 {
        let entry = EntryOf {
            log_id: LogId { leader_id, index },
            payload: payload(),
        };
        log.append([entry], IOFlushed::noop()).await.unwrap();
    }

    let mut entries = std::pin::pin!(log.entries_stream(..).await);
    let error = loop {
        match entries
            .next()
            .await
            .expect("6 MB fitted into a log of 1 MiB")
        {
            Ok(_) => {}
            Err(error) => break error.to_string(),
        }
    };
    assert!(error.contains("then restart"), "{error}");
}
