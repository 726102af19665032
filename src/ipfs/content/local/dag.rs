//! [`LocalDag`]: the blocks of local files. Inner nodes are in memory, and leaves are read when
//! they are asked for.

use bytes::Bytes;

use ipfs_kit_base::{
    Cid, LinkedBlock,
    dag::{
        dir::{DirBuilder, check_name, symlink},
        file::TreeBuilder,
        hamt::HamtBuilder,
        read::DirEntry,
        unixfs::Attributes,
    },
};

use super::{FileCache, Hashed, ListedFile, OnRead, Scan, scan::Item};
use crate::content::{AddOptions, CidSet, ContentError, cid_set::CidMap};

/// Where a block comes from. A file is an index into [`Scan::files`].
#[derive(Clone)]
enum Source {
    Memory(Bytes),
    /// The root of a file whose other blocks are not listed yet.
    File(usize),
    Leaf {
        file: usize,
        offset: u64,
        size: u64,
    },
}

#[derive(Default)]
struct OpenFolder {
    fs_attributes: Attributes,
    entries: Vec<DirEntry>,
    /// Whether the folder has a subfolder, even an empty one that the options skip.
    has_folder: bool,
}

pub struct LocalDag {
    pub root: Cid,
    /// The bytes of all blocks, with repeats.
    pub tsize: u64,
    scan: Scan,
    cache: FileCache,
    options: AddOptions,
    sources: CidMap<Source>,
}

impl LocalDag {
    /// Builds the folders. The cache must know every file.
    pub fn build(
        scan: Scan,
        cache: FileCache,
        options: AddOptions,
    ) -> Result<LocalDag, ContentError> {
        let mut dag = LocalDag {
            root: Cid::default(),
            tsize: 0,
            scan,
            cache,
            options,
            sources: CidMap::default(),
        };

        let top = dag.add_items()?;
        (dag.root, dag.tsize) = match top.entries.last() {
            Some(root) if !dag.options.wrap => (root.cid, root.tsize),
            _ => dag.add_folder(top)?,
        };
        Ok(dag)
    }

    /// The root of the upload before this one.
    pub fn previous_root(&self) -> Option<Cid> {
        self.cache.root
    }

    /// The files with their CIDs.
    pub fn listing(&self) -> Option<Vec<ListedFile>> {
        self.cache.listing(&self.scan)
    }

    /// Records this upload in the cache. Call it once the node has the DAG.
    pub fn save_cache(&mut self) {
        self.cache.root = Some(self.root);
        self.cache.save(&self.scan);
    }

    /// The bytes of the files' blocks without repeats, as far as their leaves are known.
    pub fn distinct_bytes(&self) -> u64 {
        let mut seen = CidSet::default();
        let mut bytes = 0;
        for file in self.cache.known.iter().flatten() {
            if file.leaves.is_empty() && seen.insert(&file.cid) {
                bytes += file.tsize;
            }
            bytes += file
                .each_leaf()
                .filter(|leaf| seen.insert(&leaf.cid))
                .map(|leaf| leaf.tsize)
                .sum::<u64>();
        }
        bytes
    }

    /// Returns a block of the DAG. A file's blocks are known only after its root was requested.
    pub fn block(&mut self, cid: &Cid, on_read: OnRead) -> Result<Bytes, ContentError> {
        match self.sources.get(cid).cloned() {
            Some(Source::Memory(bytes)) => Ok(bytes),
            Some(Source::File(file)) => self.open_file(file, on_read),
            Some(Source::Leaf { file, offset, size }) => {
                let file = &self.scan.files[file];
                let block = file.leaf(&self.options, offset, size)?;
                if block.cid() == cid {
                    Ok(block.into_data())
                } else {
                    Err(file.changed())
                }
            }
            None => Err(ContentError::Internal {
                what: format!("the node requested block {cid}, which is not in the upload"),
            }),
        }
    }

    /// Lists the blocks of a file, and returns its root.
    fn open_file(&mut self, index: usize, on_read: OnRead) -> Result<Bytes, ContentError> {
        let mut hashed = self.hashed(index)?.clone();
        let file = &self.scan.files[index];
        if hashed.leaves.is_empty() {
            let (rehashed, only_block) = file.hash(&self.options, on_read)?;
            if rehashed.cid != hashed.cid {
                return Err(file.changed());
            }
            if let Some(block) = only_block {
                return Ok(block.into_data());
            }
            self.cache.known[index] = Some(rehashed.clone());
            hashed = rehashed;
        }

        let attributes = self.options.file_attributes(&file.fs_attributes);
        let mut tree = TreeBuilder::new(self.options.params.clone())?;
        let mut offset = 0;
        for leaf in hashed.each_leaf() {
            self.sources.insert(
                &leaf.cid,
                Source::Leaf {
                    file: index,
                    offset,
                    size: leaf.size,
                },
            );
            offset += leaf.size;
            for node in tree.push(leaf)? {
                self.keep_in_memory(node);
            }
        }

        let (nodes, _) = tree.finish(&attributes)?;
        for node in nodes {
            self.keep_in_memory(node);
        }

        match self.sources.get(&hashed.cid) {
            Some(Source::Memory(root)) => Ok(root.clone()),
            _ => Err(self.scan.files[index].changed()),
        }
    }

    /// Builds the nodes of all scanned items, and returns the folder that contains the roots.
    fn add_items(&mut self) -> Result<OpenFolder, ContentError> {
        let mut ancestors = Vec::new();
        let mut folder = OpenFolder::default();

        for item in std::mem::take(&mut self.scan.items) {
            let entry = match item {
                Item::Dir(fs_attributes) => {
                    folder.has_folder = true;
                    ancestors.push(std::mem::replace(
                        &mut folder,
                        OpenFolder {
                            fs_attributes,
                            ..OpenFolder::default()
                        },
                    ));
                    continue;
                }
                Item::DirEnd(path) => {
                    let ended = std::mem::replace(&mut folder, ancestors.pop().unwrap_or_default());
                    let is_root = ancestors.is_empty() && !self.options.wrap;
                    if ended.entries.is_empty()
                        && !ended.has_folder
                        && !is_root
                        && !self.options.empty_dirs
                    {
                        continue;
                    }
                    entry(&path, self.add_folder(ended)?)?
                }
                Item::Symlink(path, fs_attributes, target) => {
                    let attributes = Attributes {
                        mode: None,
                        ..self.options.attributes(&fs_attributes)
                    };
                    let node = symlink(&self.options.params, &target, &attributes)?;
                    let link = (*node.block.cid(), node.block.data().len() as u64);
                    self.keep_in_memory(node);
                    entry(&path, link)?
                }
                Item::File(index) => {
                    let &Hashed { cid, tsize, .. } = self.hashed(index)?;
                    self.sources.insert(&cid, Source::File(index));
                    entry(&self.scan.files[index].name, (cid, tsize))?
                }
            };
            folder.entries.push(entry);
        }
        Ok(folder)
    }

    /// Builds a directory, and returns its CID and DAG size.
    fn add_folder(&mut self, folder: OpenFolder) -> Result<(Cid, u64), ContentError> {
        let params = self.options.params.clone();
        let attributes = self.options.attributes(&folder.fs_attributes);
        let sizes = folder
            .entries
            .iter()
            .map(|entry| params.entry_bytes(&entry.name, &entry.cid, entry.tsize));

        if params.must_shard(
            params.directory_bytes(&attributes) + sizes.sum::<u64>(),
            folder.entries.len(),
        ) {
            let mut sharded = HamtBuilder::new().with_attributes(attributes);
            for entry in folder.entries {
                sharded.add(entry.name, entry.cid, entry.tsize)?;
            }
            return Ok(sharded.build(&params, &mut |shard| {
                self.keep_in_memory(shard);
                Ok(())
            })?);
        }

        let mut plain = DirBuilder::new().with_attributes(attributes);
        for entry in folder.entries {
            plain.add(entry.name, entry.cid, entry.tsize)?;
        }
        let (node, tsize) = plain.build(&params)?;
        let cid = *node.block.cid();
        self.keep_in_memory(node);
        Ok((cid, tsize))
    }

    fn keep_in_memory(&mut self, node: LinkedBlock) {
        self.sources
            .insert(node.block.cid(), Source::Memory(node.block.data().clone()));
    }

    fn hashed(&self, index: usize) -> Result<&Hashed, ContentError> {
        self.cache.known[index]
            .as_ref()
            .ok_or_else(|| ContentError::Internal {
                what: "a file was not hashed".into(),
            })
    }
}

fn entry(path: &[u8], (cid, tsize): (Cid, u64)) -> Result<DirEntry, ContentError> {
    let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or(path);
    check_name(name)?;
    Ok(DirEntry {
        name: name.to_vec(),
        cid,
        tsize,
    })
}
