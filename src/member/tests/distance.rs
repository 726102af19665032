//! Members that are far apart.

use libp2p::multiaddr::Protocol;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
};

use super::*;

/// The properties of a link, in each direction.
#[derive(Default)]
struct Path {
    delay: Duration,
    /// The time to send one byte.
    per_byte: Duration,
}

/// Starts a proxy to `to` with the delay and bandwidth of `link`, and returns its address.
async fn proxy_to(to: &Node, link: watch::Receiver<Path>) -> Multiaddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!(
        "/ip4/127.0.0.1/tcp/{}",
        listener.local_addr().unwrap().port()
    );
    let port = to.addrs().iter().flatten().find_map(|part| {
        if let Protocol::Tcp(port) = part {
            Some(port)
        } else {
            None
        }
    });

    let tasks = to.tasks.clone();
    to.tasks.spawn("proxy", async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = TcpStream::connect(("127.0.0.1", port.unwrap()))
                .await
                .unwrap();
            let (near_in, near_out) = near.into_split();
            let (far_in, far_out) = far.into_split();
            tasks.spawn("there", forward(near_in, far_out, link.clone()));
            tasks.spawn("back", forward(far_in, near_out, link.clone()));
        }
    });
    address.parse().unwrap()
}

/// Forwards one direction of a connection over `link`.
async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, link: watch::Receiver<Path>) {
    to.as_ref().set_nodelay(true).unwrap();
    let (sent, mut in_flight) = mpsc::channel(1_024);
    let link = &link;

    let reading = async move {
        let mut piece = vec![0; 16 * 1024];
        while let Ok(count @ 1..) = from.read(&mut piece).await {
            let due = time::timer_now() + link.borrow().delay;
            sent.send((due, piece[..count].to_vec())).await.unwrap();
        }
    };
    let writing = async {
        while let Some((due, piece)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            let sending = link.borrow().per_byte * piece.len() as u32;
            tokio::time::sleep(sending).await;
            let _ = to.write_all(&piece).await;
        }
    };

    tokio::join!(reading, writing);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_on_another_continent_names_the_leader() {
    let near = Node::start().await;
    let far = Node::start().await;
    let link = watch::Sender::new(Path::default());
    near.cluster.init_with(Timing::WAN).await.unwrap();

    let token = near
        .cluster
        .token_create(Role::Master, TIMEOUT)
        .await
        .unwrap();
    far.cluster
        .join(
            vec![proxy_to(&near, link.subscribe()).await],
            &token,
            Role::Master,
        )
        .await
        .unwrap();

    for delay in [Duration::ZERO, Duration::from_millis(300)] {
        link.send_modify(|link| link.delay = delay);
        until(&far, "a leader", |status| {
            status.leader == Some(near.net.local_peer())
        })
        .await;
    }
    stop_all([far, near]).await;
}

/// One group after another would take minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_worker_on_another_continent_reads_the_pins_of_all_groups() {
    let master = Node::start().await;
    let worker = Node::start().await;
    let link = watch::Sender::new(Path::default());
    master.cluster.init().await.unwrap();

    let token = master
        .cluster
        .token_create(Role::Worker, TIMEOUT)
        .await
        .unwrap();
    worker
        .cluster
        .join(
            vec![proxy_to(&master, link.subscribe()).await],
            &token,
            Role::Worker,
        )
        .await
        .unwrap();

    link.send_modify(|link| link.delay = Duration::from_millis(150));
    let cid = |n: u32| {
        Cid::new_v1(
            0x55,
            ipfs_kit_base::cid::Hash::Sha2_256
                .digest(&n.to_be_bytes())
                .unwrap(),
        )
    };
    master
        .cluster
        .pin_add((0..1_000).map(cid).collect())
        .await
        .unwrap();

    let copied = || worker.data.copies.lock().len();
    let early = poll("some are copied", async || {
        Some(copied()).filter(|copies| *copies >= 100)
    })
    .await;
    assert!(early < 900, "copies are made while further groups are read");
    poll("all are copied", async || (copied() == 1_000).then_some(())).await;
    stop_all([worker, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn large_tasks_are_listed_over_a_slow_link() {
    let master = Node::with_kinds(&["noop"]).await;
    let leecher = Node::start().await;
    master.cluster.init().await.unwrap();

    let mut submitted = Vec::new();
    for _ in 0..100 {
        let params = BTreeMap::from([("text".to_owned(), "x".repeat(3_000))]);
        let task = master
            .cluster
            .submit("noop", None, params, Via::Direct, TIMEOUT)
            .await
            .unwrap()
            .id;
        master.cluster.wait_outcome(task, TIMEOUT).await.unwrap();
        submitted.push(task);
    }

    let link = watch::Sender::new(Path::default());
    let token = master
        .cluster
        .token_create(Role::Leecher, TIMEOUT)
        .await
        .unwrap();
    leecher
        .cluster
        .join(
            vec![proxy_to(&master, link.subscribe()).await],
            &token,
            Role::Leecher,
        )
        .await
        .unwrap();

    // 33 kB/s
    link.send_modify(|link| link.per_byte = Duration::from_micros(30));
    let mut listed = Vec::new();
    while listed.len() < submitted.len() {
        let page = leecher
            .cluster
            .tasks(TaskState::Completed, listed.last().copied())
            .await
            .unwrap();
        assert!(!page.is_empty());
        listed.extend(page.iter().map(|record| (record.accepted_index, record.id)));
    }

    assert_eq!(
        listed.into_iter().map(|(_, id)| id).collect::<Vec<_>>(),
        submitted
    );
    stop_all([leecher, master]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_heartbeat_counts_although_its_response_comes_after_the_interval() {
    let first = Node::start().await;
    let link = watch::Sender::new(Path::default());
    // No election timeout passes, also on a busy machine.
    first
        .cluster
        .init_with(Timing {
            election_min_ms: 30_000,
            election_max_ms: 60_000,
            ..Timing::LAN
        })
        .await
        .unwrap();

    let others = [Node::start().await, Node::start().await];
    for other in &others {
        let token = first
            .cluster
            .token_create(Role::Master, TIMEOUT)
            .await
            .unwrap();
        other
            .cluster
            .join(
                vec![proxy_to(&first, link.subscribe()).await],
                &token,
                Role::Master,
            )
            .await
            .unwrap();
    }
    until(&first, "three voters", |status| voters(status) == 3).await;

    // The second round trip is three times the initial time limit for a response.
    for (delay_ms, confirmations) in [(60, 10), (300, 3)] {
        link.send_modify(|link| link.delay = Duration::from_millis(delay_ms));

        // Only heartbeats confirm an idle leader.
        for _ in 0..confirmations {
            until(&first, "a confirmed leader", |status| {
                status.leader == Some(first.net.local_peer())
            })
            .await;
        }
    }
    stop_all(others.into_iter().chain([first])).await;
}

/// Bulk data on a slow link delays calls in this way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn a_master_whose_calls_take_seconds_is_alive() {
    let near = Node::start().await;
    let far = Node::start().await;
    let link = watch::Sender::new(Path::default());
    near.cluster.init().await.unwrap();

    let token = near
        .cluster
        .token_create(Role::Master, TIMEOUT)
        .await
        .unwrap();
    far.cluster
        .join(
            vec![proxy_to(&near, link.subscribe()).await],
            &token,
            Role::Master,
        )
        .await
        .unwrap();

    let is = |state: &'static str| {
        move |status: &ClusterStatus| status.members.get(1).is_some_and(|m| m.state == state)
    };
    until(&near, "a second master", is("alive")).await;

    link.send_modify(|link| link.delay = Duration::from_millis(1_600));
    until(
        &near,
        "the silence before the first late heartbeat",
        is("suspect"),
    )
    .await;
    until(&near, "a late heartbeat", is("alive")).await;
    stop_all([far, near]).await;
}
