//! The listener for probes and metrics, and the notifications for systemd.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    os::unix::net::UnixDatagram,
};

use rustix::process::Signal;
use serde_json::Value;

use super::{REQUIRED, cluster::join, local, start};
use crate::common::{Daemon, WAIT_TIMEOUT, eventually, until};

/// Settings for a monitor on a free port, which [`probe`] finds in the daemon's log.
const MONITORED: [(&str, &str); 5] = [
    REQUIRED,
    ("IPFS_KIT_MONITOR_ADDRESS", "127.0.0.1:0"),
    ("IPFS_KIT_LOGGING_FILE", "daemon.log"),
    ("IPFS_KIT_LOGGING_FORMAT", "json"),
    ("IPFS_KIT_LOG", "info"),
];

fn probe(daemon: &Daemon, request: &str) -> (u16, String) {
    let line: Value = eventually("the log names the address", || {
        let log = fs::read_to_string(daemon.repo.join("daemon.log")).ok()?;
        serde_json::from_str(log.lines().find(|line| line.contains("serving /health"))?).ok()
    });

    let mut stream = TcpStream::connect(line["address"].as_str().unwrap()).unwrap();
    write!(
        stream,
        "{request} HTTP/1.1\r\nHost: pod.example\r\nConnection: close\r\n\r\n"
    )
    .unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    (response[9..12].parse().unwrap(), response)
}

fn metric(daemon: &Daemon, series: &str) -> Option<f64> {
    probe(daemon, "GET /metrics")
        .1
        .lines()
        .find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn the_monitor_serves_its_paths_without_a_token_and_counts_operations() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &MONITORED);
    let file = folder.path().join("file");

    let requests = [
        "GET /health",
        "HEAD /ready",
        "POST /metrics",
        "POST /api/v0/id",
        "GET /status",
        "GET /",
    ];
    assert_eq!(
        requests.map(|request| probe(&daemon, request).0),
        [200, 200, 405, 404, 404, 404]
    );
    assert_eq!(probe(&daemon, "GET /settled").0, 200);

    fs::write(&file, [7; 5_000]).unwrap();
    let cid = local(&daemon.repo, &format!("add -q {}", file.display())).unwrap();
    local(&daemon.repo, &format!("cat {cid}")).unwrap();
    local(&daemon.repo, &format!("cat {cid}/below")).unwrap_err();

    for (series, expected) in [
        (
            r#"ipfs_kit_operations_total{operation="/api/v0/add",status="200"}"#,
            1.0,
        ),
        (
            r#"ipfs_kit_operations_total{operation="/api/v0/cat",status="500"}"#,
            1.0,
        ),
        (
            r#"ipfs_kit_operation_duration_seconds_count{operation="/api/v0/cat"}"#,
            2.0,
        ),
        (
            r#"ipfs_kit_content_size_bytes_sum{operation="/api/v0/cat"}"#,
            5_000.0,
        ),
        (
            r#"ipfs_kit_content_size_bytes_count{operation="/api/v0/add"}"#,
            1.0,
        ),
        ("ipfs_kit_errors_total", 0.0),
    ] {
        eventually(series, || {
            metric(&daemon, series).filter(|value| *value == expected)
        });
    }
}

#[test]
fn readiness_needs_a_leader_and_liveness_does_not() {
    let folder = tempfile::tempdir().unwrap();
    let master = start(folder.path(), &MONITORED);
    local(&master.repo, "cluster init").unwrap();
    let worker = join(&master, "worker", &MONITORED);

    let await_ready = |daemon, status| until("/ready", || probe(daemon, "GET /ready").0 == status);
    await_ready(&master, 200);
    await_ready(&worker, 200);

    local(&worker.repo, "task submit noop --direct").unwrap();
    for series in [
        "cluster_raft_is_leader",
        r#"cluster_members{role="worker",state="alive"}"#,
        r#"cluster_task_duration_seconds_count{state="completed"}"#,
    ] {
        eventually(series, || {
            metric(&master, series).filter(|value| *value == 1.0)
        });
    }

    master.signal(Signal::STOP);
    await_ready(&worker, 503);
    assert_eq!(probe(&worker, "GET /health").0, 200);
    assert_eq!(metric(&worker, "ipfs_kit_ready"), Some(0.0));
    assert!(
        local(&worker.repo, "status --ready")
            .unwrap_err()
            .contains("no leader")
    );

    master.signal(Signal::CONT);
    eventually("the worker is ready again", || {
        local(&worker.repo, "status --ready").ok()
    });
}

#[test]
fn systemd_is_told_of_the_start_and_the_stop() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

    start(folder.path(), &[("NOTIFY_SOCKET", path.to_str().unwrap())]).stop();
    for expected in ["READY=1", "STATUS=Running", "STOPPING=1"] {
        let mut message = [0; 256];
        let length = socket.recv(&mut message).unwrap();
        assert_eq!(
            String::from_utf8_lossy(&message[..length]).lines().next(),
            Some(expected)
        );
    }
}
