//! Searches for providers (`GET_PROVIDERS`) in all DHTs of the node, and looks up the addresses of
//! providers whose records have none.
//!
//! Servers keep a record longer than its addresses, so most providers without addresses have left.
//! They count towards the limit of a search only when a lookup finds them, or when there are no
//! others.

use std::{
    collections::{HashMap, HashSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{OrderBy, PeerId, random, time};

use super::{
    ProviderRecord,
    kademlia::{Kademlia, Remote},
    wire::{self, MessageType},
};
use crate::Audience;

/// The time limit of a search on the network.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of address lookups for one search in one DHT.
const MAX_PEER_LOOKUPS: usize = 256;
/// Concurrent address lookups for one search in one DHT.
const CONCURRENT_PEER_LOOKUPS: usize = 8;

/// Reports the found providers, each once, up to the limit.
struct FoundProviders {
    reported: Mutex<HashSet<PeerId>>,
    /// Maps each provider without addresses to the server that returned it.
    without_address: Mutex<HashMap<PeerId, PeerId>>,
    limit: usize,
    sender: mpsc::Sender<ProviderRecord>,
    /// Notified when the limit is reached.
    limit_reached: Notify,
}

impl FoundProviders {
    fn has(&self, peer: &PeerId) -> bool {
        self.reported.lock().contains(peer)
    }

    fn without_address(&self) -> MutexGuard<'_, HashMap<PeerId, PeerId>> {
        self.without_address.lock()
    }

    /// Reports a provider unless it was reported before; breaks at the limit.
    fn report(&self, record: ProviderRecord) -> ControlFlow<()> {
        let mut reported = self.reported.lock();
        let peer = record.peer;

        // A slow receiver misses providers; it never stalls the search.
        if reported.len() < self.limit
            && !reported.contains(&peer)
            && self.sender.try_send(record).is_ok()
        {
            reported.insert(peer);
        }

        if reported.len() < self.limit {
            return ControlFlow::Continue(());
        }
        self.limit_reached.notify_one();
        ControlFlow::Break(())
    }
}

/// Fills a record that has no addresses from the address book. Returns false if its provider has to
/// be looked up.
fn fill_addresses<R: Remote>(dht: &Kademlia<R>, record: &mut ProviderRecord) -> bool {
    if record.addrs.is_empty() {
        record.addrs = dht.remote.addresses_of(&record.peer);
    }
    !record.addrs.is_empty() || record.peer == dht.local || dht.remote.is_connected(&record.peer)
}

/// Finds up to `limit` providers of `key`: first in this node's provider store, then, with one of
/// `permits`, in the DHTs.
pub(super) async fn providers<R: Remote>(
    dhts: &[Arc<Kademlia<R>>],
    permits: &Semaphore,
    key: &[u8],
    audience: Audience,
    limit: usize,
    sender: mpsc::Sender<ProviderRecord>,
) {
    let found = &FoundProviders {
        reported: Mutex::default(),
        without_address: Mutex::default(),
        limit,
        sender,
        limit_reached: Notify::new(),
    };

    // The DHTs share one provider store.
    let Some(first) = dhts.first() else { return };
    let records = first.records.providers().of(key, time::unix_ms());
    let mut stored = Vec::new();
    for (peer, addrs) in records {
        let mut record = ProviderRecord {
            peer,
            addrs,
            from: first.local,
        };
        if !fill_addresses(first, &mut record) {
            stored.push(record);
        } else if found.report(record).is_break() {
            return;
        }
    }

    let Ok(_permit) = permits.acquire().await else {
        return;
    };
    let searches = join_all(
        dhts.iter()
            .map(|dht| search(dht, key, audience, stored.clone(), found)),
    );
    tokio::select! {
        () = found.limit_reached.notified() => return,
        done = tokio::time::timeout(SEARCH_TIMEOUT, searches) => {
            if done.is_err() {
                debug!("a provider search timed out");
            }
        }
    }

    // Report the providers without addresses too: the caller may have another way to reach them.
    for (peer, from) in found.without_address().drain() {
        let _ = found.report(ProviderRecord {
            peer,
            addrs: Vec::new(),
            from,
        });
    }
}

/// Searches one DHT. `stored` are this node's records without addresses.
async fn search<R: Remote>(
    dht: &Kademlia<R>,
    key: &[u8],
    audience: Audience,
    stored: Vec<ProviderRecord>,
    found: &FoundProviders,
) {
    let (lookup_queue, to_look_up) = mpsc::channel(MAX_PEER_LOOKUPS);
    let mut queued = HashSet::new();
    let mut on_provider = move |mut record: ProviderRecord| {
        if found.has(&record.peer) || record.peer == dht.local {
            return ControlFlow::Continue(());
        }

        dht.remote.learn(record.peer, record.addrs.clone());
        if fill_addresses(dht, &mut record) {
            return found.report(record);
        }

        if queued.len() < MAX_PEER_LOOKUPS && queued.insert(record.peer) {
            found.without_address().insert(record.peer, record.from);
            let _ = lookup_queue.try_send(record);
        }
        ControlFlow::Continue(())
    };
    let _ = stored.into_iter().try_for_each(&mut on_provider);

    let lookup = async move {
        // This closure owns the sender of the address lookups, so their queue closes with the
        // search.
        let mut on_answer = move |from, answer: &wire::Message| {
            let record = |(peer, addrs)| ProviderRecord {
                peer,
                addrs: dht.remote.admitted(addrs),
                from,
            };
            let mut records: Vec<_> = wire::peers(&answer.provider_peers).map(record).collect();
            // Servers may answer in a fixed order; a repeated search then begins with other
            // providers.
            records.order_by_key(|record| (record.addrs.is_empty(), random::u64()));
            records.into_iter().try_for_each(&mut on_provider)
        };

        let request = wire::request(MessageType::GetProviders, key);
        let queried = match audience {
            Audience::Members => Vec::new(),
            Audience::Everyone => dht.lookup(request.clone(), &mut on_answer).await,
        };

        let hubs = dht
            .remote
            .hubs()
            .into_iter()
            .filter(|hub| !queried.contains(hub));
        let answers = hubs.map(|hub| {
            dht.exchange(hub, vec![request.clone()])
                .map(move |answer| (hub, answer))
        });
        let mut answers: FuturesUnordered<_> = answers.collect();
        while let Some((hub, answer)) = answers.next().await {
            if answer.is_ok_and(|answer| on_answer(hub, &answer).is_break()) {
                return;
            }
        }
    };

    let look_up = |mut record: ProviderRecord| async move {
        let _permit = dht.provider_lookups.acquire().await;
        if !found.has(&record.peer) {
            record.addrs = dht.find_peer(record.peer).await.0;
            if fill_addresses(dht, &mut record) {
                let _ = found.report(record);
            }
        }
    };
    let look_up = ReceiverStream::new(to_look_up)
        .for_each_concurrent(CONCURRENT_PEER_LOOKUPS, look_up)
        .boxed();
    futures::future::join(lookup, look_up).await;
}
