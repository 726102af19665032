//! The feature level rises by itself; after that, masters of older builds cannot join.

use super::*;

/// Joins with the protocol of the first release, which reports no feature level.
async fn join_as_first_release(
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
async fn the_level_rises_by_itself_and_older_masters_are_told_to_upgrade() {
    let first = Node::start().await;
    first.cluster.init().await.unwrap();
    let second = Node::joined(&first, Role::Master).await;
    for node in [&first, &second] {
        let raft = node.cluster.raft().unwrap();
        poll("the feature level rises", async || {
            (raft.state().level().unwrap() == state::FEATURE_LEVEL).then_some(())
        })
        .await;
    }

    let old = Node::start().await;
    for master in [&first, &second] {
        let error = join_as_first_release(&old, master, Role::Master)
            .await
            .unwrap_err();
        let text = error.to_string();
        assert!(
            error.kind() == Kind::Invalid && text.contains("supports at most level 0; upgrade it"),
            "{text}"
        );
    }

    // Workers do not read the log.
    let admitted = join_as_first_release(&old, &first, Role::Worker)
        .await
        .unwrap();
    assert!(
        matches!(admitted, rpc::RpcResponse::Admitted(_)),
        "{admitted:?}"
    );
    stop_all([old, second, first]).await;
}
