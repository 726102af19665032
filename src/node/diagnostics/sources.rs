//! The sources of content, ranked by their reputation, with the reasons.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt, StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Cid, OrderBy, PeerId, time};
use ipfs_kit_ipfs::routing::CandidateSource;
use ipfs_kit_net::Audience;

use crate::{Node, NodeError, Online};

/// The maximum number of provider records that are read for one CID.
const MAX_PROVIDERS: usize = 32;

/// Why a peer is considered as a source of a CID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    Announced,
    Hint,
    ClusterCopy,
    Router,
    /// The peer is merely connected, or is a configured gateway.
    Guess,
}

impl Evidence {
    fn describe(self) -> &'static str {
        match self {
            Evidence::Announced => "has announced it",
            Evidence::Hint => "was named as a holder",
            Evidence::ClusterCopy => "holds the cluster's copy",
            Evidence::Router => "is named by a router",
            Evidence::Guess => "may have it",
        }
    }
}

/// A peer or gateway that content comes from.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Source {
    /// Peer ID, or the URL of a gateway
    pub id: String,
    /// Reputation from 0 to 1; 0.5 if unknown
    pub score: f64,
    /// Whether it is neither banned nor waiting after a failure
    pub usable: bool,
    /// Why it has this rank
    pub reasons: Vec<String>,
}

/// The sources of a CID.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ContentRoute {
    /// The CID
    pub cid: String,
    /// Whether its block is stored here
    pub local: bool,
    /// Whether the search has ended within its time limit
    pub complete: bool,
    /// The sources, best first
    pub sources: Vec<Source>,
}

/// All observed sources, and what Bitswap has received since the daemon's start.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RouteStats {
    /// Connected peers
    pub peers: usize,
    /// Known DHT servers
    pub dht_servers: usize,
    /// Wanted blocks that were received since the daemon's start
    pub blocks_received: u64,
    /// Total size of the received blocks
    pub bytes_received: u64,
    /// Blocks that were received again
    pub duplicate_blocks: u64,
    /// The sources, best first
    pub sources: Vec<Source>,
}

impl Node {
    /// Searches the sources of `cid` for up to `limit`, and fetches nothing. Those known to have it
    /// come before guesses.
    pub async fn rank_sources(&self, cid: Cid, limit: Duration) -> Result<ContentRoute, NodeError> {
        let online = self.online()?;
        let mut found = BTreeMap::<PeerId, Vec<Evidence>>::new();
        let searching = async {
            let mut leads = leads(online, cid).await;
            while let Some((peer, evidence)) = leads.next().await {
                let reasons = found.entry(peer).or_default();
                if evidence != Evidence::Guess && !reasons.contains(&evidence) {
                    reasons.push(evidence);
                }
            }
        };
        let complete = tokio::time::timeout(limit, searching).await.is_ok();

        found.remove(&self.peer_id());
        let mut peers: Vec<PeerId> = found.keys().copied().collect();
        online.routing.rank(&mut peers);
        peers.order_by_key(|peer| (!online.routing.usable(peer), found[peer].is_empty()));

        let described = |peer| {
            source(
                online,
                peer,
                if found[&peer].is_empty() {
                    &[Evidence::Guess]
                } else {
                    &found[&peer][..]
                },
            )
        };
        let sources = peers.into_iter().map(described).collect();
        Ok(ContentRoute {
            cid: cid.to_string(),
            local: self.repo().blocks().has(&cid).await?,
            complete,
            sources,
        })
    }

    pub fn route_stats(&self) -> Result<RouteStats, NodeError> {
        let online = self.online()?;
        let mut peers: Vec<PeerId> = online
            .routing
            .scores()
            .into_iter()
            .map(|(peer, _)| peer)
            .collect();
        online.routing.rank(&mut peers);

        let received = online.exchange.stat();
        Ok(RouteStats {
            peers: online.net.peers().connected().len(),
            dht_servers: online.net.dht().routing_table_size(),
            blocks_received: received.blocks_received,
            bytes_received: received.bytes_received,
            duplicate_blocks: received.duplicate_blocks,
            sources: peers
                .into_iter()
                .map(|peer| source(online, peer, &[]))
                .collect(),
        })
    }
}

/// Peers that may have `cid`, each as often as there is a reason.
async fn leads(online: &Online, cid: Cid) -> stream::BoxStream<'_, (PeerId, Evidence)> {
    let audience = online.exchange.audience_of(cid).await;
    let candidates = ReceiverStream::new(online.routing.find(&cid, audience)).map(|candidate| {
        match candidate.source {
            CandidateSource::Dht { .. } => (candidate.peer, Evidence::Announced),
            CandidateSource::Hint => (candidate.peer, Evidence::Hint),
            CandidateSource::Connected => (candidate.peer, Evidence::Guess),
        }
    });

    // That search names each peer once, and so hides the records of those that have delivered
    // before.
    let records = online
        .net
        .dht()
        .for_audience(audience)
        .find_providers(&cid.hash().to_bytes(), MAX_PROVIDERS)
        .await;
    let records = ReceiverStream::new(records).map(|record| (record.peer, Evidence::Announced));

    let holders = online.cluster.pin_status(cid).map(|status| {
        let mut copies = status
            .ok()
            .flatten()
            .map(|status| status.replicas)
            .unwrap_or_default();
        copies.retain(|copy| copy.is_pinned());
        stream::iter(copies).map(|copy| (copy.peer, Evidence::ClusterCopy))
    });

    let outside = match audience {
        Audience::Members => stream::empty().boxed(),
        Audience::Everyone => over_http(online, cid),
    };

    stream::select_all([
        candidates.boxed(),
        records.boxed(),
        holders.flatten_stream().boxed(),
        outside,
    ])
    .boxed()
}

/// The providers that routers name, and the operator's gateways. Those are not asked, since they
/// would fetch the content.
fn over_http(online: &Online, cid: Cid) -> stream::BoxStream<'_, (PeerId, Evidence)> {
    let http = online.exchange.http();
    let gateways: Vec<_> = http
        .options()
        .gateways
        .iter()
        .map(|gateway| (gateway.id(), Evidence::Guess))
        .collect();

    let named = http
        .providers_at_routers(&cid)
        .take(MAX_PROVIDERS)
        .map(move |record| {
            let endpoint = record
                .addrs
                .iter()
                .find_map(|address| http.provider_at(address));
            (
                endpoint.map_or(record.peer, |endpoint| endpoint.id()),
                Evidence::Router,
            )
        });
    stream::iter(gateways).chain(named).boxed()
}

fn source(online: &Online, peer: PeerId, evidence: &[Evidence]) -> Source {
    let score = online.routing.score(&peer);
    let connected = online
        .net
        .peers()
        .is_connected(&peer)
        .then_some("connected");
    let reasons = evidence
        .iter()
        .map(|evidence| evidence.describe())
        .chain(connected)
        .map(str::to_owned)
        .chain(score.reasons(time::unix_ms()));

    Source {
        id: online
            .exchange
            .http()
            .describe(&peer)
            .unwrap_or_else(|| peer.to_string()),
        score: (score.value * 1000.0).round() / 1000.0,
        usable: online.routing.usable(&peer),
        reasons: reasons.collect(),
    }
}
