//! On whose behalf content is added and fetched, which decides whether it is reclaimed.

use super::{Content, ContentError};
use crate::{
    base::Cid,
    store::pins::{RootList, RootState},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A user's request. Only garbage collection removes its blocks.
    User,
    /// Copies of cluster pins, and tasks. Fetched blocks can be reclaimed, and so can added ones
    /// once their hold is released.
    Cluster,
    /// The leader's work on a detached job, and a member's on a push. Added and fetched blocks can
    /// be reclaimed.
    Job,
    /// A fetched block replaces a damaged one, and belongs to the same roots.
    Repair,
}

impl Purpose {
    /// The list for the roots of fetched DAGs.
    pub(super) fn list_of_fetched(self) -> Option<RootList> {
        match self {
            Purpose::User => Some(RootList::Own),
            Purpose::Cluster | Purpose::Job => Some(RootList::Released),
            Purpose::Repair => None,
        }
    }
}

impl Content {
    #[doc(hidden)]
    pub fn for_purpose(&self, purpose: Purpose) -> Self {
        Content {
            purpose,
            ..self.clone()
        }
    }

    /// Lists roots that were added without a pin or a hold. The caller still has its `AddGuard`.
    pub(super) async fn list_added(&self, roots: &[Cid]) -> Result<(), ContentError> {
        let list = match self.purpose {
            Purpose::User => RootList::Own,
            Purpose::Job => RootList::Released,
            Purpose::Cluster | Purpose::Repair => return Ok(()),
        };

        let pins = self.repo.pins();
        for root in roots {
            pins.list_root(list, *root, RootState::Normal).await?;
        }

        // A daemon that reclaims nothing skips the sync: its next tick writes the rows.
        let can_wait = self.repo.blocks().has_reclaimer() && !pins.may_reclaim()?;
        if list == RootList::Own && self.syncs && !can_wait {
            pins.save_lists().await?;
        }
        Ok(())
    }
}
