//! Decides which spare roots are reclaimed, and when: after their grace time, or in the order of
//! [`Turn`] when space is short. Start with [`Reclaimer::run`].

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use tokio::sync::mpsc;

use ipfs_kit_base::{Cid, DutyCycle, OrderBy, time};
use ipfs_kit_cluster::model::alerts::low_disk_bytes;
use ipfs_kit_config::PinOptions;
use ipfs_kit_ipfs::content::{Content, DueRoots, HoldsVersion, Reclaimed};
use ipfs_kit_member::{Cluster, space::Verdict};
use ipfs_kit_store::{
    blocks::SpaceRequest,
    pins::{BlockClass, ListedRoot, Pins, SpareReason},
};

use super::PinningError;

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between rounds is at least this multiple of their duration, since a round
/// may walk all holds.
const PAUSE_FACTOR: u32 = 10;
const ROUNDS_PER_GRACE: u32 = 4;
/// The least pause between two attempts to free the [reserve](Need::Reserve).
const RESERVE_INTERVAL: Duration = Duration::from_secs(30);
/// How long a put waits for the cluster to copy uploads, whose space it would then get.
const COPIES_TIMEOUT: Duration = Duration::from_secs(5);
/// How often those copies are polled.
const COPIES_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of requests for space that are served together.
const MAX_REQUESTS: usize = 256;
/// The most roots of one sweep.
const BATCH_ROOTS: usize = 50_000;
/// A sweep for a put also frees the storage limit divided by this, so that the next puts need no
/// sweep of their own.
const HEADROOM_DIVISOR: u64 = 32;
/// [`Settled`] roots are swept again after this many grace times, as a sweep may have taken a short
/// operation for a lasting hold.
const SETTLED_GRACES: u32 = 24;

/// Why spare roots are reclaimed.
#[derive(Clone, Copy)]
enum Need {
    /// Their grace time has ended.
    Age,
    /// Fewer than these bytes are free, so the member would count as nearly full.
    Reserve(u64),
    /// Puts wait for these bytes.
    Puts(u64),
}

impl Need {
    /// The bytes that are to be free; `None` if all due roots go.
    fn bytes(self) -> Option<u64> {
        match self {
            Need::Age => None,
            Need::Reserve(bytes) | Need::Puts(bytes) => Some(bytes),
        }
    }
}

/// The order in which spare roots give way to a put. Within a turn the oldest goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// Another node has this content.
    CopiedElsewhere,
    /// `cluster pin add` could still undo the removal of its pin.
    Unpinned,
    /// Another node had this content, but its pin lacks copies. It goes only for a put.
    LastResort,
}

impl Turn {
    /// `None` if the root has to stay. Whatever the turn, a sweep keeps the blocks that a pin
    /// without a complete copy needs.
    fn of(reason: SpareReason, verdict: Verdict) -> Option<Turn> {
        match (reason, verdict) {
            (SpareReason::Abandoned, _) | (_, Verdict::Copied) => Some(Turn::CopiedElsewhere),
            // The root of a read is often inside a pin, and has none of its own.
            (SpareReason::Cached, Verdict::Unpinned) => Some(Turn::CopiedElsewhere),
            (SpareReason::Released, Verdict::Unpinned) => Some(Turn::Unpinned),
            (SpareReason::Cached, Verdict::Copying | Verdict::Lacking) => Some(Turn::LastResort),
            (SpareReason::Released, Verdict::Copying | Verdict::Lacking) => None,
        }
    }
}

/// The order of batches, which is that of [`Turn`] as far as it is known without the leader.
type Rank = (bool, u64, u64);

fn rank(row: &ListedRoot) -> Rank {
    let is_released = row.reason() == SpareReason::Released;
    (is_released, row.since_ms, row.stamp)
}

/// The rows of which sweeps have removed all that they can. Holds or the user's content keep the
/// rest.
struct Settled {
    stamps: HashSet<u64>,
    holds: HoldsVersion,
    since: Instant,
}

pub(super) struct Reclaimer {
    content: Content,
    cluster: Cluster,
    /// How long spare blocks are kept if no put needs their space.
    grace: Duration,
    /// The same for the blocks that a hold has released, whose removal may be undone.
    released_grace: Duration,
    requests: mpsc::Receiver<SpaceRequest>,
    next_round: Instant,
    cycle: DutyCycle,
    next_reserve_attempt: Instant,
    /// Set when space could not be freed: the release counter at that point, and the time until
    /// which no attempt is made unless the counter changes.
    exhausted: Option<(u64, Instant)>,
    settled: Option<Settled>,
    /// The time that this round's sweeps have taken, without the waits for the leader.
    busy: Duration,
    /// Whether archived blocks were removed since their packs were last reclaimed.
    has_archived_garbage: bool,
}

impl Reclaimer {
    pub(super) fn new(content: Content, cluster: Cluster, options: &PinOptions) -> Self {
        Reclaimer {
            requests: content.repo().blocks().space_requests(),
            content,
            cluster,
            grace: options.reclaim_after,
            released_grace: options.reclaim_released_after,
            next_round: time::now(),
            cycle: DutyCycle::new(PAUSE_FACTOR),
            next_reserve_attempt: time::now(),
            exhausted: None,
            settled: None,
            busy: Duration::ZERO,
            has_archived_garbage: false,
        }
    }

    pub(super) async fn run(mut self) {
        let mut next_tick = time::timer_now();
        let mut waiting: Vec<SpaceRequest> = Vec::new();

        loop {
            let result = tokio::select! {
                1.. = self.requests.recv_many(&mut waiting, MAX_REQUESTS) => {
                    let sizes = waiting.iter().map(|request| request.bytes);
                    let wanted = sizes.fold(0, u64::saturating_add);
                    self.make_space(wanted.max(1)).await
                }
                () = tokio::time::sleep_until(next_tick) => {
                    let result = self.tick().await;
                    next_tick = time::timer_now() + TICK_INTERVAL;
                    result
                }
            };

            waiting.clear();
            if let Err(error) = result {
                debug!(%error, "failed to reclaim spare blocks; will retry");
            }
        }
    }

    fn pins(&self) -> &Pins {
        self.content.repo().pins()
    }

    async fn tick(&mut self) -> Result<(), PinningError> {
        self.content.repo().blocks().transit().clear_if_idle();
        if self.pins().has_unsaved_lists() {
            self.pins().save_lists().await?;
        }
        self.pins().remove_expired().await?;
        self.cluster.settle_uploads().await?;

        self.keep_reserve().await?;
        if time::now() < self.next_round {
            return Ok(());
        }

        self.cluster.check_forgotten().await?;
        self.busy = Duration::ZERO;
        self.reclaim(Need::Age).await?;
        let pause = self.cycle.pause_after(self.busy);
        self.next_round = time::now() + pause.max(self.grace / ROUNDS_PER_GRACE);

        // Compact even if nothing was removed now: a crash may have come between a sweep and its
        // compaction.
        if self.pins().may_reclaim()? {
            self.content.compact_for(0).await?;
        }
        if self.has_archived_garbage {
            self.content.reclaim_packs().await?;
            self.has_archived_garbage = false;
        }
        Ok(())
    }

    /// Keeps spare blocks from making this member look nearly full.
    async fn keep_reserve(&mut self) -> Result<(), PinningError> {
        let capacity = self.content.repo().blocks().capacity();
        let reserve = capacity.map_or(0, low_disk_bytes);
        if self.fits(reserve) || time::now() < self.next_reserve_attempt {
            return Ok(());
        }

        self.busy = Duration::ZERO;
        let reclaimed = self.reclaim(Need::Reserve(reserve)).await;
        self.next_reserve_attempt = time::now() + RESERVE_INTERVAL.max(self.busy * PAUSE_FACTOR);
        reclaimed?;

        if self.pins().may_reclaim()? {
            self.content.compact_for(reserve).await?;
        }
        Ok(())
    }

    /// Tries to free `wanted` bytes. On a node that is simply full, puts fail without a wait.
    async fn make_space(&mut self, wanted: u64) -> Result<(), PinningError> {
        let started = time::now();
        let releases = self.pins().releases();
        let is_useless = self
            .exhausted
            .is_some_and(|(seen, until)| seen == releases && started < until);
        if is_useless || self.fits(wanted) {
            return Ok(());
        }

        let result = self.reclaim_until_it_fits(wanted).await;
        let now = time::now();
        let retry_at = now + TICK_INTERVAL.max(now.duration_since(started) * 2);
        self.exhausted = (!self.fits(wanted)).then_some((releases, retry_at));
        result
    }

    async fn reclaim_until_it_fits(&mut self, wanted: u64) -> Result<(), PinningError> {
        let started = time::now();
        let mut tried_releases = None;

        loop {
            let is_copying = self.cluster.settle_uploads().await?;
            let releases = self.pins().releases();
            if tried_releases.replace(releases) != Some(releases) {
                self.reclaim(Need::Puts(wanted)).await?;
                // One pass is enough: archiving frees the rest of the space.
                if self.content.repo().blocks().has_archive() {
                    return Ok(());
                }
                self.content.compact_for(wanted).await?;
            }

            let is_late = time::now().duration_since(started) >= COPIES_TIMEOUT;
            if self.fits(wanted) || !is_copying || is_late {
                return Ok(());
            }
            tokio::time::sleep(COPIES_INTERVAL).await;
        }
    }

    fn fits(&self, bytes: u64) -> bool {
        self.content.repo().blocks().free_bytes() >= bytes
    }

    /// Reclaims spare roots until the need is met, or none is left that may go for it.
    async fn reclaim(&mut self, need: Need) -> Result<(), PinningError> {
        let wanted = need.bytes();
        let mut after = None;

        loop {
            let batch = self.next_batch(need, after).await?;
            let Some(last) = batch.last().map(rank) else {
                return Ok(());
            };
            let is_last_batch = batch.len() < BATCH_ROOTS;

            let due = self.due_roots(batch, need).await?;
            let reclaimed = self.sweep(due).await?;
            if reclaimed.blocks > 0 {
                let has_archive = self.content.repo().blocks().has_archive();
                let pressing = wanted.filter(|_| !has_archive);
                self.content.compact_for(pressing.unwrap_or(0)).await?;
            }

            if wanted.is_some_and(|wanted| self.fits(wanted)) {
                return Ok(());
            }
            if reclaimed.has_more {
                continue;
            }
            if is_last_batch {
                return Ok(());
            }
            after = Some(last);
        }
    }

    /// The first spare roots that are old enough and whose [`Rank`] follows `after`, in that order.
    async fn next_batch(
        &self,
        need: Need,
        after: Option<Rank>,
    ) -> Result<Vec<ListedRoot>, PinningError> {
        let keep_first = |batch: &mut Vec<ListedRoot>| {
            batch.order_by_key(rank);
            batch.truncate(BATCH_ROOTS);
        };

        let mut batch = Vec::new();
        let mut pages = self.pins().roots(BlockClass::Spare);
        while let Some(page) = pages.next().await? {
            for row in page {
                let min_age = match (need, row.reason()) {
                    (Need::Age, SpareReason::Released) => self.released_grace,
                    (Need::Age, _) => self.grace,
                    _ => Duration::ZERO,
                };
                let is_old = Duration::from_millis(row.age_ms()) >= min_age;
                if is_old && Some(rank(&row)) > after && self.pins().get(&row.root)?.is_none() {
                    batch.push(row);
                }
                tokio::task::coop::consume_budget().await;
            }
            if batch.len() >= 2 * BATCH_ROOTS {
                keep_first(&mut batch);
            }
        }

        keep_first(&mut batch);
        Ok(batch)
    }

    /// Asks the leader about a batch, and puts the roots that may go in their order.
    async fn due_roots(
        &self,
        batch: Vec<ListedRoot>,
        need: Need,
    ) -> Result<DueRoots, PinningError> {
        let verdicts = self.cluster.verdicts(roots(&batch)).await?;

        let mut turns = Vec::new();
        let mut abandoned = HashSet::new();
        for (row, verdict) in std::iter::zip(batch, verdicts.each) {
            if row.reason() == SpareReason::Abandoned && verdict == Verdict::Lacking {
                abandoned.insert(row.root);
            }
            match Turn::of(row.reason(), verdict) {
                Some(Turn::LastResort) if !matches!(need, Need::Puts(_)) => {}
                Some(turn) => turns.push((turn, row)),
                None => {}
            }
        }
        turns.order_by_key(|(turn, row)| (*turn, row.since_ms));

        let blocks = self.content.repo().blocks();
        let headroom = blocks.limit().unwrap_or(0) / HEADROOM_DIVISOR;
        let lacking = |wanted: u64| wanted.saturating_sub(blocks.free_bytes());
        let goal = |wanted| lacking(wanted).saturating_add(headroom);
        Ok(DueRoots {
            rows: turns.into_iter().map(|(_, row)| row).collect(),
            abandoned,
            goal_bytes: need.bytes().map_or(u64::MAX, goal),
        })
    }

    /// Sweeps below the due roots, unless all of them are settled.
    async fn sweep(&mut self, due: DueRoots) -> Result<Reclaimed, PinningError> {
        let started = time::now();
        let holds = self.content.holds_version()?;
        let max_age = self.grace * SETTLED_GRACES;
        self.settled.take_if(|settled| {
            settled.holds != holds || started.duration_since(settled.since) >= max_age
        });

        let settled = self.settled.get_or_insert_with(|| Settled {
            stamps: HashSet::new(),
            holds,
            since: started,
        });
        let stamps: Vec<u64> = due.rows.iter().map(|row| row.stamp).collect();
        if stamps.iter().all(|stamp| settled.stamps.contains(stamp)) {
            return Ok(Reclaimed::default());
        }

        debug!(roots = stamps.len(), "sweeping below spare roots");
        let reclaimed = self.content.reclaim(due).await.unwrap_or_else(|error| {
            warn!(%error, "failed to reclaim spare blocks");
            Reclaimed::default()
        });
        let took = time::now().duration_since(started);
        self.busy += took.saturating_sub(reclaimed.waited);

        if reclaimed.blocks > 0 {
            info!(blocks = reclaimed.blocks, "spare blocks were reclaimed");
            self.has_archived_garbage |= reclaimed.frees_packs;
            // These may have kept the roots of other batches.
            settled.stamps.clear();
        }
        if reclaimed.is_final {
            settled.stamps.extend(stamps);
        }
        Ok(reclaimed)
    }
}

fn roots(rows: &[ListedRoot]) -> Vec<Cid> {
    rows.iter().map(|row| row.root).collect()
}
