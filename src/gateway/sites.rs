//! Which hosts are DNSLink sites, without making stored content wait for DNS.

use std::{
    num::NonZeroUsize,
    time::{Duration, Instant},
};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use crate::{
    base::time,
    config::gateway::{HostKind, Hosts},
    names::{ContentPath, Name, Names, Root},
};

/// How long a content path waits to learn whether its host is a site.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long further requests do not wait, after one has in vain.
const SILENT_TTL: Duration = Duration::from_secs(30);
const MAX_HOSTS: NonZeroUsize = NonZeroUsize::new(1024).expect("it is not 0");

pub struct Sites {
    names: Names,
    /// When DNS last failed to answer for a host in time.
    silent: Mutex<LruCache<Name, Instant>>,
}

impl Sites {
    /// Also shields the listed sites from the lookups that visitors cause.
    pub fn new(names: Names, hosts: &Hosts) -> Self {
        let listed = hosts
            .known
            .iter()
            .filter(|(_, kind)| *kind == HostKind::DnsLink);
        for domain in listed.filter_map(|(host, _)| Name::parse(host).ok()) {
            names.reserve(domain);
        }
        Sites {
            names,
            silent: Mutex::new(LruCache::sparse(MAX_HOSTS)),
        }
    }

    /// Whether an unlisted host has a DNSLink, as far as is known soon. A late answer counts for
    /// later requests.
    pub async fn is_site(&self, host: &Name) -> bool {
        if self.names.has_link(host) {
            return true;
        }
        if self
            .silent()
            .get(host)
            .is_some_and(|since| since.elapsed() < SILENT_TTL)
        {
            return false;
        }

        let lookup = self.names.step(ContentPath {
            root: Root::Name(host.clone()),
            segments: Vec::new(),
        });
        let Ok(link) = tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(lookup)).await else {
            self.silent().put(host.clone(), time::now());
            return false;
        };
        link.is_ok()
    }

    fn silent(&self) -> MutexGuard<'_, LruCache<Name, Instant>> {
        self.silent.lock()
    }
}
