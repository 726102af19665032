//! Checks and restarts the backends: the services that content is stored in or comes from.

use std::{io::Write, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Kind, PeerId, id_text, spawn_blocking, time};
use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::routing::{Observation, http::Service};
use ipfs_kit_net::PeerEvent;
use ipfs_kit_store::Repo;

use super::{DiagnosisError, failed, invalid};
use crate::{Node, NodeError, Online};

/// Time limit of a check, and of the dials of a restart.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
const CONCURRENT_DIALS: usize = 32;
/// With less free space than this, the storage counts as full.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// The result of a backend's check.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Backend {
    /// `storage`, `ipfs`, `dht`, `cluster`, `api`, or the URL of a gateway or router
    pub name: String,
    /// `ok`, `failed`, or `idle` when it has nothing to work with
    pub status: String,
    /// Details of the result
    pub detail: String,
    /// How long the check took
    pub time_ms: u64,
}

/// The [`Backend::status`] of a failed check.
const FAILED: &str = "failed";
/// The `status` of a backend that has nothing to work with.
const IDLE: &str = "idle";

/// The outcome of a check, with its details.
enum Finding {
    Works(String),
    Idle(&'static str),
    Fails(String),
}

type Checked = Result<Finding, DiagnosisError>;

impl Backend {
    /// A backend whose state needs no check.
    pub fn known(name: &str, works: bool, detail: String) -> Backend {
        Backend::new(
            name,
            if works {
                Finding::Works(detail)
            } else {
                Finding::Fails(detail)
            },
            Duration::ZERO,
        )
    }

    fn new(name: &str, finding: Finding, took: Duration) -> Backend {
        let (status, detail) = match finding {
            Finding::Works(detail) => ("ok", detail),
            Finding::Idle(detail) => (IDLE, detail.to_owned()),
            Finding::Fails(detail) => (FAILED, detail),
        };
        Backend {
            name: name.to_owned(),
            status: status.to_owned(),
            detail,
            time_ms: took.as_millis() as u64,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.status == IDLE
    }

    pub fn has_failed(&self) -> bool {
        self.status == FAILED
    }
}

impl Node {
    /// Checks all backends at once.
    pub async fn check_backends(&self) -> Result<Vec<Backend>, NodeError> {
        let online = self.online()?;
        let services = online.exchange.http().services();
        let mut checks = vec![
            check("storage", storage(self.repo()).boxed()),
            check("ipfs", swarm(online).boxed()),
            check("dht", dht(online).boxed()),
            check("cluster", cluster(online).boxed()),
        ];
        for service in &services {
            checks.push(check(
                service.endpoint.origin(),
                probe(online, service)
                    .map(|found| found.map(Finding::Works))
                    .boxed(),
            ));
        }
        Ok(join_all(checks).await)
    }

    /// Restarts a backend or reconnects to a peer now, instead of waiting for its next retry.
    /// Returns a description of the result.
    pub async fn restart_backend(&self, name: &str) -> Result<String, DiagnosisError> {
        let online = self.online().map_err(failed)?;
        let mut probed = Vec::new();
        // One host may be both a router and a gateway.
        for service in online.exchange.http().services() {
            if service.endpoint.origin() == name.trim_end_matches('/') {
                probed.push(probe(online, &service).await?);
            }
        }

        match name {
            _ if !probed.is_empty() => Ok(probed.join("; ")),
            "ipfs" => Ok(restart_swarm(online).await),
            "dht" => {
                online.net.dht().bootstrap().await.map_err(failed)?;
                online.routing.reprovide();
                Ok("refreshed the routing table; announcing all roots again".into())
            }
            "cluster" => {
                online.cluster.retry_pins().await.map_err(failed)?;
                Ok("all members are retrying their failed copies".into())
            }
            "storage" => Err(invalid(
                "the storage restarts only with the daemon; check it with `ipfs-kit repo verify`",
            )),
            _ => match id_text::decode(name) {
                Ok(peer) => reconnect(online, peer).await,
                Err(_) => Err(invalid(format!(
                    "unknown backend `{name:.80}`; list them with `ipfs-kit backend health`"
                ))),
            },
        }
    }
}

async fn check(name: &str, checking: BoxFuture<'_, Checked>) -> Backend {
    let began = time::now();
    let finding = match tokio::time::timeout(CHECK_TIMEOUT, checking).await {
        Ok(checked) => checked.unwrap_or_else(|error| Finding::Fails(error.to_string())),
        Err(_) => Finding::Fails(format!("timed out after {CHECK_TIMEOUT:?}")),
    };
    Backend::new(name, finding, began.elapsed())
}

async fn storage(repo: &Repo) -> Checked {
    let blocks = repo.blocks();
    let scratch = repo.scratch().map_err(failed)?;
    blocks.sync().await.map_err(failed)?;

    let probe = spawn_blocking(move || {
        let mut file = tempfile::tempfile_in(scratch)?;
        file.write_all(&[0; 4096]).and_then(|()| file.sync_data())
    });
    probe
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(failed)?;

    let below_limit = blocks
        .limit()
        .unwrap_or(u64::MAX)
        .saturating_sub(blocks.stat().disk_bytes);
    Ok(match below_limit.min(repo.free_bytes().map_err(failed)?) {
        ..MIN_FREE_BYTES => Finding::Fails(
            "storage is full; run `ipfs-kit repo gc`, raise `storage.max` or free disk space"
                .into(),
        ),
        free => Finding::Works(format!("a write was synced; {} MiB free", free >> 20)),
    })
}

async fn swarm(Online { net, routing, .. }: &Online) -> Checked {
    let connected = net.peers().connected();
    let expects_peers =
        !net.discovery().bootstrap_peers().is_empty() || !net.discovery().peering().is_empty();
    let usable = connected
        .iter()
        .filter(|info| routing.usable(&info.peer))
        .count();

    Ok(match connected.len() {
        0 if expects_peers => Finding::Fails(
            "no bootstrap or peering peer is reachable; see `ipfs-kit doctor`".into(),
        ),
        0 => Finding::Idle("no peer is connected"),
        _ if usable == 0 => Finding::Fails(
            "all connected peers have failed recently; see `ipfs-kit route stat`".into(),
        ),
        all => Finding::Works(format!("{usable} of {all} connected peers are usable")),
    })
}

async fn dht(Online { net, .. }: &Online) -> Checked {
    if net.dht().is_alone() {
        return Ok(Finding::Idle("no DHT server is known"));
    }

    let key = net.local_peer().to_bytes();
    let closest = net.dht().closest_peers(&key).await.map_err(failed)?;
    Ok(match closest.len() {
        0 => Finding::Fails("no DHT server answers".into()),
        servers => Finding::Works(format!("servers found by a lookup: {servers}")),
    })
}

async fn cluster(online: &Online) -> Checked {
    let status = match online.cluster.status().await {
        Err(ClusterError::NotMember) => return Ok(Finding::Idle("this node is in no cluster")),
        status => status.map_err(failed)?,
    };
    Ok(match status.leader {
        Some(leader) => Finding::Works(format!("the leader {leader} answers")),
        None => Finding::Fails("there is no leader; see `ipfs-kit cluster status`".into()),
    })
}

/// Probes a gateway or router. A response ends its backoff.
async fn probe(online: &Online, service: &Service) -> Result<String, DiagnosisError> {
    let kind = service.kind;
    let problem = match online.exchange.http().probe(service).await {
        Ok(_) if online.routing.usable(&service.endpoint.id()) => {
            return Ok(format!("the {kind} answers"));
        }
        Ok(_) => "it answers, but is banned; see `ipfs-kit route stat`".to_owned(),
        Err(failure) => failure.to_string(),
    };
    Err(DiagnosisError {
        kind: Kind::Offline,
        message: format!("the {kind}: {problem}"),
    })
}

/// Ends a peer's backoff with an observation that changes neither its score nor its ban.
fn end_backoff(online: &Online, peer: PeerId) {
    online.routing.note(peer, Observation::DontHave);
}

/// Ends all backoffs, and dials the bootstrap and peering peers. Open connections stay, because
/// those between masters carry the Raft log.
async fn restart_swarm(online: &Online) -> String {
    let peers = online.net.peers();
    let discovery = online.net.discovery();
    let mut waiting = online.routing.scores();
    waiting.retain(|(_, score)| score.retry_at_ms.is_some());
    for (peer, _) in &waiting {
        end_backoff(online, *peer);
    }

    let bootstrap = discovery
        .bootstrap_peers()
        .into_iter()
        .map(|address| peers.connect(address).map(drop).boxed());
    let peering = discovery
        .peering()
        .into_iter()
        .map(|(peer, addrs)| peers.connect_peer(peer, addrs).map(drop).boxed());
    let dials: Vec<BoxFuture<'_, ()>> = bootstrap.chain(peering).collect();
    let dialled = dials.len();
    let dialling = stream::iter(dials)
        .buffer_unordered(CONCURRENT_DIALS)
        .count()
        .boxed();
    let _ = tokio::time::timeout(CHECK_TIMEOUT, dialling).await;

    let ended = waiting.len();
    let connected = peers.connected().len();
    format!(
        "backoffs ended: {ended}; bootstrap and peering peers dialled: {dialled}; \
         peers connected: {connected}"
    )
}

async fn reconnect(online: &Online, peer: PeerId) -> Result<String, DiagnosisError> {
    let peers = online.net.peers();
    let mut events = peers.subscribe();
    peers.disconnect(peer);
    let closed = async {
        while peers.is_connected(&peer)
            && events
                .recv()
                .await
                .is_ok_and(|event| event != PeerEvent::Disconnected(peer))
        {}
    };
    let _ = tokio::time::timeout(CHECK_TIMEOUT, closed).await;

    online.net.dht().connect(peer).await.map_err(failed)?;
    end_backoff(online, peer);
    Ok("reconnected to the peer, and reset its backoff".into())
}
