//! [`Index`]: all blocks of a destination with their links, in memory. It answers what a backup
//! has without reading a pack.

use std::collections::{BTreeMap, HashMap, HashSet, hash_map};

use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{Block, Cid};

use crate::{
    Destination, Result,
    pack::{self, Entry, INDEXES, Key, PACKS, PackIndex, Place, index_name, pack_name},
};

/// Packs that are checked or read at once.
pub const CONCURRENT_PACKS: usize = 4;
const CONCURRENT_INDEXES: usize = 16;

#[derive(Default)]
pub struct Index {
    pub packs: Vec<Pack>,
    /// Of several copies of a block, the one in the first intact pack.
    blocks: HashMap<Key, Stored>,
    /// The sizes of the DAGs that were walked; `None` if a block is missing.
    sizes: HashMap<Key, Option<u64>>,
}

pub struct Pack {
    pub id: String,
    pub bytes: u64,
    pub is_damaged: bool,
}

struct Stored {
    /// The position in [`Index::packs`].
    pack: u32,
    place: Place,
    links: Box<[Key]>,
}

/// How closely a [`Load`] looks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Only packs without an index, or of another size, are read.
    Sizes,
    Data,
}

/// What was wrong with a pack when it was loaded.
pub struct Fault {
    pub id: String,
    pub kind: FaultKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Missing,
    Damaged,
    /// An interrupted backup leaves such a pack too.
    Unindexed,
}

/// One load of a destination's indexes.
pub struct Load<'a> {
    pub destination: &'a Destination,
    pub depth: Depth,
    /// Whether wrong indexes are corrected, so that later commands know of the damage.
    pub may_write: bool,
    /// Gets the size of each pack that is done.
    pub on_pack: &'a (dyn Fn(&PackIndex) + Sync),
}

impl Load<'_> {
    pub async fn run(&self) -> Result<(Index, Vec<Fault>)> {
        // The indexes first: a running backup writes each after its pack.
        let storage = &self.destination.storage;
        let indexed = storage.list(INDEXES).await?;
        let sizes = storage.list(PACKS).await?;

        let ids = indexed.keys().chain(sizes.keys());
        let ids = ids.filter(|id| pack::is_id(id));
        let packs: BTreeMap<String, Option<u64>> =
            ids.map(|id| (id.clone(), sizes.get(id).copied())).collect();

        let concurrency = match self.depth {
            Depth::Sizes => CONCURRENT_INDEXES,
            Depth::Data => CONCURRENT_PACKS,
        };
        let mut loaded = stream::iter(packs)
            .map(|(id, bytes)| self.pack(id, bytes))
            .buffered(concurrency);

        let mut index = Index::default();
        let mut faults = Vec::new();
        while let Some((id, found, kind)) = loaded.try_next().await? {
            if let Some(found) = found {
                (self.on_pack)(&found);
                index.add(id.clone(), found);
            }
            faults.extend(kind.map(|kind| Fault { id, kind }));
        }
        Ok((index, faults))
    }

    /// `bytes` is the size of the pack, if it is listed.
    pub async fn pack(
        &self,
        id: String,
        bytes: Option<u64>,
    ) -> Result<(String, Option<PackIndex>, Option<FaultKind>)> {
        let name = index_name(&id);
        let known: Option<PackIndex> = self.destination.get(&name).await?;
        let before = known.as_ref().map(|known| (known.bytes, known.checksum));
        if self.depth == Depth::Sizes && known.is_some() && before.map(|(size, _)| size) == bytes {
            return Ok((id, known, None));
        }

        let Some(found) = PackIndex::of_object(self.destination, &id, known).await? else {
            return Ok((id, None, Some(FaultKind::Missing)));
        };
        if before == Some((found.bytes, found.checksum)) {
            return Ok((id, Some(found), None));
        }

        if self.may_write {
            self.destination.put(&name, &found).await?;
        }
        let kind = match (found.is_damaged, before) {
            (true, _) => Some(FaultKind::Damaged),
            (false, None) => Some(FaultKind::Unindexed),
            (false, Some(_)) => None,
        };
        Ok((id, Some(found), kind))
    }
}

impl Fault {
    pub fn describe(&self) -> String {
        match self.kind {
            FaultKind::Missing => format!("{} is missing", pack_name(&self.id)),
            FaultKind::Damaged => format!("{} is damaged", pack_name(&self.id)),
            FaultKind::Unindexed => format!("{} is missing or damaged", index_name(&self.id)),
        }
    }
}

impl Index {
    /// Loads the indexes, and trusts the packs that have their size.
    pub async fn load(destination: &Destination, may_write: bool) -> Result<(Index, Vec<Fault>)> {
        let load = Load {
            destination,
            depth: Depth::Sizes,
            may_write,
            on_pack: &|_| (),
        };
        load.run().await
    }

    pub fn add(&mut self, id: String, index: PackIndex) {
        let pack = self.packs.len() as u32;
        self.packs.push(Pack {
            id,
            bytes: index.bytes,
            is_damaged: index.is_damaged,
        });

        for Entry(key, place, links) in index.entries {
            let known = self.blocks.get(&key);
            if known.is_none_or(|known| self.packs[known.pack as usize].is_damaged) {
                let links = links.into();
                self.blocks.insert(key, Stored { pack, place, links });
            }
        }
        self.sizes = HashMap::new();
    }

    pub fn has(&self, key: &Key) -> bool {
        self.blocks.contains_key(key)
    }

    /// The size of a DAG, in which a block counts for each link to it; `None` unless it is complete.
    pub fn size_of(&mut self, root: &Cid) -> Option<u64> {
        let mut sizes = keys_of(root).into_iter().map(|key| self.size_below(key));
        sizes.try_fold(0, |sum: u64, size| Some(sum.saturating_add(size?)))
    }

    fn size_below(&mut self, root: Key) -> Option<u64> {
        // A block is on the stack twice: to visit its links, and then to add them up.
        let mut stack = vec![(root, false)];
        while let Some((key, has_visited)) = stack.pop() {
            let stored = self.blocks.get(&key);
            if let Some(stored) = stored.filter(|_| has_visited) {
                let own = u64::from(stored.place.bytes);
                let add = |sum: u64, link: &Key| Some(sum.saturating_add(self.sizes[link]?));
                let size = stored.links.iter().try_fold(own, add);
                self.sizes.insert(key, size);
            } else if let hash_map::Entry::Vacant(size) = self.sizes.entry(key) {
                // It stays so for a missing block, and for a link back that a forged index has.
                size.insert(None);
                if let Some(stored) = stored {
                    stack.push((key, true));
                    stack.extend(stored.links.iter().map(|link| (*link, false)));
                }
            }
        }
        self.sizes[&root]
    }

    /// The stored blocks that these roots lead to.
    pub fn reached_from<'a>(&self, roots: impl IntoIterator<Item = &'a Cid>) -> HashSet<Key> {
        let mut pending = Vec::from_iter(roots.into_iter().flat_map(keys_of));
        let mut reached = HashSet::new();
        while let Some(key) = pending.pop() {
            if let Some(stored) = self.blocks.get(&key)
                && reached.insert(key)
            {
                pending.extend(&stored.links);
            }
        }
        reached
    }

    /// The stored ones of these blocks for each position in [`Index::packs`], in their order there.
    pub fn by_pack(
        &self,
        keys: impl IntoIterator<Item = Key>,
    ) -> BTreeMap<usize, Vec<(Key, Place)>> {
        let mut packs = BTreeMap::<usize, Vec<(Key, Place)>>::new();
        for key in keys {
            if let Some(stored) = self.blocks.get(&key) {
                let blocks = packs.entry(stored.pack as usize).or_default();
                blocks.push((key, stored.place));
            }
        }

        for blocks in packs.values_mut() {
            blocks.sort_unstable_by_key(|(_, place)| place.offset);
        }
        packs
    }

    pub fn bytes_of(&self, keys: &HashSet<Key>) -> u64 {
        let stored = keys.iter().filter_map(|key| self.blocks.get(key));
        stored.map(|stored| u64::from(stored.place.bytes)).sum()
    }

    pub fn links_of(&self, key: &Key) -> Vec<Key> {
        let stored = self.blocks.get(key);
        stored.map_or(Vec::new(), |stored| stored.links.to_vec())
    }

    /// Downloads blocks, a pack at a time. Missing and damaged ones are left out.
    pub fn read<'a>(
        &'a self,
        destination: &'a Destination,
        keys: Vec<Key>,
    ) -> impl futures::Stream<Item = Result<Vec<Block>>> + 'a {
        let read = move |(pack, wanted): (usize, Vec<(Key, Place)>)| async move {
            let blocks = pack::read_blocks(destination, &self.packs[pack].id, wanted).await?;
            Ok(blocks.into_iter().flatten().collect())
        };
        stream::iter(self.by_pack(keys))
            .map(read)
            .buffer_unordered(CONCURRENT_PACKS)
    }
}

/// The key of a root, or the keys below one that is inline.
fn keys_of(root: &Cid) -> Vec<Key> {
    let stored = pack::without_inline(vec![(*root, 0)]);
    stored.iter().map(|(cid, _)| Key::of(cid)).collect()
}
