//! Pipelined calls: more waits than streams, and what a master refuses.

use futures::future::join_all;

use ipfs_kit_cluster::link::{
    RpcRequest, RpcResponse,
    pipeline::{self, Opening},
};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn concurrent_calls_get_their_own_responses_and_need_a_certificate() {
    let master = Node::founder().await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    let peer = master.net.local_peer();

    // Without retries, and more than the streams that a leecher may open at once.
    let run = async |_| {
        let signed = signed_noop(&link, TIMEOUT);
        let task = signed.spec.id();
        let submit = RpcRequest::Batch(BatchRequest::Submit(vec![signed.spec]));
        assert_eq!(
            refusal_in(link.call(peer, submit, TIMEOUT).await.unwrap()),
            None
        );

        let wait_ms = 20_000;
        let outcome = link.call(peer, RpcRequest::Outcome { task, wait_ms }, TIMEOUT);
        let response = outcome.await.unwrap();
        assert!(matches!(response, RpcResponse::Receipt(receipt) if receipt.body.task() == task));
    };
    join_all((0..200).map(run)).await;
    assert_eq!(master.data.runs.load(Ordering::SeqCst), 200);

    let outcome = RpcRequest::Outcome {
        task: TaskId([1; 32]),
        wait_ms: 5_000,
    };
    for (certificate, request, kind) in [
        (link.certificate(), outcome.clone(), Kind::NotFound),
        (link.certificate(), RpcRequest::Status, Kind::Invalid),
        (
            master.cluster.link().unwrap().certificate(),
            outcome.clone(),
            Kind::Denied,
        ),
        // The genuine one is in the cache of verified certificates.
        (
            Certificate {
                role: Role::Master,
                ..link.certificate()
            },
            outcome,
            Kind::Denied,
        ),
    ] {
        let (_, mut stream) = leecher
            .net
            .streams()
            .open(peer, &[pipeline::PROTOCOL], Class::Control)
            .await
            .unwrap();
        frame::write(
            &mut stream,
            &Opening {
                level: state::FEATURE_LEVEL,
                certificate,
            },
        )
        .await
        .unwrap();
        frame::write(&mut stream, &(1u64, request)).await.unwrap();

        let response = frame::read(&mut stream, pipeline::MAX_FRAME_BYTES)
            .await
            .unwrap();
        let Some((1u64, RpcResponse::Error(error))) = response else {
            panic!("{response:?}")
        };
        assert_eq!(ClusterError::from(error).kind(), kind);
    }

    drop(link);
    stop_all([leecher, master]).await;
}

/// A QUIC connection stays open for seconds after its process was killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn calls_reach_a_restarted_master_while_its_former_connection_is_open() {
    let master = Node::founder().await;
    let leecher = Node::joined(&master, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    let peer = master.net.local_peer();
    let request = RpcRequest::Outcome {
        task: TaskId([1; 32]),
        wait_ms: 5_000,
    };
    assert_eq!(
        link.call(peer, request.clone(), TIMEOUT)
            .await
            .unwrap_err()
            .kind(),
        Kind::NotFound
    );

    let options = NetOptions::new(master.repo.keypair().clone());
    let restarted = Net::start(options, Arc::new(MemoryDhtStore::default()), &master.tasks)
        .await
        .unwrap();
    let mut calls = restarted
        .streams()
        .accept(&[pipeline::PROTOCOL], Class::Control, 1);

    let mut handshakes = leecher
        .net
        .streams()
        .accept(&["/greeting"], Class::Control, 1);
    restarted.peers().add_address(link.peer, leecher.addrs());
    let (_, mut handshake) = restarted
        .streams()
        .open(link.peer, &["/greeting"], Class::Control)
        .await
        .unwrap();
    frame::write(&mut handshake, &()).await.unwrap();
    handshakes.recv().await.unwrap();

    tokio::select! {
        response = link.call(peer, request, TIMEOUT) => {
            panic!("the former process was called: {response:?}")
        }
        call = calls.recv() => assert_eq!(call.unwrap().peer, link.peer),
    }

    drop(link);
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_call_runs_a_task_of_the_caller_and_of_no_other_author() {
    let master = Node::founder().await;
    let leecher = Node::joined(&master, Role::Leecher).await;

    for node in [&leecher, &master] {
        let run = async |kind, wait| {
            node.cluster
                .submit_and_wait(0, kind, None, BTreeMap::new(), TIMEOUT, wait)
                .await
        };
        let ended = run("noop", TIMEOUT).await.unwrap();
        assert_eq!(
            (ended.state, ended.spec.author),
            (TaskState::Completed, node.net.local_peer())
        );
        assert_eq!(
            node.cluster
                .services()
                .unwrap()
                .submitter
                .board
                .receipts(&ended.id)
                .accepted,
            None,
            "it needed no receipt"
        );

        assert_eq!(
            run("for-a-later-worker", Duration::from_millis(20))
                .await
                .unwrap()
                .state,
            TaskState::Pending
        );
        assert_eq!(
            run("nooop", TIMEOUT).await.unwrap_err().kind(),
            Kind::Invalid
        );
    }

    let link = leecher.cluster.link().unwrap();
    let peer = master.net.local_peer();
    let call = async |spec| {
        let run = BatchRequest::Run {
            specs: vec![spec],
            wait_ms: 20_000,
        };
        link.call(peer, RpcRequest::Batch(run), TIMEOUT)
            .await
            .unwrap()
    };
    let spec = signed_noop(&link, TIMEOUT).spec;

    let foreign = TaskSpec {
        author: peer,
        ..spec.clone()
    };
    assert_eq!(refusal_in(call(foreign).await), Some(Kind::Denied));
    let late = TaskSpec {
        not_after_ms: 1,
        ..spec.clone()
    };
    assert_eq!(refusal_in(call(late).await), Some(Kind::Timeout));

    for _ in 0..2 {
        let response = call(spec.clone()).await;
        assert!(matches!(
            response,
            RpcResponse::Batch(batch) if matches!(batch.tasks[..], [TaskAnswer::Progress(_)])
        ));
    }
    assert_eq!(
        master.data.runs.load(Ordering::SeqCst),
        3,
        "a repeated spec is one task"
    );

    drop(link);
    stop_all([leecher, master]).await;
}
