//! A bounded address book: known addresses of peers with their sources, which decide whether they
//! may be dialled.

use std::{net::IpAddr, num::NonZeroUsize};

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use ipfs_kit_base::{Multiaddr, OrderBy, PeerId};

use super::super::{
    AddressFilter, Profile,
    address::{self, DialPolicy},
    transport::filters::Filters,
};

/// Consecutive failures after which an address is removed, unless the operator or the cluster gave
/// it.
const MAX_FAILURES: u32 = 3;
/// The maximum number of peers whose browser addresses (WebTransport, WebRTC) are kept.
const MAX_BROWSER_PEERS: NonZeroUsize = NonZeroUsize::new(2048).expect("it is not zero");
/// The maximum number of browser addresses for one peer.
const MAX_BROWSER_ADDRESSES: usize = 6;

// Indexes into `Inner::groups`.
const CLAIMED: usize = 0;
const PROVEN: usize = 1;
const TRUSTED: usize = 2;

/// The source of an address, the least trusted first. An address keeps the best source it ever had.
/// Addresses from sources below `Cluster` are dialled only where the profile allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum AddressSource {
    /// Another peer, as in a DHT response.
    ThirdParty,
    /// An mDNS answer from the local network.
    Mdns,
    /// The peer itself, by identify.
    Identify,
    /// A successful connection.
    Proven,
    /// The cluster. May always be dialled.
    Cluster,
    /// The operator. May always be dialled.
    Operator,
}

impl AddressSource {
    fn is_trusted(self) -> bool {
        self >= AddressSource::Cluster
    }

    /// How many addresses of a peer may have this source, so that no source evicts those of
    /// another.
    fn limit(self, per_peer: usize) -> usize {
        match self {
            AddressSource::ThirdParty | AddressSource::Mdns | AddressSource::Proven => {
                per_peer.div_ceil(2)
            }
            AddressSource::Identify | AddressSource::Cluster | AddressSource::Operator => per_peer,
        }
    }
}

#[derive(Clone, Debug)]
struct Entry {
    address: Multiaddr,
    source: AddressSource,
    failures: u32,
}

/// Why an address may be dialled in any profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trust {
    /// The operator or the cluster gave it.
    Given,
    /// The cluster has introduced its peer.
    Introduced,
    /// The address is on the bootstrap list, which may differ at the next start.
    Bootstrap,
}

#[derive(Debug)]
struct Inner {
    /// Peers by their best source: claimed, proven, trusted. Each group has its own limit, so that
    /// unverified peers evict each other only.
    groups: [LruCache<PeerId, Vec<Entry>>; 3],
    /// The addresses that may be dialled in any profile.
    trusted: LruCache<Multiaddr, Trust>,
    own: Vec<Multiaddr>,
    /// Addresses that this node cannot dial, but advertises in the DHT.
    for_browsers: LruCache<PeerId, Vec<Multiaddr>>,
}

impl Inner {
    /// Changes the addresses of a peer and moves it to the group of its best source.
    fn change(&mut self, peer: PeerId, change: impl FnOnce(&mut Vec<Entry>)) {
        let mut entries = self
            .groups
            .iter_mut()
            .find_map(|group| group.pop(&peer))
            .unwrap_or_default();
        change(&mut entries);

        let group = match entries.iter().map(|entry| entry.source).max() {
            None => return,
            Some(AddressSource::ThirdParty | AddressSource::Mdns | AddressSource::Identify) => {
                CLAIMED
            }
            Some(AddressSource::Proven) => PROVEN,
            Some(AddressSource::Cluster | AddressSource::Operator) => TRUSTED,
        };
        self.groups[group].put(peer, entries);
    }
}

/// The address book. No call blocks for long.
#[derive(Debug)]
pub(in super::super) struct AddressBook {
    inner: Mutex<Inner>,
    local: PeerId,
    per_peer: usize,
    policy: DialPolicy,
    pub(in super::super) filters: Filters,
    /// IP addresses that this node has dialled. A router lets them in even if it keeps others out.
    dialled: Mutex<LruCache<IpAddr, ()>>,
}

/// The maximum number of dialled IP addresses that are remembered.
const MAX_DIALLED: NonZeroUsize = NonZeroUsize::new(4096).expect("it is not zero");

impl AddressBook {
    pub(in super::super) fn new(
        local: PeerId,
        peers: usize,
        per_peer: usize,
        profile: Profile,
    ) -> Self {
        let peers = NonZeroUsize::new(peers).unwrap_or(NonZeroUsize::MIN);
        let groups = std::array::from_fn(|_| LruCache::new(peers));
        let inner = Inner {
            groups,
            trusted: LruCache::new(peers),
            own: Vec::new(),
            for_browsers: LruCache::new(MAX_BROWSER_PEERS),
        };

        AddressBook {
            inner: Mutex::new(inner),
            local,
            per_peer: per_peer.max(1),
            policy: profile.into(),
            filters: Filters::default(),
            dialled: Mutex::new(LruCache::new(MAX_DIALLED)),
        }
    }

    pub(in super::super) fn with_filters(self, filters: Filters) -> Self {
        AddressBook { filters, ..self }
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// The number of peers with an address.
    pub(super) fn peers(&self) -> usize {
        self.inner().groups.iter().map(LruCache::len).sum()
    }

    /// Sets the listen addresses of this node: the loopback address of another node may be equal,
    /// and dialling it would connect this node to itself.
    pub(in super::super) fn set_own(&self, own: Vec<Multiaddr>) {
        self.inner().own = own;
    }

    /// Whether it is a listen address of this node.
    pub(in super::super) fn is_own(&self, address: &Multiaddr) -> bool {
        // Without the trailing peer id, all peers at one relay have the same address.
        !address::is_relayed(address) && self.inner().own.contains(&address::split(address).0)
    }

    /// Records a dial.
    pub(in super::super) fn dialled(&self, address: &Multiaddr) {
        if let Some(ip) = address::ip(address) {
            self.dialled.lock().put(ip, ());
        }
    }

    /// Whether this node has dialled the IP address lately.
    pub(in super::super) fn has_dialled(&self, ip: &IpAddr) -> bool {
        self.dialled.lock().contains(ip)
    }

    /// Whether this node has dialled an IP address of the range lately.
    pub(super) fn has_dialled_in(&self, range: &AddressFilter) -> bool {
        self.dialled
            .lock()
            .iter()
            .any(|(ip, ())| range.matches(*ip))
    }

    /// Whether this node may dial the address.
    pub(in super::super) fn may_dial(&self, address: &Multiaddr) -> bool {
        !self.filters.deny(address) && (self.policy.allows(address) || self.is_trusted(address))
    }

    /// Whether the operator or the cluster gave the address.
    pub(in super::super) fn is_trusted(&self, address: &Multiaddr) -> bool {
        self.inner().trusted.contains(&address::split(address).0)
    }

    /// Whether the peer has a proven or trusted address.
    pub(in super::super) fn is_proven(&self, peer: &PeerId) -> bool {
        self.inner().groups[PROVEN..]
            .iter()
            .any(|group| group.contains(peer))
    }

    /// Allows dialling an address whose peer id is unknown.
    pub(in super::super) fn trust(&self, address: &Multiaddr) {
        self.inner()
            .trusted
            .get_or_insert(address::split(address).0, || Trust::Given);
    }

    /// Allows dialling an address of an introduced peer.
    pub(super) fn trust_introduced(&self, address: &Multiaddr) {
        self.inner()
            .trusted
            .put(address::split(address).0, Trust::Introduced);
    }

    /// Allows dialling the address of a bootstrap peer until this node stops.
    pub(in super::super) fn trust_bootstrap(&self, address: &Multiaddr) {
        if !self.is_introduced(address) {
            self.inner()
                .trusted
                .put(address::split(address).0, Trust::Bootstrap);
        }
    }

    /// Whether the address is to be trusted after a restart too.
    pub(super) fn stays_trusted(&self, address: &Multiaddr) -> bool {
        self.inner()
            .trusted
            .peek(&address::split(address).0)
            .is_some_and(|trust| *trust != Trust::Bootstrap)
    }

    /// Whether an introduction gave the address.
    pub(in super::super) fn is_introduced(&self, address: &Multiaddr) -> bool {
        self.inner().trusted.peek(&address::split(address).0) == Some(&Trust::Introduced)
    }

    /// Adds addresses of a peer.
    pub(in super::super) fn learn(&self, peer: PeerId, addrs: &[Multiaddr], source: AddressSource) {
        if peer == self.local {
            return;
        }

        for address in addrs.iter().take(self.per_peer * 2) {
            let (address, named) = address::split(address);
            let unusable =
                named.is_some_and(|named| named != peer) || !address::is_supported(&address);
            if unusable || address.len() > address::MAX_BYTES {
                continue;
            }

            if source.is_trusted() {
                self.trust(&address);
            } else if !self.may_dial(&address) {
                continue;
            }
            self.inner()
                .change(peer, |entries| self.insert_entry(entries, address, source));
        }
    }

    /// Adds an address to the entries of a peer or upgrades its source, within that
    /// source's limit.
    fn insert_entry(&self, entries: &mut Vec<Entry>, address: Multiaddr, source: AddressSource) {
        if let Some(entry) = entries.iter_mut().find(|entry| entry.address == address) {
            entry.source = entry.source.max(source);
            if source.is_trusted() {
                entry.failures = 0;
            }
        } else {
            let entry = Entry {
                address,
                source,
                failures: 0,
            };
            if source == AddressSource::Proven {
                // The latest proven address comes first, so that the limit removes the oldest.
                entries.insert(0, entry);
            } else {
                entries.push(entry);
            }
        }

        let same_source = entries
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.source == source);
        if same_source.clone().count() > source.limit(self.per_peer)
            && let Some((worst, _)) = same_source.max_by_key(|(_, entry)| entry.failures)
        {
            entries.remove(worst);
        }
    }

    /// Stores the listen addresses of an identify message; they replace those named by other peers.
    pub(in super::super) fn identified(&self, peer: PeerId, addrs: &[Multiaddr]) {
        self.inner().change(peer, |entries| {
            entries.retain(|entry| {
                entry.source >= AddressSource::Proven || addrs.contains(&entry.address)
            });
        });
        self.learn(peer, addrs, AddressSource::Identify);

        let is_kept = |address: &&Multiaddr| {
            address::is_for_browsers(address)
                && address.len() <= address::MAX_BYTES
                && self.may_dial(address)
        };
        let mut for_browsers: Vec<_> = addrs.iter().filter(is_kept).cloned().collect();
        for_browsers
            .order_by_key(|address| (!address::is_public(address), address::is_relayed(address)));
        for_browsers.truncate(MAX_BROWSER_ADDRESSES);
        if for_browsers.is_empty() {
            self.inner().for_browsers.pop(&peer);
        } else {
            self.inner().for_browsers.put(peer, for_browsers);
        }
    }

    /// The WebTransport and WebRTC addresses in a peer's last identify message.
    pub(in super::super) fn browser_addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        self.inner()
            .for_browsers
            .get(peer)
            .cloned()
            .unwrap_or_default()
    }

    /// Records a successful connection to the address.
    pub(in super::super) fn succeeded(&self, peer: PeerId, address: &Multiaddr) {
        let (address, _) = address::split(address);
        self.inner().change(peer, |entries| {
            if let Some(at) = entries.iter().position(|entry| entry.address == address) {
                entries[at].failures = 0;
                // Move the address to the front, because the limit removes the last one.
                entries[..=at].rotate_right(1);
            }
        });
        self.learn(peer, std::slice::from_ref(&address), AddressSource::Proven);
    }

    /// Records a failed dial.
    pub(in super::super) fn failed(&self, peer: PeerId, address: &Multiaddr) {
        let (address, _) = address::split(address);
        self.inner().change(peer, |entries| {
            for entry in entries.iter_mut().filter(|entry| entry.address == address) {
                entry.failures = entry.failures.saturating_add(1);
            }
            entries.retain(|entry| entry.source.is_trusted() || entry.failures < MAX_FAILURES);
        });
    }

    /// Removes an address at which another peer answers.
    pub(in super::super) fn forget(&self, peer: PeerId, address: &Multiaddr) {
        let (address, _) = address::split(address);
        self.inner().change(peer, |entries| {
            entries.retain(|entry| entry.address != address)
        });
    }

    /// Removes an address that mDNS no longer announces, unless the operator or the cluster gave
    /// it.
    pub(super) fn expire(&self, peer: PeerId, address: &Multiaddr) {
        self.inner().change(peer, |entries| {
            entries.retain(|entry| entry.source.is_trusted() || entry.address != *address);
        });
    }

    /// The addresses of a peer, the best first: trusted or proven ones alternate with claimed ones,
    /// so that the first few include both.
    pub(in super::super) fn addresses_of(&self, peer: &PeerId) -> Vec<Multiaddr> {
        let mut inner = self.inner();
        let mut entries = inner
            .groups
            .iter_mut()
            .find_map(|group| group.get(peer))
            .cloned()
            .unwrap_or_default();
        drop(inner);

        entries.order_by_key(|entry| entry.failures);
        let (verified, mut claimed): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .partition(|entry| entry.source >= AddressSource::Proven);
        claimed.order_by_key(|entry| (entry.failures, entry.source == AddressSource::ThirdParty));

        let mut verified = verified.into_iter();
        let mut claimed = claimed.into_iter();
        let interleaved = std::iter::from_fn(|| match (verified.next(), claimed.next()) {
            (None, None) => None,
            (verified, claimed) => Some([verified, claimed]),
        });
        interleaved
            .flatten()
            .flatten()
            .map(|entry| entry.address)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    #[test]
    fn public_addresses_named_by_other_peers_are_not_dialled() {
        let book = AddressBook::new(PeerId::random(), 10, 4, Profile::Local);
        let peer = PeerId::random();
        let public = at("/ip4/8.8.8.8/tcp/1");
        let private = at("/ip4/10.0.0.1/tcp/1");

        book.learn(
            peer,
            &[public.clone(), private.clone()],
            AddressSource::ThirdParty,
        );
        assert_eq!(book.addresses_of(&peer), vec![private.clone()]);
        assert!(!book.may_dial(&public));

        book.learn(peer, std::slice::from_ref(&public), AddressSource::Operator);
        assert!(book.may_dial(&public.clone().with_p2p(peer).unwrap()));
        assert_eq!(book.addresses_of(&peer), vec![public, private]);
    }

    #[test]
    fn identify_replaces_third_party_addresses_and_failures_rank_last() {
        let book = AddressBook::new(PeerId::random(), 10, 4, Profile::Local);
        let peer = PeerId::random();
        let ports: Vec<_> = (1..=3)
            .map(|port| at(&format!("/ip4/127.0.0.1/tcp/{port}")))
            .collect();

        book.learn(peer, &ports[..1], AddressSource::ThirdParty);
        book.identified(peer, &ports[1..]);
        assert_eq!(book.addresses_of(&peer), ports[1..]);

        book.failed(peer, &ports[1]);
        assert_eq!(
            book.addresses_of(&peer),
            vec![ports[2].clone(), ports[1].clone()]
        );

        book.succeeded(peer, &ports[1]);
        assert_eq!(book.addresses_of(&peer), ports[1..]);

        for _ in 0..MAX_FAILURES {
            book.failed(peer, &ports[2]);
        }
        assert_eq!(book.addresses_of(&peer), ports[1..2]);
    }

    #[test]
    fn two_peers_may_use_the_same_relay() {
        let book = AddressBook::new(PeerId::random(), 10, 4, Profile::Public);
        let peer = PeerId::random();
        let relay = PeerId::random();
        let circuit = at(&format!("/ip4/8.8.8.8/tcp/1/p2p/{relay}/p2p-circuit"));
        book.set_own(vec![circuit.clone(), at("/ip4/10.0.0.1/tcp/1")]);
        assert!(
            !book.is_own(&circuit.clone().with_p2p(peer).unwrap())
                && book.is_own(&at("/ip4/10.0.0.1/tcp/1"))
        );

        book.identified(peer, std::slice::from_ref(&circuit));
        assert_eq!(book.addresses_of(&peer), [circuit]);
    }

    #[test]
    fn expired_addresses_are_removed_unless_trusted() {
        let book = AddressBook::new(PeerId::random(), 10, 4, Profile::Local);
        let peer = PeerId::random();
        let found = at("/ip4/10.0.0.1/tcp/1");
        let given = at("/ip4/10.0.0.1/tcp/2");
        book.learn(peer, &[found.clone(), given.clone()], AddressSource::Mdns);
        book.learn(peer, std::slice::from_ref(&given), AddressSource::Operator);
        assert_eq!(book.addresses_of(&peer), vec![given.clone(), found.clone()]);

        [&found, &given]
            .iter()
            .for_each(|address| book.expire(peer, address));
        assert_eq!(book.addresses_of(&peer), vec![given]);
    }

    #[test]
    fn the_address_book_is_bounded() {
        let book = AddressBook::new(PeerId::random(), 2, 2, Profile::Local);
        let peers: Vec<_> = (0..3).map(|_| PeerId::random()).collect();
        for peer in &peers {
            for port in 1..10 {
                book.learn(
                    *peer,
                    &[at(&format!("/ip4/127.0.0.1/tcp/{port}"))],
                    AddressSource::ThirdParty,
                );
            }
            assert!(book.addresses_of(peer).len() <= 2);
        }
        assert!(book.addresses_of(&peers[0]).is_empty());

        let other = at("/ip4/127.0.0.1/tcp/1").with_p2p(peers[1]).unwrap();
        book.forget(peers[2], &at("/ip4/127.0.0.1/tcp/1"));
        let before = book.addresses_of(&peers[2]);
        book.learn(peers[2], &[other], AddressSource::ThirdParty);
        assert_eq!(book.addresses_of(&peers[2]), before);
    }

    #[test]
    fn claimed_addresses_evict_neither_trusted_nor_proven_ones() {
        let book = AddressBook::new(PeerId::random(), 3, 4, Profile::Local);
        let port = |port: u16| at(&format!("/ip4/10.0.0.1/tcp/{port}"));
        let trusted = PeerId::random();
        let proven = PeerId::random();
        book.learn(trusted, &[port(1)], AddressSource::Operator);
        book.succeeded(proven, &port(2));

        for (peer, good) in [(trusted, port(1)), (proven, port(2))] {
            // During an outage other peers name one wrong address after another.
            book.failed(peer, &good);
            for claimed in 100..200 {
                book.learn(peer, &[port(claimed)], AddressSource::ThirdParty);
            }
            book.identified(peer, &(200..220).map(port).collect::<Vec<_>>());
            assert_eq!(book.addresses_of(&peer)[0], good);
            assert!(book.addresses_of(&peer).len() <= 5);
        }

        for _ in 0..50 {
            book.learn(PeerId::random(), &[port(3)], AddressSource::ThirdParty);
        }
        assert_eq!(book.addresses_of(&trusted)[0], port(1));
        assert_eq!(book.addresses_of(&proven)[0], port(2));

        let long = at(&format!("/dns/{}/tcp/1", "a".repeat(address::MAX_BYTES)));
        book.learn(
            trusted,
            std::slice::from_ref(&long),
            AddressSource::ThirdParty,
        );
        assert!(!book.addresses_of(&trusted).contains(&long));
    }
}
