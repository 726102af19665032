//! Typed tables hold more than the strings before them.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removals_and_the_history_outgrow_their_strings() {
    let master = Node::founder().await;
    let cluster = &master.cluster;
    cluster.set_setting("pins.repair_delay", "1").await.unwrap();
    poll("the level", async || {
        (cluster.feature_level().await.unwrap() >= state::OLDEST_LEVEL).then_some(())
    })
    .await;

    for seconds in 2..=50 {
        cluster
            .set_setting("pins.repair_delay", &seconds.to_string())
            .await
            .unwrap();
    }
    assert_eq!(cluster.roll_back_settings(1).await.unwrap(), 51);
    let changes = cluster.all_settings().await.unwrap().changes;
    assert_eq!((changes.len(), &changes[50].after), (51, &changes[0].after));

    for _ in 0..12 {
        futures::future::try_join_all(
            (0..100).map(|_| cluster.remove_leecher(PeerId::random(), true)),
        )
        .await
        .unwrap();
    }
    assert_eq!(
        cluster
            .link()
            .unwrap()
            .rows::<state::admission::RemovedLeechers>(TIMEOUT)
            .await
            .unwrap()
            .len(),
        1_200
    );
    master.stop().await;
}
