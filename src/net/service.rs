//! The swarm task: owns the swarm, routes commands and events to the drivers, and never blocks.

use std::{
    collections::HashSet,
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use futures::StreamExt;
use libp2p::{
    core::transport::TransportError,
    identify,
    metrics::{Metrics, Recorder},
    multiaddr::Protocol,
    swarm::{ConnectionId, SwarmEvent},
};
use socket2::{Domain, Socket, Type};
use tokio::sync::{mpsc, watch};

use ipfs_kit_base::Multiaddr;

use super::{
    Admitted, address, dht,
    error::NetError,
    gossip,
    peers::{self, DialRequest},
    reachability,
    swarm::{BehaviourEvent, NetSwarm},
};

/// How often expired records and closed topics are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(60);
/// How often saved peers and those found by mDNS are checked for a dial that is due.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);
/// How long binding the listeners may take.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);

/// A command to the swarm task.
#[derive(Debug)]
pub(super) enum Command {
    /// Dials a peer.
    Dial(DialRequest),
    /// A command for the gossip driver.
    Gossip(gossip::Command),
}

/// The state of the swarm task.
pub(super) struct Service {
    pub(super) swarm: NetSwarm,
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) validations: mpsc::Receiver<gossip::ValidationResult>,
    pub(super) peers: peers::Driver,
    pub(super) dht: dht::Servers,
    pub(super) gossip: gossip::Driver,
    pub(super) reachability: reachability::Driver,
    pub(super) metrics: Metrics,
    pub(super) admitted: watch::Receiver<Admitted>,
    /// The connection limit.
    pub(super) connections: u32,
    /// How many connections a trim leaves.
    pub(super) low_water: Option<u32>,
    /// How long an idle connection stays open.
    pub(super) idle_timeout: Duration,
}

impl Service {
    /// Runs until all handles are dropped.
    pub(super) async fn run(mut self) {
        let state = self.peers.state.clone();
        let mut cleanup = tokio::time::interval(CLEANUP_INTERVAL);
        cleanup.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut redial = tokio::time::interval(REDIAL_INTERVAL);
        redial.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        // A peer that is still connected after the idle timeout is in use: worth a probe of its
        // addresses.
        let mut probe_addresses =
            tokio::time::interval(self.idle_timeout.max(Duration::from_millis(1)));
        probe_addresses.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        probe_addresses.reset();

        loop {
            tokio::select! {
                event = self.swarm.select_next_some() => self.on_event(event),
                command = self.commands.recv() => match command {
                    Some(command) => self.on_command(command),
                    None => return,
                },
                Some(result) = self.validations.recv() => {
                    self.gossip.on_validation(&mut self.swarm, result);
                }
                Ok(()) = self.admitted.changed() => self.apply_filter(),
                () = state.pending_notify.notified() => {
                    self.peers.run_pending_commands(&mut self.swarm);
                }
                _ = redial.tick() => {
                    self.peers.redial(&mut self.swarm);
                    self.swarm.behaviour_mut().mdns.tick();
                    self.reachability.tick(&mut self.swarm);
                }
                _ = probe_addresses.tick() => self.peers.probe_addresses(&mut self.swarm),
                _ = cleanup.tick() => {
                    self.dht.sweep();
                    self.gossip.cleanup(&mut self.swarm);
                    self.swarm.behaviour_mut().observed.forget();
                }
            }
        }
    }

    fn apply_filter(&mut self) {
        let admitted = self.admitted.borrow_and_update().clone();
        self.swarm.behaviour_mut().gossip.set_admitted(admitted);
    }

    fn on_command(&mut self, command: Command) {
        // A message must not overtake the change of the filter that came before it.
        if self.admitted.has_changed().unwrap_or(false) {
            self.apply_filter();
        }

        // Keeps the order of a caller's calls: those without a reply were queued before this
        // command.
        self.peers.run_pending_commands(&mut self.swarm);
        match command {
            Command::Dial(request) => self.peers.dial(&mut self.swarm, request),
            Command::Gossip(command) => self.gossip.on_command(&mut self.swarm, command),
        }
    }

    fn on_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        self.metrics.record(&event);
        self.reachability.on_event(&mut self.swarm, &event);

        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Identify(event)) => self.on_identify(event),
            SwarmEvent::Behaviour(BehaviourEvent::Ping(event)) => {
                self.metrics.record(&event);
                if self.peers.pinged(&event) {
                    debug!(
                        peer = %event.peer,
                        "closing a connection that does not answer pings"
                    );
                    self.swarm.close_connection(event.connection);
                }
            }
            SwarmEvent::Behaviour(BehaviourEvent::Gossip(event)) => {
                self.metrics.record(&event);
                self.gossip.on_event(&mut self.swarm, event);
            }
            SwarmEvent::Behaviour(BehaviourEvent::Mdns(event)) => self.peers.on_mdns(event),
            event => self.on_connection_event(event),
        }
    }

    fn on_identify(&mut self, event: identify::Event) {
        self.metrics.record(&event);
        let identify::Event::Received {
            peer_id,
            info,
            connection_id,
        } = event
        else {
            return;
        };

        if self
            .peers
            .state
            .is_dialled_publicly(&peer_id, connection_id)
        {
            let (observed, _) = address::split(&info.observed_addr);
            self.swarm.behaviour_mut().observed.add(observed);
        }

        // The routing table must have the peer before `PeerEvent::Identified` goes out.
        self.peers.identified(peer_id, &info);
        self.dht.identified(peer_id, &info);
        self.peers.state.identified(peer_id, &info);
    }

    /// Handles the events of connections, dials and listeners.
    fn on_connection_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        if let SwarmEvent::OutgoingConnectionError {
            peer_id: Some(peer),
            error,
            ..
        } = &event
            && !self.swarm.is_connected(peer)
        {
            self.dht.unreachable(peer, error);
        }
        self.peers.on_event(&event);

        match event {
            SwarmEvent::ConnectionEstablished {
                peer_id,
                connection_id,
                num_established,
                ..
            } => {
                if num_established.get() > 1 {
                    gossip::Driver::repeat_subscriptions(&mut self.swarm, peer_id, connection_id);
                }
                self.evict_for(connection_id);
            }
            // The closed connection may have taken the subscriptions from the peer's send
            // queue.
            SwarmEvent::ConnectionClosed {
                peer_id,
                connection_id,
                ..
            } if self.swarm.is_connected(&peer_id) => {
                gossip::Driver::repeat_subscriptions(&mut self.swarm, peer_id, connection_id);
            }
            _ => {}
        }
    }

    /// Trims the least valuable connections when the limit is near.
    fn evict_for(&mut self, fresh: ConnectionId) {
        let streams = &self.swarm.behaviour().streams;
        let surplus = streams.surplus(fresh, self.connections, self.low_water);
        for connection in surplus {
            debug!(%connection, "closing a connection to stay within the limit");
            self.swarm.close_connection(connection);
        }
    }

    /// Binds the listen addresses; returns when all are bound.
    pub(super) async fn listen(
        &mut self,
        addrs: &[Multiaddr],
        announce: &[Multiaddr],
        uses_sockets: bool,
    ) -> Result<(), NetError> {
        let mut waiting = HashSet::new();
        for address in addrs {
            let failed = |error: io::Error| NetError::Listen {
                address: address.clone(),
                in_use: error.kind() == io::ErrorKind::AddrInUse,
                reason: error.to_string(),
            };
            if uses_sockets {
                check_port_free(address).map_err(failed)?;
            }

            let listening = self
                .swarm
                .listen_on(address.clone())
                .map_err(|error| match error {
                    TransportError::Other(error) => failed(error),
                    TransportError::MultiaddrNotSupported(_) => NetError::BadAddress {
                        address: address.to_string(),
                        reason: "expected /ip4|ip6/ADDRESS/tcp/PORT, …/tcp/PORT/ws, \
                            …/udp/PORT/quic-v1 or, with `swarm.certificate`, …/tcp/PORT/tls/ws; \
                                 with a swarm key, only plain TCP is supported"
                            .into(),
                    },
                })?;
            waiting.insert(listening);
        }

        for address in announce {
            self.swarm.add_external_address(address.clone());
        }

        let bound = async {
            while !waiting.is_empty() {
                let event = self.swarm.select_next_some().await;
                match &event {
                    SwarmEvent::NewListenAddr { listener_id, .. } => {
                        waiting.remove(listener_id);
                    }
                    SwarmEvent::ListenerClosed {
                        listener_id,
                        reason: Err(error),
                        ..
                    } if waiting.contains(listener_id) => {
                        return Err(NetError::Setup {
                            reason: format!("a listener ended: {error}"),
                        });
                    }
                    _ => {}
                }
                self.on_event(event);
            }
            Ok(())
        };

        match tokio::time::timeout(LISTEN_TIMEOUT, bound).await {
            Ok(result) => result,
            Err(_) => Err(NetError::Timeout {
                what: "listening",
                limit: LISTEN_TIMEOUT,
            }),
        }
    }
}

/// Fails when the port is in use: libp2p sets `SO_REUSEPORT`, so its own bind would succeed beside
/// another daemon's.
fn check_port_free(address: &Multiaddr) -> io::Result<()> {
    let mut parts = address.iter();
    let ip: IpAddr = match parts.next() {
        Some(Protocol::Ip4(ip)) => ip.into(),
        Some(Protocol::Ip6(ip)) => ip.into(),
        _ => return Ok(()),
    };
    let (port, kind) = match parts.next() {
        Some(Protocol::Tcp(port)) if port != 0 => (port, Type::STREAM),
        Some(Protocol::Udp(port)) if port != 0 => (port, Type::DGRAM),
        _ => return Ok(()),
    };

    let socket_addr = SocketAddr::new(ip, port);
    let socket = Socket::new(Domain::for_address(socket_addr), kind, None)?;
    if socket_addr.is_ipv6() {
        // As libp2p does: IPv4 has its own listener on the same port.
        socket.set_only_v6(true)?;
    }
    if kind == Type::DGRAM {
        return socket.bind(&socket_addr.into());
    }

    // A port with connections in TIME_WAIT only is free.
    socket.set_reuse_address(true)?;
    socket.bind(&socket_addr.into())?;
    socket.listen(1)
}

/// Whether this machine has IPv6.
pub fn has_ipv6() -> bool {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// The protocols that run inside the swarm.
pub(super) fn protocols(is_public: bool) -> Vec<String> {
    let mut all = vec!["/ipfs/id/1.0.0", "/ipfs/id/push/1.0.0", "/ipfs/ping/1.0.0"];
    all.extend([
        "/meshsub/1.0.0",
        "/meshsub/1.1.0",
        "/meshsub/1.2.0",
        "/meshsub/1.3.0",
    ]);
    if is_public {
        all.extend([
            "/libp2p/autonat/2/dial-back",
            "/libp2p/circuit/relay/0.2.0/stop",
        ]);
    }
    all.into_iter().map(str::to_owned).collect()
}
