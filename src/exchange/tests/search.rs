//! When provider searches begin and end.

use futures::AsyncReadExt;

use super::*;

#[tokio::test]
async fn a_provider_search_ends_with_the_last_want() {
    // A DHT server that never responds.
    let tasks = Tasks::new();
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.kad_server = false;
    let silent = soon("start", Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks)).await.unwrap();
    let mut questions = silent.streams().accept(&["/ipfs/lan/kad/1.0.0"], Class::Bulk, 16);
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
        if bytes[..len].windows(digest.len()).any(|part| part == digest) {
            break stream;
        }
        others.push(stream);
    };
    drop((fetching, session));
    // The timeout of a DHT query is ten seconds.
    let end = tokio::time::timeout(Duration::from_secs(6), search.read(&mut [0])).await;
    assert!(!matches!(end.expect("the search ends with the last want"), Ok(1..)));
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_hinted_peer_is_asked_while_it_delivers() {
    let (holder, other, node) = (Node::new().await, Node::new().await, Node::new().await);
    let want = blocks(1, 10_000);
    holder.hold(&want).await;
    meet(&node.net, &holder.net).await;
    meet(&node.net, &other.net).await;
    soon("both are known", async {
        let knows = |peer: &Node| node.exchange.inner.fetching().client.knows(&peer.net.local_peer());
        while !(knows(&holder) && knows(&other)) {
            tokio::task::yield_now().await;
        }
    })
    .await;
    node.routing.hint(want[0].cid(), holder.net.local_peer(), Vec::new());
    let session = node.exchange.session(want[0].cid());
    fetch_all(&session, &want).await;
    assert_eq!(session.report().asked, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dht_is_searched_when_the_hinted_peer_refuses_or_is_silent() {
    let (holder, router, silent) = (Node::new().await, Node::new().await, Raw::new(PROTOCOLS).await);
    let want = blocks(1, 10_000);
    holder.hold(&want).await;
    meet(&holder.net, &router.net).await;
    soon("the record", holder.net.dht().provide(&want[0].cid().hash().to_bytes())).await.unwrap();
    for hinted in [&router.net, &silent.net] {
        let node = Node::new().await;
        meet(&node.net, &router.net).await;
        meet(&node.net, &silent.net).await;
        node.routing.hint(want[0].cid(), hinted.local_peer(), Vec::new());
        fetch_all(&node.exchange.session(want[0].cid()), &want).await;
    }
}
