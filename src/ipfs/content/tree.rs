//! [`TreeAdder`]: adds files, folders and symbolic links one by one, in any order.

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use futures::{
    Stream,
    future::{BoxFuture, try_join_all},
};
use tokio::sync::mpsc;

use ipfs_kit_base::{
    Cid, LinkedBlock, MAX_MADE_BLOCK_BYTES,
    dag::{
        DagError, ImportParams,
        dir::{DirBuilder, check_name, printable, symlink},
        shards::ShardBuilder,
        unixfs::Attributes,
    },
};

use super::{
    AddOptions, Added, Content, ContentError,
    add::{BlockSink, CONCURRENT_PINS, import, report_added, report_progress, split_chunks},
    entry_sorter::{EntrySorter, SortedEntries, SpillFile},
};

/// Maximum nesting of folders.
pub const MAX_DEPTH: usize = 128;
/// Maximum open folders. Above it, all folders except the parents of the last item are built, and
/// accept no more items.
const MAX_OPEN_FOLDERS: usize = 65_536;
/// Maximum top-level items when they are not wrapped in a folder.
const MAX_ROOTS: usize = 65_536;
/// Bytes of directory entries in memory before they spill to a file.
const MEMORY_BYTES: usize = 1024 * 1024;
/// Directories with at most this many bytes of entries are built inline.
const INLINE_BUILD_BYTES: u64 = 64 * 1024;
/// Queue length between the thread that builds shards and the block sink.
const SHARDS_AHEAD: usize = 64;

/// A finished file, link or folder.
#[derive(Debug, Clone, Copy)]
struct FinishedItem {
    cid: Cid,
    tsize: u64,
    size: u64,
    blocks: u64,
    /// The item's attributes at its source, whether or not they are preserved.
    attributes: Attributes,
    folder: bool,
}

/// An open folder, which accepts more items.
#[derive(Debug, Default)]
struct OpenFolder {
    dirs: BTreeMap<Vec<u8>, OpenFolder>,
    entries: EntrySorter,
    /// Number of entries, and their size as [`ImportParams::must_shard`] counts it.
    count: usize,
    bytes: u64,
    /// Content bytes and blocks of all finished items in it.
    size: u64,
    blocks: u64,
    /// The folder's attributes at its source; `None` when it was created implicitly by an item in
    /// it.
    found: Option<Attributes>,
    /// Whether any item is in it, even an empty folder that the options skip.
    has_items: bool,
}

/// Adds files, folders and symbolic links by path; [`TreeAdder::finish`] builds the folders, syncs
/// and pins. Memory depends on the number of open folders, not on their entries.
pub struct TreeAdder {
    content: Content,
    options: AddOptions,
    params: Arc<ImportParams>,
    sink: BlockSink,
    root: OpenFolder,
    /// Finished top-level items, when they are not wrapped in a folder.
    roots: BTreeMap<Vec<u8>, FinishedItem>,
    /// Top-level files and links in order of arrival, which are reported after they are durable and
    /// pinned.
    unreported: Vec<Added>,
    open_count: usize,
    /// Bytes of directory entries in memory, over all open folders.
    memory: usize,
    spill: Option<SpillFile>,
}

impl TreeAdder {
    pub(super) fn new(content: &Content, options: AddOptions) -> Result<Self, ContentError> {
        options.params.validate()?;
        let sink = BlockSink::new(content, &options);
        let params = Arc::new(options.params.clone());
        Ok(TreeAdder {
            content: content.clone(),
            options,
            params,
            sink,
            root: OpenFolder::default(),
            roots: BTreeMap::new(),
            unreported: Vec::new(),
            open_count: 0,
            memory: 0,
            spill: None,
        })
    }

    /// Adds a file at `path` (names separated by slashes) from pieces of any size. `found` has its
    /// attributes; the options decide whether they are preserved.
    pub async fn file(
        &mut self,
        path: &[u8],
        found: Attributes,
        source: impl Stream<Item = io::Result<Bytes>> + Send,
    ) -> Result<Added, ContentError> {
        let chunks = split_chunks(source, self.params.chunker);
        self.chunks(path, found, chunks).await
    }

    /// Adds a file without a name; in a folder its name is its CID.
    pub async fn nameless(
        &mut self,
        found: Attributes,
        source: impl Stream<Item = io::Result<Bytes>> + Send,
    ) -> Result<Added, ContentError> {
        let chunks = split_chunks(source, self.params.chunker);
        let item = self.import("", found, chunks).await?;
        self.place(&[item.cid.to_string().into_bytes()], item).await
    }

    /// Adds a file from its chunks.
    pub(super) async fn chunks(
        &mut self,
        path: &[u8],
        found: Attributes,
        chunks: impl Stream<Item = Result<Bytes, ContentError>> + Send,
    ) -> Result<Added, ContentError> {
        let names = split(path)?;
        let item = self
            .import(&String::from_utf8_lossy(path), found, chunks)
            .await?;
        self.place(&names, item).await
    }

    async fn import(
        &mut self,
        path: &str,
        found: Attributes,
        chunks: impl Stream<Item = Result<Bytes, ContentError>> + Send,
    ) -> Result<FinishedItem, ContentError> {
        let before = self.sink.count;
        let TreeAdder {
            options,
            sink,
            params,
            ..
        } = self;
        let progress = |bytes| report_progress(options, path, bytes);
        let attributes = options.file_attributes(&found);
        let root = import(params, &attributes, chunks, sink, progress).await?;

        let blocks = self.sink.count - before;
        Ok(FinishedItem {
            cid: root.cid,
            tsize: root.tsize,
            size: root.size,
            blocks,
            attributes: found,
            folder: false,
        })
    }

    /// Adds a symbolic link at `path` that leads to `target`.
    pub async fn symlink(
        &mut self,
        path: &[u8],
        found: Attributes,
        target: &[u8],
    ) -> Result<Added, ContentError> {
        let names = split(path)?;
        // As in Kubo, a symbolic link has a time but no mode.
        let attributes = Attributes {
            mode: None,
            ..self.options.attributes(&found)
        };
        let node = symlink(&self.params, target, &attributes)?;
        let cid = *node.block.cid();
        let tsize = node.block.data().len() as u64;
        self.sink.put(node).await?;

        self.place(
            &names,
            FinishedItem {
                cid,
                tsize,
                size: 0,
                blocks: 1,
                attributes: found,
                folder: false,
            },
        )
        .await
    }

    /// Adds a folder at `path`, which may stay empty. Parent folders of files are created
    /// implicitly.
    pub async fn dir(&mut self, path: &[u8], found: Attributes) -> Result<(), ContentError> {
        let names = split(path)?;
        let (folder, opened) = open_folder(&mut self.root, &names);
        folder.found.get_or_insert(found);
        self.limit_open(opened, &names).await
    }

    /// Puts a finished file or link into its folder, and reports it unless it is a root.
    async fn place(
        &mut self,
        names: &[Vec<u8>],
        item: FinishedItem,
    ) -> Result<Added, ContentError> {
        let opened = self.put(names, &item)?;
        self.limit_open(opened, &names[..names.len() - 1]).await?;

        let added = item.added(display_path(names));
        if names.len() > 1 || self.options.wrap {
            report_added(&self.options, &added).await;
        } else {
            self.unreported.push(added.clone());
        }
        Ok(added)
    }

    /// Puts a finished item into its folder, and returns the number of folders that this opened.
    fn put(&mut self, names: &[Vec<u8>], item: &FinishedItem) -> Result<usize, ContentError> {
        let (last, parents) = names.split_last().expect("a path has a name");
        let (folder, opened) = open_folder(&mut self.root, parents);
        if folder.dirs.contains_key(last) {
            return Err(clash(names));
        }

        if parents.is_empty() && !self.options.wrap {
            if self.roots.insert(last.clone(), *item).is_some() {
                return Err(clash(names));
            }
            if self.roots.len() > MAX_ROOTS {
                return Err(DagError::TooLarge {
                    what: "top-level items without a wrapping folder",
                    count: self.roots.len() as u64,
                    limit: MAX_ROOTS as u64,
                }
                .into());
            }
            return Ok(opened);
        }

        self.memory += folder.put(&self.params, last, item);
        if self.memory > MEMORY_BYTES {
            self.spill()?;
        }
        Ok(opened)
    }

    /// Moves all entries from memory to the spill file.
    fn spill(&mut self) -> Result<(), ContentError> {
        let dir = self.content.repo.dir();
        let io_error = |error| ContentError::io(dir, error);
        let spill = match &mut self.spill {
            Some(spill) => spill,
            none => none.insert(SpillFile::new(dir).map_err(io_error)?),
        };
        self.root.spill(spill).map_err(io_error)?;
        self.memory = 0;
        Ok(())
    }

    /// Counts newly opened folders, and builds others above the limit.
    async fn limit_open(&mut self, opened: usize, path: &[Vec<u8>]) -> Result<(), ContentError> {
        self.open_count += opened;
        if self.open_count <= MAX_OPEN_FOLDERS {
            return Ok(());
        }

        for depth in 0..=path.len() {
            let (folder, _) = open_folder(&mut self.root, &path[..depth]);
            let mut rest = std::mem::take(&mut folder.dirs);
            if let Some((name, parent)) = path.get(depth).and_then(|name| rest.remove_entry(name)) {
                folder.dirs.insert(name, parent);
            }
            for (name, subfolder) in rest {
                let names: Vec<Vec<u8>> = path[..depth].iter().cloned().chain([name]).collect();
                self.finish_folder(&names, subfolder).await?;
            }
        }

        self.open_count = path.len();
        Ok(())
    }

    /// Builds a finished folder and puts it into its parent.
    async fn finish_folder(
        &mut self,
        names: &[Vec<u8>],
        folder: OpenFolder,
    ) -> Result<(), ContentError> {
        let is_nested = names.len() > 1 || self.options.wrap;
        if let Some(item) = self.build(folder, display_path(names), is_nested).await? {
            self.put(names, &item)?;
        }
        Ok(())
    }

    /// Closes and builds a folder, which accepts no more items.
    pub(super) async fn close(&mut self, path: &[u8]) -> Result<(), ContentError> {
        let names = split(path)?;
        let (last, parents) = names.split_last().expect("a path has a name");
        let (parent, _) = open_folder(&mut self.root, parents);
        let folder = parent.dirs.remove(last).ok_or_else(|| clash(&names))?;
        self.open_count = self.open_count.saturating_sub(1);
        self.finish_folder(&names, folder).await
    }

    /// Builds a folder and all folders in it, innermost first; roots are reported later, after
    /// pinning. `None` for an empty folder that the options skip. [`MAX_DEPTH`] bounds the
    /// recursion.
    fn build(
        &mut self,
        mut folder: OpenFolder,
        path: String,
        is_nested: bool,
    ) -> BoxFuture<'_, Result<Option<FinishedItem>, ContentError>> {
        Box::pin(async move {
            if is_nested && !self.options.empty_dirs && !folder.has_items {
                return Ok(None);
            }

            for (name, subfolder) in std::mem::take(&mut folder.dirs) {
                let display_name = String::from_utf8_lossy(&name);
                let child_path = if path.is_empty() {
                    display_name.into_owned()
                } else {
                    format!("{path}/{display_name}")
                };
                if let Some(item) = self.build(subfolder, child_path, true).await? {
                    self.memory += folder.put(&self.params, &name, &item);
                }
            }

            self.memory = self.memory.saturating_sub(folder.entries.memory());
            let found = folder.found.unwrap_or_default();
            let attributes = if folder.found.is_some() {
                self.options.attributes(&found)
            } else {
                found
            };

            let before = self.sink.count;
            let (cid, tsize) = self
                .build_directory(folder.entries, folder.count, folder.bytes, attributes)
                .await?;
            let blocks = folder.blocks + self.sink.count - before;
            let item = FinishedItem {
                cid,
                tsize,
                size: folder.size,
                blocks,
                attributes: found,
                folder: true,
            };

            if is_nested {
                report_added(&self.options, &item.added(path)).await;
            }
            Ok(Some(item))
        })
    }

    /// Builds the node of a directory, or its HAMT shards.
    async fn build_directory(
        &mut self,
        entries: EntrySorter,
        count: usize,
        bytes: u64,
        attributes: Attributes,
    ) -> Result<(Cid, u64), ContentError> {
        let repo = self.content.repo.dir();
        let io_error = move |error| ContentError::io(repo, error);
        let params = self.params.clone();
        let sharded = params.must_shard(
            params.directory_bytes(&attributes).saturating_add(bytes),
            count,
        );
        let entries_bytes = entries.payload();
        let sorted = entries.sorted(self.spill.as_ref()).map_err(io_error)?;

        if !sharded {
            let limit = MAX_MADE_BLOCK_BYTES as u64;
            if entries_bytes > limit {
                return Err(DagError::TooLarge {
                    what: "bytes in a directory that is not sharded",
                    count: entries_bytes,
                    limit,
                }
                .into());
            }

            let mut dir = DirBuilder::new().with_attributes(attributes);
            for entry in sorted {
                let entry = entry.map_err(io_error)?;
                dir.add(entry.name, entry.cid, entry.tsize)?;
            }
            let (block, tsize) = dir.build(&params)?;
            let cid = *block.block.cid();
            self.sink.put(block).await?;
            return Ok((cid, tsize));
        }

        let mut builder = ShardBuilder::new((*params).clone(), attributes)?;
        if entries_bytes <= INLINE_BUILD_BYTES {
            let mut out = Vec::new();
            for entry in sorted {
                builder.push(entry.map_err(io_error)?, &mut out)?;
            }
            let root = builder.finish(&mut out)?;
            for block in out {
                self.sink.put(block).await?;
            }
            return Ok(root);
        }
        self.build_large_shards(builder, sorted).await
    }

    /// Builds shards on a blocking thread, as it reads spilled runs and hashes many blocks.
    async fn build_large_shards(
        &mut self,
        mut builder: ShardBuilder,
        sorted: SortedEntries,
    ) -> Result<(Cid, u64), ContentError> {
        let (sender, mut shards) = mpsc::channel::<LinkedBlock>(SHARDS_AHEAD);
        let dir = self.content.repo.dir().to_owned();
        let building = ipfs_kit_base::spawn_blocking(move || {
            let mut out = Vec::new();
            // The error is lost when the receiver was dropped, as the caller is gone too.
            let stream_closed = |_| ContentError::Internal {
                what: "the receiver of directory shards was dropped".into(),
            };
            for entry in sorted {
                builder.push(entry.map_err(|e| ContentError::io(&dir, e))?, &mut out)?;
                for block in out.drain(..) {
                    sender.blocking_send(block).map_err(stream_closed)?;
                }
            }

            let root = builder.finish(&mut out)?;
            for block in out {
                sender.blocking_send(block).map_err(stream_closed)?;
            }
            Ok(root)
        });

        while let Some(block) = shards.recv().await {
            self.sink.put(block).await?;
        }
        building.await.map_err(ContentError::joined)?
    }

    /// Builds the folders and makes everything durable; then the roots are pinned and announced.
    /// With [`AddOptions::wrap`] the only root is an unnamed folder around all items; otherwise
    /// each top-level item is a root.
    pub async fn finish(mut self) -> Result<Vec<Added>, ContentError> {
        let mut top = std::mem::take(&mut self.root);
        let mut roots = Vec::new();
        if self.options.wrap {
            // Attributes set by the options apply to the wrapping folder, too.
            top.found = Some(Attributes::default());
            let root = self.build(top, String::new(), false).await?;
            roots.extend(root.map(|root| (root.added(String::new()), true)));
        } else {
            for (name, folder) in top.dirs {
                if self.roots.contains_key(&name) {
                    return Err(clash(&[name]));
                }
                if let Some(item) = self
                    .build(folder, display_path(std::slice::from_ref(&name)), false)
                    .await?
                {
                    self.roots.insert(name, item);
                }
            }
            for (name, item) in std::mem::take(&mut self.roots) {
                roots.push((
                    item.added(display_path(std::slice::from_ref(&name))),
                    item.folder,
                ));
            }
        }

        self.sink.finish().await?;
        for part in roots.chunks(CONCURRENT_PINS) {
            try_join_all(
                part.iter()
                    .map(|(root, _)| self.content.pin_or_hold(&root.cid, &self.options)),
            )
            .await?;
        }

        let folders = roots
            .iter()
            .filter(|(_, folder)| *folder)
            .map(|(root, _)| root);
        for root in self.unreported.iter().chain(folders) {
            report_added(&self.options, root).await;
        }
        Ok(roots.into_iter().map(|(root, _)| root).collect())
    }
}

impl OpenFolder {
    /// Adds an entry and returns the bytes of memory that it takes.
    fn put(&mut self, params: &ImportParams, name: &[u8], item: &FinishedItem) -> usize {
        self.has_items = true;
        self.count += 1;
        self.bytes = self
            .bytes
            .saturating_add(params.entry_bytes(name, &item.cid, item.tsize));
        self.size = self.size.saturating_add(item.size);
        self.blocks += item.blocks;
        self.entries.push(name, &item.cid, item.tsize)
    }

    fn spill(&mut self, to: &mut SpillFile) -> io::Result<()> {
        self.entries.spill(to)?;
        self.dirs
            .values_mut()
            .try_for_each(|folder| folder.spill(to))
    }
}

impl FinishedItem {
    fn added(self, path: String) -> Added {
        let FinishedItem {
            cid,
            tsize,
            size,
            blocks,
            attributes,
            ..
        } = self;
        Added {
            path,
            cid,
            size,
            tsize,
            blocks,
            attributes,
        }
    }
}

/// Splits a path into its validated components.
fn split(path: &[u8]) -> Result<Vec<Vec<u8>>, ContentError> {
    let names: Vec<Vec<u8>> = path
        .split(|b| *b == b'/')
        .filter(|name| !name.is_empty())
        .map(<[u8]>::to_vec)
        .collect();

    if names.is_empty() {
        return Err(DagError::BadName {
            name: printable(path),
            reason: "it is empty",
        }
        .into());
    }
    if names.len() > MAX_DEPTH {
        return Err(DagError::TooLarge {
            what: "levels of folders",
            count: names.len() as u64,
            limit: MAX_DEPTH as u64,
        }
        .into());
    }

    names.iter().try_for_each(|name| check_name(name))?;
    Ok(names)
}

fn display_path(names: &[Vec<u8>]) -> String {
    String::from_utf8_lossy(&names.join(&b'/')).into_owned()
}

fn clash(names: &[Vec<u8>]) -> ContentError {
    ContentError::Clash {
        path: display_path(names),
    }
}

/// The folder at this path, and the number of folders created on the way.
fn open_folder<'a>(
    mut folder: &'a mut OpenFolder,
    names: &[Vec<u8>],
) -> (&'a mut OpenFolder, usize) {
    let mut opened = 0;
    for name in names {
        folder.has_items = true;
        folder = folder.dirs.entry(name.clone()).or_insert_with(|| {
            opened += 1;
            OpenFolder::default()
        });
    }
    (folder, opened)
}
