//! When provider searches begin and end.

use futures::AsyncReadExt;

use super::*;

#[tokio::test]
async fn a_provider_search_ends_with_the_last_want() {
    // A DHT server that never responds.
    let tasks = Tasks::new();
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.kad_server = false;
    let silent = soon(
        "start",
        Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks),
    )
    .await
    .unwrap();
    let mut questions = silent
        .streams()
        .accept(&["/ipfs/lan/kad/1.0.0"], Class::Bulk, 16);
    let node = Node::new().await;
    meet(&node.net, &silent).await;

    let want = blocks(1, 100);
    let session = node.exchange.session(want[0].cid());
    let fetching = session.get_many(cids(&want));
    let digest = want[0].cid().hash().digest();
    let mut others = Vec::new();
    let mut search = loop {
        let mut stream = soon("a question", questions.recv()).await.unwrap().stream;
        let mut bytes = [0; 1024];
        let len = soon("a question", stream.read(&mut bytes)).await.unwrap();
        if bytes[..len]
            .windows(digest.len())
            .any(|part| part == digest)
        {
            break stream;
        }
        others.push(stream);
    };

    drop((fetching, session));
    // The timeout of a DHT query is ten seconds.
    let end = tokio::time::timeout(Duration::from_secs(6), search.read(&mut [0])).await;
    assert!(!matches!(
        end.expect("the search ends with the last want"),
        Ok(1..)
    ));
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_hinted_peer_is_asked_while_it_delivers() {
    let holder = Node::new().await;
    let other = Node::new().await;
    let node = Node::new().await;
    let want = blocks(1, 10_000);
    holder.hold(&want).await;
    meet(&node.net, &holder.net).await;
    meet(&node.net, &other.net).await;
    soon("both are known", async {
        let knows = |peer: &Node| {
            node.exchange
                .inner
                .fetching()
                .client
                .knows(&peer.net.local_peer())
        };
        while !(knows(&holder) && knows(&other)) {
            tokio::task::yield_now().await;
        }
    })
    .await;

    node.routing
        .hint(want[0].cid(), holder.net.local_peer(), Vec::new());
    let session = node.exchange.session(want[0].cid());
    fetch_all(&session, &want).await;
    assert_eq!(session.report().asked, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dht_is_searched_when_the_hinted_peer_refuses_or_is_silent() {
    let holder = Node::new().await;
    let router = Node::new().await;
    let silent = Raw::new(PROTOCOLS).await;
    let want = blocks(1, 10_000);
    holder.hold(&want).await;
    meet(&holder.net, &router.net).await;
    soon(
        "the record",
        holder.net.dht().provide(&want[0].cid().hash().to_bytes()),
    )
    .await
    .unwrap();

    for hinted in [&router.net, &silent.net] {
        let node = Node::new().await;
        meet(&node.net, &router.net).await;
        meet(&node.net, &silent.net).await;
        node.routing
            .hint(want[0].cid(), hinted.local_peer(), Vec::new());
        fetch_all(&node.exchange.session(want[0].cid()), &want).await;
    }
}

/// A node that no lookup meets.
async fn dht_client() -> Node {
    let tasks = Tasks::new();
    let options = NetOptions {
        kad_server: false,
        ..NetOptions::new(Keypair::generate_ed25519())
    };
    Node::on(
        Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks)
            .await
            .unwrap(),
        tasks,
    )
}

/// A peer in the list of a DHT message that has this tag.
fn named(tag: u32, peer: PeerId, addrs: &[Multiaddr]) -> Vec<u8> {
    let mut encoded = Vec::new();
    let mut field = Vec::new();
    prost::encoding::bytes::encode(1, &peer.to_bytes(), &mut encoded);
    addrs
        .iter()
        .for_each(|address| prost::encoding::bytes::encode(2, &address.to_vec(), &mut encoded));
    prost::encoding::bytes::encode(tag, &encoded, &mut field);
    field
}

/// Fetches a block by a DHT server that names departed providers, and then the holder. `FIND_NODE`
/// has the holder's current address; its record has `recorded`, if given.
async fn fetch_behind(departed: usize, their_addrs: &[Multiaddr], recorded: Option<&[Multiaddr]>) {
    let holder = dht_client().await;
    let server = dht_client().await;
    let node = dht_client().await;
    let want = blocks(1, 100);
    holder.hold(&want).await;

    let id = holder.net.local_peer();
    let current = holder.net.peers().listen_addrs();
    let mut providers: Vec<_> = (0..departed)
        .flat_map(|_| named(9, PeerId::random(), their_addrs))
        .collect();
    providers.extend(named(9, id, recorded.unwrap_or(&current)));

    let mut requests = server
        .net
        .streams()
        .accept(&["/ipfs/lan/kad/1.0.0"], Class::Bulk, 64);
    let answer = async |mut stream: ipfs_kit_net::Stream| {
        let mut request = vec![0; unsigned_varint::aio::read_usize(&mut stream).await.ok()?];
        stream.read_exact(&mut request).await.ok()?;
        let answer = if request.ends_with(&id.to_bytes()) {
            &named(8, id, &current)
        } else {
            &providers
        };
        stream
            .write_all(unsigned_varint::encode::usize(
                answer.len(),
                &mut Default::default(),
            ))
            .await
            .ok()?;
        stream.write_all(answer).await.ok()?;
        stream.close().await.ok()
    };

    meet(&node.net, &server.net).await;
    let session = node.exchange.session(want[0].cid());
    tokio::select! {
        () = fetch_all(&session, &want) => {}
        () = async { loop { answer(requests.recv().await.unwrap().stream).await; } } => {}
    }
}

/// A port that refuses connections, or never answers once the socket listens.
fn abandoned() -> (tokio::net::TcpSocket, [Multiaddr; 1]) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = format!("/ip4/127.0.0.1/tcp/{}", socket.local_addr().unwrap().port());
    (socket, [address.parse().unwrap()])
}

#[tokio::test]
async fn a_provider_is_found_behind_departed_ones() {
    let (_socket, stale) = abandoned();
    fetch_behind(60, &[], None).await;
    fetch_behind(60, &[], Some(&[])).await;
    fetch_behind(60, &stale, None).await;
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn a_provider_that_has_left_the_address_of_its_record_is_looked_up() {
    let (socket, stale) = abandoned();
    fetch_behind(0, &[], Some(&stale)).await;
    let _silent = socket.listen(8).unwrap();
    fetch_behind(0, &[], Some(&stale)).await;
}
