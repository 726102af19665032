//! The differences between two versions. Folders with equal CIDs are skipped, and of a file only
//! the first block is read.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Collection, Reference, Registry, RegistryError, Result, Version};
use crate::{
    base::{Cid, OrderBy, cid},
    content::{Content, EntryKind, LsOptions},
    store::pins::same_root,
};

/// The maximum number of differing files and folders that are compared.
const MAX_CHANGES: usize = 100_000;
const MAX_FOLDER_ENTRIES: usize = 1_000_000;
const MAX_PATH_BYTES: usize = 4_096;
const CONCURRENT_READS: usize = 64;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryDiff")]
pub struct Diff {
    /// The first version, as `model:NAME@3`
    pub from: String,
    /// The second version
    pub to: String,
    /// The files that differ, in the order of their paths
    pub files: Vec<FileChange>,
    /// The metrics that differ
    pub metrics: Vec<ValueChange<f64>>,
    /// The parameters that differ
    pub params: Vec<ValueChange<String>>,
    /// Whether more files differ than are listed
    pub truncated: bool,
    /// Whether the leader could not be asked, so that a reference may mean another version by now
    pub stale: bool,
    /// Warnings to show to the user
    pub warnings: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryFileChange")]
pub struct FileChange {
    /// Path of the file; `.` for a version that is one file
    pub path: String,
    /// Size in bytes in the first version; null if the file was added
    pub from_size: Option<u64>,
    /// Size in bytes in the second version; null if the file was removed
    pub to_size: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryChange_{T}")]
pub struct ValueChange<T> {
    /// Name of the metric or parameter
    pub name: String,
    /// Value in the first version; null if it was added
    pub from: Option<T>,
    /// Value in the second version; null if it was removed
    pub to: Option<T>,
}

/// A path, and its CID in each version.
struct Pair {
    path: String,
    from: Option<Cid>,
    to: Option<Cid>,
}

/// What a path is in one version: a file, a folder or nothing.
#[derive(Default)]
struct Side {
    file_size: Option<u64>,
    folder: Option<Cid>,
}

/// A [`Pair`] whose two root blocks have been read.
struct Comparison {
    path: String,
    from: Side,
    to: Side,
}

impl Registry {
    pub async fn diff(
        &self,
        collection: Collection,
        from: &Reference,
        to: &Reference,
    ) -> Result<Diff> {
        let (from, to) = futures::try_join!(self.get(collection, from), self.get(collection, to))?;
        let (files, truncated) = changed_files(&self.content, &from, &to).await?;

        let mut warnings = BTreeSet::from_iter(from.warnings.into_iter().chain(to.warnings));
        if truncated {
            warnings.insert(format!(
                "more than {MAX_CHANGES} files and folders differ; the rest is not listed"
            ));
        }

        Ok(Diff {
            files,
            metrics: changed_values(&from.metrics, &to.metrics),
            params: changed_values(&from.params, &to.params),
            truncated,
            stale: from.stale || to.stale,
            warnings: warnings.into_iter().collect(),
            from: from.reference,
            to: to.reference,
        })
    }
}

fn changed_values<T: Clone + PartialEq>(
    from: &BTreeMap<String, T>,
    to: &BTreeMap<String, T>,
) -> Vec<ValueChange<T>> {
    let names: BTreeSet<&String> = from.keys().chain(to.keys()).collect();
    names
        .into_iter()
        .map(|name| ValueChange {
            name: name.clone(),
            from: from.get(name).cloned(),
            to: to.get(name).cloned(),
        })
        .filter(|change| change.from != change.to)
        .collect()
}

/// Compares two trees breadth first. Returns the changed files, and whether [`MAX_CHANGES`] was
/// exceeded.
async fn changed_files(
    content: &Content,
    from: &Version,
    to: &Version,
) -> Result<(Vec<FileChange>, bool)> {
    let roots = Pair {
        path: ".".into(),
        from: Some(cid::parse(&from.cid)?),
        to: Some(cid::parse(&to.cid)?),
    };
    let mut level = Vec::from_iter(roots.differs().then_some(roots));
    let mut files = Vec::new();
    let mut allowance = MAX_CHANGES;
    let mut truncated = false;

    while !level.is_empty() {
        let reads: Vec<_> = level
            .drain(..)
            .map(|pair| Box::pin(pair.read(content)))
            .collect();
        let sides: Vec<_> = stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;

        for Comparison { path, from, to } in sides {
            if !truncated {
                let mut children = changed_children(content, &path, &from, &to).await?;
                truncated = children.len() > allowance;
                children.truncate(allowance);
                allowance -= children.len();
                level.extend(children);
            }
            if from.file_size.is_some() || to.file_size.is_some() {
                files.push(FileChange {
                    path,
                    from_size: from.file_size,
                    to_size: to.file_size,
                });
            }
        }
    }

    files.order_by(|one, other| one.path.cmp(&other.path));
    Ok((files, truncated))
}

async fn changed_children(
    content: &Content,
    parent: &str,
    from: &Side,
    to: &Side,
) -> Result<Vec<Pair>> {
    let from = from.entries(content).await?;
    let to = to.entries(content).await?;

    let mut children = Vec::new();
    for ValueChange { name, from, to } in changed_values(&from, &to) {
        let path = if parent == "." {
            name
        } else {
            format!("{parent}/{name}")
        };
        if path.len() > MAX_PATH_BYTES {
            return Err(RegistryError::Invalid(format!(
                "cannot compare paths of over {MAX_PATH_BYTES} bytes"
            )));
        }

        let child = Pair { path, from, to };
        if child.differs() {
            children.push(child);
        }
    }
    Ok(children)
}

impl Pair {
    fn differs(&self) -> bool {
        self.from
            .zip(self.to)
            .is_none_or(|(from, to)| !same_root(&from, &to))
    }

    async fn read(self, content: &Content) -> Result<Comparison> {
        Ok(Comparison {
            path: self.path,
            from: Side::read(content, self.from).await?,
            to: Side::read(content, self.to).await?,
        })
    }
}

impl Side {
    async fn read(content: &Content, cid: Option<Cid>) -> Result<Side> {
        let Some(cid) = cid else {
            return Ok(Side::default());
        };
        let stat = Box::pin(content.node_stat(&cid.into())).await?;

        Ok(match stat.kind {
            EntryKind::Directory => Side {
                file_size: None,
                folder: Some(cid),
            },
            _ => Side {
                file_size: Some(stat.size.unwrap_or(0)),
                folder: None,
            },
        })
    }

    async fn entries(&self, content: &Content) -> Result<BTreeMap<String, Cid>> {
        let mut entries = BTreeMap::new();
        let Some(folder) = self.folder else {
            return Ok(entries);
        };

        let mut listing = content.ls_stream(
            folder,
            LsOptions {
                look: false,
                lenient: false,
            },
        );
        while let Some(entry) = listing.try_next().await? {
            if entries.len() == MAX_FOLDER_ENTRIES {
                let why = format!("cannot compare folders of over {MAX_FOLDER_ENTRIES} entries");
                return Err(RegistryError::Invalid(why));
            }

            // Different names that are not UTF-8 may decode to the same string.
            let is_taken = entries.contains_key(&entry.name);
            let name = if is_taken {
                format!("{} ({})", entry.name, entry.cid)
            } else {
                entry.name
            };
            entries.insert(name, entry.cid);
        }
        Ok(entries)
    }
}
