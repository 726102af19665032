//! Pins again what users have removed, or the masters have [forgotten](super::forgotten). Start with
//! [`Pinning::restore_removed`].

use std::time::Duration;

use futures::{StreamExt, stream};

use super::{Pinning, PinningError};
use crate::{
    base::{Cid, Kind, cid, time},
    cluster::catalog::{Entry, FOLLOWED, RemovedPin},
};

/// How long peers may take to send a root block. Members delete it together with the rest.
const ROOT_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_PINS: usize = 32;

#[derive(Default)]
pub struct RestoredPins {
    /// The roots that are pinned again, and have a complete copy.
    pub roots: Vec<Cid>,
    /// What was not restored, and why.
    pub failures: Vec<String>,
    pub warnings: Vec<String>,
}

impl Pinning {
    /// Undoes the last removal of each of these CIDs, names or followed paths.
    pub async fn restore_removed(&self, wanted: &[String]) -> Result<RestoredPins, PinningError> {
        let removed = Box::pin(self.cluster.removed_pins()).await?;
        let mut restored = RestoredPins::default();

        let mut entries = Vec::new();
        for text in wanted {
            let pins = last_removal(&removed, text);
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
        for outcome in outcomes {
            match outcome {
                Ok(root) if added.contains(&root) => {}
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

        Box::pin(self.cluster.restore_hold(entry)).await?;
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

/// The pins with this CID, name or followed path that were removed last. `removed` is newest first.
fn last_removal(removed: &[RemovedPin], text: &str) -> Vec<Entry> {
    let root = cid::parse(text).ok();
    let is_meant = |entry: &Entry| {
        Some(entry.cid) == root
            || entry.name.as_deref() == Some(text)
            || (entry.id.owner == FOLLOWED && entry.id.key == text)
    };

    let meant = Vec::from_iter(removed.iter().filter(|pin| is_meant(&pin.entry)));
    let last_ms = meant.first().map(|pin| pin.removed_ms);
    let last = meant.iter().filter(|pin| Some(pin.removed_ms) == last_ms);
    last.map(|pin| pin.entry.clone()).collect()
}
