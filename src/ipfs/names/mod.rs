//! Names whose content can change: IPNS, its keys, and DNSLink.
//!
//! The HTTP API and the gateway resolve names here, so `content` sees only CIDs. Invariants: every
//! record from outside is verified; a record is durable before it leaves the node; the sequence
//! number of a name never goes back; no record is used past its expiry, and a DNSLink past its TTL
//! only while DNS fails. Start with `resolve.rs` and `publish.rs`; `service.rs` republishes, and
//! `base::ipns` has the format of records.

mod cache;
mod dnslink;
mod domains;
mod error;
#[cfg(any(fuzzing, test))]
pub mod fuzz;
mod key_format;
mod keys;
mod options;
mod path;
mod publish;
mod resolve;
mod routers;
mod service;
mod table;
mod transfer;

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;

use ipfs_kit_base::{Tasks, spawn_blocking};
use ipfs_kit_net::{Dht, Net};
use ipfs_kit_store::{Keys, Repo};

pub use error::NameError;
pub use key_format::to_pem;
pub use keys::{KeyInfo, Keyring, export_key};
pub use options::{NameOptions, PublishOptions};
pub use path::{ContentPath, Name, Root};
pub use publish::Published;
pub use routers::{Copies, RecordRouter};
pub use transfer::ExportedName;

use self::{
    cache::Cache,
    dnslink::Dns,
    domains::Domains,
    routers::{Reach, Routers},
    service::Schedule,
    table::Table,
};
pub use ipfs_kit_base::ipns::{MAX_RECORD_BYTES, Record};

/// The names and keys of a node. Cheap to clone.
#[derive(Clone)]
pub struct Names {
    inner: Arc<Inner>,
    reach: Reach,
    /// Whether lookups bypass the cache; see [`Names::fresh`].
    fresh: bool,
    /// See [`Names::for_sites`].
    accepts_last_link: bool,
}

struct Inner {
    keys: Mutex<Keyring>,
    table: Table,
    schedule: Schedule,
    cache: Mutex<Cache>,
    fixed: HashMap<Name, ContentPath>,
    domains: Arc<Domains>,
    max_ttl: Duration,
    dht: Option<Dht>,
    delegated: Mutex<Vec<Arc<dyn RecordRouter>>>,
    /// Keeps the repo locked while a blocking call uses its files.
    _repo: Repo,
}

impl Names {
    /// Starts the name service. With a network, it republishes the repo's records until `tasks`
    /// stop.
    pub fn start(repo: &Repo, net: Option<&Net>, options: NameOptions, tasks: &Tasks) -> Names {
        let inner = Inner {
            keys: Mutex::new(Keyring {
                own: repo.keypair().clone(),
                store: Keys::of(repo.dir()),
            }),
            table: Table::new(repo.state().clone()),
            schedule: Schedule::default(),
            cache: Mutex::new(Cache::new()),
            fixed: options.fixed,
            domains: Domains::new(Dns::new(options.dns_servers), tasks.clone()),
            max_ttl: options.max_ttl,
            dht: net.map(|net| net.dht().separate()),
            delegated: Mutex::default(),
            _repo: repo.clone(),
        };
        let names = Names {
            inner: Arc::new(inner),
            reach: Reach::All,
            fresh: false,
            accepts_last_link: false,
        };

        if let Some(net) = net {
            tasks.spawn(
                "republishing names",
                service::run(names.clone(), net.peers().subscribe()),
            );
        }
        names
    }

    /// Replaces the routers.
    pub fn set_routers(&self, routers: Vec<Arc<dyn RecordRouter>>) {
        *self.inner.delegated.lock() = routers;
    }

    /// Marks a domain as the operator's: lookups of others neither delay its own nor evict its last
    /// link.
    pub fn reserve(&self, domain: Name) {
        self.inner.domains.reserve(domain);
    }

    /// Whether a domain is known to have a DNSLink, without a lookup.
    pub fn has_link(&self, domain: &Name) -> bool {
        self.inner.fixed.contains_key(domain) || self.inner.domains.last_link(domain).is_some()
    }

    /// The longest time for which any cache is to keep a name.
    pub fn max_ttl(&self) -> Duration {
        self.inner.max_ttl
    }

    /// A handle that asks neither the DHT nor routers. It still asks DNS.
    pub fn local(&self) -> Names {
        Names {
            reach: Reach::Local,
            ..self.clone()
        }
    }

    /// A handle for serving as a router: two nodes that delegate to each other must not pass a
    /// request back and forth.
    pub fn without_routers(&self) -> Names {
        Names {
            reach: self.reach.min(Reach::Dht),
            ..self.clone()
        }
    }

    /// A handle that bypasses the cache, and waits for all answers of a lookup.
    pub fn fresh(&self) -> Names {
        Names {
            fresh: true,
            ..self.clone()
        }
    }

    /// A handle that uses a domain's last link while DNS fails or is slow. That keeps a site up,
    /// but may be outdated.
    pub fn for_sites(&self) -> Names {
        Names {
            accepts_last_link: true,
            ..self.clone()
        }
    }

    /// Runs `work` with exclusive access to the keys, on a thread that may block.
    pub async fn keys<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Keyring) -> Result<T, NameError> + Send + 'static,
    ) -> Result<T, NameError> {
        self.blocking(|inner| work(&mut inner.keys.lock())).await
    }

    /// The routers that this handle may use, or `None` if it does not use the network.
    fn routers(&self) -> Option<Routers> {
        let dht = self.inner.dht.clone()?;
        let delegated = match self.reach {
            Reach::Local => return None,
            Reach::Dht => Vec::new(),
            // A record contains a CID, which a private node must not reveal.
            Reach::All if dht.is_private() => Vec::new(),
            Reach::All => self.inner.delegated.lock().clone(),
        };
        Some(Routers { dht, delegated })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> Result<T, NameError> + Send + 'static,
    ) -> Result<T, NameError> {
        let inner = self.inner.clone();
        match spawn_blocking(move || work(&inner)).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => Err(NameError::Stopped),
        }
    }
}
