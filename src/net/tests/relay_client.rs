//! Tests of the relay client against a relay whose responses the test writes.

use futures::StreamExt;
use libp2p::{
    Swarm, Transport,
    core::{transport::ListenerId, upgrade::Version},
    multiaddr::Protocol,
    noise, relay,
    swarm::{Config, SwarmEvent},
    tcp, yamux,
};
use prost::Message;

use ipfs_kit_base::time;

use super::*;
use crate::reachability::relay_client::Behaviour;

#[derive(Message)]
struct HopMessage {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(message, optional, tag = "3")]
    reservation: Option<Reservation>,
    #[prost(int32, tag = "5")]
    status: i32,
}

#[derive(Message)]
struct Reservation {
    #[prost(uint64, tag = "1")]
    expire: u64,
    #[prost(bytes, repeated, tag = "2")]
    addrs: Vec<Vec<u8>>,
}

/// Grants a reservation of five seconds, with an address for each port.
async fn grant(mut request: Stream, ports: std::ops::Range<u16>) {
    const STATUS: i32 = 2;
    const OK: i32 = 100;
    let addrs = ports
        .map(|port| libp2p::build_multiaddr!(Ip4([127, 0, 0, 1]), Tcp(port)).to_vec())
        .collect();
    let reservation = Some(Reservation {
        expire: time::unix_ms() / 1_000 + 5,
        addrs,
    });
    let response = HopMessage {
        kind: STATUS,
        reservation,
        status: OK,
    };

    request.read_to_end(&mut Vec::new()).await.unwrap();
    request
        .write_all(&response.encode_length_delimited_to_vec())
        .await
        .unwrap();
    request.close().await.unwrap();
}

/// A client that has asked a relay for a reservation.
struct Reserving {
    client: Swarm<Behaviour>,
    listener: ListenerId,
    relay: Node,
    requests: mpsc::Receiver<Inbound>,
}

impl Reserving {
    async fn new() -> Self {
        let relay = Node::new().await;
        let key = Keypair::generate_ed25519();
        let requests =
            relay
                .net
                .streams()
                .accept(&["/libp2p/circuit/relay/0.2.0/hop"], Class::Control, 1);

        let (circuits, inner) = relay::client::new(key.public().to_peer_id());
        let transport = circuits
            .or_transport(tcp::tokio::Transport::default())
            .upgrade(Version::V1);
        let transport = transport
            .authenticate(noise::Config::new(&key).unwrap())
            .multiplex(yamux::Config::default());
        let config =
            Config::with_tokio_executor().with_idle_connection_timeout(Duration::from_millis(100));
        let mut client = Swarm::new(
            transport.boxed(),
            Behaviour::new(inner),
            key.public().to_peer_id(),
            config,
        );

        let listener = client
            .listen_on(relay.address().with(Protocol::P2pCircuit))
            .unwrap();
        client.behaviour_mut().requested(listener, relay.id());
        Reserving {
            client,
            listener,
            relay,
            requests,
        }
    }

    async fn next_request(&mut self) -> Stream {
        tokio::select! {
            request = soon("a request", self.requests.recv()) => request.unwrap().stream,
            _ = self.client.by_ref().count() => unreachable!("a swarm never ends"),
        }
    }

    async fn until(&mut self, what: &str, is: fn(&SwarmEvent<relay::client::Event>) -> bool) {
        soon(
            what,
            self.client
                .by_ref()
                .any(|event| std::future::ready(is(&event))),
        )
        .await;
    }

    fn assert_ended(&self) {
        assert_eq!(
            (
                self.client.listeners().count(),
                self.client.external_addresses().count()
            ),
            (0, 0)
        );
        assert!(self.client.behaviour().is_backed_off(&self.relay.id()));
    }
}

#[tokio::test]
async fn a_reservation_that_is_granted_or_renewed_after_its_listener_has_closed_is_ignored() {
    for renewed in [true, false] {
        let mut test = Reserving::new().await;
        if renewed {
            grant(test.next_request().await, 1..2).await;
        }
        let late = test.next_request().await;
        assert_eq!(
            test.client.external_addresses().count(),
            usize::from(renewed)
        );

        test.client.remove_listener(test.listener);
        test.until("the listener's end", |event| {
            matches!(event, SwarmEvent::ListenerClosed { .. })
        })
        .await;
        grant(late, 1..2).await;

        // The connection is idle only after the response has been read.
        test.until("the connection's end", |event| {
            matches!(event, SwarmEvent::ConnectionClosed { .. })
        })
        .await;
        test.assert_ended();
    }
}

#[tokio::test]
#[ignore = "slow; .ci/run long runs it"]
async fn a_relay_that_adds_addresses_with_each_renewal_is_given_up() {
    let mut test = Reserving::new().await;
    grant(test.next_request().await, 1..101).await;
    grant(test.next_request().await, 1..101).await;
    let renewal = test.next_request().await;
    assert_eq!(
        test.client.listeners().count(),
        100,
        "repeated addresses count once"
    );

    grant(renewal, 101..201).await;
    test.until("the connection's end", |event| {
        matches!(event, SwarmEvent::ConnectionClosed { .. })
    })
    .await;
    test.assert_ended();
}
