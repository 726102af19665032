//! The order in which queued tasks run.

use super::*;

/// Submits tasks with a priority; returns their ids.
async fn submit(node: &Node, priority: u8, count: usize) -> Vec<TaskId> {
    let mut ids = Vec::new();
    for _ in 0..count {
        let cluster = &node.cluster;
        let task = NewTask {
            priority,
            ..NewTask::of_kind("noop")
        };
        let spec = cluster.spec(task, TIMEOUT).await.unwrap();
        let sent = cluster.submit_spec(spec, OrderOptions::new(Via::Direct, TIMEOUT));
        ids.push(sent.await.unwrap().id);
    }
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authors_take_turns_and_priority_brings_tasks_forward() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    until(&master, "the worker is there", |status| {
        status.members.iter().any(|m| m.role == Role::Worker)
    })
    .await;

    // The worker has eight slots and ends none.
    worker.data.gate.send_replace(false);
    let many = submit(&master, 0, 60).await;
    let few = submit(&leecher, 0, 4).await;
    let urgent = submit(&master, 20, 1).await;
    worker.data.gate.send_replace(true);

    let mut ended = Vec::new();
    for id in many.iter().chain(&few).chain(&urgent) {
        master.cluster.wait_outcome(*id, TIMEOUT).await.unwrap();
        ended.push((master.cluster.task(*id).await.unwrap().changed_index, *id));
    }
    ended.sort_unstable();

    let rank = |id: &TaskId| ended.iter().position(|(_, other)| other == id).unwrap();
    // Behind the eight that ran already come at most those that are assigned while these end, then
    // they take turns.
    let last = few.iter().map(rank).max().unwrap();
    assert!(last < 40, "the leecher's last task was number {last} of 65");
    assert!(
        rank(&urgent[0]) < 40,
        "the urgent task was number {} of 65",
        rank(&urgent[0])
    );
    stop_all([leecher, worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn an_author_with_too_many_tasks_waits_and_others_do_not() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    until(&master, "the worker is there", |status| {
        status.members.iter().any(|m| m.role == Role::Worker)
    })
    .await;
    worker.data.gate.send_replace(false);
    master
        .cluster
        .set_setting("tasks.per_author", "12")
        .await
        .unwrap();

    let limit = Duration::from_secs(5);
    let one = async || {
        master
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Direct, limit)
            .await
    };
    let refused = poll("a refusal", async || one().await.err()).await;
    assert!(
        refused.to_string().contains("tasks.per_author"),
        "{refused}"
    );

    submit(&leecher, 0, 12).await;
    // A member that calls a master learns the same reason.
    let further = async || {
        leecher
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Direct, limit / 5)
            .await
    };
    poll("the leecher's refusal", async || match further().await {
        Err(ClusterError::Refused { message, .. }) => {
            message.contains("tasks.per_author").then_some(())
        }
        _ => None,
    })
    .await;

    worker.data.gate.send_replace(true);
    poll("there is capacity again", async || one().await.ok()).await;
    stop_all([leecher, worker, master]).await;
}
