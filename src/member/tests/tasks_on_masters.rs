//! Masters run tasks while no worker can, and answer questions about tasks only with a leader.

use ipfs_kit_base::PeerId;

use super::*;

/// Submits a task by RPC, waits for its outcome, and returns the member that ran it.
async fn run_task(node: &Node, kind: &str) -> PeerId {
    let submitted = node
        .cluster
        .submit(kind, None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    runner(node, submitted.id).await
}

/// Waits for a task to complete, and returns the member that ran it.
async fn runner(node: &Node, task: TaskId) -> PeerId {
    let outcome = node.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
    let ReceiptBody::Outcome {
        state: TaskState::Completed,
        worker,
        ..
    } = outcome.body
    else {
        panic!("{outcome:?}")
    };
    worker.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_runs_tasks_that_no_worker_can() {
    let master = Node::with_kinds(&["noop", "echo"]).await;
    master.cluster.init().await.unwrap();
    let own = master.net.local_peer();
    assert_eq!(run_task(&master, "noop").await, own);
    let published = master
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Gossip, TIMEOUT)
        .await
        .unwrap();
    assert_eq!(runner(&master, published.id).await, own);

    // Its outputs become cluster pins, as a worker's do.
    let input: Cid = "bafkqaaa".parse().unwrap();
    let submitted = master
        .cluster
        .submit("echo", Some(input), BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    assert_eq!(runner(&master, submitted.id).await, own);
    assert_eq!(
        master.cluster.task(submitted.id).await.unwrap().result,
        Some(input)
    );
    poll("all are confirmed", async || {
        (master.data.confirmed.load(Ordering::SeqCst) == 3).then_some(())
    })
    .await;

    // Once a worker is admitted, it runs its kinds; the master runs the others.
    let worker = Node::joined(&master, Role::Worker).await;
    for _ in 0..3 {
        assert_eq!(run_task(&master, "noop").await, worker.net.local_peer());
    }
    assert_eq!(run_task(&worker, "echo").await, own);

    // When the worker has stopped, the master runs them again.
    worker.stop().await;
    assert_eq!(run_task(&master, "noop").await, own);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_master_finishes_its_tasks_after_a_leadership_transfer() {
    let first = Node::founder_with(STEADY).await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&second, Role::Master).await;
    until(&first, "three voters", |s| {
        voters(s) == 3 && s.leader.is_some()
    })
    .await;

    let masters = [first, second, third];
    for master in &masters {
        master.data.gate.send_replace(false);
    }
    let submitted = masters[1]
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    let runs = |m: &&Node| m.data.runs.load(Ordering::SeqCst) > 0;
    let runs = poll("a master runs it", async || masters.iter().find(runs)).await;

    // First it becomes the leader, then another master does.
    let raft = runs.cluster.raft().unwrap();
    let own = raft.status().node;
    let other = masters
        .iter()
        .map(|m| m.cluster.raft().unwrap().status().node)
        .find(|node| *node != own)
        .unwrap();
    for to in [own, other] {
        let handed = async || {
            let leader = masters
                .iter()
                .find(|m| m.cluster.raft().unwrap().status().is_leader)?;
            let raft = leader.cluster.raft().unwrap();
            (raft.status().node == to || raft.transfer_leader(to).await.is_ok()).then_some(())
        };
        poll("the leadership is transferred", handed).await;
    }

    for master in &masters {
        master.data.gate.send_replace(true);
    }
    assert_eq!(
        runner(&masters[0], submitted.id).await,
        runs.net.local_peer()
    );
    let record = masters[0].cluster.task(submitted.id).await.unwrap();
    assert_eq!((record.attempts, record.state), (1, TaskState::Completed));
    stop_all(masters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn without_a_leader_a_master_reports_no_task_as_unknown() {
    let first = Node::founder().await;
    // The second of two masters is a learner.
    let second = Node::joined(&first, Role::Master).await;
    until(&second, "a leader", |s| s.leader.is_some()).await;

    let dir = second.stop().await;
    let task = first
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;
    let unknown = TaskId([7; 32]);
    let first = first.stop().await;

    let second = Node::start_in(dir).await;
    let link = second.cluster.link().unwrap();
    let error = ipfs_kit_tasks::submit::record(&link, task, Duration::from_secs(3))
        .await
        .unwrap_err();
    assert!(matches!(error, ClusterError::NoLeader { .. }), "{error}");
    let error = second
        .cluster
        .wait_outcome(task, Duration::from_secs(3))
        .await
        .unwrap_err();
    assert!(
        matches!(
            error,
            ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }
        ),
        "{error}"
    );

    // With a leader every master knows which tasks exist.
    let first = Node::start_in(first).await;
    // Both have new addresses, so that neither finds the other.
    second
        .net
        .peers()
        .connect(first.addrs()[0].clone())
        .await
        .unwrap();
    second.cluster.wait_outcome(task, TIMEOUT).await.unwrap();

    for node in [&first, &second] {
        assert!(matches!(
            node.cluster.task(unknown).await,
            Err(ClusterError::NoTask { .. })
        ));
        assert!(matches!(
            node.cluster.wait_outcome(unknown, TIMEOUT).await,
            Err(ClusterError::NoTask { .. })
        ));
    }
    stop_all([second, first]).await;
}
