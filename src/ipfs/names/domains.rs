//! Keeps DNSLink sites up while DNS fails or is slow: their last link is served stale, as in RFC
//! 8767, and lookups of other domains cannot take their permits.

use std::{collections::HashMap, num::NonZeroUsize, sync::Arc, time::Duration};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

use ipfs_kit_base::{HasKind, Kind, Tasks, time};

use super::{
    ContentPath, Name, NameError,
    cache::Target,
    dnslink::{self, Dns, LOOKUP_TIMEOUT},
};

/// Concurrent lookups for each of the three groups of domains; each has its own sockets.
const MAX_LOOKUPS: usize = 64;
const MAX_LINKS: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not zero");
/// How long a link is used beyond its TTL while DNS fails.
const LAST_LINK_TTL: Duration = Duration::from_secs(24 * 3600);
/// How long a caller waits for DNS when there is a stale link.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// The TTL with which a stale link is returned.
const STALE_TTL: Duration = Duration::from_secs(5);

/// A path and its TTL.
type Link = (ContentPath, Duration);

/// Resolves DNSLinks, with separate permits for reserved, known and new domains.
pub(super) struct Domains {
    dns: Dns,
    tasks: Tasks,
    links: Mutex<Links>,
    reserved_lookups: Arc<Semaphore>,
    known_lookups: Arc<Semaphore>,
    new_lookups: Arc<Semaphore>,
}

struct Links {
    /// The operator's domains, which are never evicted.
    reserved: HashMap<Name, Option<LastLink>>,
    others: LruCache<Name, LastLink>,
}

struct LastLink {
    path: ContentPath,
    /// When the link may no longer be served stale, as time since boot.
    expires_at: Duration,
}

impl Domains {
    pub(super) fn new(dns: Dns, tasks: Tasks) -> Arc<Self> {
        let permits = || Arc::new(Semaphore::new(MAX_LOOKUPS));
        let links = Mutex::new(Links {
            reserved: HashMap::new(),
            others: LruCache::sparse(MAX_LINKS),
        });
        Arc::new(Domains {
            dns,
            tasks,
            links,
            reserved_lookups: permits(),
            known_lookups: permits(),
            new_lookups: permits(),
        })
    }

    pub(super) fn reserve(&self, domain: Name) {
        self.links.lock().reserved.entry(domain).or_default();
    }

    /// The link that DNS last returned for a domain, unless it is too old to be served.
    pub(crate) fn last_link(&self, domain: &Name) -> Option<ContentPath> {
        let Links { reserved, others } = &mut *self.links.lock();
        let last = reserved
            .get(domain)
            .map_or_else(|| others.get(domain), Option::as_ref)?;
        (last.expires_at > time::since_boot()).then(|| last.path.clone())
    }

    /// Looks up a domain's link. Falls back on the last link if DNS fails or is slow, but not if
    /// DNS answers that there is none.
    pub(super) async fn link(
        self: &Arc<Self>,
        domain: &Name,
    ) -> Result<(Target, Duration), NameError> {
        let Some(stale) = self.last_link(domain) else {
            let (path, ttl) = self.fresh_link(domain).await?;
            return Ok((Target::Link(path), ttl));
        };

        match timeout(REFRESH_TIMEOUT, self.fresh_link(domain)).await {
            Ok(Ok((path, ttl))) => Ok((Target::Link(path), ttl)),
            Ok(Err(error)) if error.kind() == Kind::NotFound => Err(error),
            _ => Ok((Target::LastLink(stale), STALE_TTL)),
        }
    }

    /// Asks DNS. The lookup outlives its caller, so that a slow server still replaces a stale link.
    pub(crate) async fn fresh_link(self: &Arc<Self>, domain: &Name) -> Result<Link, NameError> {
        let lookup = async {
            let permit = self.permits(domain).acquire_owned().await;
            let (sender, result) = oneshot::channel();
            let domains = self.clone();
            let domain = domain.clone();
            self.tasks.spawn("DNSLink lookup", async move {
                let found = domains.dns.link(&domain).await;
                domains.remember(domain, &found);
                drop(permit);
                let _ = sender.send(found);
            });
            result.await.unwrap_or(Err(NameError::Stopped))
        };

        timeout(LOOKUP_TIMEOUT, lookup)
            .await
            .unwrap_or_else(|_| Err(dnslink::timeout_error(domain)))
    }

    fn permits(&self, domain: &Name) -> Arc<Semaphore> {
        let links = self.links.lock();
        if links.reserved.contains_key(domain) {
            self.reserved_lookups.clone()
        } else if links.others.contains(domain) {
            self.known_lookups.clone()
        } else {
            self.new_lookups.clone()
        }
    }

    /// Updates the last link of a domain from the result of a lookup.
    fn remember(&self, domain: Name, found: &Result<Link, NameError>) {
        let Links { reserved, others } = &mut *self.links.lock();
        let last = match found {
            Ok((path, ttl)) => Some(LastLink {
                path: path.clone(),
                expires_at: time::since_boot() + *ttl + LAST_LINK_TTL,
            }),
            Err(error) if error.kind() == Kind::NotFound => None,
            Err(error) => {
                if matches!(reserved.get(&domain), Some(Some(_))) {
                    warn!(
                        %error,
                        "DNS lookup failed for a gateway site; serving its last link for up to a day"
                    );
                }
                return;
            }
        };

        match (reserved.get_mut(&domain), last) {
            (Some(kept), last) => *kept = last,
            (None, Some(last)) => {
                others.put(domain, last);
            }
            (None, None) => {
                others.pop(&domain);
            }
        }
    }
}
