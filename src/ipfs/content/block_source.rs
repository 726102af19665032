//! [`BlockSource`]: reads blocks from the local store, then from the disk cache and the network if
//! there is one.

mod listing;
mod member;

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream, stream::BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{
    Block, Cid, Codec, Kind, cid,
    dag::{self, DagError, ImportParams, dir::DirBuilder, pb::PbNode},
    heavy,
};
use ipfs_kit_store::{Blocks, ReaderId, StoreError};

pub(super) use self::{listing::Listing, member::MemberState};
use self::{listing::Origin, member::StoragePolicy};
use super::{
    ContentError, Throttle,
    prefetch::{BlockPrefetch, Follow},
};
use crate::exchange::{Exchange, Session, strays::Arrival};

/// How long peers may take to replace a block that is damaged in the archive.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(5);

/// The empty directory, which is available without being stored.
pub(crate) fn empty_dir() -> &'static Block {
    static EMPTY: OnceLock<Block> = OnceLock::new();
    EMPTY.get_or_init(|| {
        let built = DirBuilder::new().build(&ImportParams::default());
        built.expect("the empty directory fits a block").0.block
    })
}

/// Blocks for one operation. Clones share the exchange session, which opens at the first missing
/// block.
#[derive(Clone)]
pub(crate) struct BlockSource {
    pub(crate) blocks: Blocks,
    exchange: Option<Exchange>,
    session: Arc<OnceLock<Session>>,
    root: Cid,
    /// The DAG that is read, by which the members that read it too find each other.
    content: Cid,
    timeout: Duration,
    request: Option<Arc<str>>,
    throttle: Option<Arc<Throttle>>,
    prefetch: Option<Arc<BlockPrefetch>>,
    fetch_limit: Option<Arc<FetchLimit>>,
    /// Set if fetched blocks go to the disk cache in place of the store.
    reader: Option<ReaderId>,
    listing: Option<Arc<Listing>>,
    /// Set on a member of a cluster.
    member: Option<Arc<MemberState>>,
    storage: StoragePolicy,
}

/// A limit on the bytes that the clones of a source fetch together.
struct FetchLimit {
    fetched: AtomicU64,
    limit: u64,
}

impl FetchLimit {
    /// Counts fetched bytes, and fails once they exceed the limit.
    fn charge(&self, bytes: u64) -> Result<(), DagError> {
        let count = self.fetched.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if count > self.limit {
            return Err(DagError::TooLarge {
                what: "bytes fetched ahead",
                count,
                limit: self.limit,
            });
        }
        Ok(())
    }
}

impl BlockSource {
    pub(crate) fn new(
        blocks: Blocks,
        exchange: Option<Exchange>,
        root: Cid,
        timeout: Duration,
        request: Option<Arc<str>>,
    ) -> Self {
        BlockSource {
            blocks,
            exchange,
            session: Arc::default(),
            root,
            content: root,
            timeout,
            request,
            throttle: None,
            prefetch: None,
            fetch_limit: None,
            reader: None,
            listing: None,
            member: None,
            storage: StoragePolicy::Required,
        }
    }

    /// The same source for a reader of `content`, which others may reach from another root.
    pub(super) fn of_content(self, content: Cid) -> Self {
        BlockSource { content, ..self }
    }

    /// The same source, which lists the roots of the blocks that it stores.
    pub(super) fn with_listing(self, listing: Listing) -> Self {
        BlockSource {
            listing: Some(Arc::new(listing)),
            ..self
        }
    }

    /// The same source for blocks that a root of the caller leads to.
    pub(super) fn without_listing(self) -> Self {
        BlockSource {
            listing: None,
            ..self
        }
    }

    /// The same source for blocks that replace damaged ones. They are always stored, and keep their
    /// class.
    pub(super) fn for_repair(self) -> Self {
        self.without_listing().on_member(None)
    }

    /// The same source for a caller that only passes the bytes on, and does not need blocks to be
    /// stored.
    pub(super) fn caching(self) -> Self {
        BlockSource {
            reader: self.blocks.disk_cache().map(|cache| cache.reader()),
            storage: StoragePolicy::Optional,
            ..self
        }
    }

    /// The same source for a caller that does not need blocks to be stored. They still are, unless
    /// they belong to a large cluster pin.
    pub(super) fn reading(self) -> Self {
        BlockSource {
            storage: StoragePolicy::Expected,
            ..self
        }
    }

    pub(super) fn on_member(self, member: Option<Arc<MemberState>>) -> Self {
        BlockSource { member, ..self }
    }

    /// The same source, which fails once it has fetched more than `bytes`.
    pub(super) fn with_fetch_limit(self, bytes: u64) -> Self {
        BlockSource {
            fetch_limit: Some(Arc::new(FetchLimit {
                fetched: AtomicU64::new(0),
                limit: bytes,
            })),
            ..self
        }
    }

    /// The same source, which fetches blocks within this limit.
    pub(super) fn with_throttle(self, throttle: Option<Arc<Throttle>>) -> Self {
        BlockSource { throttle, ..self }
    }

    /// The same source for a depth-first reader of all blocks below `root`, which are fetched ahead
    /// of it.
    pub(super) fn with_prefetch(&self, root: Cid, follow: Follow) -> Self {
        BlockSource {
            prefetch: Some(Arc::new(BlockPrefetch::new(root, follow))),
            ..self.clone()
        }
    }

    pub(super) fn without_prefetch(&self) -> Self {
        BlockSource {
            prefetch: None,
            ..self.clone()
        }
    }

    /// Tells the prefetch that the reader has passed a block of this size.
    pub(super) fn count(&self, bytes: u64) {
        if let Some(prefetch) = &self.prefetch {
            prefetch.count(self, bytes);
        }
    }

    /// Whether the source has a throttle, whose limit may change at any time.
    pub(super) fn is_throttled(&self) -> bool {
        self.throttle.is_some()
    }

    /// The throttle's limit, in bytes per second.
    pub(super) fn rate(&self) -> Option<u64> {
        self.throttle.as_ref()?.pace.rate()
    }

    /// The exchange session. `None` until a block was missing, and for a throttled source.
    pub(crate) fn unpaced_session(&self) -> Option<&Session> {
        self.session
            .get()
            .filter(|_| self.exchange.is_some() && self.throttle.is_none())
    }

    /// The same source without the network.
    pub(crate) fn offline(mut self) -> Self {
        self.exchange = None;
        self.member = None;
        self
    }

    /// The block's bytes. The caller may decode them at once: that is announced to [`heavy`].
    pub(crate) async fn get(&self, cid: &Cid) -> Result<Bytes, ContentError> {
        let bytes = self.get_sized(cid, None).await?;
        if self.is_passing_through() {
            self.blocks.transit().mark_read(cid);
        }
        Ok(bytes)
    }

    /// Reads or fetches a block. `declared` is its size according to its parent, for the throttle.
    async fn get_sized(&self, cid: &Cid, declared: Option<u64>) -> Result<Bytes, ContentError> {
        cid::admit(cid)?;
        let bytes = match self.blocks.get(cid).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) if self.blocks.disk_cache().is_some() => {
                Box::pin(self.get_through_cache(cid, declared)).await?
            }
            Ok(None) => self.fetch(cid, declared).await?,
            Err(damage @ StoreError::Tier { kind, .. })
                if kind == Kind::Corrupt || self.blocks.is_broken(cid) =>
            {
                let repair_source = BlockSource {
                    timeout: self.timeout.min(REPAIR_TIMEOUT),
                    ..self.clone().for_repair()
                };
                Box::pin(repair_source.fetch(cid, declared))
                    .await
                    .map_err(|_| damage)?
            }
            Err(error) => return Err(error.into()),
        };

        self.count(bytes.len() as u64);
        heavy::step(dag::decoding_cost(cid, &bytes)).await;
        if let Some(member) = &self.member {
            member.note(cid, &bytes, *cid == self.root);
        }
        Ok(bytes)
    }

    /// As [`BlockSource::get`], but reads the disk even when the block is cached.
    pub(crate) async fn get_uncached(&self, cid: &Cid) -> Result<Bytes, ContentError> {
        cid::admit(cid)?;
        let bytes = match self.blocks.get_anew(cid).await? {
            Some(bytes) => bytes,
            None => self.fetch(cid, None).await?,
        };
        heavy::step(dag::decoding_cost(cid, &bytes)).await;
        Ok(bytes)
    }

    /// Reads a block that is not stored from the disk cache, or fetches it. Unless this source is
    /// [`caching`](BlockSource::caching), the block is stored in both cases, as it would be without
    /// a cache.
    async fn get_through_cache(
        &self,
        cid: &Cid,
        declared: Option<u64>,
    ) -> Result<Bytes, ContentError> {
        let Some(cache) = self.blocks.disk_cache() else {
            return self.fetch(cid, declared).await;
        };

        let bytes = match cache.get(cid, self.reader).await {
            Some(bytes) => {
                if self.may_pass_through() {
                    Box::pin(self.decide_by_block(cid, &bytes)).await;
                }
                bytes
            }
            None => {
                let _expected = self.reader.map(|reader| cache.expect(cid, reader));
                self.fetch(cid, declared).await?
            }
        };

        if self.reader.is_none() && !self.is_passing_through() {
            self.store(cid, &bytes, Origin::Outside).await?;
        }
        Ok(bytes)
    }

    /// Stores a block unless it is stored or the store is full.
    async fn store(&self, cid: &Cid, bytes: &Bytes, origin: Origin) -> Result<(), ContentError> {
        if cid == empty_dir().cid() || self.blocks.has(cid).await? {
            return Ok(());
        }

        heavy::step(dag::decoding_cost(cid, bytes)).await;
        let block = dag::with_links(
            Block::verify(*cid, bytes.clone())?,
            dag::links(cid, bytes).ok(),
        )?;

        let arrival = Arrival::of(&block);
        let stored = self.blocks.put(vec![block]).await;
        self.list_strays(arrival, stored.is_ok(), origin).await;
        self.list_fetched(cid, origin).await;
        match stored {
            Err(StoreError::Limit { .. } | StoreError::Full { .. }) if self.exchange.is_some() => {
                Ok(())
            }
            stored => Ok(stored?),
        }
    }

    /// Fetches a block to where this source's reader will find it, and returns its size in bytes.
    pub(super) async fn fetch_ahead(&self, cid: &Cid) -> Result<u64, ContentError> {
        if self.may_pass_through() && !self.blocks.has(cid).await? {
            let bytes = self.get_sized(cid, None).await?;
            if self.is_passing_through() {
                return Ok(bytes.len() as u64);
            }
        }

        if self.reader.is_none() {
            return self.claim(cid).await;
        }

        if self.blocks.served_size(cid).await.is_none()
            && self.get(cid).await? == empty_dir().data()
        {
            return Ok(0);
        }
        let size = self.blocks.served_size(cid).await;
        size.map(u64::from).ok_or_else(|| ContentError::NotStored {
            cid: Box::new(*cid),
        })
    }

    /// Fetches a block that is not stored.
    fn fetch<'a>(
        &'a self,
        cid: &'a Cid,
        declared: Option<u64>,
    ) -> BoxFuture<'a, Result<Bytes, ContentError>> {
        Box::pin(async move {
            if cid == empty_dir().cid() {
                return Ok(empty_dir().data().clone());
            }
            let Some(exchange) = &self.exchange else {
                return Err(ContentError::NotFoundOffline {
                    cid: Box::new(*cid),
                });
            };

            let bytes = match &self.member {
                Some(member) => {
                    Box::pin(self.fetch_as_member(member, exchange, cid, declared)).await?
                }
                None => {
                    self.list_ahead(cid).await;
                    // A repair has to store its block.
                    self.blocks.transit().remove(cid);
                    let bytes = self
                        .receive(self.main_session(exchange), cid, declared)
                        .await?;
                    self.list_fetched(cid, Origin::Outside).await;
                    bytes
                }
            };

            if let Some(limit) = &self.fetch_limit {
                limit.charge(bytes.len() as u64)?;
            }
            Ok(bytes)
        })
    }

    fn main_session(&self, exchange: &Exchange) -> &Session {
        self.session
            .get_or_init(|| self.open_session(exchange, &self.root))
    }

    /// Opens a session with the providers of `root`.
    fn open_session(&self, exchange: &Exchange, root: &Cid) -> Session {
        let session = exchange.session_of(root, self.request.clone());
        session.set_content(&self.content);
        session
    }

    /// Requests a block in `session`, within the timeout and the throttle.
    async fn receive(
        &self,
        session: &Session,
        cid: &Cid,
        declared: Option<u64>,
    ) -> Result<Bytes, ContentError> {
        let fetch = async { session.get_within(cid, self.timeout).await };
        let block = match &self.throttle {
            Some(throttle) if throttle.pace.is_limited() => {
                Box::pin(throttle.run(declared, fetch)).await?
            }
            _ => fetch.await?,
        };

        if let Some(throttle) = &self.throttle {
            throttle.count_fetched(block.len());
        }
        Ok(block)
    }

    /// Fetches a block if needed, protects it from running garbage collections, and returns its
    /// size in bytes.
    pub(crate) async fn claim(&self, cid: &Cid) -> Result<u64, ContentError> {
        self.claim_sized(cid, None).await
    }

    /// As [`BlockSource::claim`], with one of the [`BlockSource::declared_sizes`].
    pub(super) async fn claim_sized(
        &self,
        cid: &Cid,
        declared: Option<u64>,
    ) -> Result<u64, ContentError> {
        // Called for its effect: if the block's pack turns out to be lost, its blocks become
        // absent. A mere outage of the tier is no reason to fetch them.
        self.blocks.is_in_doubt(cid).await?;
        if let Some(bytes) = self.blocks.claim(cid) {
            return Ok(bytes.into());
        }

        let bytes = self.get_sized(cid, declared).await?;
        if self.blocks.has_archive() {
            // The exchange does not report why a block found no space.
            Box::pin(self.store(cid, &bytes, self.origin_of(cid))).await?;
        }

        match self.blocks.claim(cid) {
            Some(bytes) => Ok(bytes.into()),
            None if cid == empty_dir().cid() => Ok(0),
            None => Err(ContentError::NotStored {
                cid: Box::new(*cid),
            }),
        }
    }

    /// The sizes in the links of a block, which only a throttle needs.
    pub(super) async fn declared_sizes(
        &self,
        cid: &Cid,
    ) -> Result<HashMap<Cid, u64>, ContentError> {
        if self.rate().is_none() || Codec::from(cid.codec()) != Codec::DagPb {
            return Ok(HashMap::new());
        }
        let links = PbNode::decode_shared(&self.get(cid).await?)?.links;
        Ok(links
            .into_iter()
            .filter(|link| link.tsize > 0)
            .map(|link| (link.cid, link.tsize))
            .collect())
    }

    /// The CIDs a block links to; the index has them for stored blocks.
    pub(crate) async fn links(&self, cid: &Cid) -> Result<Vec<Cid>, ContentError> {
        if let Some(links) = self.blocks.links(cid).await? {
            if self.prefetch.is_some() {
                self.count(self.blocks.size(cid).await?.unwrap_or(0).into());
            }

            // A walk of a DAG that is stored whole should need the index only.
            if let Some(member) = &self.member
                && !links.is_empty()
                && (*cid == self.root || self.session.get().is_some())
                && let Some(bytes) = self.blocks.at_hand(cid)
            {
                heavy::step(dag::decoding_cost(cid, &bytes)).await;
                member.note(cid, &bytes, *cid == self.root);
            }
            return Ok(links);
        }

        if self.exchange.is_none() && self.blocks.is_broken(cid) {
            return Err(ContentError::NotFoundOffline {
                cid: Box::new(*cid),
            });
        }

        // Not stored, or stored under another codec.
        let bytes = self.get(cid).await?;
        Ok(dag::links(cid, &bytes)?)
    }
}

/// Sends the items of a [`channel_stream`].
pub type Sender<T> = mpsc::Sender<Result<T, ContentError>>;

/// A stream of the items that `produce` sends. Polling the stream runs `produce`; dropping it
/// cancels the work.
pub fn channel_stream<T, P, F>(
    bound: usize,
    produce: P,
) -> BoxStream<'static, Result<T, ContentError>>
where
    T: Send + 'static,
    P: FnOnce(Sender<T>) -> F,
    F: Future<Output = Result<(), ContentError>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(bound);
    let errors = sender.clone();
    let work = produce(sender);
    let run = async move {
        if let Err(error) = work.await {
            let _ = errors.send(Err(error)).await;
        }
    };

    stream::select(
        ReceiverStream::new(receiver),
        run.into_stream().filter_map(|()| std::future::ready(None)),
    )
    .boxed()
}

/// The error of a send after the stream was dropped; no caller sees it.
pub fn stream_closed<E>(_: E) -> ContentError {
    ContentError::Internal {
        what: "the stream was dropped".into(),
    }
}
