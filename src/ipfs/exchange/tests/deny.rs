//! Deny lists, on the serving and on the fetching side.

use ipfs_kit_base::deny::DenyList;

use super::*;
use crate::routing::http::HttpOptions;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_blocks_are_neither_served_nor_fetched() {
    let folder = tempfile::tempdir().unwrap();
    let tasks = Tasks::new();
    let lists = DenyList::watch(vec![folder.path().into()], &tasks)
        .await
        .unwrap();
    let strict = Node::with(
        net(&tasks).await,
        HttpOptions::default(),
        lists.clone(),
        tasks,
    );
    let other = Node::new().await;
    let all = blocks(3, 100);
    let [allowed, held, foreign] = cids(&all)[..] else {
        unreachable!()
    };
    strict.hold(&all[..2]).await;
    other.hold(&all[2..]).await;

    let file = folder.path().join("a.deny");
    std::fs::write(&file, format!("/ipfs/{held}\n/ipfs/{foreign}\n")).unwrap();
    http::eventually(|| !lists.is_empty()).await;
    meet(&other.net, &strict.net).await;

    let refused = strict.exchange.session(&foreign).get(&foreign).await;
    assert!(
        matches!(refused, Err(ExchangeError::Blocked { .. })),
        "{refused:?}"
    );

    for cid in [held, Cid::new_v0(*held.hash()).unwrap()] {
        let session = other.exchange.session(&cid);
        tokio::select! {
            served = session.get(&cid) => panic!("{served:?}"),
            () = http::eventually(|| session.report().refused == 1) => {}
        }
    }

    fetch_all(&other.exchange.session(&allowed), &all[..1]).await;
    assert!(
        strict.exchange.session(&held).get(&held).await.is_ok(),
        "the operator can still read it"
    );

    std::fs::remove_file(file).unwrap();
    http::eventually(|| lists.is_empty()).await;
    fetch_all(&other.exchange.session(&held), &all[1..2]).await;
}
