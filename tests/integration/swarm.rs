//! A daemon's peers: it keeps bootstrap peers and bans, and drops connections that are dead.

use std::{
    io::{Read, Write},
    net::TcpStream,
    process::Stdio,
};

use rustix::process::Signal;

use ipfs_kit_base::PeerId;

use crate::common::{Daemon, Start, WAIT_TIMEOUT, binary, http, until, within};

#[test]
fn bootstrap_peers_that_are_added_at_the_same_time_are_all_kept_once() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(folder.path(), &Start::default());
    let own = daemon.address();
    let peer = |_| {
        format!(
            "{}/p2p/{}",
            own.split_once("/p2p/").unwrap().0,
            PeerId::random()
        )
    };
    let mut peers: Vec<String> = (0..24).map(peer).collect();

    let add = |peer: &String| {
        let mut command = binary();
        command
            .args(["--api-url", &daemon.api, "bootstrap", "add", peer, peer])
            .stdout(Stdio::null());
        command.spawn().unwrap()
    };
    let commands: Vec<_> = peers.iter().map(add).collect();
    for mut command in commands {
        assert!(command.wait().unwrap().success());
    }

    peers.sort();
    assert_eq!(
        daemon.json(&["bootstrap", "list"])["peers"],
        serde_json::json!(peers)
    );
    assert_eq!(
        std::fs::read_to_string(folder.path().join("bootstrap"))
            .unwrap()
            .lines()
            .count(),
        peers.len()
    );
}

#[test]
fn a_ban_survives_a_crash_and_still_ends_in_time() {
    let folder = tempfile::tempdir().unwrap();
    let start = |name: &str| Daemon::start(&folder.path().join(name), &Start::default());
    let daemon = start("own");
    let long = start("long");
    let short = start("short");
    let pardoned = start("pardoned");

    for (peer, time) in [(&long, "1h"), (&pardoned, "1h"), (&short, "4s")] {
        daemon.json(&["swarm", "ban", &peer.peer, "--for", time]);
    }
    daemon.json(&["swarm", "unban", &pardoned.peer]);

    daemon.kill();
    let daemon = start("own");
    daemon.json(&["connect", &pardoned.address()]);
    until("the short ban ends", || {
        daemon.run(&["connect", &short.address()]).status.success()
    });
    assert!(
        daemon
            .fails(&["connect", &long.address()])
            .contains("swarm unban")
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn an_idle_connection_to_a_frozen_peer_is_closed() {
    let folder = tempfile::tempdir().unwrap();
    let [daemon, frozen, awake] = ["own", "frozen", "awake"]
        .map(|name| Daemon::start(&folder.path().join(name), &Start::default()));
    for peer in [&frozen, &awake] {
        daemon.json(&["connect", &peer.address()]);
    }
    let connected = |peer: &Daemon| {
        http(&daemon, "POST /api/v0/swarm/peers", &[], "")
            .2
            .contains(&peer.peer)
    };
    assert!(connected(&frozen));

    frozen.signal(Signal::STOP);
    within(3 * WAIT_TIMEOUT, "the connection is closed", || {
        (!connected(&frozen)).then_some(())
    });
    assert!(connected(&awake));
    frozen.kill();
}

#[test]
fn a_daemon_warns_once_that_its_connection_limit_keeps_peers_out() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let settings = folder.path().join("settings.yaml");
    std::fs::write(
        &settings,
        format!(
            "swarm:\n  pending_connections: 1\nlogging:\n  file: {}\n",
            log.display()
        ),
    )
    .unwrap();
    let start = Start {
        extra: vec!["--config", settings.to_str().unwrap()],
        ..Start::default()
    };
    let daemon = Daemon::start(&folder.path().join("repo"), &start);

    let port: u16 = daemon.swarm[0].split('/').nth(4).unwrap().parse().unwrap();
    let connect = || TcpStream::connect(("127.0.0.1", port)).unwrap();
    let _silent = connect();
    for _ in 0..5 {
        // The read ends when the daemon has refused the connection.
        let _ = connect().read_to_end(&mut Vec::new());
    }

    daemon.stop();
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(
        log.lines()
            .filter(|line| line.contains("swarm.pending_connections"))
            .count(),
        1,
        "{log}"
    );
}

/// systemd and login shells allow 1,024 files at first, which the default number of connections
/// alone would use up.
#[test]
fn a_daemon_has_more_connections_than_its_soft_limit_of_open_files() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(
        folder.path(),
        &Start {
            ulimit: "-Sn 64",
            ..Start::default()
        },
    );

    let port: u16 = daemon.swarm[0].split('/').nth(4).unwrap().parse().unwrap();
    let header = b"\x13/multistream/1.0.0\n";
    let greet = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.write_all(header).unwrap();
        stream.read_exact(&mut [0; 20]).unwrap();
        stream
    };
    let streams: Vec<TcpStream> = (0..100).map(greet).collect();
    // The first ones have not had to end to make room for the last.
    streams[0].set_nonblocking(true).unwrap();
    assert_eq!(
        streams[0].peek(&mut [0]).map_err(|e| e.kind()),
        Err(std::io::ErrorKind::WouldBlock)
    );
}

#[test]
#[ignore = "waits for the time limit of a handshake"]
fn a_daemon_without_enough_open_files_names_the_remedy_once() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let settings = folder.path().join("settings.yaml");
    std::fs::write(&settings, format!("logging:\n  file: {}\n", log.display())).unwrap();
    let start = Start {
        extra: vec!["--config", settings.to_str().unwrap()],
        ulimit: "-n 64",
        ..Start::default()
    };
    let daemon = Daemon::start(&folder.path().join("repo"), &start);

    let port: u16 = daemon.swarm[0].split('/').nth(4).unwrap().parse().unwrap();
    let mut silent: Vec<_> = (0..100)
        .map(|_| TcpStream::connect(("127.0.0.1", port)).unwrap())
        .collect();
    let _ = silent[0].read_to_end(&mut Vec::new());
    drop(silent);

    daemon.stop();
    let log = std::fs::read_to_string(log).unwrap();
    let lines = |text: &str| log.lines().filter(|line| line.contains(text)).count();
    assert_eq!(
        (
            lines("only 64 files"),
            lines("failed to accept"),
            lines("LimitNOFILE")
        ),
        (1, 1, 2),
        "{log}"
    );
}

#[test]
fn peers_are_named_in_any_spelling() {
    let folder = tempfile::tempdir().unwrap();
    let start = |name: &str| Daemon::start(&folder.path().join(name), &Start::default());
    let daemon = start("own");
    let other = start("other");
    let address = other.address();
    let id = &other.peer;
    let old = address.replace("/p2p/", "/ipfs/");

    for spelling in [&old, &format!("/ipfs/{id}"), &format!("/p2p/{id}"), id] {
        daemon.json(&["bootstrap", "add", &old]);
        assert_eq!(
            daemon.json(&["bootstrap", "rm", spelling])["peers"],
            serde_json::json!([address]),
            "{spelling}"
        );
    }
    assert!(
        daemon
            .fails(&["bootstrap", "rm", address.split_once("/p2p/").unwrap().0])
            .contains("expected a peer ID")
    );

    // One without a connection does not keep the next connected.
    daemon.json(&["connect", &address]);
    let absent = PeerId::random().to_string();
    let out = daemon.run(&["swarm", "disconnect", &absent, &old]);
    assert!(!out.status.success() && String::from_utf8_lossy(&out.stderr).contains(&absent));
    assert_eq!(
        String::from_utf8_lossy(&out.stdout),
        format!("disconnect {id} success\n")
    );

    let (_, _, body) = http(
        &daemon,
        &format!("POST /api/v0/swarm/connect?arg=/p2p/{absent}"),
        &[],
        "",
    );
    assert!(body.contains("DHT") || body.contains("not found"), "{body}");
}

#[test]
fn a_peering_list_may_name_the_node_itself_and_doctor_names_the_peers_that_are_away() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let settings = folder.path().join("settings.yaml");
    let daemon = Daemon::start(&repo, &Start::default());
    let own = daemon.address();
    let away = PeerId::random().to_string();
    let bare = own.split_once("/p2p/").unwrap().0;
    let other = own.replace(&daemon.peer, &away);

    daemon.fails(&["swarm", "peering", "add", &other, bare]);
    assert!(
        !daemon
            .json(&["swarm", "peering", "ls"])
            .to_string()
            .contains(&away),
        "all or none"
    );
    daemon.stop();

    std::fs::write(&settings, format!("discovery: {{peering: [{bare}]}}\n")).unwrap();
    let checked = binary()
        .arg("--config")
        .arg(&settings)
        .arg("--repo")
        .arg(&repo)
        .args(["config", "check"])
        .output();
    assert!(
        !checked.unwrap().status.success(),
        "an address without a peer"
    );

    std::fs::write(
        &settings,
        format!("discovery: {{peering: [{own}, {other}]}}\n"),
    )
    .unwrap();
    let daemon = Daemon::start(
        &repo,
        &Start {
            extra: vec!["--config", settings.to_str().unwrap()],
            ..Start::default()
        },
    );
    let doctor = || http(&daemon, "GET /api/v1/doctor", &[], "").2;
    assert!(doctor().contains(&away), "{}", doctor());
    daemon.ok(&["swarm", "peering", "rm", &other]);
    assert!(!doctor().contains(&away));
}
