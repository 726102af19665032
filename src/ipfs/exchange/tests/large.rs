//! The size limit of blocks: larger ones are refused without a charge to the peer.

use ipfs_kit_base::MAX_BLOCK_BYTES;

use super::*;

/// A message with a block of any size.
fn message(cid: &Cid, data: &[u8]) -> Vec<Bytes> {
    Reply {
        blocks: vec![(*cid, Bytes::copy_from_slice(data))],
        presences: Vec::new(),
        pending_bytes: 0,
    }
    .encode(Version::V1_2)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_of_two_to_four_mebibytes_are_fetched() {
    let a = Node::new().await;
    let b = Node::new().await;
    let want = [blocks(3, 3 << 20), blocks(1, MAX_BLOCK_BYTES)].concat();
    a.hold(&want).await;
    meet(&b.net, &a.net).await;

    fetch_all(&b.exchange.session(want[0].cid()), &want).await;
    let score = b.routing.score(&a.net.local_peer());
    assert!(score.value > 0.5 && score.unasked_bytes == 0.0, "{score:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_block_over_the_limit_is_refused_and_its_provider_is_not_charged() {
    let node = Node::new().await;
    let mut peer = Raw::new(PROTOCOLS).await;
    meet(&node.net, &peer.net).await;
    let id = peer.net.local_peer();

    // The second block is in a message over the limit.
    for bytes in [MAX_BLOCK_BYTES + 1, 2 * MAX_BLOCK_BYTES] {
        let data = vec![bytes as u8; bytes];
        let cid = Cid::new_v1(Codec::Raw.code(), Hash::Sha2_256.digest(&data).unwrap());
        let session = node.exchange.session(&cid);
        session.add_provider(id);

        let serving = async {
            loop {
                let (from, entries) = peer.next_wants().await;
                if entries
                    .iter()
                    .any(|e| e.kind == WantKind::Block && !e.cancel && e.cid == cid)
                {
                    let (_, mut stream) = peer
                        .net
                        .streams()
                        .open(from, PROTOCOLS, Class::Bulk)
                        .await
                        .unwrap();
                    // The node resets the stream of a message over the limit.
                    let _ = frame::write_segments(&mut stream, &message(&cid, &data)).await;
                    let _ = stream.close().await;
                }
            }
        };
        let error = tokio::select! {
            got = session.get_within(&cid, Duration::from_secs(3)) => got.unwrap_err(),
            () = serving => unreachable!(),
        };

        assert!(
            matches!(error, ExchangeError::TooLarge { bytes: said, .. } if said >= bytes as u64),
            "{error}"
        );
        let text = error.to_string();
        assert!(
            text.contains(&cid.to_string()) && text.contains("limit of 4194304 bytes"),
            "{text}"
        );

        let score = node.routing.score(&id);
        assert!(
            score.unasked_bytes == 0.0 && score.failures_in_a_row == 0,
            "{score:?}"
        );
        assert!(
            score.banned_until_ms.is_none() && score.retry_at_ms.is_none(),
            "{score:?}"
        );
    }
}
