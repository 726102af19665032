//! Sans-IO: the list of members, and the frames that carry it.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{PeerId, cbor};

use crate::{model::Certificate, settings::privacy::Policy};

/// The members. For a leecher, the value is its certificate's expiry in milliseconds since 1970.
pub(super) type Members = BTreeMap<PeerId, Option<u64>>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Roster {
    pub policy: Policy,
    pub members: Members,
    /// The hash of `members`.
    pub digest: [u8; 32],
}

/// A member's first frame.
#[derive(Serialize, Deserialize)]
pub(super) struct Opening {
    pub certificate: Certificate,
    /// The digest of the member's current roster, so that the master need not send it again.
    #[serde(with = "serde_bytes")]
    pub digest: [u8; 32],
}

/// A master's frame.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Update {
    policy: Policy,
    /// Whether `added` replaces all members.
    is_whole: bool,
    added: Members,
    removed: Vec<PeerId>,
}

/// The update from one roster to the next. It is computed once, for all members that have the
/// first.
#[derive(Clone)]
pub(super) struct Step {
    pub from_digest: [u8; 32],
    pub update: Arc<Update>,
}

impl Roster {
    pub(crate) fn step_from(&self, before: &Roster) -> Step {
        Step {
            from_digest: before.digest,
            update: Arc::new(self.since(Some(before))),
        }
    }

    pub(super) fn new(policy: Policy, members: Members) -> Self {
        Roster {
            digest: Sha256::digest(cbor::to_vec(&members)).into(),
            policy,
            members,
        }
    }

    /// The update for a member that has `known`.
    pub(super) fn since(&self, known: Option<&Roster>) -> Update {
        let unchanged = Update {
            policy: self.policy,
            ..Update::default()
        };
        let Some(known) = known else {
            return Update {
                is_whole: true,
                added: self.members.clone(),
                ..unchanged
            };
        };
        if known.digest == self.digest {
            return unchanged;
        }

        let added = self
            .members
            .iter()
            .filter(|(peer, expiry)| known.members.get(peer) != Some(expiry));
        let removed = known
            .members
            .keys()
            .filter(|peer| !self.members.contains_key(peer));
        Update {
            added: added.map(|(peer, expiry)| (*peer, *expiry)).collect(),
            removed: removed.copied().collect(),
            ..unchanged
        }
    }

    /// The roster after an update; `None` after a heartbeat.
    pub(super) fn updated(&self, update: Update) -> Option<Roster> {
        let Update {
            policy,
            is_whole,
            added,
            removed,
        } = update;
        if policy == self.policy && !is_whole && added.is_empty() && removed.is_empty() {
            return None;
        }

        let mut members = if is_whole {
            Members::new()
        } else {
            self.members.clone()
        };
        members.extend(added);
        for peer in &removed {
            members.remove(peer);
        }
        Some(Roster::new(policy, members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_lead_to_the_senders_roster() {
        let [kept, renewed, removed, added] = [(); 4].map(|()| PeerId::random());
        let old = Roster::new(
            Policy::default(),
            [(kept, None), (renewed, Some(1)), (removed, None)].into(),
        );
        let policy = Policy {
            private: Some(true),
            private_topics: None,
        };
        let new = Roster::new(
            policy,
            [(kept, None), (renewed, Some(2)), (added, None)].into(),
        );

        assert_eq!(new.since(Some(&old)).added.len(), 2);
        assert_eq!(old.updated(new.since(Some(&old))).as_ref(), Some(&new));
        assert_eq!(old.updated(new.since(None)).as_ref(), Some(&new));
        assert_eq!(new.updated(new.since(Some(&new))), None);
    }
}
