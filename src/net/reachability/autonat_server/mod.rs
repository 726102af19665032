//! The AutoNAT server, versions 1 and 2 (specs/autonat): tells peers whether others reach them.
//!
//! libp2p's server tests the last address of a request instead of the first, and reports a
//! transport that it lacks as unreachable. `requests.rs` has the protocols, `dial_back.rs` the
//! test; this file decides which clients are served.

mod dial_back;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod requests;
mod wire;

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use futures::{AsyncWriteExt, FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::sync::mpsc;

use ipfs_kit_base::Tasks;

use self::{
    dial_back::DialBack,
    requests::Client,
    wire::{v1, v2},
};
use super::super::{Connectivity, Inbound, Streams, address, peers::AddressBook};

/// Concurrent tests. Further requests are refused.
const MAX_TESTS: usize = 32;
/// Concurrent tests for one [`address::origin`].
const MAX_TESTS_PER_ORIGIN: usize = 8;
/// Concurrent refusals. Further streams are reset.
const MAX_REFUSALS: usize = 64;
/// The time limit of a request, as in go-libp2p.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Serves until `tasks` stop.
pub(crate) fn start(
    streams: &Streams,
    connectivity: Connectivity,
    book: Arc<AddressBook>,
    tasks: &Tasks,
) {
    let inbound = streams.accept_on(&[v2::PROTOCOL, v1::PROTOCOL], None, MAX_TESTS);
    tasks.spawn("autonat server", async move {
        match DialBack::new(&connectivity, book) {
            Ok(prober) => serve(inbound, &prober).await,
            Err(error) => warn!(%error, "failed to start the AutoNAT server"),
        }
    });
}

async fn serve(mut inbound: mpsc::Receiver<Inbound>, prober: &DialBack) {
    let mut tests = FuturesUnordered::new();
    let mut refusals = FuturesUnordered::new();
    let mut per_origin: HashMap<Option<IpAddr>, usize> = HashMap::new();

    loop {
        tokio::select! {
            request = inbound.recv() => {
                let Some(request) = request else { return };
                // A dial from the client's own network says nothing about dials from outside.
                let ip = request.stream.direct_ip().filter(|ip| address::is_public(&(*ip).into()));
                let origin = ip.and_then(address::origin);
                let has_capacity = per_origin
                    .get(&origin)
                    .is_none_or(|tests| *tests < MAX_TESTS_PER_ORIGIN);

                if ip.is_some() && has_capacity && tests.len() < MAX_TESTS {
                    *per_origin.entry(origin).or_default() += 1;
                    tests.push(answer(request, ip, prober).map(move |()| origin));
                } else if refusals.len() < MAX_REFUSALS {
                    refusals.push(answer(request, None, prober));
                }
            }
            Some(origin) = tests.next() => {
                per_origin.entry(origin).and_modify(|tests| *tests -= 1);
                per_origin.retain(|_, tests| *tests > 0);
            }
            Some(()) = refusals.next() => {}
        }
    }
}

/// Answers one request; refuses it if `ip` is `None`.
async fn answer(
    Inbound {
        peer,
        protocol,
        mut stream,
    }: Inbound,
    ip: Option<IpAddr>,
    prober: &DialBack,
) {
    let answered = async {
        match protocol {
            v1::PROTOCOL => requests::answer_v1(&mut stream, Client { peer, ip }, prober).await?,
            _ => requests::answer_v2(&mut stream, Client { peer, ip }, prober).await?,
        }
        stream.close().await
    };

    if let Ok(Err(error)) = tokio::time::timeout(REQUEST_TIMEOUT, answered).await {
        debug!(%peer, %error, "an AutoNAT request failed");
    }
}
