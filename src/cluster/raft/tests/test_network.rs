//! A network between masters in one process, which can be partitioned.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt, DuplexStream},
    sync::{Notify, mpsc},
};
use tokio_util::{compat::TokioAsyncReadCompatExt, sync::CancellationToken};

use ipfs_kit_base::{PeerId, Tasks};

use crate::{
    model::MasterInfo,
    raft::link::{BoxDuplex, InboundStream, Link, StreamKind},
};

/// The network of a test. Clones share it.
#[derive(Clone, Default)]
pub(super) struct TestNetwork {
    inner: Arc<Mutex<Inner>>,
    tasks: Tasks,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct Inner {
    listeners: HashMap<(PeerId, StreamKind), mpsc::Sender<InboundStream>>,
    partitioned: HashSet<(PeerId, PeerId)>,
    open: Vec<(PeerId, PeerId, CancellationToken)>,
    snapshots: usize,
    /// Masters that receive 40 KiB a second on each stream.
    slow: HashSet<PeerId>,
    /// How many streams of each master the partition has refused.
    refused: HashMap<PeerId, usize>,
}

impl TestNetwork {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    pub(super) fn link(&self, me: PeerId) -> TestLink {
        TestLink {
            network: self.clone(),
            me,
        }
    }

    /// Partitions `side` from `others`; streams between them break.
    pub(super) fn partition(&self, side: &[PeerId], others: &[PeerId]) {
        self.cut(side, others);
        self.cut(others, side);
    }

    /// Breaks the streams that `from` has opened to `to`, and lets it open no more.
    pub(super) fn cut(&self, from: &[PeerId], to: &[PeerId]) {
        let mut inner = self.inner();
        for a in from {
            inner.partitioned.extend(to.iter().map(|b| (*a, *b)));
        }

        let Inner {
            partitioned, open, ..
        } = &mut *inner;
        open.retain(|(a, b, token)| {
            if partitioned.contains(&(*a, *b)) {
                token.cancel();
            }
            !token.is_cancelled()
        });
    }

    /// Slows the streams that are opened to `peer` from now on.
    pub(super) fn slow_down(&self, peer: PeerId) {
        self.inner().slow.insert(peer);
    }

    /// Ends all partitions.
    pub(super) fn heal(&self) {
        self.inner().partitioned.clear();
    }

    /// Waits until `peer` was refused `count` more streams.
    pub(super) async fn refused(&self, peer: PeerId, count: usize) {
        let now = || self.inner().refused.get(&peer).copied().unwrap_or_default();
        let enough = now() + count;
        loop {
            let changed = self.changed.notified();
            if now() >= enough {
                return;
            }
            changed.await;
        }
    }

    /// Streams opened for snapshots so far.
    pub(super) fn snapshots(&self) -> usize {
        self.inner().snapshots
    }
}

/// One master's [`Link`] to the network.
pub(super) struct TestLink {
    network: TestNetwork,
    me: PeerId,
}

impl Link for TestLink {
    fn open(
        &self,
        to: MasterInfo,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<BoxDuplex, String>> {
        let network = self.network.clone();
        let me = self.me;
        Box::pin(async move {
            let token = CancellationToken::new();
            let listener = {
                let mut inner = network.inner();
                if inner.partitioned.contains(&(me, to.peer)) {
                    *inner.refused.entry(me).or_default() += 1;
                    network.changed.notify_waiters();
                    return Err("the network is partitioned".into());
                }
                inner.snapshots += usize::from(kind == StreamKind::Snapshot);
                inner.open.push((me, to.peer, token.clone()));
                inner
                    .listeners
                    .get(&(to.peer, kind))
                    .cloned()
                    .ok_or("no listener")?
            };

            let (near, mut a) = io::duplex(64 * 1024);
            let (mut b, far) = io::duplex(64 * 1024);
            let slow = network.inner().slow.contains(&to.peer);
            network.tasks.spawn("pump", async move {
                let copy = async {
                    if slow {
                        copy_slowly(a, b).await
                    } else {
                        io::copy_bidirectional(&mut a, &mut b).await.map(drop)
                    }
                };
                tokio::select! {
                    _ = copy => {}
                    () = token.cancelled() => {}
                }
            });

            let stream: BoxDuplex = Box::new(far.compat());
            listener
                .send(InboundStream { peer: me, stream })
                .await
                .map_err(|_| "the listener has closed")?;
            Ok(Box::new(near.compat()) as BoxDuplex)
        })
    }

    fn accept(&self, kind: StreamKind) -> mpsc::Receiver<InboundStream> {
        let (to, out) = mpsc::channel(64);
        self.network.inner().listeners.insert((self.me, kind), to);
        out
    }
}

async fn copy_slowly(from: DuplexStream, to: DuplexStream) -> io::Result<()> {
    let (mut requests, mut back) = io::split(from);
    let (mut responses, mut on) = io::split(to);
    let sending = async {
        let mut piece = [0; 2048];
        while let n @ 1.. = requests.read(&mut piece).await? {
            on.write_all(&piece[..n]).await?;
            tokio::time::sleep(Duration::from_micros(25) * n as u32).await;
        }
        Ok(())
    };
    tokio::select! {
        sent = sending => sent,
        answered = io::copy(&mut responses, &mut back) => answered.map(drop),
    }
}
