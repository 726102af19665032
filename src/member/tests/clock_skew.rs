//! Members with wrong clocks: no task expires early, and a joining node learns its offset.

use ipfs_kit_cluster::{model::clocks::MasterReading, state::Command};

use super::*;

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

/// Starts a node whose clock is `by_ms` ahead.
async fn start_with_skew(by_ms: i64, dir: Arc<tempfile::TempDir>) -> Node {
    let clock = Clock::default();
    clock.wall().set_wrong(by_ms);
    Node::start_by(clock, dir).await
}

fn new_dir() -> Arc<tempfile::TempDir> {
    Arc::new(tempfile::tempdir().unwrap())
}

fn leads(node: &Node) -> bool {
    node.cluster.raft().unwrap().status().is_leader
}

/// Whether the log's time is within a minute of the system's clock.
fn log_is_now(node: &Node) -> bool {
    let meta = node.cluster.raft().unwrap().state().meta().unwrap();
    meta.time_ms.abs_diff(time::unix_ms()) < 60_000
}

async fn assert_completes(node: &Node, task: TaskId) {
    let outcome = node.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
    assert!(
        matches!(
            outcome.body,
            ReceiptBody::Outcome {
                state: TaskState::Completed,
                ..
            }
        ),
        "{outcome:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_wrong_clock_expires_no_task_and_accepts_new_ones() {
    let first = Node::founder_with(STEADY).await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;
    let worker = Node::joined(&first, Role::Worker).await;
    until(&first, "three voters", |s| voters(s) == 3).await;

    worker.data.gate.send_replace(false);
    let submit = async |node: &Node| {
        node.cluster
            .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
            .await
    };
    let running = submit(&worker).await.unwrap().id;

    let masters = [first, second, third];
    let leader = masters.iter().find(|m| leads(m)).unwrap();
    let clock = &leader.cluster.inner.parts.clock;
    poll("the leader knows the others' clocks", async || {
        (clock.heard() == 2).then_some(())
    })
    .await;
    assert_eq!(leader.cluster.warnings().unwrap(), [""; 0]);

    // Far enough ahead that a worker's certificate looks expired, too.
    clock.wall().set_wrong(60 * DAY);
    let warning = poll("the leader's health says so", async || {
        leader.cluster.warnings().unwrap().pop()
    })
    .await;
    assert!(
        warning.contains("this node's clock is 60 days 0 h ahead of the cluster's; set it"),
        "{warning}"
    );

    let new = submit(&worker).await.unwrap().id;
    let through_the_leader = submit(leader).await.unwrap().id;
    worker.data.gate.send_replace(true);
    for task in [running, new, through_the_leader] {
        assert_completes(&worker, task).await;
    }
    assert!(masters.iter().all(log_is_now));

    // A restarted worker presents its certificate to that leader.
    let worker = Node::start_in(worker.stop().await).await;
    assert_completes(&worker, submit(&worker).await.unwrap().id).await;
    stop_all(masters.into_iter().chain([worker])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_cluster_restarted_after_days_uses_the_current_time() {
    for masters in [1, 2] {
        // Founded three days ago.
        let first = start_with_skew(-3 * DAY, new_dir()).await;
        first.cluster.init().await.unwrap();
        let mut nodes = vec![first];
        if masters == 2 {
            let token = nodes[0]
                .cluster
                .token_create(Role::Master, TIMEOUT)
                .await
                .unwrap();
            let second = start_with_skew(-3 * DAY, new_dir()).await;
            second.join_with(&nodes[0], &token, Role::Master).await;
            nodes.push(second);
        }

        let mut dirs = Vec::new();
        for node in nodes {
            dirs.push(node.stop().await);
        }
        let nodes = futures::future::join_all(dirs.into_iter().map(Node::start_in)).await;

        // The longest allowed deadline, 24 hours ahead: a log whose time is behind would refuse it.
        let longest = Duration::from_secs(24 * 3600);
        nodes[0]
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Direct, longest)
            .await
            .unwrap();
        assert!(log_is_now(&nodes[0]));
        stop_all(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_leader_reads_the_other_masters_clocks_before_its_first_entry() {
    let first = Node::founder().await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;
    until(&second, "three voters", |s| voters(s) == 3).await;

    let right = third;
    let dir = first.stop().await;
    second.stop().await;
    let fast = start_with_skew(5 * HOUR, dir).await;
    until(&right, "a leader", |s| s.leader.is_some()).await;

    let node = fast.cluster.link().unwrap().node.unwrap();
    poll("the one with the wrong clock leads", async || {
        if leads(&right) {
            // An election may interrupt the transfer.
            let _ = right.cluster.raft().unwrap().transfer_leader(node).await;
        }
        leads(&fast).then_some(())
    })
    .await;

    // No member runs this kind, so that only a wrong time could end the task.
    let submitted = right
        .cluster
        .submit("rendering", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    assert_eq!(
        right.cluster.task(submitted.id).await.unwrap().state,
        TaskState::Pending
    );
    assert!(log_is_now(&fast) && log_is_now(&right));
    stop_all([fast, right]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_leader_judges_no_deadline_before_it_knows_the_masters_clocks() {
    let leader = Node::founder_with(STEADY).await;
    let others = [
        Node::joined(&leader, Role::Master).await,
        Node::joined(&leader, Role::Master).await,
    ];
    let author = Node::joined(&leader, Role::Worker).await;
    until(&leader, "three voters", |s| voters(s) == 3).await;

    let peers = others.each_ref().map(|master| master.net.local_peer());
    let clock = &leader.cluster.inner.parts.clock;
    poll("the leader knows the others' clocks", async || {
        (clock.heard() == 2).then_some(())
    })
    .await;

    for via in [Via::Direct, Via::Gossip] {
        let submit = || {
            author
                .cluster
                .submit("noop", None, BTreeMap::new(), via, TIMEOUT)
        };
        submit().await.unwrap();

        // As after a restart with a wrong clock.
        clock.begin(true, [], None);
        clock.begin(true, peers, None);
        clock.wall().set_wrong(5 * HOUR);

        let mut submitting = Box::pin(submit());
        let early = tokio::time::timeout(Duration::from_millis(300), &mut submitting).await;
        assert!(!matches!(early, Ok(Err(_))), "{via:?}: {early:?}");

        let now_ms = time::unix_ms();
        let reading = MasterReading {
            clock_ms: now_ms,
            cluster_ms: now_ms,
            log_ms: now_ms,
            is_confirmed: true,
        };
        for peer in peers {
            clock.record(peer, Some(reading));
        }
        if early.is_err() {
            submitting.await.unwrap();
        }
        clock.wall().set_wrong(0);
    }
    stop_all([author, leader].into_iter().chain(others)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_time_is_hours_ahead_still_accepts_tasks() {
    let master = start_with_skew(5 * HOUR, new_dir()).await;
    master.cluster.init().await.unwrap();
    let worker = Node::joined(&master, Role::Worker).await;

    // The operator corrects the clock; the cluster keeps its time for now.
    master.cluster.inner.parts.clock.wall().set_wrong(0);
    let warned = |node: &Node| {
        node.cluster
            .warnings()
            .unwrap()
            .iter()
            .any(|w| w.contains("clock is 5 h 0 min behind the cluster's"))
    };
    assert!(warned(&master));

    for node in [&master, &worker] {
        let knows_log_time = async || {
            (node.cluster.link().unwrap().log_ms() > time::unix_ms() + 4 * HOUR as u64)
                .then_some(())
        };
        poll("the log's time is known", knows_log_time).await;
        let task = node
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Gossip, TIMEOUT)
            .await
            .unwrap()
            .id;
        assert_completes(node, task).await;
    }
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_with_a_wrong_clock_reports_its_offset() {
    let master = Node::founder().await;
    let node = Node::start().await;
    let clock = |by_ms| node.cluster.inner.parts.clock.wall().set_wrong(by_ms);
    let hour = Duration::from_secs(3600);
    let good = master
        .cluster
        .token_create(Role::Worker, hour)
        .await
        .unwrap();
    let expired = master
        .cluster
        .token_create(Role::Worker, Duration::ZERO)
        .await
        .unwrap();
    let refused = async |token| {
        node.cluster
            .join(master.addrs(), token, Role::Worker)
            .await
            .unwrap_err()
    };

    clock(3 * HOUR);
    let error = refused(&good).await;
    assert!(
        matches!(error, ClusterError::Clock { .. }) && error.kind() == Kind::Denied,
        "{error}"
    );
    for part in [
        "clock is 3 h 0 min ahead of the cluster's",
        "the join token is still valid",
        "NTP",
    ] {
        assert!(error.to_string().contains(part), "{error}");
    }

    clock(-3 * HOUR);
    let error = refused(&expired).await.to_string();
    assert!(
        error.contains(" behind the cluster's") && error.contains("has expired"),
        "{error}"
    );

    clock(0);
    let error = refused(&expired).await;
    assert!(
        matches!(error, ClusterError::Token(TokenError::Expired { .. })),
        "{error}"
    );
    assert!(error.to_string().contains(" UTC"), "{error}");
    assert_eq!(
        master.cluster.status().await.unwrap().members.len(),
        1,
        "no node was admitted"
    );

    // An offset below the lifetime of token and certificate: the node joins, uses the cluster's
    // time, and warns.
    for by_ms in [-3 * HOUR, 2 * DAY] {
        let token = master
            .cluster
            .token_create(Role::Leecher, 100 * hour)
            .await
            .unwrap();
        let member = start_with_skew(by_ms, new_dir()).await;
        member.join_with(&master, &token, Role::Leecher).await;

        let warning = poll("it is told", async || {
            member.cluster.warnings().unwrap().pop()
        })
        .await;
        assert!(warning.contains("this node's clock is"), "{warning}");
        for via in [Via::Gossip, Via::Direct] {
            member
                .cluster
                .submit("noop", None, BTreeMap::new(), via, TIMEOUT)
                .await
                .unwrap();
        }
        member.stop().await;
    }
    stop_all([node, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_restarted_with_a_wrong_clock_keeps_its_membership() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let worker = start_with_skew(40 * DAY, worker.stop().await).await;
    assert!(worker.cluster.membership().is_some());

    let task = worker
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;
    assert_completes(&worker, task).await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_worker_leaves_the_cluster_and_can_join_again() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;

    let link = master.cluster.link().unwrap();
    let node = worker.cluster.link().unwrap().node.unwrap();
    link.propose_one(Command::Remove { node }, TIMEOUT)
        .await
        .unwrap();
    poll("it has ended its membership, also on disk", async || {
        let on_disk = Cluster::role_on_disk(worker.repo.dir()).unwrap();
        (worker.cluster.membership().is_none() && on_disk.is_none()).then_some(())
    })
    .await;

    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    worker.join_with(&master, &token, Role::Worker).await;

    assert_ne!(worker.cluster.link().unwrap().node, Some(node));
    let task = worker
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;
    assert_completes(&worker, task).await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_releases_old_outputs_by_the_time_of_the_cluster() {
    use ipfs_kit_tasks::session::outbox::{Outbox, PendingOutcome};
    let master = start_with_skew(3 * DAY, new_dir()).await;
    let worker = start_with_skew(3 * DAY, new_dir()).await;
    master.cluster.init().await.unwrap();

    let mut outbox = Outbox::open(worker.repo.state().clone()).unwrap();
    let outcome = Outcome::Success {
        result: Some(unavailable(0)),
        bytes: 0,
        value: None,
    };
    let seq = outbox
        .put(PendingOutcome::new(
            TaskId([1; 32]),
            Fence { epoch: 1, index: 1 },
            outcome,
            0,
        ))
        .unwrap();
    // By the system's clock it is due tomorrow.
    outbox
        .decided(seq, true, time::unix_ms() + DAY as u64)
        .unwrap();
    drop(outbox);

    let worker = worker.join(&master, Role::Worker).await;
    poll("the output is released", async || {
        (worker.data.refused.load(Ordering::SeqCst) == 1).then_some(())
    })
    .await;
    stop_all([worker, master]).await;
}
