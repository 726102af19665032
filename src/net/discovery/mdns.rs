//! Finds peers of the local network by mDNS: libp2p's behaviour, within limits.
//!
//! Every machine of the network can answer a query, with any number of peers and addresses.
//! [`Candidates`] selects the addresses that are taken and the peers to dial; [`Behaviour`] runs
//! libp2p's behaviour for it.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    convert::Infallible,
    task::{Context, Poll, ready},
};

use if_watch::tokio::IfWatcher;
use libp2p::{
    core::transport::ListenerId,
    mdns,
    swarm::{
        ConnectionId, DialError, DialFailure, ExpiredListenAddr, FromSwarm, ListenAddresses,
        NetworkBehaviour, NewListenAddr, ToSwarm, dial_opts::DialOpts, dummy,
    },
};

use ipfs_kit_base::{Multiaddr, PeerId};

use super::super::address;

/// The maximum number of candidates: half the addresses of a /24 network, an eighth of the default
/// connection limit. Peers beyond it can still dial this node.
const MAX_PEERS: usize = 128;
/// The maximum number of addresses for one peer: a few ports, over TCP and QUIC.
const MAX_ADDRESSES: usize = 8;
/// The dial rate, which also bounds the effect of forged answers. [`MAX_PEERS`] are reached within
/// 16 s.
const DIALS_PER_SECOND: usize = 8;
/// Failed dials, a second or more apart, after which a peer is given up.
const MAX_FAILURES: usize = 3;
/// The interval in seconds for retrying announced peers that were given up or exceeded the limit.
const READMIT_INTERVAL_SECS: u64 = 120;
/// Addresses that libp2p's behaviour may hold. It has no limit of its own, and searches all of them
/// for each answer.
const MAX_ANNOUNCED: usize = 4096;
/// How long mDNS pauses after more than [`MAX_ANNOUNCED`] addresses were announced.
const FLOOD_COOLDOWN_SECS: u64 = 600;
/// mDNS stops on a machine with more IPv4 addresses than this. libp2p has a socket for each, and
/// each socket reads every response to every query of the others: the work is cubic, and 250
/// addresses starve the runtime's threads.
const MAX_LOCAL_ADDRESSES: usize = 64;

/// A change of the address book by mDNS.
#[derive(Debug)]
pub(crate) enum Event {
    /// A peer is announced at the address.
    Found(PeerId, Multiaddr),
    /// The address is no longer announced, or the peer was given up.
    Expired(PeerId, Multiaddr),
}

#[derive(Debug, Default)]
struct Candidate {
    addrs: Vec<Multiaddr>,
    /// Failed dials since the last connection.
    failures: usize,
}

/// The peers taken from mDNS, and which of them to dial next.
#[derive(Debug, Default)]
struct Candidates {
    peers: HashMap<PeerId, Candidate>,
    queue: VecDeque<PeerId>,
    /// Peers to dial again from the next second on.
    retry: VecDeque<PeerId>,
    /// Dials left in this second.
    dials: usize,
}

impl Candidates {
    /// Adds an announced address. Returns false if it is refused or already known.
    fn add(&mut self, peer: PeerId, address: &Multiaddr) -> bool {
        let full = self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&peer);
        let direct = address::is_private(address) && !address::is_relayed(address);
        if full || !direct || !address::is_supported(address) {
            return false;
        }

        let addrs = &mut self.peers.entry(peer).or_default().addrs;
        let accepted = addrs.len() < MAX_ADDRESSES && !addrs.contains(address);
        if accepted {
            addrs.push(address.clone());
            if !self.queue.contains(&peer) {
                self.queue.push_back(peer);
            }
        }
        accepted
    }

    /// Removes an address that is no longer announced. Returns false if it was never accepted.
    fn expire(&mut self, peer: &PeerId, address: &Multiaddr) -> bool {
        let Some(Candidate { addrs, .. }) = self.peers.get_mut(peer) else {
            return false;
        };

        let before = addrs.len();
        addrs.retain(|other| other != address);
        let removed = addrs.len() < before;
        if addrs.is_empty() {
            self.remove(peer);
        }
        removed
    }

    fn remove(&mut self, peer: &PeerId) -> Vec<Multiaddr> {
        self.queue.retain(|other| other != peer);
        self.retry.retain(|other| other != peer);
        self.peers.remove(peer).unwrap_or_default().addrs
    }

    fn connected(&mut self, peer: &PeerId) {
        if let Some(candidate) = self.peers.get_mut(peer) {
            candidate.failures = 0;
        }
    }

    /// Records a failed dial. Returns the addresses of the peer when it is given up.
    fn failed(&mut self, peer: &PeerId) -> Vec<Multiaddr> {
        let Some(candidate) = self.peers.get_mut(peer) else {
            return Vec::new();
        };

        candidate.failures += 1;
        if candidate.failures >= MAX_FAILURES {
            return self.remove(peer);
        }
        if !self.retry.contains(peer) {
            self.retry.push_back(*peer);
        }
        Vec::new()
    }

    /// Renews the dial budget, and queues the peers whose dial failed.
    fn start_second(&mut self) {
        self.dials = DIALS_PER_SECOND;
        self.queue.append(&mut self.retry);
    }

    /// The next peer to dial and its addresses: at first those of TCP only, as in `peers/dial.rs`.
    fn next_dial(&mut self) -> Option<(PeerId, Vec<Multiaddr>)> {
        if self.dials == 0 {
            return None;
        }

        let peer = self.queue.pop_front()?;
        let candidate = self.peers.get(&peer)?;
        self.dials -= 1;

        let mut addrs = candidate.addrs.clone();
        if candidate.failures == 0 && addrs.iter().any(address::is_tcp) {
            addrs.retain(address::is_tcp);
        }
        Some((peer, addrs))
    }
}

/// The `NetworkBehaviour` of mDNS.
pub(crate) struct Behaviour {
    local: PeerId,
    /// Whether this node has addresses that other machines can dial.
    reachable: bool,
    /// libp2p's behaviour and this machine's addresses; `None` while mDNS is off or pauses.
    inner: Option<(mdns::tokio::Behaviour, IfWatcher)>,
    listening: ListenAddresses,
    /// The addresses that libp2p's behaviour holds: it reports each address once.
    announced: HashSet<(PeerId, Multiaddr)>,
    candidates: Candidates,
    events: VecDeque<Event>,
    /// Calls of [`Behaviour::tick`].
    seconds: u64,
    /// The value of `seconds` at which the current pause ends.
    resume_at: Option<u64>,
}

impl Behaviour {
    /// Neither queries nor announces until [`Behaviour::enable`], and never on a node that is not
    /// `reachable`.
    pub(crate) fn new(local: PeerId, reachable: bool) -> Self {
        Behaviour {
            local,
            reachable,
            inner: None,
            listening: ListenAddresses::default(),
            announced: HashSet::new(),
            candidates: Candidates::default(),
            events: VecDeque::new(),
            seconds: 0,
            resume_at: None,
        }
    }

    pub(crate) fn enable(&mut self) {
        if self.reachable && self.inner.is_none() {
            self.seconds = 0;
            self.start();
        }
    }

    /// To be called every second.
    pub(crate) fn tick(&mut self) {
        self.candidates.start_second();
        self.seconds += 1;
        if self.resume_at.take_if(|at| *at <= self.seconds).is_some() {
            self.start();
        }

        if self.seconds.is_multiple_of(READMIT_INTERVAL_SECS) {
            for (peer, address) in &self.announced {
                if self.candidates.add(*peer, address) {
                    self.events.push_back(Event::Found(*peer, address.clone()));
                }
            }
        }

        // At the first call the listeners may not have reported all their addresses yet.
        let reachable = |address| {
            address::is_private(address) && address::ip(address).is_some_and(|ip| ip.is_ipv4())
        };
        if self.seconds == 2 && self.inner.is_some() && !self.listening.iter().any(reachable) {
            info!(
                "mDNS finds no peers until this node has a private IPv4 address; add peers with \
                 `ipfs-kit bootstrap add` or `--join`"
            );
        }
    }

    fn start(&mut self) {
        let inner = mdns::tokio::Behaviour::new(mdns::Config::default(), self.local);
        match inner.and_then(|inner| Ok((inner, IfWatcher::new()?))) {
            Ok((mut inner, interfaces)) => {
                for addr in self.listening.iter() {
                    let listener_id = ListenerId::next();
                    inner.on_swarm_event(FromSwarm::NewListenAddr(NewListenAddr {
                        listener_id,
                        addr,
                    }));
                }
                self.inner = Some((inner, interfaces));
            }
            Err(error) => {
                warn!(%error, "mDNS is off: failed to watch the network interfaces")
            }
        }
    }

    /// Drops libp2p's behaviour. Its tasks end only when another peer answers, so their addresses
    /// are removed first.
    fn stop(&mut self) {
        let Some((mut inner, _)) = self.inner.take() else {
            return;
        };
        for addr in self.listening.iter() {
            let listener_id = ListenerId::next();
            inner.on_swarm_event(FromSwarm::ExpiredListenAddr(ExpiredListenAddr {
                listener_id,
                addr,
            }));
        }
    }

    fn pause(&mut self) {
        warn!(
            "mDNS is paused for {FLOOD_COOLDOWN_SECS} s: over {MAX_ANNOUNCED} addresses are \
             announced on this network"
        );
        self.stop();
        self.resume_at = Some(self.seconds + FLOOD_COOLDOWN_SECS);

        self.announced.clear();
        for (peer, Candidate { addrs, .. }) in std::mem::take(&mut self.candidates).peers {
            self.events.extend(
                addrs
                    .into_iter()
                    .map(|address| Event::Expired(peer, address)),
            );
        }
    }

    fn on_event(&mut self, event: mdns::Event) {
        match event {
            mdns::Event::Discovered(found) => {
                for (peer, address) in found {
                    let (address, _) = address::split(&address);
                    self.announced.insert((peer, address.clone()));
                    if self.candidates.add(peer, &address) {
                        self.events.push_back(Event::Found(peer, address));
                    }
                }
            }
            mdns::Event::Expired(expired) => {
                for (peer, address) in expired {
                    let (address, _) = address::split(&address);
                    self.announced.remove(&(peer, address.clone()));
                    if self.candidates.expire(&peer, &address) {
                        self.events.push_back(Event::Expired(peer, address));
                    }
                }
            }
        }
    }
}

impl Drop for Behaviour {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Adds no addresses to the dials of others, unlike libp2p's behaviour, which adds all that were
/// ever announced.
impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = dummy::ConnectionHandler;
    type ToSwarm = Event;

    crate::swarm::forward::forward_connections!(|_, _| dummy::Behaviour);

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        self.listening.on_swarm_event(&event);
        match &event {
            FromSwarm::ConnectionEstablished(event) => self.candidates.connected(&event.peer_id),
            // Connected already, or being dialled.
            FromSwarm::DialFailure(DialFailure {
                error: DialError::DialPeerConditionFalse(_),
                ..
            }) => {}
            FromSwarm::DialFailure(DialFailure {
                peer_id: Some(peer),
                ..
            }) => {
                let given_up = self.candidates.failed(peer).into_iter();
                self.events
                    .extend(given_up.map(|address| Event::Expired(*peer, address)));
            }
            _ => {}
        }

        if let Some((inner, _)) = &mut self.inner {
            inner.on_swarm_event(event);
        }
    }

    fn on_connection_handler_event(&mut self, _: PeerId, _: ConnectionId, event: Infallible) {
        match event {}
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<Event, Infallible>> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(ToSwarm::GenerateEvent(event));
            }
            if let Some((peer, addrs)) = self.candidates.next_dial() {
                return Poll::Ready(ToSwarm::Dial {
                    opts: DialOpts::peer_id(peer).addresses(addrs).build(),
                });
            }

            let Some((inner, interfaces)) = &mut self.inner else {
                return Poll::Pending;
            };

            // Count the addresses first: libp2p's behaviour opens its sockets when it is polled,
            // and they outlive it.
            while let Poll::Ready(Ok(_)) = interfaces.poll_if_event(cx) {}
            match interfaces
                .iter()
                .filter(|network| network.addr().is_ipv4())
                .count()
            {
                0 => return Poll::Pending,
                1..=MAX_LOCAL_ADDRESSES => {}
                count => {
                    warn!(
                        "mDNS is off: this machine has {count} IPv4 addresses, and the limit is \
                         {MAX_LOCAL_ADDRESSES}; add peers with `ipfs-kit bootstrap add` or `--join`"
                    );
                    self.stop();
                    return Poll::Pending;
                }
            }

            let event = ready!(inner.poll(cx));
            if inner.discovered_nodes().len() > MAX_ANNOUNCED {
                self.pause();
            } else if let ToSwarm::GenerateEvent(event) = event {
                self.on_event(event);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    fn port(port: usize) -> Multiaddr {
        at(&format!("/ip4/192.168.1.9/tcp/{port}"))
    }

    #[test]
    fn only_private_and_link_local_addresses_are_taken() {
        let mut candidates = Candidates::default();
        for taken in [
            "/ip4/192.168.1.9/tcp/4001",
            "/ip4/169.254.7.7/udp/4001/quic-v1",
            "/ip6/fd00::1/tcp/4001",
        ] {
            assert!(candidates.add(PeerId::random(), &at(taken)), "{taken}");
        }

        for refused in [
            "/ip4/8.8.8.8/tcp/4001",
            "/ip4/127.0.0.1/tcp/4001",
            "/ip6/::ffff:127.0.0.1/tcp/4001",
            "/ip6/2001:4860::1/tcp/4001",
            "/dns4/node.example/tcp/4001",
            "/ip4/192.168.1.9/tcp/4001/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8/p2p-circuit",
            "/ip4/192.168.1.9/tcp/0",
        ] {
            assert!(!candidates.add(PeerId::random(), &at(refused)), "{refused}");
        }
        assert_eq!(candidates.peers.len(), 3);
    }

    #[test]
    fn a_flood_of_answers_causes_few_dials() {
        let mut candidates = Candidates::default();
        let peer = PeerId::random();
        candidates.start_second();

        // One peer in thousands of answers.
        let taken = (1..5000)
            .filter(|n| candidates.add(peer, &port(*n)))
            .count();
        assert_eq!(taken, MAX_ADDRESSES);
        assert_eq!(
            candidates
                .next_dial()
                .map(|(peer, addrs)| (peer, addrs.len())),
            Some((peer, MAX_ADDRESSES))
        );
        assert!(candidates.next_dial().is_none());

        // Thousands of peers.
        for _ in 0..5000 {
            candidates.add(PeerId::random(), &port(1));
        }
        assert_eq!(candidates.peers.len(), MAX_PEERS);

        let mut seconds = vec![std::iter::from_fn(|| candidates.next_dial()).count()];
        while seconds.last() != Some(&0) {
            candidates.start_second();
            seconds.push(std::iter::from_fn(|| candidates.next_dial()).count());
        }
        assert_eq!(seconds[..2], [DIALS_PER_SECOND - 1, DIALS_PER_SECOND]);
        assert_eq!(seconds.iter().sum::<usize>(), MAX_PEERS - 1);
    }

    #[test]
    fn peers_that_do_not_answer_or_expire_are_evicted() {
        let mut candidates = Candidates::default();
        let peer = PeerId::random();
        let tcp = port(1);
        let quic = at("/ip4/192.168.1.9/udp/1/quic-v1");
        assert!(candidates.add(peer, &quic) && candidates.add(peer, &tcp));

        for (failure, dialled) in [
            vec![tcp.clone()],
            vec![quic.clone(), tcp.clone()],
            vec![quic.clone(), tcp.clone()],
        ]
        .into_iter()
        .enumerate()
        {
            candidates.start_second();
            assert_eq!(candidates.next_dial(), Some((peer, dialled)));
            let given_up = candidates.failed(&peer);
            assert_eq!(
                given_up.len(),
                if failure + 1 < MAX_FAILURES { 0 } else { 2 }
            );
            assert!(candidates.next_dial().is_none(), "not in the same second");
        }
        assert!(candidates.peers.is_empty());

        assert!(candidates.add(peer, &tcp) && candidates.add(peer, &quic));
        assert!(candidates.expire(&peer, &tcp) && !candidates.expire(&peer, &tcp));
        assert_eq!(candidates.peers.len(), 1);
        assert!(candidates.expire(&peer, &quic));
        assert!(candidates.peers.is_empty() && candidates.queue.is_empty());
    }

    /// libp2p reports a peer once, however often it answers.
    #[test]
    fn a_peer_that_was_given_up_is_dialled_again_while_it_is_announced() {
        let mut mdns = Behaviour::new(PeerId::random(), false);
        let peer = PeerId::random();
        mdns.on_event(mdns::Event::Discovered(vec![(peer, port(1))]));
        let is_dialled_again = |mdns: &mut Behaviour| {
            (0..MAX_FAILURES).for_each(|_| drop(mdns.candidates.failed(&peer)));
            (0..300).for_each(|_| mdns.tick());
            mdns.candidates.next_dial().is_some()
        };

        assert!(is_dialled_again(&mut mdns));
        mdns.on_event(mdns::Event::Expired(vec![(peer, port(1))]));
        assert!(!is_dialled_again(&mut mdns));
    }
}
