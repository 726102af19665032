//! Applies the deny lists' rules for paths to the entries that an archive passes.

use ipfs_kit_base::Cid;

use crate::gateway::{error::Result, request::Root, service::Gateway};

/// Most names in a rule that is looked up. The work for an entry is quadratic in this number.
const MAX_RULE_NAMES: usize = 32;
/// Most blocks above an entry whose rules are looked for. Shards add blocks without names.
const MAX_RULE_BLOCKS: usize = 4 * MAX_RULE_NAMES;

/// The path to the current entry of a depth-first walk, from each name and block above it.
pub(crate) struct Ancestry {
    names: Vec<Vec<u8>>,
    /// The IPNS names and blocks above the entry, each with the index in `names` at which the path
    /// below it begins.
    roots: Vec<(Root, usize)>,
    /// The number of roots up to the start of the walk.
    start: usize,
}

impl Ancestry {
    /// The ancestry of a walk that starts at the end of `names`, at the last of `roots`.
    pub(crate) fn new(names: Vec<Vec<u8>>, roots: Vec<(Root, usize)>) -> Self {
        Ancestry {
            start: roots.len(),
            names,
            roots,
        }
    }

    /// Follows a link of the block that is `depth` links below the start. `name` may be empty.
    /// Fails if a rule denies the resulting path.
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
