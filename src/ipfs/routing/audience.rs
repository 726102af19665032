//! Decides which CIDs a member of a public cluster keeps from outsiders (ADR 68).

use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::Mutex;

use ipfs_kit_base::{
    Cid,
    cid::Multihash,
    retry::{self, Retry},
};
use ipfs_kit_net::{Audience, Publicity};

use super::Routing;

const WITHHELD_CAPACITY: NonZeroUsize = NonZeroUsize::new(8_192).expect("it is not 0");
/// The number of roots in one question to the leader.
const ROOTS_PER_CALL: usize = 1_024;
/// The most provider records that are searched for a hinted peer.
const MAX_RECORDS: usize = 32;

/// The roots of the versions and results that this node has looked up last.
pub(super) struct Withheld(Mutex<LruCache<Multihash, ()>>);

impl Withheld {
    pub(super) fn new() -> Self {
        Withheld(Mutex::new(LruCache::sparse(WITHHELD_CAPACITY)))
    }
}

impl Routing {
    /// Records that `root` was made in the cluster, so that no search for it reaches outsiders.
    pub fn withhold(&self, root: &Cid) {
        self.withheld().0.lock().put(*root.hash(), ());
    }

    /// The peers that may be asked for `root` if the members do not deliver it.
    pub(crate) async fn audience_of_search(&self, root: Cid) -> Audience {
        let Some(placements) = self.placements() else {
            return Audience::Everyone;
        };

        // Without a leader, the node still reads public content.
        let publicity = placements.publicity(vec![root]).await;
        let is_withheld = match publicity.as_deref() {
            Some([Publicity::Published]) => false,
            Some([Publicity::Withheld | Publicity::Uploading]) => true,
            _ => {
                let is_marked = self.withheld().0.lock().get(root.hash()).is_some();
                is_marked || self.has_absent_source(&root).await
            }
        };

        if is_withheld {
            Audience::Members
        } else {
            Audience::Everyone
        }
    }

    /// Whether a peer that was named as the source of `root` has announced it to the masters, and
    /// is not connected: the author of a task, for example, whose machine is off.
    async fn has_absent_source(&self, root: &Cid) -> bool {
        let mut absent = self.hints(root);
        absent.retain(|(peer, _)| !self.net().peers().is_connected(peer));
        if absent.is_empty() {
            return false;
        }

        let masters = self.net().dht().for_audience(Audience::Members);
        let key = root.hash().to_bytes();
        let mut records = masters.find_providers(&key, MAX_RECORDS).await;
        while let Some(record) = records.recv().await {
            if absent.iter().any(|(peer, _)| *peer == record.peer) {
                return true;
            }
        }
        false
    }

    /// The publicity of each of this member's copies; waits until a leader answers. A private node
    /// tells outsiders nothing, and so does not ask.
    pub async fn publicity_of_copies(&self, roots: &[Cid]) -> Vec<Publicity> {
        let mut publicities = Vec::with_capacity(roots.len());
        let mut retry = Retry::new(retry::SERVICE);

        while publicities.len() < roots.len()
            && !self.net().filter().is_private()
            && let Some(placements) = self.placements()
        {
            let rest = roots[publicities.len()..].iter().take(ROOTS_PER_CALL);
            match placements.publicity(rest.copied().collect()).await {
                Some(answers) => publicities.extend(answers),
                None => retry.wait().await,
            }
        }

        publicities.resize(roots.len(), Publicity::Withheld);
        publicities
    }
}
