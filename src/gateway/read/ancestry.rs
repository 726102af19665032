//! Applies the deny lists' rules for paths to the entries that an archive passes.

use crate::{
    base::Cid,
    gateway::{error::Result, request::Root, service::Gateway},
};

/// Deepest rule that is looked for; the work for an entry grows with its square.
const MAX_RULE_NAMES: usize = 32;

/// The path to the current entry of a depth-first walk, from each name and folder above it.
pub struct Ancestry {
    names: Vec<Vec<u8>>,
    /// Each with the index of the first name below it.
    roots: Vec<(Root, usize)>,
    /// The number of names that lead to the start of the walk.
    start: usize,
}

impl Ancestry {
    /// For a walk that starts at the end of `names`.
    pub fn new(names: Vec<Vec<u8>>, roots: Vec<(Root, usize)>) -> Self {
        Ancestry { start: names.len(), names, roots }
    }

    /// Moves to an entry of the folder `level` levels below the start. Errors if a rule denies it.
    pub(super) fn enter(&mut self, gateway: &Gateway, level: usize, name: Vec<u8>, cid: Cid) -> Result<()> {
        self.names.truncate(self.start + level);
        self.roots.retain(|(_, first)| *first <= self.names.len());
        self.names.push(name);
        for (root, first) in self.roots.iter().filter(|(_, first)| self.names.len() - first <= MAX_RULE_NAMES) {
            match root {
                Root::Cid(folder) => gateway.check_path(folder, &self.names[*first..])?,
                Root::Name(name) => gateway.check_name(name, &self.names[*first..])?,
            }
        }
        self.roots.push((Root::Cid(cid), self.names.len()));
        Ok(())
    }
}
