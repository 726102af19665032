//! Walks sharded directories, and reads one page of a directory without the shards of the other
//! pages.

use bytes::Bytes;

use super::{Link, MAX_NAME_BYTES, Reader, Stack, check_limit};
use crate::{
    base::{Cid, OrderBy},
    dag::{
        DagError,
        hamt::{Shard, Slot, hash_name, slot_at},
        read::{DirEntry, entries},
    },
    gateway::error::Result,
};

/// Deepest sharded directory: 64 bits of hash, at least 3 a level.
const MAX_LEVELS: usize = 22;

/// The target of a link in a sharded directory.
enum Position {
    /// The slots that lead to the shard.
    Shard(Vec<usize>),
    Entry {
        name: Vec<u8>,
        tsize: u64,
    },
}

pub(super) enum ShardItem {
    Shard(Cid, Bytes),
    Entry(DirEntry),
}

/// Visits the shards and entries of a directory in the order of the names' hashes.
pub(super) struct ShardWalk {
    stack: Stack<Position>,
    /// The hash up to which entries are skipped.
    after: Option<u64>,
}

impl ShardWalk {
    pub fn new(root: Cid, after: Option<&[u8]>) -> Self {
        ShardWalk {
            stack: Stack::new(root, Position::Shard(Vec::new())),
            after: after.map(hash_name),
        }
    }

    /// The number of links that the walk has yet to visit.
    pub fn pending(&self) -> usize {
        self.stack.links.queued()
    }

    pub async fn next(&mut self, reader: &Reader) -> Result<Option<ShardItem>> {
        Ok(match self.stack.pop(reader).await {
            Some((cid, Position::Shard(slots))) => {
                let block = reader.get(&cid).await?;
                self.open(&cid, &block, &slots)?;
                Some(ShardItem::Shard(cid, block))
            }
            Some((cid, Position::Entry { name, tsize })) => {
                Some(ShardItem::Entry(DirEntry { name, cid, tsize }))
            }
            None => None,
        })
    }

    /// Validates a shard, and queues those of its children that come after the cursor.
    fn open(&mut self, cid: &Cid, block: &Bytes, slots: &[usize]) -> Result<()> {
        check_limit("levels of a sharded directory", slots.len() + 1, MAX_LEVELS)?;
        let shard = Shard::decode(cid, block)?;
        shard.check_places(cid, slots)?;
        for slot in &shard.slots {
            if let Slot::Entry(entry) = slot {
                check_limit("bytes of a name", entry.name.len(), MAX_NAME_BYTES)?;
            }
        }

        let start: Vec<usize> = (0..=slots.len())
            .map_while(|level| slot_at(self.after?, shard.fanout(), level))
            .collect();
        let link = |(number, slot)| match slot {
            Slot::Shard { cid, .. } => {
                let slots = [slots, &[number]].concat();
                (slots >= start).then_some(Link {
                    cid,
                    weight: Some(0),
                    position: Position::Shard(slots),
                })
            }
            Slot::Entry(DirEntry { name, cid, tsize }) => {
                let is_later = self.after.is_none_or(|after| hash_name(&name) > after);
                is_later.then_some(Link {
                    cid,
                    weight: None,
                    position: Position::Entry { name, tsize },
                })
            }
        };
        let links: Vec<_> = shard.numbered().filter_map(link).collect();
        self.stack.push(links.into_iter())
    }
}

/// Lists up to `limit` entries that follow the entry named `after`. The order is by name, or by
/// hash if the directory is sharded.
pub async fn page(
    reader: &Reader,
    cid: Cid,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<DirEntry>> {
    match entries(&cid, &reader.get(&cid).await?) {
        Err(DagError::Sharded { .. }) => {}
        listed => {
            let mut entries = listed?;
            entries.retain(|entry| after.is_none_or(|after| entry.name.as_slice() > after));
            entries.order_by(|a, b| a.name.cmp(&b.name));
            entries.truncate(limit);
            return Ok(entries);
        }
    }

    let mut walk = ShardWalk::new(cid, after);
    let mut entries = Vec::new();
    while entries.len() < limit
        && let Some(item) = walk.next(reader).await?
    {
        if let ShardItem::Entry(entry) = item {
            entries.push(entry);
        }
    }
    Ok(entries)
}
