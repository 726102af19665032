//! Makes the users' files, and finds their blocks without asking a member.

use std::{
    cell::Cell,
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use ipfs_kit_base::Cid;
use ipfs_kit_client::{AddOptions, Client};
use ipfs_kit_node::Node;

use crate::{chance::Chance, checks::holds::block_key, member::kubo, world::text};

/// Files differ from each other at least this often, so that no two share a chunk.
const STAMP_INTERVAL: usize = 16 << 10;

/// A DAG, as far as the checks need it.
#[derive(Clone)]
pub struct Dag {
    pub root: String,
    pub blocks: BTreeSet<Cid>,
    pub bytes: u64,
}

/// A new folder of files. It is deleted when this is dropped.
pub struct Folder {
    pub path: PathBuf,
    pub dag: Dag,
}

impl Drop for Folder {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.path).unwrap();
    }
}

/// The options of `add -r`.
pub fn recursive() -> AddOptions {
    let mut options = AddOptions::default();
    options.walk.recursive = true;
    options
}

pub struct Library {
    folder: PathBuf,
    last_number: Cell<u64>,
    /// A node outside the cluster and the network.
    client: Client,
}

impl Library {
    pub async fn open(folder: &Path) -> Library {
        let builder = Node::builder().repo(folder.join("library")).offline();
        Library {
            folder: folder.join("files"),
            last_number: Cell::new(0),
            client: Client::in_process(builder.start().await.unwrap()),
        }
    }

    /// A number that no other caller gets.
    pub fn next_number(&self) -> u64 {
        self.last_number.replace(self.last_number.get() + 1) + 1
    }

    /// A path that does not exist, in a folder that does.
    pub fn new_path(&self) -> PathBuf {
        fs::create_dir_all(&self.folder).unwrap();
        self.folder.join(self.next_number().to_string())
    }

    /// A folder with about `bytes` in some files, of which some are in a subfolder.
    pub async fn folder(&self, bytes: u64, chance: &mut Chance) -> Folder {
        let path = self.new_path();
        fs::create_dir(&path).unwrap();

        // Uploads send this time, and the real one would differ from run to run.
        let modified = UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        let files = chance.pick(&[1, 1, 3, 8]);
        for index in 0..files {
            let parent = if index % 2 == 0 {
                path.clone()
            } else {
                path.join("more")
            };
            fs::create_dir_all(&parent).unwrap();
            let file = parent.join(index.to_string());
            fs::write(&file, self.unique_bytes((bytes / files) as usize)).unwrap();

            for changed in [&file, &parent, &path] {
                File::open(changed).unwrap().set_modified(modified).unwrap();
            }
        }

        let dag = self.dag_of(&path, bytes).await;
        Folder { path, dag }
    }

    fn unique_bytes(&self, count: usize) -> Vec<u8> {
        let mut bytes = vec![b'.'; count.max(64)];
        for piece in bytes.chunks_mut(STAMP_INTERVAL) {
            let stamp = format!("{} ", self.next_number());
            let length = stamp.len().min(piece.len());
            piece[..length].copy_from_slice(&stamp.as_bytes()[..length]);
        }
        bytes
    }

    async fn dag_of(&self, path: &Path, bytes: u64) -> Dag {
        let client = &self.client;
        let added = client.add(path, &recursive(), |_| ()).await;
        let root = added.unwrap().cid;

        let query = vec![("arg", root.clone()), ("recursive", "true".into())];
        let lines = kubo(client.clone(), "/api/v0/refs", query).await.unwrap();
        let cids = lines.iter().map(|line| text(&line["Ref"]));
        let blocks = cids.chain([root.clone()]).map(|cid| block_key(&cid));
        let blocks = blocks.collect();

        // The library keeps nothing, so that a long run does not fill the real disk. A collection
        // fails while that of another call runs.
        client
            .unpin(std::slice::from_ref(&root), true)
            .await
            .unwrap();
        let _ = kubo(client.clone(), "/api/v0/repo/gc", Vec::new()).await;
        Dag {
            root,
            blocks,
            bytes,
        }
    }
}
