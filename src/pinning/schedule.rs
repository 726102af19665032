//! Repeats a step for each entry of a changing list. Owners take turns, so that the unavailable
//! content of one does not hold up the others.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};

use super::PinningError;
use crate::{
    base::time,
    cluster::{catalog::EntryId, state::StateError},
};

/// The most entries that are scheduled; the rest follow as these end.
const MAX_LISTED: usize = 500_000;
const MAX_RUNNING: usize = 128;
const MAX_RUNNING_PER_OWNER: usize = 32;
/// The list is read again after this pause, or after so many times as long as reading it took.
pub(super) const PAUSE: Duration = Duration::from_millis(250);
const PAUSE_FACTOR: u32 = 20;
const AFTER_ERROR: Duration = Duration::from_secs(5);

/// A step, which yields the pause before the entry's next one.
pub(super) type Step<'a> = BoxFuture<'a, Result<Duration, PinningError>>;

#[derive(Clone, Copy, Default)]
struct Turn {
    /// As time since boot.
    due: Duration,
    steps: u32,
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
    loop {
        let began = time::now();
        let ids = list(MAX_LISTED)
            .inspect_err(|error| tracing::error!(%error, "the catalog of pins cannot be read"));
        let with_turn = |id: EntryId| turns.remove_entry(&id).unwrap_or((id, Turn::default()));
        turns = ids.unwrap_or_default().into_iter().map(with_turn).collect();
        if turns.is_empty() && running.is_empty() {
            return;
        }
        let mut queues = due(&turns, &running, time::since_boot());
        let deadline = time::timer_now() + PAUSE.max(began.elapsed() * PAUSE_FACTOR);
        loop {
            while let Some(id) = next(&mut queues, &running) {
                running.insert(id.clone());
                steps.push(step(id.clone(), turns[&id].steps).map(move |pause| (id, pause)));
            }
            let (id, pause) = tokio::select! {
                Some(ended) = steps.next() => ended,
                () = tokio::time::sleep_until(deadline) => break,
            };
            let pause =
                pause.inspect_err(|error| tracing::debug!(?id, %error, "a pin is tried again"));
            running.remove(&id);
            let due = time::since_boot() + pause.unwrap_or(AFTER_ERROR);
            turns.entry(id).and_modify(|turn| {
                *turn = Turn {
                    due,
                    steps: turn.steps.wrapping_add(1),
                }
            });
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
    due.sort_unstable_by_key(|(id, turn)| (turn.due, *id));
    let mut queues = Queues::new();
    due.into_iter()
        .rev()
        .for_each(|(id, _)| queues.entry(id.owner.clone()).or_default().push(id.clone()));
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
