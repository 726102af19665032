//! Signs and stores records, and sends them to the DHT and the delegated routers.

use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;

use ipfs_kit_base::{PeerId, ipns::Draft, time};

use super::{
    ContentPath, Copies, Name, NameError, Names, PublishOptions, Record, Root,
    routers::NEWER_RECORD_TIMEOUT,
    table::{Renewal, Row},
};

/// How long a change waits to learn of a newer record elsewhere.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Once this many names are republished, records signed elsewhere are refused for further names.
const MAX_STORED_NAMES: usize = 10_000;

/// A record that is durable on this node.
#[derive(Debug, Clone)]
pub struct Published {
    pub name: PeerId,
    pub record: Record,
    pub copies: Copies,
}

pub(super) fn expiry(now_ms: u64, lifetime: Duration) -> Timestamp {
    let end_ms = i64::try_from(u128::from(now_ms) + lifetime.as_millis()).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(end_ms).unwrap_or(Timestamp::MAX)
}

/// Refuses a record that is older than the current one, or has the same version and another value.
fn check_replaces(offered: &Record, current: Option<&Record>) -> Result<(), NameError> {
    let conflicts = |current: &&Record| {
        current.version() > offered.version()
            || (current.version() == offered.version() && current.value() != offered.value())
    };
    match current.filter(conflicts) {
        Some(current) => Err(NameError::Superseded {
            current: current.sequence(),
            offered: offered.sequence(),
        }),
        None => Ok(()),
    }
}

impl Names {
    /// Points the name of a key, given by its name or ID, to `path`. It succeeds without peers too:
    /// they get the record when they appear.
    pub async fn publish(
        &self,
        key: &str,
        path: &ContentPath,
        options: PublishOptions,
    ) -> Result<Published, NameError> {
        let (lifetime, ttl) = options.lifetime_and_ttl()?;
        let key = key.to_owned();
        let value = path.to_string();
        let (info, key) = self.keys(move |keys| keys.find(&key)).await?;
        if path.root == Root::Name(Name::Key(info.id)) {
            return Err(NameError::invalid("a name cannot point to itself"));
        }

        let known_sequence = self.current(info.id).await?.map(|record| record.sequence());
        let sign = move |old: Option<Row>| {
            let now_ms = time::unix_ms();
            let sequence = options.sequence_after(
                known_sequence.max(old.map(|row| row.record.sequence())),
                now_ms,
            )?;
            let expires = expiry(now_ms, lifetime);
            let draft = Draft {
                value: value.as_bytes(),
                sequence,
                expires,
                ttl,
                v1: !options.v2_only,
            };
            Ok(Row {
                record: Record::sign(&key, draft)?,
                renewal: Some(Renewal {
                    key: info.name,
                    lifetime,
                }),
            })
        };
        self.store_and_spread(info.id, sign).await
    }

    /// Stores a record that was signed elsewhere, and republishes it until it expires.
    pub async fn keep(&self, name: PeerId, bytes: &[u8]) -> Result<Published, NameError> {
        let record = Record::verified(&name, bytes, time::unix_ms())?;
        check_replaces(&record, self.current(name).await?.as_ref())?;

        let is_full = self.inner.schedule.len() >= MAX_STORED_NAMES;
        let replace = move |old: Option<Row>| {
            if is_full && old.is_none() {
                return Err(NameError::TooManyRecords {
                    limit: MAX_STORED_NAMES,
                });
            }
            check_replaces(&record, old.as_ref().map(|row| &row.record))?;
            Ok(Row {
                record,
                renewal: old.and_then(|row| row.renewal),
            })
        };
        self.store_and_spread(name, replace).await
    }

    /// Forwards a record to the network once. The record enters only bounded caches, so untrusted
    /// clients may call this.
    pub async fn put(&self, name: PeerId, bytes: Bytes) -> Result<(), NameError> {
        let record = Record::verified(&name, &bytes, time::unix_ms())?;
        check_replaces(&record, self.newest_known(name, None)?.as_ref())?;

        self.newest_known(name, Some(record.clone()))?;
        self.inner.cache.lock().forget(&Name::Key(name));
        self.spread(name, &record).await;
        Ok(())
    }

    /// The newest record here or in the network: the repo may come from a backup, or share its key
    /// with another.
    pub(super) async fn current(&self, name: PeerId) -> Result<Option<Record>, NameError> {
        let found = match self.routers() {
            Some(routers) => {
                routers
                    .get(name, CHECK_TIMEOUT, NEWER_RECORD_TIMEOUT)
                    .await
                    .newest
            }
            None => None,
        };
        self.newest_known(name, found)
    }

    async fn store_and_spread(
        &self,
        name: PeerId,
        replace: impl FnOnce(Option<Row>) -> Result<Row, NameError> + Send + 'static,
    ) -> Result<Published, NameError> {
        // One blocking call, so that a cancelled caller leaves no record that is stored but not
        // scheduled.
        let stored = self.blocking(move |inner| {
            let row = inner.table.update(name, |row| {
                let new = replace(row.take())?;
                Ok(row.insert(new).clone())
            })?;
            inner.cache.lock().forget(&Name::Key(name));
            inner.schedule.restart(name, &row);
            Ok(row.record)
        });
        let record = stored.await?;

        let copies = self.spread(name, &record).await;
        self.inner.schedule.note_copies(name, copies);
        Ok(Published {
            name,
            record,
            copies,
        })
    }

    /// Sends a record to the routers within this handle's reach.
    pub(super) async fn spread(&self, name: PeerId, record: &Record) -> Copies {
        match self.routers() {
            Some(routers) => routers.put(name, record).await,
            None => Copies::default(),
        }
    }
}
