//! Tests of creating and opening repos.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use ipfs_kit_base::{Block, Cid, Codec, Hash};

use super::{
    Batch, Durability, NewBlock, PinKind, Repo, StoreError, StoreOptions,
    repo::{ID_FILE, KEY_FILE, LAYOUT, VERSION_FILE},
};

fn open(dir: &Path) -> Result<Repo, StoreError> {
    let small = StoreOptions {
        wal_segment_bytes: 1 << 16,
        ..StoreOptions::default()
    };
    Repo::open(dir, small)
}

#[tokio::test]
async fn a_repo_is_created_once_and_opened_by_one_process() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("a/b");
    let made = Repo::init(&dir).unwrap();
    assert!(made.created);
    let again = Repo::init(&dir).unwrap();
    assert_eq!((again.created, again.peer_id), (false, made.peer_id));
    assert_eq!(
        fs::metadata(dir.join(KEY_FILE))
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );

    let repo = open(&dir).unwrap();
    assert_eq!(repo.peer_id(), made.peer_id);
    assert!(!Repo::init(&dir).unwrap().created);
    let id = repo.storage_id();
    let pid = std::process::id().to_string();
    assert!(matches!(open(&dir), Err(StoreError::Locked { pid: p, .. }) if p == pid));
    repo.close().await;

    // Clones of a store keep the folder locked.
    let blocks = repo.blocks().clone();
    drop(repo);
    assert!(matches!(open(&dir), Err(StoreError::Locked { .. })));
    drop(blocks);
    assert_eq!(open(&dir).unwrap().storage_id(), id);
}

#[tokio::test]
async fn the_mfs_root_is_durable() {
    let root = tempfile::tempdir().unwrap();
    let repo = open(root.path()).unwrap();
    assert_eq!(repo.files_root().unwrap(), None);

    for content in ["one", "two"] {
        let cid = *Block::new(Codec::Raw, Hash::Sha2_256, content)
            .unwrap()
            .cid();
        repo.set_files_root(cid).await.unwrap();
        assert_eq!(repo.files_root().unwrap(), Some(cid));
    }

    let last = repo.files_root().unwrap();
    drop(repo);
    assert_eq!(open(root.path()).unwrap().files_root().unwrap(), last);
}

/// States of a file that a crash interrupted while it was written: missing, truncated, or zeros.
fn halves(whole: &[u8]) -> Vec<Option<Vec<u8>>> {
    let mut cuts = vec![0, 1, whole.len() / 2, whole.len()];
    cuts.dedup();
    let cut = cuts.into_iter().map(|len| Some(whole[..len].to_vec()));
    // The length is durable, but not the data.
    std::iter::once(None)
        .chain(cut)
        .chain([Some(vec![0; whole.len()])])
        .collect()
}

#[test]
fn an_interrupted_init_is_completed_by_the_next_one() {
    let whole = tempfile::tempdir().unwrap();
    let made = Repo::init(whole.path()).unwrap();
    let order = ["lock", KEY_FILE, ID_FILE, VERSION_FILE];
    let bytes = |name: &str| fs::read(whole.path().join(name)).unwrap();

    for done in 0..order.len() {
        for half in halves(&bytes(order[done])) {
            let dir = tempfile::tempdir().unwrap();
            for name in &order[..done] {
                fs::write(dir.path().join(name), bytes(name)).unwrap();
            }
            let at = dir.path().join(order[done]);
            // The lock file's content does not matter, and it has no temporary name.
            let at = if done == 0 {
                at
            } else {
                at.with_extension("tmp")
            };
            if let Some(half) = &half {
                fs::write(at, half).unwrap();
            }

            let what = format!("stopped at {}, of which {half:?} was there", order[done]);
            let report = Repo::init(dir.path()).unwrap_or_else(|e| panic!("{what}: {e}"));
            assert!(report.created, "{what}");
            if done > 1 {
                assert_eq!(report.peer_id, made.peer_id, "{what}");
            }
            if done > 2 {
                assert_eq!(
                    fs::read(dir.path().join(ID_FILE)).unwrap(),
                    bytes(ID_FILE),
                    "{what}"
                );
            }
            assert_eq!(
                open(dir.path()).unwrap().peer_id(),
                report.peer_id,
                "{what}"
            );
            assert!(!Repo::init(dir.path()).unwrap().created, "{what}");
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(8))]
    /// The first opening creates more files, some in parallel: after a crash any of them may be
    /// missing or empty.
    #[test]
    fn an_interrupted_first_opening_is_completed_by_the_next_one(
        fates in proptest::collection::vec(0u8..3, 64),
        files in 0u8..4,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let peer = Repo::init(dir.path()).unwrap().peer_id;
        drop(open(dir.path()).unwrap());

        let mut made = Vec::new();
        let mut folders = vec![dir.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() { folders.push(path) } else { made.push(path) }
            }
        }
        let first = [KEY_FILE, ID_FILE, VERSION_FILE].map(|name| dir.path().join(name));
        made.retain(|path| !first.contains(path));
        made.sort();
        if files == 0 {
            fs::remove_dir_all(dir.path().join("soft")).unwrap();
            made.retain(|path| path.exists());
        }

        // `repo.redb` is durable before all others, and the journal before `repo.redb` refers to
        // it.
        let redb = made.iter().position(|path| path.ends_with("repo.redb")).unwrap();
        if fates[redb] != 2 {
            made.iter().for_each(|path| fs::remove_file(path).unwrap());
            made.clear();
        }
        let relied_on = |path: &PathBuf| path.ends_with("repo.journal") || path.ends_with("repo.redb");
        for (path, fate) in made.iter().zip(&fates).filter(|(path, _)| !relied_on(path)) {
            match fate {
                0 => fs::remove_file(path).unwrap(),
                1 => fs::OpenOptions::new().write(true).open(path).unwrap().set_len(0).unwrap(),
                _ => {}
            }
        }

        let repo = open(dir.path()).unwrap();
        proptest::prop_assert_eq!(repo.peer_id(), peer);
        let mut batch = Batch::new();
        batch.put("t", b"k".to_vec(), b"v".to_vec());
        repo.state().commit(batch.clone(), Durability::Immediate).unwrap();
        repo.soft().commit(batch, Durability::Lazy).unwrap();
        drop(repo);
        proptest::prop_assert!(open(dir.path()).unwrap().state().get("t", b"k").unwrap().is_some());
    }
}

#[test]
fn folders_with_an_unknown_layout_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    Repo::init(dir.path()).unwrap();
    fs::write(dir.path().join(VERSION_FILE), "99").unwrap();
    assert!(matches!(open(dir.path()), Err(StoreError::Layout { .. })));

    fs::write(dir.path().join(VERSION_FILE), LAYOUT).unwrap();
    fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
    assert!(matches!(open(dir.path()), Err(StoreError::Layout { .. })));

    let kubo = tempfile::tempdir().unwrap();
    fs::write(kubo.path().join("datastore_spec"), "{}").unwrap();
    assert!(matches!(
        Repo::init(kubo.path()),
        Err(StoreError::Layout { .. })
    ));
}

#[tokio::test]
async fn logs_and_files_are_opened_once() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open(dir.path()).unwrap();
    let (wal, _) = repo.open_wal("cluster").unwrap();
    assert!(repo.open_wal("cluster").is_err());
    wal.save_vote(vec![1]).await.unwrap();
    drop(wal);
    assert_eq!(repo.open_wal("cluster").unwrap().1.vote, Some(vec![1]));
    assert!(repo.open_wal("../x").is_err());

    let kv = repo.open_kv("cluster").unwrap();
    let mut batch = Batch::new();
    batch.put("t", b"k".to_vec(), b"v".to_vec());
    kv.commit(batch, Durability::Lazy).unwrap();
    assert!(
        repo.open_kv("cluster")
            .unwrap()
            .get("t", b"k")
            .unwrap()
            .is_some()
    );
    assert!(repo.state().get("t", b"k").unwrap().is_none());
}

/// A closed repo with a pinned block.
fn used(dir: &Path) -> Cid {
    let repo = open(dir).unwrap();
    let block = Block::new(Codec::Raw, Hash::Sha2_256, "kept").unwrap();
    let cid = *block.cid();

    // Dropping the runtime ends the thread that wrote the pin, which would keep the folder locked.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        repo.blocks()
            .put(vec![NewBlock {
                block,
                links: Vec::new(),
            }])
            .await
            .unwrap();
        repo.blocks().sync().await.unwrap();
        repo.pins()
            .add(&cid, PinKind::Recursive, None)
            .await
            .unwrap();
    });
    cid
}

#[test]
fn a_repo_without_its_pins_is_refused_until_they_are_restored() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let cid = used(dir.path());
    let repo = open(dir.path()).unwrap();
    assert_eq!(repo.check_files().unwrap(), []);
    fs::rename(at("repo.redb"), at("away")).unwrap();
    assert_eq!(repo.check_files().unwrap()[0].file, "repo.redb");
    fs::rename(at("away"), at("repo.redb")).unwrap();
    drop(repo);

    let whole = fs::read(at("repo.redb")).unwrap();
    let refused = |what: &str| {
        let text = open(dir.path())
            .err()
            .unwrap_or_else(|| panic!("{what}: it was opened"))
            .to_string();
        assert!(
            text.contains("repo.redb") && text.contains("backup"),
            "{what}: {text}"
        );
    };

    fs::remove_file(at("repo.redb")).unwrap();
    refused("missing");
    fs::write(at("repo.redb"), "").unwrap();
    refused("empty");
    fs::remove_file(at("repo.redb")).unwrap();
    fs::rename(at("blocks"), at("away")).unwrap();
    refused("missing beside a journal alone");
    fs::rename(at("away"), at("blocks")).unwrap();
    fs::rename(at("repo.journal"), at("away")).unwrap();
    refused("missing beside blocks alone");
    fs::rename(at("away"), at("repo.journal")).unwrap();

    // The refused openings changed nothing.
    fs::write(at("repo.redb"), whole).unwrap();
    assert!(
        open(dir.path())
            .unwrap()
            .pins()
            .get(&cid)
            .unwrap()
            .is_some()
    );
}

#[test]
fn a_repo_without_its_pins_can_be_recovered_as_the_error_says() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let cid = used(dir.path());

    fs::remove_file(at("repo.redb")).unwrap();
    fs::remove_file(at("repo.journal")).unwrap();
    fs::rename(at("blocks"), at("away")).unwrap();
    drop(open(dir.path()).unwrap());
    fs::remove_dir_all(at("blocks")).unwrap();
    fs::rename(at("away"), at("blocks")).unwrap();

    let repo = open(dir.path()).unwrap();
    assert_eq!(repo.blocks().stat().blocks, 1);
    assert!(repo.pins().get(&cid).unwrap().is_none());
}

#[test]
fn a_redb_file_without_a_mark_for_its_journal_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    used(dir.path());
    let journal = fs::read(dir.path().join("repo.journal")).unwrap();

    // As in layout 1, or after a crash before the journal was used.
    drop(super::kv::RedbKv::open(&other.path().join("repo.redb"), 1 << 20, None).unwrap());
    fs::copy(other.path().join("repo.redb"), dir.path().join("repo.redb")).unwrap();

    let text = open(dir.path()).err().unwrap().to_string();
    assert!(
        text.contains("repo.journal") && text.contains("one backup"),
        "{text}"
    );
    assert_eq!(fs::read(dir.path().join("repo.journal")).unwrap(), journal);

    fs::write(dir.path().join("repo.journal"), vec![0; journal.len()]).unwrap();
    open(dir.path()).unwrap();
}
