//! Which hosts are DNSLink sites, without making stored content wait for DNS.

use std::{
    num::NonZeroUsize,
    time::{Duration, Instant},
};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::time;
use ipfs_kit_config::gateway::{HostKind, Hosts};
use ipfs_kit_ipfs::names::{ContentPath, Name, Names, Root};

/// How long a content path waits to learn whether its host is a site.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// After a lookup has timed out, how long requests for that host skip the lookup.
const LOOKUP_COOLDOWN: Duration = Duration::from_secs(30);
const MAX_HOSTS: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not 0");

pub(crate) struct Sites {
    names: Names,
    /// When DNS last failed to answer for a host in time.
    timed_out: Mutex<LruCache<Name, Instant>>,
}

impl Sites {
    /// Also reserves the listed sites in `names`, so that visitors' lookups cannot crowd them out.
    pub(super) fn new(names: Names, hosts: &Hosts) -> Self {
        let listed = hosts
            .known
            .iter()
            .filter(|(_, kind)| *kind == HostKind::DnsLink);
        for domain in listed.filter_map(|(host, _)| Name::parse(host).ok()) {
            names.reserve(domain);
        }

        Sites {
            names,
            timed_out: Mutex::new(LruCache::sparse(MAX_HOSTS)),
        }
    }

    /// Whether an unlisted host has a DNSLink. Waits at most [`LOOKUP_TIMEOUT`]; a late answer is
    /// used for later requests.
    pub(crate) async fn is_site(&self, host: &Name) -> bool {
        if self.names.has_link(host) {
            return true;
        }
        if self
            .timed_out()
            .get(host)
            .is_some_and(|since| since.elapsed() < LOOKUP_COOLDOWN)
        {
            return false;
        }

        let lookup = self.names.step(ContentPath {
            root: Root::Name(host.clone()),
            segments: Vec::new(),
        });
        let Ok(link) = tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(lookup)).await else {
            self.timed_out().put(host.clone(), time::now());
            return false;
        };
        link.is_ok()
    }

    fn timed_out(&self) -> MutexGuard<'_, LruCache<Name, Instant>> {
        self.timed_out.lock()
    }
}
