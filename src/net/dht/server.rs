//! Answers the requests of other peers, while this node is a server of a DHT.

use std::{sync::Arc, time::Duration};

use futures::AsyncWriteExt;
use tokio::sync::{Semaphore, watch};

use ipfs_kit_base::Tasks;

use super::{
    kademlia::Kademlia,
    remote::SwarmRemote,
    wire::{self, MAX_REQUEST_BYTES},
};
use crate::{Inbound, streams::Streams};

/// The capacity of the queue of inbound streams.
const INBOUND_QUEUE: usize = 256;
/// How long a stream stays open without a request: go-libp2p sends several on one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a peer may take to read an answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves while `serving` is true; the protocol is accepted, and so announced by identify, only
/// then.
pub(super) async fn serve(
    dht: Arc<Kademlia<SwarmRemote>>,
    streams: Streams,
    mut serving: watch::Receiver<bool>,
    tasks: Tasks,
) {
    let read_permits = Arc::new(wire::read_permits());
    while serving.wait_for(|serving| *serving).await.is_ok() {
        let mut inbound = streams.accept_on(&[dht.remote.protocol], None, INBOUND_QUEUE);
        loop {
            let mut stopped = serving.clone();
            let stopped = async {
                if stopped.wait_for(|serving| !serving).await.is_err() {
                    // The sender was dropped, so this node remains a server.
                    std::future::pending().await
                }
            };

            tokio::select! {
                () = stopped => break,
                stream = inbound.recv() => {
                    let Some(stream) = stream else { return };
                    tasks.spawn("dht requests", answer(dht.clone(), stream, read_permits.clone()));
                }
            }
        }

        drop(inbound);
        streams.forget_closed();
    }
}

/// Strips all addresses from a message. Provider ids stay, because the receiver can look them up.
fn remove_addresses(message: &mut wire::Message) {
    message.closer_peers.clear();
    message
        .provider_peers
        .iter_mut()
        .for_each(|provider| provider.addrs.clear());
}

/// Answers the requests on one stream until it closes or is idle.
async fn answer(dht: Arc<Kademlia<SwarmRemote>>, inbound: Inbound, read_permits: Arc<Semaphore>) {
    let Inbound {
        peer, mut stream, ..
    } = inbound;
    stream.ignore_for_keep_alive();

    while let Ok(Ok(mut request)) = tokio::time::timeout(
        IDLE_TIMEOUT,
        wire::read(&mut stream, MAX_REQUEST_BYTES, &read_permits),
    )
    .await
    {
        let is_outside = dht.remote.is_outside(&peer);
        if is_outside {
            remove_addresses(&mut request);
        }

        match dht.answer(peer, &request) {
            Ok(None) => {}
            Ok(Some(mut answer)) => {
                if is_outside {
                    remove_addresses(&mut answer);
                }
                let written =
                    tokio::time::timeout(WRITE_TIMEOUT, wire::write(&mut stream, &[answer])).await;
                if !matches!(written, Ok(Ok(()))) {
                    return;
                }
            }
            Err(reason) => return debug!(%peer, reason, "a DHT request was refused"),
        }
    }

    let _ = tokio::time::timeout(WRITE_TIMEOUT, stream.close()).await;
}
