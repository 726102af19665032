//! The daemon as a server: its flags, workers, statistics, log and stop, and the diagnostic
//! commands.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{Daemon, FORM, Start, eventually, form, host_and_port, http, http_json, until};

const ABSENT: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

fn start(flags: &[&str]) -> (TempDir, Daemon) {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(
        folder.path(),
        &Start {
            namespace: "serving",
            extra: flags.to_vec(),
            ..Start::default()
        },
    );
    (folder, daemon)
}

fn get(daemon: &Daemon, path: &str) -> Value {
    http_json(daemon, &format!("GET {path}"), "")
}

fn add(daemon: &Daemon, text: &str) -> String {
    let added: Value = serde_json::from_str(
        &http(
            daemon,
            "POST /api/v0/add",
            &[FORM],
            form("a", text.as_bytes()),
        )
        .2,
    )
    .unwrap();
    added["Hash"].as_str().unwrap().to_owned()
}

/// Unlike [`Daemon::connect`], returns the error of a closed port.
fn connect(daemon: &Daemon) -> std::io::Result<TcpStream> {
    TcpStream::connect(host_and_port(&daemon.api))
}

/// Sends the head of a request, and waits until it is the `nth` in flight.
fn begin(daemon: &Daemon, request: &str, length: usize, nth: u64) -> TcpStream {
    let mut stream = daemon.connect();
    let head = format!(
        "Host: localhost\r\nConnection: close\r\nContent-Type: {}\r\nContent-Length: {length}",
        FORM.1
    );
    let head = if length == 0 {
        "Host: localhost\r\nConnection: close"
    } else {
        &head
    };
    write!(stream, "{request} HTTP/1.1\r\n{head}\r\n\r\n").unwrap();

    until("it is in flight", || {
        get(daemon, "/performance")["workers"]["active_requests"] == nth + 1
    });
    stream
}

fn finish(mut stream: TcpStream, body: &[u8]) -> String {
    let mut response = String::new();
    stream.write_all(body).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn workers_share_connections_and_count_their_requests() {
    let (_folder, daemon) = start(&["--workers", "4"]);

    let mut answered = [0; 4];
    for _ in 0..20 {
        let process = &get(&daemon, "/health")["process"];
        assert_eq!(
            (&process["pid"], &process["multiprocess_mode"]),
            (&daemon.child.id().into(), &true.into())
        );
        answered[process["worker_id"].as_u64().unwrap() as usize] += 1;
    }
    assert!(!answered.contains(&0), "{answered:?}");

    let before = get(&daemon, "/api/stats")["requests"]["total_requests"]
        .as_u64()
        .unwrap();
    assert_eq!(http(&daemon, "GET /nothing", &[], "").0, 404);
    let after = &get(&daemon, "/performance")["requests"];
    assert_eq!(
        (&after["total_requests"], &after["failed_requests"]),
        (&(before + 2).into(), &1.into())
    );
    assert!(get(&daemon, "/workers")["workers"][3]["total_requests"].as_u64() >= Some(answered[3]));
    assert_eq!(
        daemon.json(&["daemon", "--status"])["process"]["workers"],
        4
    );
}

#[test]
fn flags_choose_address_workers_and_body_limit_and_wrong_ones_are_refused() {
    let (_folder, daemon) = start(&[
        "--host",
        "127.0.0.2",
        "--workers",
        "0",
        "--max-body-mb",
        "0.5",
    ]);
    let port = daemon.api.strip_prefix("/ip4/127.0.0.2/tcp/").unwrap();
    assert_eq!(
        get(&daemon, "/status")["process"]["workers"],
        std::thread::available_parallelism().unwrap().get()
    );

    let upload = |bytes| {
        http(
            &daemon,
            "POST /api/v0/add",
            &[FORM],
            form("a", &vec![0; bytes]),
        )
        .0
    };
    assert_eq!([500_000, 530_000].map(upload), [200, 413]);

    let other = tempfile::tempdir().unwrap();
    for (extra, why) in [
        (
            vec!["--host", "127.0.0.2", "--port", port, "--workers", "2"],
            "cannot listen",
        ),
        (vec!["--workers", "9999"], "--workers"),
        (vec!["--heartbeat-interval", "0"], "--heartbeat-interval"),
        (vec!["--max-body-mb=-1"], "--max-body-mb"),
        (vec!["--log-level", "loud"], "loud"),
        (vec!["--status"], "no daemon is running"),
    ] {
        let error = Daemon::try_start(
            other.path(),
            &Start {
                extra,
                ..Start::default()
            },
        )
        .err()
        .unwrap();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn requests_in_flight_outlive_a_restart_of_the_workers_and_a_stop() {
    let (_folder, mut daemon) = start(&["--workers", "2", "--worker-restart-timeout", "10m"]);
    let body = form("a", b"late");
    let old = begin(&daemon, "POST /api/v0/add", body.len(), 1);

    daemon.ok(&["backend", "restart", "api"]);
    let restarted = || {
        get(&daemon, "/workers")["workers"]
            .as_array()
            .unwrap()
            .iter()
            .all(|worker| worker["restarts"] == 1)
    };
    until("new workers answer", restarted);

    let new = begin(&daemon, "POST /api/v0/add", body.len(), 1);
    let endless = begin(&daemon, "POST /api/v0/log/tail", 0, 2);

    daemon.signal(Signal::TERM);
    eventually("the port is closed", || connect(&daemon).err());
    assert!(finish(endless, b"").ends_with("0\r\n\r\n"));
    for upload in [new, old] {
        assert!(finish(upload, &body).contains("\"Hash\""));
    }
    assert!(eventually("it exits", || daemon.child.try_wait().unwrap()).success());
}

#[test]
fn the_timeout_or_a_second_signal_ends_unfinished_requests() {
    for (timeout, signals) in [("0.2", 1), ("10m", 2)] {
        let (_folder, mut daemon) = start(&["--worker-restart-timeout", timeout]);
        let waiting = begin(
            &daemon,
            &format!("POST /api/v0/cat?arg={ABSENT}&timeout=0"),
            0,
            1,
        );

        for _ in 0..signals {
            daemon.signal(Signal::TERM);
            eventually("the port is closed", || connect(&daemon).err());
        }
        assert!(finish(waiting, b"").contains("is stopping"));
        assert!(daemon.child.wait().unwrap().success());
    }
}

#[test]
fn the_log_changes_its_levels_is_followed_and_rotates() {
    let settings = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &settings,
        "logging: {file: logs/daemon.log, max_size: 1KiB, keep: 2, level: error}",
    )
    .unwrap();
    let (folder, mut daemon) = start(&[
        "--config",
        settings.path().to_str().unwrap(),
        "--log-level",
        "WARNING",
    ]);
    assert_eq!(daemon.ok(&["log", "level"]), b"warn\n");
    assert!(
        daemon
            .fails(&["log", "level", "apy", "debug"])
            .contains("No such logger")
    );
    let log = |name: &str| fs::read_to_string(folder.path().join("logs").join(name));
    assert!(!log("daemon.log").unwrap().contains("INFO"));

    let tail = begin(&daemon, "POST /api/v0/log/tail", 0, 1);
    assert_eq!(
        daemon.json(&["log", "level", "api", "debug"])["levels"],
        json!([{"subsystem": "api", "level": "debug"}])
    );
    for _ in 0..40 {
        get(&daemon, "/workers");
    }
    let line = BufReader::new(tail)
        .lines()
        .map(Result::unwrap)
        .find(|line| line.contains("/workers"))
        .unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&line).unwrap()["logger"],
        "api"
    );
    until("the log has rotated twice", || {
        log("daemon.log.2").is_ok_and(|text| text.contains("/workers"))
    });
    assert!(log("daemon.log.3").is_err());

    assert_eq!(daemon.json(&["shutdown"])["stopped"], true);
    let again = Daemon::start(
        folder.path(),
        &Start {
            extra: vec!["--debug"],
            ..Start::default()
        },
    );
    assert!(daemon.child.wait().unwrap().success());
    assert_eq!(again.ok(&["log", "level", "dht"]), b"debug\n");
}

#[test]
fn sources_are_ranked_by_reputation_with_reasons() {
    let [(_a, daemon), (_b, proven), (_c, unknown)] = [(); 3].map(|()| start(&[]));
    daemon.ok(&["connect", &proven.address()]);
    let fetched = add(&proven, "first");
    daemon.ok(&["cat", &fetched]);
    daemon.ok(&["connect", &unknown.address()]);

    let [both, _, one] = [
        add(&proven, "both"),
        add(&unknown, "both"),
        add(&unknown, "one"),
    ];
    let routes = eventually("all are announced", || {
        let routes = daemon.json(&["route", "optimize", &format!("{both},{one}")])["routes"].take();
        (routes.to_string().matches("has announced it").count() == 3).then_some(routes)
    });

    let order = |n: usize| [0, 1].map(|rank| routes[n]["sources"][rank]["id"].as_str().unwrap());
    assert_eq!(
        [order(0), order(1)],
        [
            [&*proven.peer, &*unknown.peer],
            [&*unknown.peer, &*proven.peer]
        ],
        "{routes}"
    );
    assert_eq!(routes[0]["local"], false);
    assert_eq!(
        get(
            &daemon,
            &format!("/api/routes/optimize?cids={one}&cids={fetched}")
        )["routes"][1]["local"],
        true
    );

    let stats = daemon.json(&["route", "stats"]);
    assert_eq!(
        (&stats["blocks_received"], &stats["sources"][0]["id"]),
        (&1.into(), &proven.peer.as_str().into())
    );
}

#[test]
fn backends_are_checked_and_restarted() {
    let [(_a, daemon), (_b, other)] = [(); 2].map(|()| start(&[]));
    let states = || {
        let found = get(&daemon, "/api/backends/health?parallel=true");
        found["backends"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["status"].as_str().unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(states(), "ok idle idle idle ok");

    let address = other.address();
    let swarm = other.swarm[0].clone();
    let repo = other.stop();
    daemon.ok(&["swarm", "peering", "add", &address]);
    daemon.ok(&["cluster", "init"]);
    assert_eq!(states(), "ok failed idle ok ok");
    daemon.fails(&["backend", "health", "--parallel"]);

    let other = Daemon::start(
        &repo,
        &Start {
            namespace: "serving",
            swarm: &swarm,
            ..Start::default()
        },
    );
    assert!(
        daemon.json(&["backend", "restart", "ipfs"])["done"]
            .as_str()
            .unwrap()
            .ends_with("connected: 1")
    );
    until("all work", || states() == "ok ok ok ok ok");

    for name in ["dht", "cluster", &other.peer] {
        daemon.ok(&["backend", "restart", name]);
    }
    assert!(
        daemon
            .fails(&["backend", "restart", "s3"])
            .contains("unknown backend `s3`")
    );

    daemon.ok(&["files", "mkdir", "/photos"]);
    assert_eq!(
        get(&daemon, "/api/vfs/list?parallel=true")["entries"][0]["name"],
        "photos"
    );
}

#[test]
fn a_benchmark_leaves_nothing_behind_even_when_its_caller_goes() {
    let (folder, daemon) = start(&[]);
    let left = || fs::read_dir(folder.path().join("scratch")).unwrap().count();
    let measured = daemon.json(&["benchmark", "--duration", "0.4", "--workers", "3"]);
    let results = measured["results"].as_array().unwrap();
    assert!(
        results.len() == 4
            && results
                .iter()
                .all(|one| one["operations"].as_u64() > Some(0)),
        "{measured}"
    );
    assert_eq!(
        (
            &measured["workers"],
            left(),
            &get(&daemon, "/status")["blocks"]
        ),
        (&3.into(), 0, &0.into())
    );

    let long = begin(&daemon, "POST /api/benchmark?duration=1h&workers=1", 0, 1);
    until("it runs", || left() == 1);
    assert!(daemon.fails(&["benchmark"]).contains("another benchmark"));
    drop(long);
    until("its files are gone", || left() == 0);
    assert!(
        daemon
            .fails(&["benchmark", "--duration", "2h"])
            .contains("from 100ms to 1h")
    );
}

#[test]
fn event_streams_beat_at_the_given_interval() {
    let (_folder, daemon) = start(&["--heartbeat-interval", "0.1"]);
    let lines = BufReader::new(begin(&daemon, "GET /api/v1/events", 0, 1))
        .lines()
        .map(Result::unwrap);
    let beats: Vec<String> = lines
        .filter(|line| line.contains("heartbeat"))
        .take(3)
        .collect();
    assert!(
        beats.len() == 3 && beats[0].contains("\"interval_ms\":100}"),
        "{beats:?}"
    );
}
