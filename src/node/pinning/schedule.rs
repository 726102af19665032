//! Repeats a step for each entry of a changing list. Owners take turns, so that the unavailable
//! content of one does not hold up the others.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};

use ipfs_kit_base::{DutyCycle, OrderBy, random, retry, time};
use ipfs_kit_cluster::state::StateError;
use ipfs_kit_member::catalog::EntryId;

use super::PinningError;

/// The maximum number of scheduled entries. The rest follow as these end.
const MAX_LISTED: usize = 500_000;
const MAX_RUNNING: usize = 128;
const MAX_RUNNING_PER_OWNER: usize = 32;
/// The shortest interval between two reads of the list.
pub(super) const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// The interval is at least this multiple of the duration of the last read.
const PAUSE_FACTOR: u32 = 20;

/// A step, which yields the pause before the entry's next one.
pub(super) type Step<'a> = BoxFuture<'a, Result<Duration, PinningError>>;

/// The schedule of one entry.
#[derive(Clone, Copy, Default)]
struct Turn {
    /// When the next step is due, as time since boot.
    due: Duration,
    /// The number of finished steps.
    steps: u32,
    /// The number of consecutive failed steps.
    failures: u32,
}

impl Turn {
    /// Schedules the next step after `pause`, or with a backoff if the last one has failed
    /// (`None`).
    fn advance(&mut self, pause: Option<Duration>) {
        self.steps = self.steps.wrapping_add(1);
        self.failures = match pause {
            Some(_) => 0,
            None => self.failures.saturating_add(1),
        };

        let backoff = || retry::BACKGROUND.wait(self.failures, random::fraction());
        self.due = time::since_boot() + pause.unwrap_or_else(backoff);
    }
}

/// Runs until the list is empty. `list` takes a limit, and `step` the number of the entry's earlier
/// steps.
pub(super) async fn run<'a>(
    list: &(dyn Fn(usize) -> Result<Vec<EntryId>, StateError> + Sync),
    step: &(dyn Fn(EntryId, u32) -> Step<'a> + Sync),
) {
    let mut turns = HashMap::<EntryId, Turn>::new();
    let mut running = HashSet::<EntryId>::new();
    let mut steps = FuturesUnordered::new();
    let mut cycle = DutyCycle::new(PAUSE_FACTOR);

    loop {
        let started = time::now();
        let ids = list(MAX_LISTED)
            .inspect_err(|error| error!(%error, "failed to read the catalog of pins"));
        let with_turn = |id: EntryId| turns.remove_entry(&id).unwrap_or((id, Turn::default()));
        turns = ids.unwrap_or_default().into_iter().map(with_turn).collect();
        if turns.is_empty() && running.is_empty() {
            return;
        }

        let mut queues = due(&turns, &running, time::since_boot());
        let deadline = time::timer_now() + SCAN_INTERVAL.max(cycle.pause_after(started.elapsed()));
        loop {
            while let Some(id) = next(&mut queues, &running) {
                running.insert(id.clone());
                steps.push(step(id.clone(), turns[&id].steps).map(move |pause| (id, pause)));
            }

            let (id, pause) = tokio::select! {
                Some(ended) = steps.next() => ended,
                () = tokio::time::sleep_until(deadline) => break,
            };
            if let Err(error) = &pause {
                debug!(?id, %error, "failed to process a pin; will retry");
            }

            running.remove(&id);
            if let Some(turn) = turns.get_mut(&id) {
                turn.advance(pause.ok());
            }
        }
    }
}

/// By owner, the entries that are due; the one that has waited longest is the last.
type Queues = BTreeMap<String, Vec<EntryId>>;

fn due(turns: &HashMap<EntryId, Turn>, running: &HashSet<EntryId>, now: Duration) -> Queues {
    let mut due = Vec::from_iter(
        turns
            .iter()
            .filter(|(id, turn)| turn.due <= now && !running.contains(id)),
    );
    due.order_by_key(|(id, turn)| (turn.due, *id));

    let mut queues = Queues::new();
    for (id, _) in due.into_iter().rev() {
        queues.entry(id.owner.clone()).or_default().push(id.clone());
    }
    queues
}

/// The next entry of the owner with the fewest running steps, if the limits allow one.
fn next(queues: &mut Queues, running: &HashSet<EntryId>) -> Option<EntryId> {
    queues.retain(|_, queue| !queue.is_empty());
    let loads = queues.iter_mut().map(|(owner, queue)| {
        (
            running.iter().filter(|id| id.owner == *owner).count(),
            queue,
        )
    });
    let (load, queue) = loads.min_by_key(|(load, _)| *load)?;
    queue.pop_if(|_| load < MAX_RUNNING_PER_OWNER && running.len() < MAX_RUNNING)
}
