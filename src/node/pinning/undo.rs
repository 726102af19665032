//! Pins again what users have removed, or the masters have [forgotten](super::forgotten). Start with
//! [`Pinning::restore_removed`].

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::{StreamExt, stream};

use ipfs_kit_base::{Cid, Kind, cid, time};
use ipfs_kit_member::catalog::{Entry, FOLLOWED, RemovedPin};

use super::{Pinning, PinningError};

/// How long peers may take to send a root block. Members delete it together with the rest.
const ROOT_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_PINS: usize = 32;
/// A log entry that removes this many pins may be a part of a larger removal.
const MIN_PART_PINS: usize = 50;
/// The longest pause between the parts of one removal.
const MAX_PAUSE_MS: u64 = 30_000;

#[derive(Default)]
pub struct RestoredPins {
    /// The roots that are pinned again, and have a complete copy.
    pub roots: Vec<Cid>,
    /// What was not restored, and why.
    pub failures: Vec<String>,
    pub warnings: Vec<String>,
}

impl Pinning {
    /// Undoes the last removal of each of these CIDs, names or followed paths, and the last one of
    /// the pins that `author` has made.
    pub async fn restore_removed(
        &self,
        wanted: &[String],
        author: &str,
    ) -> Result<RestoredPins, PinningError> {
        let removed = Box::pin(self.cluster.removed_pins()).await?;
        let removals = Removals::new(&removed);
        let mut restored = RestoredPins::default();

        let mut entries = Vec::new();
        for text in wanted {
            let pins = removals.last(text, author);
            if pins.is_empty() {
                restored.failures.push(format!(
                    "no removed pin has the CID or name '{text}'; see \
                     `ipfs-kit cluster pin restore --list`"
                ));
            }
            entries.extend(pins);
        }

        let adding = stream::iter(entries).map(|entry| self.add_again(entry));
        let outcomes: Vec<_> = adding.buffered(CONCURRENT_PINS).collect().await;
        let mut added = Vec::new();
        let mut seen = HashSet::new();
        for outcome in outcomes {
            match outcome {
                Ok(root) if !seen.insert(root) => {}
                Ok(root) => added.push(root),
                Err(error) => restored.failures.push(error.to_string()),
            }
        }

        self.await_copies(added, &mut restored).await;
        Ok(restored)
    }

    /// Pins all that the masters forgot, and ends the members' holds on it; on masters only.
    pub async fn restore_forgotten(&self) -> Result<RestoredPins, PinningError> {
        let forgotten = self.forgotten().await?;
        let mut restored = RestoredPins {
            failures: forgotten.failures,
            ..RestoredPins::default()
        };
        Box::pin(self.cluster.pin_add(forgotten.pins.clone())).await?;

        // The new pins keep their blocks from now on, and their copies may need the space.
        for (member, roots) in &forgotten.copies {
            if let Err(error) = Box::pin(self.cluster.release_forgotten(*member, roots)).await {
                let failure = format!("{member} still holds its old copies: {error}");
                restored.failures.push(failure);
            }
        }

        self.await_copies(forgotten.pins, &mut restored).await;
        Ok(restored)
    }

    async fn add_again(&self, entry: Entry) -> Result<Cid, PinningError> {
        let root = entry.cid;
        let now_ms = self.cluster.time_in(Duration::ZERO);
        if let Some(expiry_ms) = entry.expires_ms.filter(|expiry_ms| *expiry_ms <= now_ms) {
            let message = format!(
                "the pin of {root} was to expire at {}; use `ipfs-kit cluster pin add {root}`",
                time::utc(expiry_ms)
            );
            return Err(PinningError::new(Kind::Conflict, message));
        }

        if self.read_alone(root, ROOT_TIMEOUT).await.is_err() {
            let message = format!(
                "{root} is deleted, or only on a member that is down; a backup may have it"
            );
            return Err(PinningError::new(Kind::NotFound, message));
        }

        Box::pin(self.cluster.restore_holds(vec![entry])).await?;
        Ok(root)
    }

    /// Only a complete copy proves that no block of a pin was deleted.
    async fn await_copies(&self, roots: Vec<Cid>, restored: &mut RestoredPins) {
        let waits = stream::iter(roots)
            .map(|root| async move { (root, Box::pin(self.cluster.wait_for_copies(root)).await) });
        let outcomes: Vec<_> = waits.buffered(CONCURRENT_PINS).collect().await;

        for (root, outcome) in outcomes {
            match outcome {
                Ok(status) => {
                    restored.roots.push(root);
                    if status.complete() < status.target as usize {
                        restored.warnings.push(format!(
                            "{root} has only {} of {} copies",
                            status.complete(),
                            status.target
                        ));
                    }
                }
                Err(error) => restored.failures.push(format!(
                    "{root} is pinned without a complete copy, until `ipfs-kit cluster pin rm`: \
                     {error}"
                )),
            }
        }
    }
}

/// The removed pins, by what users call them. Each list is newest first.
#[derive(Default)]
struct Removals<'a> {
    by_root: HashMap<Cid, Vec<&'a RemovedPin>>,
    /// By name, and by followed path.
    by_text: HashMap<&'a str, Vec<&'a RemovedPin>>,
    /// For the time of each log entry, that of the first entry of its removal.
    starts: HashMap<u64, u64>,
}

impl<'a> Removals<'a> {
    /// `removed` is newest first.
    fn new(removed: &'a [RemovedPin]) -> Self {
        let mut removals = Removals::default();
        for pin in removed {
            let entry = &pin.entry;
            let path = (entry.id.owner == FOLLOWED).then(|| entry.id.subject());
            removals.by_root.entry(entry.cid).or_default().push(pin);
            for text in entry.name.as_deref().into_iter().chain(path) {
                removals.by_text.entry(text).or_default().push(pin);
            }
        }

        // The log does not say which entries belong to one command. It is safer to bring back too
        // much, so all that closely follow a large one count as its rest.
        let mut start = None;
        let mut previous_ms = 0;
        for pins in removed.chunk_by(|a, b| a.removed_ms == b.removed_ms).rev() {
            let at_ms = pins[0].removed_ms;
            start.take_if(|_| at_ms.saturating_sub(previous_ms) > MAX_PAUSE_MS);
            if pins.len() >= MIN_PART_PINS {
                start.get_or_insert(at_ms);
            }
            removals.starts.insert(at_ms, start.unwrap_or(at_ms));
            previous_ms = at_ms;
        }
        removals
    }

    /// The pins with this CID, name or followed path that were removed last.
    fn last(&self, text: &str, author: &str) -> Vec<Entry> {
        let by_root = cid::parse(text)
            .ok()
            .and_then(|root| self.by_root.get(&root));
        let meant = by_root
            .or(self.by_text.get(text))
            .map_or(&[][..], Vec::as_slice);
        let removal_of = |pin: &RemovedPin| self.starts[&pin.removed_ms];
        let last = meant.first().map(|pin| removal_of(pin));

        // A colleague's later removal must not stand in for the caller's own.
        let is_own = |pin: &RemovedPin| pin.entry.id.author() == Some(author);
        let own = meant.iter().find(|pin| is_own(pin));
        let own = own.map(|pin| removal_of(pin));

        let is_last = |pin: &RemovedPin| {
            Some(removal_of(pin)) == last || is_own(pin) && Some(removal_of(pin)) == own
        };
        let last = meant.iter().filter(|pin| is_last(pin));
        last.map(|pin| pin.entry.clone()).collect()
    }
}
