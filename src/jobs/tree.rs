//! Sans-IO: the folders and symbolic links of an input, and the paths that it has when its links
//! are followed.
//!
//! A task gets only some entries, so a link to another one would dangle there. Start with
//! [`Tree::flatten`].

use std::collections::HashMap;

use ipfs_kit_base::{Cid, OrderBy, dag::read::DirEntry};

use super::{Error, results::MAX_DEPTH};

/// The maximum number of lines in a list, or of entries in a folder and its expanded subfolders.
pub(crate) const MAX_ENTRIES: usize = 1_000_000;
/// The maximum total length of an input's paths and followed link targets.
pub(crate) const MAX_PATH_BYTES: usize = 256 * 1024 * 1024;
/// The maximum number of links in one path, as on Linux.
const MAX_HOPS: usize = 40;

pub(crate) enum Node {
    /// A folder with its entries, sorted by name.
    Folder(Vec<DirEntry>),
    /// A symbolic link with its target.
    Link(Vec<u8>),
}

pub(crate) struct Tree {
    pub root: Cid,
    /// The folders and links. Every other CID counts as a file.
    pub nodes: HashMap<Cid, Node>,
    /// The number of entries whose type is unknown.
    pub unread: usize,
}

/// Entries whose names are paths.
#[derive(Default)]
pub(crate) struct Paths {
    /// Sorted by path.
    pub files: Vec<DirEntry>,
    pub folders: Vec<DirEntry>,
    /// The links that are dangling, cyclic or point outside the tree.
    pub broken: Vec<DirEntry>,
}

/// The entries from the root down to an item; none of them is a link.
type Location<'a> = Vec<&'a DirEntry>;

struct Walk<'a> {
    tree: &'a Tree,
    /// The ancestors of the current entry, for detecting cycles.
    ancestors: Vec<Location<'a>>,
    entries: usize,
    path_bytes: usize,
    found: Paths,
}

pub(crate) fn too_large() -> Error {
    let limits = format!(
        "{MAX_ENTRIES} entries, {MAX_DEPTH} levels or {} MiB of paths",
        MAX_PATH_BYTES >> 20
    );
    Error::Invalid(format!("the input has more than {limits}; split the job"))
}

impl Tree {
    pub(crate) fn has_links(&self) -> bool {
        self.nodes
            .values()
            .any(|node| matches!(node, Node::Link(_)))
    }

    /// Lists the tree as `find -L` does.
    pub(crate) fn flatten(&self) -> Result<Paths, Error> {
        let mut walk = Walk {
            tree: self,
            ancestors: Vec::new(),
            entries: 0,
            path_bytes: 0,
            found: Paths::default(),
        };
        walk.folder(b"", &Location::new())?;

        walk.found.files.order_by(|a, b| a.name.cmp(&b.name));
        Ok(walk.found)
    }

    /// The entries of the folder at `location`, or `None` if it is not a folder.
    fn entries(&self, location: &[&DirEntry]) -> Option<&[DirEntry]> {
        let cid = location.last().map_or(&self.root, |entry| &entry.cid);
        match self.nodes.get(cid)? {
            Node::Folder(entries) => Some(entries),
            Node::Link(_) => None,
        }
    }
}

impl<'a> Walk<'a> {
    fn folder(&mut self, prefix: &[u8], location: &Location<'a>) -> Result<(), Error> {
        let tree = self.tree;
        self.ancestors.push(location.clone());

        for entry in tree.entries(location).unwrap_or_default() {
            let name = [prefix, &entry.name].concat();
            self.entries += 1;
            self.path_bytes += name.len();
            if self.entries > MAX_ENTRIES
                || self.path_bytes > MAX_PATH_BYTES
                || self.ancestors.len() > MAX_DEPTH
            {
                return Err(too_large());
            }

            let target = self.enter(location.clone(), entry, &mut 0);
            let target = target
                .filter(|target| !self.ancestors.contains(target))
                .unwrap_or_default();
            let Some(&&DirEntry { cid, tsize, .. }) = target.last() else {
                self.found.broken.push(DirEntry { name, ..*entry });
                continue;
            };

            if tree.entries(&target).is_some() {
                let prefix = [&name[..], b"/"].concat();
                self.found.folders.push(DirEntry { name, cid, tsize });
                self.folder(&prefix, &target)?;
            } else {
                self.found.files.push(DirEntry { name, cid, tsize });
            }
        }

        self.ancestors.pop();
        Ok(())
    }

    /// Resolves an entry of the folder at `location`. Returns `None` for a broken link.
    fn enter(
        &mut self,
        mut location: Location<'a>,
        entry: &'a DirEntry,
        hops: &mut usize,
    ) -> Option<Location<'a>> {
        let tree = self.tree;
        let Some(Node::Link(target)) = tree.nodes.get(&entry.cid) else {
            location.push(entry);
            return Some(location);
        };

        *hops += 1;
        self.path_bytes += target.len();
        if *hops > MAX_HOPS || target.is_empty() || target.starts_with(b"/") {
            return None;
        }

        for name in target.split(|byte| *byte == b'/') {
            let entries = tree.entries(&location)?;
            match name {
                b"" | b"." => {}
                b".." => location.truncate(location.len().checked_sub(1)?),
                _ => {
                    let index = entries
                        .binary_search_by(|entry| entry.name[..].cmp(name))
                        .ok()?;
                    location = self.enter(location, &entries[index], hops)?;
                }
            }
        }
        Some(location)
    }
}
