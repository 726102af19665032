//! Finds the symbolic links of a stage's inputs and follows them. A link that cannot be followed
//! fails the stage, unless a glob leaves it out.

use std::{
    collections::{HashMap, HashSet},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use futures::{FutureExt, StreamExt, stream};

use ipfs_kit_base::{
    Cid, Codec,
    dag::{
        dir::printable,
        read::{DirEntry, UnixFsNode},
    },
    spawn_blocking,
};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::content::{Content, ContentError, EntryKind};

use super::{
    Error, Jobs,
    holds::Holds,
    results::{MAX_DEPTH, store_paths},
    spec::Plan,
    tree::{MAX_ENTRIES, MAX_PATH_BYTES, Node, Paths, Tree, too_large},
};

/// The maximum number of entries whose type is read concurrently.
pub(crate) const READS: usize = 64;
/// The fetch budget for finding links. The first block of a small file is the whole file, which
/// only a worker needs.
const MAX_FETCHED_BYTES: u64 = 16 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of paths listed in a note.
const MAX_NAMED: usize = 5;

/// Which entries a scan reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    All,
    /// The entries that this node stores, and up to [`MAX_FETCHED_BYTES`] of the others.
    Nearby,
}

/// The files below `root` that `plan` selects, at any depth, named by their paths.
pub(crate) async fn files(
    jobs: &Jobs,
    root: Cid,
    plan: &Plan,
    notes: &mut Vec<String>,
) -> Result<Vec<DirEntry>, Error> {
    let paths = flatten(scan(&jobs.content, root, Extent::All).await?).await?;
    // A link that no glob matches may still stand for a folder with matching files.
    notes.extend(describe(&paths.broken).map(|links| format!("skipped {links}")));
    refuse(&plan.select(paths.broken).await)?;

    Ok(plan.select(paths.files).await)
}

/// The folder `root` with each link replaced by its target.
pub(crate) async fn follow(
    jobs: &Jobs,
    root: Cid,
    holds: &Holds<'_>,
    notes: &mut Vec<String>,
) -> Result<Cid, Error> {
    let tree = scan(&jobs.content, root, Extent::Nearby).await?;
    if tree.unread > 0 {
        notes.push(format!(
            "{} entries were not searched for symbolic links, because they are on other nodes or \
             too many; pass `--glob '*'` to follow links among them",
            tree.unread
        ));
    }
    if !tree.has_links() {
        return Ok(root);
    }

    let Paths {
        files,
        folders,
        broken,
    } = flatten(tree).await?;
    refuse(&broken)?;

    let write = async {
        // Each folder begins empty, and the paths after it fill it.
        let (cid, tsize) = jobs.content.put_directory(&[], &jobs.import).await?;
        let mut entries = folders;
        for folder in &mut entries {
            folder.cid = cid;
            folder.tsize = tsize;
        }
        entries.extend(files);
        store_paths(jobs, entries).await
    };
    let (followed, hold) = jobs.write_held(write.boxed()).await?;
    holds.insert(followed, hold);
    Ok(followed)
}

/// Returns a note if an entry of `with` has links that would dangle in a task. Tasks get the entry
/// whole, so its internal links work.
pub(crate) async fn check_shared(
    jobs: &Jobs,
    name: &str,
    root: Cid,
) -> Result<Option<String>, Error> {
    let tree = scan(&jobs.content, root, Extent::Nearby).await?;
    if matches!(tree.nodes.get(&root), Some(Node::Link(_))) {
        return Err(Error::Invalid(format!(
            "`--with` entry `{name}` is a symbolic link; pass its target instead"
        )));
    }
    if !tree.has_links() {
        return Ok(None);
    }

    Ok(describe(&flatten(tree).await?.broken)
        .map(|links| format!("`--with` entry `{name}` has {links}")))
}

/// Formats the first few paths, followed by the number of the others.
pub fn name_some<T: AsRef<[u8]>>(paths: &[T]) -> String {
    let named = Vec::from_iter(
        paths
            .iter()
            .take(MAX_NAMED)
            .map(|path| printable(path.as_ref())),
    )
    .join(", ");
    match paths.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

fn describe(broken: &[DirEntry]) -> Option<String> {
    let what = "symbolic links that are dangling, cyclic or point outside the folder";
    let names = Vec::from_iter(broken.iter().map(|link| &link.name));
    (!names.is_empty()).then(|| format!("{what}: {}", name_some(&names)))
}

/// Fails if there are links whose data the stage would lack.
fn refuse(broken: &[DirEntry]) -> Result<(), Error> {
    match describe(broken) {
        Some(links) => Err(Error::Invalid(format!(
            "the input has {links}; add it with `--dereference-symlinks`, or choose the other \
             files with `--glob`"
        ))),
        None => Ok(()),
    }
}

async fn flatten(tree: Tree) -> Result<Paths, Error> {
    spawn_blocking(move || tree.flatten())
        .await
        .map_err(|_| ClusterError::Stopped)?
}

/// Reads the folders and symbolic links below `root`, breadth first.
async fn scan(content: &Content, root: Cid, extent: Extent) -> Result<Tree, Error> {
    let fetched = &AtomicU64::new(0);
    let read_one = move |cid: Cid| async move {
        let node = match extent {
            Extent::All => read(content, cid).boxed().await.map(|(node, _)| node),
            Extent::Nearby => read_nearby(content, cid, fetched).boxed().await,
        };
        (cid, node)
    };

    let mut tree = Tree {
        root,
        nodes: HashMap::new(),
        unread: 0,
    };
    let mut seen = HashSet::new();
    let mut level = vec![root];
    let mut entries = 0;
    let mut name_bytes = 0;

    'levels: for _ in 0..=MAX_DEPTH {
        tree.unread += level.len();
        let mut nodes = stream::iter(std::mem::take(&mut level))
            .map(read_one)
            .buffer_unordered(READS);
        while let Some((cid, node)) = nodes.next().await {
            let node = match node {
                // Skip the entry, so that only its own task fails.
                Err(_) if extent == Extent::Nearby => continue,
                node => node?,
            };

            match &node {
                Some(Node::Folder(children)) => {
                    entries += children.len();
                    for entry in children {
                        name_bytes += entry.name.len();
                        if Codec::from(entry.cid.codec()) == Codec::DagPb && seen.insert(entry.cid)
                        {
                            level.push(entry.cid);
                        }
                    }
                }
                Some(Node::Link(target)) => name_bytes += target.len(),
                None => {}
            }
            if entries > MAX_ENTRIES || name_bytes > MAX_PATH_BYTES {
                break 'levels;
            }

            tree.unread -= 1;
            tree.nodes.extend(node.map(|node| (cid, node)));
        }
    }

    tree.unread += level.len();
    if tree.unread > 0 && extent == Extent::All {
        Err(too_large())
    } else {
        Ok(tree)
    }
}

/// Like [`read`], but uses the network only while `fetched` is within the budget.
async fn read_nearby(
    content: &Content,
    cid: Cid,
    fetched: &AtomicU64,
) -> Result<Option<Node>, ContentError> {
    let mut found = read(&content.offline(), cid).await;
    if found.is_err() && fetched.load(Ordering::Relaxed) < MAX_FETCHED_BYTES {
        found = read(&content.with_timeout(FETCH_TIMEOUT), cid).await;
        // A failure uses up the budget, because each further fetch could time out too.
        let cost = found
            .as_ref()
            .map_or(MAX_FETCHED_BYTES, |(_, bytes)| *bytes);
        fetched.fetch_add(cost, Ordering::Relaxed);
    }
    Ok(found?.0)
}

/// The folder or link at `cid`, if it is one, and the size of its first block.
async fn read(content: &Content, cid: Cid) -> Result<(Option<Node>, u64), ContentError> {
    let stat = content.node_stat(&cid.into()).boxed().await?;
    let node = match stat.kind {
        EntryKind::Directory => Some(Node::Folder(content.directory_links(cid).boxed().await?)),
        EntryKind::Symlink => {
            match UnixFsNode::decode(&cid, &content.block_get(&cid).boxed().await?)? {
                UnixFsNode::Symlink(target) => Some(Node::Link(target)),
                _ => None,
            }
        }
        _ => None,
    };
    Ok((node, stat.block_size))
}
