//! [`Lock`]: keeps a prune apart from all other commands on a destination.
//!
//! Not every server has conditional writes, and clocks differ. So a holder keeps creating empty
//! objects with new names, and a waiter deletes those of a holder that has stopped doing so. The
//! holder notices that at its next renewal, and renews before each step that relies on the lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::{sync::Mutex, time::sleep};

use ipfs_kit_backup::Destination;
use ipfs_kit_base::{Kind, random, time};

use super::{BackupError, Observer, Result};

const LOCKS: &str = "locks";
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// A holder without a renewal for this long counts as dead.
const STALE_AFTER: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SHARED: &str = "shared";
const EXCLUSIVE: &str = "exclusive";

pub(super) struct Lock<'a> {
    destination: &'a Destination,
    /// The start of the names of its objects. A number follows.
    holder: String,
    /// The number of the newest object; `None` once the lock is lost.
    newest: Mutex<Option<u64>>,
}

/// The other holders as a waiter has seen them: the names of their objects, and since when.
#[derive(Default)]
struct Rivals {
    seen: BTreeMap<String, (BTreeSet<String>, Instant)>,
    has_told: bool,
}

impl<'a> Lock<'a> {
    /// Waits until no prune runs.
    pub(super) async fn shared(
        destination: &'a Destination,
        observer: &dyn Observer,
    ) -> Result<Self> {
        let lock = Lock::create(destination, SHARED).await?;

        let mut rivals = Rivals::default();
        while rivals.look(destination, EXCLUSIVE, "").await? {
            rivals.wait("a prune", observer).await;
            lock.renew().await?;
        }
        Ok(lock)
    }

    /// As [`Lock::shared`], for a command that also works on a read-only destination.
    pub(crate) async fn if_writable(
        destination: &'a Destination,
        observer: &dyn Observer,
    ) -> Option<Self> {
        let taken = Lock::shared(destination, observer).await;
        let tell = |error: &BackupError| {
            observer.note(&format!("continuing without a lock or repairs: {error}"));
        };
        taken.inspect_err(tell).ok()
    }

    /// Waits until no other command runs.
    pub(crate) async fn exclusive(
        destination: &'a Destination,
        observer: &dyn Observer,
    ) -> Result<Self> {
        let mut rivals = Rivals::default();
        loop {
            if !rivals.look(destination, "", "").await? {
                let lock = Lock::create(destination, EXCLUSIVE).await?;
                if !rivals.look(destination, "", &lock.holder).await? {
                    return Ok(lock);
                }
                lock.release().await;
            }
            rivals.wait("another command", observer).await;
        }
    }

    async fn create(destination: &'a Destination, kind: &str) -> Result<Self> {
        let lock = Lock {
            destination,
            holder: format!("{kind}-{:016x}", random::u64()),
            newest: Mutex::new(Some(1)),
        };
        destination.storage.put(&lock.name(1), Bytes::new()).await?;
        Ok(lock)
    }

    fn name(&self, number: u64) -> String {
        format!("{LOCKS}/{}.{number}", self.holder)
    }

    /// Fails if the lock was lost at any time. Otherwise it lasts for [`STALE_AFTER`] more.
    pub(crate) async fn renew(&self) -> Result<()> {
        let storage = &self.destination.storage;
        let lost = || {
            let problem =
                "was taken over by another command while this one was paused; run it again";
            self.destination.refusal(Kind::Conflict, problem)
        };

        let mut newest = self.newest.lock().await;
        let number = newest.ok_or_else(lost)?;
        storage.put(&self.name(number + 1), Bytes::new()).await?;
        if storage.get(&self.name(number), None).await?.is_none() {
            *newest = None;
            storage.delete(&self.name(number + 1)).await?;
            return Err(lost().into());
        }

        // Two objects stay, as a listing may miss one that is created and one that is deleted.
        *newest = Some(number + 1);
        Ok(storage.delete(&self.name(number - 1)).await?)
    }

    /// Awaits `work` while the lock is renewed, and then releases it.
    pub(super) async fn around<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let has_ended = tokio::sync::Notify::new();
        let working = async {
            let outcome = work.await;
            has_ended.notify_one();
            outcome
        };

        // A renewal is never cancelled: its object might appear after the release.
        let renewing = async {
            let ended = || tokio::time::timeout(RENEWAL_INTERVAL, has_ended.notified());
            while ended().await.is_err() {
                if let Err(error) = self.renew().await {
                    debug!(%error, "failed to renew the lock");
                }
            }
        };

        let (outcome, ()) = tokio::join!(working, renewing);
        self.release().await;
        outcome
    }

    /// What this leaves only makes another command wait.
    async fn release(&self) {
        let Some(newest) = self.newest.lock().await.take() else {
            return;
        };
        for number in [newest - 1, newest] {
            if let Err(error) = self.destination.storage.delete(&self.name(number)).await {
                debug!(%error, "failed to release the lock");
            }
        }
    }
}

impl Rivals {
    /// Whether there are holders of this `kind`, other than `own`. Removes the dead ones.
    async fn look(&mut self, destination: &Destination, kind: &str, own: &str) -> Result<bool> {
        let began = time::now();
        let mut holders = BTreeMap::<String, BTreeSet<String>>::new();
        for name in destination.storage.list(LOCKS).await?.into_keys() {
            let holder = name.split('.').next().unwrap_or_default();
            let is_lock = holder.starts_with(SHARED) || holder.starts_with(EXCLUSIVE);
            if is_lock && holder.starts_with(kind) && holder != own {
                holders
                    .entry(holder.into())
                    .or_default()
                    .insert(name.clone());
            }
        }

        self.seen
            .retain(|holder, (names, _)| holders.get(holder) == Some(names));
        for (holder, names) in holders {
            self.seen.entry(holder).or_insert((names, time::now()));
        }

        for (names, since) in self.seen.values() {
            if began.saturating_duration_since(*since) >= STALE_AFTER {
                for name in names {
                    destination
                        .storage
                        .delete(&format!("{LOCKS}/{name}"))
                        .await?;
                }
            }
        }

        // A dead holder counts once more, so that a renewal in the last moment is seen.
        Ok(!self.seen.is_empty())
    }

    async fn wait(&mut self, whom: &str, observer: &dyn Observer) {
        if !std::mem::replace(&mut self.has_told, true) {
            observer.note(&format!(
                "waiting for {whom} on this destination; for {} s if that was killed",
                STALE_AFTER.as_secs()
            ));
        }

        // At random, so that two prunes do not keep meeting.
        sleep(POLL_INTERVAL.mul_f64(1.0 + random::fraction())).await;
    }
}
