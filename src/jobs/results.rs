//! Merges the results of a job's tasks into one folder. A subfolder is read only if it occurs in
//! several results.

use std::collections::BTreeMap;

use futures::future::BoxFuture;

use ipfs_kit_base::{
    Cid,
    dag::{dir::printable, read::DirEntry},
};
use ipfs_kit_ipfs::content::ContentError;

use super::{Error, Jobs};

/// The maximum depth of the folders that are merged.
pub(crate) const MAX_DEPTH: usize = 64;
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
pub(crate) struct Results {
    root: Folder,
    /// The number of entries that have been read.
    read: usize,
}

impl Results {
    /// Counts the entries of a result that will be added. Fails if the stage has too many.
    pub(crate) fn reserve(&mut self, entries: Vec<DirEntry>) -> Result<Vec<DirEntry>, Error> {
        count(&mut self.read, entries, 0)
    }

    /// Adds the entries of a result. If an earlier result has a file of the same path, fails and
    /// adds nothing. Equal files conflict too: two counts of 5 are not one. Only the entries of
    /// `shared`, which every task gets, are the same thing in each result that passes them on.
    pub(crate) async fn add(
        &mut self,
        jobs: &Jobs,
        mut entries: Vec<DirEntry>,
        shared: &[DirEntry],
    ) -> Result<(), Error> {
        for DirEntry { name, cid, .. } in shared {
            if matches!(self.root.get(name), Some(Item::Link(known, _)) if known == cid) {
                entries.retain(|entry| (&entry.name, &entry.cid) != (name, cid));
            }
        }

        let changes = changes(jobs, &self.root, b"", entries, &mut self.read, 0).await?;
        apply(&mut self.root, changes);
        Ok(())
    }

    /// Stores the folder; returns its CID.
    pub(crate) async fn store(self, jobs: &Jobs) -> Result<Cid, ContentError> {
        Ok(store(jobs, self.root).await?.0)
    }
}

/// Stores a folder of entries whose names are paths; returns its CID.
pub(crate) async fn store_paths(jobs: &Jobs, entries: Vec<DirEntry>) -> Result<Cid, ContentError> {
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

/// Computes the items that merging `entries` would add to `folder`, whose paths begin with `prefix`.
fn changes<'a>(
    jobs: &'a Jobs,
    folder: &'a Folder,
    prefix: &'a [u8],
    entries: Vec<DirEntry>,
    read: &'a mut usize,
    depth: usize,
) -> BoxFuture<'a, Result<Folder, Error>> {
    Box::pin(async move {
        let entries = if depth > 0 {
            count(read, entries, depth)?
        } else {
            entries
        };

        let mut added = Folder::new();
        for DirEntry { name, cid, tsize } in entries {
            let Some(existing) = folder.get(&name) else {
                added.insert(name, Item::Link(cid, tsize));
                continue;
            };

            let path = [prefix, &name].concat();
            let below = [&path[..], b"/"].concat();
            let new = folder_entries(jobs, &path, cid).await?;
            let merged = match existing {
                Item::Link(other, _) => {
                    let old = folder_entries(jobs, &path, *other).await?;
                    let mut merged =
                        changes(jobs, &Folder::new(), &below, old, read, depth + 1).await?;
                    let inner = changes(jobs, &merged, &below, new, read, depth + 1).await?;
                    apply(&mut merged, inner);
                    merged
                }
                Item::Merged(existing) => {
                    changes(jobs, existing, &below, new, read, depth + 1).await?
                }
            };
            added.insert(name, Item::Merged(merged));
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

/// Lists one of two items with the same path. Fails unless it is a folder, because only folders can
/// be merged.
async fn folder_entries(jobs: &Jobs, path: &[u8], cid: Cid) -> Result<Vec<DirEntry>, Error> {
    if let (_, true) = jobs.link("", cid).await? {
        return Ok(jobs.content.directory_links(cid).await?);
    }

    let path = printable(path);
    Err(Error::Invalid(format!(
        "output conflict: another task also wrote `{path}`; name the outputs after their inputs, \
         or run this program with `--reduce`, which gives one task the whole input"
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
