//! Leechers, which the log does not list, are removed and get other roles.

use ipfs_kit_cluster::link::{
    Handler,
    catalog_messages::{CatalogRequest, Site},
};

use super::*;

/// Submits a no-op task, and waits for its outcome.
async fn submit(node: &Node, via: Via, limit: Duration) -> Result<(), ClusterError> {
    let submitted = node
        .cluster
        .submit("noop", None, BTreeMap::new(), via, limit)
        .await?;
    node.cluster
        .wait_outcome(submitted.id, TIMEOUT)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_leecher_becomes_a_worker() {
    let master = Node::start().await;
    let non_member = Node::start().await;
    master.cluster.init().await.unwrap();
    let leecher = Node::joined(&master, Role::Leecher).await;
    let name = leecher.net.local_peer().to_string();

    // Each switch is complete when the call returns.
    for role in [Role::Master, Role::Worker] {
        assert_eq!(
            master.cluster.set_role(&name, role).await.unwrap().role,
            role
        );
    }
    poll("it runs tasks", async || {
        submit(&master, Via::Direct, TIMEOUT).await.unwrap();
        (leecher.data.runs.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;

    // No token is made for a peer that is no member.
    non_member
        .net
        .peers()
        .connect(master.addrs()[0].clone())
        .await
        .unwrap();
    let tokens = master.cluster.tokens().await.unwrap();
    let error = master
        .cluster
        .set_role(&non_member.net.local_peer().to_string(), Role::Master)
        .await
        .unwrap_err();
    assert_eq!(
        (error.kind(), master.cluster.tokens().await.unwrap()),
        (Kind::NotFound, tokens)
    );
    stop_all([non_member, leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_removed_leecher_is_told_so_and_can_join_again() {
    let first = Node::founder().await;
    let second = Node::joined(&first, Role::Master).await;
    let leecher = Node::joined(&first, Role::Leecher).await;
    let other = Node::joined(&first, Role::Leecher).await;
    submit(&leecher, Via::Direct, TIMEOUT).await.unwrap();

    let error = first
        .cluster
        .remove_leecher(second.net.local_peer(), true)
        .await
        .unwrap_err();
    assert_eq!(error.kind(), Kind::Conflict, "{error}");

    first
        .cluster
        .remove_leecher(leecher.net.local_peer(), false)
        .await
        .unwrap();
    let notified = poll("it is told", async || {
        let _ = leecher.cluster.status().await;
        leecher.cluster.membership().is_none().then_some(())
    });
    // No receipt will come for a task that it publishes meanwhile.
    let (published, ()) = tokio::join!(submit(&leecher, Via::Gossip, TIMEOUT), notified);
    assert_eq!(published.unwrap_err().kind(), Kind::Denied);
    submit(&other, Via::Direct, TIMEOUT).await.unwrap();

    poll("its files are gone", async || {
        member_file::load(leecher.repo.dir())
            .unwrap()
            .is_none()
            .then_some(())
    })
    .await;

    let leecher = leecher.join(&first, Role::Leecher).await;
    for via in [Via::Direct, Via::Gossip] {
        submit(&leecher, via, TIMEOUT).await.unwrap();
    }
    stop_all([other, leecher, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_published_tasks_of_a_removed_leecher_are_dropped() {
    let master = Node::founder().await;
    let removed = Node::joined(&master, Role::Leecher).await;
    let other = Node::joined(&master, Role::Leecher).await;
    let specs = [&removed, &other].map(|node| {
        let membership = node.cluster.membership().unwrap();
        let spec = model::TaskSpec {
            cluster: membership.cluster,
            author: node.net.local_peer(),
            nonce: [1; 16],
            kind: "noop".into(),
            input: None,
            params: BTreeMap::new(),
            not_after_ms: ipfs_kit_base::time::unix_ms() + 600_000,
            priority: 0,
        };
        spec.sign(membership.certificate, node.repo.keypair())
            .unwrap()
    });

    let peer = removed.net.local_peer();
    removed.stop().await;
    let error = master
        .cluster
        .remove_leecher(peer, false)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("--force"), "{error}");
    master.cluster.remove_leecher(peer, true).await.unwrap();

    // The leader takes them in this order.
    let [dropped, taken] = specs.each_ref().map(|signed| signed.spec.id());
    let leader = master.services().tasks.leader_task.clone();
    for signed in specs {
        leader.send(published(signed)).await.unwrap();
    }

    poll("the other one's task is accepted", async || {
        master.cluster.task(taken).await.ok()
    })
    .await;
    assert_eq!(
        master.cluster.task(dropped).await.unwrap_err().kind(),
        Kind::NotFound
    );
    stop_all([other, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn without_a_leader_only_a_certificate_from_before_the_removal_is_denied() {
    let master = Node::founder().await;
    let others = [
        Node::joined(&master, Role::Master).await,
        Node::joined(&master, Role::Master).await,
    ];
    until(&master, "three voters", |status| voters(status) == 3).await;

    let link = master.cluster.link().unwrap();
    let key = libp2p::identity::Keypair::generate_ed25519().public();
    let side = link.master.as_ref().unwrap();
    master
        .cluster
        .remove_leecher(key.to_peer_id(), true)
        .await
        .unwrap();
    let applied = async || {
        ipfs_kit_cluster::membership::leechers::removed_at(side.raft.state(), &key.to_peer_id())
            .unwrap()
    };
    let removed_ms = poll("the removal is applied", applied).await;

    stop_all(others).await;
    poll("no majority answers", async || {
        side.raft.read_barrier().await.err()
    })
    .await;

    // A later certificate may be that of a new join, which only the leader knows of.
    for (issued_ms, denied) in [
        (removed_ms - model::spec::CLOCK_SKEW_MS - 1, true),
        (removed_ms, false),
    ] {
        let subject = Subject {
            peer_key: key.clone(),
            node: None,
            role: Role::Leecher,
            epoch: 1,
        };
        let shown = side.key.certify(subject, issued_ms);

        let error = master
            .cluster
            .services()
            .unwrap()
            .answer(&shown, state::FEATURE_LEVEL, rpc::RpcRequest::Status)
            .await
            .unwrap_err();
        assert_eq!(error.is_member_removed(), denied, "{error}");
    }

    drop(link);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_does_not_believe_another_peer_that_it_was_removed() {
    let master = Node::founder().await;
    let tasks = Tasks::new();
    let (peer, _) = gossip::unauthenticated_peer(&tasks).await;
    let mut inbound = peer.streams().accept(&[rpc::PROTOCOL], Class::Control, 1);
    master
        .net
        .peers()
        .add_address(peer.local_peer(), peer.peers().listen_addrs());

    let member = ipfs_kit_cluster::error::MemberName::Peer(master.net.local_peer());
    let claim = ClusterError::Removed { member };
    assert!(claim.is_member_removed());
    let claiming = async {
        let mut stream = tokio::time::timeout(TIMEOUT, inbound.recv())
            .await
            .unwrap()
            .unwrap()
            .stream;
        frame::read::<_, rpc::CallWithLevel<rpc::Call>>(&mut stream, 4096)
            .await
            .unwrap();
        frame::write(&mut stream, &rpc::RpcResponse::Error(claim.to_wire()))
            .await
            .unwrap();
        stream
    };

    let (removal, _stream) = tokio::join!(
        master.cluster.remove_leecher(peer.local_peer(), false),
        claiming
    );
    assert_eq!(removal.unwrap_err().kind(), Kind::NotFound);
    assert!(!master.cluster.link().unwrap().removed.is_cancelled());

    assert!(tasks.shutdown(Duration::from_secs(20)).await);
    master.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_removed_master_does_not_pass_its_refusal_on_to_a_worker() {
    let leader = Node::founder().await;
    let departing = Node::joined(&leader, Role::Master).await;
    let worker = Node::joined(&leader, Role::Worker).await;
    let services = departing.cluster.services().unwrap();
    let link = worker.cluster.link().unwrap();
    services.link.catch_up(TIMEOUT).await.unwrap();

    // As during a switch of roles, the master still answers calls for a moment.
    services
        .leaving
        .store(true, std::sync::atomic::Ordering::Relaxed);
    let node = services.link.node.unwrap();
    ipfs_kit_cluster::membership::manage::remove(&leader.cluster.link().unwrap(), node)
        .await
        .unwrap();

    // A worker sends this at its start, and a master asks the leader for the answer.
    let site = CatalogRequest::Site(Site {
        zone: None,
        capacity: 1,
    });
    let forwarded = rpc::RpcRequest::Catalog(Box::new(site));
    let answer = services
        .answer(&link.certificate(), state::FEATURE_LEVEL, forwarded)
        .await;
    assert!(
        matches!(answer, Err(ClusterError::NoLeader { .. })),
        "{answer:?}"
    );

    // Released masters do pass it on.
    let refusal = services
        .link
        .call(leader.net.local_peer(), rpc::RpcRequest::Status, TIMEOUT)
        .await
        .unwrap_err();
    assert!(refusal.is_member_removed(), "{refusal}");
    link.note_removal(&refusal);
    assert!(!link.removed.is_cancelled());

    drop((services, link));
    for node in [worker, departing, leader] {
        node.stop().await;
    }
}

/// Callers fall back to what an earlier release can do, such as reading tables from strings that no
/// longer exist.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_is_starting_is_not_taken_for_an_earlier_release() {
    let caller = Node::start().await;
    let tasks = Tasks::new();
    let (peer, _) = gossip::unauthenticated_peer(&tasks).await;
    caller
        .net
        .peers()
        .add_address(peer.local_peer(), peer.peers().listen_addrs());
    let call = rpc::Call {
        certificate: None,
        ask: rpc::RpcRequest::Level,
    };

    // The start falls into each step of the call.
    for delay_ms in 0..30 {
        let starting = async {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            peer.streams().accept(rpc::PROTOCOLS, Class::Control, 8)
        };
        let (sent, _inbound) = tokio::join!(
            rpc::send_call(&caller.net, peer.local_peer(), &call),
            starting
        );
        assert!(
            !matches!(sent, Err(ClusterError::Outdated { .. })),
            "after {delay_ms} ms"
        );
    }

    assert!(tasks.shutdown(Duration::from_secs(20)).await);
    caller.stop().await;
}
