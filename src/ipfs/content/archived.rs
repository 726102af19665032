//! Questions about DAGs whose blocks are partly archived or lost: what they lack, and which of
//! their blocks a recovery would need. Links come from the store's records; only the names of paths
//! are read from a tier.

use std::time::Duration;

use futures::TryStreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_store::{Pin, PinKind};

use super::{
    CidSet, Content, ContentError, PinProgress,
    links::{DagSearch, Inspected, StoredBlocks, is_invalid_block},
    pins::fetch_all,
};

/// Maximum incomplete paths reported for one root.
const MAX_PATHS: usize = 100;
/// Maximum folders read to find the paths of all roots. Beyond that, a folder is reported instead
/// of its incomplete entries.
const MAX_PATH_READS: usize = 2_000;
const MAX_PATH_BYTES: usize = 4_096;

/// Content with missing blocks.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Incomplete {
    /// The root CID
    pub cid: String,
    /// The name of its pin; `cluster` for a copy of a cluster pin, `files` for the files tree
    pub name: Option<String>,
    /// The files and folders that lack blocks, as `ROOT/PATH`; at most 100
    pub missing: Vec<String>,
    /// Whether more paths lack blocks
    pub has_more: bool,
}

impl Incomplete {
    /// Formats a report: one line that begins with `label`, then one for each path.
    pub fn describe(&self, label: &str) -> String {
        let name = self
            .name
            .as_ref()
            .map(|name| format!(" {name:?}"))
            .unwrap_or_default();
        let paths = self.missing.iter().filter(|path| **path != self.cid);

        let mut lines = vec![format!("{label} {}{name}", self.cid)];
        lines.extend(
            paths.map(|path| format!("  missing {}", path.replace(char::is_control, "\u{fffd}"))),
        );
        if self.has_more {
            lines.push("  and more".to_owned());
        }
        lines.join("\n")
    }
}

/// The result of [`Content::branches_outside`].
#[derive(Default)]
pub struct Branches {
    /// The DAGs that are partly in the tier.
    pub roots: CidSet,
    /// The branch blocks of these DAGs that are not in the tier.
    pub blocks: Vec<Cid>,
}

/// Which missing blocks make a DAG count as incomplete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lack {
    Any,
    /// Only blocks lost with a damaged pack, not blocks that were never fetched.
    InDamagedPack,
}

#[doc(hidden)]
impl Content {
    /// Reports each of `pins` that has missing blocks.
    pub async fn incomplete(
        &self,
        pins: &[Pin],
        lack: Lack,
    ) -> Result<Vec<Incomplete>, ContentError> {
        let mut search = MissingSearch::new(self, lack);
        let mut found = Vec::new();
        for pin in pins {
            if search.is_incomplete(pin).await? {
                let mut missing = search.paths_below(pin.cid).await?;
                let has_more = missing.len() > MAX_PATHS;
                missing.truncate(MAX_PATHS);
                found.push(Incomplete {
                    cid: pin.cid.to_string(),
                    name: pin.name.clone(),
                    missing,
                    has_more,
                });
            }
        }
        Ok(found)
    }

    /// Fetches from peers the blocks that pinned and held DAGs have lost in damaged packs.
    /// `timeout` applies to each block.
    pub async fn heal_archived(&self, timeout: Duration) -> Result<(), ContentError> {
        let repairing = self.with_timeout(timeout);
        let mut search = MissingSearch::new(self, Lack::InDamagedPack);

        let mut pages = self.kept_roots();
        while self.repo.blocks().has_broken()
            && let Some(page) = pages.try_next().await?
        {
            for pin in page {
                if !search.is_incomplete(&pin).await? {
                    continue;
                }

                let source = repairing.source(pin.cid).for_repair();
                let fetched = match pin.kind {
                    PinKind::Recursive => {
                        Box::pin(fetch_all(&source, pin.cid, None, &PinProgress::default())).await
                    }
                    PinKind::Direct => source.claim(&pin.cid).await.map(drop),
                };
                if let Err(error) = fetched {
                    debug!(root = %pin.cid, %error, "failed to repair archived content");
                }
            }
        }
        Ok(self.repo.blocks().sync().await?)
    }

    /// Finds the DAGs that have blocks in a tier but also branches (blocks with links) outside it.
    /// `is_in_tier` is called with a pack's ID.
    pub async fn branches_outside(
        &self,
        roots: &[Cid],
        is_in_tier: &(dyn Fn(u64) -> bool + Sync),
    ) -> Result<Branches, ContentError> {
        let blocks = self.repo.blocks();
        let new_walk = || {
            StoredBlocks::new(self)
                .through_broken()
                .ignoring(is_invalid_block)
        };
        let reader = &new_walk();

        let is_inside = move |cid: Cid| async move {
            blocks
                .pack_of(&cid)
                .await
                .map(|pack| pack.is_some_and(is_in_tier))
        };
        let find_inside = move |cid: Cid| async move {
            Ok(if is_inside(cid).await? {
                Inspected::Found(())
            } else {
                Inspected::Links(reader.read(cid).await?.links)
            })
        };
        let find_branch = move |cid: Cid| async move {
            let links = reader.read(cid).await?.links;
            Ok(if links.is_empty() || is_inside(cid).await? {
                Inspected::Links(links)
            } else {
                Inspected::Found(())
            })
        };

        let mut inside = DagSearch::new(1);
        let mut outside = DagSearch::new(1);
        let mut walk = new_walk();
        let mut found = Branches::default();
        for root in roots {
            if inside.below(*root, find_inside).await?.is_empty()
                || outside.below(*root, find_branch).await?.is_empty()
            {
                continue;
            }

            found.roots.insert(root);
            walk.add_root(*root);
            while let Some(block) = walk.next().await? {
                let has_data = block.cid.hash().code() != 0 && !blocks.is_broken(&block.cid);
                if !block.links.is_empty() && has_data && !is_inside(block.cid).await? {
                    found.blocks.push(block.cid);
                }
            }
        }
        Ok(found)
    }

    /// Counts the blocks of `set` that `pins` reach. `set` contains [`by_hash`] CIDs.
    pub async fn count_reached(&self, pins: &[Pin], set: &CidSet) -> Result<u64, ContentError> {
        let mut walk = self.blocks_of(pins).skipping_missing();
        let mut seen = CidSet::default();
        let mut count = 0;
        while let Some(page) = walk.next_page().await? {
            count += page
                .iter()
                .map(by_hash)
                .filter(|cid| set.contains(cid) && seen.insert(cid))
                .count() as u64;
        }
        Ok(count)
    }
}

/// The raw CID of the same hash, which is equal for all CIDs that name one stored block.
pub fn by_hash(cid: &Cid) -> Cid {
    Cid::new_v1(ipfs_kit_base::Codec::Raw.code(), *cid.hash())
}

/// Searches DAGs for missing blocks, and remembers the results of shared subtrees.
struct MissingSearch {
    /// An offline handle, so that the search fetches nothing.
    content: Content,
    reader: StoredBlocks,
    search: DagSearch<()>,
    lack: Lack,
    reads_left: usize,
}

impl MissingSearch {
    fn new(content: &Content, lack: Lack) -> Self {
        MissingSearch {
            content: content.offline(),
            reader: StoredBlocks::new(content).ignoring(is_invalid_block),
            search: DagSearch::new(1),
            lack,
            reads_left: MAX_PATH_READS,
        }
    }

    async fn is_incomplete(&mut self, pin: &Pin) -> Result<bool, ContentError> {
        if pin.kind == PinKind::Direct && self.content.repo.blocks().has(&pin.cid).await? {
            return Ok(false);
        }
        self.lacks_blocks(pin.cid).await
    }

    async fn lacks_blocks(&mut self, root: Cid) -> Result<bool, ContentError> {
        let reader = &self.reader;
        let blocks = self.content.repo.blocks();
        let lack = self.lack;
        let inspect = move |cid: Cid| async move {
            let block = reader.read(cid).await?;
            let is_lacking = block.size.is_none() && (lack == Lack::Any || blocks.is_broken(&cid));
            Ok(if is_lacking {
                Inspected::Found(())
            } else {
                Inspected::Links(block.links)
            })
        };

        Ok(!self.search.below(root, inspect).await?.is_empty())
    }

    /// The deepest paths with missing blocks, sorted by name. Stops at one more than [`MAX_PATHS`].
    async fn paths_below(&mut self, root: Cid) -> Result<Vec<String>, ContentError> {
        let mut stack = vec![(root, root.to_string())];
        let mut paths = Vec::new();
        while paths.len() <= MAX_PATHS
            && let Some((cid, path)) = stack.pop()
        {
            let mut entries = Vec::new();
            if self.reads_left > 0
                && path.len() < MAX_PATH_BYTES
                && self.content.repo.blocks().has(&cid).await?
            {
                self.reads_left -= 1;
                // A file has no entries, and a folder that cannot be listed is named as a whole.
                entries = self.content.directory_links(cid).await.unwrap_or_default();
            }

            let mut lacking = Vec::new();
            for entry in entries {
                if lacking.len() <= MAX_PATHS && self.lacks_blocks(entry.cid).await? {
                    lacking.push((
                        entry.cid,
                        format!("{path}/{}", String::from_utf8_lossy(&entry.name)),
                    ));
                }
            }

            if lacking.is_empty() {
                paths.push(path);
            }
            stack.extend(lacking.into_iter().rev());
        }
        Ok(paths)
    }
}
