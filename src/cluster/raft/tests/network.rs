//! The network client survives late responses; idle streams do not use up the server's capacity.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{AsyncReadExt, StreamExt, future::BoxFuture};
use openraft::{
    EntryPayload,
    errors::RPCError,
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{AppendEntriesRequest, AppendResult, StreamAppendError},
    testing::blank_ent,
};
use tokio::{io, sync::mpsc, time::timeout};
use tokio_util::compat::TokioAsyncReadCompatExt;

use ipfs_kit_base::{frame, time};

use super::*;
use crate::{
    raft::{
        link::{BoxDuplex, InboundStream, Link, StreamKind},
        network::NetworkFactory,
        types::{EntryOf, LoggedEntry, MasterNode, TypeConfig, VoteOf},
        wire::{Hello, MAX_FRAME_BYTES, PIPELINE, RaftRequest, RaftResponse},
    },
    state::{Command, Request},
};

/// A link whose streams the test answers.
struct TestLink {
    opened: AtomicUsize,
    far: mpsc::Sender<BoxDuplex>,
}

impl Link for TestLink {
    fn open(&self, _: MasterInfo, _: StreamKind) -> BoxFuture<'static, Result<BoxDuplex, String>> {
        self.opened.fetch_add(1, Ordering::SeqCst);
        let to = self.far.clone();
        Box::pin(async move {
            let (near, far) = io::duplex(64 * 1024);
            to.send(Box::new(far.compat()))
                .await
                .map_err(|_| "refused")?;
            Ok(Box::new(near.compat()) as BoxDuplex)
        })
    }

    fn accept(&self, _: StreamKind) -> mpsc::Receiver<InboundStream> {
        mpsc::channel(1).1
    }
}

fn heartbeat() -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: VoteOf::new_committed(1, 1),
        prev_log_id: None,
        entries: vec![],
        leader_commit: None,
    }
}

async fn beat(
    client: &mut impl RaftNetworkV2<TypeConfig>,
    limit: Duration,
) -> Option<Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>> {
    let beating = async {
        let input = Box::pin(futures::stream::once(async { heartbeat() }));
        let mut answers = client.stream_append(input, RPCOption::new(limit)).await?;
        let answer = answers.next().await.expect("one answer")?;
        assert!(answers.next().await.is_none());
        Ok(answer)
    };
    timeout(limit, beating).await.ok()
}

#[tokio::test(start_paused = true)]
async fn a_late_response_to_a_heartbeat_keeps_the_stream() {
    let (far, mut streams) = mpsc::channel(4);
    let link = Arc::new(TestLink {
        opened: AtomicUsize::new(0),
        far,
    });
    let mut factory = NetworkFactory {
        node: node(1),
        link: link.clone(),
        appended: tokio::sync::watch::channel(0).1,
        purging: Arc::default(),
        authorise: Arc::new(masters(9, 1)),
        response_timeout: PATIENCE,
        round_trips: Default::default(),
    };
    let mut client = factory
        .new_client(node(2).0, &MasterNode::from(info(2)))
        .await;

    // Without a response, three heartbeats time out.
    let soon = Duration::from_millis(30);
    for _ in 0..3 {
        assert!(beat(&mut client, soon).await.is_none());
    }
    let (mut reader, mut writer) = streams.recv().await.unwrap().split();
    let _: Hello = frame::read(&mut reader, MAX_FRAME_BYTES)
        .await
        .unwrap()
        .unwrap();

    // Then all requests, old and new, get a response.
    let answering = async {
        let mut asked = 0;
        while let Ok(Some(RaftRequest::Append(_))) = frame::read(&mut reader, MAX_FRAME_BYTES).await
        {
            asked += 1;
            frame::write(&mut writer, &RaftResponse::Append(Ok(None)))
                .await
                .unwrap();
            if asked == 5 {
                break;
            }
        }
        asked
    };
    let beating = async {
        for _ in 0..2 {
            assert!(matches!(
                beat(&mut client, PATIENCE).await,
                Some(Ok(Ok(None)))
            ));
        }
    };

    let (asked, ()) = tokio::join!(answering, beating);
    assert_eq!((asked, link.opened.load(Ordering::SeqCst)), (5, 1));

    // With too many outstanding responses the stream is replaced.
    for _ in 0..PIPELINE {
        assert!(beat(&mut client, Duration::from_millis(1)).await.is_none());
    }
    assert!(beat(&mut client, soon).await.is_none());
    assert_eq!(link.opened.load(Ordering::SeqCst), 2);
}

/// Otherwise a master whose responses are late would get no heartbeats, and start an election.
#[tokio::test(start_paused = true)]
async fn a_heartbeat_without_a_response_ends_at_its_time_limit() {
    let (far, _streams) = mpsc::channel(4);
    let link = Arc::new(TestLink {
        opened: AtomicUsize::new(0),
        far,
    });
    let mut factory = NetworkFactory {
        node: node(1),
        link: link.clone(),
        appended: tokio::sync::watch::channel(0).1,
        purging: Arc::default(),
        authorise: Arc::new(masters(9, 1)),
        response_timeout: PATIENCE,
        round_trips: Default::default(),
    };
    let mut client = factory
        .new_heartbeat_client(node(2).0, &MasterNode::from(info(2)))
        .await;

    let began = time::timer_now();
    for _ in 0..3 {
        let limit = RPCOption::new(Duration::from_secs(1));
        assert!(client.append_entries(heartbeat(), limit).await.is_err());
    }
    assert_eq!((time::timer_now() - began).as_secs(), 3);
    assert_eq!(link.opened.load(Ordering::SeqCst), 1);
}

/// openraft repeats a failed append at once, and waits for its backoff only when the requests are
/// read.
#[tokio::test(start_paused = true)]
async fn a_master_that_refuses_connections_is_not_dialled_without_a_pause() {
    let mut factory = NetworkFactory {
        node: node(1),
        link: Arc::new(TestLink {
            opened: AtomicUsize::new(0),
            far: mpsc::channel(1).0,
        }),
        appended: tokio::sync::watch::channel(0).1,
        purging: Arc::default(),
        authorise: Arc::new(masters(9, 1)),
        response_timeout: PATIENCE,
        round_trips: Default::default(),
    };
    let mut client = factory
        .new_client(node(2).0, &MasterNode::from(info(2)))
        .await;

    let began = time::timer_now();
    for _ in 0..20 {
        assert!(matches!(
            beat(&mut client, PATIENCE).await,
            Some(Err(RPCError::Unreachable(_)))
        ));
    }
    assert_eq!((time::timer_now() - began).as_secs(), 1);
}

/// Appends 1 MiB to a master that reads 16 KiB after each `pause`. Returns whether it succeeded,
/// and its seconds.
async fn append_slowly(pause: Duration) -> (bool, u64) {
    let (far, mut streams) = mpsc::channel(1);
    let mut factory = NetworkFactory {
        node: node(1),
        link: Arc::new(TestLink {
            opened: AtomicUsize::new(0),
            far,
        }),
        appended: tokio::sync::watch::channel(0).1,
        purging: Arc::default(),
        authorise: Arc::new(masters(9, 1)),
        response_timeout: Duration::from_secs(1),
        round_trips: Default::default(),
    };
    let mut client = factory
        .new_client(node(2).0, &MasterNode::from(info(2)))
        .await;

    let entries = (1..=16).map(|index| {
        let payload = EntryPayload::Normal(LoggedEntry(vec![0; 64 << 10].into()));
        EntryOf {
            payload,
            ..blank_ent::<TypeConfig>(1, 1, index)
        }
    });
    let request = AppendEntriesRequest {
        entries: entries.collect(),
        ..heartbeat()
    };

    let following = async {
        let mut stream = streams.recv().await.unwrap();
        let mut received = 0;
        while received < 1 << 20 {
            tokio::time::sleep(pause).await;
            received += stream.read(&mut [0; 16 << 10]).await.unwrap();
        }
        frame::write(&mut stream, &RaftResponse::Append(Ok(None)))
            .await
            .unwrap();
        std::future::pending().await
    };

    let began = time::timer_now();
    let option = RPCOption::new(Duration::from_millis(100));
    let appended = tokio::select! {
        appended = client.append_entries(request, option) => appended,
        never = following => never,
    };
    (appended.is_ok(), (time::timer_now() - began).as_secs())
}

/// openraft repeats a failed append with the same entries, so a fixed limit would stall the master
/// for good.
#[tokio::test(start_paused = true)]
async fn a_large_append_gets_the_time_that_a_slow_link_needs() {
    assert_eq!(append_slowly(Duration::from_millis(250)).await, (true, 16));
    assert_eq!(append_slowly(Duration::from_secs(3_600)).await, (false, 33));
}

/// A leader that wakes from a pause would take a response from before it as proof that it still
/// leads, and read stale state.
#[tokio::test]
async fn a_response_does_not_confirm_a_later_append_with_the_same_log_id() {
    for deposed in [true, false] {
        let (far, mut streams) = mpsc::channel(1);
        let link = Arc::new(TestLink {
            opened: AtomicUsize::new(0),
            far,
        });
        let mut factory = NetworkFactory {
            node: node(1),
            link,
            appended: tokio::sync::watch::channel(0).1,
            purging: Arc::default(),
            authorise: Arc::new(masters(9, 1)),
            response_timeout: PATIENCE,
            round_trips: Default::default(),
        };
        let mut client = factory
            .new_client(node(2).0, &MasterNode::from(info(2)))
            .await;

        let requests = futures::stream::iter([heartbeat(), heartbeat()]);
        let responses = client
            .stream_append(requests, RPCOption::new(PATIENCE))
            .await
            .unwrap();

        let mut follower = streams.recv().await.unwrap();
        let second = if deposed {
            Err(StreamAppendError::HigherVote(VoteOf::new_committed(2, 2)))
        } else {
            Ok(None)
        };
        for response in [Ok(None), second] {
            frame::write(&mut follower, &RaftResponse::Append(response))
                .await
                .unwrap();
        }

        let confirmed: Vec<bool> = responses
            .map(|response| response.unwrap().is_ok())
            .collect()
            .await;
        assert_eq!(confirmed, [!deposed]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_streams_do_not_block_masters() {
    let dir = tempfile::tempdir().unwrap();
    let network = test_network::TestNetwork::default();
    let tasks = Tasks::new();
    let _raft = start(
        dir.path(),
        1,
        &network,
        SnapshotPolicy::default(),
        Timing::LAN,
        &tasks,
    )
    .await
    .unwrap();

    // Four times the limit of one unauthenticated peer, without a hello.
    let mut silent = Vec::new();
    for _ in 0..256 {
        silent.push(
            network
                .link(peer(9))
                .open(info(1), StreamKind::Snapshot)
                .await
                .unwrap(),
        );
    }

    let stream = network
        .link(peer(2))
        .open(info(1), StreamKind::Snapshot)
        .await
        .unwrap();
    let (mut reader, mut writer) = stream.split();
    let hello = Hello {
        from: node(2),
        to: node(1),
        certificate: masters(9, 2).certificate,
    };
    frame::write(&mut writer, &hello).await.unwrap();
    frame::write(&mut writer, &"no snapshot").await.unwrap();

    let answer = timeout(PATIENCE, frame::read(&mut reader, MAX_FRAME_BYTES))
        .await
        .unwrap();
    assert!(
        matches!(answer, Ok(Some(RaftResponse::Refused(_)))),
        "{answer:?}"
    );
    drop(silent);
    assert!(tasks.shutdown(PATIENCE).await);
}

/// They would keep the repo locked, so that a program could not start its node again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_task_outlasts_the_shutdown_of_a_leader_with_a_slow_follower() {
    let mut masters = masters::Masters::timed(3, SnapshotPolicy::default(), STEADY).await;
    let leader = masters.leader(&[1, 2, 3]).await;
    let slow = leader % 3 + 1;
    masters.stop(slow).await;
    masters.network.slow_down(peer(slow));
    masters.start(slow).await;

    for _ in 0..20 {
        let payload = vec![0; 60_000];
        let noop = Request::once(Command::Noop { payload });
        masters.raft(leader).propose(vec![noop]).await.unwrap();
    }

    let background = masters.raft(leader).inner.background.clone();
    assert!(background.count() > 0);
    masters.stop(leader).await;
    assert_eq!(background.count(), 0);

    masters.start(leader).await;
    masters.end().await;
}
