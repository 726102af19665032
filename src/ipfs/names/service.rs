//! Republishes records: servers drop them or leave, and a record must be signed again before it
//! expires.

use std::{collections::HashMap, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};

use ipfs_kit_base::{PeerId, ipns::Draft, time};
use ipfs_kit_net::PeerEvent;

use super::{Copies, Inner, Name, NameError, Names, Record, publish::expiry, table::Row};

/// The intervals double from the first to the longest: a node that has just started knows few
/// servers.
const FIRST_INTERVAL: Duration = Duration::from_secs(60);
const LONGEST_INTERVAL: Duration = Duration::from_secs(4 * 3600);
/// The wait after a new peer appears, in which it enters the routing table and others join it.
const NEW_PEER_DELAY: Duration = Duration::from_secs(1);
const CONCURRENT_NAMES: usize = 8;

/// The republishing schedule of one name.
struct Timer {
    /// When the name is republished next, as time since boot.
    due: Duration,
    interval: Duration,
    max_interval: Duration,
    /// Whether another DHT server has taken the record.
    in_dht: bool,
}

/// When each name is republished next.
#[derive(Default)]
pub(super) struct Schedule {
    timers: Mutex<HashMap<PeerId, Timer>>,
    changed: Notify,
}

/// The longest interval for a record: at most a third of its lifetime, so that it outlasts one
/// failed attempt.
fn longest_interval(row: &Row) -> Duration {
    row.renewal.as_ref().map_or(LONGEST_INTERVAL, |renewal| {
        (renewal.lifetime / 3).min(LONGEST_INTERVAL)
    })
}

impl Timer {
    fn first(row: &Row) -> Self {
        let max_interval = longest_interval(row);
        let interval = FIRST_INTERVAL.min(max_interval);
        Timer {
            due: time::since_boot() + interval,
            interval,
            max_interval,
            in_dht: false,
        }
    }
}

impl Schedule {
    pub(super) fn len(&self) -> usize {
        self.timers.lock().len()
    }

    /// Schedules a new record.
    pub(super) fn restart(&self, name: PeerId, row: &Row) {
        self.timers.lock().insert(name, Timer::first(row));
        self.changed.notify_one();
    }

    pub(crate) fn note_copies(&self, name: PeerId, copies: Copies) {
        self.timers
            .lock()
            .entry(name)
            .and_modify(|timer| timer.in_dht = copies.dht_servers > 0);
    }

    /// Brings forward the names that have found no server yet.
    fn peer_appeared(&self) {
        let soon = time::since_boot() + NEW_PEER_DELAY;
        for timer in self
            .timers
            .lock()
            .values_mut()
            .filter(|timer| !timer.in_dht)
        {
            timer.due = timer.due.min(soon);
            timer.interval = timer.interval.min(FIRST_INTERVAL);
        }
    }

    /// Waits until a name that is not `running` is due, and restarts its timer.
    async fn next_due(&self, running: &[PeerId]) -> PeerId {
        loop {
            let now = time::since_boot();
            let wait = {
                let mut timers = self.timers.lock();
                let earliest = timers
                    .iter_mut()
                    .filter(|(name, _)| !running.contains(name))
                    .min_by_key(|(_, timer)| timer.due);
                match earliest {
                    Some((name, timer)) if timer.due <= now => {
                        timer.interval = (2 * timer.interval).min(timer.max_interval);
                        timer.due = now + timer.interval;
                        return *name;
                    }
                    // A sleep does not advance while the machine is suspended, so keep it short.
                    Some((_, timer)) => (timer.due - now).min(FIRST_INTERVAL),
                    None => LONGEST_INTERVAL,
                }
            };

            let _ = tokio::time::timeout(wait, self.changed.notified()).await;
        }
    }
}

/// Republishes each name when it is due, until the network stops.
pub(super) async fn run(names: Names, mut peers: broadcast::Receiver<PeerEvent>) {
    if let Err(error) = names.blocking(schedule_stored).await {
        error!(%error, "failed to read the stored names; they will not be republished");
    }

    let schedule = &names.inner.schedule;
    let mut running = Vec::new();
    let mut pending = FuturesUnordered::new();
    loop {
        tokio::select! {
            name = schedule.next_due(&running), if running.len() < CONCURRENT_NAMES => {
                running.push(name);
                let names = &names;
                pending.push(async move { (name, republish(names, name).await) });
            }
            Some((name, result)) = pending.next() => {
                running.retain(|other| *other != name);
                if let Err(error) = result {
                    warn!(name = %Name::Key(name), %error, "failed to republish a name");
                }
            }
            event = peers.recv() => match event {
                Ok(PeerEvent::Identified(_)) | Err(broadcast::error::RecvError::Lagged(_)) => {
                    schedule.peer_appeared();
                }
                Ok(_) => {}
                Err(broadcast::error::RecvError::Closed) => return,
            },
        }
    }
}

/// Makes the stored names due at once.
fn schedule_stored(inner: &Inner) -> Result<(), NameError> {
    for name in inner.table.names()? {
        if let Some(row) = inner.table.get(name)? {
            inner.schedule.timers.lock().entry(name).or_insert(Timer {
                due: Duration::ZERO,
                ..Timer::first(&row)
            });
        }
    }
    Ok(())
}

async fn republish(names: &Names, name: PeerId) -> Result<(), NameError> {
    let current = names.current(name).await?;
    let renewed = names.blocking(move |inner| {
        inner
            .table
            .update(name, |row| renew(inner, name, row, current))
    });

    if let Some(record) = renewed.await? {
        let copies = names.spread(name, &record).await;
        names.inner.schedule.note_copies(name, copies);
    }
    Ok(())
}

/// Adopts `current` if it is newer, and extends the record's validity if its key is here. The
/// sequence number stays, so a node that has missed an update never overrides it. Returns the
/// record unless it has expired.
pub(super) fn renew(
    inner: &Inner,
    name: PeerId,
    stored: &mut Option<Row>,
    current: Option<Record>,
) -> Result<Option<Record>, NameError> {
    let now_ms = time::unix_ms();
    if let Some(row) = stored {
        if let Some(newer) = current.filter(|current| current.version() > row.record.version()) {
            row.record = newer;
            inner.cache.lock().forget(&Name::Key(name));
        }

        let old = &row.record;
        if let Some(renewal) = &row.renewal
            && old.remaining(now_ms) + longest_interval(row) / 2 < renewal.lifetime
            && let Some((_, key)) = inner.keys.lock().with_id(name, &renewal.key)?
        {
            let expires = expiry(now_ms, renewal.lifetime);
            let draft = Draft {
                value: old.value(),
                sequence: old.sequence(),
                expires,
                ttl: old.ttl(),
                v1: old.has_v1(),
            };
            row.record = Record::sign(&key, draft)?;
        }

        if !row.has_expired(now_ms) {
            return Ok(Some(row.record.clone()));
        }
    }

    // The row of a removed key stays for its sequence number: the key may be imported again.
    stored.take_if(|row| row.renewal.is_none());
    inner.schedule.timers.lock().remove(&name);
    Ok(None)
}
