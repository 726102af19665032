//! Members that cannot be dialled, since they listen nowhere, are connected by a master.

use futures::{AsyncReadExt, AsyncWriteExt};

use ipfs_kit_base::PeerId;
use ipfs_kit_cluster::link::{RpcRequest, RpcResponse};
use ipfs_kit_net::Direction;

use super::*;

const ECHO: &str = "/test/echo";

/// Joins a member that accepts no connections.
async fn hidden(master: &Node, role: Role) -> Node {
    let dir = Arc::new(tempfile::tempdir().unwrap());
    let data = CountingDataPlane::default();
    Node::start_at(Vec::new(), Clock::default(), dir, data)
        .await
        .join(master, role)
        .await
}

/// Connects `from` to `to` as to a provider without addresses. Returns the connection's address and
/// direction.
async fn reach(from: &Node, to: &Node) -> (Multiaddr, Direction) {
    let peer = to.net.local_peer();
    poll("a connection", async || {
        from.net.peers().reach(peer, Vec::new()).await.ok()
    })
    .await;

    let info = from
        .net
        .peers()
        .connected()
        .into_iter()
        .find(|info| info.peer == peer)
        .unwrap();
    (info.address, info.direction)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_be_dialled_is_asked_to_dial() {
    let master = Node::founder().await;
    let worker = Node::joined(&master, Role::Worker).await;
    let leecher = hidden(&master, Role::Leecher).await;

    let (address, direction) = reach(&worker, &leecher).await;
    assert!(
        ipfs_kit_net::is_loopback(&address) && direction == Direction::Inbound,
        "{address}"
    );
    stop_all([leecher, worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_without_a_direct_way_are_relayed_beyond_the_limits_of_public_relays() {
    let master = Node::founder().await;
    let worker = hidden(&master, Role::Worker).await;
    let leecher = hidden(&master, Role::Leecher).await;
    let mut inbound = worker.net.streams().accept(&[ECHO], Class::Bulk, 1);
    let (address, _) = reach(&leecher, &worker).await;
    assert_eq!(
        address.to_string(),
        format!("/p2p/{}/p2p-circuit", master.net.local_peer())
    );

    let sent: Vec<u8> = (0..1_000_000u32).map(|n| (n % 251) as u8).collect();
    let sending = async {
        let (_, mut stream) = leecher
            .net
            .streams()
            .open(worker.net.local_peer(), &[ECHO], Class::Bulk)
            .await
            .unwrap();
        stream.write_all(&sent).await.unwrap();
        stream.close().await.unwrap();
        stream
    };
    let receiving = async {
        let mut inbound = inbound.recv().await.unwrap();
        let mut received = Vec::new();
        inbound.stream.read_to_end(&mut received).await.unwrap();
        (inbound.peer, received)
    };

    let (_, (from, received)) =
        tokio::time::timeout(TIMEOUT, async { tokio::join!(sending, receiving) })
            .await
            .unwrap();
    assert!(from == leecher.net.local_peer() && received == sent);

    let peer = worker.net.local_peer();
    worker.stop().await;
    poll("the end of the connection", async || {
        (!leecher.net.peers().is_connected(&peer)).then_some(())
    })
    .await;
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_members_and_removed_members_are_neither_introduced_nor_relayed() {
    let master = Node::founder().await;
    let non_member = Node::founder().await;
    let worker = hidden(&master, Role::Worker).await;
    let removed = hidden(&master, Role::Leecher).await;
    let member = worker.cluster.link().unwrap();
    let former = removed.cluster.link().unwrap();
    let other = non_member.cluster.link();
    let master_peer = master.net.local_peer();
    let wanted = worker.net.local_peer();

    non_member
        .net
        .peers()
        .connect(master.addrs()[0].clone())
        .await
        .unwrap();
    master
        .cluster
        .remove_leecher(removed.net.local_peer(), true)
        .await
        .unwrap();

    for peer in [
        non_member.net.local_peer(),
        removed.net.local_peer(),
        PeerId::random(),
    ] {
        let response = member
            .call(
                master_peer,
                RpcRequest::Introduce {
                    peer,
                    addrs: Vec::new(),
                },
                TIMEOUT,
            )
            .await;
        assert_eq!(response.unwrap_err().kind(), Kind::NotFound);
    }

    for caller in [&former, &other.unwrap()] {
        let request = RpcRequest::Introduce {
            peer: wanted,
            addrs: Vec::new(),
        };
        assert_eq!(
            caller
                .call_member(master_peer, request, TIMEOUT)
                .await
                .unwrap_err()
                .kind(),
            Kind::Denied
        );
        assert_eq!(
            membership::relay::connect(caller, master_peer, wanted, true)
                .await
                .unwrap_err()
                .kind(),
            Kind::Denied
        );
    }

    // Only a master can make a member dial.
    let request = RpcRequest::Meet {
        peer: PeerId::random(),
        addrs: Vec::new(),
    };
    let response: Result<RpcResponse, _> = member.call(master_peer, request, TIMEOUT).await;
    assert_eq!(response.unwrap_err().kind(), Kind::Denied);

    drop((member, former));
    stop_all([removed, worker, non_member, master]).await;
}
