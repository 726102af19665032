//! Upkeep of the routing tables: servers met by identify, periodic refreshes, and the switch
//! between client and server.

use std::{sync::Arc, time::Duration};

use libp2p::{identify, swarm::DialError};
use tokio::sync::watch;

use ipfs_kit_base::{PeerId, Tasks, random, time};

use super::{
    kademlia::{Kademlia, Records},
    remote::SwarmRemote,
    server,
};
use crate::streams::Streams;

/// How often the routing table is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// The delay between meeting the first server and the refresh, so that other servers can connect.
const SETTLE_DELAY: Duration = Duration::from_millis(500);

/// All DHTs of the node, as the swarm task sees them.
#[derive(Clone)]
pub(in super::super) struct Servers {
    dhts: Arc<[Arc<Kademlia<SwarmRemote>>]>,
    records: Arc<Records>,
}

impl Servers {
    /// Creates a DHT for each remote, without starting it.
    pub(in super::super) fn new(
        local: PeerId,
        remotes: Vec<SwarmRemote>,
        records: Arc<Records>,
    ) -> Self {
        let dht = |remote: SwarmRemote| {
            let diverse = remote.is_public();
            Arc::new(Kademlia::new(local, remote, records.clone(), diverse))
        };
        Servers {
            dhts: remotes.into_iter().map(dht).collect(),
            records: records.clone(),
        }
    }

    pub(super) fn dhts(&self) -> Arc<[Arc<Kademlia<SwarmRemote>>]> {
        self.dhts.clone()
    }

    /// Starts the DHT at `index`: its refreshes, and its server while `serving` is true.
    pub(in super::super) fn start(
        &self,
        index: usize,
        streams: &Streams,
        serving: watch::Receiver<bool>,
        tasks: &Tasks,
    ) {
        let dht = self.dhts[index].clone();

        // A client of a LAN DHT meets servers through its searches. A refresh would connect it to
        // the whole LAN for nothing.
        if *serving.borrow() || dht.remote.is_public() {
            tasks.spawn("dht refresh", refresh(dht.clone()));
        }

        tasks.spawn(
            "dht server",
            server::serve(dht, streams.clone(), serving, tasks.clone()),
        );
    }

    /// Adds servers from an earlier run, which a lookup queries when it knows no others.
    pub(in super::super) fn restore(&self, peers: impl IntoIterator<Item = PeerId>) {
        for peer in peers {
            self.dhts
                .iter()
                .for_each(|dht| dht.table().restore(peer, time::now()));
        }
    }

    /// Handles a peer's identify message, once its addresses are in the address book.
    pub(in super::super) fn identified(&self, peer: PeerId, info: &identify::Info) {
        for dht in self.dhts.iter() {
            if info
                .protocols
                .iter()
                .any(|name| name.as_ref() == dht.remote.protocol)
            {
                dht.add_server(peer);
            } else {
                dht.table().remove(&peer);
            }
        }
    }

    /// Records that no address of a peer answers.
    pub(in super::super) fn unreachable(&self, peer: &PeerId, error: &DialError) {
        if matches!(error, DialError::Transport(_)) {
            self.dhts.iter().for_each(|dht| dht.table().failed(peer));
        }
    }

    /// Removes expired records, and servers that have long been unreachable.
    pub(in super::super) fn sweep(&self) {
        self.records.sweep();
        self.dhts
            .iter()
            .for_each(|dht| dht.table().sweep(time::now()));
    }
}

/// Refreshes the routing table when it gets its first server, and periodically.
async fn refresh(dht: Arc<Kademlia<SwarmRemote>>) {
    loop {
        // The jitter spreads the refreshes of nodes that started together.
        let interval = REFRESH_INTERVAL.mul_f64(0.75 + random::fraction() / 2.0);
        if tokio::time::timeout(interval, dht.joined.notified())
            .await
            .is_ok()
        {
            tokio::time::sleep(SETTLE_DELAY).await;
        }
        dht.refresh().await;
    }
}
