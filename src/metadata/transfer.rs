//! The records in a repo's export: all entries as they were signed, with the credentials that let
//! members pass them on.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use ipfs_kit_base::{Cid, Keypair, PeerId};
use ipfs_kit_store::Durability;

use super::{
    Entry, Metadata, MetadataError, Record,
    record::Stamp,
    signature::{self, Verifier},
    store::{MAX_CREDENTIAL_BYTES, Store},
    tables::{ENTRIES, decode},
};

/// Entries in a page; 8 MiB if all have the largest size.
const PAGE: usize = 512;

/// One page of the records in an export.
#[derive(Serialize, Deserialize)]
pub struct RecordPage {
    /// The entries, including removals, so that no old copy of a record returns.
    entries: Vec<Entry>,
    credentials: Vec<(PeerId, ByteBuf)>,
    /// The exported node, if it was in no cluster. Its records become those of the importing node,
    /// which could neither change nor share them otherwise.
    lone_author: Option<PeerId>,
}

impl RecordPage {
    pub fn records(&self) -> u64 {
        self.entries
            .iter()
            .filter(|entry| entry.record.is_some())
            .count() as u64
    }

    /// The number of records and removals, which never falls in a cluster.
    pub fn entries(&self) -> u64 {
        self.entries.len() as u64
    }
}

#[doc(hidden)]
impl Metadata {
    /// Exports the page after the key `after`, which is empty for the first page, and returns it
    /// with its last key. `certificate` is this node's cluster certificate, if it has one.
    pub async fn export_page(
        &self,
        after: Vec<u8>,
        certificate: Option<Vec<u8>>,
    ) -> Result<Option<(RecordPage, Vec<u8>)>, MetadataError> {
        // Opening would create the file, and an export has to work on a full disk.
        if !self.exists() {
            return Ok(None);
        }

        let me = self.inner.repo.peer_id();
        let read = move |store: &Store| {
            let mut rows =
                store
                    .kv
                    .scan(ENTRIES, Bound::Excluded(&after), Bound::Unbounded, PAGE)?;
            let entries = rows
                .iter()
                .map(|(_, bytes)| decode(bytes))
                .collect::<Result<Vec<_>, _>>()?;

            let mut credentials = Vec::new();
            for author in BTreeSet::from_iter(entries.iter().map(|entry| entry.author)) {
                let credential = if author == me {
                    certificate.clone().map(ByteBuf::from)
                } else {
                    store.credential(&author)?
                };
                credentials.extend(credential.map(|credential| (author, credential)));
            }

            let page = RecordPage {
                entries,
                credentials,
                lone_author: certificate.is_none().then_some(me),
            };
            Ok(rows.pop().map(|(last, _)| (page, last)))
        };
        self.on_own_thread(read).await
    }

    /// Verifies a page and stores its entries durably, unless this node has newer ones.
    pub async fn import_page(&self, page: RecordPage) -> Result<(), MetadataError> {
        let key = self.inner.repo.keypair().clone();
        let RecordPage {
            entries,
            mut credentials,
            lone_author,
        } = page;
        let predecessor = lone_author.filter(|author| *author != self.inner.repo.peer_id());
        credentials.retain(|(_, credential)| credential.len() <= MAX_CREDENTIAL_BYTES);

        let write = move |store: &Store| {
            let mut verifier = Verifier::default();
            for entry in &entries {
                verifier.verify(entry)?;
            }

            let (inherited, others) = entries
                .into_iter()
                .partition(|entry| Some(entry.author) == predecessor);
            store.insert(
                sign_as_own(store, &key, inherited)?,
                &[],
                Durability::Immediate,
            )?;
            store.insert(others, &credentials, Durability::Immediate)?;
            Ok(())
        };
        self.on_own_thread(write).await
    }

    /// Imports the records of another cluster as this node's own, since its members would not accept
    /// their authors. A node has one record about a CID, so those of several authors are joined.
    /// One that cannot be is stored as it was signed, and stays here; its CID is returned.
    pub async fn adopt_page(&self, page: RecordPage) -> Result<Vec<Cid>, MetadataError> {
        let key = self.inner.repo.keypair().clone();
        let me = self.inner.repo.peer_id();

        let write = move |store: &Store| {
            let mut verifier = Verifier::default();
            let mut adopted = BTreeMap::<Cid, (Record, Stamp)>::new();
            let mut others = Vec::new();

            for entry in page.entries {
                verifier.verify(&entry)?;
                let Some(record) = entry.record.clone() else {
                    continue;
                };

                let mut known = store.get(&entry.cid)?.into_iter();
                let stored = known.find(|known| known.author == me);
                let cid = stored.as_ref().map_or(entry.cid, |own| own.cid);
                let stored = stored.and_then(|own| Some((own.record?, own.stamp)));
                let Some((own, stamp)) = adopted.get(&cid).cloned().or(stored) else {
                    adopted.insert(cid, (record, entry.stamp));
                    continue;
                };

                match own.clone().joined(record) {
                    Some(joined) if joined == own => {}
                    Some(joined) => drop(adopted.insert(cid, (joined, stamp.next(0)))),
                    None => others.push(entry),
                }
            }

            let unshared = others.iter().map(|entry| entry.cid).collect();
            let records = adopted
                .into_iter()
                .map(|(cid, (record, stamp))| ((cid, Some(record)), stamp));
            let mut entries = signature::sign(&key, records)?;
            entries.append(&mut others);
            store.insert(entries, &[], Durability::Immediate)?;
            Ok(unshared)
        };
        self.on_own_thread(write).await
    }
}

/// Signs entries as this node's own, keeping their stamps. Skips removals, and CIDs about which
/// this node already has a record.
fn sign_as_own(
    store: &Store,
    key: &Keypair,
    entries: Vec<Entry>,
) -> Result<Vec<Entry>, MetadataError> {
    let me = key.public().to_peer_id();
    let mut records = Vec::new();
    for entry in entries {
        if entry.record.is_some()
            && store
                .get(&entry.cid)?
                .iter()
                .all(|known| known.author != me)
        {
            records.push(((entry.cid, entry.record), entry.stamp));
        }
    }
    signature::sign(key, records)
}
