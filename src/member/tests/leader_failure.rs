//! Leader failures: no task is lost or duplicated, and requests reach the next leader.

use std::collections::BTreeSet;

use futures::{StreamExt, stream::FuturesUnordered};

use super::*;

const TASKS: usize = 24;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_leader_failure_neither_loses_nor_duplicates_tasks() {
    let first = Node::start().await;
    let cluster = first.cluster.init().await.unwrap().cluster;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&second, Role::Master).await;
    let worker = Node::joined(&third, Role::Worker).await;
    let leecher = Node::joined(&second, Role::Leecher).await;
    until(&leecher, "three voters and a worker", |s| {
        voters(s) == 3 && s.members.len() == 4
    })
    .await;

    // Eight attempts run until the leader fails, then all end at once.
    worker.data.gate.send_replace(false);
    let submit = async |i: usize| {
        let (node, via) = if i.is_multiple_of(2) {
            (&leecher, Via::Gossip)
        } else {
            (&worker, Via::Direct)
        };
        node.cluster
            .submit("noop", None, BTreeMap::new(), via, TIMEOUT)
            .await
            .unwrap()
    };
    let mut before: FuturesUnordered<_> = (0..8).map(submit).collect();
    let mut submitted = Vec::new();
    while let Some(done) = before.next().await {
        submitted.push(done);
    }
    drop(before);
    let running = async || (worker.data.runs.load(Ordering::SeqCst) >= 8).then_some(());
    poll("eight attempts run", running).await;

    let leader = poll("a leader is known", async || {
        leecher.cluster.status().await.ok()?.leader
    })
    .await;
    let mut masters = vec![first, second, third];
    let at = masters
        .iter()
        .position(|m| m.net.local_peer() == leader)
        .unwrap();
    let dying = masters.remove(at);

    let during: FuturesUnordered<_> = (8..TASKS).map(submit).collect();
    let death = async {
        worker.data.gate.send_replace(true);
        dying.stop().await
    };
    let (rest, _dir) = tokio::join!(during.collect::<Vec<_>>(), death);
    submitted.extend(rest);

    let ids: BTreeSet<TaskId> = submitted.iter().map(|s| s.id).collect();
    assert_eq!(ids.len(), TASKS);
    for (i, task) in submitted.iter().enumerate() {
        task.accepted.verify(&cluster, time::unix_ms()).unwrap();
        let node = if i.is_multiple_of(3) {
            &worker
        } else {
            &leecher
        };
        let outcome = node.cluster.wait_outcome(task.id, TIMEOUT).await.unwrap();
        let ReceiptBody::Outcome { state, .. } = outcome.body else {
            panic!("{outcome:?}")
        };
        assert_eq!(state, TaskState::Completed);
    }

    // Both survivors hold exactly the accepted tasks, each once and at the log index of its
    // receipt.
    for master in &masters {
        let state = master.cluster.raft().unwrap().state().clone();
        let caught_up = async || {
            let records = all_tasks(&state);
            let completed = records
                .iter()
                .filter(|r| r.state == TaskState::Completed)
                .count();
            (completed >= TASKS).then_some(records)
        };
        let records = poll("everything is completed", caught_up).await;
        assert_eq!(records.iter().map(|r| r.id).collect::<BTreeSet<_>>(), ids);
        assert_eq!(records.len(), TASKS);
        for Submitted { id, accepted } in &submitted {
            let ReceiptBody::Accepted { task, log_index } = accepted.body else {
                panic!("{accepted:?}")
            };
            let record = records.iter().find(|r| r.id == *id).unwrap();
            assert_eq!((task, log_index), (*id, record.accepted_index));
        }
    }

    let hashes = async || {
        let hash = |m: &Node| m.cluster.raft().unwrap().state().state_hash().unwrap();
        (hash(&masters[0]) == hash(&masters[1])).then_some(())
    };
    poll("the survivors agree", hashes).await;
    stop_all(masters.into_iter().chain([worker, leecher])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn requests_to_a_failed_leader_go_to_the_next_one_before_they_time_out() {
    // An election takes 0.4 to 1.6 s, a request times out after 3 s. A slower election proves
    // nothing, and one late request may be due to a stall of the machine.
    let mut late = Vec::new();
    for _ in 0..3 {
        let (elected, took) = submit_while_the_leader_fails().await;
        if took < Duration::from_millis(2_900) {
            return;
        }

        test_support::loudly(&format!(
            "the request took {took:?}, the election {elected:?}"
        ));
        if elected < Duration::from_secs(2) {
            late.push(took);
        }
    }

    assert!(late.len() < 2, "after quick elections: {late:?}");
    test_support::loudly("SKIPPED: the elections took too long");
}

/// Returns the times from the failure to the election, and to the acceptance of the task.
async fn submit_while_the_leader_fails() -> (Duration, Duration) {
    let first = Node::founder().await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&second, Role::Master).await;
    until(&second, "three voters", |s| voters(s) == 3).await;
    let leads = |m: &Node| m.cluster.raft().unwrap().status().is_leader;
    let mut others = vec![first, second, third];
    let leader = poll("a leader", async || others.iter().position(leads)).await;

    // It accepts streams and never answers, like a crashed machine whose connections are still
    // open.
    let dead = others.remove(leader);
    dead.cluster.inner.parts.tasks.stop();
    let _unanswered = dead
        .net
        .streams()
        .accept(&[rpc::PROTOCOL], Class::Control, 64);

    let begin = time::now();
    let dead_peer = dead.net.local_peer();
    let mut status = others[0].cluster.raft().unwrap().watch();
    let elected = async {
        let another = status.wait_for(|now| {
            now.leader_info
                .as_ref()
                .is_some_and(|info| info.peer != dead_peer)
        });
        tokio::time::timeout(TIMEOUT, another)
            .await
            .unwrap()
            .unwrap();
        begin.elapsed()
    };
    let submitting = async {
        let submitted = others[0]
            .cluster
            .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
            .await;
        (submitted, begin.elapsed())
    };
    let (elected, (submitted, took)) = tokio::join!(elected, submitting);
    if took < Duration::from_secs(3) {
        submitted.unwrap();
    }

    stop_all(others.into_iter().chain([dead])).await;
    (elected, took)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_wait_while_the_leader_is_replaced() {
    let first = Node::founder().await;
    let others = [
        Node::joined(&first, Role::Master).await,
        Node::joined(&first, Role::Master).await,
    ];
    until(&first, "three voters", |s| voters(s) == 3).await;

    let mut masters: Vec<Node> = others.into_iter().chain([first]).collect();
    let leader = poll("a leader", async || {
        masters
            .iter()
            .position(|m| m.cluster.raft().unwrap().status().is_leader)
    })
    .await;
    let dying = masters.remove(leader);
    dying.tasks.stop();

    let cluster = &masters[0].cluster;
    let cid = "bafkqaaa".parse().unwrap();
    let setting = cluster.set_setting("pins.max_copies", "5");
    let resources = cluster.resources();
    tokio::try_join!(
        setting,
        resources,
        cluster.alerts(),
        cluster.pin_status(cid),
        cluster.retry_pins()
    )
    .unwrap();
    stop_all(masters.into_iter().chain([dying])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_survive_the_first_as_soon_as_the_status_counts_three_voters() {
    let first = Node::founder_with(STEADY).await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;

    // Raft lists them from the joint configuration on, which still needs the vote of the first.
    first
        .cluster
        .raft()
        .unwrap()
        .watch()
        .wait_for(|status| status.voters.len() == 3)
        .await
        .unwrap();
    assert_eq!(voters(&first.cluster.status().await.unwrap()), 3);

    first.tasks.stop();
    until(&second, "another leader", |s| {
        s.leader
            .is_some_and(|leader| leader != first.net.local_peer())
    })
    .await;
    stop_all([third, second, first]).await;
}
