//! Decides which peers may see a node's reserved topics and its content. A higher layer lists the
//! admitted peers; any other peer is an outsider.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use ipfs_kit_base::PeerId;

/// The data that is restricted to members: nothing (`open`), the cluster's topics (`topics`), or
/// the topics and all content (`private`).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Privacy {
    #[default]
    Open,
    Topics,
    Private,
}

/// A snapshot of a [`PeerFilter`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admitted {
    pub privacy: Privacy,
    pub peers: Arc<HashSet<PeerId>>,
    /// Set from the start of a node that is to join a cluster, until it knows that cluster's mode.
    pub awaits_mode: bool,
}

impl Admitted {
    /// Whether `peer` is admitted to the reserved topics.
    pub fn to_topics(&self, peer: &PeerId) -> bool {
        self.privacy == Privacy::Open || self.peers.contains(peer)
    }

    /// Whether `peer` is admitted to the node's content.
    pub fn to_content(&self, peer: &PeerId) -> bool {
        !self.hides_content() || self.peers.contains(peer)
    }

    /// Whether the node keeps its content from outsiders.
    pub fn hides_content(&self) -> bool {
        self.privacy == Privacy::Private || self.awaits_mode
    }
}

/// How much outsiders may see of a disclosed key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Extent {
    /// Only this node's search for the key's providers.
    Search,
    /// Every request about the key, and its records.
    All,
}

type DisclosedKey = (Extent, Vec<u8>);

/// The admitted peers, and the DHT keys disclosed to outsiders. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct PeerFilter {
    admitted: watch::Sender<Admitted>,
    /// The DHT keys that outsiders may see, each with the number of its [`Disclosure`]s.
    disclosed: Arc<Mutex<HashMap<DisclosedKey, usize>>>,
}

impl PeerFilter {
    pub fn privacy(&self) -> Privacy {
        self.admitted.borrow().privacy
    }

    pub fn is_private(&self) -> bool {
        self.privacy() == Privacy::Private
    }

    pub fn admitted(&self) -> Admitted {
        self.admitted.borrow().clone()
    }

    pub fn watch(&self) -> watch::Receiver<Admitted> {
        self.admitted.subscribe()
    }

    pub fn set_privacy(&self, privacy: Privacy) {
        self.admitted.send_if_modified(|admitted| {
            std::mem::replace(&mut admitted.privacy, privacy) != privacy
        });
    }

    pub fn set_awaits_mode(&self, awaits_mode: bool) {
        self.admitted.send_if_modified(|admitted| {
            std::mem::replace(&mut admitted.awaits_mode, awaits_mode) != awaits_mode
        });
    }

    pub fn set_peers(&self, peers: HashSet<PeerId>) {
        self.admitted
            .send_modify(|admitted| admitted.peers = Arc::new(peers));
    }

    /// Lets outsiders see a key of the DHT until the result is dropped.
    pub fn disclose(&self, key: &[u8]) -> Disclosure {
        self.add_disclosure((Extent::All, key.to_vec()))
    }

    /// As [`PeerFilter::disclose`], for a provider search only, so that an announcement of the
    /// content during the search stays hidden.
    pub fn disclose_search(&self, key: &[u8]) -> Disclosure {
        self.add_disclosure((Extent::Search, key.to_vec()))
    }

    fn add_disclosure(&self, key: DisclosedKey) -> Disclosure {
        *self.disclosed().entry(key.clone()).or_default() += 1;
        Disclosure {
            filter: self.clone(),
            key,
        }
    }

    /// Whether `peer` may be asked for the providers of a key.
    pub fn may_search(&self, peer: &PeerId, key: &[u8]) -> bool {
        self.may_see_key(peer, key)
            || self
                .disclosed()
                .contains_key(&(Extent::Search, key.to_vec()))
    }

    /// Whether `peer` may be sent a key of the DHT, and the records under it.
    pub(crate) fn may_see_key(&self, peer: &PeerId, key: &[u8]) -> bool {
        self.admitted().to_content(peer)
            || self.disclosed().contains_key(&(Extent::All, key.to_vec()))
    }

    fn disclosed(&self) -> MutexGuard<'_, HashMap<DisclosedKey, usize>> {
        self.disclosed.lock()
    }
}

/// Keeps a key visible to outsiders until it is dropped. See [`PeerFilter::disclose`].
#[must_use]
pub struct Disclosure {
    filter: PeerFilter,
    key: DisclosedKey,
}

impl Drop for Disclosure {
    fn drop(&mut self) {
        let mut disclosed = self.filter.disclosed();
        match disclosed.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(disclosed.remove(&self.key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outsider_sees_a_key_until_its_last_disclosure_ends() {
        let filter = PeerFilter::default();
        let outsider = PeerId::random();
        filter.set_privacy(Privacy::Private);

        let first = filter.disclose(b"key");
        let second = filter.disclose(b"key");
        drop(first);
        assert!(filter.may_see_key(&outsider, b"key"));
        assert!(!filter.may_see_key(&outsider, b"other"));

        drop(second);
        let _search = filter.disclose_search(b"key");
        assert!(filter.may_search(&outsider, b"key"));
        assert!(!filter.may_see_key(&outsider, b"key"));
    }
}
