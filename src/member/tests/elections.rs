//! Members turn to a new leader although the former one keeps their streams open, as a vanished
//! machine does.

use tokio::sync::mpsc;

use ipfs_kit_base::cid::Hash;
use ipfs_kit_cluster::{
    link::{RpcRequest, RpcResponse, pipeline},
    state::{
        catalog::Owner,
        group::Pool,
        registry::{Append, Position},
    },
};
use ipfs_kit_net::{Inbound, Stream};

use super::*;

/// Starts three masters. The first leads until it hands over, even on a busy machine.
async fn masters() -> [Node; 3] {
    let first = Node::start().await;
    first
        .cluster
        .init_with(Timing {
            election_min_ms: 30_000,
            election_max_ms: 60_000,
            ..Timing::LAN
        })
        .await
        .unwrap();

    let second = Node::joined(&first, Role::Master).await;
    let third = Node::joined(&first, Role::Master).await;
    for master in [&first, &second, &third] {
        until(master, "three voters", |status| voters(status) == 3).await;
    }
    [first, second, third]
}

/// Joins a node that listens nowhere, and waits until all masters have its list of protocols.
async fn member(masters: &[Node; 3], role: Role) -> Node {
    let dir = Arc::new(tempfile::tempdir().unwrap());
    let node = Node::start_at(
        Vec::new(),
        Clock::default(),
        dir,
        CountingDataPlane::default(),
    )
    .await;
    let node = node.join(&masters[0], role).await;

    let is_identified = |info: &ipfs_kit_net::PeerInfo| {
        info.peer == node.net.local_peer()
            && info.protocols.iter().any(|name| name == rpc::PROTOCOL)
    };
    let all_know = async || {
        masters
            .iter()
            .all(|m| m.net.peers().connected().iter().any(is_identified))
            .then_some(())
    };
    poll("it is connected to all masters", all_know).await;
    node
}

async fn hand_over(from: &Node, to: &Node) {
    from.cluster
        .transfer_leader(Some(&to.net.local_peer().to_string()))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_slow_to_answer_is_not_reported_as_missing() {
    let masters = masters().await;
    let leecher = member(&masters, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    link.set_leader(Some(masters[0].net.local_peer()));

    let _unanswered = silence(&masters[0]);
    let answer = link
        .call_any_master(RpcRequest::Alerts, Duration::from_millis(100))
        .await;
    assert!(
        matches!(answer, Err(ClusterError::Timeout { .. })),
        "{answer:?}"
    );

    drop(link);
    stop_all([leecher].into_iter().chain(masters)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeatable_calls_to_the_former_leader_are_redirected() {
    let masters = masters().await;
    let leecher = member(&masters, Role::Leecher).await;
    let [first, second, third] = &masters;

    let _unanswered = silence(first);
    let former = first.net.local_peer();
    let hour = Duration::from_secs(3_600);
    let task = TaskId([1; 32]);
    let links = [&leecher, third].map(|node| node.cluster.link().unwrap());
    links[0].set_leader(Some(former));

    {
        let calls = links.iter().flat_map(|link| {
            [RpcRequest::Status, RpcRequest::Outcome { task, wait_ms: 0 }]
                .map(|ask| link.call(former, ask, hour))
        });
        let calls = futures::future::join_all(calls);
        let both = async { tokio::join!(calls, hand_over(first, second)).0 };
        let responses = tokio::select! {
            biased;
            // The former leader may still carry it out.
            change = links[1].call(former, RpcRequest::Propose(Vec::new()), hour) => {
                panic!("{change:?}")
            }
            responses = tokio::time::timeout(TIMEOUT, both) => responses.expect("the calls end"),
        };
        for response in responses {
            let Ok(RpcResponse::Elsewhere { leader, .. }) = response else {
                panic!("{response:?}")
            };
            assert_eq!(leader, Some(second.net.local_peer()));
        }
    }

    let link = &links[0];
    let order = [second, third, first].map(|master| master.net.local_peer());
    assert_eq!(link.candidates(None), order);
    *link.former_leader.lock() = Some(order[1]);
    assert_eq!(link.candidates(None), [order[0], order[2], order[1]]);

    // Only masters are believed, and only about masters.
    let forged = link
        .call_member(order[1], RpcRequest::Elected(former), TIMEOUT)
        .await;
    assert_eq!(forged.unwrap_err().kind(), Kind::Denied);
    link.note_election(PeerId::random(), former);
    link.note_election(former, PeerId::random());
    assert_eq!(link.leader(), Some(order[0]));

    drop(links);
    stop_all([leecher].into_iter().chain(masters)).await;
}

/// Intercepts the calls to a master, so that they stay unanswered.
fn silence(master: &Node) -> mpsc::Receiver<Inbound> {
    master.net.streams().accept(
        &[rpc::PROTOCOLS, &[pipeline::PROTOCOL]].concat(),
        Class::Control,
        64,
    )
}

/// Waits for the next stream from `member`, and drops those of other peers.
async fn call_from(member: &Node, calls: &mut mpsc::Receiver<Inbound>) -> Stream {
    loop {
        let inbound = calls.recv().await.unwrap();
        if inbound.peer == member.net.local_peer() {
            return inbound.stream;
        }
    }
}

/// The member's next request with this name. Others, such as a `hello` that falls due, fail.
async fn request_from(
    member: &Node,
    calls: &mut mpsc::Receiver<Inbound>,
    name: &str,
) -> (RpcRequest, Stream) {
    loop {
        let mut stream = call_from(member, calls).await;
        if let Ok(Some(rpc::CallWithLevel {
            call: rpc::Call { ask, .. },
            ..
        })) = frame::read(&mut stream, MAX_FRAME_BYTES).await
            && ask.name() == name
        {
            return (ask, stream);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_changes_the_master_that_is_called_next() {
    let masters = masters().await;
    let leecher = member(&masters, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    link.set_leader(Some(masters[0].net.local_peer()));
    let order = link.candidates(None);
    let [first, next, last] = [0, 1, 2].map(|n| {
        masters
            .iter()
            .find(|m| m.net.local_peer() == order[n])
            .unwrap()
    });

    let mut at_first = silence(first);
    let mut at_next = silence(next);
    let electing = async {
        let _unanswered = request_from(&leecher, &mut at_first, "level").await;
        hand_over(first, last).await;
        request_from(&leecher, &mut at_next, "level").await
    };
    tokio::select! {
        answer = link.call_any_master(RpcRequest::Level, TIMEOUT) => {
            assert!(matches!(answer, Ok(RpcResponse::Level(_))));
        }
        _ = electing => panic!("another master is called before the new leader"),
    }

    drop(link);
    stop_all([leecher].into_iter().chain(masters)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_redirect_is_followed_at_once_even_to_a_leader_whose_connection_broke() {
    let masters = masters().await;
    let leecher = member(&masters, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    let [first, second, third] = &masters;
    let mut at_leader = silence(first);
    let mut at_third = silence(third);

    // The orders are second, third, first, and then first, second, third.
    for (leader, former, breaks) in [(second, first, false), (first, third, true)] {
        link.set_leader(Some(leader.net.local_peer()));
        *link.former_leader.lock() = Some(former.net.local_peer());
        let serving = async {
            if breaks {
                drop(request_from(&leecher, &mut at_leader, "alerts").await);
            }
            let (_, mut stream) = request_from(&leecher, &mut at_leader, "alerts").await;
            frame::write(&mut stream, &RpcResponse::Done).await.unwrap();
            stream
        };
        let calling =
            async { tokio::join!(link.call_any_master(RpcRequest::Alerts, TIMEOUT), serving) };

        tokio::select! {
            (answer, _) = calling => {
                assert!(matches!(answer, Ok(RpcResponse::Done)), "{answer:?}");
            }
            _ = request_from(&leecher, &mut at_third, "alerts") => {
                panic!("a follower is called after a redirect; breaks: {breaks}")
            }
        }
    }

    drop(link);
    stop_all([leecher].into_iter().chain(masters)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_follower_reports_an_election_during_its_call_to_the_leader_as_such() {
    let masters = masters().await;
    let [first, second, third] = &masters;
    let link = third.cluster.link().unwrap();

    let _unanswered = silence(first);
    let (answer, ()) = tokio::join!(
        biased;
        link.call_leader(RpcRequest::Alerts, TIMEOUT),
        hand_over(first, second)
    );
    assert!(
        matches!(answer, Err(ClusterError::NoLeader { .. })),
        "{answer:?}"
    );

    drop(link);
    stop_all(masters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_pins_that_arrives_after_its_repetition_undoes_nothing() {
    let masters = masters().await;
    // The command for a change depends on the level, and both calls must make the same one.
    let is_current = |master: &Node| {
        master.cluster.raft().unwrap().state().level().unwrap()
            == ipfs_kit_cluster::state::FEATURE_LEVEL
    };
    poll("the highest feature level", async || {
        masters.iter().all(is_current).then_some(())
    })
    .await;

    let worker = member(&masters, Role::Worker).await;
    let link = worker.cluster.link().unwrap();
    let [first, second, third] = &masters;
    let mut at_third = silence(third);
    let cid = Cid::new_v1(0x55, Hash::Sha2_256.digest(b"pin").unwrap());
    let change = async |add: bool, pool| {
        if add {
            worker.cluster.pin_add_to(pool, vec![cid]).await.unwrap();
        } else {
            worker.cluster.pin_remove(vec![cid]).await.unwrap();
        }
    };

    let other_pool = Pool::new(None, 1, None).unwrap();
    for (add, pool) in [
        (false, Pool::default()),
        (false, other_pool),
        (true, Pool::default()),
    ] {
        // The third master takes the call and ends its stream, so the worker repeats it at another
        // one.
        let taking = async { request_from(&worker, &mut at_third, "change_pins").await.0 };
        let mut taking = std::pin::pin!(futures::future::maybe_done(taking));
        let late = loop {
            link.set_leader(Some(third.net.local_peer()));
            tokio::select! {
                () = change(add, pool) => {}
                never = async { taking.as_mut().await; std::future::pending().await } => never,
            }
            if let Some(late) = taking.as_mut().take_output() {
                break late;
            }
        };

        change(!add, pool).await;

        // On a busy machine the answer may be overdue, which makes the worker give the call up.
        let response = poll("the second master answers the late call", async || {
            let response = link
                .call(second.net.local_peer(), late.clone(), TIMEOUT)
                .await;
            let is_given_up = matches!(response, Ok(RpcResponse::Elsewhere { .. }));
            (!is_given_up).then_some(response)
        })
        .await;
        assert!(matches!(response, Ok(RpcResponse::Done)), "{response:?}");
        let pinned = first.cluster.pin_status(cid).await.unwrap().is_some();
        assert_eq!(pinned, !add, "a late change with add: {add}, in {pool:?}");
    }

    drop(link);
    stop_all([worker].into_iter().chain(masters)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_member_without_a_connection_to_the_new_leader_is_told_by_a_follower() {
    let masters = masters().await;
    let leecher = member(&masters, Role::Leecher).await;
    let [first, second, _] = &masters;

    second.net.peers().block(leecher.net.local_peer());
    let cut = async || (!second.net.peers().is_connected(&leecher.net.local_peer())).then_some(());
    poll("the connection is closed", cut).await;

    let mut elections = leecher.cluster.link().unwrap().elections();
    hand_over(first, second).await;
    let successor =
        tokio::time::timeout(TIMEOUT, elections.successor(first.net.local_peer())).await;
    assert_eq!(successor, Ok(second.net.local_peer()));
    stop_all([leecher].into_iter().chain(masters)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_member_that_has_missed_an_election_asks_for_the_leader_when_its_call_is_overdue() {
    let masters = masters().await;
    let leecher = member(&masters, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    let [first, _, third] = &masters;

    // The leecher takes the third master for the leader, and nothing is announced any more.
    let former = third.net.local_peer();
    let hour = Duration::from_secs(3_600);
    let _unanswered = silence(third);
    let response = tokio::time::timeout(TIMEOUT, link.call(former, RpcRequest::Status, hour)).await;
    let Ok(Ok(RpcResponse::Elsewhere { leader, .. })) = response else {
        panic!("{response:?}")
    };
    assert_eq!(leader, Some(first.net.local_peer()));

    drop(link);
    stop_all([leecher].into_iter().chain(masters)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn an_overdue_call_to_a_master_that_is_alive_goes_on() {
    let masters = masters().await;
    let leecher = member(&masters, Role::Leecher).await;
    let link = leecher.cluster.link().unwrap();
    let third = &masters[2];

    let mut calls = silence(third);
    let mut attempt = async || {
        let serving = async {
            let mut streams = vec![request_from(&leecher, &mut calls, "alerts").await.1];
            // The second inquiry begins after the first has ended.
            for _ in 0..2 {
                let (_, mut hello) = request_from(&leecher, &mut calls, "hello").await;
                let _ = frame::write(&mut hello, &RpcResponse::Done).await;
                streams.push(hello);
            }
            let _ = frame::write(&mut streams[0], &RpcResponse::Done).await;
            std::future::pending().await
        };
        tokio::select! {
            response = link.call(third.net.local_peer(), RpcRequest::Alerts, TIMEOUT) => response.ok(),
            never = serving => never,
        }
    };

    // On a busy machine the answer to an inquiry may come too late.
    poll("the call is answered", async || {
        let is_answered = matches!(attempt().await, Some(RpcResponse::Done));
        if !is_answered {
            test_support::loudly("the call was not answered; trying again");
        }
        is_answered.then_some(())
    })
    .await;

    drop(link);
    stop_all([leecher].into_iter().chain(masters)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_worker_leaves_its_session_with_the_former_leader() {
    let masters = masters().await;
    let [first, second, _] = &masters;
    let mut sessions = first.net.streams().accept(&[PROTOCOL], Class::Control, 8);
    let worker = member(&masters, Role::Worker).await;

    let mut stream = call_from(&worker, &mut sessions).await;
    frame::write(
        &mut stream,
        &ToWorker::Welcome {
            masters: Vec::new(),
        },
    )
    .await
    .unwrap();

    let session = async {
        while let Ok(Some(message)) = frame::read(&mut stream, MAX_FRAME_BYTES).await {
            if let ToLeader::Beat { seq, .. } = message {
                let _ = frame::write(&mut stream, &ToWorker::BeatAck { seq }).await;
            }
        }
    };
    let change = async {
        let welcomed = async || {
            (worker.cluster.link().unwrap().leader() == Some(first.net.local_peer())).then_some(())
        };
        poll("the session is open", welcomed).await;
        hand_over(first, second).await;
    };

    tokio::time::timeout(TIMEOUT, async { tokio::join!(session, change) })
        .await
        .expect("the session ends");
    stop_all([worker].into_iter().chain(masters)).await;
}

/// A follower that is cut off still names the former leader, which is down, or is cut off too and
/// acknowledges nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn masters_that_are_cut_off_do_not_keep_a_worker_from_the_leader() {
    let masters = masters().await;
    let mut sessions = [0, 1, 2].map(|n| {
        masters[n]
            .net
            .streams()
            .accept(&[PROTOCOL], Class::Control, 8)
    });

    // Workers try masters in the order of their ids.
    if masters[1].net.local_peer() > masters[2].net.local_peer() {
        sessions.swap(1, 2);
    }
    let [former, follower, leader] = &mut sessions;
    let redirect = ToWorker::Redirect {
        leader: Some(masters[0].net.local_peer()),
        masters: Vec::new(),
    };

    for is_down in [true, false] {
        let worker = member(&masters, Role::Worker).await;
        let mut open = Vec::new();
        let reaching = async {
            loop {
                let (mut stream, response) = tokio::select! {
                    stream = call_from(&worker, former) => {
                        (stream, &ToWorker::Welcome { masters: Vec::new() })
                    }
                    stream = call_from(&worker, follower) => (stream, &redirect),
                    _ = call_from(&worker, leader) => return,
                };
                if !is_down || matches!(response, ToWorker::Redirect { .. }) {
                    let _ = frame::write(&mut stream, response).await;
                    open.push(stream);
                }
            }
        };

        tokio::time::timeout(TIMEOUT, reaching)
            .await
            .expect("the worker turns to the third master");
        worker.stop().await;
    }
    stop_all(masters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_new_leader_accepts_the_specs_that_it_has_received_as_a_follower() {
    let masters = masters().await;
    let [first, second, _] = &masters;
    let link = second.cluster.link().unwrap();
    let signed = signed_noop(&link, 2 * TIMEOUT);
    let side = link.master.as_ref().unwrap();
    let task = signed.spec.id();

    // The spec is not published again.
    second
        .services()
        .tasks
        .leader_task
        .send(published(signed))
        .await
        .unwrap();

    hand_over(first, second).await;
    poll("the task is accepted", async || {
        side.raft.state().task(&task).unwrap()
    })
    .await;

    drop(link);
    stop_all(masters).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_adds_no_hold_or_version_for_a_job() {
    let masters = masters().await;
    let [first, second, _] = &masters;
    let owner = Owner::Job("late".into());
    let [early, late] =
        [b"1", b"2"].map(|data| Cid::new_v1(0x55, Hash::Sha2_256.digest(data).unwrap()));

    let former = first.cluster.lead_jobs().await.unwrap();
    former.hold(&owner, early).await.unwrap();

    let append = |id, after| Append {
        id,
        after,
        rows: vec![b"version".to_vec().into()],
        ..Append::default()
    };
    for (id, is_first) in [([1; 16], true), ([2; 16], false)] {
        let appended = former.append_to_registry(append(id, Position::default()));
        assert_eq!(appended.await.unwrap(), is_first);
    }

    hand_over(first, second).await;
    let current = second.cluster.lead_jobs().await.unwrap();
    let refusal = former.hold(&owner, late).await.unwrap_err();
    assert!(refusal.kind().is_transient(), "{refusal}");

    let after = Position {
        number: 1,
        append: [1; 16],
    };
    let next = append([3; 16], after);
    let refusal = former.append_to_registry(next.clone()).await.unwrap_err();
    assert!(refusal.kind().is_transient(), "{refusal}");
    assert!(current.append_to_registry(next).await.unwrap());

    let holds = current.holds(&owner).unwrap();
    assert_eq!(Vec::from_iter(holds.iter().map(|hold| hold.cid)), [early]);

    drop((former, current));
    stop_all(masters).await;
}
