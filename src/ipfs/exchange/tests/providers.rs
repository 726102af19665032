//! A fetch from many providers, most of which are dead, silent or lying.

use ipfs_kit_base::time;

use super::*;

/// Providers of each kind.
const EACH: usize = 5;

/// Confirms every want and delivers another block instead, or nothing.
async fn lie(mut peer: Raw, delivers: bool) {
    let other = blocks(1, 50_000);
    loop {
        let (from, entries) = peer.next_wants().await;
        let wanted: Vec<_> = entries.iter().filter(|e| !e.cancel).collect();
        let haves: Vec<_> = wanted
            .iter()
            .filter(|e| e.kind == WantKind::Have)
            .map(|e| (e.cid, true))
            .collect();
        let sent = if delivers && haves.len() < wanted.len() {
            &other[..]
        } else {
            &[]
        };

        if !haves.is_empty() || !sent.is_empty() {
            peer.send(from, PROTOCOLS, reply(sent, &haves, Version::V1_2))
                .await;
        }
    }
}

async fn fetch(providers: &[(PeerId, Vec<Multiaddr>)], want: &[Block]) -> Duration {
    let node = Node::new().await;
    for block in want {
        providers
            .iter()
            .for_each(|(peer, addrs)| node.routing.hint(block.cid(), *peer, addrs.clone()));
    }

    let started = time::now();
    fetch_all(&node.exchange.session(want[0].cid()), want).await;
    started.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn bad_providers_hardly_delay_a_fetch_from_good_ones() {
    let want = blocks(300, 100_000);
    let mut good = Vec::new();
    let mut nodes = Vec::new();
    let tasks = Tasks::new();
    let provider = |net: &Net| {
        (
            net.local_peer(),
            vec![net.peers().listen_addrs()[0].clone()],
        )
    };
    for _ in 0..EACH {
        let node = Node::new().await;
        node.hold(&want).await;
        good.push(provider(&node.net));
        nodes.push(node);
    }

    let mut all = Vec::new();
    for n in 0..EACH {
        all.push((
            PeerId::random(),
            vec![format!("/ip4/127.0.0.1/tcp/{}", n + 1).parse().unwrap()],
        ));
        let silent = Raw::new(PROTOCOLS).await;
        let liar = Raw::new(PROTOCOLS).await;
        all.extend([provider(&silent.net), provider(&liar.net)]);
        tasks.spawn("liar", lie(liar, n % 2 == 0));
        // It reads, and never answers.
        tasks.spawn("silent", async move {
            let mut silent = silent;
            while silent.messages.recv().await.is_some() {}
        });
    }
    all.extend(good.iter().cloned());

    let alone = fetch(&good, &want).await;
    let among = fetch(&all, &want).await;
    tasks.stop();

    println!("{alone:?} from good ones alone, {among:?} among bad ones");
    // The bound is generous, because the machine may be busy.
    assert!(
        among < alone * 4 + Duration::from_secs(5),
        "{alone:?} from good ones alone, {among:?} among bad ones"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_provider_that_several_searches_find_counts_once() {
    let empty = Node::new().await;
    let node = Node::new().await;
    meet(&node.net, &empty.net).await;
    let cid = *blocks(1, 100)[0].cid();
    node.routing.hint(&cid, empty.net.local_peer(), Vec::new());

    let session = node.exchange.session(&cid);
    let searched = soon("the third search", async {
        let mut look = tokio::time::interval(Duration::from_millis(20));
        while session.report().searches < 3 {
            look.tick().await;
        }
    });
    tokio::select! {
        got = session.get(&cid) => panic!("no peer has the block: {got:?}"),
        () = searched => assert_eq!(session.report().providers, 1),
    }
}

/// A connection outlives a killed process over QUIC, and over TCP a machine that lost its power.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_returns_before_its_former_connection_ends_gets_its_blocks() {
    let holder = Node::new().await;
    let key = Keypair::generate_ed25519();
    let want = blocks(2, 100);
    holder.hold(&want).await;

    let mut runs = Vec::new();
    for block in want.chunks(1) {
        let tasks = Tasks::new();
        let net = Net::start(
            NetOptions::new(key.clone()),
            Arc::new(MemoryDhtStore::default()),
            &tasks,
        )
        .await;
        let run = Node::on(net.unwrap(), tasks);
        meet(&run.net, &holder.net).await;
        fetch_all(&run.exchange.session(block[0].cid()), block).await;
        runs.push(run);
    }
}
