//! Five nodes that share records while their network is split, one of them is stopped, and
//! another's clock was wrong.

use ipfs_kit_store::Durability;

use super::{
    record::tests::cid,
    tests::{LIMIT, Node, record},
    *,
};

const HOUR_MS: u64 = 3_600_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run slow runs it"]
async fn five_nodes_hold_the_same_records_after_a_split() {
    let mut nodes = Vec::new();
    for _ in 0..5 {
        nodes.push(Node::start("faults").await);
    }
    let pairs: Vec<(usize, usize)> = (0..5)
        .flat_map(|a| (a + 1..5).map(move |b| (a, b)))
        .collect();
    for (a, b) in &pairs {
        nodes[*a].connect(&nodes[*b]).await;
    }

    let across = |(a, b): &&(usize, usize)| *a < 2 && *b >= 2;
    for (a, b) in pairs.iter().filter(across) {
        nodes[*a].net.peers().block(nodes[*b].net.local_peer());
        nodes[*b].net.peers().block(nodes[*a].net.local_peer());
    }

    // A record from a time when the clock was an hour ahead is replaced all the same.
    let key = nodes[0].metadata.inner.repo.keypair().clone();
    let ahead = time::unix_ms() + HOUR_MS;
    let early = Entry::sign(
        &key,
        cid("0 of 0"),
        Stamp {
            ms: ahead,
            count: 0,
        },
        Some(record("early", &[], 1)),
    )
    .unwrap();
    nodes[0]
        .metadata
        .with(move |store| store.insert(vec![early], &[], Durability::Immediate))
        .await
        .unwrap();

    for (n, node) in nodes.iter().enumerate() {
        for part in 0..10 {
            let named = |at: usize| {
                let name = format!("{at} of {n}");
                (cid(&name), Some(record(&name, &["split"], at as u64)))
            };
            node.metadata
                .put((part * 10..part * 10 + 10).map(named).collect())
                .await
                .unwrap();
        }
        node.metadata
            .put(vec![(cid(&format!("7 of {n}")), None)])
            .await
            .unwrap();
    }

    let stopped = nodes.pop().unwrap().restart("faults").await;
    nodes.push(stopped);
    assert_ne!(
        nodes[0].digest().await,
        nodes[4].digest().await,
        "the network is split"
    );

    let healed = time::now();
    for (a, b) in pairs.iter().filter(across) {
        nodes[*a].net.peers().unblock(nodes[*b].net.local_peer());
        nodes[*b].net.peers().unblock(nodes[*a].net.local_peer());
        nodes[*a].connect(&nodes[*b]).await;
    }

    // After one round the first node has the records of all; those compared early may still lack
    // the last ones.
    for node in nodes[1..].iter().chain(&nodes[1..]) {
        node.agrees(&nodes[0]).await;
    }
    info!(after = ?healed.elapsed(), "all nodes hold the same records");

    let totals = nodes[3].metadata.totals().await.unwrap();
    assert_eq!((totals.records, totals.removed), (5 * 99, 5));
    let found = nodes[4].metadata.get(cid("0 of 0")).await.unwrap();
    assert_eq!(
        found[0].record.as_ref().unwrap().name.as_deref(),
        Some("0 of 0")
    );

    for node in nodes {
        node.tasks.shutdown(LIMIT).await;
    }
}
