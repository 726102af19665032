//! Tests of malicious DAGs: the cost of reading is bounded by the stored blocks, not by the sizes
//! and structure that they declare.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};

use ipfs_kit_base::{
    Block, Codec, HasKind, Hash, Kind, LinkedBlock,
    dag::{
        self, DagError, DagPath,
        hamt::{hash_name, slot_at, slot_digits},
        pb::{PbLink, PbNode},
        unixfs::{self, UnixFs},
    },
};
use ipfs_kit_store::PinKind;

use super::{
    tests::{NO_ATTRIBUTES, fixture},
    *,
};

/// A timeout far above the expected time, even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(300);

async fn put(content: &Content, block: Block) -> Cid {
    let links = dag::links(block.cid(), block.data()).unwrap();
    let cid = *block.cid();
    content
        .repo()
        .blocks()
        .put(vec![LinkedBlock { block, links }])
        .await
        .unwrap();
    cid
}

async fn node(content: &Content, message: UnixFs, links: Vec<PbLink>) -> Cid {
    let node = PbNode {
        links,
        data: Some(message.encode().into()),
    };
    put(
        content,
        Block::new(Codec::DagPb, Hash::Sha2_256, node.encode()).unwrap(),
    )
    .await
}

fn link(cid: Cid, name: impl Into<Vec<u8>>, tsize: u64) -> PbLink {
    PbLink {
        cid,
        name: name.into(),
        tsize,
    }
}

async fn directory(content: &Content, links: Vec<PbLink>) -> Cid {
    node(content, UnixFs::new(unixfs::DataType::Directory), links).await
}

async fn raw(content: &Content, bytes: &[u8]) -> Cid {
    put(
        content,
        Block::new(Codec::Raw, Hash::Sha2_256, bytes.to_vec()).unwrap(),
    )
    .await
}

/// A file with these children and declared sizes.
async fn file(content: &Content, parts: &[(Cid, u64)]) -> Cid {
    let mut message = UnixFs::new(unixfs::DataType::File);
    message.filesize = parts
        .iter()
        .try_fold(0u64, |sum, (_, size)| sum.checked_add(*size));
    message.blocksizes = parts.iter().map(|(_, size)| *size).collect();
    node(
        content,
        message,
        parts
            .iter()
            .map(|(cid, size)| link(*cid, "", *size))
            .collect(),
    )
    .await
}

/// Fails the test when `work` exceeds the timeout.
async fn within_timeout<T>(what: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work)
        .await
        .unwrap_or_else(|_| panic!("{what} takes too long"))
}

/// Ten levels of folders, each a thousand times the one below: 10^30 files in 12 blocks.
async fn folder_bomb(content: &Content) -> Cid {
    let mut below = raw(content, b"boom").await;
    for _ in 0..10 {
        let links = (0..1000)
            .map(|n| link(below, format!("{n:03}"), u64::MAX))
            .collect();
        below = directory(content, links).await;
    }
    below
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/run slow runs it"]
async fn nested_folder_bombs_cost_only_their_blocks() {
    let fixture = fixture();
    let content = &fixture.content;
    let bomb = folder_bomb(content).await;
    let path = DagPath::from(bomb);

    assert_eq!(
        within_timeout("ls", content.ls(&path)).await.unwrap().len(),
        1000
    );
    let deep = DagPath {
        root: bomb,
        segments: vec!["007".into(); 10],
    };
    assert_eq!(
        within_timeout("cat", content.cat_all(deep, 100))
            .await
            .unwrap(),
        "boom"
    );

    let stats: Vec<DagStats> =
        within_timeout("dag stat", content.dag_stat(vec![bomb]).try_collect())
            .await
            .unwrap();
    assert_eq!(stats.last().unwrap().roots[0].blocks, 11);
    within_timeout("pin", content.pin(&bomb, PinKind::Recursive, None))
        .await
        .unwrap();
    assert!(within_timeout("holds", content.holds(&bomb)).await.unwrap());
    assert_eq!(
        within_timeout("pin ls", content.list_pins(PinFilter::All))
            .await
            .unwrap()
            .len(),
        11
    );

    let archive: Vec<Bytes> = within_timeout(
        "dag export",
        content.export(bomb, ExportOptions::default()).try_collect(),
    )
    .await
    .unwrap();
    assert!(archive.concat().len() < 1_000_000);

    let unique = RefsOptions {
        unique: true,
        ..RefsOptions::default()
    };
    let refs: Vec<Reference> =
        within_timeout("refs", content.refs(vec![bomb], unique).try_collect())
            .await
            .unwrap();
    assert_eq!(refs.len(), 10);

    // Endless output is streamed, and stops when the stream is dropped.
    let all = content
        .refs(vec![bomb], RefsOptions::default())
        .take(5_000)
        .try_collect::<Vec<_>>();
    assert_eq!(
        within_timeout("refs without end", all).await.unwrap().len(),
        5_000
    );

    let events = content.walk(bomb).take(5_000).try_collect::<Vec<_>>();
    assert_eq!(
        within_timeout("get without end", events)
            .await
            .unwrap()
            .len(),
        5_000
    );

    let tar = content
        .tar(bomb, "root", TarMetadata::Fractions)
        .take(5_000)
        .try_collect::<Vec<_>>();
    assert_eq!(
        within_timeout("get --archive without end", tar)
            .await
            .unwrap()
            .len(),
        5_000
    );

    let stat = content.stat_node(&bomb, false);
    within_timeout("files stat", stat).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_file_bombs_are_read_only_in_the_requested_range() {
    let fixture = fixture();
    let content = &fixture.content;
    let mut below = raw(content, b"0123456789").await;
    let mut size = 10u64;
    // Almost 3 exabytes in 9 blocks.
    for wide in [174, 174, 174, 174, 174, 174, 174, 60] {
        below = file(content, &vec![(below, size); wide]).await;
        size *= wide as u64;
    }
    assert!(size > 1 << 60);

    let stat = within_timeout("stat", content.stat(&below.into()))
        .await
        .unwrap();
    assert_eq!((stat.size, stat.links), (size, 60));

    for from in [0, 1_000_003, size / 2 + 7, size - 15] {
        let bytes = content
            .cat(below, Some(from..from + 15))
            .try_collect::<Vec<_>>();
        let expected: Vec<u8> = (from..from + 15).map(|at| b'0' + (at % 10) as u8).collect();
        assert_eq!(
            within_timeout("cat of a part", bytes)
                .await
                .unwrap()
                .concat(),
            expected,
            "from {from}"
        );
    }

    let first = content
        .cat(below, None)
        .take(10_000)
        .try_collect::<Vec<_>>();
    assert_eq!(
        within_timeout("cat without end", first)
            .await
            .unwrap()
            .concat()
            .len(),
        100_000
    );

    let stats: Vec<DagStats> =
        within_timeout("dag stat", content.dag_stat(vec![below]).try_collect())
            .await
            .unwrap();
    assert_eq!(stats.last().unwrap().unique_blocks, 9);
    within_timeout("pin", content.pin(&below, PinKind::Recursive, None))
        .await
        .unwrap();

    // One more level overflows the size.
    let more = file(content, &vec![(below, size); 100]).await;
    assert!(matches!(
        content.stat(&more.into()).await.unwrap_err(),
        ContentError::Dag(DagError::SizeMismatch { .. })
    ));
}

/// Empty children of a file are skipped without a read.
#[tokio::test(flavor = "multi_thread")]
async fn empty_chunks_are_not_read() {
    let fixture = fixture();
    let content = &fixture.content;
    let mut below = raw(content, b"").await;
    for _ in 0..30 {
        below = file(content, &vec![(below, 0); 1000]).await;
    }
    assert!(
        within_timeout("cat", content.cat_all(below, 10))
            .await
            .unwrap()
            .is_empty()
    );
}

/// A child that is repeated in the whole file, and has one byte among thousands of empty children.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/run long runs it"]
async fn a_repeated_wide_node_costs_only_its_bytes() {
    let fixture = fixture();
    let content = &fixture.content;
    let empty = raw(content, b"").await;
    let byte = raw(content, b"x").await;
    let mut parts = vec![(empty, 0); 20_000];
    parts.push((byte, 1));
    let part = file(content, &parts).await;
    let whole = file(content, &vec![(part, 1); 20_000]).await;

    assert_eq!(
        within_timeout("cat", content.cat_all(whole, 20_000))
            .await
            .unwrap(),
        [b'x'; 20_000][..]
    );
}

/// Each node links to the next and to thousands of inline CIDs: few bytes, but an endless queue of
/// links.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/run slow runs it"]
async fn too_many_queued_links_are_refused() {
    let fixture = fixture();
    let content = &fixture.content;
    let mut below = raw(content, b"x").await;
    for level in 0..5u32 {
        let inline = |n: u32| {
            Block::new(
                Codec::Raw,
                Hash::Identity,
                (level << 16 | n).to_be_bytes().to_vec(),
            )
            .unwrap()
        };
        let links = (0..60_000).map(|n| link(*inline(n).cid(), "", 0));
        let node = PbNode {
            links: std::iter::once(link(below, "", 0)).chain(links).collect(),
            data: None,
        };
        below = put(
            content,
            Block::new(Codec::DagPb, Hash::Sha2_256, node.encode()).unwrap(),
        )
        .await;
    }

    let pinned = within_timeout("pin", content.pin(&below, PinKind::Recursive, None))
        .await
        .map(drop);
    let measured = within_timeout(
        "dag stat",
        content.dag_stat(vec![below]).try_collect::<Vec<_>>(),
    )
    .await
    .map(drop);

    for error in [pinned.unwrap_err(), measured.unwrap_err()] {
        assert!(
            matches!(error, ContentError::Dag(DagError::TooLarge { .. })),
            "{error}"
        );
    }
}

/// A name that is too long for file systems is listed, and does not affect other entries.
#[tokio::test(flavor = "multi_thread")]
async fn an_overlong_name_hides_no_other_entry() {
    let fixture = fixture();
    let content = &fixture.content;
    let leaf = raw(content, b"x").await;
    let long = "n".repeat(300);
    let plain = directory(content, vec![link(leaf, &*long, 1), link(leaf, "short", 1)]).await;
    let mut slots = [&*long, "short"].map(|name| {
        (
            slot_at(hash_name(name.as_bytes()), 1024, 0).unwrap(),
            name.into(),
            leaf,
        )
    });
    slots.sort();

    for root in [plain, shard(content, slots.to_vec()).await] {
        let mut names: Vec<String> = content
            .ls(&root.into())
            .await
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
            .collect();
        names.sort();
        assert_eq!(names, [&*long, "short"]);
        for name in [&*long, "short"] {
            let path = DagPath {
                root,
                segments: vec![name.into()],
            };
            assert_eq!(content.cat_all(path, 10).await.unwrap(), "x");
        }

        let dir = tempfile::tempdir().unwrap();
        let error = content
            .get_to(&root.into(), &dir.path().join("out"))
            .await
            .unwrap_err();
        assert!(
            error.to_string().contains("longer than 255 bytes"),
            "{error}"
        );

        // The directory can be edited, and keeps the entry.
        let files = content.files();
        let at = format!("/{root}");
        files
            .cp(
                &format!("/ipfs/{root}"),
                &mfs::FilesPath::parse(&at).unwrap(),
                &Default::default(),
                true,
            )
            .await
            .unwrap();
        files
            .rm(&[format!("{at}/short")], false, false)
            .await
            .unwrap();
        assert_eq!(
            content
                .ls(&files.stat(&at, false).await.unwrap().cid.into())
                .await
                .unwrap()[0]
                .name,
            long
        );
    }
}

/// A HAMT shard of maximum fanout with these slots.
async fn shard(content: &Content, slots: Vec<(usize, Vec<u8>, Cid)>) -> Cid {
    const WIDE: usize = 1024;
    let mut field = vec![0u8; WIDE / 8];
    let mut links = Vec::new();
    for (slot, name, cid) in slots {
        field[WIDE / 8 - 1 - slot / 8] |= 1 << (slot % 8);
        let digits = slot_digits(WIDE);
        let mut text = format!("{slot:0digits$X}").into_bytes();
        text.extend_from_slice(&name);
        links.push(link(cid, text, 1));
    }

    let mut message = UnixFs::new(unixfs::DataType::HamtShard);
    message.data = Some(field.into());
    message.hash_type = Some(dag::hamt::MURMUR3_X64_64);
    message.fanout = Some(WIDE as u64);
    node(content, message, links).await
}

fn malformed(error: &ContentError) -> bool {
    error.kind() == Kind::Corrupt
}

/// A million entries in two blocks: each slot of the root links to the same shard, so no entry is
/// in the slot of its hash.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/run long runs it"]
async fn a_repeated_shard_is_refused_at_its_first_slot() {
    let fixture = fixture();
    let content = &fixture.content;
    let leaf = raw(content, b"x").await;
    let names = (0..1024)
        .map(|slot| (slot, format!("{slot:0200}").into_bytes(), leaf))
        .collect();
    let inner = shard(content, names).await;
    let root = shard(
        content,
        (0..1024).map(|slot| (slot, Vec::new(), inner)).collect(),
    )
    .await;

    let out = tempfile::tempdir().unwrap();
    let refused = [
        within_timeout("ls", content.ls(&root.into()))
            .await
            .map(drop)
            .unwrap_err(),
        within_timeout("stat", content.stat(&root.into()))
            .await
            .map(drop)
            .unwrap_err(),
        within_timeout("get", content.get_to(&root.into(), &out.path().join("out")))
            .await
            .map(drop)
            .unwrap_err(),
        within_timeout(
            "tar",
            content
                .tar(root, "r", TarMetadata::Fractions)
                .try_collect::<Vec<_>>(),
        )
        .await
        .map(drop)
        .unwrap_err(),
    ];

    for error in refused {
        assert!(
            malformed(&error) && error.to_string().contains("hash"),
            "{error}"
        );
    }
}

/// Shards deeper than the bits of a hash, and a shard with the same name in two slots.
#[tokio::test(flavor = "multi_thread")]
async fn shards_too_deep_or_with_a_name_twice_are_refused() {
    let fixture = fixture();
    let content = &fixture.content;
    let leaf = raw(content, b"x").await;
    let hash = hash_name(b"name");
    let slot = |level| slot_at(hash, 1024, level);

    // Six levels use all bits of the hash.
    let mut below = shard(content, vec![(5, b"name".to_vec(), leaf)]).await;
    for level in (0..6).rev() {
        below = shard(content, vec![(slot(level).unwrap(), Vec::new(), below)]).await;
    }
    assert_eq!(slot(6), None);
    assert!(malformed(
        &within_timeout("ls", content.ls(&below.into()))
            .await
            .unwrap_err()
    ));
    assert!(
        content
            .resolve(&format!("{below}/name").parse().unwrap())
            .await
            .is_err()
    );

    let empty = shard(content, Vec::new()).await;
    let hollow = shard(content, vec![(3, Vec::new(), empty)]).await;
    assert!(
        malformed(&content.ls(&hollow.into()).await.unwrap_err()),
        "a shard with nothing in it"
    );

    let first = slot(0).unwrap();
    let other = (first + 1) % 1024;
    let mut twice = vec![
        (first, b"name".to_vec(), leaf),
        (other, b"name".to_vec(), leaf),
    ];
    twice.sort();
    let twice = shard(content, twice).await;
    assert!(malformed(&content.ls(&twice.into()).await.unwrap_err()));

    // A valid shard is read.
    let fine = shard(content, vec![(first, b"name".to_vec(), leaf)]).await;
    assert_eq!(content.ls(&fine.into()).await.unwrap()[0].name, "name");
    assert_eq!(
        content
            .resolve(&format!("{fine}/name").parse().unwrap())
            .await
            .unwrap(),
        leaf
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_names_are_refused_by_all_directory_readers() {
    let fixture = fixture();
    let content = &fixture.content;
    let file = raw(content, b"x").await;
    let away = directory(content, vec![]).await;
    let target = node(
        content,
        UnixFs {
            data: Some(Bytes::from_static(b"/etc")),
            ..UnixFs::new(unixfs::DataType::Symlink)
        },
        Vec::new(),
    )
    .await;

    // The classic attack: a symbolic link, then a folder of the same name with files.
    let inner = directory(content, vec![link(file, "passwd", 1)]).await;
    for second in [inner, away, file, target] {
        let twice = directory(content, vec![link(target, "a", 1), link(second, "a", 1)]).await;
        let out = tempfile::tempdir().unwrap();
        for error in [
            content.ls(&twice.into()).await.map(drop).unwrap_err(),
            content
                .get_to(&twice.into(), &out.path().join("out"))
                .await
                .map(drop)
                .unwrap_err(),
            content
                .tar(twice, "r", TarMetadata::Fractions)
                .try_collect::<Vec<_>>()
                .await
                .map(drop)
                .unwrap_err(),
            content
                .resolve(&format!("{twice}/a").parse().unwrap())
                .await
                .map(drop)
                .unwrap_err(),
        ] {
            assert!(
                matches!(error, ContentError::Dag(DagError::BadName { .. })),
                "{error}"
            );
        }
        assert!(!out.path().join("out").exists());
    }
}

/// A symbolic link out of the output folder is created, but never followed.
#[tokio::test(flavor = "multi_thread")]
async fn symbolic_links_are_never_followed() {
    let fixture = fixture();
    let content = &fixture.content;
    let mut adder = content.add_tree(AddOptions::default()).unwrap();
    adder
        .symlink(b"top/a-link", NO_ATTRIBUTES, b"/etc")
        .await
        .unwrap();
    adder
        .symlink(b"top/up", NO_ATTRIBUTES, b"../../../../..")
        .await
        .unwrap();
    let root = adder.finish().await.unwrap().last().unwrap().cid;

    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    content.get_to(&root.into(), &out).await.unwrap();
    assert_eq!(
        std::fs::read_link(out.join("a-link")).unwrap(),
        Path::new("/etc")
    );

    // Again over the existing tree.
    content.get_to(&root.into(), &out).await.unwrap();

    let mut adder = content.add_tree(AddOptions::default()).unwrap();
    let pieces = futures::stream::iter([Ok(Bytes::from_static(b"x"))]);
    adder
        .file(b"top/a-link/ipfs-kit-was-here", NO_ATTRIBUTES, pieces)
        .await
        .unwrap();
    let through = adder.finish().await.unwrap().last().unwrap().cid;
    assert!(content.get_to(&through.into(), &out).await.is_err());
    assert!(!Path::new("/etc/ipfs-kit-was-here").exists());

    // Content paths do not follow it either.
    assert!(
        content
            .resolve(&format!("{root}/a-link/passwd").parse().unwrap())
            .await
            .is_err()
    );
}

/// Wrong declared sizes are found before wrong bytes are returned, and no file remains.
#[tokio::test(flavor = "multi_thread")]
async fn wrong_declared_sizes_are_found() {
    let fixture = fixture();
    let content = &fixture.content;
    let ten = raw(content, b"0123456789").await;
    let five = raw(content, b"abcde").await;
    let honest = file(content, &[(ten, 10), (five, 5)]).await;

    for (case, parts) in [
        ("longer", vec![(ten, 11), (five, 5)]),
        ("shorter", vec![(ten, 9), (five, 5)]),
        ("a lie below", vec![(ten, 10), (honest, 14)]),
        ("no bytes", vec![(ten, 10), (five, 0), (five, 6)]),
    ] {
        let lie = file(content, &parts).await;
        let error = content.cat_all(lie, 1000).await.unwrap_err();
        assert!(
            matches!(error, ContentError::Dag(DagError::SizeMismatch { .. })),
            "{case}: {error}"
        );

        let dir = tempfile::tempdir().unwrap();
        assert!(
            content
                .get_to(&lie.into(), &dir.path().join("out"))
                .await
                .is_err(),
            "{case}"
        );
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            0,
            "{case} left something behind"
        );
    }

    // One size missing, and one too many.
    for sizes in [vec![10], vec![10, 5, 1]] {
        let mut message = UnixFs::new(unixfs::DataType::File);
        message.blocksizes = sizes;
        let lie = node(content, message, vec![link(ten, "", 1), link(five, "", 1)]).await;
        assert!(content.cat_all(lie, 1000).await.is_err());
    }

    // Link sizes are untrusted and must not overflow.
    let dir = directory(
        content,
        vec![link(ten, "a", u64::MAX), link(five, "b", u64::MAX)],
    )
    .await;
    let stat = content.stat_node(&dir, false).await.unwrap();
    assert_eq!(stat.cumulative_size, u64::MAX);
}

/// Inline CIDs, and the same bytes under other codecs: each is decoded by its own codec, or
/// refused.
#[tokio::test(flavor = "multi_thread")]
async fn inline_blocks_and_wrong_codecs_are_handled() {
    let fixture = fixture();
    let content = &fixture.content;
    let inline = |codec: Codec, bytes: &[u8]| {
        *Block::new(codec, Hash::Identity, bytes.to_vec())
            .unwrap()
            .cid()
    };
    let leaf = inline(Codec::Raw, b"inline");
    let folder = PbNode {
        links: vec![link(leaf, "f", 6)],
        data: Some(UnixFs::new(unixfs::DataType::Directory).encode().into()),
    };
    let folder = inline(Codec::DagPb, &folder.encode());
    let as_raw = Cid::new_v1(Codec::Raw.code(), *folder.hash());
    let as_cbor = Cid::new_v1(Codec::DagCbor.code(), *folder.hash());
    let unknown = Cid::new_v1(0x1234, *folder.hash());
    let root = directory(
        content,
        vec![
            link(folder, "a", 1),
            link(as_raw, "b", 1),
            link(as_cbor, "c", 1),
            link(unknown, "d", 1),
        ],
    )
    .await;

    let cat =
        |path: &str| content.cat_all(format!("{root}/{path}").parse::<DagPath>().unwrap(), 1000);
    assert_eq!(cat("a/f").await.unwrap(), "inline");
    assert_eq!(&cat("b").await.unwrap()[..], folder.hash().digest());
    for path in ["a", "a/f/x", "b/f", "c", "c/f", "d", "d/f"] {
        assert!(cat(path).await.is_err(), "{path}");
    }
    assert_eq!(
        within_timeout("ls", content.ls(&root.into()))
            .await
            .unwrap()
            .len(),
        4
    );

    // Bytes that do not match the codec have unknown links, so the DAG does not count as complete.
    assert!(content.pin(&root, PinKind::Recursive, None).await.is_err());
    let good = directory(content, vec![link(folder, "a", 1), link(as_raw, "b", 1)]).await;
    content.pin(&good, PinKind::Recursive, None).await.unwrap();
}

/// Folders nested deeper than any valid path.
#[tokio::test(flavor = "multi_thread")]
async fn folders_nested_too_deep_are_refused() {
    let fixture = fixture();
    let content = &fixture.content;
    let mut below = raw(content, b"x").await;
    for _ in 0..1_000 {
        below = directory(content, vec![link(below, "d", 1)]).await;
    }
    within_timeout("pin", content.pin(&below, PinKind::Recursive, None))
        .await
        .unwrap();

    let dir = tempfile::tempdir().unwrap();
    let error = within_timeout(
        "get",
        content.get_to(&below.into(), &dir.path().join("out")),
    )
    .await
    .unwrap_err();
    assert!(
        matches!(error, ContentError::Dag(DagError::TooLarge { .. })),
        "{error}"
    );

    assert_eq!(
        within_timeout(
            "refs",
            content.refs(vec![below], RefsOptions::default()).count()
        )
        .await,
        1_000
    );
}
