//! Raft voters: only masters that hold the log are promoted, and removed voters are replaced.

use ipfs_kit_cluster::state::Command;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn masters_without_the_log_are_not_promoted() {
    let first = Node::founder_with(STEADY).await;
    let token = first
        .cluster
        .token_create(Role::Master, TIMEOUT)
        .await
        .unwrap();

    // Two admitted masters that send heartbeats, but run no Raft.
    let mut silent = Vec::new();
    for _ in 0..2 {
        let node = Node::start().await;
        let request = rpc::JoinRequest {
            role: Role::Master,
            storage_id: node.repo.storage_id(),
            peer_key: node.repo.keypair().public().encode_protobuf(),
            addrs: node.addrs(),
        };
        let joined = join::join(
            &node.net,
            &Clock::default(),
            first.addrs(),
            &token,
            request,
            None,
        )
        .await
        .unwrap();
        silent.push((node, joined.admission.certificate));
    }

    let send_heartbeats = async || {
        for (node, certificate) in &silent {
            let ask = rpc::RpcRequest::Hello {
                addrs: node.addrs(),
                storage_id: node.repo.storage_id(),
            };
            let call = rpc::Call {
                certificate: Some(certificate.clone()),
                ask,
            };
            rpc::call(&node.net, first.net.local_peer(), &call, TIMEOUT)
                .await
                .unwrap();
        }
    };

    let raft = first.cluster.raft().unwrap();
    let listening = async || {
        send_heartbeats().await;
        (raft.status().learners.len() == 2).then_some(())
    };
    poll("both are learners", listening).await;

    // The leader prefers the masters that joined first, so it has passed these over when it
    // promotes two later ones.
    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;
    let promoted = async || {
        send_heartbeats().await;
        Some(raft.status().voters).filter(|voters| voters.len() > 1)
    };
    let voters = poll("two masters are promoted", promoted).await;
    assert_eq!(
        Vec::from_iter(voters.iter().map(|(_, info)| info.peer)),
        [&first, &second, &third].map(|master| master.net.local_peer())
    );

    for (node, _) in silent {
        node.stop().await;
    }
    stop_all([third, second, first]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_removed_voter_is_replaced_and_an_unfinished_change_completed() {
    let first = Node::founder_with(STEADY).await;
    let mut masters = vec![first];
    for _ in 0..3 {
        masters.push(Node::joined(&masters[0], Role::Master).await);
    }

    let leader = async || {
        let leads = |m: &&Node| m.cluster.raft().unwrap().status().is_leader;
        masters
            .iter()
            .find(leads)
            .map(|m| m.cluster.raft().unwrap())
    };
    let settled = async |voters: usize, learners: usize| {
        poll(
            &format!("{voters} voters and {learners} learners"),
            async || {
                let raft = leader().await?;
                let status = raft.status();
                let group = raft.group();
                let settled = group.committed && !group.joint;
                (settled && (status.voters.len(), status.learners.len()) == (voters, learners))
                    .then_some((raft, status))
            },
        )
        .await
    };

    let (_, status) = settled(3, 1).await;
    let spare = status.learners[0].0;
    let removed = status
        .voters
        .iter()
        .map(|(node, _)| *node)
        .find(|node| *node != status.node)
        .unwrap();

    let link = masters[0].cluster.link().unwrap();
    link.propose_one(Command::Remove { node: removed }, TIMEOUT)
        .await
        .unwrap();
    let (raft, status) = settled(3, 0).await;
    let voters: Vec<_> = status.voters.iter().map(|(node, _)| *node).collect();
    assert!(
        voters.contains(&spare) && !voters.contains(&removed),
        "{voters:?}"
    );

    // As if the leader had failed between the two entries of a membership change.
    let others = voters.iter().copied().filter(|node| *node != spare);
    raft.change_halfway(others).await;
    settled(3, 0).await;
    stop_all(masters).await;
}
