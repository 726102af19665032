//! Reads one page of a directory without the shards of the other pages.

use futures::TryStreamExt;

use ipfs_kit_base::{
    Cid, OrderBy,
    dag::{
        DagError,
        read::{DirEntry, entries},
    },
};
use ipfs_kit_ipfs::content::reading::{ShardItem, shard_items};

use super::{MAX_NAME_BYTES, Reader, check_limit};
use crate::gateway::error::Result;

/// Lists up to `limit` entries that follow the entry named `after`. The order is by name, or by
/// hash if the directory is sharded.
pub(crate) async fn page(
    reader: &Reader,
    cid: Cid,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<DirEntry>> {
    let block = reader.get(&cid).await?;
    match entries(&cid, &block) {
        Err(DagError::Sharded { .. }) => {}
        listed => {
            let mut entries = listed?;
            entries.retain(|entry| after.is_none_or(|after| entry.name.as_slice() > after));
            entries.order_by(|a, b| a.name.cmp(&b.name));
            entries.truncate(limit);
            return Ok(entries);
        }
    }

    let mut items = shard_items(reader.clone(), cid, block, after)?;
    let mut entries = Vec::new();
    while entries.len() < limit
        && let Some(item) = items.try_next().await?
    {
        if let ShardItem::Entry(entry) = item {
            check_limit("bytes of a name", entry.name.len(), MAX_NAME_BYTES)?;
            entries.push(entry);
        }
    }
    Ok(entries)
}
