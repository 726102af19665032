//! [`WorkingTree`]: the files tree with uncommitted edits. New blocks stay in memory until the
//! change is committed.

use std::{collections::HashMap, ops::ControlFlow};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Cid, LinkedBlock,
    dag::{DagError, ImportParams, edit::Edit, hamt::look},
    heavy,
};

use super::{
    MfsError,
    node::FsNode,
    path::{FilesPath, display_path},
};
use crate::content::{ContentError, block_source::BlockSource};

/// Bytes of new blocks in memory above which [`WorkingTree::tidy`] drops unreachable ones.
const MAX_NEW_BYTES: usize = if cfg!(test) { 1000 } else { 16 << 20 };
/// Approximate memory of a link.
const LINK_BYTES: usize = 128;
/// Concurrent shard requests.
const CONCURRENT_FETCHES: usize = 16;

/// A tree under edit: its new blocks over those of the store.
pub(super) struct WorkingTree {
    source: BlockSource,
    params: ImportParams,
    root: Cid,
    new_blocks: HashMap<Cid, LinkedBlock>,
    /// Approximate bytes of new blocks since the last [`WorkingTree::tidy`].
    new_bytes: usize,
    /// Known lower bounds of the entry bytes of directories.
    pub(super) measured: HashMap<Cid, u64>,
}

impl WorkingTree {
    /// The tree of `root`; `params` format new nodes.
    pub(super) fn new(source: BlockSource, params: ImportParams, root: Cid) -> Self {
        WorkingTree {
            source,
            params,
            root,
            new_blocks: HashMap::new(),
            new_bytes: 0,
            measured: HashMap::new(),
        }
    }

    /// The current root.
    pub(super) fn root(&self) -> Cid {
        self.root
    }

    /// Replaces the root.
    pub(super) fn set_root(&mut self, root: Cid) {
        self.root = root;
    }

    async fn get(&self, cid: &Cid) -> Result<Bytes, ContentError> {
        match self.new_blocks.get(cid) {
            Some(LinkedBlock { block, .. }) => {
                heavy::step(ipfs_kit_base::dag::decoding_cost(cid, block.data())).await;
                Ok(block.data().clone())
            }
            None => self.source.get(cid).await,
        }
    }

    /// Adds a new block.
    pub(super) fn add_block(&mut self, block: LinkedBlock) {
        self.new_bytes += block.block.data().len() + LINK_BYTES * (block.links.len() + 1);
        self.new_blocks.insert(*block.block.cid(), block);
    }

    /// Reads a node.
    pub(super) async fn node(&self, cid: &Cid) -> Result<FsNode, ContentError> {
        FsNode::decode(cid, &self.get(cid).await?)
    }

    /// The entry of this name in a directory.
    async fn find(&self, dir: &Cid, name: &str) -> Result<Option<Cid>, ContentError> {
        let mut current = *dir;
        for level in 0.. {
            match look(&current, &self.get(&current).await?, name.as_bytes(), level)? {
                ControlFlow::Continue(shard) => current = shard,
                ControlFlow::Break(found) => return Ok(found),
            }
        }
        Ok(None)
    }

    /// The root and the node at each component of a path, up to the first missing one. A file as a
    /// parent is an error.
    async fn resolve_prefix(&self, names: &[String]) -> Result<Vec<Cid>, ContentError> {
        let mut nodes = vec![self.root];
        for (depth, name) in names.iter().enumerate() {
            let found = match self.find(&nodes[depth], name).await {
                Err(ContentError::Dag(
                    DagError::NotADirectory { .. } | DagError::NotUnixFs { .. },
                )) => {
                    return Err(MfsError::NotADirectory {
                        path: display_path(&names[..depth]),
                    }
                    .into());
                }
                found => found?,
            };
            match found {
                Some(cid) => nodes.push(cid),
                None => break,
            }
        }
        Ok(nodes)
    }

    /// The node at a path, or `None`. A file as a parent is an error.
    pub(super) async fn lookup(&self, names: &[String]) -> Result<Option<Cid>, ContentError> {
        Ok(self.resolve_prefix(names).await?.get(names.len()).copied())
    }

    /// The node at a path; an error when it does not exist.
    pub(super) async fn at(&self, names: &[String]) -> Result<Cid, ContentError> {
        Ok(self
            .lookup(names)
            .await?
            .ok_or_else(|| MfsError::missing(names, ""))?)
    }

    /// The directory at a path.
    pub(super) async fn dir(&self, names: &[String]) -> Result<Cid, ContentError> {
        let cid = self.at(names).await?;
        if self.node(&cid).await?.is_dir() {
            Ok(cid)
        } else {
            Err(not_a_dir(names))
        }
    }

    /// The parent directory of a path.
    pub(super) async fn parent_dir(&self, path: &FilesPath) -> Result<Cid, ContentError> {
        self.dir(path.parent()).await.map_err(|error| match error {
            ContentError::Mfs(MfsError::NotFound { .. }) => {
                let hint = MfsError::content_hint(path.names())
                    .unwrap_or("; create it with `files mkdir -p`");
                MfsError::NotFound {
                    path: display_path(path.parent()),
                    hint,
                }
                .into()
            }
            error => error,
        })
    }

    /// Puts a node at a path and replaces an existing one. The parent directory must exist.
    pub(super) async fn put(&mut self, names: &[String], cid: Cid) -> Result<(), ContentError> {
        let bytes = self.get(&cid).await?;
        let node = FsNode::decode(&cid, &bytes)?;
        let tsize = node.links().iter().fold(bytes.len() as u64, |sum, link| {
            sum.saturating_add(link.tsize)
        });
        self.set(names, Some((cid, tsize))).await
    }

    /// Removes the entry at a path.
    pub(super) async fn remove(&mut self, names: &[String]) -> Result<(), ContentError> {
        self.set(names, None).await
    }

    /// Sets an entry to the CID and DAG size in `put`, or removes it, and updates every directory
    /// up to the root.
    async fn set(
        &mut self,
        names: &[String],
        mut put: Option<(Cid, u64)>,
    ) -> Result<(), ContentError> {
        let dirs = self
            .resolve_prefix(&names[..names.len().saturating_sub(1)])
            .await?;
        if dirs.len() < names.len() {
            return Err(MfsError::missing(&names[..dirs.len()], "").into());
        }

        for (dir, name) in dirs.into_iter().zip(names).rev() {
            let params = self.params.clone();
            let edit = match put {
                Some((cid, tsize)) => Edit::put(params, dir, name.as_bytes(), cid, tsize)?,
                None => Edit::remove(params, dir, name.as_bytes())?,
            };
            let known_bytes = self.measured.get(&dir).copied().unwrap_or(0);
            put = Some(self.apply(edit.knowing(known_bytes)).await?);
        }

        if let Some((root, _)) = put
            && !names.is_empty()
        {
            self.root = root;
        }
        Ok(())
    }

    /// Feeds an edit the blocks that it needs, and returns the new directory's CID and DAG size.
    async fn apply(&mut self, mut edit: Edit) -> Result<(Cid, u64), ContentError> {
        loop {
            let needs = edit.needs();
            if needs.is_empty() {
                break;
            }

            let this = &*self;
            let get = |cid: Cid| async move { Ok::<_, ContentError>((cid, this.get(&cid).await?)) };
            let blocks: Vec<(Cid, Bytes)> = stream::iter(needs)
                .map(get)
                .buffered(CONCURRENT_FETCHES)
                .try_collect()
                .await?;
            for (cid, bytes) in &blocks {
                edit.feed(cid, bytes)?;
            }
        }

        let unfinished = || ContentError::Internal {
            what: "a directory edit has all its blocks but did not finish".into(),
        };
        let edited = edit.finish().ok_or_else(unfinished)?;
        for block in edited.blocks {
            self.add_block(block);
        }
        if let Some(bytes) = edited.at_least {
            self.measured.insert(edited.cid, bytes);
        }
        Ok((edited.cid, edited.tsize))
    }

    /// Drops new blocks that the tree no longer reaches, once there are many. Blocks still needed
    /// must be in the tree.
    pub(super) fn tidy(&mut self) {
        if self.new_bytes > MAX_NEW_BYTES {
            let reachable = self.take_reachable();
            self.new_blocks = reachable
                .into_iter()
                .map(|block| (*block.block.cid(), block))
                .collect();
            self.measured
                .retain(|cid, _| self.new_blocks.contains_key(cid));
            self.new_bytes = 0;
        }
    }

    /// The new blocks that the tree reaches, without intermediate ones.
    pub(super) fn blocks(mut self) -> Vec<LinkedBlock> {
        self.take_reachable()
    }

    fn take_reachable(&mut self) -> Vec<LinkedBlock> {
        let mut stack = vec![self.root];
        let mut out = Vec::new();
        while let Some(cid) = stack.pop() {
            if let Some(block) = self.new_blocks.remove(&cid) {
                stack.extend(&block.links);
                out.push(block);
            }
        }
        out
    }
}

pub(super) fn not_a_dir(names: &[String]) -> ContentError {
    MfsError::NotADirectory {
        path: display_path(names),
    }
    .into()
}
