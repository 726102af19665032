//! Fetches blocks from gateways and HTTP providers, and from the peers that delegated routers name.
//!
//! The Bitswap client treats an HTTP source as a peer, so windows, hedging and reputation apply
//! unchanged. A task for each source ([`source`]) turns a want-have into `HEAD` and a want-block
//! into `GET` ([`request`]).

mod lookup;
mod pace;
mod request;
mod source;

use std::{collections::HashMap, fmt, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};

use ipfs_kit_base::{Multiaddr, PeerId, time};

use super::{
    client::{Fallback, SessionId},
    service::Inner,
};
use crate::routing::http::{Endpoint, HttpRouting};

/// Maximum number of active sources. Configured gateways may exceed it.
const MAX_SOURCES: usize = 256;
/// Maximum number of URLs taken from one provider's record.
const URLS_PER_PROVIDER: usize = 2;
/// Maximum concurrent `HEAD` requests across all providers, which bounds sockets.
const PROVIDER_PROBES: usize = 512;
/// Maximum concurrent `GET` requests across all providers, which bounds sockets and memory.
const PROVIDER_DOWNLOADS: usize = 96;

/// The HTTP sources in use.
pub(super) struct Sources {
    pub routing: HttpRouting,
    /// The sources that have a task. Take this lock before the client's, never after it.
    active: Mutex<HashMap<PeerId, Arc<Source>>>,
    probes: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
}

/// A gateway or an HTTP provider.
struct Source {
    endpoint: Endpoint,
    /// Notified when the client has wantlist entries for this source.
    wake: Notify,
    status: Mutex<SourceStatus>,
}

/// The result of a source's last request, as shown in the error of a failed fetch.
enum SourceStatus {
    NoResponse,
    NotFound,
    /// The last request succeeded, but the source has not sent the missing block.
    NotDelivered,
    /// The request failed with this message.
    Failed(String),
}

impl fmt::Display for SourceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SourceStatus::NoResponse => f.write_str("no response"),
            SourceStatus::NotFound => f.write_str("does not have the block"),
            SourceStatus::NotDelivered => f.write_str("did not send the block"),
            SourceStatus::Failed(failure) => f.write_str(failure),
        }
    }
}

impl Source {
    fn status(&self) -> MutexGuard<'_, SourceStatus> {
        self.status.lock()
    }
}

impl Sources {
    pub(super) fn new(routing: HttpRouting) -> Sources {
        Sources {
            routing,
            active: Mutex::default(),
            probes: Arc::new(Semaphore::new(PROVIDER_PROBES)),
            downloads: Arc::new(Semaphore::new(PROVIDER_DOWNLOADS)),
        }
    }

    fn active(&self) -> MutexGuard<'_, HashMap<PeerId, Arc<Source>>> {
        self.active.lock()
    }

    pub(super) fn wake(&self, id: &PeerId) {
        if let Some(source) = self.active().get(id) {
            source.wake.notify_one();
        }
    }
}

impl Inner {
    /// Turns to the routers and the gateways for sessions whose blocks no peer offers.
    pub(super) fn fall_back(self: &Arc<Self>) {
        let options = self.http.routing.options();
        let has_routers = !self.http.routing.routers().is_empty();
        let has_gateways = !options.gateways.is_empty();
        if !has_routers && !has_gateways {
            return;
        }

        let due =
            self.with_client(|client, now| client.due_fallbacks(has_routers, has_gateways, now));
        for (session, fallback, cid) in due {
            match fallback {
                Fallback::Routers => {
                    self.tasks
                        .spawn("ask routers", lookup::run(self.clone(), session, cid));
                }
                Fallback::Gateways => {
                    for url in &options.gateways {
                        self.add_source(session, url, true);
                    }
                }
            }
        }
    }

    /// Uses the HTTPS addresses of a provider in the DHT, if the profile allows that.
    pub(super) fn add_dht_provider(self: &Arc<Self>, session: SessionId, addrs: &[Multiaddr]) {
        if self.http.routing.options().from_dht {
            self.add_http_provider(session, addrs);
        }
    }

    /// Adds a provider's first HTTPS addresses as sources. Returns how many such addresses it has.
    fn add_http_provider(self: &Arc<Self>, session: SessionId, addrs: &[Multiaddr]) -> usize {
        let urls: Vec<_> = addrs
            .iter()
            .filter_map(|address| self.http.routing.provider_at(address))
            .collect();
        for url in urls.iter().take(URLS_PER_PROVIDER) {
            self.add_source(session, url, false);
        }
        urls.len()
    }

    /// Lets a session use a source, and starts the source's task if it has none.
    fn add_source(self: &Arc<Self>, session: SessionId, endpoint: &Endpoint, is_gateway: bool) {
        let id = endpoint.id();
        let mut active = self.http.active();
        let is_new = !active.contains_key(&id);
        let (score, usable) = self.rating(&id);
        let is_full = is_new && !is_gateway && active.len() >= MAX_SOURCES;
        if is_full || !self.fetching().client.add_source(session, id, is_gateway) {
            return;
        }

        if is_new {
            let source = Arc::new(Source {
                endpoint: endpoint.clone(),
                wake: Notify::new(),
                status: Mutex::new(SourceStatus::NoResponse),
            });
            active.insert(id, source.clone());
            self.fetching()
                .client
                .connected(id, score, usable, time::now());
            self.tasks
                .spawn("http source", source::run(self.clone(), source));
        }
        drop(active);

        self.with_client(|client, _| {
            client.rate(&id, score, usable);
            client.probe_stuck(session);
        });
    }

    /// Removes a source that no session uses; false if one does.
    fn retire_source(&self, id: PeerId) -> bool {
        let mut active = self.http.active();
        let mut fetching = self.fetching();
        let is_unused = !fetching.client.uses_source(id) && fetching.client.is_idle(&id);
        if is_unused {
            active.remove(&id);
            fetching.client.disconnected(&id, time::now());
        }
        is_unused
    }

    /// Describes each HTTP source of a session and its status, for an error message.
    pub(super) fn sources_tried(&self, session: SessionId) -> Vec<String> {
        let ids = self.fetching().client.sources(session);
        let active = self.http.active();

        let describe = |source: &Arc<Source>| match self
            .routing
            .score(&source.endpoint.id())
            .banned_until_ms
        {
            Some(_) => format!("{} (banned)", source.endpoint.origin()),
            None => format!("{} ({})", source.endpoint.origin(), source.status()),
        };
        ids.iter()
            .filter_map(|id| active.get(id))
            .map(describe)
            .collect()
    }
}
