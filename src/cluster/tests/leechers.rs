//! Leechers, which the log does not list, are removed and get other roles.

use super::*;

async fn submit(node: &Node, via: Via, limit: Duration) -> Result<(), ClusterError> {
    let submitted = node.cluster.submit("noop", None, BTreeMap::new(), via, limit).await?;
    node.cluster.wait_outcome(submitted.id, TIMEOUT).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_leecher_becomes_a_worker() {
    let (master, stranger) = (Node::start().await, Node::start().await);
    master.cluster.init().await.unwrap();
    let leecher = Node::joined(&master, Role::Leecher).await;
    let name = leecher.net.local_peer().to_string();
    // Each switch is complete when the call returns.
    for role in [Role::Master, Role::Worker] {
        assert_eq!(master.cluster.set_role(&name, role).await.unwrap().role, role);
    }
    poll("it runs tasks", async || {
        submit(&master, Via::Direct, TIMEOUT).await.unwrap();
        (leecher.data.runs.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;

    // No token is made for a peer that is no member.
    stranger.net.peers().connect(master.addrs()[0].clone()).await.unwrap();
    let tokens = master.cluster.tokens().await.unwrap();
    let error = master.cluster.set_role(&stranger.net.local_peer().to_string(), Role::Master).await.unwrap_err();
    assert_eq!((error.kind(), master.cluster.tokens().await.unwrap()), (Kind::NotFound, tokens));
    for node in [stranger, leecher, master] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leecher_is_told_so_and_can_join_again() {
    let first = Node::start().await;
    first.cluster.init().await.unwrap();
    let second = Node::joined(&first, Role::Master).await;
    let (leecher, other) = (Node::joined(&first, Role::Leecher).await, Node::joined(&first, Role::Leecher).await);
    submit(&leecher, Via::Direct, TIMEOUT).await.unwrap();
    let error = first.cluster.remove_leecher(second.net.local_peer(), true).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Conflict, "{error}");

    first.cluster.remove_leecher(leecher.net.local_peer(), false).await.unwrap();
    poll("it is told", async || {
        let _ = leecher.cluster.status().await;
        leecher.cluster.membership().is_none().then_some(())
    })
    .await;
    submit(&other, Via::Direct, TIMEOUT).await.unwrap();
    poll("its files are gone", async || member_file::load(leecher.repo.dir()).unwrap().is_none().then_some(())).await;

    let leecher = leecher.join(&first, Role::Leecher).await;
    for via in [Via::Direct, Via::Gossip] {
        submit(&leecher, via, TIMEOUT).await.unwrap();
    }
    for node in [other, leecher, second, first] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_published_tasks_of_a_removed_leecher_are_dropped() {
    let master = Node::start().await;
    master.cluster.init().await.unwrap();
    let (removed, other) = (Node::joined(&master, Role::Leecher).await, Node::joined(&master, Role::Leecher).await);
    let specs = [&removed, &other].map(|node| {
        let membership = node.cluster.membership().unwrap();
        let spec = model::TaskSpec {
            cluster: membership.cluster,
            author: node.net.local_peer(),
            nonce: [1; 16],
            kind: "noop".into(),
            input: None,
            params: BTreeMap::new(),
            not_after_ms: crate::base::time::unix_ms() + 600_000,
            priority: 0,
        };
        spec.sign(membership.certificate, node.repo.keypair()).unwrap()
    });
    let peer = removed.net.local_peer();
    removed.stop().await;
    let error = master.cluster.remove_leecher(peer, false).await.unwrap_err();
    assert!(error.to_string().contains("--force"), "{error}");
    master.cluster.remove_leecher(peer, true).await.unwrap();

    // The leader takes them in this order.
    let [dropped, taken] = specs.each_ref().map(|signed| signed.spec.id());
    let leader = master.cluster.ctx().unwrap().master.as_ref().unwrap().leader_task.clone();
    for signed in specs {
        assert!(
            leader.send(leader::LeaderMsg::Spec { task: signed.spec.id(), signed: Box::new(signed) }).await.is_ok()
        );
    }
    poll("the other one's task is accepted", async || master.cluster.task(taken).await.ok()).await;
    assert_eq!(master.cluster.task(dropped).await.unwrap_err().kind(), Kind::NotFound);
    for node in [other, master] {
        node.stop().await;
    }
}
