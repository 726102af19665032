//! Reads the links of a directory and makes one of links, without reading the entries themselves.

use futures::{StreamExt, TryStreamExt};

use ipfs_kit_base::{
    Cid, OrderBy,
    dag::{DagError, ImportParams, dir::DirBuilder, hamt::HamtBuilder, read::DirEntry},
};

use super::{
    Content, ContentError,
    read::{MAX_ENTRIES, list},
};

#[doc(hidden)]
impl Content {
    /// The entries of a directory, sorted by name; at most a million.
    pub async fn directory_links(&self, directory: Cid) -> Result<Vec<DirEntry>, ContentError> {
        let source = self.source(directory).reading();
        let mut entries: Vec<DirEntry> = list(&source, directory)
            .take(MAX_ENTRIES + 1)
            .try_collect()
            .await?;
        if entries.len() > MAX_ENTRIES {
            return Err(DagError::TooLarge {
                what: "entries of a directory to list at once",
                count: entries.len() as u64,
                limit: MAX_ENTRIES as u64,
            }
            .into());
        }

        entries.order_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    /// Stores a directory, sharded if it is large, and neither syncs nor pins it. Returns its CID
    /// and the DAG's size.
    pub async fn put_directory(
        &self,
        entries: &[DirEntry],
        params: &ImportParams,
    ) -> Result<(Cid, u64), ContentError> {
        let mut plain = DirBuilder::new();
        for entry in entries {
            plain.add(&entry.name[..], entry.cid, entry.tsize)?;
        }

        let mut blocks = Vec::new();
        let (root, tsize) = match plain.build(params) {
            Err(DagError::WouldShard { .. }) => {
                let mut sharded = HamtBuilder::new();
                for entry in entries {
                    sharded.add(&entry.name[..], entry.cid, entry.tsize)?;
                }
                sharded.build(params, &mut |shard| {
                    blocks.push(shard);
                    Ok(())
                })?
            }
            built => {
                let (node, tsize) = built?;
                let cid = *node.block.cid();
                blocks.push(node);
                (cid, tsize)
            }
        };

        if self.is_for_cluster {
            self.repo.pins().list_spare_ahead(root).await?;
        }
        self.repo.blocks().put(blocks).await?;
        self.without_syncs().list_added(&[root]).await?;
        Ok((root, tsize))
    }
}
