//! Tasks submitted by RPC: accepted and assigned by one log entry, without receipts on the topic.

use futures::{StreamExt, stream};

use ipfs_kit_tasks::{
    receipt_cache::TaskReceipts,
    session::outbox::{Outbox, PendingOutcome},
};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_task_for_a_free_worker_takes_two_log_entries_by_gossip_and_by_rpc() {
    let first = Node::start().await;
    // Long timers prevent another election on a busy machine.
    first.cluster.init_with(Timing::WAN).await.unwrap();
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&second, Role::Master).await;
    let worker = Node::joined(&third, Role::Worker).await;
    let leecher = Node::joined(&second, Role::Leecher).await;
    let status = until(&leecher, "three voters and a worker", |s| {
        voters(s) == 3 && s.members.len() == 4
    })
    .await;
    let follows = |m: &&Node| Some(m.net.local_peer()) != status.leader;
    let follower = [&first, &second, &third].into_iter().find(follows).unwrap();

    // Once its first task has ended, the worker has a session with the leader.
    let warm = worker
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    worker.cluster.wait_outcome(warm.id, TIMEOUT).await.unwrap();

    let direct = [
        (&leecher, Via::Direct),
        (&worker, Via::Direct),
        (follower, Via::Direct),
    ];
    let mut direct_ids = Vec::new();
    for (node, via) in direct
        .into_iter()
        .chain([(&leecher, Via::Gossip), (follower, Via::Gossip)])
    {
        let submitted = node
            .cluster
            .submit("noop", None, BTreeMap::new(), via, TIMEOUT)
            .await
            .unwrap();
        node.cluster
            .wait_outcome(submitted.id, TIMEOUT)
            .await
            .unwrap();

        let record = leecher.cluster.task(submitted.id).await.unwrap();
        assert_eq!((record.state, record.attempts), (TaskState::Completed, 1));
        assert_eq!(
            record.fence.map(|fence| fence.index),
            Some(record.accepted_index),
            "{via:?}"
        );
        if via == Via::Direct {
            direct_ids.push(submitted.id);
        }
    }

    // Only gossiped tasks have receipts on the topic; their outcomes came last.
    let receipts_cache = &leecher.cluster.services().unwrap().submitter.board;
    for id in &direct_ids[1..] {
        assert_eq!(receipts_cache.receipts(id), TaskReceipts::default());
    }
    assert!(
        receipts_cache.receipts(&direct_ids[0]).outcome.is_some(),
        "it was answered"
    );
    assert_eq!(worker.data.runs.load(Ordering::SeqCst), 6);
    stop_all([leecher, worker, third, second, first]).await;
}

/// More holder queries than a session's queue holds: they are sent as the worker answers, and the
/// session survives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_joining_worker_runs_many_pending_tasks_with_inputs() {
    const MANY: usize = 600;
    let master = Node::with_kinds(&[]).await;
    master.cluster.init().await.unwrap();

    let submit = |i: usize| {
        let input = ipfs_kit_base::Block::new(
            ipfs_kit_base::Codec::Raw,
            ipfs_kit_base::Hash::Sha2_256,
            vec![i as u8, (i >> 8) as u8],
        );
        master.cluster.submit(
            "noop",
            Some(*input.unwrap().cid()),
            BTreeMap::new(),
            Via::Direct,
            TIMEOUT,
        )
    };
    let ids: Vec<TaskId> = stream::iter((0..MANY).map(submit))
        .buffered(64)
        .map(|s| s.unwrap().id)
        .collect()
        .await;

    let worker = Node::joined(&master, Role::Worker).await;
    for id in ids {
        master.cluster.wait_outcome(id, TIMEOUT).await.unwrap();
    }
    assert_eq!(worker.data.runs.load(Ordering::SeqCst), MANY);
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_is_assigned_no_more_tasks_than_its_capacity() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let warm = master
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    master.cluster.wait_outcome(warm.id, TIMEOUT).await.unwrap();

    worker.data.gate.send_replace(false);
    let submit = |i: usize| {
        let (node, via) = if i.is_multiple_of(2) {
            (&master, Via::Direct)
        } else {
            (&worker, Via::Gossip)
        };
        node.cluster
            .submit("noop", None, BTreeMap::new(), via, TIMEOUT)
    };
    let submitted = futures::future::join_all((0..20).map(submit)).await;
    let ids: Vec<TaskId> = submitted.into_iter().map(|s| s.unwrap().id).collect();

    let state = master.cluster.raft().unwrap().state().clone();
    let count = |of| state.tasks_in(of, None, 100).unwrap().len();
    poll("it has all it can run", async || {
        (worker.data.runs.load(Ordering::SeqCst) == 9).then_some(())
    })
    .await;
    assert_eq!(
        (count(TaskState::Assigned), count(TaskState::Pending)),
        (8, 12)
    );

    worker.data.gate.send_replace(true);
    for id in ids {
        master.cluster.wait_outcome(id, TIMEOUT).await.unwrap();
        assert_eq!(master.cluster.task(id).await.unwrap().attempts, 1);
    }
    assert_eq!(worker.data.runs.load(Ordering::SeqCst), 21);
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_unpins_an_output_whose_task_record_is_gone() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;

    // An outcome whose task has no record any more.
    let output = Outcome::Success {
        result: Some("bafkqaaa".parse().unwrap()),
        bytes: 0,
        value: None,
    };
    let mut outbox = Outbox::open(worker.repo.state().clone()).unwrap();
    let seq = outbox
        .put(PendingOutcome::new(
            TaskId([7; 32]),
            Fence { epoch: 1, index: 3 },
            output,
            0,
        ))
        .unwrap();
    outbox.decided(seq, true, 0).unwrap();

    poll("it is dropped", async || {
        (worker.data.refused.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;
    let is_released = async || {
        Outbox::open(worker.repo.state().clone())
            .unwrap()
            .due_for_resend(u64::MAX)
            .unwrap()
            .is_empty()
    };
    poll("it is not reported again", async || {
        is_released().await.then_some(())
    })
    .await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn tasks_for_an_offline_worker_do_not_block_others() {
    let master = Node::founder().await;
    // The only worker that runs this kind goes offline.
    let away = Node::with_kinds(&["rendering"])
        .await
        .join(&master, Role::Worker)
        .await;
    away.stop().await;
    let worker = Node::joined(&master, Role::Worker).await;

    let submit = |kind| {
        master
            .cluster
            .submit(kind, None, BTreeMap::new(), Via::Direct, TIMEOUT)
    };
    // More tasks than the leader's queue holds.
    let waiting = stream::iter((0..2_100).map(|_| submit("rendering"))).buffer_unordered(128);
    waiting
        .for_each(async |submitted| drop(submitted.unwrap()))
        .await;

    let task = submit("noop").await.unwrap().id;
    master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
    stop_all([worker, master]).await;
}
