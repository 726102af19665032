//! The feature level rises by itself, and daemons of older builds are told to upgrade.

use super::*;

/// Joins as a build with this feature level.
async fn join_as(
    level: u32,
    node: &Node,
    master: &Node,
    role: Role,
) -> Result<rpc::RpcResponse, ClusterError> {
    let token = master.cluster.token_create(role, TIMEOUT).await.unwrap();
    let peer = node
        .net
        .peers()
        .connect(master.addrs()[0].clone())
        .await
        .unwrap();
    let (_, mut stream) = node
        .net
        .streams()
        .open(peer, &[rpc::PROTOCOL], Class::Control)
        .await
        .unwrap();

    let request = rpc::JoinRequest {
        role,
        storage_id: node.repo.storage_id(),
        peer_key: node.repo.keypair().public().encode_protobuf(),
        addrs: node.addrs(),
    };
    let call = rpc::Call {
        certificate: None,
        ask: rpc::RpcRequest::Join(request),
    };
    let call = rpc::CallWithLevel { level, call };
    frame::write(&mut stream, &call).await.unwrap();

    let rpc::RpcResponse::Challenge { nonce, .. } = rpc::read_answer(&mut stream, peer).await?
    else {
        panic!()
    };
    let proof = token.prove(&node.net.local_peer(), &node.repo.storage_id(), &nonce);
    frame::write(&mut stream, &proof).await.unwrap();
    rpc::read_answer(&mut stream, peer).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_rises_by_itself_and_older_daemons_are_told_to_upgrade() {
    let first = Node::start().await;
    let level = |node: &Node| node.cluster.raft().unwrap().state().level().unwrap();
    first.cluster.init().await.unwrap();
    assert_eq!(level(&first), state::FEATURE_LEVEL);

    let second = Node::joined(&first, Role::Master).await;
    poll("the second master has the level", async || {
        (level(&second) == state::FEATURE_LEVEL).then_some(())
    })
    .await;

    let old = Node::start().await;
    for master in [&first, &second] {
        let error = join_as(state::OLDEST_LEVEL, &old, master, Role::Master)
            .await
            .unwrap_err();
        let text = error.to_string();
        assert!(
            error.kind() == Kind::Invalid && text.contains("supports at most level 7; upgrade it"),
            "{text}"
        );
    }

    for role in [Role::Worker, Role::Leecher] {
        let refusal = join_as(state::OLDEST_LEVEL - 1, &old, &first, role).await;
        let text = refusal.unwrap_err().to_string();
        assert!(text.contains("older than 0.3.0"), "{text}");
    }

    // Workers of the previous release do not read the log.
    let admitted = join_as(state::OLDEST_LEVEL, &old, &first, Role::Worker).await;
    assert!(
        matches!(admitted, Ok(rpc::RpcResponse::Admitted(_))),
        "{admitted:?}"
    );
    stop_all([old, second, first]).await;
}
