//! Merges the results of a job's tasks into one folder. Only folders that several results have are read.

use std::collections::BTreeMap;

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
    /// Counts the entries of a result that will be added; an error when they are too many.
    pub fn reserve(&mut self, entries: Vec<DirEntry>) -> Result<Vec<DirEntry>, JobError> {
        count(&mut self.entries, entries, 0)
    }

    /// Adds the entries of a result. Two different files of one name are an error, after which none is added.
    pub async fn add(&mut self, node: &Node, entries: Vec<DirEntry>) -> Result<(), JobError> {
        let changes = changes(node, &self.root, entries, &mut self.entries, 0).await?;
        apply(&mut self.root, changes);
        Ok(())
    }

    /// Stores the folder; returns its CID.
    pub async fn store(self, node: &Node) -> Result<Cid, ContentError> {
        Ok(store(node, self.root).await?.0)
    }
}

/// Adds entries of a folder at `depth` to `total`, and checks the limits.
fn count(total: &mut usize, entries: Vec<DirEntry>, depth: usize) -> Result<Vec<DirEntry>, JobError> {
    *total += entries.len();
    if depth > MAX_DEPTH || *total > MAX_ENTRIES {
        let limits = format!("{MAX_ENTRIES} entries or {MAX_DEPTH} levels");
        return Err(JobError::Invalid(format!("the results have more than {limits} to merge; split the job")));
    }
    Ok(entries)
}

/// The additions of `entries` to `folder`.
fn changes<'a>(
    node: &'a Node,
    folder: &'a Folder,
    entries: Vec<DirEntry>,
    total: &'a mut usize,
    depth: usize,
) -> BoxFuture<'a, Result<Folder, JobError>> {
    Box::pin(async move {
        let entries = if depth > 0 { count(total, entries, depth)? } else { entries };
        let mut added = Folder::new();
        for DirEntry { name, cid, tsize } in entries {
            let item = match folder.get(&name) {
                None => Item::Link(cid, tsize),
                Some(Item::Link(same, _)) if *same == cid => continue,
                Some(Item::Link(other, _)) => {
                    let (known, new) =
                        (folder_entries(node, &name, *other).await?, folder_entries(node, &name, cid).await?);
                    let mut merged = changes(node, &Folder::new(), known, total, depth + 1).await?;
                    let inner = changes(node, &merged, new, total, depth + 1).await?;
                    apply(&mut merged, inner);
                    Item::Merged(merged)
                }
                Some(Item::Merged(known)) => {
                    let new = folder_entries(node, &name, cid).await?;
                    Item::Merged(changes(node, known, new, total, depth + 1).await?)
                }
            };
            added.insert(name, item);
        }
        Ok(added)
    })
}

fn apply(folder: &mut Folder, changes: Folder) {
    for (name, item) in changes {
        match (folder.get_mut(&name), item) {
            (Some(Item::Merged(known)), Item::Merged(inner)) => apply(known, inner),
            (_, item) => drop(folder.insert(name, item)),
        }
    }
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
