//! Reconnects to saved DHT servers after an outage or a restart, and probes the addresses of
//! servers that dialled in.

use libp2p::{
    identify,
    swarm::{
        DialError,
        dial_opts::{DialOpts, PeerCondition},
    },
};

use ipfs_kit_base::{PeerId, random, time};

use super::{
    super::{DhtStore, StoreChange, address::is_tunnel, swarm::NetSwarm},
    address_book::AddressSource,
    driver::Driver,
    saved_peers::{MAX_PEERS, PREFIX, SavedPeers},
};

/// Peers probed at a time.
const MAX_PROBES: usize = 4;

impl SavedPeers {
    /// Reads the saved peers; none are loaded when the store fails.
    pub(in super::super) fn load(store: &dyn DhtStore) -> Self {
        let mut saved_peers = SavedPeers::default();
        let rows = store
            .load(Some(&[PREFIX]), 2 * MAX_PEERS)
            .unwrap_or_default();

        let mut stale = Vec::new();
        for (key, value) in rows {
            if key.first() == Some(&PREFIX)
                && !saved_peers.restore(&key, &value, time::unix_ms(), time::now())
            {
                stale.push((key, None));
            }
        }

        if !stale.is_empty()
            && let Err(error) = store.write(stale)
        {
            debug!(error, "failed to delete stale saved peers from the store");
        }
        saved_peers
    }
}

impl Driver {
    /// Adds the saved peers to the address book.
    pub(in super::super) fn restore_to_address_book(&self) {
        for (peer, addrs) in self.saved_peers.all() {
            for (address, trusted) in addrs {
                let source = if *trusted {
                    AddressSource::Operator
                } else {
                    AddressSource::Proven
                };
                self.book.learn(peer, std::slice::from_ref(address), source);
            }
        }
    }

    /// Dials saved peers while too few of them are connected.
    pub(in super::super) fn redial(&mut self, swarm: &mut NetSwarm) {
        let now = time::now();
        let due = self.saved_peers.due(now);
        if !due.is_empty() {
            // The address book may have removed their addresses after repeated failures.
            self.restore_to_address_book();
        }

        for peer in due {
            if swarm.is_connected(&peer) {
                self.saved_peers.mark_connected(&peer, now);
                continue;
            }

            debug!(%peer, "dialling a saved peer");
            let options = DialOpts::peer_id(peer)
                .addresses(self.book.addresses_of(&peer))
                .condition(PeerCondition::DisconnectedAndNotDialing)
                .build();
            match swarm.dial(options) {
                // The pending dial reports the outcome.
                Ok(()) | Err(DialError::DialPeerConditionFalse(_)) => {}
                Err(_) => self.mark_unreachable(&peer),
            }
        }
    }

    /// Dials peers that have only inbound connections, to verify the addresses in their identify
    /// messages: only peers with a verified address are saved. The second connection is closed as
    /// idle.
    pub(in super::super) fn probe_addresses(&mut self, swarm: &mut NetSwarm) {
        if !self.saved_peers.needs_more() {
            return;
        }

        let servers = self.state.speaking(&self.protocol).into_iter();
        let unproven =
            servers.filter(|peer| !self.saved_peers.contains(peer) && !self.probed.contains(peer));
        for peer in unproven.take(MAX_PROBES).collect::<Vec<_>>() {
            self.probed.put(peer, ());
            let addrs = self.book.addresses_of(&peer);
            if !addrs.is_empty() {
                let options = DialOpts::peer_id(peer)
                    .addresses(addrs)
                    .condition(PeerCondition::Always)
                    .build();
                if let Err(error) = swarm.dial(options) {
                    debug!(%peer, %error, "failed to probe the peer's addresses");
                }
            }
        }
    }

    /// Saves an identified peer when it is a DHT server and this node has dialled it.
    pub(super) fn save_peer(&mut self, peer: PeerId, info: &identify::Info) {
        let serves = info
            .protocols
            .iter()
            .any(|name| name.as_ref() == self.protocol);

        if !serves {
            let change = self.saved_peers.forget(&peer);
            self.write(change);
        } else if let Some(address) = self
            .state
            .dialled(&peer)
            .filter(|address| !is_tunnel(address))
        {
            let trusted = self.book.stays_trusted(&address);
            let changes = self.saved_peers.record_success(
                peer,
                (address, trusted),
                time::unix_ms(),
                time::now(),
            );
            self.write(changes);
        }
    }

    /// Records that the peer is unreachable.
    pub(super) fn mark_unreachable(&mut self, peer: &PeerId) {
        self.saved_peers
            .mark_unreachable(peer, time::now(), random::fraction());
    }

    /// Queues changes of the saved peers for the store.
    pub(super) fn write(&self, changes: impl IntoIterator<Item = StoreChange>) {
        for (key, value) in changes {
            self.pending_writes.put(key, value);
        }
    }
}
