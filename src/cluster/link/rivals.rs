//! What a member knows of masters that have its cluster's key but another log.

use ipfs_kit_base::PeerId;

use super::{Link, MAX_MASTERS};
use crate::local::member_file;

impl Link {
    /// Replaces the connected rivals, and saves those that are new.
    pub(crate) fn set_rivals(&self, connected: Vec<PeerId>) {
        let mut file = self.file.lock();
        for rival in &connected {
            if file.rivals.contains(rival) || self.removed.is_cancelled() {
                continue;
            }

            warn!(%rival, "a master with this cluster's key has another leader");
            if file.rivals.len() == MAX_MASTERS {
                file.rivals.remove(0);
            }
            file.rivals.push(*rival);
            if let Err(error) = member_file::save(self.repo.dir(), &file) {
                warn!(%error, "failed to save that master's ID");
            }
        }
        *self.rivals.lock() = connected;
    }

    /// The rivals that this member has met, also before a restart.
    pub(crate) fn remembered_rivals(&self) -> Vec<PeerId> {
        self.file.lock().rivals.clone()
    }
}
