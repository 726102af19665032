//! The provider search of a session: takes candidates from routing, connects to them, and adds them
//! to the session.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt, StreamExt,
    stream::{self, BoxStream, FuturesUnordered},
};
use tokio::sync::Semaphore;
use tokio_stream::wrappers::ReceiverStream;

use super::{client::SessionId, service::Inner};
use crate::{
    base::{Cid, time},
    net::{Net, NetError},
    routing::{Candidate, CandidateSource, Observation},
};

/// Concurrent dials of one provider search: those younger than [`SLOW_DIAL`], and all. Departed
/// providers take until the timeout.
const DIALS: (usize, usize) = (8, 32);
const SLOW_DIAL: Duration = Duration::from_secs(1);
/// A search ends when it has dialled and reached so many providers.
const ENOUGH: usize = 32;
/// With more sessions than this, connected peers get a head start on a search.
const MANY_SESSIONS: usize = 8;
/// A head start lasts this long; and up to the second time while the first block waits behind
/// others that do arrive.
const HEAD_START: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
/// A head start is checked at this interval.
const HEAD_START_STEP: Duration = Duration::from_millis(50);
/// Most provider candidates stored per session, for [`Session::found`](super::Session::found).
const FOUND: usize = 64;
/// How often a provider search checks that its session still wants blocks.
const WANTED_EVERY: Duration = Duration::from_millis(250);

/// Searches providers for a session and connects to them; ends early when the session wants no more
/// blocks.
pub(super) async fn search(inner: Arc<Inner>, session: SessionId, cid: Cid) {
    let _disclosed = inner.disclose(session, &cid);
    let repeated = inner.fetching().client.report(session).searches > 1;
    let many = inner.fetching().client.open_sessions() > MANY_SESSIONS;
    let candidates = if repeated {
        inner.net.peers().want_more();
        inner.routing.find(&cid)
    } else if !inner.routing.hints(&cid).is_empty() {
        inner
            .routing
            .find_gated(&cid, head_start(inner.clone(), session).boxed())
    } else if !many || head_start(inner.clone(), session).await {
        inner.routing.find(&cid)
    } else {
        return inner.with_client(|client, now| client.search_done(session, now));
    };
    let members = members(inner.clone(), session, cid, repeated)
        .boxed()
        .flatten_stream();
    let mut candidates = stream::select(ReceiverStream::new(candidates), members);
    let slots = (Semaphore::new(DIALS.0), Semaphore::new(DIALS.1));
    let mut reached = 0;
    // Routing bounds the candidates of a search.
    let mut dials = FuturesUnordered::new();
    let mut open = true;
    let mut look = tokio::time::interval(WANTED_EVERY);
    while reached < ENOUGH && (open || !dials.is_empty()) {
        tokio::select! {
            _ = look.tick() => if !inner.is_waiting(session) {
                return;
            },
            candidate = candidates.next(), if open => match candidate {
                Some(candidate) => {
                    if !inner.take_candidate(session, &candidate) {
                        return;
                    }
                    inner.add_dht_provider(session, &candidate.addrs);
                    // A peer that only delivered other blocks before gets a want-have like the
                    // rest.
                    if candidate.source == CandidateSource::Connected {
                        continue;
                    }
                    if inner.net.peers().is_connected(&candidate.peer) {
                        inner.with_client(|client, now| client.provider(session, candidate.peer, now));
                    } else {
                        let peer = candidate.peer;
                        dials.push(connect(&inner.net, candidate, &slots).map(move |dialled| (peer, dialled)));
                    }
                }
                None => open = false,
            },
            Some((peer, dialled)) = dials.next(), if !dials.is_empty() => match dialled {
                Ok(()) => {
                    reached += 1;
                    // The connection's event may not have been processed yet.
                    inner.joined(peer);
                    inner.with_client(|client, now| client.provider(session, peer, now));
                }
                Err(error) => {
                    tracing::debug!(%peer, %error, "a provider could not be reached");
                    inner.routing.note(peer, Observation::DialFailed);
                }
            },
        }
    }
    inner.with_client(|client, now| client.search_done(session, now));
}

/// The candidates that this node's cluster names. A read that connected peers answer at once costs
/// the leader nothing.
async fn members(
    inner: Arc<Inner>,
    session: SessionId,
    cid: Cid,
    repeated: bool,
) -> BoxStream<'static, Candidate> {
    let is_needed = inner.routing.placements().is_some()
        && (repeated || head_start(inner.clone(), session).await);
    let found = if is_needed {
        inner.routing.find_in_cluster(cid).await
    } else {
        None
    };
    found.unwrap_or_else(|| stream::empty().boxed())
}

/// Connects to a provider, also when it has left the addresses of its record. The semaphores are
/// those of [`DIALS`].
async fn connect(
    net: &Net,
    candidate: Candidate,
    (young, all): &(Semaphore, Semaphore),
) -> Result<(), NetError> {
    let Candidate {
        peer,
        addrs,
        source,
    } = candidate;
    let slot = all.acquire().await;
    let young = young.acquire().await;
    let mut dial = Box::pin(net.peers().reach(peer, addrs.clone()));
    let dial = async move {
        let _slot = slot;
        let early = tokio::time::timeout(SLOW_DIAL, &mut dial).await;
        drop(young);
        if let Ok(dialled) = early {
            dialled
        } else {
            dial.await
        }
    };
    let was_looked_up = addrs.is_empty() && matches!(source, CandidateSource::Dht { .. });
    if was_looked_up {
        dial.await
    } else {
        Box::pin(net.dht().reach(peer, &addrs, dial)).await
    }
}

/// Waits while a peer that was asked may still deliver; returns whether the session wants blocks
/// then. A lookup in the DHT asks twenty servers, which costs many times as much as a small block.
async fn head_start(inner: Arc<Inner>, session: SessionId) -> bool {
    let began = time::now();
    loop {
        tokio::time::sleep(HEAD_START_STEP).await;
        let client = &inner.fetching().client;
        if !client.is_waiting(session) {
            return false;
        }
        if !client.may_deliver(session)
            || time::now() >= head_start_end(began, client.first_block_progress(session))
        {
            return true;
        }
    }
}

/// When a head start ends, if the first block last came closer at `progress`.
fn head_start_end(began: Instant, progress: Option<Instant>) -> Instant {
    (progress.map_or(began, |at| at.max(began)) + HEAD_START.0).min(began + HEAD_START.1)
}

impl Inner {
    /// Whether the session wants blocks; if not, its search is marked as done.
    fn is_waiting(&self, session: SessionId) -> bool {
        let mut fetching = self.fetching();
        let waiting = fetching.client.is_waiting(session);
        if !waiting {
            fetching.client.search_done(session, time::now());
        }
        waiting
    }

    /// Records a provider candidate; false when the session wants no more blocks.
    fn take_candidate(&self, session: SessionId, candidate: &Candidate) -> bool {
        if !self.is_waiting(session) {
            return false;
        }
        let mut fetching = self.fetching();
        let found = fetching.found.entry(session).or_default();
        if found.len() < FOUND && !found.contains(candidate) {
            let provides = |known: &Candidate| {
                known.peer == candidate.peer && known.source != CandidateSource::Connected
            };
            let new = provides(candidate) && !found.iter().any(provides);
            found.push(candidate.clone());
            if new {
                fetching.client.provider_found(session);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_that_keeps_delivering_other_blocks_delays_a_search_by_five_seconds_at_most() {
        let zero = time::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let ends = [None, Some(5), Some(12), Some(14), Some(60)]
            .map(|last| head_start_end(at(10), last.map(at)));
        assert_eq!(ends, [11, 11, 13, 15, 15].map(at));
    }
}
