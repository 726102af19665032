//! Tests of CAR export and import over offline repos.

use bytes::Bytes;
use futures::{TryStreamExt, stream};

use ipfs_kit_base::{
    Block, Codec, HasKind, Hash, Kind, LinkedBlock,
    dag::{
        car::{self, CarReader, Item},
        pb::{PbLink, PbNode},
    },
};
use ipfs_kit_store::{PinKind, Repo, StoreOptions};

use super::{tests::NO_ATTRIBUTES, *};

struct Fixture {
    _dir: tempfile::TempDir,
    content: Content,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let repo = Repo::open(&dir.path().join("repo"), StoreOptions::default()).unwrap();
    Fixture {
        content: Content::new(repo, None, None),
        _dir: dir,
    }
}

fn raw(text: &str) -> Block {
    Block::new(Codec::Raw, Hash::Sha2_256, text.as_bytes().to_vec()).unwrap()
}

fn node(links: &[&Block]) -> Block {
    let links = links
        .iter()
        .map(|b| PbLink {
            cid: *b.cid(),
            name: Vec::new(),
            tsize: 0,
        })
        .collect();
    Block::new(
        Codec::DagPb,
        Hash::Sha2_256,
        PbNode { links, data: None }.encode(),
    )
    .unwrap()
}

async fn put(content: &Content, blocks: &[&Block]) {
    let new = |b: &&Block| LinkedBlock {
        block: (*b).clone(),
        links: ipfs_kit_base::dag::links(b.cid(), b.data()).unwrap(),
    };
    content
        .repo
        .blocks()
        .put(blocks.iter().map(new).collect())
        .await
        .unwrap();
}

async fn export(content: &Content, root: &Block, partial: bool) -> Result<Vec<u8>, ContentError> {
    let mut pieces = content.export(*root.cid(), ExportOptions { partial });
    let mut out = Vec::new();
    while let Some(piece) = pieces.try_next().await? {
        out.extend_from_slice(&piece);
    }
    Ok(out)
}

fn order(archive: &[u8]) -> Vec<Cid> {
    let mut reader = CarReader::new();
    reader.feed(Bytes::copy_from_slice(archive)).unwrap();
    reader.finish().unwrap();

    let mut out = Vec::new();
    while let Some(item) = reader.next_item() {
        if let Item::Section(section) = item {
            out.push(*section.verify().unwrap().cid());
        }
    }
    out
}

fn write(roots: &[Cid], blocks: &[&Block]) -> Vec<u8> {
    let mut out = car::header(roots);
    for block in blocks {
        out.extend(car::section_head(block.cid(), block.data().len()));
        out.extend_from_slice(block.data());
    }
    out
}

async fn import(
    content: &Content,
    archives: &[&[u8]],
) -> Result<(Vec<Cid>, ImportStats), ContentError> {
    let mut import = content.import();
    for archive in archives {
        let pieces: Vec<_> = archive
            .chunks(1000)
            .map(|piece| Ok(Bytes::copy_from_slice(piece)))
            .collect();
        import.archive(stream::iter(pieces)).await?;
    }
    let stats = import.stats();
    Ok((import.finish().await?.0, stats))
}

/// A block with two links is exported at its first position in depth-first order, even if the other
/// link was read ahead.
#[tokio::test]
async fn an_export_is_depth_first_and_each_block_once() {
    let fixture = fixture();
    let [d, e] = ["d", "e"].map(raw);
    let c = node(&[&d]);
    let a = node(&[&c, &e]);
    let root = node(&[&a, &d, &c, &e, &a]);
    put(&fixture.content, &[&root, &a, &c, &d, &e]).await;

    let archive = export(&fixture.content, &root, false).await.unwrap();
    assert_eq!(order(&archive), [&root, &a, &c, &d, &e].map(|b| *b.cid()));
    assert_eq!(archive, write(&[*root.cid()], &[&root, &a, &c, &d, &e]));
}

#[tokio::test]
async fn a_missing_block_fails_the_export_or_is_skipped() {
    let fixture = fixture();
    let [d, e] = ["d", "e"].map(raw);
    let a = node(&[&d]);
    let root = node(&[&a, &e]);
    put(&fixture.content, &[&root, &d, &e]).await;

    let error = export(&fixture.content, &root, false).await.unwrap_err();
    assert!(error.to_string().contains(&a.cid().to_string()), "{error}");
    assert_eq!(
        order(&export(&fixture.content, &root, true).await.unwrap()),
        [*root.cid(), *e.cid()]
    );

    // This hash function (sha2-256-trunc254-padded) is not supported, so no repo has the block.
    let link = [
        &b"\x81\xd8\x2a\x58\x26\x00\x01\x55\x92\x20\x20"[..],
        &[7; 32],
    ]
    .concat();
    let foreign = Block::new(Codec::DagCbor, Hash::Sha2_256, link).unwrap();
    put(&fixture.content, &[&foreign]).await;
    assert_eq!(
        order(&export(&fixture.content, &foreign, true).await.unwrap()),
        [*foreign.cid()]
    );

    // A stored but malformed block is an error, not skipped.
    let malformed = Block::new(Codec::DagPb, Hash::Sha2_256, &b"\x1a\x00"[..]).unwrap();
    let root = node(&[&malformed]);
    put(&fixture.content, &[&root]).await;
    fixture
        .content
        .repo
        .blocks()
        .put(vec![LinkedBlock {
            block: malformed,
            links: Vec::new(),
        }])
        .await
        .unwrap();
    assert_eq!(
        export(&fixture.content, &root, true)
            .await
            .unwrap_err()
            .kind(),
        Kind::Corrupt
    );
}

#[tokio::test]
async fn an_exported_folder_is_imported_and_pinned() {
    let from = fixture();
    let to = fixture();
    let big = vec![7; 3_000_000];
    let options = || AddOptions {
        pin: false,
        ..AddOptions::default()
    };
    let mut tree = from.content.add_tree(options()).unwrap();
    for n in 0..2000 {
        let bytes = format!("file {n}").into_bytes();
        tree.file(
            format!("all/{n}").as_bytes(),
            NO_ATTRIBUTES,
            stream::iter([Ok(Bytes::from(bytes))]),
        )
        .await
        .unwrap();
    }
    tree.file(
        b"all/big",
        NO_ATTRIBUTES,
        stream::iter([Ok(Bytes::from(big.clone()))]),
    )
    .await
    .unwrap();

    let root = tree.finish().await.unwrap().last().unwrap().cid;
    let block = Block::verify(root, from.content.block_get(&root).await.unwrap()).unwrap();
    let archive = export(&from.content, &block, false).await.unwrap();

    let (roots, stats) = import(&to.content, &[&archive]).await.unwrap();
    assert_eq!(roots, [root]);
    assert_eq!(stats.blocks, order(&archive).len() as u64);
    to.content.pin_local(&root).await.unwrap();
    assert!(to.content.holds(&root).await.unwrap());
    let path = format!("{root}/big")
        .parse::<ipfs_kit_base::dag::DagPath>()
        .unwrap();
    assert_eq!(to.content.cat_all(path, u64::MAX).await.unwrap(), big);
}

#[tokio::test]
async fn a_dag_may_be_spread_over_archives_and_roots_may_be_absent() {
    let fixture = fixture();
    let leaf = raw("leaf");
    let root = node(&[&leaf]);
    let absent = node(&[&raw("nowhere")]);
    let first = write(&[*root.cid(), *absent.cid()], &[&root]);
    let second = write(&[*root.cid()], &[&leaf, &leaf]);

    let (roots, stats) = import(&fixture.content, &[&first, &second]).await.unwrap();
    assert_eq!(roots, [*root.cid(), *absent.cid()]);
    assert_eq!(
        (stats.blocks, stats.bytes),
        (3, root.data().len() as u64 + 8)
    );

    fixture.content.pin_local(root.cid()).await.unwrap();
    let error = fixture.content.pin_local(absent.cid()).await.unwrap_err();
    assert_eq!(error.kind(), Kind::NotFound);
    let pins = fixture.content.repo.pins();
    assert_eq!(
        pins.get(root.cid()).unwrap().unwrap().kind,
        PinKind::Recursive
    );
    assert!(pins.get(absent.cid()).unwrap().is_none());
}

#[tokio::test]
async fn malformed_archives_are_refused_with_the_last_valid_block() {
    let fixture = fixture();
    let [a, b] = ["a", "b"].map(raw);
    let good = write(&[*a.cid()], &[&a, &b]);
    let mut lying = good.clone();
    *lying.last_mut().unwrap() ^= 1;
    let malformed = Block::new(Codec::DagPb, Hash::Sha2_256, &b"\x1a\x00"[..]).unwrap();
    let malformed = write(&[*a.cid()], &[&a, &malformed]);

    for (archive, kind) in [
        (&lying[..], Kind::Invalid),
        (&good[..good.len() - 1], Kind::Corrupt),
        (&malformed, Kind::Corrupt),
    ] {
        let error = import(&fixture.content, &[archive]).await.unwrap_err();
        assert!(
            error
                .to_string()
                .contains(&format!("after block {}", a.cid())),
            "{error}"
        );
        assert_eq!(error.kind(), kind, "{error}");
    }

    let error = import(&fixture.content, &[b"no archive at all"])
        .await
        .unwrap_err();
    assert!(error.to_string().contains("at the beginning"), "{error}");
}
