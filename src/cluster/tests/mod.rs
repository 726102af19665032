//! Integration tests with whole members on loopback. This file has the test [`Node`] and tests of
//! joining and leases.

mod clock_skew;
mod direct_submission;
mod disk_faults;
mod distance;
mod elections;
mod failed_copies;
mod feature_level;
mod gossip;
mod introductions;
mod leader_failure;
mod leechers;
mod malformed_streams;
mod manage;
mod master_lists;
mod new_key;
mod old_outputs;
mod pipeline;
mod prefetch;
mod recovery;
mod refusals;
mod replication;
mod settings;
mod tables;
mod task_control;
mod task_kinds;
mod task_order;
mod tasks_on_masters;
mod voters;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

pub use test_support::poll;

use super::{
    link::session::{MAX_FRAME_BYTES, PROTOCOL, ToLeader, ToWorker, Verdict},
    model::{Certificate, ClusterKey, Subject, TaskState, TokenError},
    *,
};
use crate::base::{Cid, HasKind, Kind, PeerId, frame, random, time};
use crate::net::{Class, MemoryDhtStore, Net, NetOptions};
use crate::store::{Repo, StoreOptions};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Raft timers with which a leader outlasts the stalls of a busy machine.
const STEADY: Timing = Timing {
    election_min_ms: 5_000,
    election_max_ms: 6_000,
    ..Timing::LAN
};

/// A [`DataPlane`] that counts attempts, which end while `gate` is open. The result of kind `echo`
/// is its input.
struct CountingDataPlane {
    kinds: Vec<String>,
    /// Attempts that have started.
    runs: AtomicUsize,
    /// Outcomes that the leader has accepted.
    confirmed: AtomicUsize,
    /// Outcomes that were refused or released.
    refused: AtomicUsize,
    gate: watch::Sender<bool>,
    /// Accepted outcomes are applied while this is set.
    settles: watch::Sender<bool>,
    /// Attempts beyond this number never end.
    stall_after: AtomicUsize,
    /// The copies of the cluster's pins, by their owners.
    copies: Mutex<BTreeMap<String, Cid>>,
    /// The copies that have lost blocks, until they are made again.
    incomplete: Mutex<BTreeMap<String, Cid>>,
    /// The last hint for each CID.
    hints: Mutex<BTreeMap<Cid, PeerId>>,
    /// Whether copies fail.
    broken: AtomicBool,
    /// Whether copies fail for lack of space.
    full: AtomicBool,
    /// Cloned by each running copy of [`endless`].
    endless: Arc<()>,
    /// How often the node's membership has ended.
    left: AtomicUsize,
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
fn unavailable(number: u32) -> Cid {
    Cid::new_v1(
        UNAVAILABLE_CODEC,
        crate::base::cid::Hash::Sha2_256
            .digest(&number.to_be_bytes())
            .unwrap(),
    )
}

const UNAVAILABLE_CODEC: u64 = 0x71;

/// Content whose copies never end.
fn endless() -> Cid {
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
            Outcome::Success { result, bytes: 0 }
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

    fn member_keys(&self) -> &'static [super::settings::ClusterKey] {
        use super::settings::{Allowed, ClusterKey};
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
pub(super) struct Node {
    _dir: Arc<tempfile::TempDir>,
    repo: Repo,
    net: Net,
    tasks: Tasks,
    pub(super) cluster: Cluster,
    data: Arc<CountingDataPlane>,
}

impl Node {
    pub(super) async fn start() -> Node {
        Node::start_in(Arc::new(tempfile::tempdir().unwrap())).await
    }

    /// Starts the first master of a new cluster. It waits for the feature level, which a joining
    /// master would hold back.
    async fn founder() -> Node {
        Node::founder_with(Timing::LAN).await
    }

    /// As [`Node::founder`], with these Raft timers.
    async fn founder_with(timing: Timing) -> Node {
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
    pub(super) async fn with_kinds(kinds: &[&str]) -> Node {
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

    async fn start_in(dir: Arc<tempfile::TempDir>) -> Node {
        Node::start_by(Clock::default(), dir).await
    }

    async fn start_by(clock: Clock, dir: Arc<tempfile::TempDir>) -> Node {
        Node::start_with(clock, dir, CountingDataPlane::default()).await
    }

    async fn start_with(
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

    async fn start_at(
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

    /// The services that only a master runs.
    pub(super) fn services(&self) -> Arc<health::Monitor> {
        self.cluster.services().unwrap().master.clone().unwrap()
    }

    fn addrs(&self) -> Vec<Multiaddr> {
        self.net.peers().listen_addrs()
    }

    /// Stops the node, and returns its folder for a restart.
    pub(super) async fn stop(self) -> Arc<tempfile::TempDir> {
        assert!(self.tasks.shutdown(TIMEOUT).await);
        self.repo.close().await;
        self._dir.clone()
    }

    /// Starts a node, and joins it to the cluster of `master`.
    pub(super) async fn joined(master: &Node, role: Role) -> Node {
        Node::start().await.join(master, role).await
    }

    async fn join(self, master: &Node, role: Role) -> Node {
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
    async fn join_with(&self, master: &Node, token: &Token, role: Role) {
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

async fn stop_all(nodes: impl IntoIterator<Item = Node>) {
    for node in nodes {
        node.stop().await;
    }
}

/// Opens the repo once it is unlocked: blocking threads of a stopped node may still hold the lock.
async fn open_repo(dir: &tempfile::TempDir) -> Repo {
    poll("the repo is unlocked", async || {
        let path = dir.path().to_owned();
        match crate::base::spawn_blocking(move || Repo::open(&path, StoreOptions::default()))
            .await
            .unwrap()
        {
            Err(crate::store::StoreError::Locked { .. }) => None,
            opened => Some(opened.unwrap()),
        }
    })
    .await
}

/// Polls the status until `wanted` accepts it.
async fn until(node: &Node, what: &str, wanted: impl Fn(&ClusterStatus) -> bool) -> ClusterStatus {
    poll(what, async || {
        node.cluster
            .status()
            .await
            .ok()
            .filter(|status| wanted(status))
    })
    .await
}

fn voters(status: &ClusterStatus) -> usize {
    status.members.iter().filter(|m| m.voter).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_tokens_and_addresses_are_refused_with_reasons() {
    let master = Node::start().await;
    let cluster = master.cluster.init().await.unwrap().cluster;
    let node = Node::start().await;
    let try_join = async |token: &Token, role| {
        node.cluster
            .join(master.addrs(), token, role)
            .await
            .unwrap_err()
    };

    let worker = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    let error = try_join(&worker, Role::Master).await;
    assert!(
        matches!(error, ClusterError::Token(TokenError::Role { .. })),
        "{error}"
    );

    let expired = master
        .cluster
        .token_create(Role::Worker, Duration::ZERO)
        .await
        .unwrap();
    let error = try_join(&expired, Role::Worker).await;
    assert!(
        matches!(error, ClusterError::Token(TokenError::Expired { .. })),
        "{error}"
    );

    let other = ClusterKey::from_seed(random::bytes());
    let foreign = Token::create(&other, [1; 16], Role::Worker, u64::MAX);
    let error = try_join(&foreign, Role::Worker).await;
    assert!(error.to_string().contains("is for cluster"), "{error}");

    let mut forged = foreign;
    forged.cluster = cluster;
    let error = try_join(&forged, Role::Worker).await;
    assert!(
        error.kind() == Kind::Denied && error.to_string().contains("altered"),
        "{error}"
    );

    // A peer without a cluster, and an address without a peer.
    let plain = Node::start().await;
    let error = node
        .cluster
        .join(plain.addrs(), &worker, Role::Worker)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("not in a cluster"), "{error}");
    let unreachable = vec!["/ip4/127.0.0.1/tcp/1".parse().unwrap()];
    let error = node
        .cluster
        .join(unreachable, &worker, Role::Worker)
        .await
        .unwrap_err();
    assert_eq!(error.kind(), Kind::Offline, "{error}");

    assert!(node.cluster.membership().is_none());
    assert!(matches!(
        node.cluster.status().await,
        Err(ClusterError::NotMember)
    ));
    node.join_with(&master, &worker, Role::Leecher).await;
    stop_all([node, plain, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_masters_vote_and_a_restarted_one_is_found_at_its_new_address() {
    let first = Node::founder_with(STEADY).await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&second, Role::Master).await;
    until(&first, "three voters", |s| voters(s) == 3).await;
    until(&third, "the joined master knows", |s| voters(s) == 3).await;

    // Any master forwards to the leader.
    let worker = Node::joined(&third, Role::Worker).await;
    let submitted = third
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    third
        .cluster
        .wait_outcome(submitted.id, TIMEOUT)
        .await
        .unwrap();

    let peer = second.net.local_peer();
    let dir = second.stop().await;
    let second = Node::start_in(dir).await;
    let new = second.addrs();
    let knows = |s: &ClusterStatus| {
        s.members
            .iter()
            .any(|m| m.peer == peer && m.addresses == new)
    };
    until(&first, "the new address", knows).await;
    until(&worker, "the new address at a worker", knows).await;
    stop_all([worker, third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_timers_default_to_a_local_network() {
    let first = Node::founder().await;
    let lan = Timing {
        heartbeat_ms: 100,
        election_min_ms: 400,
        election_max_ms: 800,
    };
    assert_eq!(first.cluster.raft().unwrap().timing(), lan);
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn raft_timers_are_set_by_the_founder_and_adopted_by_joining_masters() {
    let first = Node::start().await;
    first.cluster.init_with(Timing::WAN).await.unwrap();
    let second = Node::joined(&first, Role::Master).await;

    // A joined master passes them on as well, and keeps them over a restart, whatever its own
    // options are.
    let second = Node::start_in(second.stop().await).await;
    until(&second, "the leader has found it again", |s| {
        s.leader.is_some()
    })
    .await;

    let third = Node::joined(&second, Role::Master).await;
    for node in [&first, &second, &third] {
        assert_eq!(node.cluster.raft().unwrap().timing(), Timing::WAN);
    }
    stop_all([third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_silent_worker_loses_its_task_and_its_late_outcome_is_stale() {
    let master = Node::founder().await;
    // A member with a valid certificate that takes the assignment and then stays silent.
    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    let silent = Node::start().await;
    let request = rpc::JoinRequest {
        role: Role::Worker,
        storage_id: silent.repo.storage_id(),
        peer_key: silent.repo.keypair().public().encode_protobuf(),
        addrs: Vec::new(),
    };
    let joined = join::join(
        &silent.net,
        &Clock::default(),
        master.addrs(),
        &token,
        request,
    )
    .await
    .unwrap();

    let open = async || {
        let (_, mut stream) = silent
            .net
            .streams()
            .open(master.net.local_peer(), &[PROTOCOL], Class::Control)
            .await
            .unwrap();
        let hello = ToLeader::Hello {
            certificate: Box::new(joined.admission.certificate.clone()),
            storage_id: silent.repo.storage_id(),
            kinds: vec!["noop".into()],
            capacity: 1,
            addrs: Vec::new(),
            running: Vec::new(),
        };
        frame::write(&mut stream, &hello).await.unwrap();
        let welcome: Option<ToWorker> = frame::read(&mut stream, MAX_FRAME_BYTES).await.unwrap();
        assert!(
            matches!(welcome, Some(ToWorker::Welcome { .. })),
            "{welcome:?}"
        );
        stream
    };

    let mut stream = open().await;
    let submitted = master
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    let assigned: Option<ToWorker> = frame::read(&mut stream, MAX_FRAME_BYTES).await.unwrap();
    let Some(ToWorker::Assign { task, fence, .. }) = assigned else {
        panic!("{assigned:?}")
    };
    assert_eq!(task, submitted.id);

    let worker = Node::joined(&master, Role::Worker).await;
    let outcome = master
        .cluster
        .wait_outcome(submitted.id, TIMEOUT)
        .await
        .unwrap();
    let ReceiptBody::Outcome { worker: ran, .. } = outcome.body else {
        panic!("no outcome")
    };
    assert_eq!(ran, Some(worker.net.local_peer()));
    let record = master.cluster.task(task).await.unwrap();
    assert!(record.fence.unwrap() > fence && record.attempts == 2);

    let mut stream = open().await;
    let outcome = Outcome::Success {
        result: None,
        bytes: 0,
    };
    frame::write(
        &mut stream,
        &ToLeader::Complete {
            seq: 3,
            task,
            fence,
            outcome,
        },
    )
    .await
    .unwrap();

    loop {
        match frame::read(&mut stream, MAX_FRAME_BYTES).await.unwrap() {
            Some(ToWorker::CompleteAck { seq, verdict }) => {
                assert_eq!((seq, verdict), (3, Verdict::Stale));
                break;
            }
            Some(_) => {}
            None => panic!("the session ended"),
        }
    }
    assert_eq!(master.cluster.task(task).await.unwrap(), record);
    stop_all([silent, worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_an_expired_certificate_can_join_again() {
    let master = Node::start().await;
    let cluster = master.cluster.init().await.unwrap().cluster;
    let worker = Node::joined(&master, Role::Worker).await;
    let dir = worker.stop().await;

    let key = member_file::load_key(master.repo.dir()).unwrap().unwrap();
    let mut file = member_file::load(dir.path()).unwrap().unwrap();
    let Certificate {
        node,
        role,
        epoch,
        issued_ms,
        ..
    } = file.certificate.clone();
    let peer_key =
        libp2p::identity::PublicKey::try_decode_protobuf(&file.certificate.peer_key).unwrap();
    file.certificate = key.certify_until(
        Subject {
            peer_key,
            node,
            role,
            epoch,
        },
        issued_ms,
        Some(issued_ms + 1),
    );

    assert!(!Cluster::has_expired_on_disk(dir.path()).unwrap());
    member_file::save(dir.path(), &file).unwrap();
    assert!(Cluster::has_expired_on_disk(dir.path()).unwrap());

    let worker = Node::start_in(dir).await;
    assert!(worker.cluster.membership().is_none());
    let advice = worker.cluster.status().await.unwrap_err().to_string();
    assert!(
        advice.contains("expired") && advice.contains("--join") && !advice.contains("cluster init"),
        "{advice}"
    );

    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    worker.join_with(&master, &token, Role::Worker).await;
    assert_eq!(worker.cluster.membership().unwrap().cluster, cluster);

    let submitted = master
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    master
        .cluster
        .wait_outcome(submitted.id, TIMEOUT)
        .await
        .unwrap();
    stop_all([worker, master]).await;
}
