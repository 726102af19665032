//! Pinning: add, update, remove and list pins, and whether a whole DAG is stored locally.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::{
    Stream, StreamExt, TryStreamExt,
    stream::{self, BoxStream, FuturesUnordered},
};

use ipfs_kit_base::{Blocking, Cid, dag, time};
use ipfs_kit_store::{
    Pin, PinKind, StoreError,
    blocks::AddGuard,
    pins::{HoldGuard, OwnerKind, PinTerms},
};

use super::{
    Content, ContentError, PinEntry, PinFilter, PinType,
    block_source::{BlockSource, channel_stream, stream_closed},
    cid_set::CidSet,
    links::{LinkWalk, Repeats, StoredBlocks},
    throttle::{Backlog, CHUNK_BYTES, STALL_TIMEOUT},
};

/// Minimum concurrent block requests while a DAG is fetched.
const MIN_FETCHES: usize = 64;
/// Bytes to keep in flight. Small blocks get more concurrent requests, up to [`MAX_FETCHES`].
const AHEAD_BYTES: u64 = 4 * 1024 * 1024;
const MAX_FETCHES: usize = 768;
/// Leaves counted from the index before the task yields to the runtime.
const LEAVES_PER_YIELD: usize = 4096;
/// Maximum blocks that [`Content::has_links`] fetches.
const SAMPLED_DEPTH: usize = 4;
/// Pins read from the store at a time.
const PAGE_SIZE: usize = 4096;

// The hints for unpinning a CID that has no pin. They begin with Kubo's text, which clients match.
const CLUSTER_COPY_HINT: &str = "is not pinned or pinned indirectly: this node keeps it as a copy \
    of a cluster pin; run `ipfs-kit cluster pin rm` to remove it from all members";
const UNKEPT_HINT: &str =
    "is not pinned or pinned indirectly; run `ipfs-kit pin ls` to list the pins";
const HELD_HINT: &str =
    "is not pinned or pinned indirectly; run `ipfs-kit why` to see what keeps it";

impl ContentError {
    /// Whether an unpin failed because the CID has no pin at all, rather than one of another kind.
    #[doc(hidden)]
    pub fn is_unpinned(&self) -> bool {
        let hints = [CLUSTER_COPY_HINT, UNKEPT_HINT, HELD_HINT];
        matches!(self, ContentError::NotPinned { hint, .. } if hints.contains(hint))
    }
}

/// Progress of fetching a DAG. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub struct PinProgress {
    counts: Arc<PinCounts>,
}

#[derive(Debug, Default)]
struct PinCounts {
    blocks: AtomicU64,
    bytes: AtomicU64,
    /// The first block whose links could not be read.
    unreadable: OnceLock<Cid>,
}

impl PinProgress {
    /// Distinct blocks stored so far, fetched or already present.
    pub fn blocks(&self) -> u64 {
        self.counts.blocks.load(Ordering::Relaxed)
    }

    /// Total size of these blocks.
    pub fn bytes(&self) -> u64 {
        self.counts.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn count(&self, bytes: u64) {
        self.counts.blocks.fetch_add(1, Ordering::Relaxed);
        self.counts.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Content {
    /// Fetches missing blocks, syncs them, then records the pin. True when the pin is new or its
    /// kind changed.
    pub async fn pin(
        &self,
        cid: &Cid,
        kind: PinKind,
        name: Option<String>,
    ) -> Result<bool, ContentError> {
        self.pin_watched(cid, kind, name, &PinProgress::default())
            .await
    }

    /// As [`Content::pin`], counting in `progress`. After an interruption only the missing blocks
    /// are fetched, unless garbage was collected in between.
    pub async fn pin_watched(
        &self,
        cid: &Cid,
        kind: PinKind,
        name: Option<String>,
        progress: &PinProgress,
    ) -> Result<bool, ContentError> {
        self.pin_on_terms(cid, kind, name, self.pin_terms(), progress)
            .await
    }

    /// Pins a DAG until `expires_ms`. An existing pin keeps its name, and lasts at least as long as
    /// before.
    #[doc(hidden)]
    pub async fn pin_until(
        &self,
        cid: &Cid,
        name: String,
        expires_ms: u64,
    ) -> Result<bool, ContentError> {
        let terms = PinTerms {
            expires_ms: Some(expires_ms),
            ..self.pin_terms()
        };
        let progress = PinProgress::default();
        self.pin_on_terms(cid, PinKind::Recursive, Some(name), terms, &progress)
            .await
    }

    async fn pin_on_terms(
        &self,
        cid: &Cid,
        kind: PinKind,
        name: Option<String>,
        terms: PinTerms,
        progress: &PinProgress,
    ) -> Result<bool, ContentError> {
        let source = self.source(*cid);
        let _guards = self.guard_fetch(cid);
        match kind {
            PinKind::Recursive => fetch_for_pin(&source, *cid, None, progress).await?,
            PinKind::Direct => progress.count(source.claim(cid).await?),
        }

        self.repo.blocks().sync().await?;
        let new = self
            .repo
            .pins()
            .add_on_terms(cid, kind, name, terms)
            .await?;
        self.announce_pin(cid).await;
        Ok(new)
    }

    /// Moves the recursive pin of `from`, with its name, to `to`, and fetches the blocks that
    /// differ. `unpin` removes the old pin.
    pub async fn update_pin(&self, from: &Cid, to: &Cid, unpin: bool) -> Result<(), ContentError> {
        if self
            .repo
            .pins()
            .get(from)?
            .is_none_or(|pin| pin.kind != PinKind::Recursive)
        {
            return Err(StoreError::UpdateFrom {
                cid: from.to_string(),
            }
            .into());
        }

        let _guards = self.guard_fetch(to);
        // A tier may have lost blocks of the old DAG.
        let base = (!self.repo.blocks().has_archive()).then_some(*from);
        fetch_for_pin(&self.source(*to), *to, base, &PinProgress::default()).await?;
        self.repo.blocks().sync().await?;

        // Shared blocks were not visited. This comes before the pin moves, as the caller may cancel
        // this future after it.
        self.protect(*to).await?;
        self.repo
            .pins()
            .update_borrowing(from, to, unpin, self.is_member())
            .await?;
        self.announce_pin(to).await;
        Ok(())
    }

    /// Fetches a whole DAG into the local store and makes it durable; returns its number of
    /// distinct blocks.
    pub async fn fetch(&self, cid: &Cid) -> Result<u64, ContentError> {
        let progress = PinProgress::default();
        let _guards = self.guard_fetch(cid);

        fetch_all(&self.source(*cid), *cid, None, &progress).await?;
        if self.syncs {
            self.repo.blocks().sync().await?;
        }
        Ok(progress.blocks())
    }

    /// Protects the DAG below `root`, and all newly stored blocks, from garbage collection until
    /// the guards are dropped.
    pub(super) fn guard_fetch(&self, root: &Cid) -> (HoldGuard, AddGuard) {
        (
            self.repo.pins().under_way(root),
            self.repo.blocks().adding(),
        )
    }

    /// Fetches a block, and returns whether it links to others. Also fetches the path to its last
    /// leaf, which a partial copy is most likely to lack.
    pub(crate) async fn has_links(&self, cid: &Cid) -> Result<bool, ContentError> {
        let source = self.source(*cid);
        let mut block = *cid;
        for _ in 0..SAMPLED_DEPTH {
            source.claim(&block).await?;
            let Some(last) = source.links(&block).await?.pop() else {
                break;
            };
            block = last;
        }
        Ok(block != *cid)
    }

    /// Chooses the hint for unpinning a CID that has no pin.
    async fn unpinned_hint(&self, cid: Cid) -> Result<&'static str, ContentError> {
        let holds = self.holds_on(cid).await?;
        let is_cluster_copy = holds
            .iter()
            .any(|hold| hold.owner.kind == OwnerKind::ClusterCopy);

        Ok(if is_cluster_copy {
            CLUSTER_COPY_HINT
        } else if holds.is_empty() {
            UNKEPT_HINT
        } else {
            HELD_HINT
        })
    }

    /// Removes a pin of this kind, or of any kind.
    pub async fn unpin(&self, cid: &Cid, kind: Option<PinKind>) -> Result<(), ContentError> {
        self.unpin_all(vec![*cid], kind).await
    }

    /// Removes all these pins, or none when one of them does not exist with this kind.
    pub async fn unpin_all(
        &self,
        cids: Vec<Cid>,
        kind: Option<PinKind>,
    ) -> Result<(), ContentError> {
        let Some(cid) = self.repo.pins().remove_all(cids, kind).await? else {
            return Ok(());
        };

        let hint = match self.repo.pins().get(&cid)? {
            Some(pin) if pin.kind == PinKind::Recursive => {
                "is pinned recursively, but the request was to remove a direct pin"
            }
            Some(_) => "is not pinned recursively; it is pinned directly",
            None => self.unpinned_hint(cid).await?,
        };
        Err(ContentError::NotPinned {
            cid: Box::new(cid),
            hint,
        })
    }

    /// Streams the pins. Indirect ones are found by walking the recursive ones locally; each CID is
    /// listed once.
    pub fn pins(
        &self,
        filter: PinFilter,
    ) -> impl Stream<Item = Result<PinEntry, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        channel_stream(256, move |sender| async move {
            let indirect = matches!(filter, PinFilter::All | PinFilter::Only(PinType::Indirect));
            let mut pin_pages = content.pin_pages();
            let mut seen = CidSet::default();
            while let Some(page) = pin_pages.try_next().await? {
                for pin in page {
                    if indirect {
                        seen.insert(&pin.cid);
                    }
                    let entry = PinEntry::from(pin);
                    if matches!(filter, PinFilter::All | PinFilter::Roots)
                        || filter == PinFilter::Only(entry.kind)
                    {
                        sender.send(Ok(entry)).await.map_err(stream_closed)?;
                    }
                }
            }
            if !indirect {
                return Ok(());
            }

            let mut indirect_pins = content.indirect_pins();
            while let Some(entry) = indirect_pins.try_next().await? {
                if seen.insert(&entry.cid) {
                    sender.send(Ok(entry)).await.map_err(stream_closed)?;
                }
            }
            Ok(())
        })
    }

    /// Indirect pins: each CID below a recursive pin once, with the first such pin.
    fn indirect_pins(
        &self,
    ) -> impl Stream<Item = Result<PinEntry, ContentError>> + Send + Unpin + 'static {
        let content = self.clone();
        channel_stream(256, move |sender| async move {
            let mut listed = CidSet::default();
            let mut walk = StoredBlocks::new(&content).through_broken();
            let mut pin_pages = content.pin_pages();
            while let Some(page) = pin_pages.try_next().await? {
                for pin in page
                    .into_iter()
                    .filter(|pin| pin.kind == PinKind::Recursive)
                {
                    walk.add_root(pin.cid);
                    while let Some(mut block) = walk.next().await? {
                        if block.size.is_none() {
                            return Err(ContentError::NotFoundOffline {
                                cid: Box::new(block.cid),
                            });
                        }

                        block.links.retain(|link| listed.insert(link));
                        for cid in block.links {
                            let entry = PinEntry {
                                cid,
                                kind: PinType::Indirect,
                                name: None,
                                via: Some(pin.cid),
                            };
                            sender.send(Ok(entry)).await.map_err(stream_closed)?;
                        }
                    }
                }
            }
            Ok(())
        })
    }

    /// The pins, collected.
    pub async fn list_pins(&self, filter: PinFilter) -> Result<Vec<PinEntry>, ContentError> {
        self.pins(filter).try_collect().await
    }

    /// The recursive or direct pin of a CID.
    pub fn pinned(&self, cid: &Cid) -> Result<Option<PinEntry>, ContentError> {
        let pin = self.repo.pins().get(cid)?;
        Ok(pin.map(PinEntry::from))
    }

    /// Pinned CIDs after `after`, at most `limit`: the roots to announce again after a restart.
    pub async fn roots(&self, after: Option<Cid>, limit: usize) -> Result<Vec<Cid>, ContentError> {
        let pins = self.repo.pins().clone();
        let page = ipfs_kit_base::spawn_blocking(move || pins.list(after.as_ref(), limit));
        let page = page.await.map_err(ContentError::joined)??;
        Ok(page.into_iter().map(|pin| pin.cid).collect())
    }

    /// The pin of each CID, in order; `None` when no pin of it matches `filter`.
    pub async fn pinned_as(
        &self,
        cids: &[Cid],
        filter: PinFilter,
    ) -> Result<Vec<Option<PinEntry>>, ContentError> {
        let wanted = |kind| filter == PinFilter::All || filter == PinFilter::Only(kind);
        let mut found = Vec::with_capacity(cids.len());
        let mut missing: HashMap<Cid, Option<PinEntry>> = HashMap::new();
        for cid in cids {
            let root = self.pinned(cid)?;
            // A recursively pinned CID never counts as indirect, even below another pin.
            let recursive = root
                .as_ref()
                .is_some_and(|pin| pin.kind == PinType::Recursive);
            let root = root.filter(|pin| wanted(pin.kind) || filter == PinFilter::Roots);
            if root.is_none() && !recursive && wanted(PinType::Indirect) {
                missing.insert(*cid, None);
            }
            found.push(root);
        }

        let mut unresolved = missing.len();
        if unresolved > 0 {
            let mut indirect_pins = self.indirect_pins();
            while unresolved > 0
                && let Some(entry) = indirect_pins.try_next().await?
            {
                if let Some(entry_slot @ None) = missing.get_mut(&entry.cid) {
                    *entry_slot = Some(entry);
                    unresolved -= 1;
                }
            }
        }

        Ok(found
            .into_iter()
            .zip(cids)
            .map(|(root, cid)| root.or_else(|| missing.get(cid)?.clone()))
            .collect())
    }

    /// Whether the whole DAG is stored locally, without asking the network.
    pub async fn holds(&self, cid: &Cid) -> Result<bool, ContentError> {
        // A recursive pin is recorded only after all blocks below it are durable.
        let is_pinned = self
            .repo
            .pins()
            .get(cid)?
            .is_some_and(|pin| pin.kind == PinKind::Recursive);
        if is_pinned && !self.repo.blocks().has_broken() {
            return Ok(true);
        }
        self.has_all_blocks(cid).await
    }

    /// As [`Content::holds`], but does not trust a pin: blocks may have been lost since.
    #[doc(hidden)]
    pub async fn has_all_blocks(&self, cid: &Cid) -> Result<bool, ContentError> {
        Ok(self.count_if_complete(cid).await?.is_some())
    }

    /// Pages of pins from the store; the next page is read while the caller handles this one.
    pub(super) fn pin_pages(&self) -> BoxStream<'static, Result<Vec<Pin>, ContentError>> {
        let pins = self.repo.pins().clone();
        let read = move |after: Option<Cid>| {
            let pins = pins.clone();
            ipfs_kit_base::spawn_blocking(move || pins.list(after.as_ref(), PAGE_SIZE))
        };
        let pin_pages = stream::try_unfold(None, move |next_page: Option<Blocking<_>>| {
            let read = read.clone();
            async move {
                let page = next_page
                    .unwrap_or_else(|| read(None))
                    .await
                    .map_err(ContentError::joined)??;
                let next = page.last().map(|last| read(Some(last.cid)));
                Ok(next.map(|next| (page, Some(next))))
            }
        });
        pin_pages.boxed()
    }
}

impl From<Pin> for PinEntry {
    fn from(pin: Pin) -> Self {
        let kind = match pin.kind {
            PinKind::Recursive => PinType::Recursive,
            PinKind::Direct => PinType::Direct,
        };
        PinEntry {
            cid: pin.cid,
            kind,
            name: pin.name,
            via: None,
        }
    }
}

/// As [`fetch_all`], but fails if the DAG may continue below a block of an unknown codec. Copies and
/// repairs of existing pins accept such a block as a leaf.
pub(super) async fn fetch_for_pin(
    source: &BlockSource,
    root: Cid,
    base: Option<Cid>,
    progress: &PinProgress,
) -> Result<(), ContentError> {
    fetch_all(source, root, base, progress).await?;
    match progress.counts.unreadable.get() {
        Some(block) => Ok(dag::check_links_readable(block)?),
        None => Ok(()),
    }
}

/// Walks a DAG and fetches missing blocks. `base` is a DAG that is complete locally: subtrees at
/// the same position in both are skipped.
pub(super) async fn fetch_all(
    source: &BlockSource,
    root: Cid,
    base: Option<Cid>,
    progress: &PinProgress,
) -> Result<(), ContentError> {
    let visit = |cid: Cid, note: FetchNote| async move {
        let FetchNote {
            base,
            declared_size,
        } = note;
        let bytes = source.claim_sized(&cid, declared_size).await?;
        let links = source.links(&cid).await?;
        let sizes = if links.is_empty() {
            HashMap::new()
        } else {
            source.declared_sizes(&cid).await?
        };
        let before = match &base {
            Some(base) => source.clone().offline().links(base).await?,
            None => Vec::new(),
        };

        let is_unreadable = |block: &&Cid| dag::check_links_readable(block).is_err();
        if let Some(block) = links.iter().chain([&cid]).find(is_unreadable) {
            progress.counts.unreadable.get_or_init(|| *block);
        }
        progress.count(bytes);
        Ok::<_, ContentError>((changed_links(links, before), sizes))
    };

    let mut walk = LinkWalk::new(Repeats::SkipQueued);
    walk.add_root(
        root,
        FetchNote {
            base: base.map(Box::new),
            declared_size: None,
        },
    );
    let mut running = FuturesUnordered::new();
    let mut since_yield = 0;
    let mut backlog = source.is_throttled().then(|| Backlog::new(time::now()));
    loop {
        let window = fetch_window(progress.blocks(), progress.bytes(), source.rate());
        let mut finished = None;
        if let Some(backlog) = &mut backlog {
            let next = walk.next_finished(&mut running, window.min(backlog.limit()), visit);
            finished = tokio::time::timeout(STALL_TIMEOUT, next).await.ok();
            backlog.record_answer(time::now());
        }

        // After a stall the whole window opens, so that missing blocks do not hold up the rest.
        let finished = match finished {
            Some(finished) => finished,
            None => walk.next_finished(&mut running, window, visit).await,
        };
        let Some(visited) = finished else {
            return Ok(());
        };
        let (links, sizes) = visited?;
        since_yield += links.len();

        let note = |(cid, base)| {
            (
                cid,
                FetchNote {
                    base,
                    declared_size: sizes.get(&cid).copied(),
                },
            )
        };
        walk.follow_some(links.into_iter().map(note), |links| {
            claim_leaves(source, links, progress)
        })?;

        if since_yield >= LEAVES_PER_YIELD {
            since_yield = 0;
            tokio::task::yield_now().await;
        }
    }
}

/// The state that [`fetch_all`] keeps with a queued link.
struct FetchNote {
    /// The block at the same position in the base. Boxed, as most links have none and the queue may
    /// be long.
    base: Option<Box<Cid>>,
    declared_size: Option<u64>,
}

/// Claims, counts and removes the links to stored leaves. These are most links of a local DAG, and
/// need no read.
fn claim_leaves(source: &BlockSource, links: &mut Vec<(Cid, FetchNote)>, progress: &PinProgress) {
    let mut sizes = source.blocks.claim_leaves(links.iter().map(|(cid, _)| cid));
    if source.blocks.has_archive() {
        // An archived leaf gets a visit, which asks for its pack.
        for (size, (cid, _)) in sizes.iter_mut().zip(links.iter()) {
            size.take_if(|_| source.blocks.is_archived(cid));
        }
    }
    for bytes in sizes.iter().flatten() {
        progress.count(u64::from(*bytes));
    }

    let mut sizes = sizes.into_iter();
    links.retain(|_| sizes.next().flatten().is_none());
}

/// The number of concurrent requests once `blocks` blocks of `bytes` in total have arrived, under a
/// limit of `rate` bytes per second.
pub(super) fn fetch_window(blocks: u64, bytes: u64, rate: Option<u64>) -> usize {
    let window = (blocks * AHEAD_BYTES / bytes.max(1)).min(4 * blocks);
    // If the next blocks are larger than expected, they pass the limit in one burst.
    let burst = rate.map_or(u64::MAX, |rate| rate / CHUNK_BYTES as u64);
    (window.min(burst) as usize).clamp(MIN_FETCHES, MAX_FETCHES)
}

/// The added links, each paired with a removed one, in order.
fn changed_links(links: Vec<Cid>, before: Vec<Cid>) -> Vec<(Cid, Option<Box<Cid>>)> {
    if before.is_empty() {
        return links.into_iter().map(|cid| (cid, None)).collect();
    }

    let old: HashSet<&Cid> = before.iter().collect();
    let kept: HashSet<Cid> = links
        .iter()
        .filter(|cid| old.contains(cid))
        .copied()
        .collect();
    let mut removed = before.iter().filter(|cid| !kept.contains(cid)).copied();
    links
        .into_iter()
        .filter(|cid| !kept.contains(cid))
        .map(|cid| (cid, removed.next().map(Box::new)))
        .collect()
}
