//! Members are removed, drained, leave and switch roles while the cluster continues.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_joins_without_an_address_by_way_of_a_peer_that_both_know() {
    let master = Node::start().await;
    let foreign = Node::start().await;
    let between = Node::start().await;
    let joining = Node::start().await;
    let alone = Node::start().await;
    foreign.cluster.init().await.unwrap();
    master.cluster.init().await.unwrap();
    for node in [&master, &foreign, &joining] {
        node.net
            .peers()
            .connect(between.addrs()[0].clone())
            .await
            .unwrap();
    }

    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    // The master announces itself soon after it has met another node.
    poll("a join by the DHT", async || {
        joining
            .cluster
            .join(Vec::new(), &token, Role::Worker)
            .await
            .ok()
    })
    .await;
    assert_eq!(joining.cluster.membership().unwrap().cluster, token.cluster);

    let error = alone
        .cluster
        .join(Vec::new(), &token, Role::Worker)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("--join"), "{error}");
    stop_all([joining, alone, between, foreign, master]).await;
}

/// Runs a no-op task to its end.
async fn noop(node: &Node) {
    let submitted = node
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap();
    node.cluster
        .wait_outcome(submitted.id, TIMEOUT)
        .await
        .unwrap();
}

fn peer(node: &Node) -> String {
    node.net.local_peer().to_string()
}

fn member<'a>(status: &'a ClusterStatus, node: &Node) -> Option<&'a MemberStatus> {
    status
        .members
        .iter()
        .find(|m| m.peer == node.net.local_peer())
}

async fn three_masters() -> [Node; 3] {
    let first = Node::founder_with(STEADY).await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;
    until(&first, "three voters", |s| voters(s) == 3).await;
    [first, second, third]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn the_leader_passes_the_leadership_on_and_leaves() {
    let [first, second, third] = three_masters().await;
    let worker = Node::joined(&second, Role::Worker).await;

    let error = second
        .cluster
        .transfer_leader(Some(&peer(&worker)))
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("is a worker, and only masters lead"),
        "{error}"
    );
    worker.cluster.leave(false).await.unwrap();
    worker.stop().await;

    // Any master may be asked, and any voter may lead.
    let leader = second
        .cluster
        .transfer_leader(Some(&peer(&third)))
        .await
        .unwrap();
    assert_eq!(leader, third.net.local_peer());
    noop(&first).await;

    let cluster = third.cluster.leave(false).await.unwrap();
    assert!(
        third.cluster.membership().is_none()
            && member_file::load_key(third.repo.dir()).unwrap().is_none()
    );
    let left = until(&first, "two voters", |s| {
        voters(s) == 2 && s.leader.is_some()
    })
    .await;
    assert!(left.cluster == cluster && member(&left, &third).is_none());
    noop(&second).await;

    // One of two voters can leave too.
    second.cluster.leave(false).await.unwrap();
    noop(&first).await;

    // The same repos join again, with new logs, and found clusters of their own after that.
    let second = second.join(&first, Role::Master).await;
    let third = third.join(&first, Role::Master).await;
    until(&third, "three voters again", |s| voters(s) == 3).await;

    third.cluster.leave(false).await.unwrap();
    let founded = third.cluster.init().await.unwrap();
    assert!(founded.cluster != cluster && founded.members.len() == 1);
    noop(&third).await;
    stop_all([third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn the_leadership_does_not_pass_to_a_master_that_is_drained_or_removed() {
    let [first, second, third] = three_masters().await;
    for (drained, other) in [(&second, &third), (&third, &second)] {
        first.cluster.drain(&peer(drained), true).await.unwrap();
        assert_eq!(
            first.cluster.transfer_leader(None).await.unwrap(),
            other.net.local_peer()
        );
        other.cluster.drain(&peer(drained), false).await.unwrap();
        other
            .cluster
            .transfer_leader(Some(&peer(&first)))
            .await
            .unwrap();
        until(&first, "it leads again", |s| {
            s.leader == Some(first.net.local_peer())
        })
        .await;
    }

    // The removed master votes until the leader next checks the voters.
    first.cluster.remove(&peer(&third), false).await.unwrap();
    assert_eq!(
        first.cluster.transfer_leader(None).await.unwrap(),
        second.net.local_peer()
    );
    stop_all([third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_hands_over_first() {
    let first = Node::founder_with(STEADY).await;
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;

    // The change of the voters has only begun: until its end they need the vote of the first.
    let mut changes = first.cluster.raft().unwrap().watch();
    changes.wait_for(|s| s.voters.len() == 3).await.unwrap();
    let status = first.cluster.raft().unwrap().status();
    assert!(status.is_leader);

    let began = time::now();
    first.cluster.hand_over().await;

    // A node that stops waits only a second for its successor.
    if began.elapsed() >= Duration::from_secs(1) {
        test_support::loudly("the hand-over ran out of time; trying again");
        poll("another master leads", async || {
            first.cluster.hand_over().await;
            let leader = first.cluster.raft().unwrap().status().leader;
            leader.filter(|leader| Some(*leader) != status.leader)
        })
        .await;
    }

    // Without an election timeout: the next leader is known already.
    let next = first.cluster.raft().unwrap().status();
    assert!(
        next.leader
            .is_some_and(|leader| Some(leader) != status.leader)
            && next.term == status.term + 1,
        "{next:?}"
    );

    first.stop().await;
    noop(&second).await;
    stop_all([third, second]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_leaves_after_another_master_has_taken_its_vote() {
    let first = Node::founder_with(STEADY).await;
    let error = first.cluster.leave(false).await.unwrap_err();
    assert!(
        error.kind() == Kind::Conflict && error.to_string().contains("only master"),
        "{error}"
    );

    let second = Node::joined(&first, Role::Master).await;
    until(&first, "a learner", |s| s.members.len() == 2).await;
    noop(&first).await;

    first.cluster.leave(false).await.unwrap();
    let status = until(&second, "it leads", |s| {
        s.leader == Some(second.net.local_peer()) && s.members.len() == 1
    })
    .await;
    assert_eq!(voters(&status), 1);
    noop(&second).await;
    second.cluster.leave(true).await.unwrap();
    stop_all([second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn members_are_drained_and_removed_by_a_master_and_told_so() {
    let [first, second, third] = three_masters().await;
    let worker = Node::joined(&second, Role::Worker).await;

    let error = worker
        .cluster
        .remove(&peer(&third), false)
        .await
        .unwrap_err();
    assert!(matches!(error, ClusterError::NeedsMaster { .. }), "{error}");
    let error = first.cluster.remove("nobody", false).await.unwrap_err();
    assert!(
        error.kind() == Kind::NotFound && error.to_string().contains("cluster peers"),
        "{error}"
    );

    assert_eq!(
        second
            .cluster
            .drain(&peer(&worker), true)
            .await
            .unwrap()
            .state
            .to_string(),
        "draining"
    );
    until(&first, "drained", |s| {
        member(s, &worker).is_some_and(|m| m.state == "draining")
    })
    .await;
    noop(&first).await;
    assert_eq!(
        worker.data.runs.load(Ordering::SeqCst),
        0,
        "a master runs the task"
    );

    second.cluster.drain(&peer(&worker), false).await.unwrap();
    until(&first, "it is back", |s| {
        member(s, &worker).is_some_and(|m| m.state == "alive")
    })
    .await;

    for (by, removed) in [(&first, &worker), (&second, &third)] {
        by.cluster.remove(&peer(removed), false).await.unwrap();
        poll("it knows that it is no member", async || {
            removed.cluster.membership().is_none().then_some(())
        })
        .await;
    }
    until(&first, "two masters", |s| {
        s.members.len() == 2 && voters(s) == 2
    })
    .await;

    // The same repos join again.
    let worker = worker.join(&first, Role::Worker).await;
    let third = third.join(&first, Role::Master).await;
    until(&first, "three voters again", |s| voters(s) == 3).await;
    noop(&third).await;
    stop_all([worker, third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_member_switches_its_role() {
    let first = Node::founder_with(STEADY).await;
    let second = Node::joined(&first, Role::Worker).await;
    let third = Node::joined(&first, Role::Worker).await;

    for node in [&second, &third] {
        let now = first
            .cluster
            .set_role(&peer(node), Role::Master)
            .await
            .unwrap();
        assert_eq!(now.role, Role::Master);
    }
    until(&third, "three voters", |s| voters(s) == 3).await;

    // The leader gives up its own role.
    let leader = [&first, &second, &third]
        .into_iter()
        .find(|node| node.cluster.raft().unwrap().status().is_leader);
    let leader = leader.unwrap();
    assert_eq!(
        leader
            .cluster
            .set_role(&peer(leader), Role::Worker)
            .await
            .unwrap()
            .role,
        Role::Worker
    );

    let others: Vec<_> = [&first, &second, &third]
        .into_iter()
        .filter(|node| peer(node) != peer(leader))
        .collect();
    let is_worker = |s: &ClusterStatus| {
        member(s, leader).is_some_and(|m| m.role == Role::Worker && m.state == "alive")
    };
    until(others[0], "a worker and two voters", |s| {
        is_worker(s) && voters(s) == 2
    })
    .await;
    noop(others[1]).await;

    others[0]
        .cluster
        .set_role(&peer(leader), Role::Leecher)
        .await
        .unwrap();
    poll("it is a leecher", async || {
        (leader.cluster.membership()?.role == Role::Leecher).then_some(())
    })
    .await;
    noop(leader).await;
    stop_all([third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_worker_finishes_its_task_and_gets_no_other() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    poll("it runs tasks", async || {
        noop(&master).await;
        (worker.data.runs.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;

    worker.data.gate.send_replace(false);
    let task = master
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;
    poll("it runs", async || {
        (worker.data.runs.load(Ordering::SeqCst) == 2).then_some(())
    })
    .await;

    master.cluster.drain(&peer(&worker), true).await.unwrap();
    noop(&master).await;
    worker.data.gate.send_replace(true);
    master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();

    let done = master.cluster.task(task).await.unwrap();
    assert_eq!(
        (done.state, done.attempts, done.worker),
        (TaskState::Completed, 1, Some(worker.net.local_peer()))
    );
    assert_eq!(worker.data.runs.load(Ordering::SeqCst), 2);
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_switch_of_roles_goes_on_after_a_restart() {
    let first = Node::founder().await;
    for removed in [false, true] {
        let worker = Node::joined(&first, Role::Worker).await;
        let name = peer(&worker);
        let dir = worker.stop().await;
        // Before the token is made: unlike a switch, this removal spends the earlier tokens.
        if removed {
            first.cluster.remove(&name, false).await.unwrap();
        }

        let mut file = member_file::load(dir.path()).unwrap().unwrap();
        let token = first
            .cluster
            .token_create(Role::Master, TIMEOUT)
            .await
            .unwrap();
        file.next = Some(member_file::NextRole {
            role: Role::Master,
            token,
            removed,
        });
        member_file::save(dir.path(), &file).unwrap();

        let worker = Node::start_in(dir).await;
        poll("it is a master", async || {
            (worker.cluster.membership()?.role == Role::Master).then_some(())
        })
        .await;
        worker.cluster.leave(false).await.unwrap();
        worker.stop().await;
    }
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_master_that_restarts_while_it_becomes_a_worker_can_be_a_master_again() {
    let [first, second, third] = three_masters().await;
    let name = peer(&third);
    let dir = third.stop().await;
    first.cluster.remove(&name, true).await.unwrap();

    let mut file = member_file::load(dir.path()).unwrap().unwrap();
    let token = first
        .cluster
        .token_create(Role::Worker, 4 * TIMEOUT)
        .await
        .unwrap();
    file.next = Some(member_file::NextRole {
        role: Role::Worker,
        token,
        removed: true,
    });
    member_file::save(dir.path(), &file).unwrap();

    let third = Node::start_in(dir).await;
    poll("it is a worker", async || {
        (third.cluster.membership()?.role == Role::Worker).then_some(())
    })
    .await;

    first.cluster.set_role(&name, Role::Master).await.unwrap();
    until(&third, "three voters", |s| voters(s) == 3).await;
    stop_all([third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_master_switches_roles_that_has_missed_its_own_removal() {
    let [first, second, third] = three_masters().await;
    let name = peer(&third);
    let dir = third.stop().await;
    first.cluster.remove(&name, true).await.unwrap();

    let mut file = member_file::load(dir.path()).unwrap().unwrap();
    let token = first
        .cluster
        .token_create(Role::Worker, 4 * TIMEOUT)
        .await
        .unwrap();
    file.next = Some(member_file::NextRole {
        role: Role::Worker,
        token,
        removed: false,
    });
    member_file::save(dir.path(), &file).unwrap();

    let third = Node::start_in(dir).await;
    poll("it is a worker", async || {
        (third.cluster.membership()?.role == Role::Worker).then_some(())
    })
    .await;
    stop_all([third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn members_hear_of_alerts_that_open_and_close_and_of_a_missing_leader() {
    use futures::StreamExt;

    let master = Node::founder().await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let mut events = Box::pin(leecher.cluster.alert_events().unwrap());
    assert_eq!(events.next().await, Some(AlertEvent::Checked(0)));

    let mut hear = async |opens: bool, name: &str| {
        let mut wanted = events.as_mut().filter(|event| {
            std::future::ready(match event {
                AlertEvent::Opened(alert) => opens && alert.name == name,
                AlertEvent::Closed(alert) => !opens && alert.name == name,
                AlertEvent::Checked(_) => false,
            })
        });
        tokio::time::timeout(TIMEOUT, wanted.next())
            .await
            .expect(name)
            .unwrap();
    };

    let second = Node::joined(&master, Role::Master).await;
    hear(true, "two-masters").await;
    second.cluster.leave(false).await.unwrap();
    hear(false, "two-masters").await;

    master.stop().await;
    hear(true, "no-leader").await;
    leecher.stop().await;
    assert!(events.count().await <= 1, "the stream ends with the node");
    second.stop().await;
}
