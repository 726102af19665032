//! Copies that fail or do not end hold up no other pins.

use ipfs_kit_cluster::{
    link::pin_messages::{MAX_FAILED, PinStatus},
    state::group::{Group, Pool},
};

use super::{
    replication::{cid, copied, drained_founder, holds},
    *,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_removal_of_a_pin_ends_its_running_copy() {
    let master = Node::founder().await;
    let running = async |copies: usize| {
        poll("running copies", async || {
            (Arc::strong_count(&master.data.endless) == copies + 1).then_some(())
        })
        .await;
    };

    for _ in 0..2 {
        master.cluster.pin_add(vec![endless()]).await.unwrap();
        running(1).await;
        master.cluster.pin_remove(vec![endless()]).await.unwrap();
        running(0).await;
    }
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_new_pin_counts_as_copied_beside_more_failed_ones_than_a_report_lists() {
    let master = Node::founder().await;
    let id = |cid: &Cid| Pool::default().pin_id(cid);
    // The last ones by id are not listed.
    let mut failed: Vec<Cid> = (0..MAX_FAILED as u32 + 100).map(unavailable).collect();
    failed.sort_by_key(id);
    master.cluster.pin_add(failed.clone()).await.unwrap();

    let shares_group = |new: &Cid, old: &Cid| Group::of(&id(new)) == Group::of(&id(old));
    let unlisted = &failed[MAX_FAILED..];
    let (new, old) = (0..=u8::MAX)
        .map(cid)
        .find_map(|new| Some((new, *unlisted.iter().find(|old| shares_group(&new, old))?)))
        .unwrap();
    let is_unlisted = |status: &PinStatus| {
        assert_eq!(status.complete(), 0);
        status.replicas.iter().any(|copy| copy.is_failed())
    };
    copied(&master, unlisted, "it is not listed", is_unlisted).await;

    master.cluster.pin_add(vec![new]).await.unwrap();
    copied(&master, &[new], "a copy", |status| status.complete() == 1).await;

    // A failed pin that is added again is as new, but has no copy.
    master.cluster.pin_add(vec![old]).await.unwrap();
    copied(&master, &[old], "it is not listed", is_unlisted).await;
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn new_workers_take_the_pins_that_full_ones_have_no_space_for() {
    let master = drained_founder().await;
    let mut workers = Vec::new();
    let pins: Vec<Cid> = (0..40).map(cid).collect();

    // The third is a substitute that is full too.
    for count in 1..=3 {
        let worker = Node::start().await;
        worker.data.full.store(true, Ordering::SeqCst);
        workers.push(worker.join(&master, Role::Worker).await);
        if count == 1 {
            master.cluster.pin_add(pins.clone()).await.unwrap();
        }

        let failed = |status: &PinStatus| {
            status
                .replicas
                .iter()
                .filter(|copy| copy.is_failed())
                .count()
                == count
        };
        copied(&master, &pins, "all have failed", failed).await;

        // The placement goes by the reports, which follow the status. It gives a worker no more
        // groups once it is full.
        let progress = master.services().pins.progress.clone();
        let nodes: Vec<_> = workers
            .iter()
            .map(|worker| worker.cluster.link().unwrap().node.unwrap())
            .collect();
        let has_reported = |node: &ipfs_kit_base::NodeId| {
            progress
                .reported(*node, local::boot_ms())
                .is_some_and(|report| report.failed.len() == pins.len())
        };
        poll("all failures are reported", async || {
            nodes.iter().all(has_reported).then_some(())
        })
        .await;
    }

    let new = [
        Node::joined(&master, Role::Worker).await,
        Node::joined(&master, Role::Worker).await,
    ];
    copied(&master, &pins, "two copies", |status| {
        status.complete() == 2
    })
    .await;
    assert!(
        pins.iter()
            .all(|pin| holds(&new[0], pin) && holds(&new[1], pin))
    );
    stop_all(workers.into_iter().chain(new).chain([master])).await;
}
