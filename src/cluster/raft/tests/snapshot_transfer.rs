//! Transfers of snapshots over connections that break.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicU64, Ordering},
};

use data_encoding::HEXLOWER;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_util::compat::TokioAsyncReadCompatExt;

use ipfs_kit_base::cbor;

use super::{
    snapshots::{fill, until},
    test_network::{TestLink, TestNetwork},
    *,
};
use crate::{
    raft::{
        link::{BoxDuplex, InboundStream, Link, StreamKind},
        snapshot_messages::{SnapshotOffer, SnapshotReply},
        types::{LogIdOf, VoteOf},
    },
    state::{Command, Request},
};

/// A network that supports resumable snapshots and breaks once.
#[derive(Clone, Default)]
struct ResumableNetwork {
    base: TestNetwork,
    listeners: Arc<Mutex<HashMap<PeerId, mpsc::Sender<InboundStream>>>>,
    /// Bytes of snapshots transferred.
    passed: Arc<AtomicU64>,
    /// The number of transferred bytes at which the network breaks.
    limit: Arc<AtomicU64>,
    broken: watch::Sender<bool>,
    tasks: Tasks,
}

struct ResumableLink {
    network: ResumableNetwork,
    inner: TestLink,
    me: PeerId,
}

impl ResumableNetwork {
    fn link(&self, me: PeerId) -> Arc<ResumableLink> {
        Arc::new(ResumableLink {
            network: self.clone(),
            inner: self.base.link(me),
            me,
        })
    }

    async fn start(&self, dir: &Path, n: u8, snapshots: SnapshotPolicy, tasks: &Tasks) -> Raft {
        let settings = StartOptions {
            node: node(n),
            link: self.link(peer(n)),
            timing: Timing::LAN,
            snapshots,
            authorise: Arc::new(masters(9, n)),
        };
        start_on(disk_at(dir, [n; 16]), settings, tasks)
            .await
            .unwrap()
    }
}

impl Link for ResumableLink {
    fn open(
        &self,
        to: MasterInfo,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<BoxDuplex, String>> {
        self.inner.open(to, kind)
    }

    fn accept(&self, kind: StreamKind) -> mpsc::Receiver<InboundStream> {
        self.inner.accept(kind)
    }

    fn open_snapshot(
        &self,
        to: MasterInfo,
    ) -> BoxFuture<'static, Result<(BoxDuplex, bool), String>> {
        let network = self.network.clone();
        let me = self.me;
        Box::pin(async move {
            if *network.broken.borrow() {
                return Err("the link is broken".into());
            }
            let listener = network
                .listeners
                .lock()
                .get(&to.peer)
                .cloned()
                .ok_or("no listener")?;

            let (near, a) = io::duplex(64 * 1024);
            let (b, far) = io::duplex(64 * 1024);
            let pumped = network.clone();
            let tasks = network.tasks.clone();
            tasks.spawn("pump", async move {
                let (mut from, mut back) = io::split(a);
                let (mut replies, mut to) = io::split(b);
                let sending = async {
                    let mut piece = vec![0; 16 * 1024];
                    while let Ok(n @ 1..) = from.read(&mut piece).await {
                        if pumped.passed.fetch_add(n as u64, Ordering::SeqCst)
                            > pumped.limit.load(Ordering::SeqCst)
                        {
                            pumped.broken.send_replace(true);
                            return;
                        }
                        if to.write_all(&piece[..n]).await.is_err() {
                            return;
                        }
                    }
                };
                tokio::select! {
                    () = sending => {}
                    _ = io::copy(&mut replies, &mut back) => {}
                }
            });

            let stream: BoxDuplex = Box::new(far.compat());
            listener
                .send(InboundStream { peer: me, stream })
                .await
                .map_err(|_| "the listener has closed")?;
            Ok((Box::new(near.compat()) as BoxDuplex, true))
        })
    }

    fn accept_resumable(&self) -> mpsc::Receiver<InboundStream> {
        let (to, out) = mpsc::channel(8);
        self.network.listeners.lock().insert(self.me, to);
        out
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_broken_transfer_resumes_although_there_are_newer_snapshots() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let network = ResumableNetwork::default();
    let tasks = Tasks::new();
    // Almost no log is kept behind a snapshot, unless a follower needs it.
    let policy = SnapshotPolicy {
        every: 30,
        keep: 10,
    };
    let leader = network.start(one.path(), 1, policy, &tasks).await;
    leader.initialize(info(1)).await.unwrap();
    until(&leader, |s| s.is_leader).await;
    fill(&leader, 40).await;
    leader.snapshot_now().await.unwrap();
    let bytes = std::fs::metadata(one.path().join("raft/snapshots/current.snapshot"))
        .unwrap()
        .len();
    assert!(bytes > 2 << 20, "{bytes}");

    network.limit.store(bytes * 3 / 4, Ordering::SeqCst);
    let joined = network.start(two.path(), 2, policy, &tasks).await;
    leader.add_learner(node(2), info(2)).await.unwrap();
    let mut broken = network.broken.subscribe();
    let found = timeout(PATIENCE, async {
        broken.wait_for(|broken| *broken).await.is_ok()
    })
    .await;
    assert_eq!(found, Ok(true), "the link does not break");

    // Meanwhile the leader builds two more snapshots.
    let before = leader.status();
    for _ in 0..2 {
        let snapshot = leader.status().snapshot;
        let noop = Command::Noop { payload: vec![1] };
        for _ in 0..35 {
            leader
                .propose(vec![Request::once(noop.clone())])
                .await
                .unwrap();
        }
        until(&leader, |s| s.snapshot > snapshot).await;
    }

    network.limit.store(u64::MAX, Ordering::SeqCst);
    network.broken.send_replace(false);
    let applied = leader.status().applied;
    until(&joined, |s| s.applied >= applied).await;
    assert_eq!(
        leader.state().state_hash().unwrap(),
        joined.state().state_hash().unwrap()
    );
    let passed = network.passed.load(Ordering::SeqCst);
    assert!(
        passed < bytes * 5 / 4,
        "{passed} bytes passed of a snapshot of {bytes}"
    );

    // The log that was kept for the follower is purged after the transfer.
    until(&leader, |s| s.purged > before.snapshot).await;
    assert!(tasks.shutdown(PATIENCE).await);
}

#[test]
fn the_messages_have_the_bytes_of_version_1_1() {
    let vote = VoteOf::new_committed(7, node(5).0);
    let last = Some(LogIdOf {
        leader_id: vote.leader_id,
        index: 300,
    });
    let offer = SnapshotOffer {
        vote,
        last,
        bytes: 70_000,
        hash: [9; 32],
    };
    let replies = [
        SnapshotReply::From(5),
        SnapshotReply::Working,
        SnapshotReply::Installed(vote),
        SnapshotReply::Refused("no".into()),
    ];

    let found = [
        vec![cbor::to_vec(&offer)],
        replies.iter().map(cbor::to_vec).collect(),
    ]
    .concat();
    let expected = [
        "a464766f7465a2696c65616465725f6964a2647465726d07676e6f64655f69641b000100000000000569636f6d6d6974746564f5646c617374a2696c65616465725f6964a2647465726d07676e6f64655f69641b000100000000000565696e64657819012c6562797465731a00011170646861736858200909090909090909090909090909090909090909090909090909090909090909",
        "a16446726f6d05",
        "67576f726b696e67",
        "a169496e7374616c6c6564a2696c65616465725f6964a2647465726d07676e6f64655f69641b000100000000000569636f6d6d6974746564f5",
        "a16752656675736564626e6f",
    ];

    assert_eq!(
        found
            .iter()
            .map(|bytes| HEXLOWER.encode(bytes))
            .collect::<Vec<_>>(),
        expected
    );
    assert_eq!(
        cbor::from_slice::<SnapshotOffer>(&found[0], 1_000).unwrap(),
        offer
    );
    assert!(
        found[1..]
            .iter()
            .zip(&replies)
            .all(|(bytes, reply)| cbor::from_slice::<SnapshotReply>(bytes, 100).unwrap() == *reply)
    );
}
