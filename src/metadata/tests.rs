//! Records in a repo, and two nodes that exchange theirs.

mod simulation;

use std::{sync::Arc, time::Duration};

use negentropy::NegentropyStorageBase;
use serde_bytes::ByteBuf;

use ipfs_kit_base::{Keypair, PeerId, Tasks, cbor, time};
use ipfs_kit_net::{MemoryDhtStore, Net, NetOptions};
use ipfs_kit_store::{Durability, StoreError, StoreOptions};

use super::{record::tests::cid, sync::Members, wire::Message, *};

pub(super) const LIMIT: Duration = Duration::from_secs(300);

/// Trusts any peer's credential: "writer" may read and publish, "reader" may only read.
struct Open;

impl Members for Open {
    fn credential(&self) -> Option<Vec<u8>> {
        Some(b"writer".to_vec())
    }

    fn allows(&self, _: &PeerId, credential: &[u8], _: u64, publish: bool) -> bool {
        credential == b"writer" || credential == b"reader" && !publish
    }
}

pub(super) fn record(name: &str, tags: &[&str], size: u64) -> Record {
    let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
    Record {
        name: Some(name.into()),
        tags,
        size: Some(size),
        ..Record::default()
    }
}

fn new(folder: &tempfile::TempDir) -> Metadata {
    Metadata::new(Repo::open(folder.path(), StoreOptions::default()).unwrap())
}

async fn found(metadata: &Metadata, text: &str) -> Vec<String> {
    let found = metadata
        .find(Query::parse(text, time::unix_ms()).unwrap())
        .await
        .unwrap();
    found
        .entries
        .into_iter()
        .filter_map(|entry| entry.record?.name)
        .collect()
}

#[tokio::test]
async fn records_are_found_replaced_removed_and_still_there_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let metadata = new(&folder);
    let video = Record {
        media_type: Some("video/mp4".into()),
        ..record("Trip.mp4", &["holiday"], 5_000)
    };
    let report = Record {
        title: Some("Annual report".into()),
        properties: [
            ("pages".to_owned(), Property::Number(12)),
            ("due".to_owned(), Property::Text("2026-03-01".into())),
        ]
        .into(),
        creator: Some("Ada Lovelace".into()),
        ..record("a.pdf", &["report", "Work"], 70)
    };
    let records = vec![
        (cid("a"), Some(report)),
        (cid("b"), Some(video)),
        (cid("c"), Some(record("c", &[], 1))),
    ];
    metadata.put(records).await.unwrap();

    for (text, names) in [
        ("", &["c", "Trip.mp4", "a.pdf"][..]),
        ("tag=WORK", &["a.pdf"]),
        ("annual", &["a.pdf"]),
        ("title~\"report annual\"", &["a.pdf"]),
        ("ann*", &["a.pdf"]),
        ("type=video/*", &["Trip.mp4"]),
        ("size>=70", &["Trip.mp4", "a.pdf"]),
        ("pages>10 pages<13", &["a.pdf"]),
        ("pages=12", &["a.pdf"]),
        ("creator=ada* lovelace", &["a.pdf"]),
        ("due>2026-02-28 due<=2026-03-01", &["a.pdf"]),
        ("due>2026-03-01", &[]),
        ("not tag=report time>1h", &["c", "Trip.mp4"]),
        ("name=c or holiday", &["c", "Trip.mp4"]),
        ("time<1h", &[]),
        ("tag=rep", &[]),
    ] {
        assert_eq!(found(&metadata, text).await, names, "{text}");
    }

    metadata
        .put(vec![
            (cid("a"), Some(record("new.pdf", &["report"], 70))),
            (cid("b"), None),
        ])
        .await
        .unwrap();
    let changed = metadata.totals().await.unwrap();
    assert_eq!((changed.records, changed.removed), (2, 1));

    drop(metadata);
    let metadata = new(&folder);
    assert_eq!(metadata.totals().await.unwrap(), changed);
    assert_eq!(found(&metadata, "").await, ["new.pdf", "c"]);
    assert_eq!(
        found(&metadata, "annual or tag=work or tag=holiday").await,
        [""; 0]
    );
    assert!(metadata.get(cid("b")).await.unwrap().is_empty());
    let (all, next) = metadata.page(None).await.unwrap();
    assert_eq!((all.len(), next), (2, None));

    let long = Record {
        description: Some("x".repeat(20_000)),
        ..Record::default()
    };
    let refused = metadata
        .put(vec![
            (cid("d"), Some(record("d", &[], 1))),
            (cid("e"), Some(long)),
        ])
        .await;
    assert!(refused.unwrap_err().to_string().contains("at most 16384"));
    assert_eq!(metadata.totals().await.unwrap(), changed, "all or none");
}

/// The index is only a shortcut: a query finds what a look at every record finds.
#[tokio::test]
#[ignore = "slow; .ci/run slow runs it"]
async fn every_index_finds_what_a_look_at_all_records_finds() {
    let folder = tempfile::tempdir().unwrap();
    let metadata = new(&folder);
    let words = [
        "Zürich",
        "report",
        "re",
        "a b",
        "x".repeat(100).leak(),
        "A-B",
        "ἀρχή",
        "re*",
    ];
    let random = |n: u64| n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 40;

    let records = (0..1_200u64).map(|n| {
        let word = |salt| words[random(n * 7 + salt) as usize % words.len()];
        let record = Record {
            title: Some(format!("{} {}", word(1), word(2))),
            media_type: Some(format!("text/{}", random(n) % 3)),
            properties: [
                ("p".to_owned(), Property::Text(word(3).into())),
                ("n".to_owned(), Property::Number(n as i64 % 9 - 4)),
            ]
            .into(),
            ..record(word(4), &[word(5)], random(n + 9) % 50)
        };
        // Most replace or remove earlier ones, and they arrive in any order.
        let stamp = Stamp {
            ms: time::unix_ms() - random(n * n) % 7_200_000,
            count: n as u32,
        };
        (
            (
                cid(&(random(n * 31) % 400).to_string()),
                (n % 10 > 0).then_some(record),
            ),
            stamp,
        )
    });

    let entries = signature::sign(&Keypair::generate_ed25519(), records).unwrap();
    let insert = |store: &Store, part: &[Entry]| {
        store
            .insert(part.to_vec(), &[], Durability::Immediate)
            .map(drop)
    };
    metadata
        .with(move |store| entries.chunks(50).try_for_each(|part| insert(store, part)))
        .await
        .unwrap();

    drop(metadata);
    let metadata = new(&folder);
    let (all, _) = metadata.page(None).await.unwrap();
    let mut indexes = std::collections::BTreeSet::new();

    let fields = ["name", "title", "tag", "type", "p", "text", "description"];
    let texts = fields.iter().flat_map(|field| {
        let values = words
            .iter()
            .copied()
            .chain(["text/1", "text/*", "r*", "z*", "*rt", "r*o*t"]);
        values.flat_map(move |value| ["=", "~"].map(|sign| format!("{field}{sign}\"{value}\"")))
    });
    let numbers = [
        "size<7", "size<=7", "size>7", "size>=7", "size=7", "size!=7", "time>1h", "time<1h",
        "time<=0s",
    ];
    let several = [
        "n<0",
        "n>=-1 size>20",
        "tag=re or report or n=3",
        "(re or zürich) type=text/1 time<1h",
        "re or not a",
    ];
    let own = [
        format!("cid={}", all[0].cid),
        format!("author={}", all[0].author),
    ];

    for text in texts
        .chain(numbers.map(str::to_owned))
        .chain(several.map(str::to_owned))
        .chain(own)
    {
        let mut query = Query::parse(&text, time::unix_ms()).unwrap();
        query.limit = 1_000;
        let found = metadata.find(query.clone()).await.unwrap();
        indexes.insert(found.index.split(' ').next().unwrap_or_default().to_owned());

        let mut expected: Vec<_> = all
            .iter()
            .filter(|entry| query.condition.matches(entry))
            .cloned()
            .collect();
        expected.sort_by_key(|entry| std::cmp::Reverse(entry.stamp));
        assert!(found.entries == expected, "{text} by {}", found.index);

        for order in [Order::Newest, Order::Oldest] {
            let first = metadata
                .find(Query {
                    order,
                    limit: 7,
                    ..query.clone()
                })
                .await
                .unwrap();
            assert!(
                first.entries.iter().eq(expected.iter().take(7)),
                "{text}, {order:?}"
            );
            expected.reverse();
        }
    }

    assert!(indexes.len() >= 7, "{indexes:?}");
}

pub(super) struct Node {
    pub metadata: Metadata,
    pub net: Net,
    pub tasks: Tasks,
    folder: tempfile::TempDir,
}

impl Node {
    pub(crate) async fn start(space: &str) -> Node {
        Self::start_on(tempfile::tempdir().unwrap(), space).await
    }

    async fn start_on(folder: tempfile::TempDir, space: &str) -> Node {
        let tasks = Tasks::new();
        let began = time::now();
        let repo = loop {
            match Repo::open(folder.path(), StoreOptions::default()) {
                // After a restart, a thread may still be storing the records of a cancelled task.
                Err(StoreError::Locked { .. }) if began.elapsed() < LIMIT => {
                    tokio::task::yield_now().await
                }
                opened => break opened.unwrap(),
            }
        };

        let mut options = NetOptions::new(repo.keypair().clone());
        options.kad_protocol = "/metadata/kad/1.0.0".into();
        let net = Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks)
            .await
            .unwrap();

        let metadata = Metadata::new(repo);
        tasks.spawn(
            "metadata",
            sync::run(space.into(), metadata.clone(), net.clone(), Arc::new(Open)),
        );
        Node {
            metadata,
            net,
            tasks,
            folder,
        }
    }

    /// Stops the node and starts it again on its repo.
    pub(crate) async fn restart(self, space: &str) -> Node {
        let Node {
            metadata,
            net,
            tasks,
            folder,
        } = self;
        assert!(tasks.shutdown(LIMIT).await);
        drop(net);
        metadata.inner.repo.close().await;
        drop(metadata);
        Self::start_on(folder, space).await
    }

    pub(crate) async fn digest(&self) -> [u8; 32] {
        self.metadata.totals().await.unwrap().digest
    }

    pub(crate) async fn connect(&self, other: &Node) {
        self.net
            .peers()
            .connect(other.net.peers().listen_addrs()[0].clone())
            .await
            .unwrap();
    }

    /// Waits until both have the same records.
    pub(crate) async fn agrees(&self, other: &Node) {
        let began = time::now();
        while self.digest().await != other.digest().await {
            assert!(began.elapsed() < LIMIT, "the records still differ");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_get_new_records_by_gossip_and_others_by_comparison() {
    let one = Node::start("space").await;
    let two = Node::start("space").await;
    let many = |of: &str, n: usize| {
        let record = |n: usize| (cid(&format!("{of}{n}")), Some(record(of, &["x"], n as u64)));
        (0..n).map(record).collect::<Vec<_>>()
    };

    // More than one message and one request hold, before they know each other.
    one.metadata.put(many("one", 2_500)).await.unwrap();
    two.metadata.put(many("two", 300)).await.unwrap();
    one.connect(&two).await;
    one.agrees(&two).await;
    assert_eq!(one.metadata.totals().await.unwrap().records, 2_800);

    let removed = one.metadata.put(vec![(cid("one1"), None)]).await.unwrap();
    one.agrees(&two).await;
    assert!(two.metadata.get(cid("one1")).await.unwrap().is_empty());

    // A third node gets the records of the second from the first, which passes on what proves that
    // they may be there.
    let author = two.net.local_peer();
    two.tasks.shutdown(LIMIT).await;
    let three = Node::start("space").await;
    three.connect(&one).await;
    three.agrees(&one).await;
    assert_eq!(
        three.metadata.get(cid("two7")).await.unwrap()[0].author,
        author
    );

    // An old copy of what was removed does not bring it back.
    let old = Entry {
        stamp: Stamp::default(),
        ..removed[0].clone()
    };
    assert!(old.verify().is_err(), "the stamp is signed");

    for node in [one, three] {
        node.tasks.shutdown(LIMIT).await;
    }
}

/// As after an upgrade to another format of the index, or when it is damaged and removed.
#[tokio::test]
async fn a_lost_index_is_made_anew_from_the_records() {
    let folder = tempfile::tempdir().unwrap();
    let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
    let metadata = Metadata::new(repo.clone());
    let records = (0..300).map(|n| {
        (
            cid(&n.to_string()),
            Some(record(&n.to_string(), &["kept"], n)),
        )
    });
    metadata.put(records.collect()).await.unwrap();
    assert_eq!(found(&metadata, "size<2").await, ["1", "0"]);

    let kv = repo.open_kv(FILE).unwrap();
    // Also the totals and counts of version 2.
    let mut batch = ipfs_kit_store::Batch::new();
    batch.put("meta", &b"indexed"[..], [1, 0, 0, 0, 1, 44]);
    batch.put(
        "meta",
        &b"totals"[..],
        [&[2], &cbor::to_vec(&metadata.totals().await.unwrap())[..]].concat(),
    );
    batch.put(
        "counts",
        repo.keypair().public().to_peer_id().to_bytes(),
        300u64.to_be_bytes(),
    );
    batch.clear("terms");
    kv.commit(batch, Durability::Immediate).unwrap();

    // The records are there, the rows that find them are not.
    assert_eq!(found(&metadata, "size<2").await, [""; 0]);

    let metadata = Metadata::new(repo);
    assert_eq!(found(&metadata, "size<2").await, ["1", "0"]);

    metadata.put_at(vec![(cid("1"), None)], 0).await.unwrap();
    assert_eq!(found(&metadata, "size<2").await, ["0"]);
    assert_eq!(
        metadata
            .with(|store| store.ids())
            .await
            .unwrap()
            .size()
            .unwrap(),
        300
    );
}

#[tokio::test]
async fn a_common_term_costs_no_more_than_the_results_and_every_word_is_found() {
    let folder = tempfile::tempdir().unwrap();
    let metadata = new(&folder);
    let words: Vec<String> = (0..2_000).map(|n| format!("w{n}")).collect();
    let long = Record {
        description: Some(words.join(" ")),
        ..record("long", &[], 1)
    };
    let short = (0..600).map(|n| (cid(&n.to_string()), Some(record("short", &["common"], n))));
    metadata
        .put(
            ["a", "b", "c"]
                .map(|name| (cid(name), Some(long.clone())))
                .into_iter()
                .chain(short)
                .collect(),
        )
        .await
        .unwrap();

    assert_eq!(found(&metadata, "w999").await, ["long"; 3]);
    for text in [
        "tag=common time>7d",
        "tag=common size<300",
        "tag=none or short",
    ] {
        let found = metadata
            .find(Query {
                limit: 10,
                ..Query::parse(text, time::unix_ms()).unwrap()
            })
            .await
            .unwrap();
        assert_eq!(
            (found.entries.len(), found.compared),
            (10, 10),
            "{text} by {}",
            found.index
        );
    }
}

#[tokio::test]
async fn one_author_cannot_fill_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let metadata = new(&folder);
    let flood = Keypair::generate_ed25519();
    let other = Keypair::generate_ed25519();
    let sign = |key: &Keypair, n: usize| {
        Entry::sign(
            key,
            cid(&n.to_string()),
            Stamp {
                ms: n as u64,
                count: 0,
            },
            Some(record("x", &[], 1)),
        )
        .unwrap()
    };

    let mut entries: Vec<Entry> = (0..3_100).map(|n| sign(&flood, n)).collect();
    entries.push(sign(&other, 1));
    let authors = [&flood, &other].map(|key| (key.public().to_peer_id(), ByteBuf::from("writer")));
    let stored = metadata
        .with(move |store| store.insert(entries, &authors, Durability::Lazy))
        .await
        .unwrap();
    assert_eq!(stored, 3_001);

    // The newest were stored, and can still change.
    let newer = Entry::sign(
        &flood,
        cid("700"),
        Stamp {
            ms: 4_000,
            count: 0,
        },
        None,
    )
    .unwrap();
    let author = flood.public().to_peer_id();
    let authors = [(author, ByteBuf::from("writer"))];
    let changed = metadata
        .with(move |store| store.insert(vec![newer], &authors, Durability::Lazy))
        .await;
    assert_eq!(
        (
            changed.unwrap(),
            metadata.get(cid("700")).await.unwrap().len()
        ),
        (1, 0)
    );

    assert!(matches!(metadata.sync().await, Err(MetadataError::Alone)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_and_foreign_records_are_refused() {
    let node = Node::start("space").await;
    let peer = Node::start("elsewhere").await;
    peer.connect(&node).await;
    let topic = wire::topic("space");
    let mut heard = peer.net.gossip().subscribe(&topic, 8).await.unwrap();

    let now = time::unix_ms();
    let sign = |key: &Keypair, name: &str, ms| {
        Entry::sign(
            key,
            cid(name),
            Stamp { ms, count: 0 },
            Some(record(name, &[], 1)),
        )
        .unwrap()
    };
    let writer = Keypair::generate_ed25519();
    let reader = Keypair::generate_ed25519();
    let mut forged = sign(&writer, "forged", now);
    forged.cid = cid("other");
    let good = sign(&writer, "good", now);

    for (entry, credential) in [
        (forged, "writer"),
        (sign(&reader, "read", now), "reader"),
        (sign(&writer, "stranger", now), "nobody"),
        (sign(&writer, "ahead", now + 2 * 24 * 3_600_000), "writer"),
        (good.clone(), "writer"),
    ] {
        let author = (entry.author, ByteBuf::from(credential));
        let message = cbor::to_vec(&Message {
            v: 1,
            authors: vec![author],
            entries: vec![entry],
        });

        let began = time::now();
        while peer
            .net
            .gossip()
            .publish(&topic, message.clone())
            .await
            .is_err()
        {
            assert!(began.elapsed() < LIMIT, "the node listens to the topic");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    let began = time::now();
    while node.metadata.get(good.cid).await.unwrap().is_empty() {
        assert!(began.elapsed() < LIMIT, "the good one arrives");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(node.metadata.totals().await.unwrap().records, 1);
    assert!(heard.try_recv().is_err());

    for node in [node, peer] {
        node.tasks.shutdown(LIMIT).await;
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_thread_that_waits_for_the_index_gets_it_between_two_segments_of_a_scan() {
    use std::{fs, path::Path, sync::mpsc, thread};

    let folder = tempfile::tempdir().unwrap();
    let repo = Repo::open(folder.path(), StoreOptions::default()).unwrap();
    let store = store::Store::open(repo.open_kv("scanned").unwrap()).unwrap();

    let gets_its_turn = || {
        let (served, turn) = mpsc::sync_channel(1);
        thread::scope(|scope| {
            let first_segment = store.with_index(|_| {
                let (named, name) = mpsc::sync_channel(1);
                let store = &store;
                scope.spawn(move || {
                    let own_folder = fs::canonicalize("/proc/thread-self").unwrap();
                    named.send(own_folder).unwrap();
                    store.with_index(|_| Ok(served.send(()))).unwrap().unwrap();
                });

                let status = Path::join(&name.recv().unwrap(), "status");
                while !fs::read_to_string(&status).unwrap().contains("(sleeping)") {
                    thread::yield_now();
                }
                Ok(())
            });
            first_segment.unwrap();
            store.with_index(|_| Ok(turn.try_recv().is_ok())).unwrap()
        })
    };

    // In rare cases the thread sleeps for another reason.
    let turns = (0..20).filter(|_| gets_its_turn()).count();
    assert!(turns >= 18, "{turns}");
}
