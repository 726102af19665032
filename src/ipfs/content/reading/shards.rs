//! Walks a sharded directory in the order of its names' hashes.

use std::{future::ready, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream, stream::BoxStream};

use ipfs_kit_base::{
    Cid,
    dag::{
        DagError,
        hamt::{Shard, Slot, hash_name, slot_at},
        read::DirEntry,
    },
};

use super::BlockGetter;

/// The deepest sharded directory: 64 bits of hash, at least 3 a level.
const MAX_LEVELS: usize = 22;
/// How many slots of each level are fetched into the store ahead of the walk.
const SLOTS_AHEAD: usize = 64;

pub enum ShardItem {
    /// A shard, before the items of its slots.
    Shard {
        cid: Cid,
        block: Bytes,
        slots: usize,
    },
    Entry(DirEntry),
}

pub type ShardItems<Error> = BoxStream<'static, Result<ShardItem, Error>>;

/// The shards and entries of the directory with this root block. With `after`, only what follows
/// that name. An entry outside its hash's slot is an error, so no shard and no name counts twice.
pub fn shard_items<G: BlockGetter>(
    getter: G,
    root: Cid,
    block: Bytes,
    after: Option<&[u8]>,
) -> Result<ShardItems<G::Error>, DagError> {
    let shard = Shard::decode(&root, &block)?;
    let walk = Walk {
        getter,
        after: after.map(hash_name),
        fanout: shard.fanout(),
    };
    Arc::new(walk).items(root, block, shard, Vec::new())
}

struct Walk<G> {
    getter: G,
    /// The hash up to which entries are skipped.
    after: Option<u64>,
    fanout: usize,
}

impl<G: BlockGetter> Walk<G> {
    /// `place` has the shard's slot on each level above it.
    fn items(
        self: Arc<Self>,
        cid: Cid,
        block: Bytes,
        shard: Shard,
        place: Vec<usize>,
    ) -> Result<ShardItems<G::Error>, DagError> {
        DagError::check_limit("levels of a sharded directory", place.len() + 1, MAX_LEVELS)?;
        if shard.fanout() != self.fanout {
            let reason = format!("{cid} has a different fanout than its parent");
            return Err(DagError::malformed("unixfs shard", reason));
        }
        shard.check_places(&cid, &place)?;

        let slots = self.later_slots(shard, &place);
        let own = ShardItem::Shard {
            cid,
            block,
            slots: slots.len(),
        };

        let walk = self.clone();
        let fetching = stream::iter(slots).map(move |(number, slot)| {
            let fetch = match &slot {
                Slot::Shard { cid, .. } => walk.getter.fetch_ahead(*cid),
                Slot::Entry(_) => None,
            };
            ready((number, slot, fetch))
        });
        let opening = fetching
            .buffered(SLOTS_AHEAD)
            .map(move |(number, slot, fetch)| {
                let walk = self.clone();
                let place = [&place[..], &[number]].concat();
                async move {
                    // Ending the fetch would cancel the want.
                    let _fetch = fetch;
                    walk.open(slot, place).await
                }
            });

        let below = opening.buffered(G::SHARDS_IN_MEMORY).try_flatten();
        Ok(stream::iter([Ok(own)]).chain(below).boxed())
    }

    /// The slots of a shard that have something after the cursor.
    fn later_slots(&self, shard: Shard, place: &[usize]) -> Vec<(usize, Slot)> {
        let start: Vec<usize> = (0..=place.len())
            .map_while(|level| slot_at(self.after?, self.fanout, level))
            .collect();
        let is_later = |(number, slot): &(usize, Slot)| match slot {
            Slot::Shard { .. } => place.iter().chain([number]).ge(&start),
            Slot::Entry(entry) => self
                .after
                .is_none_or(|after| hash_name(&entry.name) > after),
        };
        shard.numbered().filter(is_later).collect()
    }

    async fn open(
        self: Arc<Self>,
        slot: Slot,
        place: Vec<usize>,
    ) -> Result<ShardItems<G::Error>, G::Error> {
        let cid = match slot {
            Slot::Entry(entry) => return Ok(stream::iter([Ok(ShardItem::Entry(entry))]).boxed()),
            Slot::Shard { cid, .. } => cid,
        };

        let block = self.getter.get(&cid).await?;
        let shard = Shard::decode(&cid, &block)?;
        Ok(self.items(cid, block, shard, place)?)
    }
}
