//! Fairness: greedy peers do not exclude others, and slow links cause no duplicate requests.

use super::*;

fn want(cid: &Cid) -> WantlistEntry {
    WantlistEntry {
        cid: *cid,
        priority: 1,
        kind: WantKind::Block,
        cancel: false,
        send_dont_have: false,
    }
}

/// The length prefix of a message.
fn length(bytes: usize) -> Vec<u8> {
    let mut buffer = unsigned_varint::encode::usize_buffer();
    unsigned_varint::encode::usize(bytes, &mut buffer).to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eight_peers_with_stalled_messages_do_not_block_a_fetch() {
    let node = Node::new().await;
    let honest = Node::new().await;
    let want = blocks(8, 1_000_000);
    honest.hold(&want).await;

    let mut peers = Vec::new();
    let mut silent = Vec::new();
    for _ in 0..8 {
        let peer = Raw::new(PROTOCOLS).await;
        meet(&node.net, &peer.net).await;
        for bytes in [4 << 20, 4 << 20, 1 << 20, 256 << 10] {
            let opening = peer
                .net
                .streams()
                .open(node.net.local_peer(), PROTOCOLS, Class::Bulk);
            let (_, mut stream) = soon("open", opening).await.unwrap();
            stream.write_all(&length(bytes)).await.unwrap();
            stream.flush().await.unwrap();
            silent.push(stream);
        }
        peers.push(peer);
    }

    meet(&node.net, &honest.net).await;
    let session = node.exchange.session(want[0].cid());
    session.add_provider(honest.net.local_peer());
    let fetching = tokio::time::timeout(Duration::from_secs(20), fetch_all(&session, &want));
    fetching
        .await
        .expect("it ends long before the silent ones are given up");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_stored_under_another_cid_is_delivered() {
    let node = Node::new().await;
    let mut peer = Raw::new(PROTOCOLS).await;
    meet(&peer.net, &node.net).await;
    let stored = blocks(1, 5000).remove(0);
    let twin = Cid::new_v1(Codec::DagPb.code(), *stored.cid().hash());
    peer.send(
        node.net.local_peer(),
        PROTOCOLS,
        vec![encode_wants(&[want(&twin)], true, Version::V1_2)],
    )
    .await;

    let session = node.exchange.session(&twin);
    let storing = async {
        soon("the wants", async {
            while node.exchange.stat().wants == 0 || node.exchange.stat().partners == 0 {
                tokio::task::yield_now().await;
            }
        })
        .await;
        node.hold(std::slice::from_ref(&stored)).await;
    };
    let (got, ()) = tokio::join!(soon("the block here", session.get(&twin)), storing);

    assert_eq!(got.unwrap(), stored.data());
    assert_eq!(node.exchange.stat().wants, 0);
    loop {
        let (_, message) = soon("the block there", peer.messages.recv()).await.unwrap();
        if let Some(block) = message.blocks.first() {
            break assert_eq!(block.data, stored.data());
        }
    }
}

/// A link of 400 kB/s: the message arrives in pieces. Another, faster peer has the block too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_block_with_slow_progress_is_not_requested_from_others() {
    soon("a transfer without a stall", async {
        while !check_slow_transfer().await {
            test_support::loudly("the machine stalled during the transfer; trying again");
        }
    })
    .await;
}

/// Returns false if the sender paused for so long that the node was right to ask another peer.
async fn check_slow_transfer() -> bool {
    // The node waits at least a second for the next 64 KiB, which take up to three pieces.
    const STALL: Duration = Duration::from_millis(900);

    let node = Node::new().await;
    let other = Node::new().await;
    let mut slow = Raw::new(PROTOCOLS).await;
    let block = blocks(1, 1_200_000).remove(0);
    other.hold(std::slice::from_ref(&block)).await;
    meet(&node.net, &slow.net).await;
    let session = node.exchange.session(block.cid());
    session.add_provider(slow.net.local_peer());

    let begun = tokio::sync::Notify::new();
    let offering = async {
        begun.notified().await;
        meet(&node.net, &other.net).await;
        session.add_provider(other.net.local_peer());
    };

    let mut sent_at = Vec::new();
    let serving = async {
        let (from, _) = slow.next_wants().await;
        let message = reply(std::slice::from_ref(&block), &[], Version::V1_2).concat();
        let (_, mut stream) = soon(
            "open",
            slow.net.streams().open(from, PROTOCOLS, Class::Bulk),
        )
        .await
        .unwrap();
        for piece in message.chunks(40_000) {
            stream.write_all(piece).await.unwrap();
            stream.flush().await.unwrap();
            begun.notify_one();
            sent_at.push(ipfs_kit_base::time::now());

            // Simulates the slow link.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        stream.close().await.unwrap();
    };
    let (got, (), ()) = tokio::join!(
        soon("the block", session.get(block.cid())),
        serving,
        offering
    );

    assert_eq!(got.unwrap(), block.data());
    let stat = node.exchange.stat();
    let has_stalled = sent_at.windows(4).any(|at| at[3] - at[0] >= STALL);
    if has_stalled && stat.hedges > 0 {
        return false;
    }

    assert_eq!(
        (
            stat.hedges,
            stat.duplicate_blocks,
            other.exchange.stat().blocks_sent
        ),
        (0, 0, 0),
        "{stat:?}"
    );
    true
}
