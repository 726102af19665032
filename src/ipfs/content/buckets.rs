//! The buckets on which a stored DAG depends.

use std::collections::BTreeSet;

use ipfs_kit_base::Cid;

use super::{Content, ContentError};

impl Content {
    /// The buckets that hold archived blocks of a DAG. Sends no request to them.
    #[doc(hidden)]
    pub async fn buckets_of(&self, root: Cid) -> Result<BTreeSet<String>, ContentError> {
        let blocks = self.repo.blocks();
        let mut found = BTreeSet::new();
        let Some(archive) = blocks.archive().filter(|_| blocks.archived().blocks > 0) else {
            return Ok(found);
        };

        let all = BTreeSet::from_iter(archive.buckets());
        let mut packs = BTreeSet::new();
        let mut walk = self.stored_blocks(root);
        while found != all
            && let Some(block) = walk.next().await?
        {
            if let Some(pack) = blocks.pack_of(&block.cid).await?
                && packs.insert(pack)
            {
                found.extend(archive.bucket_of(pack));
            }
        }
        Ok(found)
    }
}
