//! The stored entries: the newest of each author about a CID, within the quotas, with the authors'
//! credentials.

use std::{
    collections::{HashMap, HashSet, hash_map},
    ops::Bound,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use negentropy::{Id, NegentropyStorageVector};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use ipfs_kit_base::{Cid, Codec, PeerId, cbor};
use ipfs_kit_store::{Batch, Durability, Kv};

use super::{
    MetadataError,
    index::{Index, Summary},
    record::{Entry, MAX_AHEAD_MS, Stamp},
    sketch::Sketch,
    tables::{self, AUTHORS, COUNTS, ENTRIES, META, PAGE, damaged, decode},
};

/// The key in [`META`] whose value is [`VERSION`], followed by the [`Totals`].
const TOTALS: &[u8] = b"totals";
/// The version of the format of the entries and the totals. Version 2 is a subset of it.
const VERSION: u8 = 3;
/// The longest credential, in bytes.
pub(crate) const MAX_CREDENTIAL_BYTES: usize = 4096;
/// Most entries; further ones are refused.
const MAX_ENTRIES: u64 = 10_000_000;
/// Most entries of one author, so that one author cannot fill the store.
const MAX_ENTRIES_PER_AUTHOR: u64 = if cfg!(test) { 3_000 } else { 2_000_000 };

/// Counts of the entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Totals {
    /// The number of current records.
    pub records: u64,
    /// Removed records, which are kept so that no old copy returns.
    pub removed: u64,
    /// All ids, combined by exclusive or: equal on nodes with the same entries.
    #[serde(with = "serde_bytes")]
    pub digest: [u8; 32],
    /// The greatest stamp.
    pub newest: Stamp,
}

/// The credential that allowed an author to publish, and the time of the newest entry that came
/// with it. It proves earlier entries, too.
#[derive(Debug, Serialize, Deserialize)]
struct Author {
    newest_ms: u64,
    credential: ByteBuf,
}

/// The result of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The records, in order.
    pub entries: Vec<Entry>,
    /// The index scan that found the candidates.
    pub index: String,
    /// How many records were compared with the query.
    pub compared: u64,
}

/// The stored metadata. Calls block.
pub struct Store {
    pub(super) kv: Arc<dyn Kv>,
    /// The index, loaded at its first use and again after a failed change. The lock is held during
    /// a change.
    index: Mutex<Option<Index>>,
    totals: Mutex<Totals>,
    /// The last stamp that was given to an entry of this node.
    stamp: Mutex<Stamp>,
    /// How often entries have come from another node or an import.
    arrivals: AtomicU64,
}

/// The number of an author's entries, and the newest stamp among them.
type Usage = (u64, Stamp);

/// The changes of an insertion.
#[derive(Default)]
struct Changes {
    added: Vec<Entry>,
    /// The entries that are replaced, each with its entry number.
    replaced: Vec<(u64, Entry)>,
    usage: HashMap<PeerId, Usage>,
}

/// The first bytes of all ids with the numbers of their entries, sorted. It lives as long as one
/// comparison.
pub struct Locator(Vec<([u8; 8], u64)>);

impl Locator {
    /// The numbers of the entries with these ids, in the order in which they were stored.
    pub fn numbers(&self, ids: &[impl AsRef<[u8]>]) -> Vec<u64> {
        let mut numbers = Vec::with_capacity(ids.len());
        for id in ids.iter().filter_map(|id| id.as_ref().first_chunk()) {
            let from = &self.0[self.0.partition_point(|(other, _)| other < id)..];
            numbers.extend(
                from.iter()
                    .take_while(|(other, _)| other == id)
                    .map(|(_, number)| number),
            );
        }

        numbers.sort_unstable();
        numbers
    }
}

impl Store {
    /// Opens the tables in `kv`.
    pub fn open(kv: Arc<dyn Kv>) -> Result<Self, MetadataError> {
        let totals = match kv.get(META, TOTALS)? {
            None => Totals::default(),
            Some(bytes) => match bytes.split_first() {
                Some((&VERSION, totals)) => cbor::from_slice(totals, 1024).map_err(damaged)?,
                Some((2, totals)) => {
                    // Builds for version 2 would misread the new index.
                    let mut batch = Batch::new();
                    batch.put(META, TOTALS, [&[VERSION], totals].concat());
                    kv.commit(batch, Durability::Lazy)?;
                    return Self::open(kv);
                }
                Some((version, _)) => {
                    return Err(damaged(format!(
                        "unsupported version {version}, expected {VERSION}"
                    )));
                }
                None => return Err(damaged("its totals are empty")),
            },
        };

        Ok(Store {
            kv,
            index: Mutex::default(),
            totals: Mutex::new(totals),
            stamp: Mutex::default(),
            arrivals: AtomicU64::new(0),
        })
    }

    /// Runs `work` with the index locked.
    pub(super) fn with_index<T>(
        &self,
        work: impl FnOnce(&mut Index) -> Result<T, MetadataError>,
    ) -> Result<T, MetadataError> {
        let mut guard = self.index.lock();
        let mut index = match guard.take() {
            Some(index) => index,
            None => Index::load(&*self.kv)?,
        };

        let result = work(&mut index);

        // After a disk error the index may be ahead of the tables, so it is dropped.
        if matches!(result, Ok(_) | Err(MetadataError::Full { .. })) {
            *guard = Some(index);
        }
        // A scan locks again at once, and would starve those who wait.
        MutexGuard::unlock_fair(guard);
        result
    }

    /// The counts and the digest of all entries.
    pub fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    /// Gives each CID the version under which `author` has a record already, so that a new record
    /// replaces that one.
    pub(super) fn match_versions<'c>(
        &self,
        author: &PeerId,
        cids: impl Iterator<Item = &'c mut Cid>,
    ) -> Result<(), MetadataError> {
        let mut chosen = HashMap::new();
        for cid in cids.filter(|cid| Codec::from(cid.codec()) == Codec::DagPb) {
            let recorded = self
                .get(cid)?
                .into_iter()
                .find(|entry| entry.author == *author);
            *cid = *chosen
                .entry(*cid.hash())
                .or_insert(recorded.map_or(*cid, |entry| entry.cid));
        }
        Ok(())
    }

    /// Stamps for new entries of this node about `cids`, greater than its earlier ones. The clocks
    /// of other authors have no effect: their entries never compete with these.
    pub fn stamps(
        &self,
        me: &PeerId,
        now_ms: u64,
        cids: &[Cid],
    ) -> Result<Vec<Stamp>, MetadataError> {
        let (_, newest) = self.usage(me)?;
        let mut last = self.stamp.lock();
        *last = newest.max(*last);
        if last.ms > now_ms + MAX_AHEAD_MS {
            return self.stamps_by_cid(me, now_ms, cids);
        }

        let next = |_| {
            *last = last.next(now_ms);
            *last
        };
        Ok(cids.iter().map(next).collect())
    }

    /// Stamps that exceed only the earlier stamp about the same CID. Otherwise, after one write
    /// with a clock far ahead, other members would refuse all later entries until that time.
    fn stamps_by_cid(
        &self,
        me: &PeerId,
        now_ms: u64,
        cids: &[Cid],
    ) -> Result<Vec<Stamp>, MetadataError> {
        self.with_index(|index| {
            let mut assigned: HashMap<Cid, Stamp> = HashMap::new();
            let next = |cid: &Cid| {
                let stored = index
                    .about(&*self.kv, cid)?
                    .into_iter()
                    .find(|(_, old)| (old.author, old.cid) == (*me, *cid));
                let last = assigned
                    .entry(*cid)
                    .or_insert(stored.map(|(_, old)| old.stamp).unwrap_or_default());
                *last = last.next(now_ms);
                Ok(*last)
            };
            cids.iter().map(next).collect()
        })
    }

    pub fn arrivals(&self) -> u64 {
        self.arrivals.load(Ordering::Acquire)
    }

    /// Stores verified entries that are newer than those there, with the credentials of their
    /// authors; returns how many.
    pub fn insert(
        &self,
        entries: Vec<Entry>,
        authors: &[(PeerId, ByteBuf)],
        durability: Durability,
    ) -> Result<usize, MetadataError> {
        let added = self.store_newer(entries, authors, durability)?;
        if added > 0 {
            self.arrivals.fetch_add(1, Ordering::Release);
        }
        Ok(added)
    }

    /// Durably stores entries that this node has just written.
    pub(crate) fn insert_own(&self, entries: Vec<Entry>) -> Result<(), MetadataError> {
        self.store_newer(entries, &[], Durability::Immediate)
            .map(drop)
    }

    fn store_newer(
        &self,
        entries: Vec<Entry>,
        authors: &[(PeerId, ByteBuf)],
        durability: Durability,
    ) -> Result<usize, MetadataError> {
        self.with_index(|index| {
            // Only entries of others come with credentials.
            let Changes {
                added,
                replaced,
                usage,
            } = self.changes(index, entries, authors.is_empty())?;
            if added.is_empty() {
                return Ok(0);
            }

            index.compact(&*self.kv)?;
            let mut totals = self.totals();
            let mut batch = Batch::new();
            let segments = index.segments().count();

            index.remove(&replaced, &mut batch);
            for (number, old) in &replaced {
                totals.count(old, &old.id(), false);
                batch.delete(ENTRIES, tables::key(*number));
            }
            for entry in &added {
                let id = entry.id();
                totals.count(entry, &id, true);
                let number = index.add(entry, &id, &mut batch);
                batch.put(ENTRIES, tables::key(number), cbor::to_vec(entry));
            }

            for (author, (count, newest)) in usage {
                totals.newest = totals.newest.max(newest);
                batch.put(
                    COUNTS,
                    author.to_bytes(),
                    [&count.to_be_bytes()[..], &cbor::to_vec(&newest)].concat(),
                );

                // Only a credential that came with the newest entry was checked for its time.
                if let Some((_, credential)) = authors.iter().find(|(peer, _)| *peer == author)
                    && added
                        .iter()
                        .rev()
                        .any(|entry| entry.stamp == newest && entry.author == author)
                {
                    let known = Author {
                        newest_ms: newest.ms,
                        credential: credential.clone(),
                    };
                    batch.put(AUTHORS, author.to_bytes(), cbor::to_vec(&known));
                }
            }

            batch.put(
                META,
                TOTALS,
                [&[VERSION][..], &cbor::to_vec(&totals)].concat(),
            );

            // Syncing at each sealed segment limits a crash's loss to one segment of others'
            // entries.
            let sealed = index.segments().count() > segments;
            let durability = if sealed {
                Durability::Immediate
            } else {
                durability
            };
            self.kv.commit(batch, durability)?;
            *self.totals.lock() = totals;
            Ok(added.len())
        })
    }

    /// Picks the entries that are new, or replace a stored one. Beyond a quota, this node's `own`
    /// entries are an error, and those of others are left out.
    fn changes(
        &self,
        index: &mut Index,
        mut entries: Vec<Entry>,
        own: bool,
    ) -> Result<Changes, MetadataError> {
        entries.sort_by(precedence);
        let mut changes = Changes::default();
        let mut seen = HashSet::with_capacity(entries.len());
        let totals = self.totals();
        let mut stored = totals.records + totals.removed;

        for entry in entries
            .into_iter()
            .rev()
            .filter(|entry| seen.insert((entry.cid, entry.author)))
        {
            let (count, newest) = match changes.usage.entry(entry.author) {
                hash_map::Entry::Occupied(known) => known.into_mut(),
                hash_map::Entry::Vacant(free) => free.insert(self.usage(&entry.author)?),
            };
            let reached_quota = if stored >= MAX_ENTRIES {
                Some(MAX_ENTRIES)
            } else if *count >= MAX_ENTRIES_PER_AUTHOR {
                Some(MAX_ENTRIES_PER_AUTHOR)
            } else {
                None
            };

            let is_same =
                |(_, old): &(u64, Entry)| (old.author, old.cid) == (entry.author, entry.cid);
            let previous = index
                .about(&*self.kv, &entry.cid)?
                .into_iter()
                .find(is_same);
            match (previous, reached_quota) {
                (Some((_, old)), _) if precedence(&entry, &old).is_le() => continue,
                (Some(old), _) => changes.replaced.push(old),
                (None, Some(max)) if own => return Err(MetadataError::Full { max }),
                (None, Some(_)) => continue,
                (None, None) => {
                    stored += 1;
                    *count += 1;
                }
            }

            *newest = entry.stamp.max(*newest);
            changes.added.push(entry);
        }

        changes.added.reverse();
        Ok(changes)
    }

    fn usage(&self, author: &PeerId) -> Result<Usage, MetadataError> {
        let Some(bytes) = self.kv.get(COUNTS, &author.to_bytes())? else {
            return Ok(Usage::default());
        };

        let (count, newest) = bytes
            .split_first_chunk()
            .ok_or_else(|| damaged("an author's count is truncated"))?;
        // Version 2 has the newest stamp of all authors only.
        let newest = if newest.is_empty() {
            self.totals().newest
        } else {
            cbor::from_slice(newest, 64).map_err(damaged)?
        };
        Ok((u64::from_be_bytes(*count), newest))
    }

    fn author(&self, author: &PeerId) -> Result<Option<Author>, MetadataError> {
        let bytes = self.kv.get(AUTHORS, &author.to_bytes())?;
        bytes
            .map(|bytes| cbor::from_slice(&bytes, MAX_CREDENTIAL_BYTES + 64).map_err(damaged))
            .transpose()
    }

    /// The credential that allows an author to publish.
    pub fn credential(&self, author: &PeerId) -> Result<Option<ByteBuf>, MetadataError> {
        Ok(self.author(author)?.map(|author| author.credential))
    }

    /// The records of all authors about a CID.
    pub fn get(&self, cid: &Cid) -> Result<Vec<Entry>, MetadataError> {
        let entries = self.with_index(|index| index.about(&*self.kv, cid))?;
        Ok(entries
            .into_iter()
            .map(|(_, entry)| entry)
            .filter(|entry| entry.record.is_some())
            .collect())
    }

    /// The records after a key, in the order in which they were stored, and the key of the last
    /// unless there are no more.
    pub fn page(
        &self,
        after: Option<Vec<u8>>,
    ) -> Result<(Vec<Entry>, Option<Vec<u8>>), MetadataError> {
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut rows = self.kv.scan(ENTRIES, from, Bound::Unbounded, PAGE)?;
        let mut entries = rows
            .iter()
            .map(|(_, bytes)| decode(bytes))
            .collect::<Result<Vec<_>, _>>()?;
        let next = rows
            .pop()
            .filter(|_| entries.len() == PAGE)
            .map(|(key, _)| key);

        entries.retain(|entry| entry.record.is_some());
        Ok((entries, next))
    }

    /// Calls `each` for every entry. The index is unlocked between segments, so changes continue.
    fn summaries(&self, each: &mut dyn FnMut(Summary)) -> Result<(), MetadataError> {
        let segments = self.with_index(|index| Ok(index.segments().count()))?;
        (0..segments)
            .try_for_each(|at| self.with_index(|index| index.summaries(&*self.kv, at, each)))
    }

    /// The times and ids of all entries, for reconciliation.
    pub fn ids(&self) -> Result<NegentropyStorageVector, MetadataError> {
        let mut ids = NegentropyStorageVector::with_capacity(tables::mapped_capacity::<Id>());
        self.summaries(&mut |entry| {
            ids.insert(entry.ms, Id::from_byte_array(entry.id))
                .expect("it is not sealed yet")
        })?;
        ids.seal().map_err(damaged)?;
        Ok(ids)
    }

    /// The summary of the ids of all entries.
    pub(crate) fn sketch(&self, salt: u64) -> Result<Sketch, MetadataError> {
        let mut sketch = Sketch::new(salt);
        self.summaries(&mut |entry| sketch.add(&std::array::from_fn(|at| entry.id[at])))?;
        Ok(sketch)
    }

    /// Builds a [`Locator`] for the current entries.
    pub fn locator(&self) -> Result<Locator, MetadataError> {
        let mut ids = tables::long_list();
        self.summaries(&mut |entry| {
            ids.push((std::array::from_fn(|at| entry.id[at]), entry.number))
        })?;
        ids.sort_unstable_by_key(|(id, _)| u64::from_be_bytes(*id));
        Ok(Locator(ids))
    }

    /// The entries with these numbers; those replaced meanwhile are left out.
    pub fn by_number(&self, numbers: &[u64]) -> Result<Vec<Entry>, MetadataError> {
        numbers
            .iter()
            .filter_map(|number| tables::entry(&*self.kv, *number).transpose())
            .collect()
    }
}

/// Of two entries of the same author and CID the greater one replaces the other, on every node
/// alike.
fn precedence(one: &Entry, other: &Entry) -> std::cmp::Ordering {
    one.stamp
        .cmp(&other.stamp)
        .then_with(|| one.id().cmp(&other.id()))
}

impl Totals {
    /// Updates the counts and the digest for an entry that is `added`, or else replaced.
    fn count(&mut self, entry: &Entry, id: &[u8; 32], added: bool) {
        let counter = if entry.record.is_some() {
            &mut self.records
        } else {
            &mut self.removed
        };
        *counter = if added {
            *counter + 1
        } else {
            counter.saturating_sub(1)
        };

        for (digest_byte, id_byte) in self.digest.iter_mut().zip(id) {
            *digest_byte ^= id_byte;
        }
    }
}
