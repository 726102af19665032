//! Integration tests with whole members on loopback. This file has the tests of joining and leases.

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
mod lost_members;
mod malformed_streams;
mod manage;
mod master_lists;
mod new_key;
mod node;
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
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use test_support::poll;

use ipfs_kit_base::{Cid, HasKind, Kind, PeerId, frame, random, time};
use ipfs_kit_cluster::{
    Fence, MemberStatus, Outcome, ReceiptBody, Submitted, TaskRecord, TaskSpec, Via,
    link::session::{MAX_FRAME_BYTES, PROTOCOL, ToLeader, ToWorker, Verdict},
    local, membership,
    model::{self, Certificate, ClusterKey, Subject, TaskState, TokenError},
    state,
};
use ipfs_kit_net::{Class, MemoryDhtStore, Net, NetOptions};

pub(crate) use self::node::Node;
use self::node::*;
use ipfs_kit_cluster::{
    TaskId,
    link::batch_messages::{BatchRequest, TaskAnswer},
    model::SignedSpec,
    state::tasks::Audience,
};
use ipfs_kit_tasks::leader::{LeaderMsg, Source, Submission};

use super::*;
use crate::batches::{NewTask, OrderOptions};

/// Raft timers with which a leader outlasts the stalls of a busy machine.
const STEADY: Timing = Timing {
    election_min_ms: 5_000,
    election_max_ms: 6_000,
    ..Timing::LAN
};

impl Node {
    /// The services that only a master runs.
    pub(crate) fn services(&self) -> Arc<health::Monitor> {
        self.cluster.services().unwrap().master.clone().unwrap()
    }
}

async fn stop_all(nodes: impl IntoIterator<Item = Node>) {
    for node in nodes {
        node.stop().await;
    }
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
        None,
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
        value: None,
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

/// A signed task of the kind `noop`, as a program without a daemon publishes it.
fn signed_noop(link: &Link, life: Duration) -> SignedSpec {
    let spec = ipfs_kit_tasks::submit::specs(link, vec![NewTask::of_kind("noop")], life).remove(0);
    spec.sign(link.certificate(), link.repo.keypair()).unwrap()
}

/// The records of all tasks, by id.
fn all_tasks(state: &ipfs_kit_cluster::raft::State) -> Vec<TaskRecord> {
    let of_state = |of| state.tasks_in(of, None, usize::MAX).unwrap();
    let mut all = TaskState::ALL.map(of_state).concat();
    all.sort_by_key(|record| record.id);
    all
}

/// The kind of error with which the response to a batch refuses its first task.
fn refusal_in(response: rpc::RpcResponse) -> Option<Kind> {
    match response {
        rpc::RpcResponse::Batch(batch) => match &batch.tasks[0] {
            TaskAnswer::Error(error) => Some(error.kind),
            _ => None,
        },
        other => panic!("{other:?}"),
    }
}

/// The message that a master's leader task gets for a published spec.
fn published(signed: SignedSpec) -> LeaderMsg {
    LeaderMsg::Submit(Submission {
        specs: vec![(signed.spec.id(), signed.spec)],
        source: Source::Published(Audience::Everyone, Box::new(signed.certificate)),
    })
}
