//! Looks up a peer (`FIND_NODE`). Servers may return stale addresses, so only a connection to the
//! peer ends the lookup early.

use std::{future::ready, ops::ControlFlow, pin::pin};

use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Multiaddr, PeerId};

use super::{
    kademlia::{Kademlia, Remote, SLOW_PEER_TIMEOUT},
    wire::{self, Message, MessageType},
};

/// Concurrent dials of the peer, each at the addresses that one answer has added.
const MAX_DIALS: usize = 4;
/// Further answers add no addresses once there are this many.
const MAX_ADDRESSES: usize = 64;

impl<R: Remote> Kademlia<R> {
    /// Looks up the addresses of a peer, and dials them. Returns the addresses, latest answer
    /// first, and the number of servers that answered.
    pub(super) async fn find_peer(&self, peer: PeerId) -> (Vec<Multiaddr>, usize) {
        let _disclosed = self.disclose(&peer.to_bytes());
        let mut addrs = Vec::new();
        let mut answers = 0;

        {
            let (to_dial, dial_queue) = mpsc::channel(MAX_ADDRESSES);
            let addrs = &mut addrs;
            let answers = &mut answers;
            let on_answer = move |_, answer: &Message| {
                *answers += 1;
                let found = wire::peers(&answer.closer_peers).find(|(id, _)| *id == peer);
                let mut new = self
                    .remote
                    .admitted(found.map(|(_, addrs)| addrs).unwrap_or_default());
                new.retain(|address| !addrs.contains(address));
                if !new.is_empty()
                    && addrs.len() < MAX_ADDRESSES
                    && to_dial.try_send(new.clone()).is_ok()
                {
                    addrs.splice(..0, new);
                }

                let is_found = !addrs.is_empty() && self.remote.is_connected(&peer);
                if is_found {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };

            let request = wire::request(MessageType::FindNode, &peer.to_bytes());
            let lookup = pin!(self.walk(request, Some(peer), on_answer));
            let dials =
                ReceiverStream::new(dial_queue).map(|addrs| self.remote.connect(peer, addrs));
            let mut connected = dials.buffer_unordered(MAX_DIALS).any(ready).boxed();

            tokio::select! {
                _ = &mut connected => {}
                _ = lookup => drop(tokio::time::timeout(SLOW_PEER_TIMEOUT, connected).await),
            }
        }

        (addrs, answers)
    }
}
