//! Peers that send malformed frames, or nothing at all.

use futures::{
    AsyncReadExt, AsyncWriteExt, StreamExt,
    stream::{self, FuturesUnordered},
};

use ipfs_kit_base::{HasKind, Kind, cbor, frame};
use ipfs_kit_cluster::raft::link::{RAFT_PROTOCOL, RESUMABLE_SNAPSHOT_PROTOCOL, SNAPSHOT_PROTOCOL};

use super::{gossip::unauthenticated_peer, *};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_frame_ends_only_its_stream() {
    let master = Node::start().await;
    // Long timers prevent another election on a busy machine.
    master.cluster.init_with(Timing::WAN).await.unwrap();
    let worker = Node::joined(&master, Role::Worker).await;
    let before = until(&worker, "a leader", |s| s.leader.is_some()).await;

    let tasks = Tasks::new();
    let (net, _) = unauthenticated_peer(&tasks).await;
    net.peers()
        .connect(master.addrs()[0].clone())
        .await
        .unwrap();

    let framed = |bytes: usize, body: &[u8]| [&(bytes as u32).to_be_bytes()[..], body].concat();
    let other = cbor::to_vec(&("another", 7u8, [true; 3]));
    let payloads = [
        b"".to_vec(),
        b"\0\0".to_vec(),
        framed(100, b"ten bytes."),
        framed(u32::MAX as usize, b"much is announced"),
        framed(4, b"\xff\xff\xff\xff"),
        framed(other.len(), &other),
        // Deeply nested lists.
        framed(20_000, &[0x81; 20_000]),
        vec![0xff; 200_000],
    ];

    let raft = [
        RAFT_PROTOCOL,
        SNAPSHOT_PROTOCOL,
        RESUMABLE_SNAPSHOT_PROTOCOL,
    ];
    for protocol in [rpc::CLIENT_PROTOCOL, rpc::PROTOCOL, PROTOCOL]
        .into_iter()
        .chain(raft)
    {
        for payload in &payloads {
            let names = [protocol];
            let opening = net
                .streams()
                .open(master.net.local_peer(), &names, Class::Control);
            let (_, mut stream) = opening.await.unwrap();
            // The stream may be reset before the whole payload is sent.
            let _ = stream.write_all(payload).await;
            let _ = stream.close().await;

            let mut answer = Vec::new();
            let ended = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut answer)).await;
            let shown = &payload[..payload.len().min(20)];
            assert!(
                ended.is_ok() && answer.len() < 4096,
                "{protocol}, {shown:?}: {} bytes",
                answer.len()
            );
        }
    }

    let submitted = worker
        .cluster
        .submit("noop", None, BTreeMap::new(), Via::Gossip, TIMEOUT)
        .await
        .unwrap();
    worker
        .cluster
        .wait_outcome(submitted.id, TIMEOUT)
        .await
        .unwrap();
    let after = worker.cluster.status().await.unwrap();
    assert_eq!(
        (after.leader, after.term, after.members.len()),
        (before.leader, before.term, before.members.len())
    );

    assert!(tasks.shutdown(Duration::from_secs(20)).await);
    stop_all([worker, master]).await;
}

/// A crash ends a stream anywhere. Callers repeat offline errors, and show invalid ones as the
/// user's mistake.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_whose_answer_breaks_off_fails_as_offline() {
    let tasks = Tasks::new();
    let (caller, _) = unauthenticated_peer(&tasks).await;
    let (master, _) = unauthenticated_peer(&tasks).await;
    let mut inbound = master.streams().accept(&[rpc::PROTOCOL], Class::Control, 1);
    caller
        .peers()
        .add_address(master.local_peer(), master.peers().listen_addrs());

    let call = rpc::Call {
        certificate: None,
        ask: rpc::RpcRequest::Status,
    };
    for sent in [&b""[..], b"\0\0", b"\0\0\0\x09half"] {
        let breaking_off = async {
            let mut stream = inbound.recv().await.unwrap().stream;
            frame::read::<_, rpc::CallWithLevel<rpc::Call>>(&mut stream, 1024)
                .await
                .unwrap();
            stream.write_all(sent).await.unwrap();
            stream.close().await.unwrap();
        };
        let (response, ()) = tokio::join!(
            rpc::call(&caller, master.local_peer(), &call, TIMEOUT),
            breaking_off
        );
        let error = response.unwrap_err();
        assert_eq!(error.kind(), Kind::Offline, "{sent:?}: {error}");
    }

    assert!(tasks.shutdown(Duration::from_secs(20)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn an_interrupted_join_is_repeated_with_the_same_member_or_with_a_master_from_the_dht() {
    let master = Node::start().await;
    let first = Node::start().await;
    let second = Node::start().await;
    master.cluster.init().await.unwrap();
    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();

    let tasks = Tasks::new();
    let (member, _) = unauthenticated_peer(&tasks).await;
    let mut inbound = member.streams().accept(&[rpc::PROTOCOL], Class::Control, 1);
    let mut answer = async |response: Option<rpc::RpcResponse>| {
        let mut stream = inbound.recv().await.unwrap().stream;
        frame::read::<_, rpc::CallWithLevel<rpc::Call>>(&mut stream, 4096)
            .await
            .unwrap();
        if let Some(response) = response {
            frame::write(&mut stream, &response).await.unwrap();
        }
        stream.close().await.unwrap();
    };

    let masters = vec![model::MasterInfo {
        peer: master.net.local_peer(),
        addrs: master.addrs(),
    }];
    let recovering = async {
        answer(None).await;
        answer(Some(rpc::RpcResponse::Elsewhere {
            leader: None,
            masters,
        }))
        .await;
        std::future::pending().await
    };
    tokio::select! {
        joined = first.cluster.join(member.peers().listen_addrs(), &token, Role::Worker) => {
            joined.unwrap();
        }
        () = recovering => {}
    }

    second
        .net
        .peers()
        .connect(first.addrs()[0].clone())
        .await
        .unwrap();
    let search = async || {
        discovery::find(&second.net, &token.cluster, TIMEOUT)
            .await
            .pop()
    };
    poll("the master is announced", search).await;

    let failing = async {
        loop {
            answer(None).await;
        }
    };
    tokio::select! {
        joined = second.cluster.join(member.peers().listen_addrs(), &token, Role::Worker) => {
            joined.unwrap();
        }
        () = failing => {}
    }
    assert_eq!(master.cluster.status().await.unwrap().members.len(), 3);

    assert!(tasks.shutdown(Duration::from_secs(20)).await);
    stop_all([second, first, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn silent_streams_and_long_polls_do_not_block_other_requests() {
    const MANY: usize = 256;
    let master = Node::start().await;
    master.cluster.init_with(Timing::WAN).await.unwrap();
    let leecher = Node::joined(&master, Role::Leecher).await;
    let task = leecher
        .cluster
        .submit("run-by-nobody", None, BTreeMap::new(), Via::Direct, TIMEOUT)
        .await
        .unwrap()
        .id;

    let tasks = Tasks::new();
    let (net, _) = unauthenticated_peer(&tasks).await;
    net.peers()
        .connect(master.addrs()[0].clone())
        .await
        .unwrap();
    let open = |_| {
        net.streams().open(
            master.net.local_peer(),
            &[rpc::CLIENT_PROTOCOL],
            Class::Control,
        )
    };
    let silent: Vec<_> = stream::iter(0..MANY)
        .map(open)
        .buffer_unordered(16)
        .collect()
        .await;
    leecher.cluster.status().await.unwrap();
    drop(silent);

    let link = leecher.cluster.link().unwrap();
    let wait = |_| {
        link.call_any_master(
            rpc::RpcRequest::Outcome {
                task,
                wait_ms: link::server::MAX_WAIT_MS,
            },
            TIMEOUT,
        )
    };
    let mut waits: FuturesUnordered<_> = (0..MANY).map(wait).collect();
    let calls = || master.cluster.inner.parts.metrics.calls("outcome");
    let status = async {
        poll("all wait", async || (calls() >= MANY as u64).then_some(())).await;
        leecher.cluster.status().await.unwrap()
    };
    tokio::select! {
        ended = waits.next() => panic!("a wait has ended: {ended:?}"),
        _ = status => {}
    }

    drop(waits);
    assert!(tasks.shutdown(Duration::from_secs(20)).await);
    stop_all([leecher, master]).await;
}
