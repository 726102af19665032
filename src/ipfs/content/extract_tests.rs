//! Tests of recorded modes and times in extracted trees.

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::Path,
};

use bytes::Bytes;
use futures::{TryStreamExt, stream};

use ipfs_kit_base::dag::unixfs::Attributes;

use super::{
    tests::{Fixture, fixture},
    *,
};
use crate::content::extract::extract_tar;

const NEW: (i64, i64) = (1_700_000_000, 0);

/// Mode and modification time of a path, without following links.
fn metadata_of(at: &Path) -> (u32, (i64, i64)) {
    let meta = fs::symlink_metadata(at).unwrap();
    (meta.mode() & 0o7777, (meta.mtime(), meta.mtime_nsec()))
}

fn put(at: &Path, mode: u32, seconds: i64, nanos: u32) {
    fs::set_permissions(at, fs::Permissions::from_mode(mode)).unwrap();
    touch(at, seconds, nanos);
}

fn touch(at: &Path, seconds: i64, nanos: u32) {
    let time = rustix::fs::Timespec {
        tv_sec: seconds,
        tv_nsec: nanos.into(),
    };
    let times = rustix::fs::Timestamps {
        last_access: time,
        last_modification: time,
    };
    rustix::fs::utimensat(
        rustix::fs::CWD,
        at,
        &times,
        rustix::fs::AtFlags::SYMLINK_NOFOLLOW,
    )
    .unwrap();
}

/// A folder whose items have distinctive modes and times.
fn sample(fixture: &Fixture) -> std::path::PathBuf {
    let root = fixture.path("in");
    fs::create_dir_all(root.join("read-only/inner")).unwrap();
    fs::create_dir(root.join("z-empty")).unwrap();
    for name in ["a", "read-only/b", "read-only/inner/c", "read-only/z"] {
        fs::write(root.join(name), name).unwrap();
    }
    symlink("a", root.join("link")).unwrap();

    put(&root.join("a"), 0o4751, 1_000_000_001, 600_000_001);
    put(&root.join("read-only/b"), 0o400, -7, 500_000_000);
    put(&root.join("read-only/inner/c"), 0o666, 1 << 33, 0);
    put(&root.join("read-only/z"), 0o640, 5, 0);
    touch(&root.join("link"), 1_234_567, 9);
    put(&root.join("read-only/inner"), 0o711, 6, 7);
    put(&root.join("read-only"), 0o555, 8, 0);
    put(&root.join("z-empty"), 0o1777, 0, 1);
    put(&root, 0o750, 10, 11);
    root
}

const NAMES: [&str; 9] = [
    "",
    "a",
    "link",
    "read-only",
    "read-only/b",
    "read-only/inner",
    "read-only/inner/c",
    "read-only/z",
    "z-empty",
];

#[tokio::test(flavor = "multi_thread")]
async fn recorded_modes_and_times_are_restored() {
    let fixture = fixture();
    let root = sample(&fixture);
    let options = AddOptions {
        preserve_mode: true,
        preserve_mtime: true,
        ..AddOptions::default()
    };
    let added = fixture
        .content
        .add_path(&root, true, options)
        .await
        .unwrap();

    fixture
        .content
        .get_to(&added.cid.into(), &fixture.path("walked"))
        .await
        .unwrap();
    let pieces = fixture
        .content
        .tar(added.cid, "x", TarMetadata::Recorded)
        .map_err(std::io::Error::other);
    extract_tar(pieces, &fixture.path("unpacked"), "x".into())
        .await
        .unwrap();

    // Again over the existing tree, after making it writable.
    fs::set_permissions(
        fixture.path("walked/read-only"),
        fs::Permissions::from_mode(0o700),
    )
    .unwrap();
    fixture
        .content
        .get_to(&added.cid.into(), &fixture.path("walked"))
        .await
        .unwrap();

    for out in ["walked", "unpacked"] {
        for name in NAMES {
            // Setuid, setgid and sticky are dropped; the system sets a link's mode.
            let (mode, time) = metadata_of(&root.join(name));
            let (got_mode, got_time) = metadata_of(&fixture.path(out).join(name));
            assert_eq!(
                (got_mode, got_time),
                (
                    if name == "link" {
                        got_mode
                    } else {
                        mode & 0o777
                    },
                    time
                ),
                "{out}/{name}"
            );
        }
    }

    // So that a test without root permissions can clean up.
    for dir in ["in", "walked", "unpacked"] {
        fs::set_permissions(
            fixture.path(dir).join("read-only"),
            fs::Permissions::from_mode(0o700),
        )
        .unwrap();
    }

    // A single file, under a new name and into a folder.
    let file: ipfs_kit_base::dag::DagPath = format!("{}/a", added.cid).parse().unwrap();
    fixture
        .content
        .get_to(&file, &fixture.path("alone"))
        .await
        .unwrap();
    assert_eq!(
        metadata_of(&fixture.path("alone")),
        (0o751, (1_000_000_001, 600_000_001))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn items_without_attributes_get_system_defaults() {
    let fixture = fixture();
    let root = sample(&fixture);
    let added = fixture
        .content
        .add_path(&root, true, AddOptions::default())
        .await
        .unwrap();
    fs::set_permissions(root.join("read-only"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::create_dir(fixture.path("usual")).unwrap();
    fs::write(fixture.path("usual/file"), "").unwrap();

    let pieces = fixture
        .content
        .tar(added.cid, "x", TarMetadata::Recorded)
        .map_err(std::io::Error::other);
    extract_tar(pieces, &fixture.path("out"), "x".into())
        .await
        .unwrap();

    let usual = |name: &str| {
        metadata_of(&fixture.path(if name.is_empty() {
            "usual"
        } else {
            "usual/file"
        }))
        .0
    };
    for (name, like) in [
        ("", ""),
        ("a", "file"),
        ("read-only", ""),
        ("read-only/b", "file"),
        ("z-empty", ""),
    ] {
        let (mode, time) = metadata_of(&fixture.path("out").join(name));
        assert_eq!(mode, usual(like), "{name}");
        assert!(time > NEW, "{name}: {time:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_extraction_removes_read_only_folders() {
    let fixture = fixture();
    let dir = |path: &[&str]| TreeEvent::Dir {
        path: path.iter().map(|name| name.as_bytes().to_vec()).collect(),
    };
    let file = |path: &[&str]| match dir(path) {
        TreeEvent::Dir { path } => TreeEvent::File { path, size: 0 },
        other => other,
    };
    let shut = || {
        TreeEvent::Attributes(Attributes {
            mode: Some(0o500),
            mtime: None,
        })
    };

    let begin = [
        dir(&[]),
        shut(),
        dir(&["d"]),
        file(&["d", "f"]),
        shut(),
        dir(&["e"]),
        dir(&["e", "g"]),
        file(&["last"]),
    ];
    let broken = [Ok(TreeEvent::Data(Bytes::from_static(
        b"more than was said",
    )))];
    let events = stream::iter(begin.map(Ok).into_iter().chain(broken));

    fs::create_dir(fixture.path("at")).unwrap();
    assert!(
        extract(events, &fixture.path("at/out"), "x".into())
            .await
            .is_err()
    );
    assert_eq!(fs::read_dir(fixture.path("at")).unwrap().count(), 0);
}
