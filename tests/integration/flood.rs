//! Many connections cost a daemon little: idle ones, and thousands on which a peer stalls or talks
//! nonsense.

use std::{
    fs,
    io::Write,
    net::{SocketAddr, TcpStream, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use libp2p::{
    Transport,
    core::{
        Endpoint,
        transport::{DialOpts, PortUse},
    },
    identity::Keypair,
    quic,
};
use quinn::crypto::rustls::QuicClientConfig;

use crate::common::{Daemon, Start, WAIT_TIMEOUT, eventually, host_and_port, text_at, timed};

const QUIC: &str = "/ip4/127.0.0.1/udp/0/quic-v1";
/// Connection attempts, and how many of them stay open at a time.
const ATTEMPTS: usize = 10_000;
const OPEN: usize = 400;
/// Bytes that an honest peer fetches meanwhile.
const BYTES: usize = 64 << 20;

fn socket_address(daemon: &Daemon) -> SocketAddr {
    host_and_port(&daemon.swarm[0]).parse().unwrap()
}

/// The daemon's peak resident memory, in MiB.
fn peak_memory_mib(daemon: &Daemon) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", daemon.child.id())).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    line.trim()
        .split(' ')
        .next()
        .unwrap()
        .parse::<u64>()
        .unwrap()
        / 1024
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn an_idle_quic_connection_takes_little_memory() {
    const PEERS: u64 = 150;

    let folder = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let settings = folder.path().join("config.yaml");
    fs::write(&settings, "swarm:\n  idle_timeout: 1h\n").unwrap();
    let extra = vec!["--config", settings.to_str().unwrap()];
    let daemon = Daemon::start(
        &folder.path().join("repo"),
        &Start {
            namespace: "idle",
            swarm: QUIC,
            extra,
            ..Start::default()
        },
    );

    let mut open = Vec::new();
    let mut peak_with_more_peers = || {
        for _ in 0..PEERS {
            open.push(runtime.block_on(async {
                let mut transport =
                    quic::tokio::Transport::new(quic::Config::new(&Keypair::generate_ed25519()));
                let options = DialOpts {
                    role: Endpoint::Dialer,
                    port_use: PortUse::New,
                };
                let connection = transport
                    .dial(daemon.address().parse().unwrap(), options)
                    .unwrap()
                    .await
                    .unwrap();
                (transport, connection)
            }));
        }

        let listed = || daemon.text(&["swarm", "peers"]).matches("/quic-v1").count();
        eventually("all peers are connected", || {
            (listed() == open.len()).then(|| peak_memory_mib(&daemon))
        })
    };
    // The first ones also load the code.
    let before = peak_with_more_peers();
    let each = (peak_with_more_peers() - before) * 1024 / PEERS;
    println!("a connection takes {each} KiB");
    assert!(each < 150, "a connection takes {each} KiB");
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn quic_handshakes_that_are_never_finished_keep_no_peer_out() {
    let folder = tempfile::tempdir().unwrap();
    let start = Start {
        namespace: "unfinished",
        swarm: QUIC,
        ..Start::default()
    };
    let [server, client] =
        ["server", "client"].map(|name| Daemon::start(&folder.path().join(name), &start));

    let target = socket_address(&server);
    let keypair = Keypair::generate_ed25519();
    let tls = QuicClientConfig::try_from(libp2p::tls::make_client_config(&keypair, None).unwrap())
        .unwrap();
    let config = quinn_proto::ClientConfig::new(Arc::new(tls));
    let mut endpoint = quinn_proto::Endpoint::new(Arc::default(), None, false, None);
    // No time passes for these connections.
    #[allow(clippy::disallowed_methods)]
    let now = std::time::Instant::now();

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut answer = [0; 2048];
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

    // More than `swarm.pending_connections`. As if their senders were forged, they ignore the
    // answer.
    for _ in 0..400 {
        let (_, mut connection) = endpoint
            .connect(now, config.clone(), target, "127.0.0.1")
            .unwrap();
        let mut packet = Vec::new();
        // The first packet begins a handshake, even if the TLS hello continues in a second.
        let first = connection.poll_transmit(now, 1, &mut packet).unwrap();
        socket.send_to(&packet[..first.size], target).unwrap();
        // A long header has flags, a version, and then the connection ids of receiver and sender
        // behind their lengths.
        let own_id = &packet[6 + packet[5] as usize..][..9];
        while answer[5..14] != *own_id {
            socket.recv(&mut answer).expect("the daemon answers");
        }
    }

    client.json(&["connect", &server.address()]);
    assert!(client.json(&["ping", &server.peer, "-n", "1"]).is_object());
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn ten_thousand_connections_neither_fill_the_memory_nor_stop_a_fetch() {
    let folder = tempfile::tempdir().unwrap();
    let start = Start::in_namespace("flood");
    let [server, client] =
        ["server", "client"].map(|name| Daemon::start(&folder.path().join(name), &start));
    client.json(&["connect", &server.address()]);

    let add = |name: &str| {
        let file = folder.path().join(name);
        let seed = name.len() as u64;
        let bytes: Vec<u8> = (0..BYTES as u64 / 8)
            .flat_map(|n| (n ^ seed).wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes())
            .collect();
        fs::write(&file, bytes).unwrap();
        text_at(&server.json(&["add", file.to_str().unwrap()]), "cid")
    };
    let quiet = add("quiet");
    let loud = add("in a flood");

    let fetch = |cid: &str| timed(|| client.json(&["pin", "add", cid])).1;
    let alone = fetch(&quiet);
    let before = peak_memory_mib(&server);

    let target = socket_address(&server);
    let attempts = AtomicUsize::new(0);
    let done = AtomicBool::new(false);
    let flooded = std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut open = std::collections::VecDeque::new();
                loop {
                    let number = attempts.fetch_add(1, Ordering::Relaxed);
                    if number >= ATTEMPTS && done.load(Ordering::Relaxed) {
                        return;
                    }
                    if let Ok(mut stream) =
                        TcpStream::connect_timeout(&target, Duration::from_secs(1))
                    {
                        // Every third says nothing at all.
                        if !number.is_multiple_of(3) {
                            let _ = stream.write_all(&[number as u8; 4096]);
                        }
                        open.push_back(stream);
                    }
                    if open.len() > OPEN / 4 {
                        open.pop_front();
                    }
                }
            });
        }

        let flooded = fetch(&loud);
        done.store(true, Ordering::Relaxed);
        flooded
    });

    let grown = peak_memory_mib(&server) - before;
    let tried = attempts.load(Ordering::Relaxed);
    println!(
        "{BYTES} bytes took {alone:?}, and {flooded:?} during {tried} connections; the server's \
         memory grew by {grown} MiB"
    );
    assert!(grown < 64, "the server's memory grew by {grown} MiB");

    // Four threads that do nothing but connect leave an honest peer less of two cores; the guard is
    // generous.
    assert!(
        flooded < alone * 8 + Duration::from_secs(5),
        "{alone:?} alone, {flooded:?} in the flood"
    );
    assert!(client.json(&["ping", &server.peer, "-n", "1"]).is_object());
}
