//! Sans-IO: builds a sharded directory from entries in the order of their names' hashes. Memory is
//! bounded by one shard per level, for any number of entries.

use super::{
    DagError, ImportParams,
    dir::{check_name, printable},
    hamt::{Shard, Slot, hash_name, slot_at},
    read::DirEntry,
    unixfs::Attributes,
};
use crate::{Cid, LinkedBlock};

/// Builds a sharded directory with the same CID as [`HamtBuilder`](super::hamt::HamtBuilder).
#[derive(Debug)]
pub struct ShardBuilder {
    params: ImportParams,
    /// The shards on the path to the last entry, the root first.
    open: Vec<Shard>,
    /// The last entry, whose shard depends on the next one's hash.
    last: Option<(u64, DirEntry)>,
}

impl ShardBuilder {
    /// An empty directory with these attributes. Errors on invalid parameters.
    pub fn new(params: ImportParams, attributes: Attributes) -> Result<Self, DagError> {
        params.validate()?;
        let root = Shard::empty(params.hamt_fanout, attributes);
        Ok(ShardBuilder {
            params,
            open: vec![root],
            last: None,
        })
    }

    /// Adds the next entry, ordered by [`hash_name`] and then by name; complete shards are added to
    /// `out`, the deepest first. Errors on entries out of order and when two have the same name.
    pub fn push(&mut self, entry: DirEntry, out: &mut Vec<LinkedBlock>) -> Result<(), DagError> {
        check_name(&entry.name)?;
        let hash = hash_name(&entry.name);
        let Some((last_hash, last)) = self.last.take() else {
            self.last = Some((hash, entry));
            return Ok(());
        };

        match (last_hash, &last.name).cmp(&(hash, &entry.name)) {
            std::cmp::Ordering::Less => {}
            std::cmp::Ordering::Equal => return Err(DagError::duplicate_name(&last.name)),
            std::cmp::Ordering::Greater => {
                return Err(DagError::BadName {
                    name: printable(&entry.name),
                    reason: "entries are not sorted by hash",
                });
            }
        }

        let Some(shared) = self.levels_shared(last_hash, hash) else {
            return Err(DagError::hash_collision(&last.name));
        };
        self.place(last_hash, last, shared);
        while self.open.len() > shared + 1 {
            self.close(last_hash, out)?;
        }
        self.last = Some((hash, entry));
        Ok(())
    }

    /// Adds the remaining shards to `out`; returns the root's CID and the size of the whole DAG.
    pub fn finish(mut self, out: &mut Vec<LinkedBlock>) -> Result<(Cid, u64), DagError> {
        if let Some((hash, entry)) = self.last.take() {
            self.place(hash, entry, 0);
            while self.open.len() > 1 {
                self.close(hash, out)?;
            }
        }
        self.seal(out)
    }

    /// The number of levels at which both hashes have the same slot; `None` if they never differ.
    fn levels_shared(&self, one: u64, other: u64) -> Option<usize> {
        let fanout = self.params.hamt_fanout;
        let mut level = 0;
        loop {
            let one = slot_at(one, fanout, level)?;
            let other = slot_at(other, fanout, level)?;
            if one != other {
                return Some(level);
            }
            level += 1;
        }
    }

    /// Adds an entry to the deepest open shard, after opening those down to `level`.
    fn place(&mut self, hash: u64, entry: DirEntry, level: usize) {
        let fanout = self.params.hamt_fanout;
        while self.open.len() <= level {
            self.open.push(Shard::empty(fanout, Attributes::default()));
        }

        let level = self.open.len() - 1;
        // The hash has bits for every open level.
        if let Some(slot) = slot_at(hash, fanout, level)
            && let Some(shard) = self.open.last_mut()
        {
            shard.set(slot, Some(Slot::Entry(entry)));
        }
    }

    /// Encodes the deepest shard, which contains `hash`, and adds a link to it in its parent.
    fn close(&mut self, hash: u64, out: &mut Vec<LinkedBlock>) -> Result<(), DagError> {
        let (cid, tsize) = self.seal(out)?;
        let level = self.open.len().saturating_sub(1);
        if let Some(slot) = slot_at(hash, self.params.hamt_fanout, level)
            && let Some(parent) = self.open.last_mut()
        {
            parent.set(slot, Some(Slot::Shard { slot, cid, tsize }));
        }
        Ok(())
    }

    /// Encodes the deepest shard.
    fn seal(&mut self, out: &mut Vec<LinkedBlock>) -> Result<(Cid, u64), DagError> {
        let shard = self.open.pop().expect("the root is open until the end");
        let (block, tsize) = shard.encode(&self.params)?;
        let cid = *block.block.cid();
        out.push(block);
        Ok((cid, tsize))
    }
}
