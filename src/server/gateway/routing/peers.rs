//! The routes that answer with peer records: providers, one peer, and the closest peers of a key.

use std::{convert::Infallible, time::Duration};

use axum::{
    Json,
    body::Body,
    http::{header, request::Parts},
    response::{IntoResponse, Response},
};
use futures::{
    StreamExt,
    future::ready,
    stream::{self, BoxStream},
};
use serde_json::{Value, json};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Cid, Multiaddr, PeerId};
use ipfs_kit_ipfs::routing::http::records::{Filter, JSON, MAX_RECORDS, NDJSON, PeerRecord};
use ipfs_kit_net::ProviderRecord;

use super::{LOOKUP_TIMEOUT, MISS_TTL, Refusal, RoutingApi, cache_headers, lists, require_accept};

/// Providers searched for, before the filters. A stream may have all of them.
const MAX_PROVIDERS: usize = 4 * MAX_RECORDS;
/// How long an answer with a result may be cached.
const HIT_TTL: Duration = Duration::from_secs(300);
/// The lifetime of a provider record.
const STALE_TTL: Duration = Duration::from_secs(48 * 3600);

type PeerStream = BoxStream<'static, (PeerId, Vec<Multiaddr>)>;

impl RoutingApi {
    pub(super) async fn providers(&self, cid: Cid) -> PeerStream {
        if self.node.deny_list().check_block(&cid).is_err() {
            return stream::empty().boxed();
        }

        // This node's own provider records have no addresses.
        let own = self.node.peer_id();
        let own_addrs = self.dht.find_peer(own).await.unwrap_or_default();
        let with_addrs = move |ProviderRecord { peer, addrs, .. }| {
            if peer == own {
                (peer, own_addrs.clone())
            } else {
                (peer, addrs)
            }
        };

        let providers = self
            .dht
            .find_providers(&cid.hash().to_bytes(), MAX_PROVIDERS)
            .await;
        ReceiverStream::new(providers).map(with_addrs).boxed()
    }

    pub(super) fn peer(&self, peer: PeerId) -> PeerStream {
        let dht = self.dht.clone();
        stream::once(async move { Some((peer, dht.find_peer(peer).await.ok()?)) })
            .filter_map(ready)
            .boxed()
    }

    pub(super) fn closest(&self, key: Vec<u8>) -> PeerStream {
        let dht = self.dht.clone();
        stream::once(async move { dht.closest_peers(&key).await.unwrap_or_default() })
            .flat_map(stream::iter)
            .boxed()
    }
}

/// Sends the records that pass the request's filters: as a stream if it asks for one, or else as
/// the list `field`.
pub(super) async fn reply(
    request: &Parts,
    field: &str,
    found: PeerStream,
) -> Result<Response, Refusal> {
    let is_streamed = lists(request, header::ACCEPT, NDJSON);
    if !is_streamed {
        require_accept(request, JSON)?;
    }

    let filter = Filter::parse(request.uri.query().unwrap_or_default());
    let convert = move |(peer, addrs)| {
        let record = PeerRecord {
            peer,
            addrs,
            protocols: Vec::new(),
        };
        ready(filter.apply(record).as_ref().map(PeerRecord::to_json))
    };
    let mut records = found
        .take_until(tokio::time::sleep(LOOKUP_TIMEOUT))
        .filter_map(convert)
        .fuse()
        .boxed();

    // The headers depend on whether there is a result.
    let first = records.next().await;
    let cache = if first.is_some() {
        cache_headers(HIT_TTL, STALE_TTL)
    } else {
        cache_headers(MISS_TTL, MISS_TTL)
    };

    let records = stream::iter(first).chain(records);
    if is_streamed {
        let lines =
            Body::from_stream(records.map(|record| Ok::<_, Infallible>(format!("{record}\n"))));
        return Ok((cache, [(header::CONTENT_TYPE, NDJSON)], lines).into_response());
    }

    let records: Vec<Value> = records.take(MAX_RECORDS).collect().await;
    Ok((cache, Json(json!({ field: records }))).into_response())
}
