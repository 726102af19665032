//! Fetches blocks from gateways and HTTP providers, and from the peers that delegated routers name.
//!
//! The Bitswap client treats an HTTP source as a peer, so windows, hedging and reputation apply
//! unchanged. A task for each source ([`source`]) turns a want-have into `HEAD` and a want-block
//! into `GET` ([`request`]).

mod lookup;
mod pace;
mod request;
mod source;

use std::{collections::HashMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};

use super::{
    client::{Fallback, SessionId},
    service::Inner,
};
use crate::{
    base::{Multiaddr, PeerId, time},
    routing::http::{Endpoint, HttpRouting},
};

/// Most sources in use; the gateways are added beyond that.
const MAX_SOURCES: usize = 256;
/// Most URLs taken from one provider's record.
const URLS_PER_PROVIDER: usize = 2;
/// Requests to all providers together, which bound sockets and memory: `HEAD`, and `GET`.
const PROVIDER_PROBES: usize = 512;
const PROVIDER_DOWNLOADS: usize = 96;

/// The HTTP sources in use.
pub(super) struct Sources {
    pub routing: HttpRouting,
    /// Locked before the client, never after it.
    active: Mutex<HashMap<PeerId, Arc<Source>>>,
    probes: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
}

struct Source {
    endpoint: Endpoint,
    /// Notified when the client has wantlist entries for it.
    wake: Notify,
    /// Its last answer in words, for the error of a fetch.
    status: Mutex<String>,
}

impl Source {
    fn status(&self) -> MutexGuard<'_, String> {
        self.status.lock()
    }
}

impl Sources {
    pub(super) fn new(routing: HttpRouting) -> Sources {
        let [probes, downloads] =
            [PROVIDER_PROBES, PROVIDER_DOWNLOADS].map(|limit| Arc::new(Semaphore::new(limit)));
        Sources {
            routing,
            active: Mutex::default(),
            probes,
            downloads,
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
        let routers = !options.routers.is_empty();
        let gateways = !options.gateways.is_empty();
        if !routers && !gateways {
            return;
        }
        for (session, fallback, cid) in
            self.with_client(|client, now| client.due_fallbacks(routers, gateways, now))
        {
            match fallback {
                Fallback::Routers => drop(
                    self.tasks
                        .spawn("ask routers", lookup::run(self.clone(), session, cid)),
                ),
                Fallback::Gateways => options
                    .gateways
                    .iter()
                    .for_each(|url| self.add_source(session, url, true)),
            }
        }
    }

    /// Uses the HTTPS addresses of a provider in the DHT, if the profile allows that.
    pub(super) fn add_dht_provider(self: &Arc<Self>, session: SessionId, addrs: &[Multiaddr]) {
        if self.http.routing.options().from_dht {
            self.add_http_provider(session, addrs);
        }
    }

    /// Returns how many of the addresses are those of HTTPS.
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
            let status = Mutex::new("it has not answered".into());
            let source = Arc::new(Source {
                endpoint: endpoint.clone(),
                wake: Notify::new(),
                status,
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

    /// Each HTTP source of a session, with its last answer.
    pub(super) fn sources_tried(&self, session: SessionId) -> Vec<String> {
        let ids = self.fetching().client.sources(session);
        let active = self.http.active();
        let describe = |source: &Arc<Source>| match self
            .routing
            .score(&source.endpoint.id())
            .banned_until_ms
        {
            Some(_) => format!("{} (it is banned)", source.endpoint.origin()),
            None => format!("{} ({})", source.endpoint.origin(), source.status()),
        };
        ids.iter()
            .filter_map(|id| active.get(id))
            .map(describe)
            .collect()
    }
}
