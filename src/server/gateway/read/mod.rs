//! Walks of DAGs for responses.
//!
//! The readers of `content` keep up to 16 MiB of blocks ahead in memory, which a thousand slow
//! clients would multiply. These walks read a block when the client wants it, and fetch ahead only
//! into the store.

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

pub(super) use self::{
    ancestry::Ancestry,
    car::car,
    directory::page,
    file::file_bytes,
    resolve::{NodeKind, ResolvedPath},
    tar::tar,
};
use super::{error::Result, service::Gateway};
use crate::{
    base::Cid,
    content::{BlockReader, LinkWalk, Repeats},
    dag::{DagError, pb::MAX_LINKS},
};

/// Deepest DAG that is walked.
const MAX_DEPTH: usize = 1024;
/// Most links that one walk has yet to visit.
const MAX_PENDING_LINKS: usize = 2 * MAX_LINKS;
/// Longest name of an entry that a walk keeps.
const MAX_NAME_BYTES: usize = 1024;
/// How far a walk fetches ahead.
const AHEAD_BYTES: u64 = 16 << 20;
const AHEAD_BLOCKS: usize = 64;
/// Smaller pieces of a body are joined up to about this size.
const PIECE_BYTES: usize = 32 * 1024;

/// The body of a response. Its reader stops at the first error.
pub type Pieces = BoxStream<'static, Result<Bytes>>;

/// Reads the blocks of one request.
#[derive(Clone)]
pub struct Reader {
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
    pub async fn get(&self, cid: &Cid) -> Result<Bytes> {
        self.gateway.node.deny_list().check_block(cid)?;
        let block = self.get_on_path(cid).await?;
        if let Some(pin) = &self.pin {
            self.gateway
                .pinned
                .cover(pin, crate::dag::links(cid, &block).unwrap_or_default());
        }
        Ok(block)
    }

    /// Reads a block on a path. The caller has checked the whole path against the deny lists.
    pub async fn get_on_path(&self, cid: &Cid) -> Result<Bytes> {
        let block = self.blocks.get(cid).await?;
        if self.reports_links
            && let Ok(online) = self.gateway.node.online()
        {
            Box::pin(self.gateway.pinned.report(&online.cluster, *cid, &block)).await;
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

/// A link that a walk has yet to visit, with its position in the walk.
struct Link<T> {
    cid: Cid,
    /// The bytes that the link counts against [`AHEAD_BYTES`]; `None` if it is not fetched ahead.
    weight: Option<u64>,
    position: T,
}

/// The state that is queued with the CID of a [`Link`].
struct Queued<T> {
    weight: Option<u64>,
    position: T,
    fetch: Option<AbortOnDropHandle<()>>,
}

/// A [`LinkWalk`] that fetches its next blocks into the store.
struct Stack<T> {
    links: LinkWalk<Queued<T>>,
    /// The fetch of the link that is being visited; ending it would cancel the want.
    visiting: Option<AbortOnDropHandle<()>>,
    /// The number of queued links whose fetch has been started.
    fetches: usize,
}

impl<T> Stack<T> {
    fn new(root: Cid, position: T) -> Self {
        let mut links = LinkWalk::new(Repeats::Visit).with_limit(MAX_PENDING_LINKS);
        links.add_root(
            root,
            Queued {
                weight: None,
                position,
                fetch: None,
            },
        );
        Stack {
            links,
            visiting: None,
            fetches: 0,
        }
    }

    /// Adds the links of a node, in their order.
    fn push(&mut self, links: impl Iterator<Item = Link<T>>) -> Result<()> {
        let links = links.map(
            |Link {
                 cid,
                 weight,
                 position,
             }| {
                (
                    cid,
                    Queued {
                        weight,
                        position,
                        fetch: None,
                    },
                )
            },
        );
        Ok(self.links.follow_noted(links)?)
    }

    /// The next link; those after it are fetched meanwhile.
    async fn pop(&mut self, reader: &Reader) -> Option<(Cid, T)> {
        // Stored blocks are read without waiting, so a long walk would never yield otherwise.
        tokio::task::consume_budget().await;

        let (
            next,
            Queued {
                position, fetch, ..
            },
        ) = self.links.pop()?;
        self.fetches -= usize::from(fetch.is_some());
        self.visiting = fetch;

        self.fetch_ahead(reader);
        Some((next, position))
    }

    /// Starts fetching the upcoming links, as far as the read-ahead allows.
    fn fetch_ahead(&mut self, reader: &Reader) {
        let mut ahead = 0u64;
        for (cid, link) in self.links.upcoming(AHEAD_BLOCKS, |_| true) {
            let Some(weight) = link.weight else { continue };
            if ahead >= AHEAD_BYTES || self.fetches >= 2 * AHEAD_BLOCKS {
                break;
            }

            ahead = ahead.saturating_add(weight);
            if link.fetch.is_none() {
                let Some(started) = reader.blocks.fetch_ahead(*cid) else {
                    break;
                };
                link.fetch = Some(started);
                self.fetches += 1;
            }
        }
    }
}

fn check_limit(what: &'static str, count: usize, limit: usize) -> Result<()> {
    if count > limit {
        return Err(DagError::TooLarge {
            what,
            count: count as u64,
            limit: limit as u64,
        }
        .into());
    }
    Ok(())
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
