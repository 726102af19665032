//! The bodies of responses, from the readers of `content`.
//!
//! A thousand slow clients must not keep megabytes each in memory. So a [`Reader`] reads a block
//! when the client wants it, and fetches ahead only into the store.

mod ancestry;
mod car;
mod directory;
mod file;
mod resolve;
mod tar;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, StreamExt, stream, stream::BoxStream};
use tokio_util::task::AbortOnDropHandle;

use ipfs_kit_base::{
    Cid,
    dag::{DagError, pb::MAX_LINKS},
};
use ipfs_kit_ipfs::content::{BlockReader, reading::BlockGetter};

pub(super) use self::{
    ancestry::Ancestry, car::car, directory::page, file::file_bytes, resolve::NodeKind, tar::tar,
};
use super::{
    error::{GatewayError, Result},
    service::Gateway,
};

/// Deepest DAG that is walked.
const MAX_DEPTH: usize = 1024;
/// Most links that one walk has yet to visit.
const MAX_PENDING_LINKS: usize = 2 * MAX_LINKS;
/// Longest name of an entry that a walk keeps.
const MAX_NAME_BYTES: usize = 1024;
/// Smaller pieces of a body are joined up to about this size.
const PIECE_BYTES: usize = 32 * 1024;

/// The body of a response. Its reader stops at the first error.
pub(super) type Pieces = BoxStream<'static, Result<Bytes>>;

/// Reads the blocks of one request.
#[derive(Clone)]
pub(super) struct Reader {
    pub gateway: Arc<Gateway>,
    pub blocks: BlockReader,
    /// The cluster's pin that covers the request, if the client may ask for the links of these
    /// blocks next.
    pub pin: Option<Arc<Cid>>,
    /// Whether links are reported to the leader, because the client may ask another gateway of the
    /// cluster for them.
    pub reports_links: bool,
}

impl Reader {
    /// Reads a block for the response, unless a deny list has it.
    pub(super) async fn get(&self, cid: &Cid) -> Result<Bytes> {
        self.gateway.node.deny_list().check_block(cid)?;
        let block = self.get_on_path(cid).await?;
        if let Some(pin) = &self.pin {
            self.gateway.pinned.cover(
                pin,
                ipfs_kit_base::dag::links(cid, &block).unwrap_or_default(),
            );
        }
        Ok(block)
    }

    fn with_prefetch(self, root: Cid) -> Self {
        Reader {
            blocks: self.blocks.with_prefetch(root),
            ..self
        }
    }
}

impl BlockGetter for Reader {
    type Error = GatewayError;

    const SHARDS_IN_MEMORY: usize = 1;
    const CHECKS_DIRECTORIES: bool = false;

    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        Reader::get(self, cid).await
    }

    async fn get_on_path(&self, cid: &Cid) -> Result<Bytes> {
        let block = self.blocks.get(cid).await?;
        if self.reports_links
            && let Ok(online) = self.gateway.node.online()
        {
            Box::pin(self.gateway.pinned.report(&online.cluster, *cid, &block)).await;
        }
        Ok(block)
    }

    /// A rule for a path holds wherever its root is linked, and may allow one entry of a denied
    /// folder.
    fn check_path(&self, node: &Cid, rest: &[Vec<u8>]) -> Result<()> {
        self.gateway.check_path(node, rest)
    }

    fn fetch_ahead(&self, cid: Cid) -> Option<AbortOnDropHandle<()>> {
        self.blocks.fetch_ahead(cid)
    }
}

fn check_limit(what: &'static str, count: usize, limit: usize) -> Result<()> {
    Ok(DagError::check_limit(what, count, limit)?)
}

/// Joins the small pieces that are ready, so that small blocks do not cost a write each.
fn join_small(pieces: Pieces) -> Pieces {
    let joined = stream::unfold(pieces.fuse(), |mut pieces| async move {
        let mut small = BytesMut::new();
        let mut next = Some(pieces.next().await?);
        while let Some(Ok(piece)) = &next
            && small.len() + piece.len() < PIECE_BYTES
        {
            small.extend_from_slice(piece);
            next = pieces.next().now_or_never().flatten();
        }

        let small = (!small.is_empty()).then(|| Ok(small.freeze()));
        Some((stream::iter(small.into_iter().chain(next)), pieces))
    });
    joined.flatten().boxed()
}
