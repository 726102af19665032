//! Fetching on a member of a cluster: which holders are asked, and whether a block is stored or
//! only passes through.
//!
//! A stored block keeps everything below it from being reclaimed, this member's copies too. So no
//! reader stores any block of a spread pin.

use std::{
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;

use ipfs_kit_base::{Block, Cid, Codec, dag, heavy};

use super::{BlockSource, listing::Origin};
use crate::{
    content::{
        Content, ContentError,
        lineage::{Lineage, Place, Unanswered},
    },
    exchange::{Exchange, Session},
    routing::Routing,
};

/// Sessions kept open for the parts of a pin. A sharded directory is read from its parts in any
/// order.
const MAX_SESSIONS: NonZeroUsize = NonZeroUsize::new(256).expect("it is not 0");

/// Whether a source stores the blocks that it fetches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StoragePolicy {
    /// The caller relies on the blocks being stored.
    Required,
    /// Users expect the blocks to be stored, as after `refs -r`, unless the cluster keeps them in a
    /// large pin.
    Expected,
    /// The blocks are stored only as a cache.
    Optional,
}

/// The fetch state of a cluster member, shared by the clones of a source.
pub(in crate::content) struct MemberState {
    routing: Routing,
    lineage: Arc<Lineage>,
    is_for_cluster: bool,
    /// Once a block has passed through, all do: the source's root would not lead to them.
    is_passing_through: AtomicBool,
    has_fetched: AtomicBool,
    /// One session for each part, so that holders are not asked for the blocks of other parts.
    sessions: Mutex<Option<LruCache<Cid, Session>>>,
}

impl MemberState {
    /// Returns `None` outside a cluster.
    pub(in crate::content) fn new(content: &Content) -> Option<Arc<Self>> {
        let routing = content.routing.as_ref().filter(|_| content.is_member())?;

        Some(Arc::new(MemberState {
            routing: routing.clone(),
            lineage: content.lineage.clone(),
            is_for_cluster: content.is_for_cluster,
            is_passing_through: AtomicBool::new(content.passes_through),
            has_fetched: AtomicBool::new(false),
            sessions: Mutex::default(),
        }))
    }

    pub(super) fn note(&self, cid: &Cid, block: &[u8], is_root: bool) {
        self.lineage.note(cid, block, is_root);
    }
}

impl BlockSource {
    /// Whether fetched blocks are known to pass through.
    pub(super) fn is_passing_through(&self) -> bool {
        self.may_pass_through()
            && self
                .member
                .as_ref()
                .is_some_and(|member| member.is_passing_through.load(Relaxed))
    }

    /// Whether fetched blocks may pass through memory without being stored. With a disk cache they
    /// go there instead.
    pub(super) fn may_pass_through(&self) -> bool {
        self.member.is_some() && self.storage != StoragePolicy::Required && self.reader.is_none()
    }

    pub(super) async fn fetch_as_member(
        &self,
        member: &MemberState,
        exchange: &Exchange,
        cid: &Cid,
        declared: Option<u64>,
    ) -> Result<Bytes, ContentError> {
        let transit = self.blocks.transit();
        let place = match (member.lineage.origin_of(cid), member.routing.placements()) {
            (Some(origin), Some(placements)) => origin.place(placements).await,
            _ => Ok(None),
        };
        self.decide(member, &place);

        // Only the first block itself can tell that it is the root of a large pin.
        let is_first = !member.has_fetched.load(Relaxed) && matches!(place, Ok(None));
        if is_first && *cid != self.root && self.may_pass_through() && !self.is_passing_through() {
            self.decide_by_root(member).await?;
        }

        let is_undecided = is_first
            && self.may_pass_through()
            && !self.is_passing_through()
            && Codec::from(cid.codec()) != Codec::Raw;
        let bypasses_store = is_undecided || self.is_passing_through();
        if !bypasses_store {
            self.list_ahead(cid).await;
        }

        let mut session = self.main_session(exchange).clone();
        if let Ok(Some(place)) = &place
            && place.root != self.root
        {
            session = self.session_for(member, exchange, place);
        }

        let expected = bypasses_store.then(|| transit.expect(cid));
        let bytes = match transit.get(cid) {
            Some(bytes) => bytes,
            None => self.receive(&session, cid, declared).await?,
        };
        drop(expected);

        if is_undecided {
            self.decide_by_block(cid, &bytes).await;
        }
        member.has_fetched.store(true, Relaxed);
        if self.is_passing_through() {
            return Ok(bytes);
        }

        if self.reader.is_some()
            && let Some(cache) = self.blocks.disk_cache()
            && transit.get(cid).is_some()
        {
            cache.put(Block::verify(*cid, bytes.clone())?).await;
        }

        // A pin's blocks are the cluster's, even if the peer that first had them has sent them.
        let origin = match place {
            Ok(Some(_)) => Origin::Cluster,
            _ => self.origin_of(cid),
        };

        // Another reader may have kept it out of the store.
        if self.reader.is_none() && transit.was_used() && !self.blocks.has(cid).await? {
            self.list_ahead(cid).await;
            self.store(cid, &bytes, origin).await?;
            transit.remove(cid);
        }
        self.list_fetched(cid, origin).await;
        Ok(bytes)
    }

    /// Decides whether blocks pass through for a reader that starts below its root, with CIDs that
    /// it may have from another node.
    async fn decide_by_root(&self, member: &MemberState) -> Result<(), ContentError> {
        if let Some(bytes) = self.blocks.at_hand(&self.root) {
            self.decide_by_block(&self.root, &bytes).await;
        } else if !self.blocks.has(&self.root).await?
            && let Some(placements) = member.routing.placements()
            && placements
                .get(self.root)
                .await
                .is_some_and(|placement| !placement.parts.is_empty())
        {
            member.is_passing_through.store(true, Relaxed);
        }
        Ok(())
    }

    /// Decides whether blocks pass through, given a block that may be the root of a large pin.
    pub(super) async fn decide_by_block(&self, cid: &Cid, bytes: &Bytes) {
        heavy::step(dag::decoding_cost(cid, bytes)).await;
        if let Some(member) = &self.member
            && !self.is_passing_through()
            && let Some(placements) = member.routing.placements()
            && let Some(node) = member.lineage.note(cid, bytes, *cid == self.root)
        {
            self.decide(member, &node.place(placements).await);
        }
    }

    /// Lets blocks pass through from now on, if a block at this place should.
    fn decide(&self, member: &MemberState, place: &Result<Option<Place>, Unanswered>) {
        if !self.may_pass_through() || self.is_passing_through() {
            return;
        }

        let capacity = self.blocks.capacity();
        let is_large = match place {
            Ok(None) => false,
            Ok(Some(Place {
                whole_bytes: Some(bytes),
                ..
            })) => capacity.is_some_and(|capacity| *bytes > capacity / 4),
            Ok(Some(_)) | Err(Unanswered) => true,
        };

        // The last quarter is left to copies and uploads.
        let is_full = capacity.is_some_and(|capacity| self.blocks.free_bytes() < capacity / 4);
        let is_collected = !member.is_for_cluster && self.blocks.collects_garbage();
        if is_large || (self.storage == StoragePolicy::Optional && is_full && !is_collected) {
            member.is_passing_through.store(true, Relaxed);
        }
    }

    fn session_for(&self, member: &MemberState, exchange: &Exchange, place: &Place) -> Session {
        let open = || {
            for peer in &place.peers {
                member.routing.hint(&place.root, *peer, Vec::new());
            }
            self.open_session(exchange, &place.root)
        };

        let mut sessions = member.sessions.lock();
        sessions
            .get_or_insert_with(|| LruCache::sparse(MAX_SESSIONS))
            .get_or_insert(place.root, open)
            .clone()
    }
}
