//! Looks up a session's providers at the delegated routers, and adds them as Bitswap peers or HTTP
//! sources.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};

use ipfs_kit_base::{Cid, PeerId};

use crate::{
    exchange::{client::SessionId, service::Inner},
    routing::{Observation, http::records::PeerRecord},
};

/// Concurrent dials of one lookup.
const MAX_DIALS: usize = 8;
/// How often a lookup checks that its session still wants blocks.
const WANT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn run(inner: Arc<Inner>, session: SessionId, cid: Cid) {
    let _disclosed = inner.disclose(session, &cid);
    let mut records = inner.http.routing.providers_at_routers(&cid);
    let mut waiting = Vec::<PeerRecord>::new();
    let mut dials = FuturesUnordered::new();
    let mut is_open = true;
    let mut dialled = HashSet::new();
    let mut want_check = tokio::time::interval(WANT_CHECK_INTERVAL);

    while is_open || !dials.is_empty() {
        tokio::select! {
            _ = want_check.tick() => if !inner.fetching().client.is_waiting(session) {
                break;
            },
            record = records.next(), if is_open => match record {
                Some(record) if admit(&inner, session, &record, &mut dialled) => waiting.push(record),
                Some(_) => {}
                None => is_open = false,
            },
            Some(()) = dials.next() => {}
        }

        // Providers in backoff, and those without addresses, have most likely left.
        let rank =
            |record: &PeerRecord| (!inner.routing.usable(&record.peer), record.addrs.is_empty());
        while dials.len() < MAX_DIALS
            && let Some(best) = (0..waiting.len()).min_by_key(|at| rank(&waiting[*at]))
        {
            dials.push(connect(&inner, session, waiting.remove(best)));
        }
    }

    inner.with_client(|client, now| client.lookup_done(session, now));
}

/// Adds a provider's HTTP addresses to the session. Returns whether to dial it for Bitswap too.
fn admit(
    inner: &Arc<Inner>,
    session: SessionId,
    record: &PeerRecord,
    dialled: &mut HashSet<PeerId>,
) -> bool {
    if record.peer == inner.net.local_peer()
        || inner.routing.score(&record.peer).banned_until_ms.is_some()
    {
        return false;
    }

    inner
        .fetching()
        .client
        .record_router_provider(session, record.peer);
    let urls = if record.may_speak_http() {
        inner.add_http_provider(session, &record.addrs)
    } else {
        0
    };

    let has_only_urls = urls > 0 && urls == record.addrs.len();
    record.may_speak_bitswap() && !has_only_urls && dialled.insert(record.peer)
}

/// Dials a provider at its record's addresses, else through peer routing, and adds it to the
/// session.
async fn connect(
    inner: &Arc<Inner>,
    session: SessionId,
    PeerRecord { peer, addrs, .. }: PeerRecord,
) {
    let is_reached = !addrs.is_empty() && inner.net.peers().connect_peer(peer, addrs).await.is_ok();
    if !is_reached && let Err(error) = inner.http.routing.connect(peer).await {
        debug!(%peer, %error, "failed to connect to a provider from a delegated router");
        return inner.routing.note(peer, Observation::DialFailed);
    }

    // The connection's event may not have been processed yet.
    inner.peer_connected(peer);
    inner.with_client(|client, now| client.provider(session, peer, now));
}
