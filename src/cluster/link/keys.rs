//! What a [`Link`] knows about the cluster's earlier keys, and about its next one.

use ipfs_kit_base::PeerId;

use super::{Link, member_messages::Credentials};
use crate::local::member_file::{self, MemberFile};
use crate::model::{ClusterError, ClusterId};

/// The error of calls while this member restarts with a new key. Callers treat it as an election.
pub fn switching() -> ClusterError {
    ClusterError::NoLeader {
        reason: "this member is switching to the cluster's new key".into(),
    }
}

impl Link {
    /// The id with which the cluster was founded.
    pub fn first_id(&self) -> ClusterId {
        self.former.first().copied().unwrap_or(self.cluster)
    }

    pub fn has_had_id(&self, id: ClusterId) -> bool {
        self.cluster == id || self.former.contains(&id)
    }

    /// Call it when the certificate of a caller is refused.
    pub(super) fn note_bad_certificate(&self, caller: PeerId) {
        if self.master_peers().contains(&caller) {
            self.key_in_doubt.notify_one();
        }
    }

    /// Call it with the error of a call to a master. A master that has another key than this member
    /// counts as unreachable, since one of the two may be about to switch.
    pub(super) fn note_other_key(&self, error: ClusterError) -> ClusterError {
        match error {
            ClusterError::OtherKey { message } => {
                self.key_in_doubt.notify_one();
                ClusterError::NoLeader { reason: message }
            }
            other => other,
        }
    }

    /// Makes this member restart its services with these credentials.
    pub fn switch_key(&self, credentials: Credentials) {
        *self.new_credentials.lock() = Some(credentials);
        self.key_in_doubt.notify_one();
    }

    /// Saves the membership under a new key, unless it has ended. The services must have stopped.
    pub fn save_new_key(&self, credentials: Credentials) -> Result<(), ClusterError> {
        let mut file = self.file.lock();
        if self.removed.is_cancelled() {
            return Err(ClusterError::Stopped);
        }

        // The first id must stay, also if this member has joined with a release that was not told
        // the earlier ones.
        let mut former = credentials.former;
        former.retain(|id| *id != self.first_id());
        former.insert(0, self.first_id());

        let admission = credentials.admission;
        let key = admission.key();
        let new = MemberFile {
            cluster: admission.certificate.cluster(),
            certificate: admission.certificate,
            masters: admission.masters,
            former,
            ..file.clone()
        };
        member_file::save_with_key(self.repo.dir(), &new, key.as_ref())?;
        *file = new;
        Ok(())
    }
}
