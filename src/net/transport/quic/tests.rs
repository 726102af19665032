//! Tests of the QUIC transport on loopback, with itself and with libp2p's.

use std::time::Duration;

use futures::{AsyncReadExt, AsyncWriteExt, FutureExt, future::poll_fn};
use libp2p::core::{
    Endpoint as Role,
    muxing::{StreamMuxerBox, StreamMuxerExt},
    transport::{Boxed, TransportEvent},
};
use socket2::SockRef;

use super::{handshake::MAX_UNVALIDATED, muxer::FIRST_STREAMS, *};

const LOOPBACK: &str = "/ip4/127.0.0.1/udp/0/quic-v1";
const STREAMS: usize = 100;

fn with_key(key: &Keypair) -> Quic {
    Quic::new(key, Handshakes::new(key, STREAMS).unwrap())
}

fn ours() -> Quic {
    with_key(&Keypair::generate_ed25519())
}

async fn next<T: Transport + Unpin>(
    transport: &mut T,
) -> TransportEvent<T::ListenerUpgrade, T::Error> {
    let event = poll_fn(|cx| Pin::new(&mut *transport).poll(cx));
    tokio::time::timeout(Duration::from_secs(60), event)
        .await
        .expect("an event comes")
}

async fn listen<T: Transport + Unpin>(transport: &mut T, address: &str) -> Multiaddr {
    transport
        .listen_on(ListenerId::next(), address.parse().unwrap())
        .unwrap();
    next(transport).await.into_new_address().unwrap()
}

fn dial<T: Transport>(transport: &mut T, address: &Multiaddr, port_use: PortUse) -> T::Dial {
    transport
        .dial(
            address.clone(),
            DialOpts {
                role: Role::Dialer,
                port_use,
            },
        )
        .unwrap()
}

/// The outputs of the dialler and of the listener, and the address that the listener sees.
async fn connect<T: Transport + Unpin>(
    dialled: T::Dial,
    listener: &mut T,
) -> (T::Output, T::Output, Multiaddr) {
    let accepted = async {
        let (handshake, from) = next(listener).await.into_incoming().unwrap();
        (handshake.await.unwrap(), from)
    };
    let (near, (far, from)) = tokio::join!(dialled, accepted);
    (near.unwrap(), far, from)
}

#[tokio::test]
async fn it_exchanges_streams_with_libp2ps_transport_in_both_directions() {
    let keys = [Keypair::generate_ed25519(), Keypair::generate_secp256k1()];
    let theirs = libp2p::quic::tokio::Transport::new(libp2p::quic::Config::new(&keys[1]));
    let mut transports: [Boxed<_>; 2] = [
        Transport::boxed(with_key(&keys[0]).map(|(peer, on), _| (peer, StreamMuxerBox::new(on)))),
        Transport::boxed(theirs.map(|(peer, on), _| (peer, StreamMuxerBox::new(on)))),
    ];
    let mut peers = keys.map(|key| key.public().to_peer_id());

    for _ in 0..2 {
        let [dialler, listener] = &mut transports;
        let address = listen(listener, LOOPBACK).await;
        let ((listening, mut near), (dialling, mut far), _) =
            connect(dial(dialler, &address, PortUse::New), listener).await;
        assert_eq!([dialling, listening], peers);

        let mut sent = poll_fn(|cx| near.poll_outbound_unpin(cx)).await.unwrap();
        sent.write_all(b"question").await.unwrap();
        sent.close().await.unwrap();
        sent.close().await.unwrap();

        let mut received = poll_fn(|cx| far.poll_inbound_unpin(cx)).await.unwrap();
        let mut read = String::new();
        received.read_to_string(&mut read).await.unwrap();
        received.write_all(b", answer").await.unwrap();
        drop(received);
        sent.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "question, answer");

        near.close().await.unwrap();
        assert!(poll_fn(|cx| far.poll_inbound_unpin(cx)).await.is_err());
        transports.reverse();
        peers.reverse();
    }
}

#[test]
fn a_socket_has_a_larger_buffer_than_the_default() {
    let address = "127.0.0.1:0".parse().unwrap();
    let sockets = [
        endpoint::bind(address).unwrap(),
        std::net::UdpSocket::bind(address).unwrap(),
    ];
    let [large, default] = sockets.map(|socket| SockRef::from(&socket).recv_buffer_size().unwrap());
    assert!(
        large >= (2 * default).min(4 << 20),
        "{large} bytes, and {default} by default"
    );
}

#[tokio::test]
async fn a_peer_may_open_few_streams_at_first_and_then_as_many_as_the_limit() {
    let mut dialler = ours();
    let mut listener = ours();
    let address = listen(&mut listener, LOOPBACK).await;
    let ((_, mut near), (_, mut far), _) =
        connect(dial(&mut dialler, &address, PortUse::New), &mut listener).await;

    let mut open = Vec::new();
    for limit in [FIRST_STREAMS as usize, STREAMS] {
        while open.len() < limit {
            let mut stream = poll_fn(|cx| near.poll_outbound_unpin(cx)).await.unwrap();
            stream.write_all(b"!").await.unwrap();
            open.push(stream);
        }
        assert!(
            poll_fn(|cx| near.poll_outbound_unpin(cx))
                .now_or_never()
                .is_none(),
            "more than {limit}"
        );
        for _ in 0..FIRST_STREAMS {
            poll_fn(|cx| far.poll_inbound_unpin(cx)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn the_listen_port_is_used_for_dialling_when_asked_and_when_it_reaches_the_peer() {
    let mut dialler = ours();
    let mut listener = ours();
    let own = listen(&mut dialler, LOOPBACK).await;
    let address = listen(&mut listener, LOOPBACK).await;

    for (port, same) in [(PortUse::Reuse, true), (PortUse::New, false)] {
        let (.., seen) = connect(dial(&mut dialler, &address, port), &mut listener).await;
        assert_eq!(seen == own, same);
    }

    // Nothing is sent to it.
    let mut source = || {
        dialler
            .endpoint([192, 0, 2, 1].into(), PortUse::Reuse)
            .unwrap()
            .local_addr()
            .unwrap()
    };
    let first = source();
    assert!(first.ip().is_unspecified() && source() == first);
}

#[tokio::test]
async fn beyond_a_few_handshakes_a_peer_proves_its_address_first() {
    let mut dialler = ours();
    let mut listener = ours();
    let address = listen(&mut listener, LOOPBACK).await;

    let mut stalled = Vec::new();
    let mut retries = Vec::new();
    for _ in 0..=MAX_UNVALIDATED {
        // The relay shows whether the listener has answered with a Retry packet.
        let relay = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut dialled = dial(
            &mut dialler,
            &multiaddress(relay.local_addr().unwrap()),
            PortUse::Reuse,
        );

        let target = socket_address(&address).unwrap();
        let mut client = None;
        let mut retried = false;
        let relaying = async {
            let mut packet = [0; 2048];
            loop {
                let (length, from) = relay.recv_from(&mut packet).await.unwrap();
                retried |= from == target && packet[0] & 0xb0 == 0xb0;
                let client = *client.get_or_insert(from);
                relay
                    .send_to(
                        &packet[..length],
                        if from == target { client } else { target },
                    )
                    .await
                    .unwrap();
            }
        };

        tokio::select! {
            event = next(&mut listener) => stalled.push(event.into_incoming().unwrap()),
            _ = &mut dialled => panic!("the listener has not answered yet"),
            _ = relaying => {}
        }
        retries.push(retried);
    }

    assert_eq!(
        retries.iter().position(|retried| *retried),
        Some(MAX_UNVALIDATED)
    );
    // The second round trip of a proof ends in a connection.
    connect(dial(&mut dialler, &address, PortUse::New), &mut listener).await;
}

#[tokio::test]
async fn a_restarted_peer_resets_the_connections_of_its_earlier_run() {
    let key = Keypair::generate_ed25519();
    let mut dialler = ours();
    let (listening, address) = futures::channel::oneshot::channel();
    let (kill, killed) = futures::channel::oneshot::channel::<()>();
    let mut first = with_key(&key);

    // Its runtime ends before the connection is dropped, so it says no goodbye.
    let process = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let connection = runtime.block_on(async {
            listening.send(listen(&mut first, LOOPBACK).await).unwrap();
            let connection = next(&mut first)
                .await
                .into_incoming()
                .unwrap()
                .0
                .await
                .unwrap();
            let _ = killed.await;
            connection
        });
        drop(runtime);
        drop(connection);
    });

    let address = address.await.unwrap();
    let (_, mut stale) = dial(&mut dialler, &address, PortUse::New).await.unwrap();
    drop(kill);
    ipfs_kit_base::spawn_blocking(move || process.join().unwrap())
        .await
        .unwrap();

    let mut second = with_key(&key);
    listen(&mut second, &address.to_string()).await;
    poll_fn(|cx| stale.poll_outbound_unpin(cx))
        .await
        .unwrap()
        .write_all(&[0; 100])
        .await
        .unwrap();
    assert_eq!(
        stale.connection.closed().await,
        quinn::ConnectionError::Reset
    );
}

#[tokio::test]
async fn a_listener_on_all_interfaces_names_their_addresses_and_ends_when_it_is_removed() {
    let mut transport = ours();
    let id = ListenerId::next();
    transport
        .listen_on(id, "/ip4/0.0.0.0/udp/0/quic-v1".parse().unwrap())
        .unwrap();

    loop {
        let own = socket_address(&next(&mut transport).await.into_new_address().unwrap()).unwrap();
        assert!(
            own.is_ipv4() && !own.ip().is_unspecified() && own.port() != 0,
            "{own}"
        );
        if own.ip().is_loopback() {
            break;
        }
    }

    assert!(transport.remove_listener(id) && !transport.remove_listener(id));
    while !matches!(next(&mut transport).await, Event::ListenerClosed { .. }) {}
    assert!(next(&mut transport).now_or_never().is_none() && transport.events.is_empty());
}

#[tokio::test]
async fn only_complete_addresses_of_version_one_are_dialled() {
    let circuit = format!(
        "/ip4/127.0.0.1/udp/1/quic-v1/p2p/{}/p2p-circuit",
        PeerId::random()
    );

    for address in [
        LOOPBACK,
        "/ip4/0.0.0.0/udp/1/quic-v1",
        "/ip4/127.0.0.1/udp/1/quic",
        "/ip4/127.0.0.1/udp/1/quic-v1/webtransport",
        "/ip4/127.0.0.1/tcp/1",
        "/dns4/localhost/udp/1/quic-v1",
        &circuit,
    ] {
        let refused = ours().dial(
            address.parse().unwrap(),
            DialOpts {
                role: Role::Dialer,
                port_use: PortUse::New,
            },
        );
        assert!(
            matches!(refused, Err(TransportError::MultiaddrNotSupported(_))),
            "{address}"
        );
    }
}
