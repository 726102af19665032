//! Gets records from the DHT and the delegated routers, and puts them there.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use tokio::time::{timeout, timeout_at};

use ipfs_kit_base::{PeerId, time};
use ipfs_kit_net::Dht;

use super::Record;
use crate::routing::http::Router;

/// The time limit of a lookup, and of storing a record.
pub(super) const ROUTING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a lookup that has a record waits for a newer one.
pub(super) const NEWER_RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// A service that stores IPNS records beside the DHT.
pub trait RecordRouter: Send + Sync {
    /// The router's records for a name, unverified.
    fn get(&self, name: PeerId) -> BoxFuture<'_, Vec<Bytes>>;
    /// Stores a record; returns how many servers accepted it.
    fn put(&self, name: PeerId, record: Bytes) -> BoxFuture<'_, usize>;
}

impl RecordRouter for Router {
    fn get(&self, name: PeerId) -> BoxFuture<'_, Vec<Bytes>> {
        Box::pin(async move { Vec::from_iter(self.get_name(name).await) })
    }

    fn put(&self, name: PeerId, record: Bytes) -> BoxFuture<'_, usize> {
        Box::pin(async move { usize::from(self.put_name(name, record).await) })
    }
}

/// How many other servers accepted a record.
#[derive(Debug, Clone, Copy, Default)]
pub struct Copies {
    pub dht_servers: usize,
    pub routers: usize,
}

/// The result of a lookup.
#[derive(Default)]
pub(super) struct Lookup {
    pub newest: Option<Record>,
    pub timed_out: bool,
}

/// The routers with which a handle exchanges records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Reach {
    Local,
    Dht,
    All,
}

pub(super) struct Routers {
    pub dht: Dht,
    pub delegated: Vec<Arc<dyn RecordRouter>>,
}

pub(super) fn dht_key(name: PeerId) -> Vec<u8> {
    [b"/ipns/", &name.to_bytes()[..]].concat()
}

/// The newest of some records of one name.
pub(super) fn newest(records: impl IntoIterator<Item = Option<Record>>) -> Option<Record> {
    records.into_iter().flatten().max_by_key(Record::version)
}

impl Routers {
    /// Queries all routers at once, for at most `limit`, and for at most `grace` after the first
    /// valid record.
    pub(super) async fn get(&self, name: PeerId, limit: Duration, grace: Duration) -> Lookup {
        let key = dht_key(name);
        let mut pending = FuturesUnordered::new();
        for router in &self.delegated {
            pending.push(router.get(name));
        }
        // A DHT without other servers would return this node's own copy, and so cut short the wait
        // for the delegated routers.
        if !self.dht.is_alone() {
            let from_dht = async {
                let values = self.dht.get_value(&key).await;
                values.into_iter().map(Bytes::from).collect()
            };
            pending.push(from_dht.boxed());
        }

        let mut deadline = time::timer_now() + limit;
        let mut best = None;
        while let Ok(Some(answers)) = timeout_at(deadline, pending.next()).await {
            for bytes in answers {
                best = newest([best, Record::verified(&name, &bytes, time::unix_ms()).ok()]);
            }
            if best.is_some() {
                deadline = deadline.min(time::timer_now() + grace);
            }
        }

        Lookup {
            newest: best,
            timed_out: !pending.is_empty(),
        }
    }

    /// Sends a record to all routers at once.
    pub(super) fn put<'a>(&'a self, name: PeerId, record: &'a Record) -> BoxFuture<'a, Copies> {
        Box::pin(async move {
            let key = dht_key(name);
            let mut puts = Vec::new();
            for router in &self.delegated {
                puts.push(timeout(
                    ROUTING_TIMEOUT,
                    router.put(name, record.bytes().clone()),
                ));
            }
            let dht = timeout(
                ROUTING_TIMEOUT,
                self.dht.put_value(&key, record.bytes().to_vec()),
            );

            let (dht, routers) = tokio::join!(dht, join_all(puts));
            Copies {
                dht_servers: dht.ok().and_then(Result::ok).unwrap_or(0),
                routers: routers.into_iter().flatten().sum(),
            }
        })
    }

    /// Describes where a lookup searches, for an error message.
    pub(super) fn searched(&self) -> &'static str {
        match (self.dht.is_alone(), self.delegated.is_empty()) {
            (true, true) => "on this node, which knows no DHT server",
            (true, false) => "at the delegated routers, and no DHT server is known",
            (false, true) => "in the DHT",
            (false, false) => "in the DHT or at the delegated routers",
        }
    }
}
