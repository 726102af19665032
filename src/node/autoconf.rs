//! Keeps the public network's bootstrap peers and routers current, from the document that
//! `network.autoconf` names. The repo has a copy of the last one, so a start never waits for it.

use std::{fs::File, path::Path, time::Duration};

use hyper::{StatusCode, Uri, header};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{backoff::Backoff, retry::Retry, spawn_blocking, text_file, time};
use ipfs_kit_config::{
    Retrieval,
    autoconf::{PUBLIC_URL, PublicHosts},
};
use ipfs_kit_ipfs::routing::http::hide_path;
use ipfs_kit_store::write_atomic;
use ipfs_kit_web::{Body, Client, ClientOptions, Request};

use super::{Node, NodeError, bootstrap, retrieval};

const FILE: &str = "autoconf.json";
const MAX_DOCUMENT_BYTES: usize = 1 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 5;
const BACKOFF: Backoff = Backoff {
    base: Duration::from_secs(5),
    max: Duration::from_secs(3600),
};

/// The hosts of a document, as the repo keeps them.
#[derive(Clone, Serialize, Deserialize)]
struct Fetched {
    url: String,
    time_ms: u64,
    hosts: PublicHosts,
}

/// The node's view of the public network's hosts.
pub(super) struct AutoConf {
    retrieval: Retrieval,
    fetched: Mutex<Option<Fetched>>,
}

/// The result of reading the document now.
pub struct Refresh {
    /// The document's URL, for display.
    pub url: String,
    pub outcome: Result<PublicHosts, String>,
    /// When the hosts in use were fetched; `None` for the built-in ones.
    pub fetched_ms: Option<u64>,
}

impl AutoConf {
    /// Reads the repo's copy. A damaged one, or that of another URL, is left for the next fetch to
    /// replace.
    pub(crate) fn load(folder: &Path, retrieval: &Retrieval) -> Self {
        let read = |url: &String| {
            let file = File::open(folder.join(FILE)).ok()?;
            let bytes = text_file::read_bytes(file, MAX_DOCUMENT_BYTES as u64).ok()?;
            let fetched: Fetched = serde_json::from_slice(&bytes).ok()?;
            (fetched.url == *url).then_some(fetched)
        };

        AutoConf {
            fetched: Mutex::new(retrieval.autoconf.as_ref().and_then(read)),
            retrieval: retrieval.clone(),
        }
    }

    /// The hosts of the last document, or else the built-in ones.
    pub(crate) fn hosts(&self) -> PublicHosts {
        let fetched = self.fetched.lock().clone();
        fetched.map_or_else(PublicHosts::built_in, |fetched| fetched.hosts)
    }

    /// How long the last document stays current. A time in the future comes from a wrong clock.
    fn time_left(&self) -> Duration {
        let left_ms = self.fetched.lock().as_ref().and_then(|fetched| {
            let age_ms = time::unix_ms().checked_sub(fetched.time_ms)?;
            fetched.hosts.ttl.saturating_mul(1_000).checked_sub(age_ms)
        });
        Duration::from_millis(left_ms.unwrap_or(0))
    }
}

/// Fetches a document, and follows redirects that keep the URL's scheme.
async fn fetch(client: &Client, url: &str) -> Result<PublicHosts, String> {
    let mut location = url::Url::parse(url).map_err(|error| error.to_string())?;

    for _ in 0..=MAX_REDIRECTS {
        let mut request = Request::new(Body::empty());
        let uri = location.as_str().parse::<Uri>();
        *request.uri_mut() = uri.map_err(|error| error.to_string())?;
        let response = client
            .send(request)
            .await
            .map_err(|error| error.to_string())?;

        let status = response.status();
        if status == StatusCode::OK {
            let reading = ipfs_kit_web::to_bytes(response.into_body(), MAX_DOCUMENT_BYTES).await;
            let json = reading.map_err(|_| "it broke off, or is larger than 1 MiB")?;
            return PublicHosts::parse(&json, url);
        }

        let target = response.headers().get(header::LOCATION);
        let target = target.and_then(|target| location.join(target.to_str().ok()?).ok());
        location = target
            .filter(|target| status.is_redirection() && target.scheme() == location.scheme())
            .ok_or_else(|| format!("the server answered {status}"))?;
    }
    Err("it has too many redirects".into())
}

impl Node {
    /// The URL of the document, if the node is part of the public network and uses its hosts.
    fn autoconf_url(&self) -> Option<&String> {
        let retrieval = &self.inner.autoconf.retrieval;
        let network = self.network().ok()?;
        let is_used = network.has_auto || retrieval.has_auto_routers();
        let is_wanted = is_used && network.connectivity.is_public_network();
        retrieval.autoconf.as_ref().filter(|_| is_wanted)
    }

    /// Fetches the document whenever the last one is outdated, until the node stops.
    pub(super) async fn follow_autoconf(self) {
        let mut retry = Retry::new(BACKOFF);
        let mut has_warned = false;

        loop {
            tokio::time::sleep(self.inner.autoconf.time_left()).await;
            match Box::pin(self.refresh_autoconf()).await {
                Some(Refresh { outcome: Ok(_), .. }) => {
                    retry.reset();
                    has_warned = false;
                }
                Some(Refresh {
                    url,
                    outcome: Err(reason),
                    ..
                }) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        warn!(
                            url,
                            reason, "failed to read `network.autoconf`; this node keeps trying"
                        );
                    }
                    retry.wait().await;
                }
                // `bootstrap add auto` can make the document needed later.
                None => tokio::time::sleep(BACKOFF.max).await,
            }
        }
    }

    /// Fetches the document now, and uses its hosts. `None` if the node uses no document.
    pub async fn refresh_autoconf(&self) -> Option<Refresh> {
        let url = self.autoconf_url()?;
        let outcome = self.fetch_and_adopt(url).await;

        let fetched = self.inner.autoconf.fetched.lock();
        Some(Refresh {
            url: if url == PUBLIC_URL {
                url.clone()
            } else {
                hide_path(url)
            },
            outcome,
            fetched_ms: fetched.as_ref().map(|fetched| fetched.time_ms),
        })
    }

    async fn fetch_and_adopt(&self, url: &str) -> Result<PublicHosts, String> {
        let options = ClientOptions {
            ca_file: retrieval::ca_file(&self.inner.autoconf.retrieval, self.repo()),
            uses_https_proxy: true,
            ..ClientOptions::default()
        };
        let client = Client::new(options).map_err(|error| error.to_string())?;
        let fetching = tokio::time::timeout(FETCH_TIMEOUT, fetch(&client, url));
        let hosts = fetching.await.map_err(|_| "it did not arrive in time")??;

        let fetched = Fetched {
            url: url.into(),
            time_ms: time::unix_ms(),
            hosts: hosts.clone(),
        };
        let node = self.clone();
        let adopting = spawn_blocking(move || node.adopt(fetched)).await;
        adopting
            .map_err(|_| "the node is stopping")?
            .map_err(|error| error.to_string())?;
        Ok(hosts)
    }

    /// Uses a document's hosts from now on, and keeps a copy. Blocking.
    fn adopt(&self, fetched: Fetched) -> Result<(), NodeError> {
        let _guard = self.inner.bootstrap_lock.lock();
        let json = serde_json::to_vec(&fetched).expect("plain data becomes JSON");
        if let Err(error) = write_atomic(&self.repo().dir().join(FILE), &json) {
            warn!(%error, "failed to keep a copy of `network.autoconf`; the next start fetches it");
        }

        let AutoConf { retrieval, .. } = &self.inner.autoconf;
        let hosts = fetched.hosts.clone();
        *self.inner.autoconf.fetched.lock() = Some(fetched);

        let online = self.online()?;
        let bootstrap::Network { connectivity, .. } = self.network()?;
        let routers = retrieval.http_options(&connectivity, &hosts)?.routers;
        online.exchange.http().set_routers(routers);
        retrieval::set_routers(self.name_service(), Some(online));
        online
            .net
            .discovery()
            .set_bootstrap_peers(connectivity.bootstrap);
        Ok(())
    }
}
