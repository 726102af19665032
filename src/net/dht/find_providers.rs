//! Searches for providers (`GET_PROVIDERS`) in all DHTs of the node, and looks up the addresses of those named without.

use std::{
    collections::HashSet,
    ops::ControlFlow,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::{
    ProviderRecord,
    kademlia::{Kademlia, Remote},
    wire::{self, MessageType},
};
use crate::base::{Multiaddr, PeerId, time};

/// The time limit of a search on the network.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Address lookups in one search, in total and concurrent.
const MAX_PEER_LOOKUPS: usize = 16;
const CONCURRENT_PEER_LOOKUPS: usize = 4;

/// Reports the found providers, each once, up to the limit.
struct FoundProviders {
    reported: Mutex<HashSet<PeerId>>,
    limit: usize,
    to: mpsc::Sender<ProviderRecord>,
    /// Notified when the limit is reached.
    enough: Notify,
}

impl FoundProviders {
    fn has(&self, peer: &PeerId) -> bool {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner).contains(peer)
    }

    /// Reports a provider unless it was reported before; breaks at the limit.
    fn report(&self, record: ProviderRecord) -> ControlFlow<()> {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = record.peer;
        // A slow receiver misses providers; it never stalls the search.
        if reported.len() < self.limit && !reported.contains(&peer) && self.to.try_send(record).is_ok() {
            reported.insert(peer);
        }
        if reported.len() < self.limit {
            return ControlFlow::Continue(());
        }
        self.enough.notify_one();
        ControlFlow::Break(())
    }
}

/// Finds up to `limit` providers of `key`: first in this node's provider store, then, with one of `permits`, in the
/// DHTs.
pub(super) async fn providers<R: Remote>(
    dhts: &[Arc<Kademlia<R>>],
    permits: &Semaphore,
    key: &[u8],
    limit: usize,
    to: mpsc::Sender<ProviderRecord>,
) {
    let found = &FoundProviders { reported: Mutex::default(), limit, to, enough: Notify::new() };
    let Some(first) = dhts.first() else { return };
    let records = first.records.providers().of(key, time::unix_ms());
    for (peer, addrs) in records {
        let addrs = if addrs.is_empty() { first.remote.addresses_of(&peer) } else { addrs };
        if found.report(ProviderRecord { peer, addrs, from: first.local }).is_break() {
            return;
        }
    }
    let Ok(_permit) = permits.acquire().await else { return };
    tokio::select! {
        () = found.enough.notified() => {}
        done = tokio::time::timeout(SEARCH_TIMEOUT, join_all(dhts.iter().map(|dht| search(dht, key, found)))) => {
            if done.is_err() {
                tracing::debug!("a provider search timed out");
            }
        }
    }
}

async fn search<R: Remote>(dht: &Kademlia<R>, key: &[u8], found: &FoundProviders) {
    let (unknown, to_look_up) = mpsc::channel(MAX_PEER_LOOKUPS);
    let on_provider = move |peer: PeerId, addrs: Vec<Multiaddr>, from: PeerId| {
        if found.has(&peer) || peer == dht.local {
            return ControlFlow::Continue(());
        }
        let mut addrs = dht.remote.admitted(addrs);
        dht.remote.learn(peer, addrs.clone());
        if addrs.is_empty() {
            addrs = dht.remote.addresses_of(&peer);
        }
        if addrs.is_empty() && unknown.try_send((peer, from)).is_ok() {
            return ControlFlow::Continue(());
        }
        found.report(ProviderRecord { peer, addrs, from })
    };
    let lookup = async move {
        // Moved in, so that the queue of address lookups closes with this search.
        let on_provider = on_provider;
        let on_answer = |from, answer: &wire::Message| {
            wire::peers(&answer.provider_peers).try_for_each(|(peer, addrs)| on_provider(peer, addrs, from))
        };
        let request = wire::request(MessageType::GetProviders, key);
        let asked = dht.lookup(request.clone(), on_answer).await;
        let hubs = dht.remote.hubs().into_iter().filter(|hub| !asked.contains(hub));
        let answers = hubs.map(|hub| dht.exchange(hub, vec![request.clone()]).map(move |answer| (hub, answer)));
        let mut answers: FuturesUnordered<_> = answers.collect();
        while let Some((hub, answer)) = answers.next().await {
            if answer.is_ok_and(|answer| on_answer(hub, &answer).is_break()) {
                return;
            }
        }
    };
    let find_peer = ReceiverStream::new(to_look_up)
        .map(|(peer, from)| async move {
            let addrs = if found.has(&peer) { Vec::new() } else { dht.find_peer(peer).await.0 };
            (peer, addrs, from)
        })
        .buffer_unordered(CONCURRENT_PEER_LOOKUPS)
        .for_each(|(peer, addrs, from)| {
            dht.remote.learn(peer, addrs.clone());
            // Reported even without addresses: the caller may know some.
            let _ = found.report(ProviderRecord { peer, addrs, from });
            std::future::ready(())
        });
    futures::future::join(lookup, find_peer).await;
}
