//! Walks of paths and of sharded directories, for `Content` and for the gateway. The two differ in
//! their [`BlockGetter`]: what they check of a block, and how far they read ahead. Files are read
//! by [`FileReader`](ipfs_kit_base::dag::read::FileReader).

mod path;
mod shards;

use bytes::Bytes;
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::{Cid, dag::DagError};

pub(super) use self::path::find_entry;
pub use self::{
    path::{MissingName, PathEnd, follow_path},
    shards::{ShardItem, ShardItems, shard_items},
};
use super::{ContentError, block_source::BlockSource};

/// Where a walk gets its blocks.
pub trait BlockGetter: Send + Sync + 'static {
    type Error: From<DagError> + Send + 'static;

    /// How many shards of each level are read into memory at once.
    const SHARDS_IN_MEMORY: usize;
    /// Whether a path may lead only through the valid directories among UnixFS nodes. Otherwise it
    /// follows the named links of any.
    const CHECKS_DIRECTORIES: bool;

    fn get(&self, cid: &Cid) -> impl Future<Output = Result<Bytes, Self::Error>> + Send;

    /// Reads a block on a path that has passed [`BlockGetter::check_path`].
    fn get_on_path(&self, cid: &Cid) -> impl Future<Output = Result<Bytes, Self::Error>> + Send {
        self.get(cid)
    }

    /// Is asked about each node on a path, with the names that follow it.
    fn check_path(&self, _node: &Cid, _rest: &[Vec<u8>]) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Fetches a block into the store until the handle is dropped; `None` if that is of no use.
    fn fetch_ahead(&self, _cid: Cid) -> Option<AbortOnDropHandle<()>> {
        None
    }
}

impl BlockGetter for BlockSource {
    type Error = ContentError;

    const SHARDS_IN_MEMORY: usize = 16;
    const CHECKS_DIRECTORIES: bool = true;

    fn get(&self, cid: &Cid) -> impl Future<Output = Result<Bytes, ContentError>> + Send {
        let cid = *cid;
        async move { BlockSource::get(self, &cid).await }
    }
}
