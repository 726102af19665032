//! Counts and lists the pins that lack copies, on the leader. Only groups whose complete
//! holders are too few, or all in one zone, are read.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ipfs_kit_base::{Cid, NodeId, PeerId, time};
use ipfs_kit_cluster::{
    link::pin_messages::{CopiesResponse, PAGE, PinState, PinStatus},
    model::{ClusterError, clocks::MAX_LOG_AHEAD_MS, storage},
    settings,
    state::PinId,
};

use super::{
    PinTracker,
    status::{groups_for, of_copied, only_pins, page, statuses, weak_groups},
};

/// The interval between two counts is this multiple of the duration of the last one, within the
/// bounds below.
const PAUSE_FACTOR: u32 = 20;
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The time that a new pin gets for its copies, and a new leader for the members' reports.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The pins that lack copies.
#[derive(Clone, Debug, Default)]
pub struct Census {
    /// Pins below their target.
    pub under_replicated: u64,
    /// Under-replicated pins without a copy on a reachable member.
    pub unavailable: u64,
    pub first_unavailable: Option<Cid>,
    /// Pins of which some content has all its copies in one zone.
    pub in_one_zone: u64,
    /// One of them, with that zone.
    pub first_in_one_zone: Option<(Cid, String)>,
    /// By member: how many pins below their target it has failed to copy, and one reason.
    pub failed: BTreeMap<PeerId, (usize, String)>,
}

impl Census {
    fn add(&mut self, status: &PinStatus) {
        self.under_replicated += u64::from(PinState::UnderReplicated.matches(status));
        if PinState::Unavailable.matches(status) {
            self.unavailable += 1;
            self.first_unavailable.get_or_insert(status.cid);
        }
    }
}

async fn count(tracker: &PinTracker) -> Result<Census, ClusterError> {
    let copies_results = settings::copy_results(tracker.raft.state()).map_err(storage)?;
    let zones = tracker.zone_names();
    let groups = weak_groups(tracker, None, &zones)?;
    // A record may be dated far ahead if the log's time was set back.
    let now_ms = tracker.raft.now_ms();
    let new_ms = now_ms.saturating_sub(GRACE_PERIOD.as_millis() as u64)..now_ms + MAX_LOG_AHEAD_MS;

    let mut census = Census::default();
    let mut after = None;
    let has_spreads = tracker
        .raft
        .state()
        .catalog()
        .has_spreads()
        .map_err(storage)?;
    let mut with_short_parts = BTreeSet::new();
    let mut in_one_zone = BTreeMap::new();
    let pins_with = |root: Cid| {
        if has_spreads {
            let catalog = tracker.raft.state().catalog();
            catalog.pins_with(&root).map_err(storage)
        } else {
            Ok(BTreeSet::from([root]))
        }
    };

    loop {
        let (mut rows, next) = page(tracker, &groups, after)?;
        rows.retain(|(_, pin)| {
            !new_ms.contains(&pin.time_ms) && (pin.task.is_none() || copies_results)
        });
        for (pin, status) in of_copied(tracker, rows).await? {
            if pin.task.is_none()
                && let Some(zone) = zones.only_zone_of(&status)
            {
                for root in pins_with(pin.cid)? {
                    in_one_zone.insert(root, zone);
                }
            }
            if !PinState::UnderReplicated.matches(&status) {
                continue;
            }

            if pin.task.is_none() {
                let mut pins = pins_with(pin.cid)?;
                if pins.remove(&pin.cid) {
                    census.add(&status);
                }
                with_short_parts.extend(pins);
            }

            for copy in status.replicas.into_iter().filter(|copy| copy.is_failed()) {
                let (count, _) = census
                    .failed
                    .entry(copy.peer)
                    .or_insert((0, copy.reason.unwrap_or_default()));
                *count += 1;
            }
        }

        after = next;
        if after.is_none() {
            break;
        }
        tokio::task::yield_now().await;
    }

    census.in_one_zone = in_one_zone.len() as u64;
    census.first_in_one_zone = in_one_zone
        .pop_first()
        .map(|(pin, zone)| (pin, zone.to_owned()));

    // A spread pin counts once, however many of its parts lack copies.
    for root in with_short_parts {
        let newest = tracker
            .raft
            .state()
            .records_of(&root)
            .map_err(storage)?
            .pop();
        let spread = statuses(tracker, Vec::from_iter(newest)).await?;
        spread.iter().for_each(|(_, status)| census.add(status));
    }
    Ok(census)
}

fn weak_group_count(tracker: &PinTracker) -> usize {
    weak_groups(tracker, None, &tracker.zone_names()).map_or(0, |groups| groups.len())
}

/// Waits for `pause`, but only until half of the `weak` groups have recovered. A count of many pins
/// is followed by a long pause, and after a restart it is outdated within seconds.
async fn until_count_is_due(tracker: &PinTracker, pause: Duration, weak: usize) {
    let recovering = async {
        loop {
            tokio::time::sleep(MIN_INTERVAL).await;
            if weak > 0 && weak_group_count(tracker) <= weak / 2 {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(pause, recovering).await;
}

/// Runs on every master, and counts while it leads a cluster with pins.
pub async fn run(tracker: Arc<PinTracker>) {
    let mut groups = tracker.progress.groups();
    let mut leads = tracker.raft.watch_leads();
    let publish = |census: Census| {
        tracker
            .link
            .metrics
            .pins(census.under_replicated, census.unavailable);
        tracker.progress.census.send_replace(census);
    };

    while groups.wait_for(|groups| groups.used).await.is_ok()
        && leads.wait_for(|leads| *leads).await.is_ok()
    {
        let (mut pause, mut weak) = (GRACE_PERIOD, 0);
        loop {
            tokio::select! {
                biased;
                _ = leads.wait_for(|leads| !leads) => break,
                () = until_count_is_due(&tracker, pause, weak) => {}
            }

            let started = time::now();
            weak = weak_group_count(&tracker);
            match count(&tracker).await {
                Ok(census) => publish(census),
                Err(e) => error!("failed to count the copies of pins: {e}"),
            }
            pause = (started.elapsed() * PAUSE_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL);
        }
        publish(Census::default());
    }
}

/// Answers [`CopiesRequest::List`](ipfs_kit_cluster::link::pin_messages::CopiesRequest::List).
pub async fn list(
    tracker: &PinTracker,
    state: PinState,
    leaving: Option<NodeId>,
    after: Option<PinId>,
) -> Result<CopiesResponse, ClusterError> {
    let groups = groups_for(tracker, Some(state), leaving)?;
    let (mut rows, next) = page(tracker, &groups, after)?;
    if leaving.is_none() {
        let mut pins = statuses(tracker, only_pins(tracker, rows)?).await?;
        pins.retain(|(_, status)| state.matches(status));
        let pins = pins
            .iter()
            .map(|(pin, status)| (pin.cid, status.complete()))
            .collect();
        return Ok(CopiesResponse::List { pins, next });
    }

    // The member may hold any part of a spread pin.
    rows.retain(|(_, pin)| pin.task.is_none());
    let mut fewest_copies = BTreeMap::new();
    for (pin, mut status) in of_copied(tracker, rows).await? {
        status.replicas.retain(|copy| Some(copy.node) != leaving);
        if !state.matches(&status) {
            continue;
        }
        for root in tracker
            .raft
            .state()
            .catalog()
            .pins_with(&pin.cid)
            .map_err(storage)?
        {
            let fewest = fewest_copies.entry(root).or_insert(usize::MAX);
            *fewest = status.complete().min(*fewest);
        }
    }
    Ok(CopiesResponse::List {
        pins: fewest_copies.into_iter().take(PAGE).collect(),
        next,
    })
}
