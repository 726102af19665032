//! Members list, follow, explain and cancel tasks.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_follow_tasks_and_only_their_authors_and_masters_cancel_them() {
    let master = Node::with_kinds(&[]).await;
    master.cluster.init().await.unwrap();
    let worker = Node::with_kinds(&["noop", "!own"])
        .await
        .join(&master, Role::Worker)
        .await;
    let author = Node::joined(&master, Role::Leecher).await;
    let other = Node::joined(&master, Role::Leecher).await;
    let submit = |kind| {
        author
            .cluster
            .submit(kind, None, BTreeMap::new(), Via::Direct, TIMEOUT)
    };

    worker.data.gate.send_replace(false);
    let running = submit("noop").await.unwrap().id;
    let mut seen = 0;
    let assigned = poll("it is assigned", async || {
        let record = other
            .cluster
            .task_change(running, seen, TIMEOUT)
            .await
            .unwrap();
        assert!(record.changed_index > seen);
        seen = record.changed_index;
        (record.state == TaskState::Assigned).then_some(record)
    });
    let assigned = assigned.await;

    let explained = other.cluster.explain_task(running).await.unwrap();
    assert!(
        explained.reason.contains("runs attempt 1") && explained.members.is_empty(),
        "{explained:?}"
    );

    // The master reads the output from the worker.
    let output = other
        .cluster
        .task_output(running, assigned.fence, 5, Duration::ZERO)
        .await
        .unwrap();
    assert_eq!(
        (&output.data[..], output.offset, output.running),
        (&b"ed"[..], 5, true)
    );
    assert_eq!(
        (output.worker, output.fence),
        (Some(worker.net.local_peer()), assigned.fence)
    );

    // Another attempt is read from its start.
    let old = Some(Fence { epoch: 1, index: 1 });
    assert_eq!(
        other
            .cluster
            .task_output(running, old, 5, Duration::ZERO)
            .await
            .unwrap()
            .data,
        b"printed"
    );

    // A kind that its only worker has suspended is known all the same.
    let waiting = submit("own").await.unwrap().id;
    let explained = poll("why it waits", async || {
        let explained = other.cluster.explain_task(waiting).await.unwrap();
        explained
            .reason
            .contains("has suspended it")
            .then_some(explained)
    });
    let notes: Vec<_> = explained
        .await
        .members
        .into_iter()
        .map(|fit| (fit.peer, fit.note))
        .collect();
    assert!(
        notes
            .iter()
            .any(|(peer, note)| *peer == worker.net.local_peer() && note.contains("suspended")),
        "{notes:?}"
    );
    let error = submit("rendering").await.unwrap_err();
    assert!(error.to_string().contains("noop, own"), "{error}");

    let pending = other.cluster.tasks(TaskState::Pending, None).await.unwrap();
    assert_eq!(
        pending.iter().map(|task| task.id).collect::<Vec<_>>(),
        [waiting]
    );
    assert!(
        other
            .cluster
            .tasks(
                TaskState::Pending,
                Some((pending[0].accepted_index, waiting))
            )
            .await
            .unwrap()
            .is_empty()
    );

    assert_eq!(
        other.cluster.cancel_task(waiting).await.unwrap_err().kind(),
        Kind::Denied
    );
    assert_eq!(
        author
            .cluster
            .retry_task(waiting, TIMEOUT)
            .await
            .unwrap_err()
            .kind(),
        Kind::Conflict
    );
    assert_eq!(
        author.cluster.cancel_task(waiting).await.unwrap().state,
        TaskState::Cancelled
    );
    assert_eq!(
        master.cluster.cancel_task(running).await.unwrap().state,
        TaskState::Cancelled
    );

    worker.data.gate.send_replace(true);
    let again = other.cluster.retry_task(running, TIMEOUT).await.unwrap().id;
    other.cluster.wait_outcome(again, TIMEOUT).await.unwrap();
    assert_eq!(
        other.cluster.cancel_task(again).await.unwrap_err().kind(),
        Kind::Conflict
    );
    stop_all([author, other, worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_is_about_to_stop_returns_its_tasks() {
    let master = Node::with_kinds(&[]).await;
    master.cluster.init().await.unwrap();
    let raft = master.cluster.raft().unwrap();
    poll("the feature level rises", async || {
        (raft.state().level().unwrap() == state::FEATURE_LEVEL).then_some(())
    })
    .await;

    let stopping = Node::joined(&master, Role::Worker).await;
    stopping.data.gate.send_replace(false);
    let task = master
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;
    poll("it runs", async || {
        (stopping.data.runs.load(Ordering::SeqCst) == 1).then_some(())
    })
    .await;
    let other = Node::joined(&master, Role::Worker).await;

    stopping.cluster.hand_over().await;
    master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();

    // A lease that runs out would have left a failure.
    let record = master.cluster.task(task).await.unwrap();
    assert_eq!(
        (record.worker, record.attempts),
        (Some(other.net.local_peer()), 1)
    );
    let failures = master.cluster.explain_task(task).await.unwrap().failures;
    assert_eq!(failures, []);
    stop_all([stopping, other, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_is_about_to_stop_does_not_use_up_the_last_attempt_of_a_task() {
    let master = Node::with_kinds(&[]).await;
    master.cluster.init().await.unwrap();
    let raft = master.cluster.raft().unwrap();
    let stopping = Node::joined(&master, Role::Worker).await;
    stopping.data.gate.send_replace(false);
    let task = master
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;

    let record = || raft.state().task(&task).unwrap().unwrap();
    for attempt in 1..=state::MAX_ATTEMPTS {
        poll("it is assigned", async || {
            (record().attempts == attempt).then_some(())
        })
        .await;
        if attempt < state::MAX_ATTEMPTS {
            let expire = state::TaskCommand::Expire(vec![(task, record().fence.unwrap())]).into();
            master
                .cluster
                .link()
                .unwrap()
                .propose_one(expire, TIMEOUT)
                .await
                .unwrap();
        }
    }

    let runs = async || {
        master
            .cluster
            .task_output(task, record().fence, 0, Duration::ZERO)
            .await
            .ok()
    };
    poll("the last attempt runs", async || {
        runs().await.filter(|output| output.running)
    })
    .await;

    poll("the feature level rises", async || {
        (raft.state().level().unwrap() == state::FEATURE_LEVEL).then_some(())
    })
    .await;
    stopping.cluster.hand_over().await;
    poll("the attempt has ended", async || {
        (record().state != TaskState::Assigned).then_some(())
    })
    .await;
    assert_eq!(
        (record().state, record().attempts),
        (TaskState::Pending, state::MAX_ATTEMPTS - 1)
    );
    stop_all([stopping, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn the_output_of_a_task_is_followed_past_the_loss_of_its_worker() {
    let master = Node::with_kinds(&[]).await;
    master.cluster.init().await.unwrap();
    let lost = Node::joined(&master, Role::Worker).await;
    let reader = Node::joined(&master, Role::Leecher).await;
    lost.data.gate.send_replace(false);
    let task = reader
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;

    let read = async |attempt, offset| {
        reader
            .cluster
            .task_output(task, attempt, offset, Duration::from_millis(200))
            .await
    };
    let first = poll("it runs", async || read(None, 0).await.unwrap().fence).await;

    lost.stop().await;
    let silent = read(Some(first), 7).await.unwrap();
    assert_eq!(
        (
            silent.fence,
            silent.offset,
            silent.data.len(),
            silent.running
        ),
        (Some(first), 7, 0, true)
    );

    let next = Node::joined(&master, Role::Worker).await;
    let ended = poll("the next attempt ends", async || {
        Some(read(Some(first), 7).await.unwrap()).filter(|part| !part.running)
    });
    assert_eq!(ended.await.data, b"printed");

    let peer = next.net.local_peer();
    next.stop().await;
    let error = read(None, 0).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains(&format!("the task's output: only {peer} has it")),
        "{error}"
    );
    stop_all([reader, master]).await;
}
