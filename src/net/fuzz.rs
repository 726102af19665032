//! Fuzz target: answers of routers, AutoNAT requests, the files of a swarm key and a certificate,
//! and saved rows.

use std::sync::Arc;

use ipfs_kit_base::PeerId;

use super::{
    DhtStore, MemoryDhtStore, SwarmKey, WebSocketCertificate, dht::ProviderStore,
    peers::SavedPeers, reachability::port_mapping,
};

/// The first byte is the length of a row's key.
pub(crate) fn decoders(data: &[u8]) {
    port_mapping::fuzz(data);
    super::reachability::autonat_server::fuzz::requests(data);
    let _ = String::from_utf8_lossy(data).parse::<SwarmKey>();
    let _ = WebSocketCertificate::from_pem(data, data);

    let Some((key, row)) = data
        .split_first()
        .and_then(|(len, rest)| rest.split_at_checked(usize::from(*len)))
    else {
        return;
    };

    let store = Arc::new(MemoryDhtStore::default());
    store
        .write(vec![(key.to_vec(), Some(row.to_vec()))])
        .expect("memory takes every row");

    ProviderStore::load(
        PeerId::from_bytes(&[0, 0]).expect("the empty identity"),
        4,
        store.as_ref(),
    );
    assert!(
        SavedPeers::load(store.as_ref())
            .all()
            .iter()
            .all(|(_, addrs)| !addrs.is_empty())
    );
}
