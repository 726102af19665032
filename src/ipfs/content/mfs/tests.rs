//! Tests of the files tree over an offline repo.

mod boxo;
mod shapes;

use std::io;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Codec, HasKind, Hash, Kind,
    dag::{
        Chunking, ImportParams,
        pb::{PbLink, PbNode},
        read::UnixFsNode,
        unixfs::{Attributes, DataType, UnixFs},
    },
};
use ipfs_kit_store::{Repo, StoreOptions};

use super::*;
use crate::content::{AddOptions, BlockFormat};

struct Fixture {
    dir: tempfile::TempDir,
    content: Content,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    Fixture {
        content: open(&dir),
        dir,
    }
}

fn open(dir: &tempfile::TempDir) -> Content {
    Content::new(
        Repo::open(&dir.path().join("repo"), StoreOptions::default()).unwrap(),
        None,
        None,
    )
}

impl Fixture {
    fn files(&self) -> Mfs {
        self.content.files()
    }

    /// The same repo after a crash.
    async fn reopen(self) -> Fixture {
        let Fixture { dir, content } = self;
        drop(content);
        Fixture {
            content: open(&dir),
            dir,
        }
    }
}

fn path(text: &str) -> FilesPath {
    FilesPath::parse(text).unwrap()
}

/// The same pseudo-random bytes as the boxo reference program.
fn noise(seed: u64, size: usize) -> Bytes {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..size).map(|_| next()).collect::<Vec<u8>>().into()
}

fn pieces(bytes: impl Into<Bytes>) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let bytes = bytes.into();
    let pieces: Vec<_> = bytes
        .chunks(70_001)
        .map(|piece| Ok(Bytes::copy_from_slice(piece)))
        .collect();
    stream::iter(pieces)
}

async fn put(files: &Mfs, at: &str, bytes: &'static str) {
    let options = WriteOptions {
        create: true,
        parents: true,
        truncate: true,
        ..WriteOptions::default()
    };
    files
        .write(&path(at), &options, pieces(bytes), true)
        .await
        .unwrap();
}

async fn get(files: &Mfs, at: &str) -> Vec<u8> {
    let stream = files.read(&path(at), 0, None).await.unwrap();
    stream.try_collect::<Vec<_>>().await.unwrap().concat()
}

async fn names(files: &Mfs, at: &str) -> Vec<String> {
    let stream = files.ls(&path(at), true).await.unwrap();
    let mut names: Vec<String> = stream
        .map_ok(|entry| entry.name)
        .try_collect()
        .await
        .unwrap();
    names.sort();
    names
}

fn style(version: &str, hash: &str) -> NodeStyle {
    let hash = match hash {
        "-" => Hash::Sha2_256,
        "sha2-512" => Hash::Sha2_512,
        "blake2b-256" => Hash::Blake2b(0xb220),
        other => panic!("{other}"),
    };
    NodeStyle {
        cid_version: version.parse().unwrap(),
        hash,
    }
}

#[tokio::test]
async fn flushed_changes_survive_a_crash() {
    let fixture = fixture();
    let files = fixture.files();
    assert_eq!(
        files.root().unwrap().to_string(),
        "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"
    );
    assert!(names(&files, "/").await.is_empty());

    put(&files, "/a/kept", "kept").await;
    let durable = files.root().unwrap();
    let lazy = DirOptions::default();
    files.mkdir(&path("/later"), &lazy, false).await.unwrap();
    assert_eq!(
        names(&files, "/").await,
        ["a", "later"],
        "it is seen at once"
    );
    assert_eq!(
        fixture.content.repo().files_root().unwrap(),
        Some(durable),
        "and not yet durable"
    );

    drop(files);
    let fixture = fixture.reopen().await;
    let files = fixture.files();
    assert_eq!(files.root().unwrap(), durable);
    assert_eq!(get(&files, "/a/kept").await, b"kept");

    // A flushed change also makes earlier ones durable.
    files.mkdir(&path("/later"), &lazy, false).await.unwrap();
    put(&files, "/now", "now").await;
    files.mkdir(&path("/latest"), &lazy, false).await.unwrap();
    let cid = files.flush(&path("/now")).await.unwrap();
    assert_eq!(cid, files.stat("/now", false).await.unwrap().cid);
    drop(files);
    let fixture = fixture.reopen().await;
    assert_eq!(
        names(&fixture.files(), "/").await,
        ["a", "later", "latest", "now"]
    );

    for n in 0..MAX_UNFLUSHED {
        fixture
            .files()
            .mkdir(
                &path(&format!("/many/{n}")),
                &DirOptions {
                    parents: true,
                    ..lazy.clone()
                },
                false,
            )
            .await
            .unwrap();
    }
    let refused = fixture
        .files()
        .mkdir(&path("/one-more"), &lazy, false)
        .await
        .unwrap_err();
    assert!(
        matches!(refused, ContentError::Mfs(MfsError::Unflushed { .. })),
        "{refused}"
    );

    fixture
        .files()
        .mkdir(&path("/one-more"), &lazy, true)
        .await
        .unwrap();
    fixture
        .files()
        .mkdir(&path("/and-on"), &lazy, false)
        .await
        .unwrap();
}

#[tokio::test]
async fn refused_operations_change_nothing() {
    let fixture = fixture();
    let files = fixture.files();
    put(&files, "/d/f", "content").await;
    put(&files, "/other", "other").await;
    let root = files.root().unwrap();

    let p = path;
    let dir = DirOptions::default();
    let cp = CpOptions::default();
    let missing = "/ipfs/QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn/nothing";
    let write = |create| WriteOptions {
        create,
        ..WriteOptions::default()
    };
    let broken = || {
        stream::iter([
            Ok(Bytes::from_static(b"half")),
            Err(io::Error::other("it broke off")),
        ])
    };

    let refused = [
        (
            "a directory above is missing",
            files.mkdir(&p("/x/y"), &dir, true).await,
            Kind::NotFound,
        ),
        (
            "it is there",
            files.mkdir(&p("/d"), &dir, true).await,
            Kind::Conflict,
        ),
        (
            "a file is there",
            files
                .mkdir(
                    &p("/d/f"),
                    &DirOptions {
                        parents: true,
                        ..dir.clone()
                    },
                    true,
                )
                .await,
            Kind::Conflict,
        ),
        (
            "a file is no directory",
            files.mkdir(&p("/d/f/g"), &dir, true).await,
            Kind::Invalid,
        ),
        (
            "it is there",
            files.cp("/other", &p("/d/f"), &cp, true).await,
            Kind::Conflict,
        ),
        (
            "a directory is not replaced",
            files
                .cp(
                    "/other",
                    &p("/d"),
                    &CpOptions {
                        force: true,
                        ..cp.clone()
                    },
                    true,
                )
                .await,
            Kind::Invalid,
        ),
        (
            "the source is missing",
            files.cp("/nothing", &p("/n"), &cp, true).await,
            Kind::NotFound,
        ),
        (
            "the source is missing",
            files.cp(missing, &p("/n"), &cp, true).await,
            Kind::NotFound,
        ),
        (
            "into itself",
            files.mv(&p("/d"), &p("/d/e"), true).await,
            Kind::Invalid,
        ),
        (
            "into itself",
            files
                .mv(&p("/d"), &p("/d"), true)
                .await
                .and(Err(MfsError::IntoItself {
                    path: "as it was".into(),
                }
                .into())),
            Kind::Invalid,
        ),
        (
            "the root",
            files.mv(&p("/"), &p("/d/e"), true).await,
            Kind::Invalid,
        ),
        (
            "nothing to write",
            files
                .write(&p("/nothing"), &write(false), pieces("x"), true)
                .await,
            Kind::NotFound,
        ),
        (
            "a directory",
            files.write(&p("/d"), &write(true), pieces("x"), true).await,
            Kind::Invalid,
        ),
        (
            "the input broke",
            files.write(&p("/d/f"), &write(true), broken(), true).await,
            Kind::Bug,
        ),
        (
            "the root",
            files.chcid(&p("/"), None, true).await,
            Kind::Invalid,
        ),
        (
            "a file",
            files.chcid(&p("/d/f"), Some(style("1", "-")), true).await,
            Kind::Invalid,
        ),
        (
            "nothing there",
            files.chmod(&p("/nothing"), 0o644, true).await,
            Kind::NotFound,
        ),
        (
            "a file",
            files
                .chroot(Some(files.stat("/d/f", false).await.unwrap().cid))
                .await
                .map(drop),
            Kind::Invalid,
        ),
    ];

    for (why, outcome, kind) in refused {
        assert_eq!(outcome.expect_err(why).kind(), kind, "{why}");
        assert_eq!(files.root().unwrap(), root, "{why}");
    }

    assert_eq!(
        files
            .read(&p("/d/f"), 8, None)
            .await
            .err()
            .unwrap()
            .to_string(),
        "offset was past end of file (8 > 7)"
    );
    assert_eq!(
        files.read(&p("/d"), 0, None).await.err().unwrap().kind(),
        Kind::Invalid
    );

    let failures = files
        .rm(
            &["/d".into(), "/nothing".into(), "/".into(), "d".into()],
            false,
            false,
        )
        .await
        .unwrap();
    assert_eq!(failures.len(), 4, "{failures:?}");
    assert_eq!(files.root().unwrap(), root);

    // Removable paths are removed even if others fail.
    let failures = files
        .rm(&["/d".into(), "/other".into()], false, false)
        .await
        .unwrap();
    assert!(
        failures.len() == 1 && failures[0].contains("use -r to remove directories"),
        "{failures:?}"
    );
    assert_eq!(names(&files, "/").await, ["d"]);
    assert!(
        files
            .rm(
                &["/d/f/x".into(), "/nothing".into(), "/d".into()],
                false,
                true
            )
            .await
            .unwrap()
            .is_empty()
    );
    assert!(names(&files, "/").await.is_empty());
}

#[tokio::test]
async fn files_are_read_and_written_in_parts() {
    let fixture = fixture();
    let files = fixture.files();
    let model = |at: usize, len: usize| noise(7, 3_000_000).slice(at..at + len).to_vec();

    let create = WriteOptions {
        create: true,
        count: Some(2_500_000),
        ..WriteOptions::default()
    };
    files
        .write(&path("/f"), &create, pieces(noise(7, 3_000_000)), true)
        .await
        .unwrap();
    assert_eq!(
        get(&files, "/f").await,
        model(0, 2_500_000),
        "no more than was asked for"
    );
    let part = files.read(&path("/f"), 262_140, Some(10)).await.unwrap();
    assert_eq!(
        part.try_collect::<Vec<_>>().await.unwrap().concat(),
        model(262_140, 10)
    );

    let over = WriteOptions {
        offset: 1_000_000,
        ..WriteOptions::default()
    };
    files
        .write(&path("/f"), &over, pieces(&b"over"[..]), true)
        .await
        .unwrap();
    let mut want = model(0, 2_500_000);
    want[1_000_000..1_000_004].copy_from_slice(b"over");
    assert_eq!(get(&files, "/f").await, want);

    // A small file from `add` has its bytes in the root node; appended bytes are in child nodes,
    // and both can be overwritten.
    put(&files, "/g", "").await;
    let added = fixture
        .content
        .add_bytes(
            &b"hello"[..],
            AddOptions {
                pin: false,
                ..AddOptions::default()
            },
        )
        .await
        .unwrap();
    files
        .cp(
            &format!("/ipfs/{}", added.cid),
            &path("/h"),
            &CpOptions::default(),
            true,
        )
        .await
        .unwrap();

    for (offset, bytes, after) in [
        (5, " world", "hello world"),
        (7, "X", "hello wXrld"),
        (3, "p me", "help meXrld"),
    ] {
        let options = WriteOptions {
            offset,
            ..WriteOptions::default()
        };
        files
            .write(&path("/h"), &options, pieces(bytes), true)
            .await
            .unwrap();
        assert_eq!(get(&files, "/h").await, after.as_bytes());
    }

    let options = WriteOptions {
        offset: 10_000,
        create: true,
        ..WriteOptions::default()
    };
    files
        .write(&path("/sparse"), &options, pieces("end"), true)
        .await
        .unwrap();
    assert_eq!(
        get(&files, "/sparse").await,
        [&[0; 10_000][..], b"end"].concat()
    );

    let far = WriteOptions {
        offset: u64::MAX - 1,
        create: true,
        ..WriteOptions::default()
    };
    let refused = files
        .write(&path("/far"), &far, pieces("end"), true)
        .await
        .unwrap_err();
    assert!(
        matches!(refused, ContentError::Mfs(MfsError::Gap { .. })),
        "{refused}"
    );
}

/// A gap of zeros costs only its distinct blocks, and gives the same DAG as appending each chunk.
#[tokio::test]
async fn writing_far_past_the_end_is_fast() {
    let fixture = fixture();
    let files = fixture.files();

    for (version, offset, cid) in [
        (
            "0",
            712_704,
            "QmWDtFU1sPmJbioCLfHQwdsHQWWA9jkAMgNKnkHiHt2a4o",
        ),
        (
            "0",
            712_705,
            "QmZaJFxzTzzZAwwvEung2qduzr8wqJUU2ywUAQoQJqAVFH",
        ),
        (
            "0",
            123_456_789,
            "QmdF7fZA5FLqU2L4WRWJmQ3FG3hwE9patcuFsgPUNhKM3w",
        ),
        (
            "0",
            1_000_000_000,
            "QmfB3RsVBHuEWgCxFYDyryq9G2BdMEKoHtWJihwvgeZBu9",
        ),
        (
            "1",
            712_705,
            "bafybeihl3gkuhmablxoeim7jutna6gujmdrscroqjryeyarkqjtbaxmc4m",
        ),
        (
            "1",
            123_456_789,
            "bafybeie23n4qq7edb5d2u7lcan66d6syxw3e2kh25twvmx6udx4664aadm",
        ),
    ] {
        let at = format!("/{version}-{offset}");
        let options = WriteOptions {
            offset,
            create: true,
            style: style(version, "-"),
            ..WriteOptions::default()
        };
        files
            .write(&path(&at), &options, pieces("x"), true)
            .await
            .unwrap();
        assert_eq!(
            files.stat(&at, false).await.unwrap().cid.to_string(),
            cid,
            "{at}"
        );
    }

    let far = WriteOptions {
        offset: 1 << 40,
        create: true,
        ..WriteOptions::default()
    };
    files
        .write(&path("/far"), &far, pieces("end"), true)
        .await
        .unwrap();
    assert_eq!(files.stat("/far", false).await.unwrap().size, (1 << 40) + 3);
    let end = files
        .read(&path("/far"), (1 << 40) - 2, None)
        .await
        .unwrap();
    assert_eq!(
        end.try_collect::<Vec<_>>().await.unwrap().concat(),
        b"\0\0end"
    );
}

/// Writes of one file are serialised, writes of other files are not, and readers see consistent
/// trees.
#[tokio::test]
async fn concurrent_writes_lose_nothing() {
    let fixture = fixture();
    let files = fixture.files();
    put(&files, "/log", "").await;

    let (slow, held) = tokio::sync::mpsc::channel::<io::Result<Bytes>>(1);
    let writer = {
        let files = files.clone();
        let body = tokio_stream::wrappers::ReceiverStream::new(held);
        let options = WriteOptions {
            create: true,
            ..WriteOptions::default()
        };
        async move { files.write(&path("/slow"), &options, body, true).await }
    };

    let others = async {
        slow.send(Ok(Bytes::from_static(b"one"))).await.unwrap();
        let appends = (0..20u64).map(|n| {
            let files = files.clone();
            async move {
                let options = WriteOptions {
                    offset: n * 4,
                    ..WriteOptions::default()
                };
                files
                    .write(&path("/log"), &options, pieces(format!("{n:>4}")), true)
                    .await
                    .unwrap();
                put(&files, &format!("/dir/{n}"), "x").await;
                names(&files, "/dir").await.len()
            }
        });
        let seen: Vec<usize> = stream::iter(appends).buffer_unordered(20).collect().await;
        assert!(seen.iter().all(|n| (1..=20).contains(n)));
        assert!(
            !names(&files, "/").await.contains(&"slow".to_string()),
            "half a file is not seen"
        );
        slow.send(Ok(Bytes::from_static(b"two"))).await.unwrap();
        drop(slow);
    };

    let (written, ()) = tokio::join!(writer, others);
    written.unwrap();
    assert_eq!(get(&files, "/slow").await, b"onetwo");
    assert_eq!(names(&files, "/dir").await.len(), 20);
    let log = get(&files, "/log").await;
    for n in 0..20u64 {
        assert_eq!(log[n as usize * 4..][..4], *format!("{n:>4}").as_bytes());
    }

    // A write does not overwrite a file that was replaced meanwhile.
    let (body, held) = tokio::sync::mpsc::channel::<io::Result<Bytes>>(1);
    let options = WriteOptions::default();
    let body_stream = tokio_stream::wrappers::ReceiverStream::new(held);
    let here = path("/slow");
    let writer = files.write(&here, &options, body_stream, true);
    let replacing = async {
        body.send(Ok(Bytes::from_static(b"late"))).await.unwrap();
        body.send(Ok(Bytes::new())).await.unwrap();
        assert!(
            files
                .rm(&["/slow".into()], false, false)
                .await
                .unwrap()
                .is_empty()
        );
        drop(body);
    };

    let (written, ()) = tokio::join!(writer, replacing);
    assert!(matches!(
        written,
        Err(ContentError::Mfs(MfsError::Changed { .. }))
    ));
}

#[tokio::test]
async fn stat_reports_type_and_local_size() {
    let fixture = fixture();
    let files = fixture.files();
    put(&files, "/d/f", "content").await;

    let stat = files.stat("/d", true).await.unwrap();
    assert_eq!(
        (stat.kind, stat.size, stat.links),
        (crate::content::EntryKind::Directory, 0, 1)
    );
    let bytes = stat.cumulative_size;
    assert_eq!(stat.local, Some((true, bytes)));

    let leaf = files.stat("/d/f", false).await.unwrap();
    let below = ipfs_kit_base::dag::links(
        &leaf.cid,
        &fixture.content.block_get(&leaf.cid).await.unwrap(),
    )
    .unwrap()[0];
    fixture
        .content
        .repo()
        .blocks()
        .remove(vec![below])
        .await
        .unwrap();

    let stat = files.stat("/d", true).await.unwrap();
    assert!(
        stat.local
            .is_some_and(|(all, here)| !all && here > 0 && here < bytes),
        "{stat:?}"
    );
    assert_eq!(
        files
            .stat(&format!("/ipfs/{}/f", stat.cid), false)
            .await
            .unwrap(),
        leaf
    );
}

/// Every operation produces the same root as boxo's MFS: chunk sizes, trickle DAGs, CID versions
/// and attributes.
#[tokio::test]
#[ignore = "slow; .ci/run slow runs it"]
async fn every_root_equals_boxos() {
    let fixture = fixture();
    for line in include_str!("vectors.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (cid, operation) = line.split_once(' ').unwrap();
        boxo::run(&fixture.content, operation)
            .await
            .unwrap_or_else(|error| panic!("{operation}: {error}"));
        assert_eq!(
            fixture.files().root().unwrap().to_string(),
            cid,
            "{operation}"
        );
    }

    let stat = fixture.files().stat("/deep", false).await.unwrap();
    assert_eq!(stat.size, 67_000_000);
    assert_eq!(
        fixture
            .content
            .repo()
            .blocks()
            .verify()
            .await
            .unwrap()
            .damaged,
        []
    );
}
