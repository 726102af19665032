//! Tells members which of their blocks the pins without a complete copy need (ADR 57).
//!
//! Such a pin may link to a block on any member, which cannot see that in its own store. So a member
//! calls [`ask()`] before it deletes. The leader takes the [`uncopied`] pins from the log, and follows
//! their links in a [`mod@trace`], for which it asks the [`sources`] of each block. While it cannot
//! finish that, nothing is deleted. [`departure`] makes the same check for a whole member.

pub mod departure;
pub mod sources;
mod trace;
mod uncopied;

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::time::timeout;

use ipfs_kit_base::{
    Cid, PeerId,
    dag::outline::Fingerprint,
    retry::{self, Retry},
    time,
};
use ipfs_kit_cluster::{
    link::{
        Link, ask,
        space_messages::{MAX_FINGERPRINTS, Needed, TRACE_WAIT_MS},
    },
    model::{ClusterError, storage},
};

use self::{
    sources::Sources,
    trace::{Lookup, Traces},
};
use super::{PinTracker, space, status::pin_with};

/// How long one request follows links. The next continues where it has stopped.
const TRACE_TIMEOUT: Duration = Duration::from_millis(TRACE_WAIT_MS as u64);
const CALL_TIMEOUT: Duration = TRACE_TIMEOUT.saturating_add(Duration::from_secs(5));
/// How often the leader tries again by itself while deletions wait.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The traces are dropped when no member has asked for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The limits on the pins without a copy, and on their blocks together. They bound the leader's
/// memory.
const MAX_PINS: usize = 100_000;
const MAX_BLOCKS: usize = 8_000_000;

/// Why the leader cannot tell which blocks are needed.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "the pin {pin} has no complete copy and may need any block. Its links may be on the member \
         {member}, which does not answer: start that member, \
         or run `ipfs-kit cluster rm {member}` or `ipfs-kit cluster pin rm {pin}`"
    )]
    Silent { pin: Box<Cid>, member: PeerId },
    #[error(
        "the pins without a complete copy, such as {0}, are too many or too large to tell which \
         blocks they need: wait for their copies, or remove them; \
         `ipfs-kit cluster pin ls --state unavailable` lists them"
    )]
    TooLarge(Box<Cid>),
    #[error(
        "the pin {0} has no complete copy, and the leader is still reading which blocks it needs; \
         try again later"
    )]
    Unfinished(Box<Cid>),
    #[error("the leader is still finding out which pins have no copy; try again later")]
    Unreported,
    #[error("{0}")]
    Paused(String),
    #[error(transparent)]
    Failed(#[from] ClusterError),
}

/// The leader's knowledge of the needed blocks.
#[derive(Debug, Default)]
pub struct NeededBlocks {
    traced: tokio::sync::Mutex<Traced>,
    /// Why deletions wait, if they do.
    obstacle: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct Traced {
    traces: Traces,
    /// When the last update began; `None` unless it has finished.
    as_of: Option<Instant>,
}

impl NeededBlocks {
    pub fn obstacle(&self) -> Option<String> {
        self.obstacle.lock().clone()
    }

    async fn absent_blocks(&self) -> HashSet<Cid> {
        self.traced.lock().await.traces.absent_blocks()
    }
}

impl PinTracker {
    /// Answers `SpaceRequest::Needed`.
    pub(super) async fn needed(&self, blocks: Vec<Fingerprint>) -> Result<Needed, ClusterError> {
        let shared = &self.progress.needed;
        let arrived = time::now();
        let deadline = time::timer_now() + TRACE_TIMEOUT;
        let Ok(mut traced) = timeout(TRACE_TIMEOUT, shared.traced.lock()).await else {
            let reason = shared.obstacle();
            return Ok(Needed::Unknown(
                reason.unwrap_or_else(|| Obstacle::Unreported.to_string()),
            ));
        };

        // Requests that have waited for the lock together share one update.
        if traced.as_of <= Some(arrived) {
            let began = time::now();
            traced.as_of = None;
            let updating = Box::pin(self.update_traces(&mut traced.traces));
            let obstacle = match tokio::time::timeout_at(deadline, updating).await {
                Ok(Err(Obstacle::Failed(error))) => return Err(error),
                Ok(updated) => updated.err(),
                Err(_) => Some(self.unfinished(&traced.traces)?),
            };

            *shared.obstacle.lock() = obstacle.as_ref().map(Obstacle::to_string);
            if let Some(obstacle) = obstacle {
                return Ok(Needed::Unknown(obstacle.to_string()));
            }
            traced.as_of = Some(began);
        }

        let mut unneeded: HashSet<Fingerprint> = blocks.into_iter().collect();
        let mut needed = Vec::new();
        for of_pin in traced.traces.blocks() {
            let common: Vec<Fingerprint> = of_pin.intersection(&unneeded).copied().collect();
            needed.extend(common.iter().filter_map(|block| unneeded.take(block)));
            tokio::task::coop::consume_budget().await;
        }
        Ok(Needed::Blocks(needed))
    }

    /// A duty of the leader: continues tracing while deletions wait, so that their alert closes.
    pub async fn maintain_traces(&self) {
        let shared = &self.progress.needed;
        *shared.obstacle.lock() = None;

        loop {
            self.raft.next_turn(RETRY_INTERVAL).await;
            if shared.obstacle().is_some()
                && let Err(error) = self.needed(Vec::new()).await
            {
                debug!(%error, "failed to trace the pins without a copy; will retry");
            }

            let mut traced = shared.traced.lock().await;
            let is_idle = |as_of| time::now().saturating_duration_since(as_of) > IDLE_TIMEOUT;
            if traced.as_of.is_some_and(is_idle) {
                *traced = Traced::default();
            }
        }
    }

    /// Follows all links of the pins that have no copy now. Dropping the future keeps its progress.
    async fn update_traces(&self, traces: &mut Traces) -> Result<(), Obstacle> {
        traces.set_roots(self.wait_for_uncopied().await?);
        let mut sources = Sources::new(self, |_| true)?;

        loop {
            let lookups = self.next_lookups(traces)?;
            if lookups.is_empty() {
                return Ok(());
            }

            let missing = self.read_links(&mut sources, &lookups, traces).await?;
            self.search_links(&sources, missing, traces).await?;
        }
    }

    /// Searches the network for blocks that `sources` lack: they may be on their way from a leecher
    /// or an outside peer. After that, a block counts as absent only if every source has answered.
    async fn search_links(
        &self,
        sources: &Sources<'_>,
        missing: Vec<Lookup>,
        traces: &mut Traces,
    ) -> Result<(), Obstacle> {
        let (absent, unsearched): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|lookup| lookup.was_searched);
        traces.searched(sources::search(self, unsearched).await?);

        for lookup in absent {
            if let Some(member) = sources.silent() {
                let pin = pin_with(self, lookup.root)?.into();
                return Err(Obstacle::Silent { pin, member });
            }
            traces.absent(&lookup);
        }
        Ok(())
    }

    /// The roots without a copy. A new leader waits for the holders' reports first.
    async fn wait_for_uncopied(&self) -> Result<HashSet<Cid>, Obstacle> {
        let mut retry = Retry::new(retry::REQUEST);
        loop {
            match uncopied::roots(self).await {
                Err(Obstacle::Unreported) => retry.wait().await,
                roots => return roots,
            }
        }
    }

    fn next_lookups(&self, traces: &Traces) -> Result<Vec<Lookup>, Obstacle> {
        match traces.largest_if_over(MAX_BLOCKS) {
            Some(root) => Err(Obstacle::TooLarge(pin_with(self, root)?.into())),
            None => Ok(traces.pending().take(sources::BATCH_BLOCKS).collect()),
        }
    }

    /// Adds the links that `sources` have to the traces, and returns the lookups that they lack.
    async fn read_links(
        &self,
        sources: &mut Sources<'_>,
        lookups: &[Lookup],
        traces: &mut Traces,
    ) -> Result<Vec<Lookup>, ClusterError> {
        let mut missing = Vec::new();
        for (lookup, children) in sources.read(lookups).await {
            if let Some(children) = children {
                traces.found(&lookup, &children);
            } else if !self.look_above_manifest(traces, &lookup)? {
                missing.push(lookup);
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(missing)
    }

    /// The manifest of a part may not be built yet. Its links are then read from the node that it
    /// was cut from. Returns false for any other block.
    fn look_above_manifest(
        &self,
        traces: &mut Traces,
        lookup: &Lookup,
    ) -> Result<bool, ClusterError> {
        if !ipfs_kit_base::dag::parts::is_manifest(&lookup.cid) {
            return Ok(false);
        }

        let catalog = self.raft.state().catalog();
        for whole in catalog.wholes_of(&lookup.cid).map_err(storage)? {
            let spread = catalog.spread(&whole).map_err(storage)?;
            let mut parts = spread.into_iter().flat_map(|spread| spread.parts);
            if let Some(part) = parts.find(|part| part.root == lookup.cid && part.count != 1) {
                traces.redirect(lookup, whole, &part);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The obstacle after a timeout.
    fn unfinished(&self, traces: &Traces) -> Result<Obstacle, ClusterError> {
        Ok(match traces.pending().next() {
            Some(lookup) => Obstacle::Unfinished(pin_with(self, lookup.root)?.into()),
            None => Obstacle::Unreported,
        })
    }
}

/// Asks the leader which of any number of blocks are needed.
pub async fn ask(link: &Link, blocks: &[Fingerprint]) -> Result<Needed, ClusterError> {
    // Without a leader, this call fails much sooner than the next.
    space::verdicts(link, Vec::new()).await?;

    let mut needed = Vec::new();
    for batch in blocks.chunks(MAX_FINGERPRINTS) {
        let call = ask::NeededBlocks(batch.to_vec());
        match link.ask_next_leader(call, CALL_TIMEOUT).await? {
            Needed::Blocks(more) => needed.extend(more),
            unknown => return Ok(unknown),
        }
    }
    Ok(Needed::Blocks(needed))
}
