//! Tests of the relay server's list of connections.

use futures::{FutureExt, StreamExt};
use libp2p::{
    Swarm, Transport,
    core::{ConnectedPoint, upgrade::Version},
    noise, relay,
    swarm::{Config, ConnectionId, FromSwarm, NetworkBehaviour, SwarmEvent, ToSwarm, behaviour::ConnectionEstablished},
    tcp, yamux,
};

use super::*;
use crate::net::relay_server::Behaviour;

const RESERVATION: Duration = Duration::from_millis(500);

/// Sends a request for a reservation.
async fn reserve(client: &Node, relay: PeerId) -> Stream {
    const RESERVE: [u8; 3] = [2, 8, 0];
    let hop = ["/libp2p/circuit/relay/0.2.0/hop"];
    let (_, mut stream) = soon("a stream", client.net.streams().open(relay, &hop, Class::Bulk)).await.unwrap();
    stream.write_all(&RESERVE).await.unwrap();
    stream.flush().await.unwrap();
    stream
}

/// Runs the server until it grants a reservation; returns whether the one before was still valid.
async fn granted(server: &mut Swarm<Behaviour>) -> bool {
    loop {
        let event = soon("a reservation", server.select_next_some()).await;
        if let SwarmEvent::Behaviour(relay::Event::ReservationReqAccepted { renewed, .. }) = event {
            return renewed;
        }
    }
}

#[tokio::test]
async fn a_reservation_that_expires_during_its_renewal_is_granted_again() {
    let (client, key) = (Node::new().await, Keypair::generate_ed25519());
    let relay = key.public().to_peer_id();
    let transport = tcp::tokio::Transport::default().upgrade(Version::V1);
    let transport = transport.authenticate(noise::Config::new(&key).unwrap()).multiplex(yamux::Config::default());
    let mut behaviour =
        Behaviour::new(relay, relay::Config { reservation_duration: RESERVATION, ..Default::default() });
    behaviour.set_enabled(true);
    let mut server = Swarm::new(transport.boxed(), behaviour, relay, Config::with_tokio_executor());
    server.listen_on("/ip4/127.0.0.1/tcp/0".parse().unwrap()).unwrap();
    let SwarmEvent::NewListenAddr { address, .. } = server.select_next_some().await else { panic!("no address") };
    let first = async {
        client.net.peers().connect(address.with_p2p(relay).unwrap()).await.unwrap();
        reserve(&client, relay).await
    };
    tokio::join!(first, granted(&mut server));

    // The connection's task reads the request, and the swarm stands still until the reservation has expired.
    let _renewal = reserve(&client, relay).await;
    tokio::time::sleep(3 * RESERVATION).await;
    assert!(!granted(&mut server).await);
}

#[test]
fn only_direct_connections_are_sent_a_new_status() {
    for (address, direct) in [("/ip4/127.0.0.1/tcp/1", true), ("/ip4/127.0.0.1/tcp/1/p2p-circuit", false)] {
        let mut server = Behaviour::new(PeerId::random(), relay::Config::default());
        let local_addr = address.parse().unwrap();
        server.on_swarm_event(FromSwarm::ConnectionEstablished(ConnectionEstablished {
            peer_id: PeerId::random(),
            connection_id: ConnectionId::new_unchecked(1),
            endpoint: &ConnectedPoint::Listener { local_addr, send_back_addr: Multiaddr::empty() },
            failed_addresses: &[],
            other_established: 0,
        }));
        server.set_enabled(true);
        let action = std::future::poll_fn(|cx| server.poll(cx)).now_or_never();
        assert_eq!(matches!(action, Some(ToSwarm::NotifyHandler { .. })), direct, "{address}");
    }
}
