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

use ipfs_kit_base::{Cid, time};
use ipfs_kit_net::{Audience, Net, NetError};

use super::{client::SessionId, service::Inner};
use crate::routing::{Candidate, CandidateSource, Observation};

/// Maximum concurrent dials of one provider search.
const MAX_DIALS: usize = 32;
/// Maximum concurrent dials that are younger than [`SLOW_DIAL_DELAY`].
const MAX_RECENT_DIALS: usize = 8;
/// After this time a dial lets the next one start: a dial to a departed provider lasts until its
/// timeout.
const SLOW_DIAL_DELAY: Duration = Duration::from_secs(1);
/// A search ends when it has connected to this many providers.
const TARGET_PROVIDERS: usize = 32;
/// With more sessions than this, connected peers get a head start on a search.
const MANY_SESSIONS: usize = 8;
/// A head start ends after this time without progress towards the session's first block.
const HEAD_START_TIMEOUT: Duration = Duration::from_secs(1);
/// A head start ends after this time even if there is progress.
const MAX_HEAD_START_TIMEOUT: Duration = Duration::from_secs(5);
/// A head start is checked at this interval.
const HEAD_START_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum candidates kept per session, for [`Session::found`](super::Session::found).
const MAX_CANDIDATES: usize = 64;
/// How often a provider search checks that its session still wants blocks.
const WANT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The permits for [`MAX_RECENT_DIALS`] and [`MAX_DIALS`].
struct DialSlots {
    recent: Semaphore,
    all: Semaphore,
}

/// Finds providers for a session and connects to them: in a public cluster first among its members.
pub(super) async fn search(inner: Arc<Inner>, session: SessionId, cid: Cid) {
    let _disclosed = inner.disclose(session, &cid);
    let root_to_widen = inner.fetching().client.root_to_widen(session);

    let reaches_everyone = match root_to_widen {
        None => true,
        Some(root) => {
            add_providers(&inner, session, cid, Audience::Members).await;
            inner.widen(session, root).await
        }
    };
    if reaches_everyone {
        add_providers(&inner, session, cid, Audience::Everyone).await;
    }

    inner.with_client(|client, now| client.search_done(session, now));
}

/// Searches among one audience. Ends early when the session wants no more blocks.
async fn add_providers(inner: &Arc<Inner>, session: SessionId, cid: Cid, audience: Audience) {
    let repeated = inner.fetching().client.report(session).searches > 1;
    let has_many_sessions = inner.fetching().client.open_sessions() > MANY_SESSIONS;

    let candidates = if repeated {
        inner.net.peers().want_more();
        inner.routing.find(&cid, audience)
    } else if !inner.routing.hints(&cid).is_empty() {
        let gate = head_start(inner.clone(), session).boxed();
        inner.routing.find_gated(&cid, audience, gate)
    } else if !has_many_sessions || head_start(inner.clone(), session).await {
        inner.routing.find(&cid, audience)
    } else {
        return;
    };
    let members = members(inner.clone(), session, cid, audience, repeated)
        .boxed()
        .flatten_stream();
    let mut candidates = stream::select(ReceiverStream::new(candidates), members);

    let slots = DialSlots {
        recent: Semaphore::new(MAX_RECENT_DIALS),
        all: Semaphore::new(MAX_DIALS),
    };
    let mut reached = 0;
    // Routing bounds the candidates of a search.
    let mut dials = FuturesUnordered::new();
    let mut open = true;
    let mut want_check = tokio::time::interval(WANT_CHECK_INTERVAL);
    while reached < TARGET_PROVIDERS && (open || !dials.is_empty()) {
        tokio::select! {
            _ = want_check.tick() => if !inner.fetching().client.is_waiting(session) {
                return;
            },
            candidate = candidates.next(), if open => match candidate {
                Some(candidate) => {
                    if !inner.record_candidate(session, &candidate) {
                        return;
                    }
                    inner.add_dht_provider(session, &candidate.addrs);

                    // A peer that only delivered other blocks before gets a want-have like the
                    // rest.
                    if candidate.source == CandidateSource::Connected {
                        continue;
                    }

                    let peer = candidate.peer;
                    if inner.net.peers().is_connected(&peer) {
                        inner.with_client(|client, now| client.provider(session, peer, now));
                    } else {
                        let dial = connect(&inner.net, candidate, &slots);
                        dials.push(dial.map(move |dialled| (peer, dialled)));
                    }
                }
                None => open = false,
            },
            Some((peer, dialled)) = dials.next(), if !dials.is_empty() => match dialled {
                Ok(()) => {
                    reached += 1;
                    // The connection's event may not have been processed yet.
                    inner.peer_connected(peer);
                    inner.with_client(|client, now| client.provider(session, peer, now));
                }
                Err(error) => {
                    debug!(%peer, %error, "failed to connect to a provider");
                    inner.routing.note(peer, Observation::DialFailed);
                }
            },
        }
    }
}

/// Asks this node's cluster which members hold the block. Connected peers get a head start, so that
/// a read which they answer at once costs the leader nothing.
async fn members(
    inner: Arc<Inner>,
    session: SessionId,
    cid: Cid,
    audience: Audience,
    repeated: bool,
) -> BoxStream<'static, Candidate> {
    let is_needed = inner.routing.placements().is_some()
        && (repeated || head_start(inner.clone(), session).await);
    let found = if is_needed {
        inner.routing.find_in_cluster(cid, audience).await
    } else {
        None
    };
    found.unwrap_or_else(|| stream::empty().boxed())
}

/// Connects to a provider. Falls back to the DHT if its record's addresses are stale.
async fn connect(net: &Net, candidate: Candidate, slots: &DialSlots) -> Result<(), NetError> {
    let Candidate {
        peer,
        addrs,
        source,
    } = candidate;

    let slot = slots.all.acquire().await;
    let recent_slot = slots.recent.acquire().await;
    let mut dial = Box::pin(net.peers().reach(peer, addrs.clone()));
    let dial = async move {
        let _slot = slot;
        let early = tokio::time::timeout(SLOW_DIAL_DELAY, &mut dial).await;
        drop(recent_slot);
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
        tokio::time::sleep(HEAD_START_CHECK_INTERVAL).await;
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

/// When a head start ends, given the last `progress` towards the session's first block.
fn head_start_end(began: Instant, progress: Option<Instant>) -> Instant {
    let last_progress = progress.map_or(began, |at| at.max(began));
    (last_progress + HEAD_START_TIMEOUT).min(began + MAX_HEAD_START_TIMEOUT)
}

impl Inner {
    /// Records a provider candidate; false when the session wants no more blocks.
    fn record_candidate(&self, session: SessionId, candidate: &Candidate) -> bool {
        let mut fetching = self.fetching();
        if !fetching.client.is_waiting(session) {
            return false;
        }

        let found = fetching.found.entry(session).or_default();
        if found.len() < MAX_CANDIDATES && !found.contains(candidate) {
            let provides = |known: &Candidate| {
                known.peer == candidate.peer && known.source != CandidateSource::Connected
            };
            let is_new = provides(candidate) && !found.iter().any(provides);
            found.push(candidate.clone());
            if is_new {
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
