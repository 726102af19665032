//! Merges the results of a job's tasks into one folder. Only folders that several results have are read.

use std::collections::{BTreeMap, btree_map::Entry};

use futures::future::BoxFuture;

use super::{JobError, Node};
use crate::{
    base::Cid,
    content::ContentError,
    dag::{dir::printable, read::DirEntry},
};

/// The deepest folder that is merged.
const MAX_DEPTH: usize = 64;
/// Most entries that are read for one stage.
const MAX_ENTRIES: usize = 4_000_000;

type Folder = BTreeMap<Vec<u8>, Item>;

enum Item {
    /// A CID with the size of its DAG.
    Link(Cid, u64),
    Merged(Folder),
}

/// The results so far.
#[derive(Default)]
pub struct Results {
    root: Folder,
    entries: usize,
}

impl Results {
    /// Adds the entries of a result. Two different files of one name are an error.
    pub async fn add(&mut self, node: &Node, entries: Vec<DirEntry>) -> Result<(), JobError> {
        merge(node, &mut self.root, entries, &mut self.entries, 0).await
    }

    /// Stores the folder; returns its CID.
    pub async fn store(self, node: &Node) -> Result<Cid, ContentError> {
        Ok(store(node, self.root).await?.0)
    }
}

fn merge<'a>(
    node: &'a Node,
    folder: &'a mut Folder,
    entries: Vec<DirEntry>,
    count: &'a mut usize,
    depth: usize,
) -> BoxFuture<'a, Result<(), JobError>> {
    Box::pin(async move {
        *count += entries.len();
        if depth > MAX_DEPTH || *count > MAX_ENTRIES {
            let limits = format!("{MAX_ENTRIES} entries or {MAX_DEPTH} levels");
            return Err(JobError::Invalid(format!("the results have more than {limits} to merge; split the job")));
        }
        for DirEntry { name, cid, tsize } in entries {
            let mut known = match folder.entry(name) {
                Entry::Vacant(free) => {
                    free.insert(Item::Link(cid, tsize));
                    continue;
                }
                Entry::Occupied(known) => known,
            };
            let mut inner = match *known.get() {
                Item::Link(same, _) if same == cid => continue,
                Item::Link(other, _) => folder_entries(node, known.key(), other).await?,
                Item::Merged(_) => Vec::new(),
            };
            inner.extend(folder_entries(node, known.key(), cid).await?);
            if let Item::Link(..) = known.get() {
                known.insert(Item::Merged(Folder::new()));
            }
            if let Item::Merged(merged) = known.get_mut() {
                merge(node, merged, inner, count, depth + 1).await?;
            }
        }
        Ok(())
    })
}

/// The entries of one of two different items of the same name, which must be a folder.
async fn folder_entries(node: &Node, name: &[u8], cid: Cid) -> Result<Vec<DirEntry>, JobError> {
    if let (_, true) = node.link("", cid).await? {
        return Ok(node.content().directory_links(cid).await?);
    }
    let name = printable(name);
    Err(JobError::Invalid(format!("another task has left a different '{name}'; name the outputs after their inputs")))
}

fn store(node: &Node, folder: Folder) -> BoxFuture<'_, Result<(Cid, u64), ContentError>> {
    Box::pin(async move {
        let mut entries = Vec::with_capacity(folder.len());
        for (name, item) in folder {
            let (cid, tsize) = match item {
                Item::Link(cid, tsize) => (cid, tsize),
                Item::Merged(inner) => store(node, inner).await?,
            };
            entries.push(DirEntry { name, cid, tsize });
        }
        node.content().put_directory(&entries, &node.config().import).await
    })
}
