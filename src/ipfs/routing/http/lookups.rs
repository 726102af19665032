//! Lookups at all routers at once, alone or beside the DHT.

use std::{collections::HashSet, sync::Arc};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, Either, ready, select},
    stream::{self, BoxStream},
};
use tokio_stream::wrappers::ReceiverStream;

use ipfs_kit_base::{Cid, Multiaddr, PeerId};
use ipfs_kit_net::{NetError, ProviderRecord};

use super::{HttpRouting, Router, records::PeerRecord};

impl HttpRouting {
    /// The routers to which the peer filter lets this node reveal `cid`.
    fn routers_for(&self, cid: &Cid) -> impl Iterator<Item = Arc<Router>> {
        let key = cid.hash().to_bytes();
        self.routers()
            .into_iter()
            .filter(move |router| self.0.net.filter().may_search(&router.endpoint.id(), &key))
    }

    /// The providers that the routers return. A peer may have several records.
    pub fn providers_at_routers(&self, cid: &Cid) -> BoxStream<'static, PeerRecord> {
        stream::select_all(self.routers_for(cid).map(|router| router.providers(cid))).boxed()
    }

    /// A peer's addresses, from the first router that has any.
    async fn peer_at_routers(&self, peer: PeerId) -> Option<Vec<Multiaddr>> {
        let mut answers = stream::SelectAll::new();
        answers.extend(
            self.routers()
                .iter()
                .filter(|router| router.is_general())
                .map(|router| router.peers(peer)),
        );
        Some(answers.next().await?.addrs)
    }

    /// Up to `limit` providers from the DHT and the routers, each once.
    pub async fn find_providers(
        &self,
        cid: &Cid,
        limit: usize,
    ) -> BoxStream<'static, ProviderRecord> {
        let from_dht = self
            .0
            .net
            .dht()
            .find_providers(&cid.hash().to_bytes(), limit)
            .await;
        let mut all = vec![ReceiverStream::new(from_dht).boxed()];
        for router in self.routers_for(cid) {
            let from = router.endpoint.id();
            let convert =
                move |PeerRecord { peer, addrs, .. }| ProviderRecord { peer, addrs, from };
            all.push(router.providers(cid).map(convert).boxed());
        }

        let mut seen = HashSet::new();
        stream::select_all(all)
            .filter(move |record| ready(seen.insert(record.peer)))
            .take(limit)
            .boxed()
    }

    /// A peer's addresses, from the DHT or a router.
    pub async fn find_peer(&self, peer: PeerId) -> Result<Vec<Multiaddr>, NetError> {
        first_success(
            self.0.net.dht().find_peer(peer).boxed(),
            self.peer_at_routers(peer).boxed(),
        )
        .await
    }

    /// Connects to a peer at its known addresses, or at those that the DHT or a router has.
    pub async fn connect(&self, peer: PeerId) -> Result<(), NetError> {
        let net = &self.0.net;
        let delegated = async {
            let addrs = self.peer_at_routers(peer).await?;
            net.peers().connect_peer(peer, addrs).await.ok()
        };
        first_success(net.dht().connect(peer).boxed(), delegated.boxed()).await
    }
}

/// The first success, or else the DHT's error. The routers are not asked if the DHT has the result
/// at once.
async fn first_success<T>(
    dht: BoxFuture<'_, Result<T, NetError>>,
    routers: BoxFuture<'_, Option<T>>,
) -> Result<T, NetError> {
    match select(dht, routers).await {
        Either::Left((Ok(found), _)) | Either::Right((Some(found), _)) => Ok(found),
        Either::Left((Err(error), routers)) => routers.await.ok_or(error),
        Either::Right((None, dht)) => dht.await,
    }
}
