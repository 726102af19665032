//! Atomic changes of the files tree: mkdir, cp, mv, rm, chcid, touch, chmod and chroot.

use std::sync::OnceLock;

use ipfs_kit_base::{
    Cid, Hash,
    dag::{
        DagPath, ImportParams,
        unixfs::{Attributes, DataType},
    },
    heavy,
};

use super::{
    Mfs, MfsError, Transaction,
    node::{FsNode, with_permissions},
    path::FilesPath,
    working_tree::not_a_dir,
};
use crate::content::ContentError;

/// The CID format of a new node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeStyle {
    /// 0 or 1.
    pub cid_version: u8,
    /// The hash function.
    pub hash: Hash,
}

impl Default for NodeStyle {
    fn default() -> Self {
        NodeStyle {
            cid_version: 0,
            hash: Hash::Sha2_256,
        }
    }
}

impl NodeStyle {
    pub(super) fn params(self) -> Result<ImportParams, ContentError> {
        let params = ImportParams {
            cid_version: self.cid_version,
            hash: self.hash,
            ..ImportParams::default()
        };
        params.validate()?;
        Ok(params)
    }
}

/// Options of [`Mfs::mkdir`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirOptions {
    /// Create parent directories, and accept an existing directory.
    pub parents: bool,
    /// The CID format of new directories.
    pub style: NodeStyle,
    /// The mode and modification time to record.
    pub attributes: Attributes,
}

/// Options of [`Mfs::cp`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CpOptions {
    /// Create parent directories of the destination.
    pub parents: bool,
    /// Replace an existing file.
    pub force: bool,
    /// Fetch only the root block of content, and the rest when it is read.
    pub lazy: bool,
    /// The CID format of new parent directories.
    pub style: NodeStyle,
}

/// Parses a content path (`/ipfs/…`, `ipfs://…`). Any other text, even with this prefix, is a path
/// in the tree, as in Kubo.
pub(super) fn content_path(text: &str) -> Option<DagPath> {
    let prefixed = text.starts_with("/ipfs/") || text.starts_with("ipfs://");
    if prefixed {
        DagPath::parse(text).ok()
    } else {
        None
    }
}

impl Mfs {
    /// Creates a directory.
    pub async fn mkdir(
        &self,
        path: &FilesPath,
        options: &DirOptions,
        flush: bool,
    ) -> Result<(), ContentError> {
        self.change(flush, |mut tx| async move {
            if path.is_root() {
                if options.parents {
                    return Ok((tx, ()));
                }
                return Err(MfsError::Exists {
                    path: "/".into(),
                    force: false,
                }
                .into());
            }

            if options.parents {
                tx.make_dirs(path.parent(), options.style).await?;
            } else {
                tx.tree.parent_dir(path).await?;
            }

            match tx.tree.lookup(path.names()).await? {
                Some(cid) if options.parents && tx.tree.node(&cid).await?.is_dir() => {}
                Some(_) => {
                    return Err(MfsError::Exists {
                        path: path.to_string(),
                        force: false,
                    }
                    .into());
                }
                None => {
                    tx.make_dir(path.names(), options.style, options.attributes)
                        .await?
                }
            }
            Ok((tx, ()))
        })
        .await
    }

    /// Copies content (`/ipfs/…`) or a node of the tree to `to`. A `to` with a trailing slash
    /// names the directory to copy into.
    pub async fn cp(
        &self,
        from: &str,
        to: &FilesPath,
        options: &CpOptions,
        flush: bool,
    ) -> Result<(), ContentError> {
        let generation = self.content.repo().blocks().removal_generation();
        let (name, cid) = match content_path(from) {
            Some(path) => {
                let name = path
                    .segments
                    .last()
                    .cloned()
                    .unwrap_or_else(|| path.root.to_string());
                (Some(name), Some(self.content.resolve(&path).await?))
            }
            None => (FilesPath::parse(from)?.name().map(str::to_owned), None),
        };

        let mut _cached = None;
        let mut _fetched = None;
        if let Some(cid) = &cid {
            // Fetched before this change takes the lock.
            FsNode::decode(cid, &self.content.block_get(cid).await?)?;
            if !options.lazy {
                _fetched = Some(self.content.guard_fetch(cid));
                Box::pin(self.content.fetch(cid)).await?;
            }
            _cached = self.content.store_cached(*cid).await?;
        }

        let name = name.as_deref();
        self.change_linking(
            cid.map(|cid| (cid, generation)),
            flush,
            |mut tx| async move {
                let cid = match cid {
                    Some(cid) => cid,
                    None => tx.tree.at(FilesPath::parse(from)?.names()).await?,
                };
                tx.put_new(to, name, cid, options).await?;
                Ok((tx, ()))
            },
        )
        .await
    }

    /// Moves a file or directory. An existing directory receives it under its own name; an existing
    /// file is replaced.
    pub async fn mv(
        &self,
        from: &FilesPath,
        to: &FilesPath,
        flush: bool,
    ) -> Result<(), ContentError> {
        self.mv_making(from, to, None, flush).await
    }

    /// As [`Mfs::mv`]; `parents` creates missing parent directories of `to` in this format.
    pub async fn mv_making(
        &self,
        from: &FilesPath,
        to: &FilesPath,
        parents: Option<NodeStyle>,
        flush: bool,
    ) -> Result<(), ContentError> {
        self.change(flush, |mut tx| async move {
            let Some(name) = from.name() else {
                return Err(MfsError::Root {
                    what: "moving",
                    hint: "",
                }
                .into());
            };

            let mut target = if to.names_directory() {
                to.join(name)
            } else {
                to.clone()
            };
            match parents {
                Some(style) => tx.make_dirs(target.parent(), style).await?,
                None => drop(tx.tree.parent_dir(&target).await?),
            }

            let cid = tx.tree.at(from.names()).await?;
            if target == *from {
                return Ok((tx, ()));
            }

            if let Some(existing) = tx.tree.lookup(target.names()).await?
                && tx.tree.node(&existing).await?.is_dir()
            {
                target = target.join(name);
                if target == *from {
                    return Ok((tx, ()));
                }
                if tx.tree.lookup(target.names()).await?.is_some() {
                    return Err(MfsError::Exists {
                        path: target.to_string(),
                        force: false,
                    }
                    .into());
                }
            }

            if target.names().starts_with(from.names()) {
                return Err(MfsError::IntoItself {
                    path: from.to_string(),
                }
                .into());
            }

            tx.tree.put(target.names(), cid).await?;
            tx.tree.remove(from.names()).await?;
            Ok((tx, ()))
        })
        .await
    }

    /// Removes the nodes at these paths in one change; returns an error message for each that
    /// cannot be removed. `force` ignores missing paths and removes directories recursively.
    pub async fn rm(
        &self,
        paths: &[String],
        recursive: bool,
        force: bool,
    ) -> Result<Vec<String>, ContentError> {
        // A path that has failed in a dry run is not fetched again.
        let dry_run_failures = &vec![OnceLock::<String>::new(); paths.len()];
        self.change(true, |mut tx| async move {
            let mut failures = Vec::new();
            for (text, failed) in paths.iter().zip(dry_run_failures) {
                heavy::step(text.len()).await;
                if let Some(failure) = failed.get() {
                    failures.push(failure.clone());
                    continue;
                }

                let removed = match FilesPath::parse(text) {
                    Ok(path) => tx.remove(&path, recursive, force).await,
                    Err(error) => Err(error.into()),
                };
                match removed {
                    Ok(()) => {}
                    Err(error) if tx.lock.is_none() => drop(failed.set(format!("{text}: {error}"))),
                    Err(error @ ContentError::NotFoundOffline { .. }) => return Err(error),
                    Err(error) => failures.push(format!("{text}: {error}")),
                }
                tx.tree.tidy();
            }

            tx.only_removes = true;
            Ok((tx, failures))
        })
        .await
    }

    /// Removes a directory, unless it has entries at that moment.
    pub async fn rmdir(&self, path: &FilesPath) -> Result<(), ContentError> {
        self.change(true, |mut tx| async move {
            let cid = tx.tree.dir(path.names()).await?;
            if !tx.tree.node(&cid).await?.links().is_empty() {
                let path = path.to_string();
                return Err(MfsError::NotEmpty { path }.into());
            }

            tx.remove(path, true, false).await?;
            tx.only_removes = true;
            Ok((tx, ()))
        })
        .await
    }

    /// Rewrites a directory's node with another CID version or hash function; its entries keep
    /// theirs.
    pub async fn chcid(
        &self,
        path: &FilesPath,
        style: Option<NodeStyle>,
        flush: bool,
    ) -> Result<(), ContentError> {
        if path.is_root() {
            return Err(MfsError::Root {
                what: "changing the CID of",
                hint: "; choose a directory below it",
            }
            .into());
        }

        self.change(flush, |mut tx| async move {
            let cid = tx.tree.dir(path.names()).await?;
            if let Some(style) = style {
                let mut node = tx.tree.node(&cid).await?;
                node.params = style.params()?;
                tx.replace(path.names(), &node).await?;
            }
            Ok((tx, ()))
        })
        .await
    }

    /// Sets the permission bits of a file or directory; 0 removes the mode.
    pub async fn chmod(
        &self,
        path: &FilesPath,
        mode: u32,
        flush: bool,
    ) -> Result<(), ContentError> {
        // As in Kubo, setuid, setgid and sticky are dropped.
        let permissions = mode & 0o777;
        self.set_attributes(path, flush, |old| Attributes {
            mode: with_permissions(old.mode, permissions),
            ..old
        })
        .await
    }

    /// Sets the modification time: seconds since 1970 and nanoseconds.
    pub async fn touch(
        &self,
        path: &FilesPath,
        mtime: (i64, u32),
        flush: bool,
    ) -> Result<(), ContentError> {
        self.set_attributes(path, flush, |old| Attributes {
            mtime: Some(mtime),
            ..old
        })
        .await
    }

    async fn set_attributes(
        &self,
        path: &FilesPath,
        flush: bool,
        change: impl Fn(Attributes) -> Attributes + Copy,
    ) -> Result<(), ContentError> {
        self.change(flush, |mut tx| async move {
            let cid = tx.tree.at(path.names()).await?;
            let node = tx.tree.node(&cid).await?;
            let attributes = change(node.attributes());
            tx.replace(path.names(), &node.with_attributes(attributes))
                .await?;
            Ok((tx, ()))
        })
        .await
    }

    /// Replaces the root of the tree and returns the old one. Blocks that only the old root reaches
    /// become garbage.
    pub async fn chroot(&self, root: Option<Cid>) -> Result<Cid, ContentError> {
        let root = root.unwrap_or(*crate::content::block_source::empty_dir().cid());
        let _cached = self.content.store_cached(root).await?;
        let _sweep_guard = self
            .content
            .block_sweeps(&root, self.content.repo().blocks().removal_generation())
            .await?;

        let mut tx = self.begin(true).await?;
        let node = FsNode::decode(&root, &self.content.offline().block_get(&root).await?)?;
        if !node.is_dir() {
            return Err(not_a_dir(&[]));
        }

        tx.tree.add_block(node.encode()?.0);
        tx.tree.set_root(root);
        let old = tx.roots.current;
        tx.only_removes = true;
        self.commit(tx).await?;
        Ok(old)
    }

    /// Sets the root of an empty tree; returns the current root when the tree has other content.
    pub async fn adopt(&self, root: Cid) -> Result<Option<Cid>, ContentError> {
        let mut tx = self.begin(true).await?;
        let current = tx.roots.current;
        if current != root && current != *crate::content::block_source::empty_dir().cid() {
            return Ok(Some(current));
        }
        if !FsNode::decode(&root, &self.content.offline().block_get(&root).await?)?.is_dir() {
            return Err(not_a_dir(&[]));
        }

        tx.tree.set_root(root);
        self.commit(tx).await?;
        Ok(None)
    }
}

impl Transaction {
    async fn make_dir(
        &mut self,
        names: &[String],
        style: NodeStyle,
        attributes: Attributes,
    ) -> Result<(), ContentError> {
        let node = FsNode::empty(style.params()?, DataType::Directory, attributes);
        self.replace(names, &node).await
    }

    /// Creates missing directories of a path.
    pub(super) async fn make_dirs(
        &mut self,
        names: &[String],
        style: NodeStyle,
    ) -> Result<(), ContentError> {
        for depth in 1..=names.len() {
            let names = &names[..depth];
            match self.tree.lookup(names).await? {
                None => self.make_dir(names, style, Attributes::default()).await?,
                Some(cid) if !self.tree.node(&cid).await?.is_dir() => return Err(not_a_dir(names)),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Puts a node at a path and replaces an existing one; an empty path replaces the root.
    pub(super) async fn replace(
        &mut self,
        names: &[String],
        node: &FsNode,
    ) -> Result<(), ContentError> {
        let (block, _) = node.encode()?;
        let cid = *block.block.cid();
        self.tree.add_block(block);

        if names.is_empty() {
            self.tree.set_root(cid);
            return Ok(());
        }
        self.tree.put(names, cid).await
    }

    /// Puts a node at `to` or, when `to` names a directory, into it as `name`.
    pub(super) async fn put_new(
        &mut self,
        to: &FilesPath,
        name: Option<&str>,
        cid: Cid,
        options: &CpOptions,
    ) -> Result<(), ContentError> {
        let to = match (to.names_directory(), name) {
            (true, Some(name)) => to.join(name),
            (true, None) => {
                return Err(MfsError::Root {
                    what: "replacing",
                    hint: "; add a name to the destination",
                }
                .into());
            }
            (false, _) => to.clone(),
        };

        if options.parents {
            self.make_dirs(to.parent(), options.style).await?;
        } else {
            self.tree.parent_dir(&to).await?;
        }

        if let Some(existing) = self.tree.lookup(to.names()).await? {
            let path = to.to_string();
            if !options.force {
                return Err(MfsError::Exists { path, force: true }.into());
            }
            if self.tree.node(&existing).await?.is_dir() {
                return Err(MfsError::NotAFile { path }.into());
            }
        }

        self.tree.put(to.names(), cid).await
    }

    async fn remove(
        &mut self,
        path: &FilesPath,
        recursive: bool,
        force: bool,
    ) -> Result<(), ContentError> {
        if path.is_root() {
            return Err(MfsError::Root {
                what: "removing",
                hint: "; remove its entries",
            }
            .into());
        }

        let found = match self.tree.lookup(path.names()).await {
            Err(ContentError::Mfs(MfsError::NotADirectory { .. })) if force => None,
            found => found?,
        };
        let Some(cid) = found else {
            return if force {
                Ok(())
            } else {
                Err(MfsError::missing(path.names(), "").into())
            };
        };

        // `force` also removes unreadable nodes.
        if !force && !recursive && self.tree.node(&cid).await?.is_dir() {
            return Err(MfsError::NeedsRecursive {
                path: path.to_string(),
            }
            .into());
        }
        self.tree.remove(path.names()).await
    }
}
