//! Tests of adding, reading, extracting and pinning over an offline repo.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use super::*;
use crate::{
    base::{Block, Codec, HasKind, Hash, Kind, LinkedBlock},
    dag::{self, DagError, DagPath, ImportParams, pb, unixfs},
    store::{PinKind, Repo, StoreOptions},
};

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
    let (events, mut told) = tokio::sync::mpsc::channel(100);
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
    while let Some(event) = told.recv().await {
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
async fn a_single_file_is_written_to_the_output_path() {
    let fixture = fixture();
    let added = fixture
        .content
        .add_bytes("hello world", AddOptions::default())
        .await
        .unwrap();
    let path: DagPath = added.cid.into();
    fixture
        .content
        .get_to(&path, &fixture.path("plain"))
        .await
        .unwrap();
    assert_eq!(fs::read(fixture.path("plain")).unwrap(), b"hello world");
    fs::create_dir(fixture.path("folder")).unwrap();
    fixture
        .content
        .get_to(&path, &fixture.path("folder"))
        .await
        .unwrap();
    assert_eq!(
        fs::read(fixture.path("folder").join(added.cid.to_string())).unwrap(),
        b"hello world"
    );
    fs::write(fixture.path("victim"), "mine").unwrap();
    symlink(fixture.path("victim"), fixture.path("way")).unwrap();
    let refused = fixture
        .content
        .get_to(&path, &fixture.path("way"))
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), Kind::Denied);
    assert_eq!(fs::read(fixture.path("victim")).unwrap(), b"mine");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tar_stream_is_what_get_writes() {
    let fixture = fixture();
    let root = sample(&fixture);
    fs::write(root.join("n".repeat(200)), "long").unwrap();
    let added = fixture
        .content
        .add_path(&root, true, AddOptions::default())
        .await
        .unwrap();
    let name = added.cid.to_string();
    let pieces = fixture
        .content
        .tar(added.cid, &name, TarMetadata::Fractions)
        .map_err(std::io::Error::other);
    extract_tar(pieces, &fixture.path("out"), PathBuf::from(&name))
        .await
        .unwrap();
    fs::remove_file(root.join(".hidden")).unwrap();
    assert_eq!(listing(&fixture.path("out")), listing(&root));
    // Compare with the system's tar, if installed.
    let bytes: Vec<Bytes> = fixture
        .content
        .tar(added.cid, &name, TarMetadata::Fractions)
        .try_collect()
        .await
        .unwrap();
    fs::write(fixture.path("x.tar"), bytes.concat()).unwrap();
    fs::create_dir(fixture.path("by-tar")).unwrap();
    let mut tar = std::process::Command::new("tar");
    match tar
        .arg("xf")
        .arg(fixture.path("x.tar"))
        .current_dir(fixture.path("by-tar"))
        .status()
    {
        Ok(status) => {
            assert!(status.success());
            assert_eq!(listing(&fixture.path("by-tar").join(name)), listing(&root));
        }
        Err(_) => dag::vectors::loudly("SKIPPED: no tar on this machine"),
    }
}

fn path(text: &str) -> Vec<Vec<u8>> {
    text.split('/')
        .map(|name| name.as_bytes().to_vec())
        .collect()
}

fn file(at: &str, data: &'static str) -> Vec<Result<TreeEvent, ContentError>> {
    let size = data.len() as u64;
    vec![
        Ok(TreeEvent::File {
            path: path(at),
            size,
        }),
        Ok(TreeEvent::Data(Bytes::from_static(data.as_bytes()))),
    ]
}

fn link(at: &str, target: &str) -> Vec<Result<TreeEvent, ContentError>> {
    vec![Ok(TreeEvent::Symlink {
        path: path(at),
        target: target.as_bytes().to_vec(),
    })]
}

fn folder(at: &str) -> Vec<Result<TreeEvent, ContentError>> {
    vec![Ok(TreeEvent::Dir { path: path(at) })]
}

#[tokio::test(flavor = "multi_thread")]
async fn extraction_never_leaves_the_output_folder() {
    let dir = tempfile::tempdir().unwrap();
    let outside = dir.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("victim"), "mine").unwrap();
    let away = outside.display().to_string();
    for (case, events) in [
        (
            "a file through a link",
            [link("l", &away), file("l/victim", "x")].concat_results(),
        ),
        (
            "a folder through a link",
            [link("l", &away), folder("l/new")].concat_results(),
        ),
        (
            "a link through a link",
            [link("l", &away), link("l/new", "x")].concat_results(),
        ),
        (
            "a folder over a link",
            [link("l", &away), folder("l"), file("l/victim", "x")].concat_results(),
        ),
        (
            "a file over a link",
            [link("l", &format!("{away}/victim")), file("l", "x")].concat_results(),
        ),
        (
            "a relative link",
            [link("l", "../outside"), file("l/victim", "x")].concat_results(),
        ),
        ("up", file("../outside/victim", "x")),
        (
            "up inside",
            [folder("a"), file("a/../../outside/victim", "x")].concat_results(),
        ),
        ("absolute", file("/victim", "x")),
        ("a NUL", file("a\0b", "x")),
        ("nothing", file("", "x")),
        ("a dot", file(".", "x")),
    ] {
        // Into an existing folder, where files are renamed one by one, and into a new one.
        let out = dir.path().join(case.replace(' ', "-"));
        fs::create_dir(&out).unwrap();
        let all = |events: Vec<_>| {
            stream::iter(std::iter::once(Ok(TreeEvent::Dir { path: Vec::new() })).chain(events))
        };
        let new = out.join("new");
        let again: Vec<_> = events
            .iter()
            .map(|event| Ok(event.as_ref().unwrap().clone()))
            .collect();
        for (events, to) in [(events, &out), (again, &new)] {
            let refused = extract(all(events), to, "name".into()).await;
            assert!(refused.is_err(), "{case} was written");
            assert_eq!(
                listing(&outside),
                [("victim".to_owned(), "mine".to_owned())],
                "{case}"
            );
            assert!(
                listing(&out).iter().all(|(name, _)| !name.contains("part")),
                "{case} left something behind"
            );
        }
        assert!(!new.exists(), "{case}");
    }
}

trait ConcatResults {
    fn concat_results(self) -> Vec<Result<TreeEvent, ContentError>>;
}

impl<const N: usize> ConcatResults for [Vec<Result<TreeEvent, ContentError>>; N] {
    fn concat_results(self) -> Vec<Result<TreeEvent, ContentError>> {
        self.into_iter().flatten().collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dag_with_malicious_names_writes_nothing() {
    let fixture = fixture();
    let leaf = fixture
        .content
        .add_bytes("x", AddOptions::default())
        .await
        .unwrap();
    for name in ["..", "../victim", "/etc/x", "a/b", "", ".", "a\0"] {
        let links = vec![pb::PbLink {
            cid: leaf.cid,
            name: name.into(),
            tsize: 9,
        }];
        let data = unixfs::UnixFs::new(unixfs::DataType::Directory).encode();
        let block = Block::new_v0(
            pb::PbNode {
                links,
                data: Some(data.into()),
            }
            .encode(),
        )
        .unwrap();
        let cid = *block.cid();
        fixture
            .content
            .repo()
            .blocks()
            .put(vec![LinkedBlock {
                block,
                links: vec![leaf.cid],
            }])
            .await
            .unwrap();
        let out = fixture.path("out");
        let refused = fixture.content.get_to(&cid.into(), &out).await.unwrap_err();
        assert!(
            matches!(refused, ContentError::Dag(DagError::BadName { .. })),
            "{name:?}: {refused}"
        );
        assert!(!out.exists(), "{name:?}");
        let tar: Result<Vec<Bytes>, _> = fixture
            .content
            .tar(cid, "root", TarMetadata::Fractions)
            .try_collect()
            .await;
        assert!(tar.is_err(), "{name:?}");
    }
    assert!(!fixture.path("victim").exists());
}

/// A new output folder appears complete or not at all, and no temporary files remain.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_output_folder_appears_atomically() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    let root = || Ok(TreeEvent::Dir { path: Vec::new() });
    let parts = [folder("a"), file("a/b", "new"), link("a/l", "b")].concat_results();
    let broken = || {
        Err(ContentError::Internal {
            what: "the other end is gone".into(),
        })
    };
    let failing = stream::iter([root()].into_iter().chain(parts).chain([broken()]));
    assert!(extract(failing, &out, "n".into()).await.is_err());
    let twice = stream::iter(
        [root()]
            .into_iter()
            .chain([file("a", "1"), file("a", "2")].concat_results()),
    );
    assert_eq!(
        extract(twice, &out, "n".into()).await.unwrap_err().kind(),
        Kind::Conflict
    );
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        0,
        "temporary files remain"
    );
    // It does not exist during the write; a folder created meanwhile is not replaced.
    let parts = [folder("a"), file("a/b", "new")].concat_results();
    let target = out.clone();
    let beside = dir.path().to_owned();
    let taken = stream::iter([root()].into_iter().chain(parts)).chain(stream::once(async move {
        while fs::read_dir(&beside).unwrap().count() == 0 {
            tokio::task::yield_now().await;
        }
        assert!(!target.exists());
        fs::create_dir(&target).unwrap();
        fs::write(target.join("theirs"), "x").unwrap();
        Ok(TreeEvent::Dir { path: path("z") })
    }));
    assert_eq!(
        extract(taken, &out, "n".into()).await.unwrap_err().kind(),
        Kind::Conflict
    );
    let there: Vec<_> = listing(&out).into_iter().map(|item| item.0).collect();
    assert_eq!(there, ["theirs"]);
    fs::remove_dir_all(&out).unwrap();
    let parts = [folder("a"), file("a/b", "new"), link("a/l", "b")].concat_results();
    let written = extract(
        stream::iter([root()].into_iter().chain(parts)),
        &out,
        "n".into(),
    )
    .await
    .unwrap();
    assert_eq!(
        (
            written.files,
            written.directories,
            written.symlinks,
            written.bytes
        ),
        (1, 2, 1, 3)
    );
    assert_eq!(fs::read(out.join("a/b")).unwrap(), b"new");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_files_are_replaced_and_other_types_refused() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    fs::create_dir_all(out.join("folder")).unwrap();
    fs::write(out.join("plain"), "old").unwrap();
    let root = || Ok(TreeEvent::Dir { path: Vec::new() });
    let run = |events: Vec<_>| {
        let out = out.clone();
        async move {
            extract(
                stream::iter(std::iter::once(root()).chain(events)),
                &out,
                "n".into(),
            )
            .await
        }
    };
    run(file("plain", "new")).await.unwrap();
    assert_eq!(fs::read(out.join("plain")).unwrap(), b"new");
    assert_eq!(
        run(file("folder", "x")).await.unwrap_err().kind(),
        Kind::Conflict
    );
    assert_eq!(
        run(folder("plain")).await.unwrap_err().kind(),
        Kind::Conflict
    );
    assert_eq!(
        run(link("plain", "x")).await.unwrap_err().kind(),
        Kind::Conflict
    );
    let short = vec![
        Ok(TreeEvent::File {
            path: path("short"),
            size: 10,
        }),
        Ok(TreeEvent::Data("abc".into())),
    ];
    assert!(run(short).await.is_err());
    let long = vec![
        Ok(TreeEvent::File {
            path: path("long"),
            size: 1,
        }),
        Ok(TreeEvent::Data("abc".into())),
    ];
    assert!(run(long).await.is_err());
    let names: Vec<String> = listing(&out).into_iter().map(|item| item.0).collect();
    assert_eq!(names, ["folder", "plain"]);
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
            .contains("was not found locally; to ask the network, run 'ipfs-kit daemon'"),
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
    let (fixture, other) = (fixture(), fixture());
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

#[tokio::test(flavor = "multi_thread")]
async fn a_tree_is_built_from_items_in_any_order() {
    let fixture = fixture();
    let once = |text: &'static str| stream::iter([Ok(Bytes::from_static(text.as_bytes()))]);
    let mut tree = fixture.content.add_tree(AddOptions::default()).unwrap();
    tree.file(b"d/b", NO_ATTRIBUTES, once("2")).await.unwrap();
    tree.dir(b"d/e", NO_ATTRIBUTES).await.unwrap();
    tree.file(b"c", NO_ATTRIBUTES, once("3")).await.unwrap();
    tree.file(b"d/a", NO_ATTRIBUTES, once("1")).await.unwrap();
    assert!(
        tree.file(b"d/../x", NO_ATTRIBUTES, once("1"))
            .await
            .is_err()
    );
    assert!(tree.file(b"", NO_ATTRIBUTES, once("1")).await.is_err());
    let roots = tree.finish().await.unwrap();
    assert_eq!(
        roots.iter().map(|r| r.path.as_str()).collect::<Vec<_>>(),
        ["c", "d"]
    );
    assert_eq!(
        fixture
            .content
            .list_pins(PinFilter::Roots)
            .await
            .unwrap()
            .len(),
        2
    );
    fs::create_dir_all(fixture.path("d/e")).unwrap();
    fs::write(fixture.path("d/a"), "1").unwrap();
    fs::write(fixture.path("d/b"), "2").unwrap();
    let same = fixture
        .content
        .add_path(&fixture.path("d"), true, AddOptions::default())
        .await
        .unwrap();
    assert_eq!(same.cid, roots[1].cid);

    let wrapping = AddOptions {
        only_hash: true,
        wrap: true,
        ..AddOptions::default()
    };
    let mut tree = fixture.content.add_tree(wrapping).unwrap();
    tree.file(b"c", NO_ATTRIBUTES, once("3")).await.unwrap();
    let wrapped = tree.finish().await.unwrap();
    assert_eq!((wrapped.len(), wrapped[0].path.as_str()), (1, ""));
    assert!(
        !fixture
            .content
            .repo()
            .blocks()
            .has(&wrapped[0].cid)
            .await
            .unwrap(),
        "only hashed"
    );
}

/// Duplicate names are found at the latest when their folder is built, in any order of items.
#[tokio::test(flavor = "multi_thread")]
async fn duplicate_names_are_refused() {
    let fixture = fixture();
    let once = || stream::iter([Ok(Bytes::from_static(b"x"))]);
    for paths in [
        ["d/a", "d/a"],
        ["a", "a"],
        ["a/b", "a"],
        ["a", "a/b"],
        ["d/a", "d/a/b"],
        ["d/a/b", "d/a"],
    ] {
        for wrap in [false, true] {
            let mut tree = fixture
                .content
                .add_tree(AddOptions {
                    wrap,
                    ..AddOptions::default()
                })
                .unwrap();
            let adding = async {
                for path in paths {
                    tree.file(path.as_bytes(), NO_ATTRIBUTES, once()).await?;
                }
                tree.finish().await
            };
            assert!(adding.await.is_err(), "{paths:?} {wrap}");
        }
    }
    assert!(
        fixture
            .content
            .list_pins(PinFilter::All)
            .await
            .unwrap()
            .is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_are_recorded_on_request() {
    let fixture = fixture();
    let root = sample(&fixture);
    fs::set_permissions(
        root.join("a.txt"),
        std::os::unix::fs::PermissionsExt::from_mode(0o4751),
    )
    .unwrap();
    let add = async |options: AddOptions| {
        fixture
            .content
            .add_path(&root, true, options)
            .await
            .unwrap()
            .cid
    };
    let node = async |path: String| {
        let cid = fixture
            .content
            .resolve(&path.parse().unwrap())
            .await
            .unwrap();
        let data = fixture.content.block_get(&cid).await.unwrap();
        unixfs::UnixFs::decode(&pb::PbNode::decode(&data).unwrap().data.unwrap())
            .unwrap()
            .attributes()
    };
    let plain = add(AddOptions::default()).await;
    assert_eq!(node(format!("{plain}/a.txt")).await, NO_ATTRIBUTES);
    let kept = add(AddOptions {
        preserve_mode: true,
        preserve_mtime: true,
        ..AddOptions::default()
    })
    .await;
    let attributes = node(format!("{kept}/a.txt")).await;
    assert_eq!(attributes.mode, Some(0o4751));
    let modified = fs::metadata(root.join("a.txt"))
        .unwrap()
        .modified()
        .unwrap();
    let modified = modified.duration_since(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(
        attributes.mtime,
        Some((modified.as_secs() as i64, modified.subsec_nanos()))
    );
    assert!(node(format!("{kept}/sub/link")).await.mode.is_none());
    assert!(
        node(format!("{kept}/sub")).await.mode.is_some()
            && node(kept.to_string()).await.mode.is_some()
    );
    // A chunked file records attributes in its root, and set attributes override found ones.
    let set = unixfs::Attributes {
        mode: Some(0o600),
        mtime: Some((-5, 7)),
    };
    let all = add(AddOptions {
        preserve_mode: true,
        set,
        ..AddOptions::default()
    })
    .await;
    for path in ["", "/a.txt", "/sub", "/sub/b", "/empty"] {
        assert_eq!(node(format!("{all}{path}")).await, set, "{path}");
    }
    assert_eq!(
        node(format!("{all}/sub/link")).await,
        unixfs::Attributes { mode: None, ..set }
    );
    // A set mode of 0 overrides the found mode, and is recorded only for folders.
    let none = unixfs::Attributes {
        mode: Some(0),
        mtime: None,
    };
    let bare = add(AddOptions {
        preserve_mode: true,
        set: none,
        ..AddOptions::default()
    })
    .await;
    assert_eq!(
        (
            node(bare.to_string()).await,
            node(format!("{bare}/a.txt")).await
        ),
        (none, NO_ATTRIBUTES)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_folders_are_skipped_on_request() {
    let fixture = fixture();
    fs::create_dir_all(fixture.path("d/empty/inner")).unwrap();
    fs::create_dir_all(fixture.path("e/empty")).unwrap();
    fs::create_dir_all(fixture.path("f")).unwrap();
    let options = AddOptions {
        empty_dirs: false,
        ..AddOptions::default()
    };
    let names = async |name: &str| {
        let root = fixture
            .content
            .add_path(&fixture.path(name), true, options.clone())
            .await
            .unwrap();
        fixture
            .content
            .ls(&root.cid.into())
            .await
            .unwrap()
            .into_iter()
            .map(|e| e.name)
            .collect::<Vec<_>>()
    };
    // As in Kubo, a folder that contains an empty folder is not empty; the root is always added.
    assert_eq!(names("d").await, ["empty"]);
    assert!(names("e").await.is_empty() && names("f").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_input_pins_nothing() {
    let fixture = fixture();
    let pieces = [
        Ok(Bytes::from_static(b"abc")),
        Err(std::io::Error::other("gone")),
    ];
    let failed = fixture
        .content
        .add_stream(stream::iter(pieces), AddOptions::default())
        .await
        .unwrap_err();
    assert!(matches!(failed, ContentError::Input(_)));
    assert!(
        fixture
            .content
            .list_pins(PinFilter::All)
            .await
            .unwrap()
            .is_empty()
    );
    let absent = fixture
        .content
        .add_path(&fixture.path("nowhere"), true, AddOptions::default())
        .await
        .unwrap_err();
    assert_eq!(absent.kind(), Kind::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn sockets_are_refused() {
    let fixture = fixture();
    fs::create_dir(fixture.path("d")).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(fixture.path("d/s")).unwrap();
    let refused = fixture
        .content
        .add_path(&fixture.path("d"), true, AddOptions::default())
        .await
        .unwrap_err();
    assert!(
        matches!(refused, ContentError::UnsupportedFile { .. }),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_folders_are_sharded_and_readable() {
    let fixture = fixture();
    let name = |i: usize| format!("{i:04}-{}", "n".repeat(60));
    let mut tree = fixture.content.add_tree(AddOptions::default()).unwrap();
    let item = |i: usize| stream::iter([Ok(Bytes::from(i.to_string()))]);
    for i in 0..3000 {
        tree.file(
            format!("big/{}", name(i)).as_bytes(),
            NO_ATTRIBUTES,
            item(i),
        )
        .await
        .unwrap();
    }
    let root = tree.finish().await.unwrap().remove(0);
    let list = fixture.content.ls(&root.cid.into()).await.unwrap();
    let names: Vec<String> = list.into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, (0..3000).map(name).collect::<Vec<_>>());
    let file: DagPath = format!("{}/{}", root.cid, name(1234)).parse().unwrap();
    assert_eq!(fixture.content.cat_all(file, 10).await.unwrap(), "1234");
    let none: DagPath = format!("{}/none", root.cid).parse().unwrap();
    assert_eq!(
        fixture.content.resolve(&none).await.unwrap_err().kind(),
        Kind::NotFound
    );
    let error = fixture.content.cat_all(root.cid, 10).await.unwrap_err();
    assert!(
        error.to_string().contains("is a directory, not a file"),
        "{error}"
    );
    let written = fixture
        .content
        .get_to(&root.cid.into(), &fixture.path("out"))
        .await
        .unwrap();
    assert_eq!((written.files, written.bytes), (3000, root.size));
    assert!(fixture.content.holds(&root.cid).await.unwrap());
}
