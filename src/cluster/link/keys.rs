//! What a [`Link`] knows about the cluster's earlier keys, and about its next one.

use super::{Link, rpc::Admission};
use crate::base::PeerId;
use crate::cluster::local::member_file::{self, MemberFile};
use crate::cluster::model::{ClusterError, ClusterId};

impl Link {
    /// The id with which the cluster was founded.
    pub(crate) fn first_id(&self) -> ClusterId {
        self.former.first().copied().unwrap_or(self.cluster)
    }

    pub(crate) fn has_had_id(&self, id: ClusterId) -> bool {
        self.cluster == id || self.former.contains(&id)
    }

    /// Call it when the certificate of a caller is refused.
    pub(super) fn note_bad_certificate(&self, caller: PeerId) {
        if self.master_peers().contains(&caller) {
            self.key_in_doubt.notify_one();
        }
    }

    /// Makes this member restart its services with these credentials.
    pub(crate) fn switch_key(&self, credentials: Admission) {
        *self.new_credentials.lock() = Some(credentials);
        self.key_in_doubt.notify_one();
    }

    /// Saves the membership under a new key, unless it has ended. The services must have stopped.
    pub(crate) fn save_new_key(&self, credentials: Admission) -> Result<(), ClusterError> {
        let mut file = self.file.lock();
        if self.removed.is_cancelled() {
            return Err(ClusterError::Stopped);
        }

        let key = credentials.key();
        let new = MemberFile {
            cluster: credentials.certificate.cluster(),
            certificate: credentials.certificate,
            masters: credentials.masters,
            former: credentials.former,
            ..file.clone()
        };
        member_file::save_with_key(self.repo.dir(), &new, key.as_ref())?;
        *file = new;
        Ok(())
    }
}
