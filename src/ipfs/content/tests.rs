//! Tests of adding, reading, extracting and pinning over an offline repo.

mod extraction;
mod trees;

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Block, Codec, HasKind, Hash, Kind, LinkedBlock,
    dag::{self, DagError, DagPath, ImportParams, pb, unixfs},
};
use ipfs_kit_store::{PinKind, Repo, StoreOptions};

use super::*;

pub(super) const NO_ATTRIBUTES: unixfs::Attributes = unixfs::Attributes {
    mode: None,
    mtime: None,
};

pub(super) struct Fixture {
    dir: tempfile::TempDir,
    pub(super) content: Content,
}

pub(super) fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let repo = Repo::open(&dir.path().join("repo"), StoreOptions::default()).unwrap();
    Fixture {
        content: Content::new(repo, None, None),
        dir,
    }
}

impl Fixture {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

pub(super) fn noise(len: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..len).map(|_| next()).collect()
}

async fn read_all(content: &Content, cid: Cid) -> Vec<u8> {
    content.cat_all(cid, u64::MAX).await.unwrap().to_vec()
}

/// Everything in a folder: path, and a file's content or a link's target.
fn listing(root: &Path) -> Vec<(String, String)> {
    fn walk(at: &Path, root: &Path, out: &mut Vec<(String, String)>) {
        for entry in fs::read_dir(at).unwrap() {
            let path = entry.unwrap().path();
            let name = path
                .strip_prefix(root)
                .unwrap()
                .to_string_lossy()
                .into_owned();

            if path.is_symlink() {
                out.push((
                    name,
                    format!("-> {}", fs::read_link(&path).unwrap().display()),
                ));
            } else if path.is_dir() {
                out.push((name, "/".into()));
                walk(&path, root, out);
            } else {
                out.push((
                    name,
                    String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned(),
                ));
            }
        }
    }

    let mut out = Vec::new();
    walk(root, root, &mut out);
    out.sort();
    out
}

fn sample(fixture: &Fixture) -> PathBuf {
    let root = fixture.path("tree");
    fs::create_dir_all(root.join("sub/deeper")).unwrap();
    fs::create_dir_all(root.join("empty")).unwrap();
    fs::write(root.join("a.txt"), "alpha\n").unwrap();
    fs::write(root.join(".hidden"), "secret").unwrap();
    fs::write(root.join("sub/b"), noise(700_000)).unwrap();
    fs::write(root.join("sub/deeper/nothing"), "").unwrap();
    symlink("../a.txt", root.join("sub/link")).unwrap();
    root
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_stream_is_readable_pinned_and_durable() {
    let fixture = fixture();
    let data = noise(3_000_000);
    let pieces: Vec<_> = data
        .chunks(70_001)
        .map(|c| Ok(Bytes::copy_from_slice(c)))
        .collect();

    let added = fixture
        .content
        .add_stream(stream::iter(pieces), AddOptions::default())
        .await
        .unwrap();
    assert_eq!((added.size, added.blocks), (3_000_000, 13));
    assert_eq!(read_all(&fixture.content, added.cid).await, data);

    let again = fixture
        .content
        .add_reader(&data[..], AddOptions::default())
        .await
        .unwrap();
    assert_eq!(again.cid, added.cid);

    let range: Vec<Bytes> = fixture
        .content
        .cat(added.cid, Some(262_000..263_000))
        .try_collect()
        .await
        .unwrap();
    assert_eq!(range.concat(), &data[262_000..263_000]);

    assert!(fixture.content.holds(&added.cid).await.unwrap());
    let pins = fixture.content.list_pins(PinFilter::All).await.unwrap();
    assert_eq!(
        (pins[0].cid, pins[0].kind, pins.len()),
        (added.cid, PinType::Recursive, 13)
    );
    assert!(pins[1..].iter().all(|pin| pin.kind == PinType::Indirect));

    // The repo after a restart.
    fixture.content.repo().close().await;
    let Fixture { dir, content } = fixture;
    drop(content);
    let repo = Repo::open(&dir.path().join("repo"), StoreOptions::default()).unwrap();
    let content = Content::new(repo, None, None);
    assert_eq!(read_all(&content, added.cid).await, data);
    assert_eq!(content.list_pins(PinFilter::Roots).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn folders_survive_a_round_trip() {
    let fixture = fixture();
    let root = sample(&fixture);
    let refused = fixture
        .content
        .add_path(&root, false, AddOptions::default())
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("-r"), "{refused}");

    let (events, mut received) = tokio::sync::mpsc::channel(100);
    let options = AddOptions {
        events: Some(events),
        ..AddOptions::default()
    };
    let added = fixture
        .content
        .add_path(&root, true, options)
        .await
        .unwrap();
    assert_eq!(added.size, 700_006);

    let mut names = Vec::new();
    while let Some(event) = received.recv().await {
        if let AddEvent::Added(added) = event {
            names.push(added.path);
        }
    }
    assert_eq!(
        names,
        [
            "tree/a.txt",
            "tree/empty",
            "tree/sub/b",
            "tree/sub/deeper/nothing",
            "tree/sub/deeper",
            "tree/sub/link",
            "tree/sub",
            "tree"
        ]
    );

    let again = fixture
        .content
        .add_path(&root, true, AddOptions::default())
        .await
        .unwrap();
    assert_eq!(again.cid, added.cid);
    let with_hidden = AddOptions {
        hidden: true,
        ..AddOptions::default()
    };
    assert_ne!(
        fixture
            .content
            .add_path(&root, true, with_hidden)
            .await
            .unwrap()
            .cid,
        added.cid
    );

    fs::remove_file(root.join(".hidden")).unwrap();
    let out = fixture.path("out");
    let written = fixture
        .content
        .get_to(&added.cid.into(), &out)
        .await
        .unwrap();
    assert_eq!(
        written,
        Written {
            files: 3,
            bytes: 700_006,
            directories: 4,
            symlinks: 1
        }
    );
    assert_eq!(listing(&out), listing(&root));

    // Again, over existing files.
    fixture
        .content
        .get_to(&added.cid.into(), &out)
        .await
        .unwrap();
    assert_eq!(listing(&out), listing(&root));

    let list = fixture.content.ls(&added.cid.into()).await.unwrap();
    let list: Vec<_> = list
        .iter()
        .map(|e| (e.name.as_str(), e.kind, e.size))
        .collect();
    assert_eq!(
        list,
        [
            ("a.txt", EntryKind::File, 6),
            ("empty", EntryKind::Directory, 0),
            ("sub", EntryKind::Directory, 0)
        ]
    );

    let sub = DagPath {
        root: added.cid,
        segments: vec!["sub".into()],
    };
    let links = fixture.content.ls(&sub).await.unwrap();
    assert_eq!(links[2].target.as_deref(), Some("../a.txt"));

    let file: DagPath = format!("/ipfs/{}/a.txt", added.cid).parse().unwrap();
    let bytes: Vec<Bytes> = fixture.content.cat(file, None).try_collect().await.unwrap();
    assert_eq!(bytes.concat(), b"alpha\n");
    let missing: DagPath = format!("{}/sub/none", added.cid).parse().unwrap();
    assert_eq!(
        fixture.content.resolve(&missing).await.unwrap_err().kind(),
        Kind::NotFound
    );
    let folder = fixture
        .content
        .cat(added.cid, None)
        .next()
        .await
        .unwrap()
        .unwrap_err();
    assert!(folder.to_string().contains("is a directory"), "{folder}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_blocks_are_errors_offline() {
    let fixture = fixture();
    let absent = *Block::new(Codec::Raw, Hash::Sha2_256, &b"absent"[..])
        .unwrap()
        .cid();

    let error = fixture.content.block_get(&absent).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("not found locally; to fetch it from the network, start `ipfs-kit daemon`"),
        "{error}"
    );
    assert_eq!(error.kind(), Kind::NotFound);

    assert!(
        fixture
            .content
            .pin(&absent, PinKind::Recursive, None)
            .await
            .is_err()
    );
    assert!(
        fixture
            .content
            .list_pins(PinFilter::All)
            .await
            .unwrap()
            .is_empty()
    );
    assert!(!fixture.content.holds(&absent).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dag_with_a_missing_block_is_not_held() {
    let fixture = fixture();
    let options = AddOptions {
        pin: false,
        ..AddOptions::default()
    };
    let added = fixture
        .content
        .add_bytes(noise(600_000), options)
        .await
        .unwrap();
    assert!(fixture.content.holds(&added.cid).await.unwrap());
    assert!(
        fixture
            .content
            .list_pins(PinFilter::All)
            .await
            .unwrap()
            .is_empty()
    );

    let links = fixture
        .content
        .repo()
        .blocks()
        .links(&added.cid)
        .await
        .unwrap()
        .unwrap();
    fixture
        .content
        .repo()
        .blocks()
        .remove(vec![links[1]])
        .await
        .unwrap();

    assert!(!fixture.content.holds(&added.cid).await.unwrap());
    assert!(
        fixture
            .content
            .pin(&added.cid, PinKind::Recursive, None)
            .await
            .is_err()
    );

    fixture
        .content
        .pin(&added.cid, PinKind::Direct, None)
        .await
        .unwrap();
    let pins = fixture.content.list_pins(PinFilter::All).await.unwrap();
    assert_eq!(
        pins,
        [PinEntry {
            cid: added.cid,
            kind: PinType::Direct,
            name: None,
            via: None
        }]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_one_chunk_or_none_are_added_as_trickle_trees() {
    let fixture = fixture();
    for (name, bytes) in [("none", ""), ("one", "one chunk")] {
        fs::write(fixture.path(name), bytes).unwrap();
        let params = ImportParams {
            layout: dag::Layout::Trickle,
            ..ImportParams::default()
        };
        let options = AddOptions {
            params,
            ..AddOptions::default()
        };

        let added = fixture
            .content
            .add_path(&fixture.path(name), false, options)
            .await
            .unwrap();
        assert_eq!(
            read_all(&fixture.content, added.cid).await,
            bytes.as_bytes()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_stored_as_raw_still_has_links_under_its_own_codec() {
    let other = fixture();
    let fixture = fixture();
    let added = other
        .content
        .add_bytes(noise(600_000), AddOptions::default())
        .await
        .unwrap();
    let children = other
        .content
        .repo()
        .blocks()
        .links(&added.cid)
        .await
        .unwrap()
        .unwrap();
    let root = other.content.block_get(&added.cid).await.unwrap();

    let raw = fixture
        .content
        .block_put(root, BlockFormat::default(), true)
        .await
        .unwrap();
    assert_eq!(raw.hash(), added.cid.hash());
    assert!(fixture.content.holds(&raw).await.unwrap());
    assert!(
        !fixture.content.holds(&added.cid).await.unwrap(),
        "its leaves are not here"
    );
    let refused = fixture
        .content
        .pin(&added.cid, PinKind::Recursive, None)
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), Kind::NotFound);
    assert!(fixture.content.pinned(&added.cid).unwrap().is_none());

    for child in &children {
        let data = other.content.block_get(child).await.unwrap();
        let format = BlockFormat {
            codec: Codec::from(child.codec()),
            ..BlockFormat::default()
        };
        fixture
            .content
            .block_put(data, format, false)
            .await
            .unwrap();
    }

    assert!(
        fixture
            .content
            .pin(&added.cid, PinKind::Recursive, None)
            .await
            .unwrap()
    );
    let indirect = fixture
        .content
        .list_pins(PinFilter::Only(PinType::Indirect))
        .await
        .unwrap();
    assert_eq!(indirect.len(), children.len());
    assert_eq!(read_all(&fixture.content, added.cid).await, noise(600_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_are_added_listed_and_removed() {
    let fixture = fixture();
    let added = fixture
        .content
        .add_bytes(noise(600_000), AddOptions::default())
        .await
        .unwrap();
    let child = fixture
        .content
        .repo()
        .blocks()
        .links(&added.cid)
        .await
        .unwrap()
        .unwrap()[0];

    assert!(
        !fixture
            .content
            .pin(&added.cid, PinKind::Recursive, None)
            .await
            .unwrap(),
        "it was pinned before"
    );

    let refused = fixture.content.unpin(&child, None).await.unwrap_err();
    assert_eq!(refused.kind(), Kind::NotFound);
    assert!(
        fixture
            .content
            .unpin(&added.cid, Some(PinKind::Direct))
            .await
            .is_err()
    );

    fixture
        .content
        .unpin(&added.cid, Some(PinKind::Recursive))
        .await
        .unwrap();
    assert!(fixture.content.pinned(&added.cid).unwrap().is_none());
    assert!(fixture.content.unpin(&added.cid, None).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_are_stored_and_read() {
    let fixture = fixture();
    let cid = fixture
        .content
        .block_put("hello world", BlockFormat::default(), false)
        .await
        .unwrap();
    assert_eq!(
        cid.to_string(),
        "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"
    );
    assert_eq!(
        fixture.content.block_get(&cid).await.unwrap(),
        "hello world"
    );
    assert_eq!(fixture.content.block_stat(&cid).await.unwrap(), 11);

    let pb = BlockFormat {
        codec: Codec::DagPb,
        hash: Hash::Sha2_256,
        version: 0,
    };
    // Invalid dag-pb is stored, as in Kubo, but not as a node without links.
    let odd = fixture
        .content
        .block_put("hello world", pb, false)
        .await
        .unwrap();
    assert_eq!(
        fixture.content.block_get(&odd).await.unwrap(),
        "hello world"
    );
    let error = fixture
        .content
        .pin(&odd, PinKind::Recursive, None)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("malformed dag-pb"), "{error}");

    let empty = dag::dir::DirBuilder::new()
        .build(&ImportParams::default())
        .unwrap()
        .0
        .block;
    assert_eq!(
        fixture
            .content
            .block_put(empty.data().clone(), pb, true)
            .await
            .unwrap(),
        *empty.cid()
    );
}
