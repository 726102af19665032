//! The holds on content that this member has given to the cluster, which last until its pin has its
//! copies. Start with [`Pins::hold_uploads`].

use std::ops::Bound;

use ipfs_kit_base::Cid;

use super::{
    BlockClass, HOLDS, ListedRoot, Owner, OwnerKind, Pins, RootPages,
    classes::{StoredState, hand_over_in, put},
    hold_key,
};
use crate::StoreError;

const UPLOADS: &str = "uploads";

/// A hold of [`OwnerKind::Upload`].
#[derive(Clone, Copy, Debug)]
pub struct Upload(ListedRoot);

impl Upload {
    pub fn root(&self) -> Cid {
        self.0.root
    }

    /// Whether the cluster has acknowledged the pin.
    pub fn is_confirmed(&self) -> bool {
        self.0.state != StoredState::Proposed
    }

    /// The time since the pin was proposed or confirmed.
    pub fn age_ms(&self) -> u64 {
        self.0.age_ms()
    }
}

impl Pins {
    /// Holds roots whose pins are about to be proposed. The caller has guards on them.
    pub async fn hold_uploads(&self, roots: &[Cid]) -> Result<Vec<Upload>, StoreError> {
        let mut uploads = Vec::new();
        for root in roots {
            let mut row = ListedRoot::new(*root);
            row.state = StoredState::Proposed;
            uploads.push(Upload(row));
        }

        self.change_lists(move |tx| {
            for Upload(row) in &uploads {
                tx.put(HOLDS, upload_key(&row.root), Vec::new());
                put(tx, UPLOADS, *row);
            }
            Ok(uploads)
        })
        .await
    }

    /// All uploads.
    pub async fn uploads(&self) -> Result<Vec<Upload>, StoreError> {
        let mut uploads = Vec::new();
        let first = self
            .state
            .scan(UPLOADS, Bound::Unbounded, Bound::Unbounded, 1)?;
        if first.is_empty() {
            return Ok(uploads);
        }

        let mut pages = RootPages::new(self, UPLOADS);
        while let Some(page) = pages.next().await? {
            uploads.extend(page.into_iter().map(Upload));
        }
        Ok(uploads)
    }

    /// Records that the cluster has the pins of these uploads. From now on they are not the user's.
    pub async fn confirm_uploads(&self, uploads: &[Upload]) -> Result<(), StoreError> {
        let rows: Vec<_> = uploads.iter().map(|upload| upload.0).collect();
        self.change_unchanged(UPLOADS, &rows, |tx, root| {
            hand_over_in(tx, root);
            put(tx, UPLOADS, ListedRoot::new(root));
        })
        .await
    }

    /// Ends the holds of uploads. A confirmed one becomes spare; any other keeps its class.
    pub async fn release_uploads(&self, uploads: &[Upload]) -> Result<(), StoreError> {
        if uploads.is_empty() {
            return Ok(());
        }

        for is_confirmed in [false, true] {
            let rows: Vec<_> = uploads
                .iter()
                .filter(|upload| upload.is_confirmed() == is_confirmed)
                .map(|upload| upload.0)
                .collect();

            self.change_unchanged(UPLOADS, &rows, move |tx, root| {
                tx.delete(HOLDS, upload_key(&root));
                tx.delete(UPLOADS, root.to_bytes());
                if is_confirmed {
                    put(tx, BlockClass::Spare.table(), ListedRoot::new(root));
                }
            })
            .await?;
        }

        self.note_ended_hold();
        self.note_release();
        Ok(())
    }
}

fn upload_key(root: &Cid) -> Vec<u8> {
    hold_key(
        &Owner::new(OwnerKind::Upload, "cluster").key(),
        &root.to_bytes(),
    )
}
