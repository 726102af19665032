//! Concurrent mark-and-sweep garbage collection: removes blocks that no root reaches while the node
//! serves.
//!
//! The roots are those of [all holds](super::holds). An add protects blocks that it stored or found
//! with [`ipfs_kit_store::blocks::AddGuard`], from its first block until they are pinned. Start with
//! [`Content::collect`].

mod cold;
mod jose;
mod needed;
mod reclaim;
#[cfg(test)]
mod reclaim_tests;
mod spare;
#[cfg(test)]
mod tests;
mod usage;

use std::{
    cell::Cell,
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures::{Stream, stream::BoxStream};
use tokio::{
    runtime::Handle,
    sync::{
        Mutex, OwnedMutexGuard, RwLock, RwLockReadGuard,
        mpsc::{self, error::TrySendError},
    },
};

use ipfs_kit_base::{
    Cid, Codec, Kind, OrderBy,
    cid::Multihash,
    dag::{self, outline::Fingerprint},
    heavy, time,
    units::plural,
};
use ipfs_kit_store::{
    Pin, PinKind, StoreError,
    blocks::{Collection, MarkStep, Marker, RemovalGeneration, SLICE, TIDY_PERCENT},
    pins::{BlockClass, OwnerKind},
};

pub use self::cold::PinnedBlocks;
pub(super) use self::needed::SharedNeeds;
use self::needed::{Clearance, Cleared};
pub use self::needed::{ClusterNeeds, Unknown};
pub use self::reclaim::{DueRoots, HoldsVersion, Reclaimed};
use self::spare::SpareBlocks;
pub use self::usage::ClassBytes;
use super::{
    Content, ContentError, PinEntry,
    block_source::{BlockSource, channel_stream, empty_dir, stream_closed},
};

/// Blocks marked between two checks for cancellation.
const MARK_STEP: usize = 4096;
/// Pins read at a time.
const PAGE_SIZE: usize = 4096;
/// Queue length of removed CIDs.
const QUEUE_LENGTH: usize = 1024;
/// How long a full queue may block a collection, per CID and in total; after that, removed CIDs are
/// not reported.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
const TOTAL_SEND_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum sweep rounds: compaction may move unreachable blocks during a round.
const SWEEP_ROUNDS: usize = 4;
/// The share of garbage at which a segment is compacted when the limit is near, in percent.
const NEAR_LIMIT_PERCENT: u8 = 5;

/// Serialises collections.
pub(super) type CollectionLock = Arc<Mutex<()>>;
/// Held exclusively by a sweep, and shared by operations that make a root of a possibly unreachable
/// block.
pub(super) type SweepLock = Arc<RwLock<()>>;

impl Content {
    /// Removes every block that no root reaches, then compacts segments to free disk space. The
    /// stream has the removed CIDs with the raw codec, as blocks are stored by hash; dropping it
    /// stops the collection. When a pinned or held block is missing, its links are unknown: the
    /// collection fails and removes nothing.
    ///
    /// A member of a cluster also keeps the blocks of pins that have no complete copy yet. If it
    /// cannot find out which those are, it keeps the cluster's content and fails. A master or a
    /// worker keeps the copies that the masters forgot.
    pub fn collect(
        &self,
    ) -> impl Stream<Item = Result<Cid, ContentError>> + Send + Unpin + 'static {
        let needs = self.cluster_needs.get();
        self.run_collection(needs.is_some_and(|needs| needs.is_member() && !needs.is_leecher()))
    }

    /// As [`Content::collect`], for a collection that no operator has asked for. A leecher too
    /// keeps what the masters forgot.
    #[doc(hidden)]
    pub fn collect_unattended(&self) -> BoxStream<'static, Result<Cid, ContentError>> {
        let has_left = matches!(self.repo.pins().history(), Ok(None));
        self.run_collection(!has_left)
    }

    fn run_collection(
        &self,
        keeps_forgotten: bool,
    ) -> BoxStream<'static, Result<Cid, ContentError>> {
        let content = self.clone();
        channel_stream(QUEUE_LENGTH, move |sender| async move {
            if let Err(error) = content.repo.pins().remove_expired().await {
                warn!(%error, "failed to remove expired pins");
            }

            let lock = Arc::clone(&content.collection_lock).lock_owned().await;
            let runtime = Handle::current();
            let send_time_left = Cell::new(TOTAL_SEND_TIMEOUT);
            let run = CollectionRun {
                content: content.offline(),
                sender,
                runtime,
                send_time_left,
                keeps_forgotten,
                _lock: lock,
            };
            heavy::blocking(move || run.execute())
                .await
                .map_err(ContentError::joined)?
        })
    }

    /// Marks a new root and its DAG in a running collection. The root must already be recorded or
    /// registered as in progress.
    pub(super) async fn protect(&self, root: Cid) -> Result<(), ContentError> {
        let Some(marker) = self.repo.blocks().marker() else {
            return Ok(());
        };

        let content = self.offline();
        let runtime = Handle::current();
        let walk =
            move || MarkWalk::lenient(&content, marker, runtime).mark_dags([root], || Ok(()));

        ipfs_kit_base::spawn_blocking(walk)
            .await
            .map_err(ContentError::joined)?
    }

    /// Blocks sweeps while a possibly unreachable `root` becomes a root of the collection;
    /// otherwise a sweep could remove part of its DAG first. Waits for a running sweep, and fetches
    /// the root again if blocks were removed since `generation`.
    pub(super) async fn block_sweeps(
        &self,
        root: &Cid,
        generation: RemovalGeneration,
    ) -> Result<RwLockReadGuard<'_, ()>, ContentError> {
        let guard = self.sweep_lock.read().await;
        if self.repo.blocks().removed_since(generation) {
            self.block_get(root).await?;
        }
        Ok(guard)
    }

    /// Removes the given blocks unless a root reaches them, and returns the reason for each block
    /// that is kept. Waits for a running collection.
    pub(super) async fn remove_unless_kept(
        &self,
        cids: Vec<Cid>,
    ) -> Result<HashMap<Multihash, String>, ContentError> {
        let lock = Arc::clone(&self.collection_lock).lock_owned().await;
        let content = self.offline();
        let runtime = Handle::current();

        let remove = move || {
            let _lock = lock;
            let blocks = content.repo.blocks();
            let mut collection = blocks.collect()?;

            let requested: HashSet<&Multihash> = cids.iter().map(Cid::hash).collect();
            let mut kept: HashMap<Multihash, String> = HashMap::new();
            MarkWalk::strict(&content, collection.marker(), runtime.clone()).mark_roots(
                &content,
                check_caller,
                |marker, marked| match marked {
                    Marked::Pin(pin) if requested.contains(pin.cid.hash()) => {
                        let PinEntry { cid, kind, .. } = pin.into();
                        kept.insert(*cid.hash(), format!("pinned: {}", kind.as_str()));
                    }
                    Marked::Pin(_) => {}
                    Marked::All(roots) => {
                        for cid in cids.iter().filter(|cid| marker.keeps(cid)) {
                            kept.entry(*cid.hash())
                                .or_insert_with(|| roots.reason().to_owned());
                        }
                    }
                },
            )?;

            let mut removable = cids.clone();
            removable.retain(|cid| !kept.contains_key(cid.hash()));
            if let Some(clearance) = Clearance::new(&content, &runtime) {
                let asked = removable.iter().map(Fingerprint::of).collect();
                let cleared = clearance.ask(&mut collection, asked)?;
                let reason = match &cleared.unanswered {
                    Some(reason) => format!("a cluster pin may need it, and {reason}"),
                    None => "needed by a cluster pin that has no complete copy yet".to_owned(),
                };

                let is_kept =
                    |cid: &mut Cid| !cleared.allows(cid) || collection.marker().keeps(cid);
                for cid in removable.extract_if(.., is_kept) {
                    kept.insert(*cid.hash(), reason.clone());
                }
            }
            check_caller()?;

            let removed: HashSet<Multihash> = {
                let _exclusive = content.sweep_lock.blocking_write();
                collection
                    .remove_these(&removable)?
                    .iter()
                    .map(|cid| *cid.hash())
                    .collect()
            };
            drop(collection);
            if !removed.is_empty() {
                runtime.block_on(blocks.sync())?;
                blocks.tidy();
            }

            for cid in cids
                .iter()
                .filter(|cid| cid.hash().code() != 0 && !removed.contains(cid.hash()))
            {
                if runtime.block_on(blocks.has(cid))? {
                    let reason = "may be in use by a running add or write; try again later";
                    kept.entry(*cid.hash()).or_insert_with(|| reason.to_owned());
                }
            }
            Ok(kept)
        };

        heavy::blocking(remove)
            .await
            .map_err(ContentError::joined)?
    }
}

/// Fails once the caller has dropped its future.
fn check_caller() -> Result<(), ContentError> {
    if heavy::is_abandoned() {
        Err(stream_closed(()))
    } else {
        Ok(())
    }
}

/// Waits for what may take long, such as the leader or a tier, and fails once the caller has
/// dropped its future.
fn wait_for<F: Future>(runtime: &Handle, work: F) -> Result<F::Output, ContentError> {
    heavy::wait_unless_abandoned(runtime, work).ok_or_else(|| stream_closed(()))
}

/// Progress of marking.
enum Marked {
    /// The DAG of this pin is marked.
    Pin(Pin),
    /// All DAGs of this class of roots are marked.
    All(RootClass),
}

/// The classes of roots, in the order in which they are marked.
#[derive(Clone, Copy)]
enum RootClass {
    Pins,
    /// Holds whose DAGs have to be complete.
    CompleteHolds,
    /// Holds whose DAGs may have missing blocks.
    PartialHolds,
}

impl RootClass {
    /// Why `block rm` keeps a block below such a root.
    fn reason(self) -> &'static str {
        match self {
            RootClass::Pins => "pinned: indirect",
            RootClass::CompleteHolds => {
                "held for a task, a version, a pinning request or a cluster pin"
            }
            RootClass::PartialHolds => "in the files tree, or part of a DAG that is being pinned",
        }
    }
}

/// The mark phase, and what it needs to read blocks whose links are not in the index.
struct MarkWalk<K> {
    marker: K,
    source: BlockSource,
    runtime: Handle,
    /// A missing block is an error.
    strict: bool,
    /// The walk is in the files tree, of which only stored blocks can be marked.
    in_files_tree: bool,
    /// The store's count of damaged blocks, and their hashes at that count. They are read again
    /// when the count changes, as the walk itself may find damage.
    damaged: Option<(usize, HashSet<Multihash>)>,
    /// The blocks that [`MarkWalk::mark_payload`] has visited.
    signed: HashSet<Cid>,
}

impl<K: AsMut<Marker>> MarkWalk<K> {
    /// A walk in which a missing block is an error.
    fn strict(content: &Content, marker: K, runtime: Handle) -> Self {
        MarkWalk {
            marker,
            source: content.source(*empty_dir().cid()).offline(),
            runtime,
            strict: true,
            in_files_tree: false,
            damaged: None,
            signed: HashSet::new(),
        }
    }

    /// A walk that marks what is stored.
    fn lenient(content: &Content, marker: K, runtime: Handle) -> Self {
        MarkWalk {
            strict: false,
            ..MarkWalk::strict(content, marker, runtime)
        }
    }

    /// Marks all blocks that roots reach. The roots are read after the collection has begun: later
    /// ones call [`Content::protect`].
    fn mark_roots(
        mut self,
        content: &Content,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
        mut on_marked: impl FnMut(&Marker, Marked),
    ) -> Result<(), ContentError> {
        // A block is walked only once, so the holds that tolerate no missing block come first.
        let partial = self.mark_complete_holds(content, &check_cancelled, &mut on_marked)?;
        self.mark_partial_holds(partial, check_cancelled)?;
        on_marked(self.marker.as_mut(), Marked::All(RootClass::PartialHolds));
        Ok(())
    }

    /// Marks the pins and the holds whose DAGs have to be complete, and returns the other holds.
    fn mark_complete_holds(
        &mut self,
        content: &Content,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
        on_marked: &mut impl FnMut(&Marker, Marked),
    ) -> Result<Vec<(OwnerKind, Cid)>, ContentError> {
        let repo = &content.repo;
        // The other holds are read before and after the pins, so that a root is found that moves
        // between the two.
        let others = || {
            content
                .holds_without_pins()
                .map(|holds| holds.map(|hold| (hold.owner.kind, hold.root)))
        };
        let mut held: Vec<(OwnerKind, Cid)> = others()?.collect();

        let mut after = None;
        loop {
            let page = repo.pins().list(after.as_ref(), PAGE_SIZE)?;
            let Some(last) = page.last() else { break };
            after = Some(last.cid);
            for pin in page {
                match pin.kind {
                    PinKind::Recursive => self.marker.as_mut().keep(&pin.cid),
                    PinKind::Direct => self.marker.as_mut().keep_alone(&pin.cid),
                }
                self.mark_reachable(&check_cancelled)?;
                on_marked(self.marker.as_mut(), Marked::Pin(pin));
            }
        }
        on_marked(self.marker.as_mut(), Marked::All(RootClass::Pins));

        held.extend(others()?);
        for (_, root) in held.iter().filter(|(kind, _)| kind.is_complete()) {
            self.marker.as_mut().keep(root);
            self.mark_reachable(&check_cancelled)?;
        }
        on_marked(self.marker.as_mut(), Marked::All(RootClass::CompleteHolds));

        held.retain(|(kind, _)| !kind.is_complete());
        Ok(held)
    }

    /// Marks holds whose DAGs may have missing blocks.
    fn mark_partial_holds(
        &mut self,
        mut held: Vec<(OwnerKind, Cid)>,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
    ) -> Result<(), ContentError> {
        self.strict = false;
        held.order_by_key(|(kind, _)| kind.is_transient());
        for (kind, root) in held {
            self.in_files_tree = !kind.is_transient();
            self.mark_dags([root], &check_cancelled)?;
        }
        Ok(())
    }

    /// Marks the listed roots of a class.
    fn mark_class(
        &mut self,
        content: &Content,
        class: BlockClass,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
    ) -> Result<(), ContentError> {
        let mut pages = content.repo.pins().roots(class);
        while let Some(page) = self.runtime.block_on(pages.next())? {
            self.mark_dags(page.iter().map(|row| row.root), &check_cancelled)?;
        }
        Ok(())
    }

    fn mark_dags(
        &mut self,
        roots: impl IntoIterator<Item = Cid>,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
    ) -> Result<(), ContentError> {
        for root in roots {
            self.marker.as_mut().keep(&root);
            self.mark_reachable(&check_cancelled)?;
        }
        Ok(())
    }

    /// Whether a missing block may be only temporarily unreadable; then nothing may be removed.
    fn may_be_unread(&self) -> bool {
        self.in_files_tree && self.source.blocks.has_unread()
    }

    /// Whether a missing block was lost to damage and may have had links. Unlike one that was never
    /// fetched, it may be the only way to stored blocks.
    fn is_damaged_branch(&mut self, cid: &Cid) -> Result<bool, ContentError> {
        let count = self.source.blocks.damaged_since_opening();
        if self
            .damaged
            .as_ref()
            .is_none_or(|(read_at, _)| *read_at != count)
        {
            let lost = self.runtime.block_on(self.source.blocks.lost())?;
            self.damaged = Some((
                count,
                lost.into_iter()
                    .filter_map(|damage| Some(*damage.cid?.hash()))
                    .collect(),
            ));
        }

        let is_damaged = self
            .damaged
            .as_ref()
            .is_some_and(|(_, damaged)| damaged.contains(cid.hash()));
        Ok(is_damaged && Codec::from(cid.codec()) != Codec::Raw)
    }

    /// Marks the DAGs below the marked roots; `check_cancelled` fails after cancellation.
    fn mark_reachable(
        &mut self,
        check_cancelled: impl Fn() -> Result<(), ContentError>,
    ) -> Result<(), ContentError> {
        loop {
            match self.marker.as_mut().walk(MARK_STEP)? {
                MarkStep::End => return Ok(()),
                MarkStep::More => check_cancelled()?,
                MarkStep::Missing(cid) if cid == *empty_dir().cid() => {}
                MarkStep::Missing(cid) if self.in_files_tree && self.is_damaged_branch(&cid)? => {
                    return Err(ContentError::KeptMissing { cid: Box::new(cid) });
                }
                MarkStep::Missing(_) if !self.strict && !self.may_be_unread() => {}
                MarkStep::Missing(cid) => {
                    return Err(ContentError::KeptMissing { cid: Box::new(cid) });
                }
                MarkStep::Unread(cid) if cid.codec() == dag::codec::DAG_JOSE.code() => {
                    self.mark_payload(cid, &check_cancelled)?;
                }
                MarkStep::Unread(cid) => {
                    let read = wait_for(&self.runtime, self.source.get(&cid))?;
                    match read.and_then(|bytes| Ok(dag::links(&cid, &bytes)?)) {
                        Ok(links) => {
                            for link in &links {
                                self.marker.as_mut().keep(link);
                            }
                        }
                        Err(error) if self.strict || self.may_be_unread() => return Err(error),
                        Err(error @ ContentError::Store(StoreError::Tier { .. })) => {
                            return Err(error);
                        }
                        Err(error @ ContentError::Store(_)) if self.in_files_tree => {
                            return Err(error);
                        }
                        Err(_) if self.in_files_tree && self.is_damaged_branch(&cid)? => {
                            return Err(ContentError::KeptMissing { cid: Box::new(cid) });
                        }
                        Err(_) => {}
                    }
                }
            }
        }
    }
}

/// One garbage collection, on a blocking thread.
struct CollectionRun {
    content: Content,
    sender: mpsc::Sender<Result<Cid, ContentError>>,
    runtime: Handle,
    /// The rest of [`TOTAL_SEND_TIMEOUT`].
    send_time_left: Cell<Duration>,
    keeps_forgotten: bool,
    _lock: OwnedMutexGuard<()>,
}

impl CollectionRun {
    /// Marks, sweeps, compacts, and reclaims packs of the archive.
    fn execute(self) -> Result<(), ContentError> {
        let blocks = self.content.repo.blocks();
        let mut collection = blocks.collect()?;
        let check_cancelled = || self.check_cancelled();

        let mut walk = MarkWalk::strict(&self.content, collection.marker(), self.runtime.clone());
        let partial_holds =
            walk.mark_complete_holds(&self.content, check_cancelled, &mut |_, _| ())?;
        let pins_lack_blocks = walk.marker.lacks_leaves;
        let (transient, lasting): (Vec<_>, Vec<_>) = partial_holds
            .into_iter()
            .partition(|(kind, _)| kind.is_transient());
        walk.mark_partial_holds(lasting, check_cancelled)?;

        // What only a running operation or task keeps of these has to stay spare.
        let spare = self.spare_garbage(walk.marker);
        walk.mark_partial_holds(transient, check_cancelled)?;
        drop(walk);

        if self.keeps_forgotten {
            MarkWalk::lenient(&self.content, collection.marker(), self.runtime.clone())
                .mark_class(&self.content, BlockClass::Held, check_cancelled)?;
        }
        if let Err(error) = self.list_users_pins(collection.marker()) {
            // A full disk must not stop a collection.
            warn!(%error, "failed to record the pins inside collected content");
        }

        let (cleared, failure) = self.ask_cluster(&mut collection)?;
        let removed = {
            let _exclusive = self.content.sweep_lock.blocking_write();
            self.sweep(&collection, cleared.as_ref())?
        };
        drop(collection);

        if let Err(error) = self.runtime.block_on(spare.list_orphans(&self.content)) {
            warn!(%error, "failed to record the blocks below removed ones");
        }
        self.free_space(removed, pins_lack_blocks)?;
        failure.map_or(Ok(()), Err)
    }

    /// The unmarked blocks below all spare roots. A failure to read them stops no collection.
    fn spare_garbage(&self, marker: &Marker) -> SpareBlocks {
        let walking = SpareBlocks::all(&self.content, marker, || self.check_cancelled());
        let walked = wait_for(&self.runtime, walking).flatten();
        walked.unwrap_or_else(|error| {
            debug!(%error, "failed to walk the spare blocks");
            SpareBlocks::default()
        })
    }

    /// Lists the borrowed pins that lie inside the user's garbage as the user's. After the sweep
    /// nothing else would show whose content they have.
    fn list_users_pins(&self, marker: &Marker) -> Result<(), ContentError> {
        let pins = self.content.repo.pins();
        if Clearance::new(&self.content, &self.runtime).is_none() {
            return Ok(());
        }

        wait_for(&self.runtime, async {
            let mut pages = pins.roots(BlockClass::User);
            while let Some(page) = pages.next().await? {
                let roots = page.iter().map(|row| row.root);
                let garbage =
                    SpareBlocks::below(&self.content, marker, roots, || self.check_cancelled());
                for root in garbage.await?.borrowed {
                    pins.list_root(BlockClass::User, root).await?;
                }
            }
            Ok(pins.save_lists().await?)
        })?
    }

    /// On a member, asks which of the unreachable blocks may be removed. Also returns the error
    /// with which the collection ends if it keeps blocks for lack of an answer.
    fn ask_cluster(
        &self,
        collection: &mut Collection,
    ) -> Result<(Option<Cleared>, Option<ContentError>), ContentError> {
        let Some(clearance) = Clearance::new(&self.content, &self.runtime) else {
            return Ok((None, None));
        };

        let mut unreachable = HashSet::new();
        for _ in 0..SWEEP_ROUNDS {
            let locations = collection.dead();
            for slice in locations.chunks(SLICE) {
                self.check_cancelled()?;
                unreachable.extend(collection.cids_at(slice)?.iter().map(Fingerprint::of));
            }
            if unreachable.len() >= locations.len() {
                break;
            }
        }

        let asked = unreachable.len();
        let cleared = clearance.ask(collection, unreachable)?;
        let kept = asked.saturating_sub(collection.dead().len());
        let failure = match &cleared.unanswered {
            Some(reason) if kept > 0 => Some(ContentError::KeptForCluster {
                kind: Kind::Offline,
                message: format!(
                    "removed other garbage, but kept {}, because only the leader knows \
                     whether a cluster pin needs them: {reason}",
                    plural(kept, "block")
                ),
            }),
            _ => None,
        };
        Ok((Some(cleared), failure))
    }

    /// Frees the space of the removed blocks, on disk and in the archive.
    fn free_space(&self, removed: u64, pins_lack_blocks: bool) -> Result<(), ContentError> {
        let blocks = self.content.repo.blocks();
        if removed > 0 {
            self.runtime.block_on(blocks.sync())?;
        }

        let is_near_limit = blocks
            .limit()
            .is_some_and(|limit| blocks.stat().disk_bytes > limit / 10 * 8);
        let min_garbage_percent = if is_near_limit {
            NEAR_LIMIT_PERCENT
        } else {
            TIDY_PERCENT
        };
        // The lists are pruned also if the caller leaves during the compaction.
        let compacting = blocks.compact(min_garbage_percent);
        let compacted = wait_for(&self.runtime, compacting).unwrap_or(Ok(Default::default()))?;
        info!(
            removed,
            disk_bytes = compacted.removed_bytes,
            "garbage was collected"
        );

        if let Err(error) = self.runtime.block_on(self.content.prune_lists()) {
            warn!(%error, "failed to unlist the roots of removed content");
        }

        let Some(archive) = blocks.archive() else {
            return Ok(());
        };
        if pins_lack_blocks {
            warn!(
                "skipped reclaiming packs, as they may contain pinned blocks that are missing; \
                 run `ipfs-kit pin verify`"
            );
            return Ok(());
        }
        Ok(wait_for(&self.runtime, archive.reclaim())??)
    }

    fn check_cancelled(&self) -> Result<(), ContentError> {
        if self.sender.is_closed() {
            Err(stream_closed(()))
        } else {
            check_caller()
        }
    }

    /// Reports a removed block. Gives up on a reader that is too slow, as other collections wait
    /// for this one.
    fn report_removed(&self, cid: Cid) -> Result<(), ContentError> {
        match self.sender.try_send(Ok(cid)) {
            Ok(()) => Ok(()),
            Err(TrySendError::Closed(_)) => Err(stream_closed(())),
            Err(TrySendError::Full(item)) => {
                let started = time::now();
                let remaining = self.send_time_left.get();
                if remaining.is_zero() {
                    return Ok(());
                }

                let sent = self
                    .runtime
                    .block_on(self.sender.send_timeout(item, SEND_TIMEOUT.min(remaining)));
                self.send_time_left.set(if sent.is_ok() {
                    remaining.saturating_sub(started.elapsed())
                } else {
                    Duration::ZERO
                });
                self.check_cancelled()
            }
        }
    }

    /// Removes unreachable blocks, reports them, and returns their number.
    fn sweep(
        &self,
        collection: &Collection,
        cleared: Option<&Cleared>,
    ) -> Result<u64, ContentError> {
        let is_cleared = |cid: &Cid| cleared.is_none_or(|cleared| cleared.allows(cid));

        let mut removed = 0;
        for _ in 0..SWEEP_ROUNDS {
            let before = removed;
            for slice in collection.dead().chunks(SLICE) {
                self.check_cancelled()?;
                for cid in collection.remove_if(slice, &is_cleared)? {
                    removed += 1;
                    self.report_removed(cid)?;
                }
            }
            if removed == before {
                break;
            }
        }
        Ok(removed)
    }
}
