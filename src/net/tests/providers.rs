//! Tests of announcing, finding and persisting provider records.

use super::*;

#[tokio::test]
async fn provider_records_name_the_peer_that_returned_them() {
    let a = Node::new().await;
    let b = Node::new().await;
    let c = Node::new().await;
    let key = b"\x12\x20 a multihash of thirty-two bytes";
    a.meet(&b).await;
    c.meet(&b).await;

    assert_eq!(
        a.net.dht().provide_counted(b"alone").await.unwrap().min(1),
        1
    );
    soon("provide", a.net.dht().provide(key)).await.unwrap();

    let mut found = c.net.dht().find_providers(key, 10).await;
    let record = soon("a provider", found.recv()).await.unwrap();
    assert_eq!(record.peer, a.id());
    assert!(record.from == b.id() || record.from == c.id() || record.from == a.id());
    assert_eq!(record.addrs, a.net.peers().listen_addrs());
    assert!(soon("the end", found.recv()).await.is_none());

    // B finds the record in its own store.
    let own = soon("own", b.net.dht().find_providers(key, 10).await.recv())
        .await
        .unwrap();
    assert_eq!((own.peer, own.from), (a.id(), b.id()));

    let mut empty = c.net.dht().find_providers(b"nobody has this", 10).await;
    assert!(soon("the end", empty.recv()).await.is_none());

    assert!(
        soon("find", c.net.dht().find_peer(a.id()))
            .await
            .unwrap()
            .contains(&a.net.peers().listen_addrs()[0])
    );
    soon("bootstrap", c.net.dht().bootstrap()).await.unwrap();
}

#[tokio::test]
async fn a_dht_client_provides_and_finds_but_does_not_serve() {
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.kad_server = false;
    let a = Node::with(options.clone(), Arc::new(MemoryDhtStore::default())).await;
    let b = Node::new().await;
    let c = Node::with(
        NetOptions {
            keypair: Keypair::generate_ed25519(),
            ..options
        },
        Arc::new(MemoryDhtStore::default()),
    )
    .await;

    let lonely = a.net.dht().provide(b"key").await;
    assert!(matches!(lonely, Err(NetError::NoPeers { .. })));
    assert!(matches!(
        a.net.dht().bootstrap().await,
        Err(NetError::NoPeers { .. })
    ));

    a.meet(&b).await;
    c.meet(&b).await;
    assert_eq!(
        soon("provide", a.net.dht().provide_counted(b"key"))
            .await
            .unwrap(),
        1
    );

    let record = soon(
        "a provider",
        c.net.dht().find_providers(b"key", 1).await.recv(),
    )
    .await
    .unwrap();
    assert_eq!((record.peer, record.from), (a.id(), b.id()));
    assert_eq!(b.net.dht().routing_table_size(), 0);
}

#[tokio::test]
async fn records_survive_a_restart() {
    let store = Arc::new(MemoryDhtStore::default());
    let a = Node::new().await;
    let b = Node::with(NetOptions::new(Keypair::generate_ed25519()), store.clone()).await;
    a.meet(&b).await;

    soon("provide", a.net.dht().provide(b"kept")).await.unwrap();
    soon("provide", b.net.dht().provide_counted(b"own"))
        .await
        .unwrap();
    assert!(b.tasks.shutdown(Duration::from_secs(30)).await);

    let again = Node::with(NetOptions::new(Keypair::generate_ed25519()), store).await;
    let record = soon(
        "a record",
        again.net.dht().find_providers(b"kept", 1).await.recv(),
    )
    .await
    .unwrap();
    assert_eq!((record.peer, record.from), (a.id(), again.id()));
    assert!(
        soon(
            "a record",
            again.net.dht().find_providers(b"own", 1).await.recv()
        )
        .await
        .is_some()
    );
}
