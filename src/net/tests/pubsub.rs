//! Tests of publishing, subscribing and message validation.

use super::*;

/// Publishes until the subscriber receives a message: the first ones may precede the subscription.
async fn publish_until(
    from: &Node,
    topic: &str,
    text: &str,
    reader: &mut mpsc::Receiver<Incoming>,
) -> Incoming {
    let mut beat = tokio::time::interval(Duration::from_millis(100));
    soon("gossip", async {
        loop {
            tokio::select! {
                Some(incoming) = reader.recv() => return incoming,
                _ = beat.tick() => match from.net.gossip().publish(topic, text.into()).await {
                    Ok(()) | Err(NetError::NoPeers { .. }) => {}
                    Err(error) => panic!("{error}"),
                },
            }
        }
    })
    .await
}

#[tokio::test]
async fn gossip_is_forwarded_only_after_validation() {
    let a = Node::new().await;
    let b = Node::new().await;
    let c = Node::new().await;
    let mut at_b = b.net.gossip().subscribe("news", 64).await.unwrap();
    let mut at_c = c.net.gossip().subscribe("news", 64).await.unwrap();

    let again = b.net.gossip().subscribe("news", 64).await;
    assert!(matches!(again, Err(NetError::Subscribed { .. })));
    let alone = a.net.gossip().publish("news", b"x".to_vec()).await;
    assert!(matches!(alone, Err(NetError::NoPeers { .. })), "{alone:?}");
    let large = a.net.gossip().publish("news", vec![0; 64 * 1024 + 1]).await;
    assert!(matches!(large, Err(NetError::TooLarge { .. })));

    // A reaches C only through B.
    a.meet(&b).await;
    b.meet(&c).await;
    let first = publish_until(&a, "news", "bad", &mut at_b).await;
    assert_eq!(
        (first.author, first.via, &first.data[..]),
        (a.id(), a.id(), b"bad".as_slice())
    );
    first.reject();
    while let Ok(more) = at_b.try_recv() {
        more.reject();
    }

    a.net
        .gossip()
        .publish("news", b"dropped".to_vec())
        .await
        .unwrap();
    loop {
        let next = soon("gossip", at_b.recv()).await.unwrap();
        if &next.data[..] == b"dropped" {
            break; // Dropped without a validation result.
        }
        next.ignore();
    }

    a.net
        .gossip()
        .publish("news", b"good".to_vec())
        .await
        .unwrap();
    let good = soon("gossip", at_b.recv()).await.unwrap();
    assert_eq!(&good.data[..], b"good");
    good.accept();

    // The first message that C receives is the accepted one.
    let heard = soon("gossip", at_c.recv()).await.unwrap();
    assert_eq!(
        (heard.author, heard.via, &heard.data[..]),
        (a.id(), b.id(), b"good".as_slice())
    );
    assert_eq!(b.net.gossip().subscribers("news").await, vec![c.id()]);
}

/// A connection outlives a killed process over QUIC, and over TCP a machine that lost its power.
#[tokio::test]
async fn a_peer_that_returns_before_its_former_connection_ends_learns_the_subscriptions() {
    let subscriber = Node::new().await;
    let key = Keypair::generate_ed25519();
    let mut news = subscriber.net.gossip().subscribe("news", 64).await.unwrap();
    let start = || {
        Node::with(
            NetOptions::new(key.clone()),
            Arc::new(MemoryDhtStore::default()),
        )
    };
    let former = start().await;
    let restarted = start().await;

    former.meet(&subscriber).await;
    publish_until(&former, "news", "before", &mut news).await;

    restarted.meet(&subscriber).await;
    drop(former);
    while publish_until(&restarted, "news", "after", &mut news)
        .await
        .data
        != "after"
    {}
}

#[tokio::test]
async fn gossip_for_a_full_queue_is_ignored_and_counted() {
    let a = Node::new().await;
    let b = Node::new().await;
    let mut at_b = b.net.gossip().subscribe("flood", 1).await.unwrap();
    a.meet(&b).await;
    publish_until(&a, "flood", "first", &mut at_b)
        .await
        .accept();

    let before = b.net.gossip().dropped();
    for i in 0..5u8 {
        a.net.gossip().publish("flood", vec![i]).await.unwrap();
    }

    // A second topic's message comes after the flood on the same stream.
    let mut marker = b.net.gossip().subscribe("marker", 4).await.unwrap();
    publish_until(&a, "marker", "done", &mut marker)
        .await
        .accept();
    assert!(b.net.gossip().dropped() >= before + 4);

    drop(at_b);
    b.net.gossip().subscribe("flood", 1).await.unwrap();
}
