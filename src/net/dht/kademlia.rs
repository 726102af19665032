//! One Kademlia DHT (specs/kad-dht): its routing table, the answers to requests, and lookups.
//!
//! [`Remote`] is the network below it: raw streams in `remote.rs`, simulated ones in `tests/`.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, FuturesUnordered},
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore};

use ipfs_kit_base::{Multiaddr, PeerId, random, time};

use super::{
    super::{Disclosure, PeerFilter, address, error::NetError},
    backoff::ServerBackoff,
    lookup::{Lookup, LookupStep, Params},
    position::{KadId, flipped, kad_id, key_near},
    provide::ProvideLimits,
    provider_store::ProviderStore,
    table::{K, RoutingTable},
    value_store::ValueStore,
    wire::{self, Message, MessageType, Record},
};

/// How long a lookup waits for a server before it queries another. A late answer still counts.
pub(super) const SLOW_PEER_TIMEOUT: Duration = Duration::from_millis(2500);
/// The deepest bucket that gets a refresh of its own. Finding a key for a bucket takes 2^bits
/// hashes, and the lookup of this node's own position covers the deeper buckets.
pub(super) const MAX_BITS: usize = 15;
/// Concurrent lookups of providers without addresses, for all searches.
const MAX_PROVIDER_LOOKUPS: usize = 32;
/// Concurrent requests to silent servers.
const MAX_PINGS: usize = 16;

/// The network as one DHT sees it.
pub(super) trait Remote: Send + Sync + 'static {
    /// Sends messages to a peer on one stream; returns the answer to the last.
    fn exchange(
        &self,
        peer: PeerId,
        messages: Vec<Message>,
    ) -> BoxFuture<'_, Result<Message, NetError>>;

    /// Dials addresses learned from another peer. Returns whether the peer is connected.
    fn connect(&self, peer: PeerId, addrs: Vec<Multiaddr>) -> BoxFuture<'_, bool>;

    fn is_connected(&self, peer: &PeerId) -> bool;

    /// Records addresses learned from another peer.
    fn learn(&self, peer: PeerId, addrs: Vec<Multiaddr>);

    /// The addresses of a peer that may be advertised in this DHT.
    fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr>;

    /// The peer's addresses with transports that browsers have and this node lacks.
    fn browser_addresses_of(&self, _: &PeerId) -> Vec<Multiaddr> {
        Vec::new()
    }

    /// The addresses of this node that may be advertised in this DHT.
    fn own_addresses(&self) -> Vec<Multiaddr>;

    /// Keeps the addresses that may be advertised in this DHT.
    fn admitted(&self, addrs: Vec<Multiaddr>) -> Vec<Multiaddr>;

    /// The connected servers of this DHT.
    fn connected(&self) -> Vec<PeerId>;

    /// The connected servers that are [hubs](crate::HUB).
    fn hubs(&self) -> Vec<PeerId>;

    /// Decides which peers may see which keys; `None` means no restriction.
    fn filter(&self) -> Option<&PeerFilter> {
        None
    }

    /// The connection limit of this node.
    fn max_connections(&self) -> usize {
        usize::MAX
    }
}

/// The records that this node keeps, for all its DHTs.
#[derive(Debug)]
pub(in super::super) struct Records {
    providers: Mutex<ProviderStore>,
    values: Mutex<ValueStore>,
}

impl Records {
    pub(in super::super) fn new(providers: ProviderStore, values: ValueStore) -> Arc<Self> {
        Arc::new(Records {
            providers: Mutex::new(providers),
            values: Mutex::new(values),
        })
    }

    pub(super) fn providers(&self) -> MutexGuard<'_, ProviderStore> {
        self.providers.lock()
    }

    pub(super) fn values(&self) -> MutexGuard<'_, ValueStore> {
        self.values.lock()
    }

    /// Removes expired records.
    pub(in super::super) fn sweep(&self) {
        let now = time::unix_ms();
        self.providers().sweep(now);
        self.values().sweep(now);
    }
}

/// A server's timely response, or the rest of the exchange with a slow one.
enum Reply<'a> {
    Done(Result<Message, NetError>),
    Slow(BoxFuture<'a, Result<Message, NetError>>),
}

/// One DHT.
pub(in super::super) struct Kademlia<R> {
    pub(super) local: PeerId,
    pub(super) remote: R,
    pub(super) records: Arc<Records>,
    table: Mutex<RoutingTable>,
    backoff: Mutex<ServerBackoff>,
    /// Notified when the table has a server after it had none.
    pub(super) joined: Notify,
    pub(super) provide_limits: ProvideLimits,
    pub(super) provider_lookups: Semaphore,
}

impl<R: Remote> Kademlia<R> {
    /// A DHT without servers; `diverse` limits how many of one IP network the routing table takes.
    pub(super) fn new(local: PeerId, remote: R, records: Arc<Records>, diverse: bool) -> Self {
        Kademlia {
            local,
            records,
            table: Mutex::new(RoutingTable::new(&local, diverse)),
            backoff: Mutex::default(),
            joined: Notify::new(),
            provide_limits: ProvideLimits::new(remote.max_connections()),
            provider_lookups: Semaphore::new(MAX_PROVIDER_LOOKUPS),
            remote,
        }
    }

    pub(super) fn table(&self) -> MutexGuard<'_, RoutingTable> {
        self.table.lock()
    }

    fn backoff(&self) -> MutexGuard<'_, ServerBackoff> {
        self.backoff.lock()
    }

    pub(super) fn is_private(&self) -> bool {
        self.remote.filter().is_some_and(PeerFilter::is_private)
    }

    /// Whether `peer` may learn `key`. A private node hides every key that is not disclosed,
    /// because it may be a CID or a name.
    fn may_see(&self, peer: &PeerId, key: &[u8]) -> bool {
        self.remote
            .filter()
            .is_none_or(|filter| filter.may_see_key(peer, key))
            || key == self.local.to_bytes()
    }

    fn may_send(&self, peer: &PeerId, message: &Message) -> bool {
        let is_search = message.r#type == i32::from(MessageType::GetProviders);
        self.may_see(peer, &message.key)
            || is_search
                && self
                    .remote
                    .filter()
                    .is_some_and(|filter| filter.may_search(peer, &message.key))
    }

    /// Lets every peer see `key` until the returned guard is dropped.
    pub(super) fn disclose(&self, key: &[u8]) -> Option<Disclosure> {
        self.remote.filter().map(|filter| filter.disclose(key))
    }

    /// Records that a server did not answer.
    fn failed(&self, peer: PeerId) {
        self.table().failed(&peer);
        self.backoff().failed(peer, time::timer_now().into_std());

        // If no server answers, this node's own link is the likely cause.
        if self.table().is_empty() {
            *self.backoff() = ServerBackoff::default();
        }
    }

    /// Adds a responsive server to the routing table, if it has an address that may be advertised.
    pub(super) fn add_server(&self, peer: PeerId) {
        self.backoff().answered(&peer);
        let addrs = self.remote.addresses_of(&peer);
        if addrs.is_empty() || peer == self.local {
            return;
        }

        let mut table = self.table();
        let was_empty = table.is_empty();
        let ip = addrs.iter().find_map(address::ip);
        let inserted = table.insert(peer, ip, time::timer_now().into_std());
        if inserted && was_empty {
            self.joined.notify_one();
        }
    }

    /// Handles a request and returns its response; `None` for `ADD_PROVIDER`, which has no
    /// response.
    ///
    /// # Errors
    /// A reason for the log. The caller resets the stream.
    pub(super) fn answer(
        &self,
        from: PeerId,
        request: &Message,
    ) -> Result<Option<Message>, String> {
        let kind = MessageType::try_from(request.r#type).map_err(|e| e.to_string())?;
        let key = &request.key;
        let mut answer = Message {
            r#type: kind.into(),
            key: key.clone(),
            ..Message::default()
        };

        match kind {
            MessageType::Ping => return Ok(Some(answer)),
            MessageType::FindNode => {
                // The requested peer may be a client, which is not in the routing table.
                let wanted = PeerId::from_bytes(key).ok().filter(|peer| *peer != from);
                answer
                    .closer_peers
                    .extend(wanted.and_then(|peer| self.wire_peer(peer)));
            }
            MessageType::GetProviders | MessageType::GetValue if !self.may_see(&from, key) => {}
            MessageType::AddProvider | MessageType::PutValue if !self.may_see(&from, key) => {
                return Err("a private node does not store records from outsiders".into());
            }
            MessageType::GetProviders => answer.provider_peers = self.providers(key, from),
            MessageType::AddProvider => {
                for (provider, addrs) in
                    wire::peers(&request.provider_peers).filter(|(peer, _)| *peer == from)
                {
                    let addrs = self.remote.admitted(addrs);
                    self.records
                        .providers()
                        .add(key, provider, addrs, time::unix_ms())?;
                }
                return Ok(None);
            }
            MessageType::GetValue => {
                let value = self.records.values().get(key, time::unix_ms());
                answer.record = value.map(|value| Record {
                    key: key.clone(),
                    value,
                    ..Record::default()
                });
            }
            MessageType::PutValue => {
                let record = request.record.as_ref().filter(|record| record.key == *key);
                let record = record.ok_or("PUT_VALUE has no record for its key")?;
                self.records
                    .values()
                    .put(key, &record.value, time::unix_ms())
                    .map_err(|e| e.to_string())?;
                answer.record = Some(record.clone());
                return Ok(Some(answer));
            }
        }

        let closest = self.table().closest(&kad_id(key), K + 2).into_iter();
        for peer in closest.filter(|peer| *peer != from && peer.to_bytes() != key[..]) {
            if answer.closer_peers.len() < K {
                answer.closer_peers.extend(self.wire_peer(peer));
            }
        }
        Ok(Some(answer))
    }

    /// Encodes a peer for a response; `None` if it has no address.
    fn wire_peer(&self, peer: PeerId) -> Option<wire::Peer> {
        let addrs = if peer == self.local {
            self.remote.own_addresses()
        } else {
            self.remote.addresses_of(&peer)
        };
        let addrs = address::fitting(
            addrs
                .into_iter()
                .chain(self.remote.browser_addresses_of(&peer)),
        );
        (!addrs.is_empty()).then(|| wire::peer(peer, &addrs))
    }

    /// The providers of `key` other than `requester`. A Kubo that finds itself waits for its own
    /// answer to every later want of that Bitswap session, and asks further peers only once a
    /// minute.
    fn providers(&self, key: &[u8], requester: PeerId) -> Vec<wire::Peer> {
        let records = self.records.providers().of(key, time::unix_ms());
        let wire_peer = |(peer, addrs): (PeerId, Vec<Multiaddr>)| {
            if peer == self.local || addrs.is_empty() {
                // Without an address the caller looks the provider up.
                return Some(
                    self.wire_peer(peer)
                        .unwrap_or_else(|| wire::peer(peer, &[])),
                );
            }

            // A provider from another DHT is left out. A connected provider may have newer
            // addresses than its record.
            let mut known = self.remote.addresses_of(&peer);
            let mut recorded = self.remote.admitted(addrs);
            recorded.retain(|address| !known.contains(address));
            known.extend(recorded);

            let addrs = address::fitting(known);
            (!addrs.is_empty()).then(|| wire::peer(peer, &addrs))
        };

        records
            .into_iter()
            .filter(|(peer, _)| *peer != requester)
            .filter_map(wire_peer)
            .collect()
    }

    /// Sends messages to a server, and records in the routing table whether it answers.
    pub(super) fn exchange(
        &self,
        peer: PeerId,
        messages: Vec<Message>,
    ) -> BoxFuture<'_, Result<Message, NetError>> {
        Box::pin(async move {
            if !messages.iter().all(|message| self.may_send(&peer, message)) {
                return Err(NetError::Closed { peer });
            }

            let stores_records = messages
                .iter()
                .any(|message| message.record.is_some() || !message.provider_peers.is_empty());
            let result = self.remote.exchange(peer, messages).await;

            match &result {
                Ok(_) => self.add_server(peer),
                Err(NetError::Unsupported { .. }) => self.table().remove(&peer),
                // This node's own state says nothing about the server.
                Err(NetError::Stopped | NetError::Busy { .. } | NetError::Refused { .. }) => {}
                // A server refuses a record by resetting the stream.
                Err(NetError::Closed { .. }) if stores_records => {}
                // No backoff: a reset costs no time, and the server may accept the next stream.
                Err(NetError::Closed { .. }) => self.table().failed(&peer),
                Err(_) => self.failed(peer),
            }
            result
        })
    }

    /// Sends one request of a lookup, and waits up to [`SLOW_PEER_TIMEOUT`] for the response.
    fn query(&self, peer: PeerId, request: Message) -> BoxFuture<'_, (PeerId, Reply<'_>)> {
        let mut exchange = self.exchange(peer, vec![request]);
        Box::pin(async move {
            match tokio::time::timeout(SLOW_PEER_TIMEOUT, &mut exchange).await {
                Ok(result) => (peer, Reply::Done(result)),
                Err(_) => (peer, Reply::Slow(exchange)),
            }
        })
    }

    /// Sends a request to ever closer servers of its key. Passes each answer and its sender to
    /// `on_answer`, until it breaks or the closest servers have answered. Returns these servers,
    /// closest first.
    pub(super) async fn lookup(
        &self,
        request: Message,
        on_answer: impl FnMut(PeerId, &Message) -> ControlFlow<()> + Send,
    ) -> Vec<PeerId> {
        self.walk(request, None, on_answer).await.closest()
    }

    /// Like [`Kademlia::lookup`], but returns the whole state of the lookup. Does not follow
    /// answers to the `wanted` peer, which the caller dials.
    pub(super) async fn walk(
        &self,
        request: Message,
        wanted: Option<PeerId>,
        mut on_answer: impl FnMut(PeerId, &Message) -> ControlFlow<()> + Send,
    ) -> Lookup {
        let target = kad_id(&request.key);
        let seeds = self
            .table()
            .closest(&target, K)
            .into_iter()
            .chain(self.remote.connected());
        let may_query = |peer: &PeerId| self.may_send(peer, &request);
        let mut lookup = Lookup::new(
            target,
            self.local,
            seeds.filter(may_query),
            Params::default(),
        );

        let mut in_flight = FuturesUnordered::new();
        loop {
            match lookup.next() {
                LookupStep::Query(peer)
                    if self.backoff().skips(&peer, time::timer_now().into_std()) =>
                {
                    lookup.failed(&peer);
                    continue;
                }
                LookupStep::Query(peer) => {
                    in_flight.push(self.query(peer, request.clone()));
                    continue;
                }
                LookupStep::Wait => {}
                LookupStep::Done => return lookup,
            }

            match in_flight.next().await {
                Some((peer, Reply::Done(Ok(answer)))) => {
                    let closer: Vec<_> = wire::peers(&answer.closer_peers).collect();
                    let next = closer
                        .iter()
                        .map(|(peer, _)| *peer)
                        .filter(|peer| Some(*peer) != wanted);
                    lookup.answered(&peer, next.filter(may_query));
                    for (peer, addrs) in closer {
                        self.remote.learn(peer, addrs);
                    }

                    if on_answer(peer, &answer).is_break() {
                        return lookup;
                    }
                }
                Some((peer, Reply::Done(Err(error)))) => {
                    debug!(%peer, %error, "a DHT request failed");
                    lookup.failed(&peer);
                }
                Some((peer, Reply::Slow(rest))) => {
                    self.failed(peer);
                    lookup.failed(&peer);
                    in_flight.push(rest.map(move |result| (peer, Reply::Done(result))).boxed());
                }
                None => return lookup,
            }
        }
    }

    /// The servers closest to a key that answer, closest first.
    pub(super) async fn closest(&self, key: &[u8]) -> Vec<PeerId> {
        self.lookup(wire::request(MessageType::FindNode, key), |_, _| {
            ControlFlow::Continue(())
        })
        .await
    }

    /// Refreshes the routing table: pings its silent servers, and looks up this node's own position
    /// and a key in each bucket.
    pub(super) async fn refresh(&self) {
        let silent = self.table().silent(time::timer_now().into_std());
        // The message `PING` is deprecated.
        let request = wire::request(MessageType::FindNode, &self.local.to_bytes());
        let ping = |server| self.exchange(server, vec![request.clone()]).map(drop);
        stream::iter(silent)
            .for_each_concurrent(MAX_PINGS, ping)
            .boxed()
            .await;

        self.closest(&self.local.to_bytes()).await;
        let (servers, depth) = {
            let table = self.table();
            (table.len(), table.depth())
        };
        // With fewer than `K` servers, that lookup has queried them all.
        if servers < K {
            return;
        }

        let own: KadId = kad_id(&self.local.to_bytes());
        for bit in 0..=depth.min(MAX_BITS) {
            let key = key_near(&flipped(&own, bit), bit + 1, random::bytes());
            let _disclosed = self.disclose(&key);
            self.closest(&key).await;
        }
    }
}
