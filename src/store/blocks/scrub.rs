//! Verifies the store a few blocks at a time.

use std::sync::Arc;

use super::{Blocks, Cursor, VerifyReport, visit};
use crate::StoreError;

impl Blocks {
    /// As [`Blocks::verify`], for a page of [`Blocks::list`]. The block cache is neither read nor
    /// filled.
    pub async fn verify_page(
        &self,
        from: Cursor,
        limit: usize,
    ) -> Result<(VerifyReport, Option<Cursor>), StoreError> {
        let core = Arc::clone(&self.inner.core);
        let task = ipfs_kit_base::spawn_blocking(move || {
            let (cids, next) = visit::list(&core, from, limit)?;

            let mut report = VerifyReport::default();
            for cid in cids {
                let key = core.index().key(&cid.hash().to_bytes());
                let location = core.index().get(&key);
                if let Some(location) = location {
                    visit::verify_one(&core, key, location, &mut report)?;
                }
            }
            Ok((report, next))
        });

        task.await
            .map_err(|_| StoreError::Closed)?
            .map_err(StoreError::io("verifying blocks"))
    }
}
