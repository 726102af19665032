//! Tests of adding folders: order, attributes, sharding and failures.

use super::*;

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
