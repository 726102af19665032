//! Tasks by gossip: each runs once, without RPCs, and forged or expired specs are not forwarded.

use serde::Serialize;

use ipfs_kit_base::cbor;
use ipfs_kit_cluster::{
    local::metrics::{MessageVerdict, RECEIPTS, TASKS},
    model::{SignedSpec, Subject},
};
use ipfs_kit_tasks::topics::{Payload, tasks_topic};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_sent_by_gossip_runs_once_and_both_receipts_verify() {
    let master = Node::start().await;
    let founded = master.cluster.init_with(STEADY).await.unwrap();
    assert_eq!(founded.leader, Some(master.net.local_peer()));
    assert!(matches!(
        master.cluster.init().await,
        Err(ClusterError::AlreadyMember { .. })
    ));

    let worker = Node::joined(&master, Role::Worker).await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let status = until(&leecher, "two members", |s| s.members.len() == 2).await;
    assert_eq!((status.me.role, status.me.node), (Role::Leecher, None));
    assert!(status.members[0].voter && status.members[0].role == Role::Master);
    assert!(matches!(
        leecher.cluster.token_create(Role::Worker, TIMEOUT).await,
        Err(ClusterError::NeedsMaster { .. })
    ));

    let link = leecher.cluster.link().unwrap();
    let signed = signed_noop(&link, TIMEOUT);
    // The leecher uses the topic only and sends no request to a master.
    let calls = |kinds: &[&'static str]| {
        kinds
            .iter()
            .map(|kind| master.cluster.inner.parts.metrics.calls(kind))
            .sum()
    };
    let kinds = ["join", "batch", "propose", "status", "task", "outcome"];
    let before: u64 = calls(&kinds);

    // Concurrent submissions, before the spec is accepted.
    let routes = [(&leecher, Via::Gossip); 3];
    let sent = routes.map(|(node, via)| {
        node.cluster
            .submit_spec(signed.spec.clone(), OrderOptions::new(via, TIMEOUT))
    });
    let answers = futures::future::join_all(sent).await;
    let answers: Vec<Submitted> = answers.into_iter().map(Result::unwrap).collect();

    let first = answers[0].clone();
    assert!(
        answers
            .iter()
            .all(|a| (a.id, a.accepted.body.clone()) == (first.id, first.accepted.body.clone()))
    );
    first
        .accepted
        .verify(&founded.cluster, time::unix_ms())
        .unwrap();

    let outcome = leecher
        .cluster
        .wait_outcome(first.id, TIMEOUT)
        .await
        .unwrap();
    outcome.verify(&founded.cluster, time::unix_ms()).unwrap();
    let ReceiptBody::Outcome {
        state, worker: ran, ..
    } = &outcome.body
    else {
        panic!("{outcome:?}")
    };
    assert_eq!(
        (*state, *ran),
        (TaskState::Completed, Some(worker.net.local_peer()))
    );
    assert_eq!(calls(&kinds), before);

    for _ in 0..2 {
        for via in [Via::Gossip, Via::Direct] {
            let again = leecher
                .cluster
                .submit_spec(signed.spec.clone(), OrderOptions::new(via, TIMEOUT))
                .await
                .unwrap();
            assert_eq!(again.id, first.id);
        }
    }

    let record = leecher.cluster.task(first.id).await.unwrap();
    assert_eq!((record.attempts, record.state), (1, TaskState::Completed));
    assert_eq!(worker.data.runs.load(Ordering::SeqCst), 1);
    assert!(matches!(
        leecher.cluster.task(TaskId([7; 32])).await,
        Err(ClusterError::NoTask { .. })
    ));

    let direct = worker
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    worker
        .cluster
        .wait_outcome(direct.id, TIMEOUT)
        .await
        .unwrap();
    stop_all([leecher, worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outcome_is_published_where_its_spec_was_last_published() {
    let master = Node::founder().await;
    master.data.gate.send_replace(false);
    let leecher = Node::joined(&master, Role::Leecher).await;
    let author = leecher.cluster.services().unwrap().submitter.clone();
    let link = &author.link;

    let [called, published] = [(); 2].map(|()| signed_noop(link, TIMEOUT));
    for signed in [&called, &published] {
        let options = OrderOptions::new(Via::Direct, TIMEOUT);
        let submitted = leecher.cluster.submit_spec(signed.spec.clone(), options);
        submitted.await.unwrap();
    }

    // The master notes each receipt that it signs for the topic of all members.
    let leader = master.cluster.services().unwrap().submitter.clone();
    let task = published.spec.id();
    poll("the spec is published again", async || {
        let payloads = Payload::pack(vec![published.clone()], random::u64);
        let topic = tasks_topic(&link.cluster);
        ipfs_kit_tasks::publisher::publish(link, &topic, payloads)
            .await
            .unwrap();
        leader.board.receipts(&task).accepted
    })
    .await;

    master.data.gate.send_replace(true);
    ipfs_kit_tasks::submit::posted_outcome(&author, task).await;
    master.cluster.ended_task(called.spec.id()).await.unwrap();
    assert_eq!(author.board.receipts(&called.spec.id()).outcome, None);

    drop((author, leader));
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spec_past_its_deadline_gets_its_receipts_again_but_is_not_accepted() {
    let master = Node::start().await;
    let topic = tasks_topic(&master.cluster.init().await.unwrap().cluster);
    master.data.gate.send_replace(false);
    let leecher = Node::joined(&master, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    let sign = |life| signed_noop(&link, life);
    let late = sign(Duration::from_secs(1));
    let known = sign(Duration::from_secs(20));
    let fresh = sign(10 * TIMEOUT);

    // A direct submission has no receipts on the topic.
    let task = leecher
        .cluster
        .submit_spec(known.spec.clone(), OrderOptions::new(Via::Direct, TIMEOUT))
        .await
        .unwrap()
        .id;

    // The deadlines of `late` and `known` pass.
    for node in [&master, &leecher] {
        node.cluster.set_clock_wrong(25_000);
    }
    master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();

    let specs = vec![late.clone(), known, fresh.clone()];
    let outcome = poll("the outcome is repeated", async || {
        link.net
            .gossip()
            .publish(&topic, Payload::pack(specs.clone(), random::u64).remove(0))
            .await
            .ok()?;
        let receipts = &leecher.cluster.services().unwrap().submitter.board;
        receipts
            .receipts(&fresh.spec.id())
            .accepted
            .and(receipts.receipts(&task).outcome)
    });

    let outcome = outcome.await.body().clone();
    assert!(
        matches!(
            outcome,
            ReceiptBody::Outcome {
                state: TaskState::TimedOut,
                ..
            }
        ),
        "{outcome:?}"
    );
    assert!(matches!(
        master.cluster.task(late.spec.id()).await,
        Err(ClusterError::NoTask { .. })
    ));

    drop(link);
    stop_all([leecher, master]).await;
}

/// A peer in no cluster, with a DHT protocol of its own so that it discovers no other peer.
pub(super) async fn unauthenticated_peer(tasks: &Tasks) -> (Net, ipfs_kit_base::Keypair) {
    let keypair = ipfs_kit_base::Keypair::generate_ed25519();
    let mut options = NetOptions::new(keypair.clone());
    options.kad_protocol = "/elsewhere/kad/1.0.0".into();
    options.kad_server = false;
    (
        Net::start(options, Arc::new(MemoryDhtStore::default()), tasks)
            .await
            .unwrap(),
        keypair,
    )
}

/// A signed spec without a certificate.
#[derive(Serialize)]
struct UncertifiedSpec {
    spec: TaskSpec,
    #[serde(with = "serde_bytes")]
    signature: Vec<u8>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_and_expired_specs_are_not_forwarded() {
    // The topology is a line: unauthenticated peer - leecher - master.
    let master = Node::start().await;
    let cluster = master.cluster.init().await.unwrap().cluster;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let near = &leecher.cluster.inner.parts.metrics;
    let far = &master.cluster.inner.parts.metrics;
    let topic = tasks_topic(&cluster);

    let tasks = Tasks::new();
    let (net, keypair) = unauthenticated_peer(&tasks).await;
    net.peers()
        .connect(leecher.addrs()[0].clone())
        .await
        .unwrap();
    for (from, to) in [
        (&net, leecher.net.local_peer()),
        (&leecher.net, master.net.local_peer()),
    ] {
        let knows = async || {
            from.gossip()
                .subscribers(&topic)
                .await
                .contains(&to)
                .then_some(())
        };
        poll("the next peer subscribes to the topic", knows).await;
    }

    let link = leecher.cluster.link().unwrap();
    let honest = || signed_noop(&link, TIMEOUT);
    let own = || TaskSpec {
        author: net.local_peer(),
        ..honest().spec
    };

    let foreign_key = ClusterKey::from_seed(random::bytes());
    let subject = Subject {
        peer_key: keypair.public(),
        node: None,
        role: Role::Leecher,
        epoch: 1,
    };
    let foreign = own()
        .sign(foreign_key.certify(subject, time::unix_ms()), &keypair)
        .unwrap();
    let borrowed = own().sign(link.certificate(), &keypair).unwrap();
    let signed_by_another = honest().spec.sign(link.certificate(), &keypair).unwrap();
    let mut altered = honest();
    altered.spec.priority = 9;
    let past = TaskSpec {
        not_after_ms: time::unix_ms() - 2 * state::TASK_KEPT_MS,
        ..honest().spec
    };
    let expired = past.sign(link.certificate(), link.repo.keypair()).unwrap();

    let pack = |specs: Vec<SignedSpec>| Payload::pack(specs, random::u64).remove(0);
    let bare = UncertifiedSpec {
        spec: own(),
        signature: vec![7; 64],
    };
    let bad = [
        b"no payload".to_vec(),
        cbor::to_vec(&Payload {
            v: 1,
            salt: 1,
            items: vec![bare],
        }),
        pack(vec![foreign]),
        pack(vec![borrowed]),
        pack(vec![signed_by_another]),
        pack(vec![altered]),
        pack(vec![expired.clone()]),
        pack(vec![honest(), expired.clone()]),
    ];

    let count = bad.len() as u64;
    for payload in bad {
        net.gossip().publish(&topic, payload).await.unwrap();
    }
    let refused = async || (near.messages(TASKS, MessageVerdict::Rejected) == count).then_some(());
    poll("the leecher refuses them all", refused).await;

    // A valid spec published by the unauthenticated peer does reach the master.
    let good = honest();
    let id = good.spec.id();
    let state = master.cluster.raft().unwrap().state().clone();
    net.gossip()
        .publish(&topic, pack(vec![good]))
        .await
        .unwrap();
    poll("the good spec is in the log", async || {
        state.task(&id).unwrap()
    })
    .await;

    let seen = |verdict| far.messages(TASKS, verdict);
    let verdicts = (
        seen(MessageVerdict::Accepted),
        seen(MessageVerdict::Rejected),
        seen(MessageVerdict::Ignored),
    );
    assert_eq!(verdicts, (1, 0, 0), "the master received nothing else");
    assert_eq!(all_tasks(&state).len(), 1);
    assert!(!net.peers().is_connected(&master.net.local_peer()));

    // An RPC to the master is refused as well.
    let call = |certificate| rpc::Call {
        certificate,
        ask: rpc::RpcRequest::Batch(BatchRequest::Submit(vec![expired.spec.clone()])),
    };
    let peer = master.net.local_peer();
    let error = rpc::call(&leecher.net, peer, &call(None), TIMEOUT).await;
    assert_eq!(error.unwrap_err().kind(), Kind::Denied);
    let answer = rpc::call(&leecher.net, peer, &call(Some(link.certificate())), TIMEOUT).await;
    assert_eq!(refusal_in(answer.unwrap()), Some(Kind::Timeout));
    assert_eq!(all_tasks(&state).len(), 1);

    assert!(tasks.shutdown(Duration::from_secs(20)).await);
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn specs_of_a_removed_member_are_not_accepted() {
    let master = Node::founder().await;
    let removed = Node::joined(&master, Role::Worker).await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let signed = signed_noop(&removed.cluster.link().unwrap(), TIMEOUT);
    let id = signed.spec.id();

    master
        .cluster
        .remove(&removed.net.local_peer().to_string(), false)
        .await
        .unwrap();
    let own = async || {
        leecher
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Gossip, TIMEOUT)
            .await
            .unwrap()
    };
    own().await;

    // The leader sees the spec before the later ones.
    let link = leecher.cluster.link().unwrap();
    let payloads = Payload::pack(vec![signed], random::u64);
    let topic = tasks_topic(&link.cluster);
    assert!(
        ipfs_kit_tasks::publisher::publish(&link, &topic, payloads)
            .await
            .unwrap()
    );
    own().await;
    own().await;

    assert!(matches!(
        master.cluster.task(id).await,
        Err(ClusterError::NoTask { .. })
    ));
    stop_all([leecher, removed, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_check_neither_the_specs_nor_the_receipts_of_other_members() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let topic = ipfs_kit_tasks::topics::submissions_topic(&master.cluster.link().unwrap().cluster);
    poll("the master subscribes", async || {
        leecher.net.gossip().subscribers(&topic).await.pop()
    })
    .await;

    let run = async |_| {
        let task = leecher
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Gossip, TIMEOUT)
            .await
            .unwrap();
        leecher
            .cluster
            .wait_outcome(task.id, TIMEOUT)
            .await
            .unwrap();
    };
    futures::future::join_all((0..20).map(run)).await;

    let has_accepted = |node: &Node| {
        [TASKS, RECEIPTS].map(|topic| {
            node.cluster
                .inner
                .parts
                .metrics
                .messages(topic, MessageVerdict::Accepted)
                > 0
        })
    };
    assert_eq!(
        [&master, &leecher, &worker].map(has_accepted),
        [[true, false], [false, true], [false, false]]
    );
    stop_all([leecher, worker, master]).await;
}
