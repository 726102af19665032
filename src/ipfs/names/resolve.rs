//! Follows names to content.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};

use ipfs_kit_base::{HasKind, Kind, PeerId, dag::DagPath, time};

use super::{
    ContentPath, Name, NameError, Names, Record, Root,
    cache::{Entry, Target},
    routers::{Lookup, NEWER_RECORD_TIMEOUT, ROUTING_TIMEOUT, Routers, dht_key, newest},
};

/// The longest chain of names.
const MAX_DEPTH: usize = 32;
/// How long a domain is known to have no DNSLink: the gateway asks for the host of every request.
const NO_LINK_TTL: Duration = Duration::from_secs(10);
/// How long an error of the DNS server is cached; the next query often succeeds.
const DNS_ERROR_TTL: Duration = Duration::from_secs(1);

/// Where a name leads.
#[derive(Debug, Clone)]
pub struct Resolved {
    pub path: DagPath,
    /// The shortest remaining TTL of the chain; fixed names have none.
    pub ttl: Option<Duration>,
    /// The names of the chain, in order.
    pub via: Vec<Name>,
}

impl Names {
    /// Follows a name, and the names that it points to, to content.
    pub async fn resolve(&self, name: &Name) -> Result<Resolved, NameError> {
        self.follow(ContentPath {
            root: Root::Name(name.clone()),
            segments: Vec::new(),
        })
        .await
    }

    /// Reads a path in any spelling, and resolves its name if it has one.
    pub async fn resolve_path(&self, text: &str) -> Result<DagPath, NameError> {
        Ok(self.follow(ContentPath::parse(text)?).await?.path)
    }

    /// As [`Names::resolve`], for a path.
    pub async fn follow(&self, mut path: ContentPath) -> Result<Resolved, NameError> {
        let mut ttl = None;
        let mut via = Vec::new();
        loop {
            let name = match &path.root {
                Root::Cid(root) => {
                    return Ok(Resolved {
                        path: DagPath {
                            root: *root,
                            segments: path.segments,
                        },
                        ttl,
                        via,
                    });
                }
                Root::Name(name) => name.clone(),
            };

            if via.len() == MAX_DEPTH || via.contains(&name) {
                let reason = format!(
                    "recursion limit exceeded: the names form a cycle, or a chain of more than \
                     {MAX_DEPTH}"
                );
                return Err(NameError::unresolved(&via[0], Kind::Invalid, reason));
            }

            via.push(name);
            let (next, remaining) = self.step(path).await?;
            path = next;
            ttl = ttl.into_iter().chain(remaining).min();
        }
    }

    /// Replaces the name of a path by what it stands for, which may be another name; also returns
    /// the remaining TTL.
    pub async fn step(
        &self,
        path: ContentPath,
    ) -> Result<(ContentPath, Option<Duration>), NameError> {
        let Root::Name(name) = &path.root else {
            return Ok((path, None));
        };

        let (mut next, ttl) = match self.inner.fixed.get(name) {
            Some(fixed) => (fixed.clone(), None),
            None => {
                let Entry {
                    target, expires_at, ..
                } = self.entry(name).await;
                let no_path = || {
                    NameError::unresolved(
                        name,
                        Kind::Corrupt,
                        "its record does not contain a valid path",
                    )
                };
                let next = match target? {
                    Target::Link(path) => path,
                    Target::LastLink(path) if self.accepts_last_link => path,
                    Target::LastLink(_) => self.inner.domains.fresh_link(name).await?.0,
                    Target::Record(record) => {
                        ContentPath::of_record(&record).ok_or_else(no_path)?
                    }
                };
                (next, Some(expires_at.saturating_sub(time::since_boot())))
            }
        };

        next.segments.extend(path.segments);
        Ok((next, ttl))
    }

    /// The newest valid record of a name.
    pub async fn get(&self, name: PeerId) -> Result<Record, NameError> {
        match self.entry(&Name::Key(name)).await.target? {
            Target::Record(record) => Ok(Record::clone(&record)),
            Target::Link(_) | Target::LastLink(_) => unreachable!("only domains have links"),
        }
    }

    /// The cached result for a name, after a lookup if there is none.
    async fn entry(&self, name: &Name) -> Entry {
        if self.fresh {
            self.inner.cache.lock().forget(name);
        }

        let held = if let Name::Key(id) = name {
            self.held(*id)
        } else {
            None
        };
        let slot = self
            .inner
            .cache
            .lock()
            .slot(name, self.reach, &held, time::since_boot());
        slot.get_or_init(|| self.look_up(name, held)).await.clone()
    }

    /// Looks a name up. The future is boxed, because it is large and most callers find their name
    /// in the cache.
    fn look_up<'a>(&'a self, name: &'a Name, held: Option<Bytes>) -> BoxFuture<'a, Entry> {
        async move {
            let (target, ttl) = match name {
                Name::Domain(_) => match self.find_link(name).await {
                    Ok((target, ttl)) => (Ok(target), ttl),
                    Err(error) if error.kind() == Kind::Offline => (Err(error), DNS_ERROR_TTL),
                    Err(error) => (Err(error), NO_LINK_TTL),
                },
                Name::Key(id) => match self.find_record(*id).await {
                    Ok(record) => {
                        let ttl = record.ttl().min(record.remaining(time::unix_ms()));
                        (Ok(Target::Record(Arc::new(record))), ttl)
                    }
                    Err(error) => (Err(error), Duration::ZERO),
                },
            };

            // The failure of `--nocache` must not hide a stale link from other callers.
            let ttl = if self.fresh && target.is_err() {
                Duration::ZERO
            } else {
                ttl
            };
            Entry {
                target,
                expires_at: time::since_boot() + ttl.min(self.max_ttl()),
                held,
            }
        }
        .boxed()
    }

    async fn find_link(&self, domain: &Name) -> Result<(Target, Duration), NameError> {
        let domains = &self.inner.domains;
        if self.fresh {
            let (path, ttl) = domains.fresh_link(domain).await?;
            Ok((Target::Link(path), ttl))
        } else {
            domains.link(domain).await
        }
    }

    async fn find_record(&self, name: PeerId) -> Result<Record, NameError> {
        let row = self
            .inner
            .table
            .get(name)?
            .filter(|row| !row.has_expired(time::unix_ms()));
        let found = match self.routers() {
            Some(routers) if self.fresh => {
                routers.get(name, ROUTING_TIMEOUT, ROUTING_TIMEOUT).await
            }
            // A stored record counts as the first answer, so only a newer one is awaited. For a
            // name that was published elsewhere, the walk of the DHT gets the full time.
            Some(routers)
                if row
                    .as_ref()
                    .is_some_and(|row| row.renewal.is_some() || routers.dht.is_alone()) =>
            {
                routers
                    .get(name, NEWER_RECORD_TIMEOUT, NEWER_RECORD_TIMEOUT)
                    .await
            }
            Some(routers) => {
                routers
                    .get(name, ROUTING_TIMEOUT, NEWER_RECORD_TIMEOUT)
                    .await
            }
            None => Lookup::default(),
        };

        self.newest_known(name, found.newest)?.ok_or_else(|| {
            let searched = self.routers().as_ref().map_or(
                "on this node, and the network was not searched",
                Routers::searched,
            );
            let (kind, when) = if found.timed_out {
                (Kind::Timeout, " in time")
            } else {
                (Kind::NotFound, "")
            };
            NameError::unresolved(
                &Name::Key(name),
                kind,
                format!("no valid record was found{when} {searched}"),
            )
        })
    }

    /// The newest valid record among `found`, which is verified, and those on this node.
    pub(super) fn newest_known(
        &self,
        name: PeerId,
        found: Option<Record>,
    ) -> Result<Option<Record>, NameError> {
        let now_ms = time::unix_ms();
        let stored = self
            .inner
            .table
            .get(name)?
            .filter(|row| !row.has_expired(now_ms))
            .map(|row| row.record);
        let held = self
            .held(name)
            .and_then(|bytes| Record::verified(&name, &bytes, now_ms).ok());

        Ok(self
            .inner
            .cache
            .lock()
            .newest(name, newest([found, held, stored]), now_ms))
    }

    /// The record that this node holds as a DHT server; it may have expired.
    fn held(&self, name: PeerId) -> Option<Bytes> {
        self.inner.dht.as_ref()?.held_value(&dht_key(name))
    }
}
