//! Pins are copied to as many members as the cluster's settings say, also after members are lost or
//! drained.

mod last_copy;

use std::collections::BTreeSet;

use ipfs_kit_cluster::{
    link::pin_messages::{HeldGroups, PinStatus, ReplicaReport, ReplicaStatus},
    state::group::{MAX_POOLS, Pool},
};

use super::*;

pub(super) fn cid(n: u8) -> Cid {
    Cid::new_v1(
        0x55,
        ipfs_kit_base::cid::Hash::Sha2_256.digest(&[n]).unwrap(),
    )
}

/// Waits until `wanted` accepts the status of every pin.
pub(super) async fn copied(
    node: &Node,
    pins: &[Cid],
    what: &str,
    wanted: impl Fn(&PinStatus) -> bool,
) {
    for pin in pins {
        poll(what, async || {
            node.cluster
                .pin_status(*pin)
                .await
                .ok()
                .flatten()
                .filter(|status| wanted(status))
        })
        .await;
    }
}

/// Founds a cluster whose master is drained, and so does not fill in for workers.
pub(super) async fn drained_founder() -> Node {
    let master = Node::founder().await;
    master
        .cluster
        .drain(&master.net.local_peer().to_string(), true)
        .await
        .unwrap();
    master
}

pub(super) fn holds(node: &Node, pin: &Cid) -> bool {
    node.data.copies.lock().values().any(|cid| cid == pin)
}

/// Makes the copies of these nodes fail, or succeed again.
fn set_broken(nodes: &[Node], is_broken: bool) {
    for node in nodes {
        node.data.broken.store(is_broken, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn pins_keep_their_copies_when_workers_come_and_go() {
    let master = Node::founder().await;
    let pins: Vec<Cid> = (0..40).map(cid).collect();
    master.cluster.pin_add(pins.clone()).await.unwrap();
    // Without a worker the master holds them.
    copied(&master, &pins, "a copy at the master", |status| {
        status.complete() == 1
    })
    .await;

    let mut workers = Vec::new();
    for _ in 0..3 {
        workers.push(
            Node::with_kinds(&["echo"])
                .await
                .join(&master, Role::Worker)
                .await,
        );
    }
    let two = |status: &PinStatus| status.complete() == 2 && status.replicas.len() == 2;
    copied(&master, &pins, "two copies", two).await;
    poll("the master's copies are gone", async || {
        master.data.copies.lock().is_empty().then_some(())
    })
    .await;

    // The first two had everything before the third came.
    poll("all hold a part, and two each pin", async || {
        let of = |pin: &Cid| workers.iter().filter(|worker| holds(worker, pin)).count();
        let spread = workers
            .iter()
            .all(|worker| !worker.data.copies.lock().is_empty());
        (spread && pins.iter().all(|pin| of(pin) == 2)).then_some(())
    })
    .await;

    let listed = master.cluster.pins(None).await.unwrap();
    assert!(listed.next.is_none() && listed.pins.len() == pins.len());
    let leecher = Node::joined(&master, Role::Leecher).await;
    assert_eq!(
        leecher
            .cluster
            .pin_add(pins.clone())
            .await
            .unwrap_err()
            .kind(),
        Kind::Denied
    );
    assert!(leecher.cluster.pin_status(cid(99)).await.unwrap().is_none());

    // The output of a job's task outlives the worker that made it, if the cluster is told so.
    let in_job = BTreeMap::from([(ipfs_kit_cluster::model::spec::IN_JOB.into(), String::new())]);
    master
        .cluster
        .set_setting("tasks.copy_results", "1")
        .await
        .unwrap();
    let task = master
        .cluster
        .submit("echo", Some(cid(77)), in_job, Via::Direct, TIMEOUT)
        .await
        .unwrap();
    master.cluster.wait_outcome(task.id, TIMEOUT).await.unwrap();
    poll("two copies of the result", async || {
        let holders = workers.iter().filter(|worker| holds(worker, &cid(77)));
        (holders.count() == 2).then_some(())
    })
    .await;

    master
        .cluster
        .set_setting("tasks.copy_results", "0")
        .await
        .unwrap();
    poll("the result is dropped", async || {
        workers
            .iter()
            .all(|worker| !holds(worker, &cid(77)))
            .then_some(())
    })
    .await;

    // A drained worker keeps its copies until others have them.
    let drained = workers.pop().unwrap();
    master
        .cluster
        .drain(&drained.net.local_peer().to_string(), true)
        .await
        .unwrap();
    let elsewhere = |status: &PinStatus| {
        two(status)
            && status
                .replicas
                .iter()
                .all(|r| r.peer != drained.net.local_peer())
    };
    copied(&leecher, &pins, "two copies elsewhere", elsewhere).await;
    poll("it has dropped them", async || {
        drained.data.copies.lock().is_empty().then_some(())
    })
    .await;

    master
        .cluster
        .pin_remove(pins[..20].to_vec())
        .await
        .unwrap();
    poll("the copies of removed pins are dropped", async || {
        workers
            .iter()
            .all(|worker| !holds(worker, &pins[3]) && holds(worker, &pins[30]))
            .then_some(())
    })
    .await;
    stop_all(workers.into_iter().chain([drained, leecher, master])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn failed_copies_name_their_reason_and_lost_workers_are_replaced() {
    let master = drained_founder().await;
    let error = master
        .cluster
        .set_setting("pins.target_copies", "9")
        .await
        .unwrap_err();
    assert!(error.to_string().contains("ascending order"), "{error}");
    assert!(
        master
            .cluster
            .set_setting("placement.00", "1")
            .await
            .unwrap_err()
            .to_string()
            .contains("pins.min_copies")
    );

    master
        .cluster
        .set_setting("pins.repair_delay", "0")
        .await
        .unwrap();
    let settings = master.cluster.settings().await.unwrap();
    assert!(
        settings
            .iter()
            .any(|s| s.name == "pins.repair_delay" && s.value == 0 && s.revision.is_some())
    );

    let mut workers = Vec::new();
    for _ in 0..3 {
        workers.push(Node::joined(&master, Role::Worker).await);
    }
    set_broken(&workers, true);
    let pin = cid(1);
    workers[0].cluster.pin_add(vec![pin]).await.unwrap();
    let failed = |status: &PinStatus| {
        let reason =
            |r: &ReplicaStatus| r.is_failed() && r.reason.as_deref() == Some("no provider");
        status.replicas.len() == 2 && status.replicas.iter().all(reason)
    };
    copied(&master, &[pin], "both failed", failed).await;

    set_broken(&workers, false);
    workers[1].cluster.retry_pins().await.unwrap();
    copied(&master, &[pin], "two copies", |status| {
        status.complete() == 2
    })
    .await;

    let at = workers
        .iter()
        .position(|worker| holds(worker, &pin))
        .unwrap();
    let lost = workers.remove(at);
    let peer = lost.net.local_peer();
    lost.stop().await;
    let replaced = |status: &PinStatus| {
        status.complete() == 2 && status.replicas.iter().all(|r| r.peer != peer)
    };
    copied(&master, &[pin], "a new copy", replaced).await;
    stop_all(workers.into_iter().chain([master])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovering_pins_finds_copies_that_lost_blocks_unnoticed() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    master.cluster.pin_add(vec![cid(1)]).await.unwrap();
    poll("the worker has a copy", async || {
        holds(&worker, &cid(1)).then_some(())
    })
    .await;

    *worker.data.incomplete.lock() = worker.data.copies.lock().clone();
    master.cluster.retry_pins().await.unwrap();
    poll("it is copied again", async || {
        worker.data.incomplete.lock().is_empty().then_some(())
    })
    .await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_between_two_reports_ends_the_wait_of_the_second() {
    let master = Node::founder().await;
    master.cluster.retry_pins().await.unwrap();

    let link = master.cluster.link().unwrap();
    let wait = Duration::from_secs(20);
    let groups = master
        .services()
        .pins
        .progress
        .groups
        .borrow()
        .of(link.node.unwrap())
        .groups;
    let report = Box::new(ReplicaReport {
        groups,
        ..ReplicaReport::default()
    });

    let answer = link
        .call_leader(
            rpc::RpcRequest::Replicas {
                report,
                wait_ms: wait.as_millis() as u32,
            },
            wait / 2,
        )
        .await;
    assert!(
        matches!(
            answer,
            Ok(rpc::RpcResponse::Replicas(HeldGroups { retries: 1, .. }))
        ),
        "{answer:?}"
    );

    drop(link);
    master.stop().await;
}

async fn has_alert(node: &Node, name: &str) -> bool {
    node.cluster
        .alerts()
        .await
        .unwrap()
        .iter()
        .any(|alert| alert.name == name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_holder_that_cannot_copy_gets_a_substitute() {
    let master = drained_founder().await;
    let mut workers = Vec::new();
    for _ in 0..3 {
        workers.push(Node::joined(&master, Role::Worker).await);
    }
    until(&master, "workers", |status| {
        status.members[1..]
            .iter()
            .all(|member| member.state == "alive")
    })
    .await;

    workers[0].data.broken.store(true, Ordering::SeqCst);
    let pins: Vec<Cid> = (0..20).map(cid).collect();
    master.cluster.pin_add(pins.clone()).await.unwrap();
    copied(&master, &pins, "two copies", |status| {
        status.complete() == 2
    })
    .await;

    assert!(
        pins.iter()
            .all(|pin| holds(&workers[1], pin) && holds(&workers[2], pin))
    );
    stop_all(workers.into_iter().chain([master])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn pins_have_their_own_numbers_of_copies_and_change_them_without_a_loss() {
    let master = drained_founder().await;
    let mut workers = Vec::new();
    for _ in 0..3 {
        workers.push(Node::joined(&master, Role::Worker).await);
    }
    until(&master, "workers", |status| {
        status.members[1..]
            .iter()
            .all(|member| member.state == "alive")
    })
    .await;

    let [one, two, three] =
        [0, 10, 20].map(|first| (first..first + 10).map(cid).collect::<Vec<_>>());
    let pool = |target| Pool::new(None, target, None).unwrap();
    master
        .cluster
        .pin_add_to(pool(1), one.clone())
        .await
        .unwrap();
    master.cluster.pin_add(two.clone()).await.unwrap();
    workers[0]
        .cluster
        .pin_add_to(pool(3), three.clone())
        .await
        .unwrap();

    let holders = |pin: &Cid| workers.iter().filter(|worker| holds(worker, pin)).count();
    let have = async |pins: &[Cid], copies: usize| {
        copied(&master, pins, "the target", |status| {
            [status.complete(), status.target as usize] == [copies; 2]
        })
        .await;
        poll("no other copies", async || {
            pins.iter().all(|pin| holders(pin) == copies).then_some(())
        })
        .await;
    };
    for (pins, copies) in [(&one, 1), (&two, 2), (&three, 3)] {
        have(pins, copies).await;
    }

    // While the new copies fail, the old ones stay.
    set_broken(&workers, true);
    master
        .cluster
        .pin_add_to(pool(3), one.clone())
        .await
        .unwrap();
    master.cluster.pin_add(three.clone()).await.unwrap();
    let failed = |status: &PinStatus| {
        status
            .replicas
            .iter()
            .filter(|copy| copy.is_failed())
            .count()
    };
    for pins in [&one, &three] {
        copied(&master, pins, "all have failed", |status| {
            failed(status) == status.target as usize
        })
        .await;
    }
    assert!(one.iter().all(|pin| holders(pin) == 1) && three.iter().all(|pin| holders(pin) == 3));

    assert_eq!(
        master.cluster.pins(None).await.unwrap().pins.len(),
        30,
        "each CID is listed once"
    );
    let moving = master.cluster.pin_status(three[0]).await.unwrap().unwrap();
    assert_eq!(
        (moving.replicas.len(), moving.complete()),
        (3, 1),
        "the copy that will go is listed: {moving:?}"
    );

    set_broken(&workers, false);
    master.cluster.retry_pins().await.unwrap();
    have(&one, 3).await;
    have(&three, 2).await;

    // Pools are few, and one without pins is forgotten.
    let progress = master.services().pins.progress.clone();
    let pools = async |count| {
        poll("pools", async || {
            (progress.groups.borrow().pools().len() == count).then_some(())
        })
        .await
    };
    pools(1).await;
    for target in 4..3 + MAX_POOLS as u8 {
        master
            .cluster
            .pin_add_to(pool(target), vec![cid(100 + target)])
            .await
            .unwrap();
    }
    pools(MAX_POOLS).await;
    let error = master
        .cluster
        .pin_add_to(pool(1), vec![cid(99)])
        .await
        .unwrap_err();
    assert!(error.to_string().contains("1/3/4, 1/4/5"), "{error}");

    workers[1]
        .cluster
        .pin_remove((0..120).map(cid).collect())
        .await
        .unwrap();
    assert!(master.cluster.pins(None).await.unwrap().pins.is_empty());
    pools(0).await;
    poll("no copy", async || {
        workers
            .iter()
            .all(|worker| worker.data.copies.lock().is_empty())
            .then_some(())
    })
    .await;
    stop_all(workers.into_iter().chain([master])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_leader_that_has_not_read_the_placement_takes_no_group_away() {
    let master = drained_founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let pin = cid(1);
    master.cluster.pin_add(vec![pin]).await.unwrap();
    copied(&master, &[pin], "one copy", |status| {
        status.complete() == 1 && holds(&worker, &pin)
    })
    .await;

    let calls = || master.cluster.inner.parts.metrics.calls("replicas");
    let before = calls();
    // As between a master's start and its first reading of the state.
    master
        .services()
        .pins
        .progress
        .groups
        .send_replace(Default::default());

    poll("the worker has asked twice", async || {
        master.cluster.retry_pins().await.unwrap();
        (calls() > before + 1).then_some(())
    })
    .await;
    assert!(holds(&worker, &pin));
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_pin_that_no_member_can_copy_does_not_keep_a_drained_one_a_holder() {
    let master = drained_founder().await;
    let drained = Node::joined(&master, Role::Worker).await;
    let pins = [unavailable(0)];
    master.cluster.pin_add(pins.to_vec()).await.unwrap();
    let fails_at = |status: &PinStatus, node: &Node| {
        let peer = node.net.local_peer();
        matches!(&status.replicas[..], [copy] if copy.peer == peer && copy.is_failed())
    };
    copied(&master, &pins, "it has failed", |status| {
        fails_at(status, &drained)
    })
    .await;

    let other = Node::joined(&master, Role::Worker).await;
    master
        .cluster
        .drain(&drained.net.local_peer().to_string(), true)
        .await
        .unwrap();
    copied(&master, &pins, "only the other tries", |status| {
        fails_at(status, &other)
    })
    .await;
    stop_all([drained, other, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_pin_that_only_a_lost_worker_has_does_not_keep_a_drained_one_a_holder() {
    let master = drained_founder().await;
    master
        .cluster
        .set_setting("pins.repair_delay", "0")
        .await
        .unwrap();
    let drained = Node::joined(&master, Role::Worker).await;
    let lost = Node::joined(&master, Role::Worker).await;
    drained.data.broken.store(true, Ordering::SeqCst);

    let pins = [cid(1)];
    let lost_peer = lost.net.local_peer();
    master.cluster.pin_add(pins.to_vec()).await.unwrap();
    copied(&master, &pins, "one copy", |status| {
        status.complete() == 1 && status.replicas.len() == 2
    })
    .await;

    lost.stop().await;
    poll("it is lost", async || {
        has_alert(&master, "member-lost").await.then_some(())
    })
    .await;

    let failing = async || {
        let node = Node::start().await;
        node.data.broken.store(true, Ordering::SeqCst);
        node.join(&master, Role::Worker).await
    };
    let one = failing().await;
    let two = failing().await;

    master
        .cluster
        .drain(&drained.net.local_peer().to_string(), true)
        .await
        .unwrap();
    let expected = BTreeSet::from([lost_peer, one.net.local_peer(), two.net.local_peer()]);
    let moved = |status: &PinStatus| {
        status
            .replicas
            .iter()
            .map(|copy| copy.peer)
            .collect::<BTreeSet<_>>()
            == expected
    };
    copied(&master, &pins, "the drained one has gone", moved).await;
    stop_all([drained, one, two, master]).await;
}

/// The DHT knows neither the results of jobs nor the files inside a folder, and not all members are
/// connected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_copies_content_is_told_which_member_has_it() {
    let leader = Node::start().await;
    // Long timers prevent another election on a busy machine.
    leader.cluster.init_with(Timing::WAN).await.unwrap();
    leader.data.broken.store(true, Ordering::SeqCst);

    let maker = Node::with_kinds(&["echo"])
        .await
        .join(&leader, Role::Worker)
        .await;
    // With copies of its own it could be named for all pins.
    maker.data.broken.store(true, Ordering::SeqCst);
    let copier = Node::joined(&leader, Role::Worker).await;
    let follower = Node::joined(&leader, Role::Master).await;
    follower.data.broken.store(true, Ordering::SeqCst);

    let mut expected = BTreeMap::from([(cid(0), maker.net.local_peer())]);
    for (n, origin) in (1..).zip([&maker, &follower, &leader]) {
        origin.cluster.pin_add(vec![cid(n)]).await.unwrap();
        expected.insert(cid(n), origin.net.local_peer());
    }
    leader
        .cluster
        .submit("echo", Some(cid(0)), BTreeMap::new(), Via::Gossip, TIMEOUT)
        .await
        .unwrap();

    poll("all are copied", async || {
        expected.keys().all(|cid| holds(&copier, cid)).then_some(())
    })
    .await;
    assert_eq!(*copier.data.hints.lock(), expected);
    stop_all([copier, maker, follower, leader]).await;
}

/// A master that adds a pin rarely has its content.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_later_copy_is_fetched_from_a_holder_instead_of_the_member_that_added_the_pin() {
    let master = drained_founder().await;
    let pin = cid(1);
    let holder = Node::joined(&master, Role::Worker).await;
    master.cluster.pin_add(vec![pin]).await.unwrap();
    let peer = holder.net.local_peer();
    let only_there = |status: &PinStatus| {
        status.complete() == 1 && status.replicas.iter().all(|r| r.peer == peer)
    };
    copied(&master, &[pin], "the worker's copy", only_there).await;

    let copier = Node::joined(&master, Role::Worker).await;
    poll("a second copy", async || holds(&copier, &pin).then_some(())).await;
    assert_eq!(*copier.data.hints.lock(), [(pin, peer)].into());
    stop_all([copier, holder, master]).await;
}
