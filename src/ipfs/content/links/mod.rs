//! The shared DAG walker. [`LinkWalk`] decides the order of the blocks, skips repeated ones and
//! bounds the memory; its caller reads each block and hands back the links.
//!
//! Most callers want [`StoredBlocks`], which walks what this node has, or [`DagSearch`], which
//! answers one question for many DAGs that share blocks.

mod read_ahead;
mod search;
mod stored;
#[cfg(test)]
mod tests;

use futures::{StreamExt, stream::FuturesUnordered};

use ipfs_kit_base::{Cid, dag::DagError};

pub(super) use self::{
    read_ahead::ReadAhead,
    search::{DagSearch, Inspected},
    stored::{StoredBlocks, is_invalid_block},
};
use super::CidSet;

/// Maximum links of one DAG that are queued for a visit: a deep and wide DAG could otherwise fill
/// the memory.
const MAX_PENDING_LINKS: usize = if cfg!(test) { 200_000 } else { 2_000_000 };

/// How a walk treats a block that several links lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeats {
    /// One visit, for the link that is read first. This queues the fewest links.
    SkipQueued,
    /// One visit, at the block's first position in depth-first order, as in a CAR.
    SkipVisited,
    /// A visit for every link.
    Visit,
}

/// A depth-first walk, with the links of a block in their order. `T` is the caller's note on a
/// queued link.
pub struct LinkWalk<T = ()> {
    /// The links to visit, in reverse order.
    pending: Vec<(Cid, T)>,
    seen: CidSet,
    repeats: Repeats,
    max_pending: usize,
}

impl<T> LinkWalk<T> {
    pub fn new(repeats: Repeats) -> Self {
        LinkWalk {
            pending: Vec::new(),
            seen: CidSet::default(),
            repeats,
            max_pending: MAX_PENDING_LINKS,
        }
    }

    /// The same walk with another limit of queued links.
    pub fn with_limit(self, max_pending: usize) -> Self {
        LinkWalk {
            max_pending,
            ..self
        }
    }

    /// Makes `root` the next block. Blocks of earlier roots count as repeats.
    pub fn add_root(&mut self, root: Cid, note: T) {
        if self.should_queue(&root) {
            self.pending.push((root, note));
        }
    }

    /// Queues the links of the block that is being visited.
    pub fn follow_noted(
        &mut self,
        links: impl IntoIterator<Item = (Cid, T)>,
    ) -> Result<(), DagError> {
        self.follow_some(links, |_| ())
    }

    /// Like [`LinkWalk::follow_noted`]. `prune` receives the links that are not repeats, and
    /// removes those that need no visit.
    pub(super) fn follow_some(
        &mut self,
        links: impl IntoIterator<Item = (Cid, T)>,
        prune: impl FnOnce(&mut Vec<(Cid, T)>),
    ) -> Result<(), DagError> {
        let mut links = links
            .into_iter()
            .filter(|(cid, _)| self.should_queue(cid))
            .collect();
        prune(&mut links);

        check_limit(self.pending.len() + links.len(), self.max_pending)?;
        self.pending.extend(links.into_iter().rev());
        Ok(())
    }

    fn should_queue(&mut self, cid: &Cid) -> bool {
        self.repeats != Repeats::SkipQueued || self.seen.insert(cid)
    }

    /// The next block to visit.
    pub fn pop(&mut self) -> Option<(Cid, T)> {
        loop {
            let (cid, note) = self.pending.pop()?;
            if self.repeats != Repeats::SkipVisited || self.seen.insert(&cid) {
                return Some((cid, note));
            }
        }
    }

    /// The next `count` queued links, for reading ahead. Skips known repeats, and links whose note
    /// is not `wanted`.
    pub fn upcoming(
        &mut self,
        count: usize,
        wanted: impl Fn(&T) -> bool,
    ) -> impl Iterator<Item = &mut (Cid, T)> {
        let visited = (self.repeats == Repeats::SkipVisited).then_some(&self.seen);
        let next = self.pending.iter_mut().rev().take(count);
        next.filter(move |(cid, note)| {
            wanted(note) && visited.is_none_or(|visited| !visited.contains(cid))
        })
    }

    /// For a caller that needs no order: keeps `window` visits `running`, and returns the output of
    /// the first that ends.
    pub(super) async fn next_finished<F: Future>(
        &mut self,
        running: &mut FuturesUnordered<F>,
        window: usize,
        visit: impl Fn(Cid, T) -> F,
    ) -> Option<F::Output> {
        while running.len() < window
            && let Some((cid, note)) = self.pop()
        {
            running.push(visit(cid, note));
        }
        running.next().await
    }
}

impl<T: Default> LinkWalk<T> {
    /// As [`LinkWalk::follow_noted`], with empty notes.
    pub(crate) fn follow(&mut self, links: &[Cid]) -> Result<(), DagError> {
        self.follow_noted(links.iter().map(|cid| (*cid, T::default())))
    }
}

/// The walker's limit of queued links, for queues of directory entries and of prefetches.
pub(super) fn check_pending_links(links: usize) -> Result<(), DagError> {
    check_limit(links, MAX_PENDING_LINKS)
}

fn check_limit(links: usize, limit: usize) -> Result<(), DagError> {
    DagError::check_limit("queued links of a DAG", links, limit)
}
