//! Keeps the stored blocks of a signed DAG: the payload of a JWS in DAG-JOSE.
//!
//! A JWS that 0.3.0 stored has no recorded link, and its pin may lack the payload. So the link is
//! read from the block, and a missing payload does not stop a collection.

use ipfs_kit_base::{
    Cid,
    dag::{self, codec::DAG_JOSE},
};
use ipfs_kit_store::blocks::Marker;

use super::{MarkWalk, wait_for};
use crate::content::ContentError;

impl<K: AsMut<Marker>> MarkWalk<K> {
    /// Marks the stored blocks below a JWS, one by one. They must not count as walked, because a
    /// pin of the same DAG has to notice the blocks that are missing.
    pub(super) fn mark_payload(
        &mut self,
        jws: Cid,
        check_cancelled: &dyn Fn() -> Result<(), ContentError>,
    ) -> Result<(), ContentError> {
        let mut pending = vec![jws];
        while let Some(cid) = pending.pop() {
            if !self.signed.insert(cid) {
                continue;
            }
            check_cancelled()?;
            self.marker.as_mut().keep_alone(&cid);

            match self.links_with_payload(&cid) {
                Ok(links) => pending.extend(links),
                Err(error @ ContentError::Store(_)) => return Err(error),
                // The block is absent, malformed or denied.
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn links_with_payload(&self, cid: &Cid) -> Result<Vec<Cid>, ContentError> {
        if cid.codec() != DAG_JOSE.code() {
            return wait_for(&self.runtime, self.source.links(cid))?;
        }

        let bytes = wait_for(&self.runtime, self.source.get(cid))??;
        Ok(dag::links(cid, &bytes)?)
    }
}
