//! The differences between two versions. Folders with equal CIDs and modes are skipped, and of a
//! file only the first block is read.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Codec, OrderBy, cid};
use ipfs_kit_ipfs::content::{Content, EntryKind, LsOptions};
use ipfs_kit_store::pins::same_root;

use super::{
    Collection, FileMode, Modes, Reference, Registry, RegistryError, Result, Version, records,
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
    /// Whether the leader could not be asked, so that a version may be removed by now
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
    /// Mode in the first version: 644, 755, 600 or 700; null unless the mode has changed
    pub from_mode: Option<String>,
    /// Mode in the second version; null unless the mode has changed
    pub to_mode: Option<String>,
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
    is_same_content: bool,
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
        let (files, truncated) = Box::pin(changed_files(&self.content, &from, &to)).await?;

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

/// The modes that a version's manifest lists.
async fn modes_of(content: &Content, version: &Version) -> Result<Modes> {
    if !version.has_modes {
        return Ok(Modes::default());
    }

    let id = cid::parse(&version.id)?;
    let manifest = Box::pin(content.dag_get(&id.into(), Codec::DagJson)).await?;
    let manifest = records::from_manifest(&manifest)
        .ok_or_else(|| RegistryError::Invalid(format!("{id} is not a version's manifest")))?;
    Ok(Modes::decode(&manifest.executables, &manifest.private).into_lossy())
}

/// A path as the lists of modes have it.
fn listed(path: &str) -> &[u8] {
    if path == "." { &[] } else { path.as_bytes() }
}

/// Compares two trees breadth first. Returns the changed files, and whether [`MAX_CHANGES`] was
/// exceeded.
async fn changed_files(
    content: &Content,
    from: &Version,
    to: &Version,
) -> Result<(Vec<FileChange>, bool)> {
    let modes = [modes_of(content, from).await?, modes_of(content, to).await?];
    let other_modes = modes[0].differences(&modes[1]);
    let may_differ = |pair: &Pair| pair.differs() || other_modes.touches(listed(&pair.path));

    let roots = Pair::of_roots(cid::parse(&from.cid)?, cid::parse(&to.cid)?);
    let mut level = Vec::from_iter(Some(roots).filter(may_differ));
    let mut files = Vec::new();
    let mut allowance = MAX_CHANGES;
    let mut truncated = false;

    while !level.is_empty() {
        for compared in read_all(content, std::mem::take(&mut level)).await? {
            if !truncated {
                let mut children = compared.children(content).await?;
                children.retain(may_differ);
                truncated = children.len() > allowance;
                children.truncate(allowance);
                allowance -= children.len();
                level.extend(children);
            }
            files.extend(compared.into_change(&modes));
        }
    }

    files.order_by(|one, other| one.path.cmp(&other.path));
    Ok((files, truncated))
}

/// Up to `limit` paths at which the tree `from` has a file, and the tree `to` has none.
pub(super) async fn missing_files(
    content: &Content,
    from: Cid,
    to: Cid,
    limit: usize,
) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    // A stack, with the first path on top.
    let mut open = vec![Pair::of_roots(from, to)];

    while !open.is_empty() && missing.len() < limit {
        let batch = open.split_off(open.len().saturating_sub(CONCURRENT_READS));
        for compared in read_all(content, batch).await? {
            if compared.from.folder.is_some() {
                let children = compared.children(content).await?.into_iter().rev();
                open.extend(children.filter(|child| child.from.is_some() && child.differs()));
            } else if compared.to.file_size.is_none() {
                missing.push(compared.path);
            }
        }
    }

    missing.sort();
    missing.truncate(limit);
    Ok(missing)
}

/// Up to `limit` paths that `pushed` has as one of the `earlier` versions had them, and not as the
/// `latest` has. Only folders that differ from the latest version's are read.
pub(super) async fn reverted_paths(
    content: &Content,
    earlier: Vec<Cid>,
    latest: Cid,
    pushed: Cid,
    limit: usize,
) -> Result<Vec<String>> {
    let mut reverted = Vec::new();
    let mut open = vec![(Pair::of_roots(latest, pushed), earlier)];

    while reverted.len() < limit
        && let Some((pair, mut earlier)) = open.pop()
    {
        let is_among =
            |cid: Option<Cid>, other: &Cid| cid.is_some_and(|cid| same_root(&cid, other));
        earlier.retain(|old| !is_among(pair.from, old));
        earlier.sort();
        earlier.dedup();
        if earlier.is_empty() {
            continue;
        }

        let is_old = earlier.iter().any(|old| is_among(pair.to, old));
        let compared = pair.read(content).await?;
        if compared.to.folder.is_none() {
            reverted.extend(is_old.then_some(compared.path));
            continue;
        }

        let mut children = compared.children(content).await?;
        children.retain(|child| child.to.is_some() && child.differs());
        let mut versions = vec![Vec::<Cid>::new(); children.len()];
        for folder in earlier {
            let side = Side::read(content, Some(folder)).await?;
            let entries = side.entries(content).await?;
            for (child, versions) in children.iter().zip(&mut versions) {
                versions.extend(entries.get(child.name()));
            }
        }
        open.extend(children.into_iter().zip(versions).rev());
    }
    Ok(reverted)
}

async fn read_all(content: &Content, pairs: Vec<Pair>) -> Result<Vec<Comparison>> {
    let reads = Vec::from_iter(pairs.into_iter().map(|pair| Box::pin(pair.read(content))));
    let reads = stream::iter(reads).buffered(CONCURRENT_READS);
    reads.try_collect().await
}

impl Comparison {
    /// The entries that either side has, in the order of their names.
    async fn children(&self, content: &Content) -> Result<Vec<Pair>> {
        let from = self.from.entries(content).await?;
        let to = self.to.entries(content).await?;

        let mut children = Vec::new();
        for name in BTreeSet::from_iter(from.keys().chain(to.keys())) {
            let path = if self.path == "." {
                name.clone()
            } else {
                format!("{}/{name}", self.path)
            };
            if path.len() > MAX_PATH_BYTES {
                return Err(RegistryError::Invalid(format!(
                    "cannot compare paths of over {MAX_PATH_BYTES} bytes"
                )));
            }

            children.push(Pair {
                path,
                from: from.get(name).copied(),
                to: to.get(name).copied(),
            });
        }
        Ok(children)
    }

    /// The change of a file, given the modes of both versions. `None` for folders and equal files.
    fn into_change(self, modes: &[Modes; 2]) -> Option<FileChange> {
        let (from_size, to_size) = (self.from.file_size, self.to.file_size);
        let [from_mode, to_mode] = modes
            .each_ref()
            .map(|modes| modes.of_file(listed(&self.path)));
        let has_other_mode = from_size.and(to_size).is_some() && from_mode != to_mode;
        let has_other_bytes = from_size.or(to_size).is_some() && !self.is_same_content;

        let octal = |mode: FileMode| has_other_mode.then(|| format!("{:o}", mode.bits(0o022)));
        (has_other_bytes || has_other_mode).then(|| FileChange {
            path: self.path,
            from_size,
            to_size,
            from_mode: octal(from_mode),
            to_mode: octal(to_mode),
        })
    }
}

impl Pair {
    fn of_roots(from: Cid, to: Cid) -> Pair {
        Pair {
            path: ".".into(),
            from: Some(from),
            to: Some(to),
        }
    }

    /// The last component of the path.
    fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    fn differs(&self) -> bool {
        self.from
            .zip(self.to)
            .is_none_or(|(from, to)| !same_root(&from, &to))
    }

    async fn read(self, content: &Content) -> Result<Comparison> {
        Ok(Comparison {
            is_same_content: !self.differs(),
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
