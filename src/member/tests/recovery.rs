//! A cluster continues after the majority of its masters, or all of them, were lost for good.

use ipfs_kit_cluster::membership::admission;

use super::*;

/// Runs a no-op task to its end, and returns its record.
async fn noop(node: &Node) -> TaskRecord {
    let submitted = node
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    node.cluster
        .wait_outcome(submitted.id, TIMEOUT)
        .await
        .unwrap();
    node.cluster.task(submitted.id).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn one_of_three_masters_goes_on_and_the_others_are_no_members_any_more() {
    let first = Node::start().await;
    let cluster = first.cluster.init().await.unwrap().cluster;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;
    until(&first, "three voters", |s| voters(s) == 3).await;
    let worker = Node::joined(&first, Role::Worker).await;
    let before = noop(&worker).await;

    let second = second.stop().await;
    let third = third.stop().await;
    let dir = first.stop().await;

    let survivor = open_repo(&dir).await;
    let recovered = Cluster::recover(&survivor).await.unwrap();
    assert_eq!(
        (recovered.cluster, recovered.epoch, recovered.removed.len()),
        (cluster, 2, 2)
    );
    // As after an interruption.
    assert_eq!(
        Cluster::recover_with(&survivor, Timing::WAN)
            .await
            .unwrap()
            .epoch,
        3
    );
    survivor.close().await;
    drop(survivor);

    let first = Node::start_in(dir).await;
    let status = until(&first, "it leads alone", |s| s.leader.is_some()).await;
    assert_eq!((voters(&status), status.members.len()), (1, 2));
    assert_eq!(first.cluster.task(before.id).await.unwrap(), before);
    worker.cluster.meet(first.addrs()).await.unwrap();
    let after = noop(&worker).await;
    assert!(
        after.fence > before.fence && after.fence.unwrap().epoch == 3,
        "{after:?}"
    );

    // A lost master that returns ends its membership by itself, and new ones join.
    let second = Node::start_in(second).await;
    second
        .net
        .peers()
        .connect(first.addrs()[0].clone())
        .await
        .unwrap();
    poll("it is no member", async || {
        second.cluster.membership().is_none().then_some(())
    })
    .await;

    let second = second.join(&first, Role::Master).await;
    drop(third);
    let third = Node::joined(&first, Role::Master).await;
    until(&third, "three voters", |s| voters(s) == 3).await;
    assert_eq!(
        [&first, &second, &third].map(|master| master.cluster.raft().unwrap().timing()),
        [Timing::WAN; 3]
    );
    noop(&second).await;
    stop_all([worker, third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_master_is_made_from_a_backup() {
    let lost = Node::founder().await;
    let worker = Node::joined(&lost, Role::Worker).await;
    let before = noop(&worker).await;
    let pin = Cid::new_v1(
        0x55,
        ipfs_kit_base::cid::Hash::Sha2_256
            .digest(b"pinned")
            .unwrap(),
    );
    lost.cluster.pin_add(vec![pin]).await.unwrap();
    lost.cluster
        .set_setting("pins.repair_delay", "7")
        .await
        .unwrap();
    let settings = lost.cluster.settings().await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    assert!(
        worker
            .cluster
            .backup(&backup)
            .await
            .unwrap_err()
            .to_string()
            .contains("only a master")
    );
    lost.cluster.backup(&backup).await.unwrap();
    assert_eq!(
        lost.cluster.backup(&backup).await.unwrap_err().kind(),
        Kind::Conflict
    );
    drop(lost.stop().await);

    let dir = Arc::new(tempfile::tempdir().unwrap());
    let new = open_repo(&dir).await;
    let bytes = std::fs::read(&backup).unwrap();
    let cut = folder.path().join("cut");
    std::fs::write(&cut, &bytes[..bytes.len() - 1]).unwrap();
    for (bad, why) in [
        (&cut, "the file is truncated"),
        (&dir.path().join("version"), "not a cluster backup"),
    ] {
        let error = Cluster::restore(&new, bad).await.unwrap_err();
        assert!(
            error.kind() == Kind::Corrupt && error.to_string().contains(why),
            "{error}"
        );
    }

    assert_eq!(
        Cluster::restore(&new, &backup).await.unwrap().removed.len(),
        1
    );
    assert_eq!(
        Cluster::restore(&new, &backup).await.unwrap_err().kind(),
        Kind::Conflict
    );
    new.close().await;
    drop(new);

    let master = Node::start_in(dir).await;
    worker.cluster.meet(master.addrs()).await.unwrap();
    assert_eq!(worker.cluster.task(before.id).await.unwrap(), before);
    assert!(noop(&worker).await.fence > before.fence);
    assert_eq!(worker.data.runs.load(Ordering::SeqCst), 2);
    assert_eq!(master.cluster.settings().await.unwrap(), settings);
    poll("the worker's copy is known", async || {
        master
            .cluster
            .pin_status(pin)
            .await
            .ok()?
            .filter(|status| status.holders().contains(&worker.net.local_peer()))
    })
    .await;
    stop_all([worker, master]).await;
}

/// Starts a new master from a backup.
async fn restored(backup: &std::path::Path) -> Node {
    let dir = Arc::new(tempfile::tempdir().unwrap());
    let repo = open_repo(&dir).await;
    Cluster::restore(&repo, backup).await.unwrap();
    repo.close().await;
    drop(repo);
    Node::start_in(dir).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_worker_that_a_restored_backup_does_not_know_is_no_member_and_joins_again() {
    let lost = Node::start().await;
    let folder = tempfile::tempdir().unwrap();
    lost.cluster.init().await.unwrap();
    let backup = folder.path().join("backup");
    lost.cluster.backup(&backup).await.unwrap();
    let worker = Node::joined(&lost, Role::Worker).await;
    lost.stop().await;

    let master = restored(&backup).await;
    // It may learn of its removal here already.
    let _ = worker.cluster.meet(master.addrs()).await;
    poll("it is no member", async || {
        worker.cluster.membership().is_none().then_some(())
    })
    .await;

    let worker = worker.join(&master, Role::Worker).await;
    noop(&worker).await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_member_takes_the_settings_of_a_restored_cluster_whose_revision_it_knows() {
    let lost = Node::start().await;
    let folder = tempfile::tempdir().unwrap();
    lost.cluster.init().await.unwrap();
    let worker = Node::joined(&lost, Role::Worker).await;
    let backup = folder.path().join("backup");
    lost.cluster.backup(&backup).await.unwrap();

    let values = worker.cluster.watch_member_values();
    let upload = async |bytes: u64| {
        let has = async || {
            values
                .borrow()
                .values
                .get("network.upload")
                .filter(|(value, _)| *value == bytes)
                .map(drop)
        };
        poll("the worker has the value", has).await;
    };

    lost.cluster
        .set_setting("network.upload", "1000000")
        .await
        .unwrap();
    upload(1_000_000).await;

    lost.stop().await;
    let master = restored(&backup).await;
    master
        .cluster
        .set_setting("network.upload", "2000000")
        .await
        .unwrap();
    worker.cluster.meet(master.addrs()).await.unwrap();
    upload(2_000_000).await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_worker_keeps_the_copies_that_a_restored_backup_places_on_a_former_one() {
    use super::replication::{cid, copied, holds};
    let lost = Node::founder().await;
    lost.cluster
        .set_setting("pins.target_copies", "1")
        .await
        .unwrap();
    let former = Node::joined(&lost, Role::Worker).await;
    let worker = Node::joined(&lost, Role::Worker).await;

    let pins: Vec<Cid> = (0..20).map(cid).collect();
    lost.cluster.pin_add(pins.clone()).await.unwrap();
    poll("each has a part", async || {
        let shared = pins
            .iter()
            .all(|pin| holds(&former, pin) != holds(&worker, pin));
        (shared && pins.iter().any(|pin| holds(&former, pin))).then_some(())
    })
    .await;

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    lost.cluster.backup(&backup).await.unwrap();
    let own = *pins.iter().find(|pin| holds(&worker, pin)).unwrap();

    lost.cluster
        .drain(&former.net.local_peer().to_string(), true)
        .await
        .unwrap();
    poll("the copies have moved", async || {
        former.data.copies.lock().is_empty().then_some(())
    })
    .await;
    former.stop().await;

    let follow = async |master: &Node| {
        worker.cluster.meet(master.addrs()).await.unwrap();
        poll("it has followed the new leader", async || {
            master.cluster.retry_pins().await.ok()?;
            (master.cluster.inner.parts.metrics.calls("replicas") > 3).then_some(())
        })
        .await;
        copied(master, &[own], "its copy is known", |status| {
            status.complete() == 1
        })
        .await;
    };

    // After a recovery the restored cluster has the epoch that the worker knows.
    let dir = lost.stop().await;
    let repo = open_repo(&dir).await;
    Cluster::recover(&repo).await.unwrap();
    repo.close().await;
    drop(repo);
    let lost = Node::start_in(dir).await;
    follow(&lost).await;
    lost.stop().await;

    let master = restored(&backup).await;
    follow(&master).await;
    assert_eq!(
        pins.iter().filter(|pin| holds(&worker, pin)).count(),
        pins.len()
    );
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_backup_has_all_acknowledged_changes_or_fails() {
    let first = Node::start().await;
    let folder = tempfile::tempdir().unwrap();
    first.cluster.init().await.unwrap();
    let task = noop(&first).await;
    let second = Node::joined(&first, Role::Master).await;
    second
        .cluster
        .backup(&folder.path().join("new"))
        .await
        .unwrap();

    // It may lack the latest changes.
    first.stop().await;
    let error = second
        .cluster
        .backup(&folder.path().join("alone"))
        .await
        .unwrap_err();
    assert!(
        matches!(error, ClusterError::NoLeader { .. }) && !folder.path().join("alone").exists(),
        "{error}"
    );
    second.stop().await;

    let dir = tempfile::tempdir().unwrap();
    let repo = open_repo(&dir).await;
    Cluster::restore(&repo, &folder.path().join("new"))
        .await
        .unwrap();
    repo.close().await;
    drop(repo);

    let restored = Node::start_in(dir.into()).await;
    until(&restored, "it leads", |status| status.leader.is_some()).await;
    assert_eq!(restored.cluster.task(task.id).await.unwrap(), task);
    restored.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_worker_of_an_earlier_restoration_of_the_same_backup_is_no_member() {
    let lost = Node::start().await;
    let folder = tempfile::tempdir().unwrap();
    lost.cluster.init().await.unwrap();
    let backup = folder.path().join("backup");
    lost.cluster.backup(&backup).await.unwrap();
    lost.stop().await;

    let first = restored(&backup).await;
    until(&first, "it leads", |status| status.leader.is_some()).await;
    // Its id is beyond the log of the second restoration.
    for _ in 0..5 {
        noop(&first).await;
    }
    let worker = Node::joined(&first, Role::Worker).await;
    first.stop().await;

    let second = restored(&backup).await;
    until(&second, "it leads", |status| status.leader.is_some()).await;

    // Both restorations have the same epoch, so their members may have the same ids.
    let link = second.cluster.link().unwrap();
    let own = worker.cluster.link().unwrap().certificate();
    let colliding = Certificate {
        node: link.node,
        ..own
    };
    assert!(admission::refuse_removed(&link, &colliding).await.is_err());
    drop(link);

    let _ = worker.cluster.meet(second.addrs()).await;
    poll("it is no member", async || {
        worker.cluster.membership().is_none().then_some(())
    })
    .await;
    stop_all([worker, second]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_worker_of_a_later_epoch_than_the_restored_one_can_leave() {
    let lost = Node::start().await;
    let folder = tempfile::tempdir().unwrap();
    lost.cluster.init().await.unwrap();
    let backups = ["old", "new"].map(|name| folder.path().join(name));
    lost.cluster.backup(&backups[0]).await.unwrap();
    lost.stop().await;

    let lost = restored(&backups[0]).await;
    lost.cluster.backup(&backups[1]).await.unwrap();
    lost.stop().await;
    let lost = restored(&backups[1]).await;
    let worker = Node::joined(&lost, Role::Worker).await;
    lost.stop().await;

    let master = restored(&backups[0]).await;
    worker.cluster.meet(master.addrs()).await.unwrap();
    worker.cluster.leave(true).await.unwrap();
    stop_all([worker.join(&master, Role::Worker).await, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_whose_services_have_begun_to_start_is_a_member_even_if_the_caller_has_gone() {
    let node = Node::start().await;
    let mut founding = Box::pin(node.cluster.init());
    let state = node.repo.dir().join("cluster.redb");
    let ended = std::future::poll_fn(|cx| match founding.as_mut().poll(cx) {
        std::task::Poll::Pending if state.exists() => std::task::Poll::Ready(None),
        polled => polled.map(Some),
    });
    ended.await.transpose().unwrap();
    drop(founding);

    poll("it is a member", async || node.cluster.membership()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_without_a_certificate_does_not_become_a_members_master() {
    let master = Node::start().await;
    let other = Node::start().await;
    master.cluster.init().await.unwrap();
    let worker = Node::joined(&master, Role::Worker).await;

    let mut calls = other
        .net
        .streams()
        .accept(&[rpc::PROTOCOL], Class::Control, 4);
    let masters = vec![model::MasterInfo {
        peer: other.net.local_peer(),
        addrs: other.addrs(),
    }];
    other.tasks.spawn("names itself", async move {
        while let Some(mut call) = calls.recv().await {
            let _: Option<rpc::CallWithLevel<rpc::Call>> =
                frame::read(&mut call.stream, rpc::MAX_CALL_BYTES)
                    .await
                    .unwrap();
            let response = rpc::RpcResponse::Elsewhere {
                leader: None,
                masters: masters.clone(),
            };
            frame::write(&mut call.stream, &response).await.unwrap();
            futures::AsyncWriteExt::close(&mut call.stream)
                .await
                .unwrap();
        }
    });

    let error = worker.cluster.meet(other.addrs()).await.unwrap_err();
    assert!(matches!(error, ClusterError::Protocol { .. }), "{error}");
    assert_eq!(
        worker.cluster.link().unwrap().masters()[0].peer,
        master.net.local_peer()
    );
    stop_all([worker, other, master]).await;
}
