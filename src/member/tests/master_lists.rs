//! An outdated list of masters must not cut a member off from its cluster.

use ipfs_kit_cluster::model::MasterInfo;

use super::*;

/// A new master replays the log, whose first entry names only the founder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_redirect_to_a_former_master_does_not_replace_the_running_ones() {
    let master = Node::founder().await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();

    let tasks = Tasks::new();
    let (replaying, _) = gossip::unauthenticated_peer(&tasks).await;
    let mut inbound = replaying
        .streams()
        .accept(rpc::PROTOCOLS, Class::Control, 16);
    let founder = MasterInfo {
        peer: PeerId::random(),
        addrs: Vec::new(),
    };
    let redirect = rpc::RpcResponse::Elsewhere {
        leader: None,
        masters: vec![founder.clone()],
    };
    tasks.spawn("redirects", async move {
        while let Some(mut call) = inbound.recv().await {
            let _ = frame::read::<_, ciborium::Value>(&mut call.stream, 4096).await;
            let _ = frame::write(&mut call.stream, &redirect).await;
            let _ = futures::AsyncWriteExt::close(&mut call.stream).await;
        }
    });

    let mut masters = link.masters();
    masters.push(MasterInfo {
        peer: replaying.local_peer(),
        addrs: replaying.peers().listen_addrs(),
    });
    poll("the leecher follows the redirect", async || {
        link.update_masters(masters.clone());
        link.set_leader(Some(replaying.local_peer()));
        link.call_leader(rpc::RpcRequest::Probe, TIMEOUT)
            .await
            .unwrap();
        link.masters().contains(&founder).then_some(())
    })
    .await;
    assert!(
        link.masters()
            .iter()
            .any(|known| known.peer == master.net.local_peer())
    );

    drop(link);
    assert!(tasks.shutdown(Duration::from_secs(20)).await);
    stop_all([leecher, master]).await;
}
