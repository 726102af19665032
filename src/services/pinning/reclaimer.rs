//! Decides when released blocks are reclaimed: after their grace time, or when a put needs their
//! space. The leader is asked about each root first. Start with [`Reclaimer::run`].

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use tokio::sync::mpsc;

use super::PinningError;
use crate::{
    base::{Cid, DutyCycle, time},
    cluster::{Cluster, space::Verdict},
    content::Content,
    store::{
        blocks::SpaceRequest,
        pins::{ListedRoot, Pins, RootList, RootState},
    },
};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between rounds is at least this multiple of their duration, since a round
/// may walk all holds.
const PAUSE_FACTOR: u32 = 10;
const ROUNDS_PER_GRACE: u32 = 4;
/// How long a put waits for the cluster to copy uploads, whose space it would then get.
const COPIES_TIMEOUT: Duration = Duration::from_secs(5);
/// How often those copies are polled.
const COPIES_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of requests for space that are served together.
const MAX_REQUESTS: usize = 256;

pub(super) struct Reclaimer {
    content: Content,
    cluster: Cluster,
    /// How long released blocks are kept if no put needs their space.
    grace: Duration,
    requests: mpsc::Receiver<SpaceRequest>,
    next_round: Instant,
    cycle: DutyCycle,
    /// Set when space could not be freed: the release counter at that point, and the time until
    /// which no attempt is made unless the counter changes.
    exhausted: Option<(u64, Instant)>,
    /// The log against which the inherited roots were checked.
    checked_history: Option<String>,
    /// Whether archived blocks were removed since their packs were last reclaimed.
    has_archived_garbage: bool,
}

impl Reclaimer {
    pub fn new(content: Content, cluster: Cluster, grace: Duration) -> Self {
        Reclaimer {
            requests: content.repo().blocks().space_requests(),
            content,
            cluster,
            grace,
            next_round: time::now(),
            cycle: DutyCycle::new(PAUSE_FACTOR),
            exhausted: None,
            checked_history: None,
            has_archived_garbage: false,
        }
    }

    pub async fn run(mut self) {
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
                debug!(%error, "failed to reclaim released blocks; will retry");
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
        self.cluster.settle_uploads().await?;

        if self.checked_history != self.pins().history()? {
            self.check_inherited().await?;
        }
        if time::now() < self.next_round {
            return Ok(());
        }

        self.check_inherited().await?;
        let took = self.reclaim(self.grace).await?;
        let pause = self.cycle.pause_after(took);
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
        let retry_at = time::now() + TICK_INTERVAL.max(started.elapsed() * 2);
        self.exhausted = (!self.fits(wanted)).then_some((releases, retry_at));
        result
    }

    async fn reclaim_until_it_fits(&mut self, wanted: u64) -> Result<(), PinningError> {
        let started = time::now();
        // With an archive one pass is enough: archiving frees the rest of the space.
        let has_archive = self.content.repo().blocks().has_archive();
        let mut tried_releases = None;

        loop {
            let is_copying = self.cluster.settle_uploads().await?;
            let releases = self.pins().releases();
            if tried_releases.replace(releases) != Some(releases) {
                self.reclaim(Duration::ZERO).await?;
                if has_archive {
                    return Ok(());
                }
                self.content.compact_for(wanted).await?;
            }

            if self.fits(wanted) || !is_copying || started.elapsed() >= COPIES_TIMEOUT {
                return Ok(());
            }
            tokio::time::sleep(COPIES_INTERVAL).await;
        }
    }

    fn fits(&self, bytes: u64) -> bool {
        self.content.repo().blocks().free_bytes() >= bytes
    }

    /// Reclaims the roots that were released at least `grace` ago, as far as the cluster can do
    /// without them. Returns how long the collection took.
    async fn reclaim(&mut self, grace: Duration) -> Result<Duration, PinningError> {
        let mut rows = Vec::new();
        for row in self.pins().listed(RootList::Released).await? {
            if Duration::from_millis(row.age_ms()) >= grace && self.pins().get(&row.root)?.is_none()
            {
                rows.push(row);
            }
            tokio::task::coop::consume_budget().await;
        }
        if rows.is_empty() {
            return Ok(Duration::ZERO);
        }

        let verdicts = self.cluster.verdicts(roots(&rows)).await?;
        let mut due = Vec::new();
        let mut abandoned = HashSet::new();
        for (row, verdict) in std::iter::zip(rows, verdicts.each) {
            let is_leftover = row.state == RootState::Leftover;
            if is_leftover && verdict == Verdict::Lacking {
                abandoned.insert(row.root);
            }
            if is_leftover || verdict.is_dispensable() {
                due.push(row);
            }
        }
        if due.is_empty() {
            return Ok(Duration::ZERO);
        }

        let started = time::now();
        let reclaimed = self
            .content
            .reclaim(due, abandoned)
            .await
            .unwrap_or_else(|error| {
                warn!(%error, "failed to reclaim released blocks");
                Default::default()
            });
        let took = started.elapsed().saturating_sub(reclaimed.waited);

        if reclaimed.blocks > 0 {
            self.has_archived_garbage |= reclaimed.frees_packs;
            self.content.compact_for(0).await?;
            info!(blocks = reclaimed.blocks, "released blocks were reclaimed");
        }
        Ok(took)
    }

    /// Unlists the inherited roots that the current log pins: if they are unpinned later, that is
    /// intended.
    async fn check_inherited(&mut self) -> Result<(), PinningError> {
        let history = self.pins().history()?;
        let rows = self.pins().listed(RootList::Inherited).await?;

        if !rows.is_empty() {
            let verdicts = self.cluster.verdicts(roots(&rows)).await?;
            let pinned: Vec<ListedRoot> = std::iter::zip(rows, verdicts.each)
                .filter_map(|(row, verdict)| (verdict != Verdict::Unpinned).then_some(row))
                .collect();
            self.pins().unlist(RootList::Inherited, &pinned).await?;
        }

        self.checked_history = history;
        Ok(())
    }
}

fn roots(rows: &[ListedRoot]) -> Vec<Cid> {
    rows.iter().map(|row| row.root).collect()
}
