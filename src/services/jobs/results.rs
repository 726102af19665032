//! Merges the results of a job's tasks into one folder. A subfolder is read only if it occurs in
//! several results.

use std::collections::BTreeMap;

use futures::future::BoxFuture;

use super::{Error, Jobs};
use crate::{
    base::Cid,
    content::ContentError,
    dag::{dir::printable, read::DirEntry},
};

/// The maximum depth of the folders that are merged.
pub const MAX_DEPTH: usize = 64;
/// The maximum number of entries that are read for one stage.
const MAX_ENTRIES: usize = 4_000_000;

type Folder = BTreeMap<Vec<u8>, Item>;

enum Item {
    /// A CID with the size of its DAG.
    Link(Cid, u64),
    Merged(Folder),
}

/// The merged results of a stage, in memory.
#[derive(Default)]
pub struct Results {
    root: Folder,
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    read: usize,
    /// Entries that were there already, with the same content.
    equal: usize,
}

impl Results {
    /// Counts the entries of a result that will be added. Fails if the stage has too many.
    pub fn reserve(&mut self, entries: Vec<DirEntry>) -> Result<Vec<DirEntry>, Error> {
        count(&mut self.counts.read, entries, 0)
    }

    /// Adds the entries of a result. If two different files have the same name, fails and adds
    /// nothing.
    pub async fn add(&mut self, jobs: &Jobs, entries: Vec<DirEntry>) -> Result<(), Error> {
        let changes = changes(jobs, &self.root, entries, &mut self.counts, 0).await?;
        apply(&mut self.root, changes);
        Ok(())
    }

    /// How many outputs were merged with an equal one.
    pub fn merged(&self) -> usize {
        self.counts.equal
    }

    /// Stores the folder; returns its CID.
    pub async fn store(self, jobs: &Jobs) -> Result<Cid, ContentError> {
        Ok(store(jobs, self.root).await?.0)
    }
}

/// Stores a folder of entries whose names are paths; returns its CID.
pub async fn store_paths(jobs: &Jobs, entries: Vec<DirEntry>) -> Result<Cid, ContentError> {
    let mut root = Folder::new();
    for DirEntry { name, cid, tsize } in entries {
        let wrap = |item, name: &[u8]| Item::Merged(Folder::from([(name.to_vec(), item)]));
        if let Item::Merged(path) = name
            .rsplit(|byte| *byte == b'/')
            .fold(Item::Link(cid, tsize), wrap)
        {
            apply(&mut root, path);
        }
    }
    Ok(store(jobs, root).await?.0)
}

/// Adds entries of a folder at `depth` to `total`, and checks the limits.
fn count(total: &mut usize, entries: Vec<DirEntry>, depth: usize) -> Result<Vec<DirEntry>, Error> {
    *total += entries.len();
    if depth > MAX_DEPTH || *total > MAX_ENTRIES {
        let limits = format!("{MAX_ENTRIES} entries or {MAX_DEPTH} levels");
        return Err(Error::Invalid(format!(
            "the results have more than {limits} to merge; split the job"
        )));
    }
    Ok(entries)
}

/// Computes the items that merging `entries` would add to `folder`.
fn changes<'a>(
    jobs: &'a Jobs,
    folder: &'a Folder,
    entries: Vec<DirEntry>,
    counts: &'a mut Counts,
    depth: usize,
) -> BoxFuture<'a, Result<Folder, Error>> {
    Box::pin(async move {
        let entries = if depth > 0 {
            count(&mut counts.read, entries, depth)?
        } else {
            entries
        };

        let mut added = Folder::new();
        for DirEntry { name, cid, tsize } in entries {
            let item = match folder.get(&name) {
                None => Item::Link(cid, tsize),
                Some(Item::Link(same, _)) if *same == cid => {
                    counts.equal += 1;
                    continue;
                }
                Some(Item::Link(other, _)) => {
                    let existing = folder_entries(jobs, &name, *other).await?;
                    let new = folder_entries(jobs, &name, cid).await?;
                    let mut merged =
                        changes(jobs, &Folder::new(), existing, counts, depth + 1).await?;
                    let inner = changes(jobs, &merged, new, counts, depth + 1).await?;
                    apply(&mut merged, inner);
                    Item::Merged(merged)
                }
                Some(Item::Merged(existing)) => {
                    let new = folder_entries(jobs, &name, cid).await?;
                    Item::Merged(changes(jobs, existing, new, counts, depth + 1).await?)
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
            (Some(Item::Merged(existing)), Item::Merged(inner)) => apply(existing, inner),
            (_, item) => drop(folder.insert(name, item)),
        }
    }
}

/// Lists one of two different items with the same name. Fails unless it is a folder, because only
/// folders can be merged.
async fn folder_entries(jobs: &Jobs, name: &[u8], cid: Cid) -> Result<Vec<DirEntry>, Error> {
    if let (_, true) = jobs.link("", cid).await? {
        return Ok(jobs.content.directory_links(cid).await?);
    }

    let name = printable(name);
    Err(Error::Invalid(format!(
        "output conflict: another task wrote a different `{name}`; name the outputs after their \
         inputs, or use `--reduce`"
    )))
}

fn store(jobs: &Jobs, folder: Folder) -> BoxFuture<'_, Result<(Cid, u64), ContentError>> {
    Box::pin(async move {
        let mut entries = Vec::with_capacity(folder.len());
        for (name, item) in folder {
            let (cid, tsize) = match item {
                Item::Link(cid, tsize) => (cid, tsize),
                Item::Merged(inner) => store(jobs, inner).await?,
            };
            entries.push(DirEntry { name, cid, tsize });
        }
        jobs.content.put_directory(&entries, &jobs.import).await
    })
}
