//! Applies the deny lists' rules for paths to the entries that an archive passes.

use crate::{
    base::Cid,
    gateway::{error::Result, request::Root, service::Gateway},
};

/// Deepest rule that is looked for; the work for an entry grows with its square.
const MAX_RULE_NAMES: usize = 32;
/// Most blocks above an entry whose rules are looked for. Shards add blocks without names.
const MAX_RULE_BLOCKS: usize = 4 * MAX_RULE_NAMES;

/// The path to the current entry of a depth-first walk, from each name and block above it.
pub struct Ancestry {
    names: Vec<Vec<u8>>,
    /// Each with the index of the first name below it.
    roots: Vec<(Root, usize)>,
    /// The number of roots up to the start of the walk.
    start: usize,
}

impl Ancestry {
    /// For a walk that starts at the end of `names`, at the last of `roots`.
    pub fn new(names: Vec<Vec<u8>>, roots: Vec<(Root, usize)>) -> Self {
        Ancestry {
            start: roots.len(),
            names,
            roots,
        }
    }

    /// Follows a link, whose name may be empty, of the block `depth` links below the start. Errors
    /// if a rule denies it.
    pub(super) fn enter(
        &mut self,
        gateway: &Gateway,
        depth: usize,
        name: Vec<u8>,
        cid: Cid,
    ) -> Result<()> {
        self.roots.truncate(self.start + depth);
        self.names
            .truncate(self.roots.last().map_or(0, |(_, first)| *first));

        if !name.is_empty() {
            self.names.push(name);
            self.check(gateway)?;
        }
        self.roots.push((Root::Cid(cid), self.names.len()));
        Ok(())
    }

    fn check(&self, gateway: &Gateway) -> Result<()> {
        let near = self
            .roots
            .iter()
            .rev()
            .filter(|(_, first)| self.names.len() - first <= MAX_RULE_NAMES);
        for (root, first) in near.take(MAX_RULE_BLOCKS) {
            match root {
                Root::Cid(folder) => gateway.check_path(folder, &self.names[*first..])?,
                Root::Name(name) => gateway.check_name(name, &self.names[*first..])?,
            }
        }
        Ok(())
    }
}
