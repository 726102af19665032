//! Changes parts of this node's records. Edits of one CID take turns, so that none is lost, while
//! the batches of an import run side by side.

use std::collections::{HashMap, HashSet};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ipfs_kit_base::Cid;

use super::{Metadata, MetadataError, Record, record::as_v1};

/// The CIDs whose records are being edited.
#[derive(Default)]
pub(super) struct Edits {
    cids: Mutex<HashSet<Cid>>,
    ended: Notify,
}

/// Keeps other edits away from the records about some CIDs, until it is dropped.
pub struct Edit<'a> {
    metadata: &'a Metadata,
    cids: Vec<Cid>,
}

impl Metadata {
    /// Begins an edit of the records about `cids`, once no other edit has one of them.
    #[doc(hidden)]
    pub async fn edit(&self, mut cids: Vec<Cid>) -> Edit<'_> {
        for cid in &mut cids {
            *cid = as_v1(cid);
        }

        let edits = &self.inner.edits;
        loop {
            let ended = edits.ended.notified();
            {
                let mut edited = edits.cids.lock();
                if !cids.iter().any(|cid| edited.contains(cid)) {
                    edited.extend(&cids);
                    return Edit {
                        metadata: self,
                        cids,
                    };
                }
            }
            ended.await;
        }
    }
}

impl Edit<'_> {
    /// Applies each change to this node's record about its CID, and returns the records to store.
    pub async fn apply(
        &self,
        changes: Vec<(Cid, Record)>,
    ) -> Result<Vec<(Cid, Record)>, MetadataError> {
        let me = self.metadata.inner.repo.peer_id();
        let applying = self.metadata.with(move |store| {
            let mut records: Vec<(Cid, Record)> = Vec::with_capacity(changes.len());
            // Where `records` has the latest record about each CID.
            let mut positions = HashMap::new();

            for (cid, change) in changes {
                let earlier = match positions.insert(as_v1(&cid), records.len()) {
                    Some(position) => Some(records[position].1.clone()),
                    None => {
                        let own = store
                            .get(&cid)?
                            .into_iter()
                            .find(|entry| entry.author == me);
                        own.and_then(|entry| entry.record)
                    }
                };
                records.push((cid, earlier.unwrap_or_default().with(change)));
            }
            Ok(records)
        });
        applying.await
    }
}

impl Drop for Edit<'_> {
    fn drop(&mut self) {
        let edits = &self.metadata.inner.edits;
        let mut edited = edits.cids.lock();
        for cid in &self.cids {
            edited.remove(cid);
        }

        drop(edited);
        edits.ended.notify_waiters();
    }
}
