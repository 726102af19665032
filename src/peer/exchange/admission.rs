//! Applies the network's peer filter to Bitswap. A private node never answers the wants of a peer
//! that is not admitted (an outsider), whether or not it stores the block.

use std::sync::Arc;

use super::{
    client::SessionId,
    service::{Exchange, Inner},
};
use crate::{
    base::{Cid, PeerId},
    net::Disclosure,
};

impl Exchange {
    /// Returns a handle whose sessions also ask outsiders, which reveals their CIDs.
    pub(crate) fn with_outside(&self) -> Exchange {
        Exchange {
            inner: self.inner.clone(),
            asks_outside: true,
        }
    }
}

impl Inner {
    /// Lets the DHT and the routers see a CID, if the session asks outsiders.
    pub(super) fn disclose(&self, session: SessionId, cid: &Cid) -> Option<Disclosure> {
        let asks_outside = self.fetching().client.asks_outside(session);
        asks_outside.then(|| self.net.filter().disclose_search(&cid.hash().to_bytes()))
    }

    /// Whether the filter lets `peer` fetch blocks from this node.
    pub(super) fn serves(&self, peer: &PeerId) -> bool {
        self.net.filter().admitted().to_content(peer)
    }
}

/// Passes every change of the peer filter on to the client and the server.
pub(super) async fn follow_filter(inner: Arc<Inner>) {
    let mut filter = inner.net.filter().watch();
    filter.mark_changed();

    while filter.changed().await.is_ok() {
        let admitted = filter.borrow_and_update().clone();
        let newly_admitted = inner.with_client(|client, now| client.set_admitted(admitted, now));

        // A new member may have asked before this node knew of it.
        for peer in newly_admitted {
            let wanted = inner.server().missing(&peer);
            inner.stored(&wanted).await;
        }
    }
}
