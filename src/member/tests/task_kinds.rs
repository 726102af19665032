//! Task kinds that no member runs are refused at once, unless an offline worker may run them.

use super::*;

async fn submit(node: &Node, kind: &str, via: Via) -> Result<Submitted, ClusterError> {
    node.cluster
        .submit(kind, None, BTreeMap::new(), via, TIMEOUT)
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_kind_is_refused_with_a_list_of_known_kinds() {
    let master = Node::founder().await;
    // The leader knows the master's own kinds once it has run a task there.
    master
        .cluster
        .wait_outcome(
            submit(&master, "noop", Via::Direct).await.unwrap().id,
            TIMEOUT,
        )
        .await
        .unwrap();

    // Without any worker only a kind that looks like a misspelling is refused.
    let error = submit(&master, "nop", Via::Direct).await.unwrap_err();
    assert!(
        error.kind() == Kind::Invalid && error.to_string().contains("did you mean 'noop'?"),
        "{error}"
    );

    let worker = Node::with_kinds(&["noop", "own"])
        .await
        .join(&master, Role::Worker)
        .await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let own = submit(&leecher, "own", Via::Direct).await.unwrap().id;
    leecher.cluster.wait_outcome(own, TIMEOUT).await.unwrap();
    for node in [&master, &worker, &leecher] {
        let error = submit(node, "rendering", Via::Direct).await.unwrap_err();
        assert!(
            error.kind() == Kind::Invalid && error.to_string().contains("noop, own"),
            "{error}"
        );
    }

    // A gossiped task is accepted, and fails at once.
    let task = submit(&leecher, "nop", Via::Gossip).await.unwrap().id;
    let outcome = leecher.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
    let ReceiptBody::Outcome {
        state: TaskState::Failed,
        error: Some(error),
        ..
    } = outcome.body
    else {
        panic!("{outcome:?}")
    };
    assert!(
        error.contains("did you mean 'noop'?") && error.contains("noop, own"),
        "{error}"
    );
    assert_eq!(leecher.cluster.task(task).await.unwrap().attempts, 0);
    assert_eq!(
        worker.data.runs.load(Ordering::SeqCst) + master.data.runs.load(Ordering::SeqCst),
        2
    );

    // The task waits for a worker that is briefly offline.
    let dir = worker.stop().await;
    let task = submit(&leecher, "own", Via::Direct).await.unwrap().id;
    let reason = async || leecher.cluster.task_waits(task).await.unwrap();
    assert!(
        poll("what it waits for", reason)
            .await
            .contains("1 of 1 workers are away")
    );

    let back = CountingDataPlane {
        kinds: vec!["own".into()],
        ..CountingDataPlane::default()
    };
    let worker = Node::start_with(Clock::default(), dir, back).await;
    leecher.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
    stop_all([leecher, worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_kind_waits_for_the_first_worker_that_runs_it() {
    let master = Node::founder().await;
    let tasks = [
        submit(&master, "rendering", Via::Direct).await,
        submit(&master, "rendering", Via::Gossip).await,
    ];
    let tasks = tasks.map(|submitted| submitted.unwrap().id);

    for task in tasks {
        let waits = poll("what it waits for", async || {
            master.cluster.task_waits(task).await.unwrap()
        })
        .await;
        let expected = [
            "'rendering'",
            "No worker is admitted",
            "ipfs-kit cluster token create",
            "daemon --join",
        ];
        assert!(expected.iter().all(|part| waits.contains(part)), "{waits}");
    }

    let worker = Node::with_kinds(&["rendering"])
        .await
        .join(&master, Role::Worker)
        .await;
    for task in tasks {
        master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
        assert_eq!(master.cluster.task_waits(task).await.unwrap(), None);
    }

    // The task waits for a worker that is full.
    worker.data.gate.send_replace(false);
    let mut last = None;
    for _ in 0..9 {
        last = Some(submit(&master, "rendering", Via::Direct).await.unwrap().id);
    }
    let reason = async || master.cluster.task_waits(last?).await.unwrap();
    assert!(
        poll("what the last waits for", reason)
            .await
            .contains("no worker has a free slot")
    );

    worker.data.gate.send_replace(true);
    master
        .cluster
        .wait_outcome(last.unwrap(), TIMEOUT)
        .await
        .unwrap();
    stop_all([worker, master]).await;
}
