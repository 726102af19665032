//! Short tasks are assigned ahead, within the worker's capacity, and move elsewhere when the worker
//! stalls.

use futures::{StreamExt, stream};

use super::*;

async fn submit(node: &Node, count: usize) -> Vec<TaskId> {
    let one = |_| {
        node.cluster
            .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
    };
    stream::iter((0..count).map(one))
        .buffered(256)
        .map(|submitted| submitted.unwrap().id)
        .collect()
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn prefetched_tasks_wait_for_a_slot_and_are_returned_by_a_stalled_worker() {
    const MANY: usize = 1_500;
    let master = Node::with_kinds(&[]).await;
    master.cluster.init().await.unwrap();
    let ids = submit(&master, MANY).await;
    let state = master.cluster.raft().unwrap().state().clone();
    let count = |of| state.tasks_in(of, None, MANY).unwrap().len();

    let stalled = Node::start().await;
    stalled.data.stall_after.store(300, Ordering::SeqCst);
    let stalled = stalled.join(&master, Role::Worker).await;
    poll("it has stalled", async || {
        (count(TaskState::Completed) == 300).then_some(())
    })
    .await;
    assert!(
        stalled.cluster.link().unwrap().metrics.attempts() <= 8,
        "those that wait for a slot do not run"
    );

    poll("a prefetched task is not said to run", async || {
        let task = state
            .tasks_in(TaskState::Assigned, None, MANY)
            .unwrap()
            .pop()?
            .id;
        master
            .cluster
            .explain_task(task)
            .await
            .unwrap()
            .reason
            .contains("may wait for a slot")
            .then_some(())
    })
    .await;

    let other = Node::joined(&master, Role::Worker).await;
    poll("all others have run", async || {
        (count(TaskState::Completed) == MANY - 8).then_some(())
    })
    .await;

    let runs = [&stalled, &other].map(|node| node.data.runs.load(Ordering::SeqCst));
    assert_eq!(
        runs,
        [308, MANY - 308],
        "eight run at once, and each task once"
    );
    let attempts = ids
        .iter()
        .map(|id| state.task(id).unwrap().unwrap().attempts)
        .max();
    assert_eq!(
        attempts,
        Some(2),
        "some were prefetched and returned, none twice"
    );
    stop_all([other, stalled, master]).await;
}
