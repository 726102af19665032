//! Keeps the blocks that the cluster's pins need while they have no complete copy (ADR 57).
//!
//! No hold on this node shows that need, so every deletion asks the leader about the blocks that it
//! is about to remove. It must ask after marking: a hold that ends before the marking may have been
//! replaced by a pin that an earlier answer did not know. Start with [`Clearance::ask`].

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock},
};

use futures::future::BoxFuture;
use tokio::runtime::Handle;

use ipfs_kit_base::{Cid, Kind, dag::outline::Fingerprint};
use ipfs_kit_store::{
    blocks::Collection,
    pins::{BlockClass, SpareReason},
};

use super::{MarkWalk, wait_for};
use crate::content::{Content, ContentError, links::is_invalid_block};

/// What a deletion has to know of the node's cluster.
pub trait ClusterNeeds: Send + Sync {
    fn is_member(&self) -> bool;

    /// The leader does not read the links of a leecher's blocks. It may know that a block is needed,
    /// but not what lies below it.
    fn is_leecher(&self) -> bool;

    /// Those of `blocks` that a pin without a complete copy needs.
    fn needed(&self, blocks: Vec<Fingerprint>) -> BoxFuture<'_, Result<Vec<Fingerprint>, Unknown>>;
}

pub(in crate::content) type SharedNeeds = Arc<OnceLock<Box<dyn ClusterNeeds>>>;

/// Why it is unknown which blocks the cluster needs.
pub enum Unknown {
    /// The leader is out of reach.
    Unanswered(String),
    /// A pin may need any block: the leader says so, or is too slow to answer.
    Untraced(String),
}

impl Content {
    /// Makes all deletions ask the cluster first.
    #[doc(hidden)]
    pub fn set_cluster_needs(&self, needs: Box<dyn ClusterNeeds>) {
        self.cluster_needs.get_or_init(|| needs);
    }
}

/// Asks the cluster for one deletion, on its blocking thread.
pub(super) struct Clearance<'a> {
    content: &'a Content,
    runtime: &'a Handle,
    needs: &'a dyn ClusterNeeds,
}

/// The blocks that a deletion has asked about.
pub(super) struct Cleared {
    /// The blocks that may be removed, unless they are marked.
    removable: HashSet<Fingerprint>,
    /// Why the leader has not answered. The content that a pin may need is marked then.
    pub unanswered: Option<String>,
}

impl Cleared {
    pub(super) fn allows(&self, cid: &Cid) -> bool {
        self.removable.contains(&Fingerprint::of(cid))
    }
}

impl<'a> Clearance<'a> {
    /// `None` outside a cluster.
    pub(super) fn new(content: &'a Content, runtime: &'a Handle) -> Option<Self> {
        let needs = content.cluster_needs.get()?.as_ref();
        needs.is_member().then_some(Clearance {
            content,
            runtime,
            needs,
        })
    }

    /// Finds out which of the unmarked `blocks` may be removed. Call it when all roots are marked.
    pub(super) fn ask(
        &self,
        collection: &mut Collection,
        mut blocks: HashSet<Fingerprint>,
    ) -> Result<Cleared, ContentError> {
        let mut untraced = Vec::new();
        if !blocks.is_empty() && self.needs.is_leecher() {
            untraced = collection.unmarked_branches(|_| true)?;
        }

        let mut asked = Vec::from_iter(blocks.iter().copied());
        let branches = untraced.iter().map(Fingerprint::of);
        asked.extend(branches.filter(|branch| !blocks.contains(branch)));
        let asking = self.needs.needed(asked);
        let mut unanswered = None;

        match wait_for(self.runtime, asking)? {
            Ok(needed) if needed.is_empty() => {}
            Ok(needed) => {
                let needed = HashSet::from_iter(needed);
                blocks.retain(|block| !needed.contains(block));

                untraced.retain(|branch| needed.contains(&Fingerprint::of(branch)));
                MarkWalk::lenient(self.content, collection.marker(), self.runtime.clone())
                    .mark_dags(untraced, || Ok(()))?;
                self.mark_blocks_above(collection, &needed)?;
            }
            // A leecher is often away, and its cluster may have pinned what was added on it.
            Err(Unknown::Unanswered(reason)) if self.needs.is_leecher() => {
                self.mark_sole_copies(collection)?;
                unanswered = Some(reason);
            }
            // Users' garbage can still go: a full disk may be the reason why there is no leader.
            Err(Unknown::Unanswered(reason)) => {
                self.mark_cluster_content(collection)?;
                unanswered = Some(reason);
            }
            Err(Unknown::Untraced(reason)) => {
                return Err(ContentError::KeptForCluster {
                    kind: Kind::Conflict,
                    message: format!("nothing was removed, because {reason}"),
                });
            }
        }

        Ok(Cleared {
            removable: blocks,
            unanswered,
        })
    }

    /// Marks the blocks that lead to the `needed` ones. Reclaiming starts from listed roots, and
    /// would not find them later without these.
    fn mark_blocks_above(
        &self,
        collection: &mut Collection,
        needed: &HashSet<Fingerprint>,
    ) -> Result<(), ContentError> {
        let branches = collection.unmarked_branches(|_| true)?;
        let mut parents: HashMap<Fingerprint, Vec<&Cid>> = branches
            .iter()
            .map(|branch| (Fingerprint::of(branch), Vec::new()))
            .collect();

        let mut pending = Vec::new();
        for branch in &branches {
            for child in self.links(branch)?.iter().map(Fingerprint::of) {
                if needed.contains(&child) {
                    pending.push(branch);
                } else if let Some(of_child) = parents.get_mut(&child) {
                    of_child.push(branch);
                }
            }
        }

        while let Some(branch) = pending.pop() {
            collection.marker().keep_alone(branch);
            pending.extend(parents.remove(&Fingerprint::of(branch)).unwrap_or_default());
        }
        Ok(())
    }

    /// The links of a stored block; none if it is damaged or malformed.
    pub(super) fn links(&self, cid: &Cid) -> Result<Vec<Cid>, ContentError> {
        let source = self.content.source(*cid).offline();
        match wait_for(self.runtime, source.links(cid))? {
            Err(ContentError::NotFoundOffline { .. }) => Ok(Vec::new()),
            Err(error) if is_invalid_block(&error) => Ok(Vec::new()),
            links => links,
        }
    }

    /// Marks the roots that were added on this node, and not those that it has only read from
    /// members.
    fn mark_sole_copies(&self, collection: &mut Collection) -> Result<(), ContentError> {
        let mut walk = MarkWalk::lenient(self.content, collection.marker(), self.runtime.clone());
        walk.mark_class(self.content, BlockClass::User, || Ok(()))?;

        let mut pages = self.content.repo.pins().roots(BlockClass::Spare);
        while let Some(page) = self.runtime.block_on(pages.next())? {
            let released = page
                .iter()
                .filter(|row| row.reason() == SpareReason::Released);
            walk.mark_dags(released.map(|row| row.root), || Ok(()))?;
        }
        Ok(())
    }

    /// Marks all that the cluster has brought or was given.
    fn mark_cluster_content(&self, collection: &mut Collection) -> Result<(), ContentError> {
        let mut walk = MarkWalk::lenient(self.content, collection.marker(), self.runtime.clone());
        for class in [BlockClass::Spare, BlockClass::Held] {
            walk.mark_class(self.content, class, || Ok(()))?;
        }
        Ok(())
    }
}
