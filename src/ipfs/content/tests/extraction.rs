//! Tests of writing trees to disk, from DAGs, tar streams and malicious events.

use super::*;
use crate::content::extract::extract_tar;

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
        Err(_) => test_support::loudly("SKIPPED: no tar on this machine"),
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
