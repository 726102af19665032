//! Applies the network's peer filter to Bitswap. A private node never answers the wants of a peer
//! that is not admitted (an outsider), whether or not it stores the block. A member of a public
//! cluster asks outsiders only for blocks that the members lack.

use std::{sync::Arc, time::Duration};

use ipfs_kit_base::{Cid, PeerId, time};
use ipfs_kit_net::{Audience, Disclosure};

use super::{
    client::SessionId,
    service::{Exchange, Inner},
};

/// How long a session waits for members that do not say whether they have a block.
const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
const REFUSAL_CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl Exchange {
    /// Returns a handle whose sessions also ask outsiders, which reveals their CIDs.
    pub(crate) fn with_outside(&self) -> Exchange {
        Exchange {
            inner: self.inner.clone(),
            asks_outside: true,
        }
    }

    /// The peers that a diagnosis may ask for the providers of `cid`: no more than its fetch may.
    pub async fn audience_of(&self, cid: Cid) -> Audience {
        if self.inner.fetching().client.is_wanted_from_members(&cid) {
            return Audience::Members;
        }
        self.inner.routing.audience_of_search(cid).await
    }
}

impl Inner {
    /// Lets the DHT and the routers see a CID, if the session asks outsiders.
    pub(super) fn disclose(&self, session: SessionId, cid: &Cid) -> Option<Disclosure> {
        let asks_outside = self.fetching().client.asks_outside(session);
        asks_outside.then(|| self.net.filter().disclose_search(&cid.hash().to_bytes()))
    }

    /// Lets a session that has searched among the members ask outsiders, if the members lack a
    /// block of content that may be public. Returns whether it does.
    pub(super) async fn widen(self: &Arc<Self>, session: SessionId, root: Cid) -> bool {
        let is_missing = self.members_lack_a_block(session).await
            && self.routing.audience_of_search(root).await == Audience::Everyone
            && self.fetching().client.is_stuck(session);

        if is_missing {
            self.with_client(|client, now| client.widen(session, now));
        }
        is_missing
    }

    /// Waits for the answers of the connected members.
    async fn members_lack_a_block(&self, session: SessionId) -> bool {
        let deadline = time::timer_now() + SILENT_MEMBER_TIMEOUT;
        loop {
            {
                let client = &self.fetching().client;
                if !client.is_stuck(session) {
                    return false;
                }
                if client.is_refused_by_members(session) {
                    return true;
                }
                if time::timer_now() >= deadline {
                    return !client.may_deliver(session);
                }
            }
            tokio::time::sleep(REFUSAL_CHECK_INTERVAL).await;
        }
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
