//! A whole member on loopback. The unit tests of `pins` and `tasks` include this file too.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use test_support::poll;
use tokio::sync::watch;

use ipfs_kit_base::{Cid, Multiaddr, PeerId, Role, Tasks, time};
use ipfs_kit_cluster::{
    Assignment, BoxFuture, ClusterError, ClusterOptions, CopyError, DataPlane, Fence, Outcome,
    TaskId, TaskOutcome, TaskOutput, Timing, Token, local::clock::Clock, state,
};
use ipfs_kit_net::{MemoryDhtStore, Net, NetOptions};
use ipfs_kit_store::{Repo, StoreOptions};

use super::Cluster;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A [`DataPlane`] that counts attempts, which end while `gate` is open. The result of kind `echo`
/// is its input.
pub(crate) struct CountingDataPlane {
    pub kinds: Vec<String>,
    /// Attempts that have started.
    pub runs: AtomicUsize,
    /// Outcomes that the leader has accepted.
    pub confirmed: AtomicUsize,
    /// Outcomes that were refused or released.
    pub refused: AtomicUsize,
    pub gate: watch::Sender<bool>,
    /// Accepted outcomes are applied while this is set.
    pub settles: watch::Sender<bool>,
    /// Attempts beyond this number never end.
    pub stall_after: AtomicUsize,
    /// The copies of the cluster's pins, by their owners.
    pub copies: Mutex<BTreeMap<String, Cid>>,
    /// The copies that have lost blocks, until they are made again.
    pub incomplete: Mutex<BTreeMap<String, Cid>>,
    /// The last hint for each CID.
    pub hints: Mutex<BTreeMap<Cid, PeerId>>,
    /// Whether copies fail.
    pub broken: AtomicBool,
    /// Whether copies fail for lack of space.
    pub full: AtomicBool,
    /// Cloned by each running copy of [`endless`].
    pub endless: Arc<()>,
    /// How often the node's membership has ended.
    pub left: AtomicUsize,
}

impl Default for CountingDataPlane {
    fn default() -> Self {
        CountingDataPlane {
            kinds: vec!["noop".into()],
            runs: AtomicUsize::new(0),
            confirmed: AtomicUsize::new(0),
            refused: AtomicUsize::new(0),
            gate: watch::Sender::new(true),
            settles: watch::Sender::new(true),
            stall_after: AtomicUsize::new(usize::MAX),
            copies: Mutex::default(),
            incomplete: Mutex::default(),
            hints: Mutex::default(),
            broken: AtomicBool::new(false),
            full: AtomicBool::new(false),
            endless: Arc::default(),
            left: AtomicUsize::new(0),
        }
    }
}

/// Content that no member can copy.
pub(crate) fn unavailable(number: u32) -> Cid {
    Cid::new_v1(
        UNAVAILABLE_CODEC,
        ipfs_kit_base::cid::Hash::Sha2_256
            .digest(&number.to_be_bytes())
            .unwrap(),
    )
}

const UNAVAILABLE_CODEC: u64 = 0x71;

/// Content whose copies never end.
pub(crate) fn endless() -> Cid {
    Cid::try_from("bafkqaaa").unwrap()
}

impl DataPlane for CountingDataPlane {
    fn holds(&self, _: Cid) -> BoxFuture<'static, bool> {
        Box::pin(async { false })
    }

    fn kinds(&self) -> Vec<String> {
        self.kinds.clone()
    }

    fn capacity(&self) -> u32 {
        if self.kinds.is_empty() { 0 } else { 8 }
    }

    fn resume(&self, _: Vec<(TaskId, Fence)>) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    fn start(&self, Assignment { spec, .. }: Assignment) -> BoxFuture<'static, TaskOutcome> {
        if self.runs.fetch_add(1, Ordering::SeqCst) >= self.stall_after.load(Ordering::SeqCst) {
            return Box::pin(std::future::pending());
        }

        let result = spec.input.filter(|_| spec.kind == "echo");
        let mut gate = self.gate.subscribe();
        Box::pin(async move {
            let _ = gate.wait_for(|open| *open).await;
            Outcome::Success {
                result,
                bytes: 0,
                value: None,
            }
        })
    }

    fn confirmed(&self, _: TaskId, _: Fence, _: Option<Cid>) -> BoxFuture<'static, ()> {
        self.confirmed.fetch_add(1, Ordering::SeqCst);
        let mut settles = self.settles.subscribe();
        Box::pin(async move { drop(settles.wait_for(|settles| *settles).await) })
    }

    fn refused(&self, _: TaskId, _: Fence) -> BoxFuture<'static, ()> {
        self.refused.fetch_add(1, Ordering::SeqCst);
        Box::pin(async {})
    }

    fn output(
        &self,
        _: TaskId,
        _: Fence,
        offset: u64,
        _: Duration,
    ) -> BoxFuture<'static, TaskOutput> {
        let data = b"printed"
            .get(offset as usize..)
            .unwrap_or_default()
            .to_vec();
        Box::pin(async move {
            TaskOutput {
                offset,
                data,
                printed: 7,
                ..TaskOutput::default()
            }
        })
    }

    fn keep(&self, owner: String, cid: Cid) -> BoxFuture<'static, Result<(), CopyError>> {
        if cid == endless() {
            let running = self.endless.clone();
            return Box::pin(async move {
                let _running = running;
                std::future::pending().await
            });
        }

        if self.full.load(Ordering::SeqCst) {
            return Box::pin(async {
                Err(CopyError {
                    reason: "no space".into(),
                    full: true,
                })
            });
        }

        let broken = self.broken.load(Ordering::SeqCst) || cid.codec() == UNAVAILABLE_CODEC;
        if !broken {
            self.incomplete.lock().remove(&owner);
            self.copies.lock().insert(owner, cid);
        }
        Box::pin(async move {
            if broken {
                Err(CopyError {
                    reason: "no provider".into(),
                    full: false,
                })
            } else {
                Ok(())
            }
        })
    }

    fn member_keys(&self) -> &'static [ipfs_kit_cluster::settings::ClusterKey] {
        use ipfs_kit_cluster::settings::{Allowed, ClusterKey};
        &[ClusterKey {
            name: "network.upload",
            default: 0,
            allowed: Allowed::Range(0, u64::MAX),
            guarded: false,
            about: "",
        }]
    }

    fn hint(&self, cid: Cid, holder: PeerId) {
        self.hints.lock().insert(cid, holder);
    }

    fn drop_copy(&self, owner: String) -> BoxFuture<'static, ()> {
        self.copies.lock().remove(&owner);
        Box::pin(async {})
    }

    fn membership_ended(&self) -> BoxFuture<'static, ()> {
        self.left.fetch_add(1, Ordering::SeqCst);
        Box::pin(async {})
    }

    fn kept(&self, prefix: String) -> BoxFuture<'static, Vec<String>> {
        let copies = self.copies.lock();
        let kept = copies
            .keys()
            .filter(|owner| owner.starts_with(&prefix))
            .cloned()
            .collect();
        Box::pin(async { kept })
    }

    fn incomplete(&self, prefix: String) -> BoxFuture<'static, Vec<(String, Cid)>> {
        let mut found = self.incomplete.lock().clone();
        found.retain(|owner, _| owner.starts_with(&prefix));
        Box::pin(async { found.into_iter().collect() })
    }
}

/// A node with a real repo and network, and a [`CountingDataPlane`].
pub(crate) struct Node {
    pub _dir: Arc<tempfile::TempDir>,
    pub repo: Repo,
    pub net: Net,
    pub tasks: Tasks,
    pub cluster: Cluster,
    pub data: Arc<CountingDataPlane>,
}

impl Node {
    pub(crate) async fn start() -> Node {
        Node::start_in(Arc::new(tempfile::tempdir().unwrap())).await
    }

    /// Starts the first master of a new cluster. It waits for the feature level, which a joining
    /// master would hold back.
    pub(crate) async fn founder() -> Node {
        Node::founder_with(Timing::LAN).await
    }

    /// As [`Node::founder`], with these Raft timers.
    pub(crate) async fn founder_with(timing: Timing) -> Node {
        let node = Node::start().await;
        node.cluster.init_with(timing).await.unwrap();

        let raft = node.cluster.raft().unwrap();
        poll("the feature level rises", async || {
            (raft.state().level().unwrap() == state::FEATURE_LEVEL).then_some(())
        })
        .await;
        node
    }

    /// Starts a node that runs these task kinds.
    pub(crate) async fn with_kinds(kinds: &[&str]) -> Node {
        let data = CountingDataPlane {
            kinds: kinds.iter().map(|kind| (*kind).to_owned()).collect(),
            ..CountingDataPlane::default()
        };
        Node::start_with(
            Clock::default(),
            Arc::new(tempfile::tempdir().unwrap()),
            data,
        )
        .await
    }

    pub(crate) async fn start_in(dir: Arc<tempfile::TempDir>) -> Node {
        Node::start_by(Clock::default(), dir).await
    }

    pub(crate) async fn start_by(clock: Clock, dir: Arc<tempfile::TempDir>) -> Node {
        Node::start_with(clock, dir, CountingDataPlane::default()).await
    }

    pub(crate) async fn start_with(
        clock: Clock,
        dir: Arc<tempfile::TempDir>,
        data: CountingDataPlane,
    ) -> Node {
        Node::start_at(
            vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
            clock,
            dir,
            data,
        )
        .await
    }

    pub(crate) async fn start_at(
        listen: Vec<Multiaddr>,
        clock: Clock,
        dir: Arc<tempfile::TempDir>,
        data: CountingDataPlane,
    ) -> Node {
        let repo = open_repo(&dir).await;
        let tasks = Tasks::new();
        let net = NetOptions {
            listen,
            ..NetOptions::new(repo.keypair().clone())
        };
        let net = Net::start(net, Arc::new(MemoryDhtStore::default()), &tasks)
            .await
            .unwrap();

        let data = Arc::new(data);
        let options = ClusterOptions {
            repo: repo.clone(),
            net: net.clone(),
            data: data.clone(),
            timing: Timing::LAN,
            founding_privacy: ipfs_kit_net::Privacy::Topics,
        };
        let cluster = Cluster::start_by(clock, options, &tasks).await.unwrap();

        Node {
            _dir: dir,
            repo,
            net,
            tasks,
            cluster,
            data,
        }
    }

    pub(crate) fn addrs(&self) -> Vec<Multiaddr> {
        self.net.peers().listen_addrs()
    }

    /// Stops the node, and returns its folder for a restart.
    pub(crate) async fn stop(self) -> Arc<tempfile::TempDir> {
        assert!(self.tasks.shutdown(TIMEOUT).await);
        self.repo.close().await;
        self._dir.clone()
    }

    /// Starts a node, and joins it to the cluster of `master`.
    pub(crate) async fn joined(master: &Node, role: Role) -> Node {
        Node::start().await.join(master, role).await
    }

    pub(crate) async fn join(self, master: &Node, role: Role) -> Node {
        let token = master
            .cluster
            .token_create(role, Duration::from_secs(60))
            .await
            .unwrap();
        self.join_with(master, &token, role).await;
        self
    }

    /// Joins with `token`. A busy machine may exceed the time limits of a join, so a join that
    /// timed out is repeated. Any other error fails the test.
    pub(crate) async fn join_with(&self, master: &Node, token: &Token, role: Role) {
        const TIMED_OUT: [&str; 2] = ["no answer within", "no member admitted this node within"];

        let began = time::now();
        while let Err(error) = Box::pin(self.cluster.join(master.addrs(), token, role)).await {
            let reason = error.to_string();
            let has_timed_out = matches!(error, ClusterError::JoinFailed { .. })
                && TIMED_OUT.iter().any(|text| reason.contains(*text));
            assert!(has_timed_out && began.elapsed() < TIMEOUT, "{error:?}");

            test_support::loudly(&format!("RETRIED: {reason}"));
        }
    }
}

/// Opens the repo once it is unlocked: blocking threads of a stopped node may still hold the lock.
pub(crate) async fn open_repo(dir: &tempfile::TempDir) -> Repo {
    poll("the repo is unlocked", async || {
        let path = dir.path().to_owned();
        match ipfs_kit_base::spawn_blocking(move || Repo::open(&path, StoreOptions::default()))
            .await
            .unwrap()
        {
            Err(ipfs_kit_store::StoreError::Locked { .. }) => None,
            opened => Some(opened.unwrap()),
        }
    })
    .await
}
