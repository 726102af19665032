//! Tests of repo export and import, with damaged and malicious sources.

mod damage;

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;

use ipfs_kit_base::{Cid, Codec, Hash, MAX_BLOCK_BYTES, PeerId, dag::car};
use ipfs_kit_store::{Pin, PinKind, Repo, StoreOptions};

use super::{
    ExportFolder, ExportPiece, ExportWriter, Exported, FilesImport, ImportEvent, ImportProgress,
    ImportSource, PinRow, SourceBlock,
};
use crate::content::{AddOptions, BlockFormat, Content, ContentError, mfs::FilesPath};

fn content(dir: &Path) -> Content {
    Content::new(
        Repo::open(dir, StoreOptions::default()).unwrap(),
        None,
        None,
    )
}

/// A repo with folders, a large file, named and direct pins, unpinned blocks and a files tree.
async fn filled(dir: &Path) -> Content {
    let content = content(&dir.join("repo"));
    let tree = dir.join("tree");
    fs::create_dir_all(tree.join("deep/er")).unwrap();
    for n in 0..40 {
        fs::write(tree.join(format!("deep/er/{n}")), format!("file {n}")).unwrap();
    }
    fs::write(tree.join("large"), vec![7u8; 700_000]).unwrap();
    let options = AddOptions {
        pin_name: Some("the tree".into()),
        ..AddOptions::default()
    };
    content.add_path(&tree, true, options).await.unwrap();

    let direct = content
        .block_put("direct", BlockFormat::default(), false)
        .await
        .unwrap();
    content
        .pin(&direct, PinKind::Direct, Some("näme".into()))
        .await
        .unwrap();
    content
        .block_put("nothing keeps this", BlockFormat::default(), false)
        .await
        .unwrap();

    let file = content
        .block_put("in the files tree", BlockFormat::default(), false)
        .await
        .unwrap();
    let at = FilesPath::parse("/kept/file").unwrap();
    let made = crate::content::mfs::CpOptions {
        parents: true,
        ..Default::default()
    };
    content
        .files()
        .cp(&format!("/ipfs/{file}"), &at, &made, true)
        .await
        .unwrap();
    content
}

async fn blocks(content: &Content) -> BTreeSet<Cid> {
    content.local_refs().try_collect().await.unwrap()
}

fn pins(content: &Content) -> Vec<Pin> {
    content.repo().pins().list(None, usize::MAX).unwrap()
}

async fn export(content: &Content, to: &Path) -> Exported {
    export_with(content, ExportWriter::begin(to).unwrap()).await
}

async fn export_with(content: &Content, mut writer: ExportWriter) -> Exported {
    let mut pieces = content.export_repo();
    while let Some(piece) = pieces.try_next().await.unwrap() {
        match piece {
            ExportPiece::Car(bytes) => writer.car(&bytes).unwrap(),
            ExportPiece::Pins(rows) => writer.pins(&rows).unwrap(),
            ExportPiece::Again => writer.again().unwrap(),
            ExportPiece::Done(done) => {
                writer.finish(&content.repo().peer_id(), &done).unwrap();
                return done;
            }
        }
    }
    panic!("no end");
}

async fn opened(dir: &Path) -> Arc<ExportFolder> {
    Arc::new(ExportFolder::open(dir, None).await.unwrap())
}

/// Imports a repo; returns the final totals and the skipped items.
async fn import(
    to: &Content,
    origin: Arc<dyn ImportSource>,
    files: FilesImport,
) -> Result<(ImportProgress, Vec<String>), ContentError> {
    let mut done = None;
    let mut left = Vec::new();
    let mut events = to.import_repo(origin, files);
    while let Some(event) = events.try_next().await? {
        match event {
            ImportEvent::LeftBehind(one) => {
                left.push(format!("{} {}: {}", one.what, one.name, one.reason))
            }
            ImportEvent::Done(moved) => done = Some(moved),
            ImportEvent::Progress(_) => {}
        }
    }
    Ok((done.unwrap(), left))
}

#[tokio::test]
async fn an_import_copies_everything_and_nothing_twice() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let out = dir.path().join("export");
    let done = export(&from, &out).await;
    assert_eq!(
        (done.blocks, done.pins, done.damaged),
        (blocks(&from).await.len() as u64, 2, 0)
    );
    assert!(!dir.path().join("export.partial").exists());

    let to = content(&dir.path().join("to"));
    let (moved, left) = import(&to, opened(&out).await, FilesImport::AsRoot)
        .await
        .unwrap();
    assert_eq!(
        (moved.blocks, moved.pins_brought, left.len()),
        (done.blocks, 2, 0)
    );
    assert_eq!(blocks(&to).await, blocks(&from).await);
    assert_eq!(pins(&to), pins(&from));
    assert_eq!(to.files().root().unwrap(), from.files().root().unwrap());

    let (again, _) = import(&to, opened(&out).await, FilesImport::AsRoot)
        .await
        .unwrap();
    assert_eq!(
        (again.blocks, again.pins_brought, again.pins_here),
        (0, 0, 2)
    );

    // Existing files are not overwritten.
    assert!(ExportWriter::begin(&out).is_err());
}

#[test]
fn an_export_replaces_only_an_empty_folder() {
    let dir = tempfile::tempdir().unwrap();
    let empty = dir.path().join("empty");
    let link = dir.path().join("link");
    fs::create_dir(&empty).unwrap();
    std::os::unix::fs::symlink(&empty, &link).unwrap();
    // The error comes before the copy, not after.
    let refused = ExportWriter::begin(&link).err().unwrap().to_string();
    assert!(refused.contains("choose another output"), "{refused}");
    assert!(!dir.path().join("link.partial").exists());

    let first = ExportWriter::begin(&empty).unwrap();
    let refused = ExportWriter::begin(&empty).err().unwrap().to_string();
    assert!(refused.contains("another export"), "{refused}");
    drop(first);
    assert!(!dir.path().join("empty.partial").exists());
    ExportWriter::begin(&empty).unwrap();
}

#[tokio::test]
async fn only_an_interrupted_export_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let out = dir.path().join("out");
    let partial = dir.path().join("out.partial");

    let mut writer = ExportWriter::begin(&partial).unwrap();
    writer.state(b"state").unwrap();
    writer.keys(from.repo().dir()).unwrap();
    export_with(&from, writer).await;

    fs::write(partial.join("notes-1.a"), "mine").unwrap();
    let refused = ExportWriter::begin(&out).err().unwrap().to_string();
    assert!(refused.contains("not an interrupted export"), "{refused}");

    fs::remove_file(partial.join("notes-1.a")).unwrap();
    let _writer = ExportWriter::begin(&out).unwrap();
    assert_eq!(fs::read_dir(&partial).unwrap().count(), 0);
}

#[tokio::test]
async fn many_pins_take_several_pieces_and_those_of_an_earlier_attempt_are_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    let pin = |name: &str| Pin {
        cid: *crate::content::block_source::empty_dir().cid(),
        kind: PinKind::Direct,
        name: Some(name.repeat(255)),
    };
    let rows = |name| vec![PinRow::from(&pin(name)); 26_000];

    let mut writer = ExportWriter::begin(&out).unwrap();
    writer.car(&car::header(&[])).unwrap();
    writer.pins(&rows("a")).unwrap();
    writer.again().unwrap();
    writer.pins(&rows("b")).unwrap();
    writer.pins(&rows("c")[..1]).unwrap();
    let done = Exported {
        pins: 26_001,
        ..Exported::default()
    };
    writer.finish(&PeerId::random(), &done).unwrap();

    let read: Vec<Pin> = opened(&out).await.pins().try_collect().await.unwrap();
    assert!(out.join("pins-1.a").exists());
    assert_eq!(read.len(), 26_001);
    assert_eq!(read[25_999..], [pin("b"), pin("c")]);
}

#[tokio::test]
async fn local_files_trees_are_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let out = dir.path().join("export");
    export(&from, &out).await;
    let to = content(&dir.path().join("to"));
    to.files()
        .mkdir(
            &FilesPath::parse("/mine").unwrap(),
            &Default::default(),
            true,
        )
        .await
        .unwrap();

    let error = import(&to, opened(&out).await, FilesImport::AsRoot)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("--files-to"), "{error}");
    // It was refused before any copy.
    assert!(pins(&to).is_empty());

    let (moved, _) = import(&to, opened(&out).await, FilesImport::No)
        .await
        .unwrap();
    assert_eq!((moved.pins_brought, moved.files_root), (2, None));
    let path = FilesPath::parse("/theirs").unwrap();
    for _ in 0..2 {
        import(&to, opened(&out).await, FilesImport::Into(path.clone()))
            .await
            .unwrap();
        let stat = to.files().stat("/theirs", false).await.unwrap();
        assert_eq!(stat.cid, from.files().root().unwrap());
        to.files().stat("/mine", false).await.unwrap();
    }

    // A different existing directory is detected before any copy.
    let mine = FilesPath::parse("/mine").unwrap();
    let error = import(&to, opened(&out).await, FilesImport::Into(mine))
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("files rm -r /mine"), "{error}");
}

/// A source that reads single blocks, with configurable faults.
struct FaultySource {
    from: Content,
    pins: Vec<Pin>,
    files: Option<Cid>,
    /// Responses that replace these blocks.
    lies: Vec<(Cid, SourceBlock)>,
    asked: Mutex<Vec<Cid>>,
    /// Fails after so many blocks.
    breaks_after: AtomicUsize,
}

impl FaultySource {
    fn of(from: &Content) -> FaultySource {
        let files = Some(from.files().root().unwrap());
        let lies = Vec::new();
        let breaks_after = AtomicUsize::new(usize::MAX);
        FaultySource {
            from: from.clone(),
            pins: pins(from),
            files,
            lies,
            asked: Mutex::default(),
            breaks_after,
        }
    }
}

impl ImportSource for FaultySource {
    fn name(&self) -> String {
        "a fake".into()
    }

    fn pins(&self) -> BoxStream<'_, Result<Pin, ContentError>> {
        stream::iter(self.pins.iter().cloned().map(Ok)).boxed()
    }

    fn files_root(&self) -> BoxFuture<'_, Result<Option<Cid>, ContentError>> {
        async { Ok(self.files) }.boxed()
    }

    fn block(&self, cid: Cid) -> BoxFuture<'_, Result<SourceBlock, ContentError>> {
        async move {
            self.asked.lock().push(cid);
            if self.breaks_after.fetch_sub(1, Ordering::Relaxed) == 0 {
                return Err(super::TransferError::origin("a fake", "it broke").into());
            }
            if let Some((_, lie)) = self.lies.iter().find(|(lied, _)| *lied == cid) {
                return Ok(lie.clone());
            }
            Ok(self
                .from
                .repo()
                .blocks()
                .get(&cid)
                .await?
                .map_or(SourceBlock::Missing, SourceBlock::Bytes))
        }
        .boxed()
    }
}

#[tokio::test]
async fn an_interrupted_import_continues() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let to = content(&dir.path().join("to"));

    let whole = FaultySource::of(&from);
    whole.breaks_after.store(40, Ordering::Relaxed);
    let error = import(&to, Arc::new(whole), FilesImport::AsRoot)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("run the import again"), "{error}");
    assert!(pins(&to).is_empty());
    let had = blocks(&to).await;
    // At the 41st request at most 32 are in flight.
    assert!(had.len() >= 9, "{}", had.len());

    let rest = Arc::new(FaultySource::of(&from));
    let (moved, left) = import(&to, rest.clone(), FilesImport::AsRoot)
        .await
        .unwrap();
    assert!(left.is_empty());
    assert!(rest.asked.lock().iter().all(|cid| !had.contains(cid)));
    assert_eq!((moved.pins_brought, pins(&to)), (2, pins(&from)));
    assert_eq!(to.files().root().unwrap(), from.files().root().unwrap());
    // Blocks without a root are not imported from a source that is read block by block.
    assert_eq!(blocks(&to).await.len() + 1, blocks(&from).await.len());
    assert!(
        to.check_pins()
            .try_collect::<Vec<_>>()
            .await
            .unwrap()
            .iter()
            .all(|check| check.ok)
    );
}

#[tokio::test]
async fn incomplete_roots_are_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let all = pins(&from);
    let tree = all
        .iter()
        .find(|pin| pin.kind == PinKind::Recursive)
        .unwrap()
        .clone();
    let below: Vec<Cid> = from
        .offline()
        .refs(
            vec![tree.cid],
            crate::content::RefsOptions {
                unique: true,
                ..Default::default()
            },
        )
        .map_ok(|found| found.to)
        .try_collect()
        .await
        .unwrap();
    let leaf = *below.last().unwrap();

    let lies = [
        SourceBlock::Missing,
        SourceBlock::Bytes("other bytes".into()),
        SourceBlock::Bytes(vec![0; MAX_BLOCK_BYTES + 1].into()),
        SourceBlock::Bad("it cannot be read".into()),
    ];
    for (n, lie) in lies.into_iter().enumerate() {
        let to = content(&dir.path().join(format!("to-{n}")));
        // Shares the whole tree except the root, and is imported after it.
        let other = from
            .block_put(format!("shares nothing {n}"), BlockFormat::default(), true)
            .await
            .unwrap();
        let mut fake = FaultySource {
            lies: vec![(leaf, lie)],
            ..FaultySource::of(&from)
        };
        fake.pins.push(Pin {
            cid: other,
            kind: PinKind::Recursive,
            name: None,
        });
        fake.pins.push(Pin {
            cid: below[0],
            kind: PinKind::Direct,
            name: None,
        });
        let count = fake.pins.len() as u64;

        let (moved, left) = import(&to, Arc::new(fake), FilesImport::AsRoot)
            .await
            .unwrap();
        assert_eq!((moved.pins, moved.left_behind), (count, 1), "{left:?}");
        assert!(
            left[0].contains(&tree.cid.to_string()) && left[0].contains(&leaf.to_string()),
            "{left:?}"
        );
        assert!(to.repo().pins().get(&tree.cid).unwrap().is_none());
        assert!(to.repo().pins().get(&other).unwrap().is_some());
        assert!(
            to.check_pins()
                .try_collect::<Vec<_>>()
                .await
                .unwrap()
                .iter()
                .all(|check| check.ok)
        );
    }
}

#[tokio::test]
async fn bad_blocks_of_a_files_tree_are_reported_and_missing_ones_counted() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let file = from.files().stat("/kept/file", false).await.unwrap().cid;
    let empty = *crate::content::block_source::empty_dir().cid();

    for (n, lie) in [
        SourceBlock::Missing,
        SourceBlock::Bad("it cannot be read".into()),
    ]
    .into_iter()
    .enumerate()
    {
        let to = content(&dir.path().join(format!("to-{n}")));
        let directly = vec![Pin {
            cid: empty,
            kind: PinKind::Direct,
            name: None,
        }];
        let fake = FaultySource {
            lies: vec![(file, lie), (empty, SourceBlock::Missing)],
            pins: directly,
            ..FaultySource::of(&from)
        };

        let (moved, left) = import(&to, Arc::new(fake), FilesImport::AsRoot)
            .await
            .unwrap();
        assert_eq!(
            (moved.files_missing as usize, left.len(), moved.pins_brought),
            (1 - n, n, 1),
            "{left:?}"
        );
    }
}

#[tokio::test]
async fn existing_pins_keep_their_name_and_kind() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let to = content(&dir.path().join("to"));
    let cid = from
        .block_put("both", BlockFormat::default(), false)
        .await
        .unwrap();
    to.block_put("both", BlockFormat::default(), false)
        .await
        .unwrap();
    to.pin(&cid, PinKind::Recursive, Some("mine".into()))
        .await
        .unwrap();

    let pin = |kind, name: &str| Pin {
        cid,
        kind,
        name: Some(name.into()),
    };
    let fake = FaultySource {
        pins: vec![
            pin(PinKind::Direct, "theirs"),
            pin(PinKind::Recursive, "theirs"),
        ],
        ..FaultySource::of(&from)
    };
    let (moved, _) = import(&to, Arc::new(fake), FilesImport::No).await.unwrap();
    assert_eq!(
        (moved.pins_here, pins(&to)),
        (2, vec![pin(PinKind::Recursive, "mine")])
    );

    // A block of an unknown codec can only be pinned directly.
    let odd = from
        .block_put(
            "{",
            BlockFormat {
                codec: Codec::DagCbor,
                hash: Hash::Sha2_256,
                version: 1,
            },
            false,
        )
        .await;
    let odd = odd.unwrap();
    let rows = |kind| {
        vec![Pin {
            cid: odd,
            kind,
            name: None,
        }]
    };
    let (_, left) = import(
        &to,
        Arc::new(FaultySource {
            pins: rows(PinKind::Recursive),
            ..FaultySource::of(&from)
        }),
        FilesImport::No,
    )
    .await
    .unwrap();
    assert_eq!(left.len(), 1);

    let (moved, _) = import(
        &to,
        Arc::new(FaultySource {
            pins: rows(PinKind::Direct),
            ..FaultySource::of(&from)
        }),
        FilesImport::No,
    )
    .await
    .unwrap();
    assert_eq!(moved.pins_brought, 1);
}

#[tokio::test]
async fn blocks_removed_during_an_export_leave_no_incomplete_root() {
    for _ in 0..100 {
        match export_with_removals().await {
            // All pins were sent before the block was removed.
            (0, 2, 2) => {}
            seen => return assert_eq!(seen, (1, 1, 1)),
        }
    }
    panic!("a block was never removed in time");
}

/// Number of restarts of an export, the pins it sent last, and their declared number.
async fn export_with_removals() -> (u32, usize, u64) {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;

    let mut pieces = from.export_repo();
    let mut again = 0;
    let mut rows = Vec::new();
    let mut done = None;
    let mut disturbed = false;
    while let Some(piece) = pieces.try_next().await.unwrap() {
        match piece {
            ExportPiece::Pins(some) => {
                rows.extend(some);
                // Between the roots and the blocks stored since.
                if !disturbed {
                    disturbed = true;
                    let direct = pins(&from)
                        .into_iter()
                        .find(|pin| pin.kind == PinKind::Direct)
                        .unwrap();
                    from.unpin(&direct.cid, None).await.unwrap();
                    from.block_remove(&[direct.cid], false).await.unwrap();
                }
            }
            ExportPiece::Again => {
                again += 1;
                rows.clear();
            }
            ExportPiece::Car(_) => {}
            ExportPiece::Done(exported) => done = Some(exported),
        }
    }
    (again, rows.len(), done.unwrap().pins)
}

#[tokio::test]
async fn a_block_that_is_removed_and_pinned_again_during_an_export_is_in_it() {
    const VICTIM: u8 = 40;
    let dir = tempfile::tempdir().unwrap();
    let from = content(&dir.path().join("repo"));
    let put = async |n: u8, pin| {
        from.block_put(vec![n; 256 * 1024], BlockFormat::default(), pin)
            .await
            .unwrap()
    };
    for n in 0..80 {
        put(n, false).await;
    }
    let victim = put(VICTIM, false).await;

    let mut pieces = from.export_repo();
    let mut count = 0;
    let mut found = false;
    while let Some(piece) = pieces.try_next().await.unwrap() {
        count += 1;
        match count {
            1 => drop(from.block_remove(&[victim], false).await.unwrap()),
            50 => drop(put(VICTIM, true).await),
            _ => {}
        }
        found |= matches!(piece, ExportPiece::Car(bytes) if bytes.ends_with(&[VICTIM; 100]));
    }
    assert!(found);
}

#[tokio::test]
async fn damaged_blocks_are_listed_and_others_exported() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let victim = from
        .block_put("a bit of this flips", BlockFormat::default(), true)
        .await
        .unwrap();
    from.repo().close().await;
    drop(from);

    let files = fs::read_dir(dir.path().join("repo/blocks"))
        .unwrap()
        .map(|file| file.unwrap().path());
    let segment = files
        .into_iter()
        .find(|file| file.extension().is_some_and(|ending| ending == "seg"))
        .unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes
        .windows(19)
        .position(|some| some == b"a bit of this flips")
        .unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, bytes).unwrap();

    let from = content(&dir.path().join("repo"));
    let done = export(&from, &dir.path().join("out")).await;
    assert_eq!((done.damaged, done.left_out), (1, vec![victim.to_string()]));
    // Damage that was found earlier is still reported.
    let again = export(&from, &dir.path().join("again")).await;
    assert_eq!((again.damaged, again.left_out.len()), (1, 1));

    let to = content(&dir.path().join("to"));
    let folder = opened(&dir.path().join("out")).await;
    let (moved, left) = import(&to, folder, FilesImport::AsRoot).await.unwrap();
    assert_eq!((moved.pins_brought, left.len()), (2, 2));
    assert!(left[0].starts_with(&format!("block {victim}: it was damaged")));
    assert!(left[1].starts_with(&format!("pin {victim}")));
}

#[tokio::test]
async fn copies_that_a_member_holds_for_the_cluster_are_exported_as_pins() {
    let dir = tempfile::tempdir().unwrap();
    let from = content(&dir.path().join("repo"));
    let add = async |owner: &str, pin| {
        let options = AddOptions {
            pin,
            hold: Some(owner.into()),
            ..AddOptions::default()
        };
        let cid = from.add_bytes(owner.to_owned(), options).await.unwrap().cid;
        from.repo().pins().hold(owner, &cid).await.unwrap();
        cid
    };
    let copy = add("pin:a", false).await;
    let own = add("pin:b", true).await;
    let _output = add("task:c", false).await;

    let out = dir.path().join("export");
    assert_eq!(export(&from, &out).await.pins, 2);
    let to = content(&dir.path().join("to"));
    import(&to, opened(&out).await, FilesImport::No)
        .await
        .unwrap();
    let names = [copy, own].map(|cid| to.repo().pins().get(&cid).unwrap().unwrap().name);
    assert_eq!(names, [Some("cluster".into()), None]);
}

#[tokio::test]
async fn an_export_lists_pinned_blocks_that_the_store_has_lost() {
    let dir = tempfile::tempdir().unwrap();
    let from = filled(dir.path()).await;
    let pins = pins(&from);
    let pin = |kind| pins.iter().find(|pin| pin.kind == kind).unwrap().cid;
    let child = from
        .repo()
        .blocks()
        .links(&pin(PinKind::Recursive))
        .await
        .unwrap()
        .unwrap()[0];
    let lost = [child, pin(PinKind::Direct)];
    from.repo().blocks().remove(lost.into()).await.unwrap();

    let done = export(&from, &dir.path().join("export")).await;
    assert_eq!(
        (done.damaged, BTreeSet::from_iter(done.left_out)),
        (2, lost.map(|cid| cid.to_string()).into())
    );
}
