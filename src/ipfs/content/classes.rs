//! Gives added content its [class](BlockClass). `block_source/listing.rs` does the same for fetched
//! content.

use ipfs_kit_base::{Cid, dag::parts::block_alone};
use ipfs_kit_store::pins::{BlockClass, PinTerms};

use super::{Content, ContentError};

#[doc(hidden)]
impl Content {
    /// The same content for work of the cluster: what it adds and fetches is spare.
    pub fn for_cluster(&self) -> Self {
        Content {
            is_for_cluster: true,
            ..self.clone()
        }
    }

    /// The same content, whose reads on a member store no blocks.
    pub fn passing_through(&self) -> Self {
        Content {
            passes_through: true,
            ..self.clone()
        }
    }

    /// Whether this handle is online on a member of a cluster.
    pub(super) fn is_member(&self) -> bool {
        self.placements().is_some()
    }

    /// The terms of a pin on content that the caller has not added.
    pub(super) fn pin_terms(&self) -> PinTerms {
        PinTerms {
            is_borrowed: self.is_member(),
            expires_ms: None,
        }
    }

    /// Lists roots that were added without a pin or a hold. The caller still has its `AddGuard`.
    pub(super) async fn list_added(&self, roots: &[Cid]) -> Result<(), ContentError> {
        let class = if self.is_for_cluster {
            BlockClass::Spare
        } else {
            BlockClass::User
        };

        let pins = self.repo.pins();
        for root in roots {
            pins.list_root(class, *root).await?;
        }

        // A daemon that reclaims nothing skips the sync: its next tick writes the rows.
        let can_wait = self.repo.blocks().has_reclaimer() && !pins.may_reclaim()?;
        if class == BlockClass::User && self.syncs && !can_wait {
            pins.save_lists().await?;
        }
        Ok(())
    }

    /// Lists new directory blocks of a member's files tree as the user's, without their entries.
    /// Otherwise every former version of a directory would keep the cluster's files that were
    /// copied into it.
    pub(super) async fn list_directories(&self, blocks: &[Cid]) -> Result<(), ContentError> {
        if !self.is_member() || blocks.is_empty() {
            return Ok(());
        }

        let alone: Vec<Cid> = blocks.iter().map(block_alone).collect();
        self.list_added(&alone).await
    }
}
