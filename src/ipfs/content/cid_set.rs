//! Compact sets and maps of CIDs: 16 bytes per CID, whatever its length.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use ipfs_kit_base::Cid;

/// Values by CID. Each map stores keyed hashes of CIDs with its own random keys, so a peer cannot
/// craft colliding CIDs.
pub(super) struct CidMap<V> {
    keys: [RandomState; 2],
    values: HashMap<[u64; 2], V>,
}

impl<V> Default for CidMap<V> {
    fn default() -> Self {
        CidMap {
            keys: Default::default(),
            values: HashMap::new(),
        }
    }
}

impl<V> CidMap<V> {
    fn key(&self, cid: &Cid) -> [u64; 2] {
        let parts = (
            u64::from(cid.version()),
            cid.codec(),
            cid.hash().code(),
            cid.hash().digest(),
        );
        self.keys.each_ref().map(|keys| keys.hash_one(parts))
    }

    pub(super) fn get(&self, cid: &Cid) -> Option<&V> {
        self.values.get(&self.key(cid))
    }

    pub(super) fn contains(&self, cid: &Cid) -> bool {
        self.get(cid).is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// Returns the previous value.
    pub(super) fn insert(&mut self, cid: &Cid, value: V) -> Option<V> {
        self.values.insert(self.key(cid), value)
    }
}

/// A set of CIDs.
#[derive(Default)]
pub struct CidSet(CidMap<()>);

impl CidSet {
    /// True when the CID is new.
    pub fn insert(&mut self, cid: &Cid) -> bool {
        self.0.insert(cid, ()).is_none()
    }

    /// Whether the CID is in the set.
    pub fn contains(&self, cid: &Cid) -> bool {
        self.0.contains(cid)
    }
}
