//! Members that leave, are removed or switch roles do not take a pin's last copies with them.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn the_only_copy_stays_until_another_member_has_one() {
    let master = drained_founder().await;
    let first = Node::joined(&master, Role::Worker).await;
    let pin = cid(1);
    let name = first.net.local_peer().to_string();
    master.cluster.pin_add(vec![pin]).await.unwrap();
    let second = Node::start().await;
    second.data.broken.store(true, Ordering::SeqCst);
    copied(&master, &[pin], "one copy", |status| status.complete() == 1).await;
    let second = second.join(&master, Role::Worker).await;

    let refusals = [
        master.cluster.remove(&name, false).await.unwrap_err(),
        master
            .cluster
            .set_role(&name, Role::Leecher)
            .await
            .unwrap_err(),
        first.cluster.leave(false).await.unwrap_err(),
    ];
    for error in refusals {
        assert!(
            error
                .to_string()
                .contains(&format!("the only copy of {pin}")),
            "{error}"
        );
    }

    // As a master it has a new number.
    master.cluster.set_role(&name, Role::Master).await.unwrap();
    let calls = || {
        [&master, &first]
            .iter()
            .map(|node| node.cluster.inner.parts.metrics.calls("replicas"))
            .sum::<u64>()
    };
    let before = calls();
    poll("both have followed the leader for a while", async || {
        master.cluster.retry_pins().await.unwrap();
        (calls() > before + 40).then_some(())
    })
    .await;
    assert!(holds(&first, &pin));
    assert!(
        master
            .cluster
            .remove(&name, false)
            .await
            .unwrap_err()
            .to_string()
            .contains("the only copy")
    );

    master.cluster.drain(&name, true).await.unwrap();
    poll("its copy keeps the drain open", async || {
        has_alert(&master, "draining").await.then_some(())
    })
    .await;

    master
        .cluster
        .set_setting("pins.target_copies", "1")
        .await
        .unwrap();
    second.data.broken.store(false, Ordering::SeqCst);
    poll("the copy has moved", async || {
        master.cluster.retry_pins().await.unwrap();
        (!holds(&first, &pin)).then_some(())
    })
    .await;
    assert!(holds(&second, &pin));

    // The last worker cannot pass its copies on.
    master
        .cluster
        .drain(&second.net.local_peer().to_string(), true)
        .await
        .unwrap();
    poll("the alerts", async || {
        (has_alert(&master, "draining").await && has_alert(&master, "few-holders").await)
            .then_some(())
    })
    .await;
    second.cluster.leave(true).await.unwrap();
    assert_eq!(second.data.left.load(Ordering::SeqCst), 1);
    stop_all([first, second, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn the_copy_of_a_member_that_was_just_removed_does_not_count() {
    let master = Node::founder().await;
    let workers = [
        Node::joined(&master, Role::Worker).await,
        Node::joined(&master, Role::Worker).await,
    ];
    master.cluster.pin_add(vec![cid(1)]).await.unwrap();
    copied(&master, &[cid(1)], "two copies", |status| {
        status.complete() == 2
    })
    .await;

    master.data.broken.store(true, Ordering::SeqCst);
    let [first, second] = workers
        .each_ref()
        .map(|worker| worker.net.local_peer().to_string());
    master.cluster.remove(&first, false).await.unwrap();
    let error = master.cluster.remove(&second, false).await.unwrap_err();
    assert!(error.to_string().contains("the only copy"), "{error}");
    stop_all(workers.into_iter().chain([master])).await;
}

/// After a switch of roles only its report tells of its copies, and a new leader has none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_member_is_not_removed_before_it_has_reported_its_copies() {
    let master = Node::founder().await;
    master.cluster.pin_add(vec![cid(1)]).await.unwrap();
    copied(&master, &[cid(1)], "a copy", |status| {
        status.complete() == 1
    })
    .await;

    let link = master.cluster.link().unwrap();
    let peer = PeerId::random();
    let member = model::MemberInfo {
        peer,
        storage_id: [1; 16],
        role: Role::Worker,
        addrs: Vec::new(),
    };
    let admitted = link
        .propose_one(
            state::Command::Admit {
                member,
                token_id: [0; 16],
            },
            TIMEOUT,
        )
        .await;
    let Ok(state::Reply::Admitted { node, .. }) = admitted else {
        panic!("{admitted:?}")
    };

    let check = || ipfs_kit_pins::server::check_copies_elsewhere(&master.services().pins, node);
    poll("it is refused", async || {
        check()
            .err()
            .filter(|error| error.to_string().contains("has not reported"))
    })
    .await;

    drop(link);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_former_worker_keeps_its_copy_while_new_numbers_lack_their_minimum() {
    let master = drained_founder().await;
    let pin = cid(1);
    let workers = [
        Node::joined(&master, Role::Worker).await,
        Node::joined(&master, Role::Worker).await,
    ];
    master
        .cluster
        .pin_add_to(Pool::new(Some(2), 3, None).unwrap(), vec![pin])
        .await
        .unwrap();
    copied(&master, &[pin], "two copies", |status| {
        status.complete() == 2
    })
    .await;

    master
        .cluster
        .set_role(&workers[0].net.local_peer().to_string(), Role::Master)
        .await
        .unwrap();
    workers[0].data.broken.store(true, Ordering::SeqCst);
    master
        .cluster
        .pin_add_to(Pool::new(Some(2), 2, None).unwrap(), vec![pin])
        .await
        .unwrap();
    copied(&master, &[pin], "a new copy", |status| {
        status.target == 2 && status.complete() == 1 && status.replicas.len() == 2
    })
    .await;

    let link = master.cluster.link().unwrap();
    let ending = ipfs_kit_pins::superseded::end_of_move(&master.services().pins, &pin).unwrap();
    assert_eq!(ending, Some(Vec::new()));
    assert!(workers.iter().all(|worker| holds(worker, &pin)));

    drop(link);
    stop_all(workers.into_iter().chain([master])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn of_two_holders_that_leave_at_once_one_stays() {
    let master = Node::founder().await;
    let workers = [
        Node::joined(&master, Role::Worker).await,
        Node::joined(&master, Role::Worker).await,
    ];
    master.cluster.pin_add(vec![cid(1)]).await.unwrap();
    copied(&master, &[cid(1)], "two copies", |status| {
        status.complete() == 2
    })
    .await;

    master.data.broken.store(true, Ordering::SeqCst);
    let left =
        futures::future::join_all(workers.iter().map(|worker| worker.cluster.leave(false))).await;

    let refusals: Vec<String> = left
        .into_iter()
        .filter_map(|left| Some(left.err()?.to_string()))
        .collect();
    assert!(
        matches!(&refusals[..], [refusal] if refusal.contains("the only copy")),
        "{refusals:?}"
    );
    stop_all(workers.into_iter().chain([master])).await;
}
