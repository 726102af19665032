//! Destinations in real folders. `tests/rigs/backup.py` has the clusters and the bucket.

use std::{fs, num::NonZeroUsize, path::PathBuf, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt;
use tempfile::TempDir;

use ipfs_kit_backup::{
    CLUSTER_MARK, Destination, SecretKey, Storage, copies_of,
    index::Index,
    pack::{Key, PackBuilder, index_name, pack_name},
};
use ipfs_kit_base::{Block, Cid, Codec, Hash, dag::car};

use super::{
    lock::Lock,
    manifest::{Manifest, manifest_name, new_id},
    *,
};

struct Silent;

impl Observer for Silent {
    fn note(&self, _: &str) {}
    fn progress(&self, _: u64, _: u64) {}
}

struct Shelf {
    folder: TempDir,
    destination: Destination,
}

#[expect(deprecated, reason = "`age-keygen` makes such keys")]
fn classic_key() -> Option<SecretKey> {
    Some(SecretKey::Classic(age::x25519::Identity::generate()))
}

fn leaf(number: u8, bytes: usize) -> Block {
    Block::new(Codec::Raw, Hash::Sha2_256, vec![number; bytes]).unwrap()
}

fn branch(children: &[&Block]) -> Block {
    let links = children
        .iter()
        .map(|child| format!(r#"{{"/":"{}"}}"#, child.cid()));
    let json = format!("[{}]", Vec::from_iter(links).join(","));
    Block::new(Codec::DagJson, Hash::Sha2_256, json).unwrap()
}

impl Shelf {
    async fn new(key: Option<SecretKey>) -> Shelf {
        let folder = tempfile::tempdir().unwrap();
        let destination = Shelf::at(folder.path().into(), key);
        let destination = open_or_create(destination).await.unwrap();
        Shelf {
            folder,
            destination,
        }
    }

    fn at(folder: PathBuf, key: Option<SecretKey>) -> Destination {
        Destination::new(Storage::Folder(folder), key, "here".into())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    async fn pack(&self, blocks: &[&Block]) -> String {
        let mut pack = PackBuilder::default();
        for block in blocks {
            pack.add(block);
        }
        pack.write(&self.destination).await.unwrap().0
    }

    /// A backup without a state.
    async fn backup(&self, cluster: &str, root: &Block, is_complete: bool) -> String {
        let roots = vec![*root.cid()];
        let manifest = Manifest {
            cluster: cluster.into(),
            time_ms: 0,
            state_pieces: 0,
            record_pieces: 0,
            records: 0,
            record_entries: 0,
            incomplete: if is_complete {
                Vec::new()
            } else {
                roots.clone()
            },
            roots,
            bytes: 0,
        };

        let id = new_id(&self.destination).await.unwrap();
        let name = manifest_name(&id);
        self.destination.put_twice(&name, &manifest).await.unwrap();
        id
    }

    /// Those of the blocks that can be read.
    async fn readable(&self, blocks: &[&Block]) -> Vec<Cid> {
        let (index, _) = Index::load(&self.destination, false).await.unwrap();
        let mut found = Vec::new();
        for block in blocks {
            let reading = index.read(&self.destination, vec![Key::of(block.cid())]);
            let read: Vec<Block> = reading.try_concat().await.unwrap();
            found.extend(read.iter().map(|block| *block.cid()));
        }
        found
    }

    fn flip(&self, name: &str, offset: usize) {
        let mut bytes = fs::read(self.path(name)).unwrap();
        bytes[offset] ^= 1;
        fs::write(self.path(name), bytes).unwrap();
    }

    async fn verify(&self) -> Verified {
        verify(&self.destination, &Silent).await.unwrap()
    }

    async fn prune(&self, keep: usize) -> Result<Pruned> {
        prune(&self.destination, NonZeroUsize::new(keep).unwrap(), &Silent).await
    }
}

fn cids(blocks: &[&Block]) -> Vec<Cid> {
    blocks.iter().map(|block| *block.cid()).collect()
}

#[tokio::test]
async fn each_block_is_read_alone_wherever_it_lies_in_the_chunks_of_age() {
    let post_quantum = SecretKey::PostQuantum(Box::new(age::pq::Identity::generate()));

    // The second block begins where a chunk does, and the last ends where one does.
    let head = |bytes| car::section_head(leaf(0, 0).cid(), bytes).len();
    let cid_bytes = leaf(0, 0).cid().encoded_len();
    let first = 0x10000 - car::header(&[]).len() - head(60_000) - (head(400_000) - cid_bytes);
    let last = 7 * 0x10000 - cid_bytes - 400_000 - head(0) - head(50_000);
    let blocks = [leaf(1, first), leaf(2, 400_000), leaf(3, 0), leaf(4, last)];
    let blocks = blocks.each_ref();

    for key in [None, classic_key(), Some(post_quantum)] {
        let is_plain = key.is_none();
        let shelf = Shelf::new(key).await;
        let id = shelf.pack(&blocks).await;
        let object = fs::read(shelf.path(&pack_name(&id))).unwrap();
        assert_eq!(object.len() == 8 * 0x10000, is_plain);
        assert_eq!(object.windows(32).any(|bytes| bytes == [2; 32]), is_plain);
        assert_eq!(shelf.readable(&blocks).await, cids(&blocks));

        fs::remove_file(shelf.path(&index_name(&id))).unwrap();
        assert_eq!(shelf.readable(&blocks).await, cids(&blocks));
    }
}

#[tokio::test]
async fn damage_costs_only_its_blocks_and_is_gone_once_they_are_saved_again() {
    for key in [None, classic_key()] {
        let shelf = Shelf::new(key).await;
        let [a, b, c] = [1, 2, 3].map(|number| leaf(number, 200_000));
        let root = branch(&[&a, &b, &c]);
        let id = shelf.pack(&[&root, &a, &b, &c]).await;
        shelf.backup("one", &root, true).await;
        assert!(shelf.verify().await.damaged.is_empty());

        shelf.flip(&pack_name(&id), 300_000);
        let verified = shelf.verify().await;
        assert_eq!(verified.damaged, [format!("packs/{id} is damaged")]);
        assert_eq!(verified.incomplete.len(), 1);
        assert_eq!(shelf.readable(&[&a, &b, &c]).await, cids(&[&a, &c]));

        let (mut index, _) = Index::load(&shelf.destination, true).await.unwrap();
        assert!(!index.has(&Key::of(b.cid())) && index.size_of(root.cid()).is_none());
        let refusal = shelf.prune(1).await.err().unwrap().to_string();
        assert!(refusal.contains("nothing was deleted"), "{refusal}");

        shelf.pack(&[&b]).await;
        shelf.prune(1).await.unwrap();
        assert!(!shelf.path(&pack_name(&id)).exists());
        let verified = shelf.verify().await;
        assert!(verified.damaged.is_empty() && verified.incomplete.is_empty());
    }
}

#[tokio::test]
async fn every_other_object_is_reported_and_made_again() {
    let shelf = Shelf::new(classic_key()).await;
    let root = leaf(1, 100);
    let pack = shelf.pack(&[&root]).await;
    let manifest = manifest_name(&shelf.backup("one", &root, true).await);

    let documents = [manifest, "ipfs-kit-backups".into()];
    let copies = documents.iter().flat_map(|name| copies_of(name));
    for name in copies.chain([index_name(&pack)]) {
        for is_deleted in [true, false] {
            match is_deleted {
                true => fs::remove_file(shelf.path(&name)).unwrap(),
                false => shelf.flip(&name, 60),
            }

            let verified = shelf.verify().await;
            assert_eq!(verified.damaged, [format!("{name} is missing or damaged")]);
            assert!(verified.incomplete.is_empty());
            assert!(shelf.verify().await.damaged.is_empty());
        }
    }
}

#[tokio::test]
async fn backups_stand_for_a_mark_that_is_lost() {
    let key = classic_key();
    let shelf = Shelf::new(key.clone()).await;
    let root = leaf(1, 100);
    shelf.pack(&[&root]).await;
    shelf.backup("one", &root, true).await;
    for copy in copies_of(CLUSTER_MARK) {
        fs::remove_file(shelf.path(&copy)).unwrap();
    }

    let open = |key| open_or_create(Shelf::at(shelf.folder.path().into(), key));
    let refusal = open(classic_key()).await.err().unwrap().to_string();
    assert!(refusal.contains("another key"), "{refusal}");

    open(key).await.unwrap();
    assert_eq!(shelf.verify().await.damaged.len(), 2);
    assert!(shelf.verify().await.damaged.is_empty());
}

#[tokio::test]
async fn a_prune_keeps_the_last_backups_and_the_last_complete_one_of_each_cluster() {
    let shelf = Shelf::new(None).await;
    let [old, shared, whole, other, absent] = [1, 2, 3, 4, 5].map(|number| leaf(number, 50_000));
    let first = branch(&[&old, &shared]);
    let second = branch(&[&shared, &whole]);
    let third = branch(&[&shared, &absent]);
    shelf.pack(&[&first, &old, &shared]).await;
    shelf.pack(&[&second, &whole, &third, &other]).await;
    fs::write(shelf.path("packs/notes.txt"), "mine").unwrap();

    let ids = [
        shelf.backup("other", &other, true).await,
        shelf.backup("one", &first, true).await,
        shelf.backup("one", &second, true).await,
        shelf.backup("one", &third, false).await,
    ];
    let pruned = shelf.prune(1).await.unwrap();
    assert_eq!(pruned.deleted, ids[1..2]);
    assert!(pruned.freed_bytes > 50_000);

    let needed = [&other, &second, &shared, &whole, &third];
    assert_eq!(shelf.readable(&needed).await, cids(&needed));
    assert_eq!(shelf.readable(&[&first, &old]).await, []);
    assert!(shelf.path("packs/notes.txt").exists());
    assert_eq!(shelf.prune(1).await.unwrap().freed_bytes, 0);

    let unchosen = Backup::find(&shelf.destination, None).await.err().unwrap();
    assert!(unchosen.to_string().contains("several clusters"));
    assert_eq!(
        Backup::find(&shelf.destination, Some("1"))
            .await
            .unwrap()
            .id,
        ids[0]
    );
}

#[tokio::test]
async fn a_wrong_key_and_a_folder_with_other_files_are_refused() {
    let encrypted = Shelf::new(classic_key()).await;
    let plain = Shelf::new(None).await;
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("letter"), "").unwrap();

    for (folder, key, words) in [
        (&encrypted.folder, None, "pass its key"),
        (&encrypted.folder, classic_key(), "another key"),
        (&plain.folder, classic_key(), "is not encrypted"),
        (&home, None, "has other files"),
    ] {
        let opening = open_or_create(Shelf::at(folder.path().into(), key));
        let refusal = opening.await.err().unwrap().to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[tokio::test]
async fn a_prune_waits_for_a_backup() {
    let shelf = Shelf::new(None).await;
    let backup = Lock::shared(&shelf.destination, &Silent).await.unwrap();
    Lock::shared(&shelf.destination, &Silent)
        .await
        .unwrap()
        .around(async { Ok(()) })
        .await
        .unwrap();

    struct Waiting(tokio::sync::Notify);
    impl Observer for Waiting {
        fn note(&self, _: &str) {
            self.0.notify_one();
        }
        fn progress(&self, _: u64, _: u64) {}
    }

    let waiting = Waiting(Default::default());
    let root = leaf(1, 100);
    let saving = backup.around(async {
        shelf.pack(&[&root]).await;
        waiting.0.notified().await;
        Ok(shelf.backup("one", &root, true).await)
    });
    let (id, pruned) = tokio::join!(
        saving,
        prune(&shelf.destination, NonZeroUsize::MIN, &waiting)
    );

    assert_eq!(pruned.unwrap().kept, [id.unwrap()]);
    assert_eq!(shelf.readable(&[&root]).await, cids(&[&root]));
    assert_eq!(fs::read_dir(shelf.path("locks")).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn a_paused_holder_loses_its_lock_and_notices() {
    let shelf = Shelf::new(None).await;
    let paused = Lock::shared(&shelf.destination, &Silent).await.unwrap();
    let storage = &shelf.destination.storage;
    storage.put("locks/README", Bytes::new()).await.unwrap();

    let taking = Lock::exclusive(&shelf.destination, &Silent);
    let taken = tokio::time::timeout(Duration::from_secs(120), taking).await;
    taken.unwrap().unwrap().renew().await.unwrap();

    for _ in 0..2 {
        let refusal = paused.renew().await.unwrap_err().to_string();
        assert!(refusal.contains("taken over"), "{refusal}");
    }
}
