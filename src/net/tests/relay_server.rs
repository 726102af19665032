//! Tests of the relay server's limits and its list of connections.

use futures::{FutureExt, StreamExt};
use libp2p::{
    Swarm, Transport,
    core::{ConnectedPoint, upgrade::Version},
    noise, relay,
    swarm::{
        Config, ConnectionId, FromSwarm, NetworkBehaviour, SwarmEvent, ToSwarm,
        behaviour::ConnectionEstablished,
    },
    tcp, yamux,
};

use super::{super::reachability::relay_server::Behaviour, *};

const HOP: &[&str] = &["/libp2p/circuit/relay/0.2.0/hop"];
const RESERVATION: Duration = Duration::from_millis(500);

/// Sends a request for a reservation.
async fn reserve(client: &Node, relay: PeerId) -> Stream {
    const RESERVE: [u8; 3] = [2, 8, 0];
    let (_, mut stream) = soon(
        "a stream",
        client.net.streams().open(relay, HOP, Class::Bulk),
    )
    .await
    .unwrap();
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

/// A server that has granted the client a reservation, and its address.
async fn reserved(client: &Node, config: relay::Config) -> (Swarm<Behaviour>, Multiaddr) {
    let key = Keypair::generate_ed25519();
    let relay = key.public().to_peer_id();
    let transport = tcp::tokio::Transport::default().upgrade(Version::V1);
    let transport = transport
        .authenticate(noise::Config::new(&key).unwrap())
        .multiplex(yamux::Config::default());
    let mut behaviour = Behaviour::new(relay, config);
    behaviour.set_enabled(true);
    let mut server = Swarm::new(
        transport.boxed(),
        behaviour,
        relay,
        Config::with_tokio_executor(),
    );

    server
        .listen_on("/ip4/127.0.0.1/tcp/0".parse().unwrap())
        .unwrap();
    let SwarmEvent::NewListenAddr { address, .. } = server.select_next_some().await else {
        panic!("no address")
    };

    let first = async {
        client
            .net
            .peers()
            .connect(address.clone().with_p2p(relay).unwrap())
            .await
            .unwrap();
        reserve(client, relay).await
    };
    tokio::join!(first, granted(&mut server));
    (server, address)
}

#[tokio::test]
async fn each_peer_may_open_sixteen_circuits() {
    const STOP_OK: [u8; 5] = [4, 8, 1, 32, 100];
    let target = Node::new().await;
    let sources = [Node::new().await, Node::new().await];
    let mut stops =
        target
            .net
            .streams()
            .accept(&["/libp2p/circuit/relay/0.2.0/stop"], Class::Bulk, 4);
    let (server, address) = reserved(&target, crate::reachability::relay_server::config()).await;
    target.tasks.spawn("relay", server.count().map(drop));

    let connect = [&[44, 8, 1, 18, 40, 10, 38], &target.id().to_bytes()[..]].concat();
    let mut open = Vec::new();
    for source in &sources {
        let relay = source.net.peers().connect(address.clone()).await.unwrap();
        for circuit in 1..=17 {
            let (_, mut hop) = source
                .net
                .streams()
                .open(relay, HOP, Class::Bulk)
                .await
                .unwrap();
            hop.write_all(&connect).await.unwrap();
            if circuit <= 16 {
                let mut stop = soon("a circuit", stops.recv()).await.unwrap().stream;
                stop.write_all(&STOP_OK).await.unwrap();
                open.push(stop);
            }

            let mut status = vec![
                0;
                soon("a status", unsigned_varint::aio::read_usize(&mut hop))
                    .await
                    .unwrap()
            ];
            hop.read_exact(&mut status).await.unwrap();
            assert_eq!(status.last() == STOP_OK.last(), circuit <= 16);
            open.push(hop);
        }
    }
}

#[tokio::test]
async fn a_reservation_that_expires_during_its_renewal_is_granted_again() {
    let client = Node::new().await;
    let config = relay::Config {
        reservation_duration: RESERVATION,
        ..Default::default()
    };
    let (mut server, _) = reserved(&client, config).await;
    let relay = *server.local_peer_id();

    // The connection's task reads the request, and the swarm stands still until the reservation has
    // expired.
    let _renewal = reserve(&client, relay).await;
    tokio::time::sleep(3 * RESERVATION).await;
    assert!(!granted(&mut server).await);
}

#[test]
fn only_direct_connections_are_sent_a_new_status() {
    for (address, direct) in [
        ("/ip4/127.0.0.1/tcp/1", true),
        ("/ip4/127.0.0.1/tcp/1/p2p-circuit", false),
    ] {
        let mut server = Behaviour::new(PeerId::random(), relay::Config::default());
        let local_addr = address.parse().unwrap();
        server.on_swarm_event(FromSwarm::ConnectionEstablished(ConnectionEstablished {
            peer_id: PeerId::random(),
            connection_id: ConnectionId::new_unchecked(1),
            endpoint: &ConnectedPoint::Listener {
                local_addr,
                send_back_addr: Multiaddr::empty(),
            },
            failed_addresses: &[],
            other_established: 0,
        }));

        server.set_enabled(true);
        let action = std::future::poll_fn(|cx| server.poll(cx)).now_or_never();
        assert_eq!(
            matches!(action, Some(ToSwarm::NotifyHandler { .. })),
            direct,
            "{address}"
        );
    }
}
