//! Readers of a DAG at another node fetch its later blocks while they wait for an earlier one.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream};

use ipfs_kit_base::{
    Block, Cid, Keypair, Tasks,
    dag::{self, ImportParams, hamt::Shard},
};
use ipfs_kit_net::{MemoryDhtStore, Net, NetOptions};

use super::{PrefetchBudget, budget::BUDGET_BYTES};
use crate::{
    content::{
        AddOptions, Content, ContentError, ExportOptions, LsOptions, RefsOptions,
        tests::{Fixture, NO_ATTRIBUTES, fixture},
    },
    exchange::Exchange,
    routing::Routing,
};

/// A guard against hanging tests.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

async fn online(tasks: &Tasks) -> (Fixture, Net) {
    let options = NetOptions::new(Keypair::generate_ed25519());
    let mut fixture = fixture();
    let net = Net::start(options, Arc::new(MemoryDhtStore::default()), tasks)
        .await
        .unwrap();

    let repo = fixture.content.repo().clone();
    let routing = Routing::start(net.clone(), repo.soft().clone(), tasks);
    let exchange = Exchange::start(net.clone(), routing, repo.blocks().clone(), tasks);
    fixture.content = Content::new(repo, Some(exchange), None).with_timeout(2 * TEST_TIMEOUT);
    (fixture, net)
}

async fn connected_to(peer: &Net, tasks: &Tasks) -> Fixture {
    let (fixture, net) = online(tasks).await;
    net.peers()
        .connect(
            peer.peers().listen_addrs()[0]
                .clone()
                .with_p2p(peer.local_peer())
                .unwrap(),
        )
        .await
        .unwrap();
    fixture
}

/// A folder with the file `a` and the sharded folder `b`, in which 150 folders have a file each.
/// Returns all blocks in depth-first order.
async fn tree(content: &Content) -> Vec<Cid> {
    let params = ImportParams {
        max_directory_links: 8,
        hamt_fanout: 8,
        ..ImportParams::default()
    };
    let mut tree = content
        .add_tree(AddOptions {
            params,
            ..AddOptions::default()
        })
        .unwrap();
    for path in ["top/a".to_owned()]
        .into_iter()
        .chain((0..150).map(|n| format!("top/b/{n}/file")))
    {
        tree.file(
            path.as_bytes(),
            NO_ATTRIBUTES,
            stream::iter([Ok(Bytes::from(path.clone()))]),
        )
        .await
        .unwrap();
    }

    let root = tree.finish().await.unwrap().pop().unwrap().cid;
    let below = content
        .refs(vec![root], RefsOptions::default())
        .map(|reference| reference.unwrap().to);
    stream::iter([root]).chain(below).collect().await
}

/// A reader, with its output as text.
type Read = fn(Content, Cid) -> BoxFuture<'static, String>;

fn output<T: std::fmt::Debug + Send + 'static>(
    items: impl futures::Stream<Item = Result<T, ContentError>> + Send + 'static,
) -> BoxFuture<'static, String> {
    Box::pin(async move { format!("{:?}", items.try_collect::<Vec<_>>().await.unwrap()) })
}

/// Reads `root` from `provider`, which lacks the block `late` until the reader has all of `early`.
async fn read_around(provider: &(Fixture, Net), read: Read, root: Cid, late: Cid, early: &[Cid]) {
    let tasks = Tasks::new();
    let (
        Fixture {
            content: provider, ..
        },
        net,
    ) = provider;
    let expected = read(provider.offline(), root).await;
    let block = Block::verify(late, provider.block_get(&late).await.unwrap()).unwrap();
    provider.repo().blocks().remove(vec![late]).await.unwrap();

    let reader = connected_to(net, &tasks).await;
    let releasing = async {
        let mut pause = tokio::time::interval(Duration::from_millis(10));
        for cid in early {
            while !reader.content.repo().blocks().has(cid).await.unwrap() {
                pause.tick().await;
            }
        }
        let links = dag::links(&late, block.data()).ok();
        provider
            .repo()
            .blocks()
            .put(vec![dag::with_links(block, links).unwrap()])
            .await
            .unwrap();
    };

    let both = async { tokio::join!(read(reader.content.clone(), root), releasing).0 };
    assert_eq!(
        tokio::time::timeout(TEST_TIMEOUT, both)
            .await
            .expect("later blocks are fetched"),
        expected
    );
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_of_a_whole_dag_fetch_below_later_links() {
    let tasks = Tasks::new();
    let provider = online(&tasks).await;
    let blocks = tree(&provider.0.content).await;

    let readers: [Read; 4] = [
        |content, root| output(content.walk(root)),
        |content, root| output(content.export(root, ExportOptions::default())),
        |content, root| output(content.refs(vec![root], RefsOptions::default())),
        |content, root| {
            output(content.refs(
                vec![root],
                RefsOptions {
                    max_depth: Some(20),
                    ..RefsOptions::default()
                },
            ))
        },
    ];

    for read in readers {
        read_around(&provider, read, blocks[0], blocks[1], &blocks[2..]).await;
    }
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_fetches_below_later_shards() {
    let tasks = Tasks::new();
    let provider = online(&tasks).await;
    let content = &provider.0.content;
    let mut shards = Vec::new();
    for cid in tree(content).await {
        if Shard::decode(&cid, &content.block_get(&cid).await.unwrap()).is_ok() {
            shards.push(cid);
        }
    }

    let children = dag::links(&shards[0], &content.block_get(&shards[0]).await.unwrap()).unwrap();
    let second = shards
        .iter()
        .position(|shard| *shard == children[1])
        .unwrap();
    assert!(
        shards.len() - second > children.len(),
        "there is a third level"
    );

    let list: Read = |content, root| {
        output(content.ls_stream(
            root,
            LsOptions {
                look: false,
                lenient: false,
            },
        ))
    };
    read_around(&provider, list, shards[0], shards[1], &shards[second..]).await;
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_store_at_its_limit_does_not_get_every_block_twice() {
    let tasks = Tasks::new();
    let (provider, net) = online(&tasks).await;
    let blocks = tree(&provider.content).await;
    let reader = connected_to(&net, &tasks).await;
    reader.content.repo().blocks().set_limit(Some(1), 90);

    let export =
        async |content: &Content| output(content.export(blocks[0], ExportOptions::default())).await;
    assert_eq!(
        export(&reader.content).await,
        export(&provider.content).await
    );

    let received = reader
        .content
        .exchange
        .as_ref()
        .unwrap()
        .stat()
        .blocks_received as usize;
    assert!(
        received <= blocks.len() + 1,
        "{received} for {}",
        blocks.len()
    );
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_dag_waits_for_the_budget_of_its_missing_part() {
    let tasks = Tasks::new();
    let (provider, net) = online(&tasks).await;
    let blocks = tree(&provider.content).await;
    let reader = connected_to(&net, &tasks).await;
    let content = &reader.content;
    let budget = PrefetchBudget::default();
    let mut others = budget.0.acquire_many(BUDGET_BYTES).await.unwrap();
    // Enough for the file `a`, and too little for the folder `b`.
    drop(others.split(100));

    let waits = async {
        let mut pause = tokio::time::interval(Duration::from_millis(10));
        while budget.0.available_permits() > 0 {
            pause.tick().await;
        }
    };
    tokio::select! {
        ended = content.prefetch(blocks[0], &budget) => panic!("beyond the budget: {ended:?}"),
        waited = tokio::time::timeout(TEST_TIMEOUT, waits) => waited.unwrap(),
    }

    content.fetch(&blocks[2]).await.unwrap();
    tokio::time::timeout(TEST_TIMEOUT, content.prefetch(blocks[0], &budget))
        .await
        .unwrap()
        .unwrap();
    assert!(content.repo().blocks().has(&blocks[1]).await.unwrap());
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dag_beyond_the_budget_is_left_to_its_reader() {
    let tasks = Tasks::new();
    let (provider, net) = online(&tasks).await;
    let root = provider
        .content
        .add_bytes(vec![7; BUDGET_BYTES as usize + 1], AddOptions::default())
        .await
        .unwrap()
        .cid;
    let reader = connected_to(&net, &tasks).await;

    tokio::time::timeout(
        TEST_TIMEOUT,
        reader.content.prefetch(root, &PrefetchBudget::default()),
    )
    .await
    .unwrap()
    .unwrap();

    assert!(reader.content.repo().blocks().has(&root).await.unwrap());
    let leaves: Vec<_> = provider
        .content
        .refs(vec![root], RefsOptions::default())
        .try_collect()
        .await
        .unwrap();
    assert!(!leaves.is_empty());
    for leaf in leaves {
        assert!(!reader.content.repo().blocks().has(&leaf.to).await.unwrap());
    }
    tasks.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dag_that_understates_its_size_is_left_to_its_reader() {
    let tasks = Tasks::new();
    let (provider, net) = online(&tasks).await;
    let blocks = tree(&provider.content).await;
    let reader = connected_to(&net, &tasks).await;
    let entry = dag::read::DirEntry {
        name: b"small".into(),
        cid: blocks[0],
        tsize: 200,
    };
    let (root, _) = provider
        .content
        .put_directory(&[entry], &ImportParams::default())
        .await
        .unwrap();

    let ended = tokio::time::timeout(
        TEST_TIMEOUT,
        reader.content.prefetch(root, &PrefetchBudget::default()),
    )
    .await
    .unwrap();
    assert!(ended.unwrap_err().to_string().contains("fetched ahead"));
    assert!(
        !reader
            .content
            .repo()
            .blocks()
            .has(blocks.last().unwrap())
            .await
            .unwrap()
    );
    tasks.stop();
}
