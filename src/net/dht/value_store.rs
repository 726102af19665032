//! Sans-IO: the value records that this node keeps for others: validated, bounded, and persisted
//! like provider records.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;

use super::{
    provider_store::PendingWrites,
    values::{ValueError, validate},
};

/// The first byte of a value record's key in the store.
pub(super) const PREFIX: u8 = b'v';
/// How long a record is kept after it was received, in milliseconds. Its author republishes it
/// before then.
const TTL_MS: u64 = 48 * 3600 * 1000;
/// The maximum total size of all records.
const MAX_BYTES: usize = 16 << 20;
/// Bytes that a record takes besides its key and value.
const OVERHEAD: usize = 128;

#[derive(Debug)]
struct Stored {
    value: Bytes,
    expires_ms: u64,
}

/// The value records of this node.
#[derive(Debug)]
pub(in super::super) struct ValueStore {
    records: HashMap<Vec<u8>, Stored>,
    bytes: usize,
    pending_writes: Arc<PendingWrites>,
}

fn size(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + OVERHEAD
}

impl ValueStore {
    pub(in super::super) fn new(pending_writes: Arc<PendingWrites>) -> Self {
        ValueStore {
            records: HashMap::new(),
            bytes: 0,
            pending_writes,
        }
    }

    /// Restores a record from its row in the store; false when it is damaged or has expired.
    pub(super) fn restore(&mut self, key: &[u8], row: &[u8], now_ms: u64) -> bool {
        let Some((expires_ms, value)) = row.split_first_chunk::<8>() else {
            return false;
        };

        let expires_ms = u64::from_be_bytes(*expires_ms).min(now_ms + TTL_MS);
        let valid = expires_ms > now_ms && validate(key, value, now_ms).is_ok();
        if valid {
            self.insert(key, Bytes::copy_from_slice(value), expires_ms);
        }
        valid
    }

    /// Stores a value unless a newer one is there.
    pub(super) fn put(&mut self, key: &[u8], value: &Bytes, now_ms: u64) -> Result<(), ValueError> {
        let version = validate(key, value, now_ms)?;
        let known = self
            .records
            .get(key)
            .and_then(|stored| validate(key, &stored.value, now_ms).ok());
        if known.is_some_and(|known| known > version) {
            return Err(ValueError::Old);
        }

        let expires_ms = now_ms + TTL_MS;
        self.pending_writes.put(
            row_key(key),
            Some([&expires_ms.to_be_bytes()[..], value].concat()),
        );
        // Copy the value: it may be a slice that keeps a large message alive.
        self.insert(key, Bytes::copy_from_slice(value), expires_ms);
        Ok(())
    }

    fn insert(&mut self, key: &[u8], value: Bytes, expires_ms: u64) {
        self.bytes += size(key, &value);
        if let Some(old) = self
            .records
            .insert(key.to_vec(), Stored { value, expires_ms })
        {
            self.bytes -= size(key, &old.value);
        }

        while self.bytes > MAX_BYTES {
            let Some((oldest, _)) = self
                .records
                .iter()
                .min_by_key(|(_, stored)| stored.expires_ms)
            else {
                return;
            };
            let oldest = oldest.clone();
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(old) = self.records.remove(key) {
            self.bytes -= size(key, &old.value);
            self.pending_writes.put(row_key(key), None);
        }
    }

    /// The value of a key, if it is still valid.
    pub(super) fn get(&self, key: &[u8], now_ms: u64) -> Option<Bytes> {
        let stored = self
            .records
            .get(key)
            .filter(|stored| stored.expires_ms > now_ms)?;
        validate(key, &stored.value, now_ms)
            .is_ok()
            .then(|| stored.value.clone())
    }

    /// The value of a key, even if it has expired.
    pub(super) fn peek(&self, key: &[u8]) -> Option<Bytes> {
        self.records.get(key).map(|stored| stored.value.clone())
    }

    /// Removes expired records.
    pub(super) fn sweep(&mut self, now_ms: u64) {
        let expired =
            |(key, stored): (&Vec<u8>, &Stored)| (stored.expires_ms <= now_ms).then(|| key.clone());
        for key in self.records.iter().filter_map(expired).collect::<Vec<_>>() {
            self.remove(&key);
        }
    }
}

fn row_key(key: &[u8]) -> Vec<u8> {
    [&[PREFIX], key].concat()
}

#[cfg(test)]
mod tests {
    use ipfs_kit_base::Keypair;

    use super::{super::values::tests::record, *};

    const UNTIL: &str = "2100-01-01T00:00:00Z";

    #[test]
    fn a_newer_value_replaces_an_older_one_and_is_restored() {
        let pending = Arc::new(PendingWrites::default());
        let keypair = Keypair::generate_ed25519();
        let now = 1_000_000;
        let mut values = ValueStore::new(pending.clone());
        let (key, first) = record(&keypair, 1, UNTIL);
        let (_, second) = record(&keypair, 2, UNTIL);
        let first = Bytes::from(first);
        let second = Bytes::from(second);

        assert!(values.put(&key, &first, now).is_ok() && values.put(&key, &second, now).is_ok());
        assert_eq!(values.put(&key, &first, now), Err(ValueError::Old));
        assert_eq!(values.get(&key, now), Some(second.clone()));

        let (written, value) = pending.take().remove(0);
        let mut again = ValueStore::new(pending.clone());
        assert!(
            again.restore(&written[1..], &value.unwrap(), now)
                && !again.restore(&key, b"short", now)
        );
        assert_eq!(again.get(&key, now), Some(second));

        again.sweep(now + TTL_MS);
        assert_eq!((again.get(&key, now), again.bytes), (None, 0));
        assert_eq!(pending.take(), [(written, None)]);
    }

    #[test]
    fn the_oldest_values_are_evicted() {
        let mut values = ValueStore::new(Arc::default());
        // Restored rows are not signed here: `insert` takes what was validated.
        for i in 0..3000u32 {
            values.insert(&i.to_be_bytes(), Bytes::from(vec![0; 10_000]), u64::from(i));
            assert!(values.bytes <= MAX_BYTES);
        }
        assert!(
            values.records.contains_key(&2999u32.to_be_bytes()[..]) && values.records.len() > 1500
        );
    }
}
