//! Pins of the cluster between real daemons: copies are made, repaired after a kill, and served.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::FileExt,
    process::Stdio,
};

use crate::common::{
    Cluster, Daemon, Start, binary, eventually, http, require, text_at, timed, until,
    with_rising_limit,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// The peers with complete copies, once there are two.
fn two_copies(at: &Daemon, cid: &str, without: Option<&str>) -> Vec<String> {
    eventually("two members have copies", || {
        let out = at.run(&["cluster", "pin", "status", cid, "--format", "json"]);
        let status: Value = serde_json::from_slice(&out.stdout).ok()?;
        let copies = status["copies"]
            .as_array()?
            .iter()
            .filter(|copy| copy["state"] == "pinned");
        let peers: Vec<String> = copies
            .map(|copy| copy["peer"].as_str().unwrap().to_owned())
            .collect();
        (peers.len() == 2 && !peers.iter().any(|peer| Some(peer.as_str()) == without))
            .then_some(peers)
    })
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_lost_workers_copies_are_made_elsewhere_and_serve_content() {
    let mut cluster = Cluster::start(1, 4);
    let folder = tempfile::tempdir().unwrap();
    for n in 0..5 {
        std::fs::write(folder.path().join(format!("{n}")), vec![n; 600_000]).unwrap();
    }
    let master = &cluster.masters[0];
    master.json(&["cluster", "config", "set", "pins.repair_delay", "1"]);

    // The adding worker is no holder of its own; it goes as soon as others have copies.
    let author = cluster.workers.remove(0);
    let added = author.json(&["add", "-r", "--cluster", folder.path().to_str().unwrap()]);
    let cid = added["cid"].as_str().unwrap();
    master.json(&["cluster", "drain", &author.peer]);
    let holders = two_copies(master, cid, Some(&author.peer));
    author.stop();

    let at = cluster
        .workers
        .iter()
        .position(|worker| worker.peer == holders[0])
        .unwrap();
    cluster.workers.remove(at).kill();
    let holders = two_copies(master, cid, Some(&holders[0]));
    let holder = cluster
        .workers
        .iter()
        .find(|worker| worker.peer == holders[0])
        .unwrap();
    assert_eq!(
        holder.ok(&["--offline", "cat", &format!("{cid}/3")]),
        vec![3; 600_000]
    );
    assert_eq!(
        cluster.leecher.ok(&["cat", &format!("{cid}/4")]),
        vec![4; 600_000]
    );
    let text = master.text(&["cluster", "pin", "status", cid]);
    assert!(
        text.starts_with(&format!("{cid}: 2 of 2 copies\n")),
        "{text}"
    );
}

#[test]
fn a_copy_that_loses_blocks_is_made_complete_again() {
    let mut cluster = Cluster::start(1, 2);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    let bytes = (0..150_000u32)
        .flat_map(u32::to_be_bytes)
        .collect::<Vec<_>>();
    std::fs::write(&file, &bytes).unwrap();

    let added = cluster.workers[0].json(&["add", "--cluster", file.to_str().unwrap()]);
    let cid = added["cid"].as_str().unwrap();
    two_copies(&cluster.masters[0], cid, None);
    let complete = |worker: &Daemon| {
        until("the copy is complete", || {
            worker.run(&["--offline", "cat", cid]).stdout == bytes
        });
    };

    // Its own pin does not make the worker trust the copy.
    let worker = cluster.workers.remove(0);
    let segment = worker.repo.join("blocks/00000001.seg");
    std::fs::File::options()
        .write(true)
        .open(&segment)
        .unwrap()
        .write_all_at(b"damage", 100_000)
        .unwrap();
    assert!(
        worker
            .fails(&["repo", "verify"])
            .contains("1 blocks or files corrupt")
    );
    complete(&worker);

    let repo = worker.stop();
    for lost in [segment.with_extension("idx"), segment] {
        std::fs::remove_file(lost).unwrap();
    }
    complete(&cluster.restart(&repo));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn two_daemons_on_copies_of_one_repo_open_an_alert() {
    let mut cluster = Cluster::start(1, 1);
    let repo = cluster.workers.remove(0).stop();
    let copy = repo.with_file_name("copy");
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args([&repo, &copy])
            .status()
            .unwrap()
            .success()
    );

    let _worker = cluster.restart(&repo);
    let clone = cluster.restart(&copy);
    let open = || {
        cluster.masters[0]
            .json(&["cluster", "alerts"])
            .to_string()
            .contains("member-duplicated")
    };

    until("the alert opens", open);
    clone.kill();
    until("the alert closes", || !open());
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn pins_are_named_by_paths_and_removing_an_unknown_one_fails() {
    let cluster = Cluster::start(1, 0);
    let master = &cluster.masters[0];
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("file"), "pinned by its path").unwrap();
    let root = text_at(
        &master.json(&["add", "-r", folder.path().to_str().unwrap()]),
        "cid",
    );

    let path = format!("{root}/file");
    let cid = master.json(&["cluster", "pin", "add", &path])["added"][0].clone();
    assert_ne!(cid, root.as_str());
    assert_eq!(
        master.json(&["cluster", "pin", "status", &path])["cid"],
        cid
    );

    let removal = master.run(&["cluster", "pin", "rm", &root, &path]);
    assert!(!removal.status.success());
    assert_eq!(
        String::from_utf8(removal.stdout).unwrap(),
        format!("unpinned {}\n", cid.as_str().unwrap())
    );
    assert!(
        String::from_utf8(removal.stderr)
            .unwrap()
            .contains(&format!("does not pin {root}"))
    );
    assert_eq!(master.json(&["cluster", "pin", "ls"])["pins"], json!([]));
}

/// Reads a request from the next connection; returns it with its first line.
fn next_request(api: &TcpListener) -> (TcpStream, String) {
    read_request(eventually("a further request", || api.accept().ok()).0)
}

fn read_request(stream: TcpStream) -> (TcpStream, String) {
    let mut stream = BufReader::new(stream);
    stream.get_ref().set_nonblocking(false).unwrap();
    let head: Vec<_> = stream
        .by_ref()
        .lines()
        .map(Result::unwrap)
        .take_while(|line| !line.is_empty())
        .collect();

    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream
        .read_exact(&mut vec![0; length.unwrap_or(0)])
        .unwrap();
    (stream.into_inner(), head[0].clone())
}

/// One after another, each would cost two round trips to the leader.
#[test]
fn the_status_of_several_pins_is_asked_at_once() {
    let cids: Vec<_> = (0..10).map(|number| format!("pin{number}")).collect();
    let respond = |mut stream: TcpStream, body: Value| {
        let body = body.to_string();
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
        .unwrap();
    };

    for command in [&["add", "--wait"][..], &["rm"]] {
        let api = TcpListener::bind("127.0.0.1:0").unwrap();
        api.set_nonblocking(true).unwrap();
        let mut child = binary();
        child
            .args([
                "--api-url",
                &api.local_addr().unwrap().to_string(),
                "cluster",
                "pin",
            ])
            .args(command)
            .args(&cids);
        let child = child.stdout(Stdio::piped()).spawn().unwrap();

        let pin = |cid| json!({"cid": cid, "labels": {}, "revision": ""});
        let removed = Vec::from_iter(cids.iter().map(pin));
        respond(
            next_request(&api).0,
            json!({"cids": cids, "removed": removed}),
        );
        let pending: Vec<_> = cids.iter().map(|_| next_request(&api)).collect();
        for (stream, line) in pending.into_iter().rev() {
            let cid = cids.iter().find(|cid| line.contains(*cid)).unwrap();
            respond(
                stream,
                json!({
                    "cid": cid,
                    "replicated": true,
                    "copied": true,
                    "complete": 1,
                    "min": 1,
                    "target": 0,
                    "copies": [],
                }),
            );
        }

        let printed = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
        assert_eq!(printed.lines().count(), cids.len(), "{printed}");
        assert!(
            printed
                .lines()
                .zip(&cids)
                .all(|(line, cid)| line.contains(cid)),
            "{printed}"
        );
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_wait_for_copies_of_missing_content_ends_at_its_time_limit() {
    let cluster = Cluster::start(1, 0);
    let master = &cluster.masters[0];
    let missing = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nm";

    with_rising_limit(4, |seconds| {
        let error = master.fails_line(&format!(
            "cluster pin add {missing} --wait --timeout {seconds}s"
        ));
        let names_limit = error.contains(&format!("too few copies after {seconds}s"));
        require(names_limit && error.contains("0 of 2 copies"), &error)
    });
    assert_eq!(
        master.json(&["cluster", "pin", "ls"])["pins"][0]["cid"],
        missing
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_member_that_leaves_keeps_its_copies_as_pins_of_its_own() {
    let cluster = Cluster::start(1, 1);
    let master = &cluster.masters[0];
    let worker = &cluster.workers[0];
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "one copy").unwrap();
    let cid = text_at(&master.json(&["add", file.path().to_str().unwrap()]), "cid");

    master.json(&["cluster", "drain", &master.peer]);
    master.json(&["cluster", "pin", "add", &cid, "--wait"]);
    assert_eq!(
        master.json(&["cluster", "peers", "--role", "worker"])["peers"]
            .as_array()
            .unwrap()
            .len(),
        1
    );

    let mut watch = binary();
    watch
        .args(["--api-url", &master.api, "cluster", "alerts", "--watch"])
        .stdout(Stdio::piped());
    let mut watch = watch.spawn().unwrap();
    let mut alerts = BufReader::new(watch.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    assert!(alerts.next().is_some());
    master.json(&["cluster", "drain", &worker.peer]);
    assert!(alerts.any(|line| line.contains("still holds")));

    let mut stream = master.connect();
    stream
        .write_all(b"GET /api/v1/cluster/alerts/events HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .unwrap();
    let events = BufReader::new(stream)
        .lines()
        .map_while(Result::ok)
        .filter_map(|line| line.parse::<Value>().ok());
    assert!(
        events
            .take(20)
            .any(|event| event["opened"]["name"] == "draining")
    );

    watch.kill().unwrap();
    watch.wait().unwrap();

    let status = master.text(&["cluster", "status"]);
    let unwrapped = Vec::from_iter(status.split_whitespace()).join(" ");
    assert!(
        status.starts_with("health     needs attention")
            && unwrapped.contains("is draining and still holds"),
        "{status}"
    );
    let metrics = http(master, "GET /metrics", &[], "").2;
    assert!(
        metrics.contains("cluster_alerts{name=\"draining\"} 1"),
        "{metrics}"
    );

    assert!(
        worker
            .fails(&["cluster", "leave"])
            .contains("has the only copy")
    );
    worker.json(&["cluster", "leave", "--force"]);
    worker.json(&["repo", "gc"]);
    assert_eq!(worker.ok(&["--offline", "cat", &cid]), b"one copy");
    worker.json(&["unpin", &cid]);
    worker.json(&["repo", "gc"]);
    worker.fails(&["--offline", "cat", &cid]);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_pin_has_the_copies_that_its_flags_ask_for() {
    let mut cluster = Cluster::start(1, 3);
    let restart = |member: &mut Daemon, meanwhile: &dyn Fn()| {
        member.signal(Signal::TERM);
        assert!(member.child.wait().unwrap().success());
        meanwhile();
        let start = Start {
            namespace: &cluster.namespace,
            swarm: &member.swarm[0],
            ..Start::default()
        };
        *member = Daemon::start(&member.repo, &start);
    };

    let master = &mut cluster.masters[0];
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "three copies").unwrap();
    let path = file.path().to_str().unwrap();

    assert!(
        master
            .fails(&["add", "--copies", "2", "--min-copies", "3", path])
            .contains("ascending order")
    );
    let cid = text_at(&master.json(&["add", "--copies", "1", path]), "cid");
    assert_eq!(
        master.json(&["cluster", "pin", "status", &cid])["target"],
        1
    );

    let added = master.json(&[
        "cluster",
        "pin",
        "add",
        &cid,
        "--copies",
        "3",
        "--min-copies",
        "3",
        "--wait",
    ]);
    assert_eq!(added["pins"][0]["complete"], 3);

    restart(master, &|| {});
    until("the master knows the copies again", || {
        let status = master.run(&["cluster", "pin", "status", &cid]).stdout;
        String::from_utf8(status).unwrap().contains("3 of 3 copies")
    });
    for worker in &cluster.workers {
        worker.json(&["repo", "gc"]);
        assert_eq!(worker.ok(&["--offline", "cat", &cid]), b"three copies");
    }

    restart(&mut cluster.workers[0], &|| {
        drop(master.json(&["cluster", "pin", "rm", &cid]))
    });
    for worker in &cluster.workers {
        until("the copy is dropped", || {
            worker.json(&["repo", "gc"]);
            !worker.run(&["--offline", "cat", &cid]).status.success()
        });
    }
    assert!(
        master
            .fails(&["cluster", "pin", "status", &cid])
            .contains("does not pin")
    );
}

#[test]
fn cid_base_changes_how_cluster_pins_are_printed_but_not_what_is_pinned() {
    let cluster = Cluster::start(1, 0);
    let folder = tempfile::tempdir().unwrap();
    let master = &cluster.masters[0];
    std::fs::write(folder.path().join("file"), "content").unwrap();
    let path = folder.path().to_str().unwrap();

    let printed =
        master.json(&["add", "-r", "--cluster", "--cid-base", "base32", path])["cid"].clone();
    let root = text_at(&master.json(&["add", "-r", path]), "cid");
    assert_eq!(roots(master, &[]), [json!({"cid": root})]);
    assert_eq!(
        roots(master, &["--cid-base", "base32"]),
        [json!({"cid": printed})]
    );
    assert_ne!(printed, root);

    let printed = printed.as_str().unwrap();
    master.json(&["cluster", "pin", "status", printed]);

    master.json(&["cluster", "pin", "rm", printed]);
    assert_eq!(master.json(&["cluster", "pin", "ls"])["pins"], json!([]));

    let file = format!("{root}/file");
    master.json(&["cluster", "pin", "add", "--cid-base", "base32", &file]);
    master.json(&["cluster", "pin", "status", &file]);
}

/// Stores a file on `at`, without a pin.
fn stored(at: &Daemon, bytes: impl AsRef<[u8]>) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    let cid = text_at(&at.json(&["add", file.path().to_str().unwrap()]), "cid");
    at.json(&["unpin", &cid]);
    cid
}

fn pins_in(at: &Daemon, state: &str) -> Vec<Value> {
    roots(at, &["--state", state])
}

/// The listed pins without their details.
fn roots(at: &Daemon, options: &[&str]) -> Vec<Value> {
    let list = at.json(&[&["cluster", "pin", "ls"], options].concat());
    list["pins"]
        .as_array()
        .unwrap()
        .iter()
        .map(|pin| json!({"cid": pin["cid"]}))
        .collect()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn masters_hold_the_copies_for_which_workers_are_too_few() {
    let mut cluster = Cluster::start(3, 0);
    let master = &cluster.masters[0];
    let joiner = &mut cluster.leecher;
    let cid = stored(master, "two copies");
    master.json(&["cluster", "pin", "add", &cid]);
    two_copies(master, &cid, None);

    master.json(&["cluster", "set-role", &joiner.peer, "worker"]);
    until("the worker has one of two", || {
        two_copies(master, &cid, None).contains(&joiner.peer)
    });

    // A new pool has its holders only after further steps of the placement.
    master.json(&[
        "cluster",
        "pin",
        "add",
        &stored(master, "later"),
        "--copies",
        "1",
        "--wait",
    ]);
    two_copies(master, &cid, None);

    for master in cluster.masters.iter() {
        master.json(&["repo", "gc"]);
    }
    joiner.child.kill().unwrap();
    assert!(
        cluster
            .masters
            .iter()
            .any(|master| master.run(&["--offline", "cat", &cid]).stdout == b"two copies")
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn pins_below_their_target_show_in_warnings_health_gauges_and_lists() {
    let cluster = Cluster::start(1, 1);
    let master = &cluster.masters[0];
    let cid = stored(master, "content");
    let missing = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nm";
    master.json(&["cluster", "pin", "add", &cid, missing]);
    two_copies(master, &cid, None);
    assert_eq!(pins_in(&cluster.leecher, "pinned"), [json!({"cid": cid})]);

    let printed = master
        .run(&["cluster", "remove", "--force", &cluster.workers[0].peer])
        .stderr;
    let printed = String::from_utf8(printed).unwrap();
    let counts = "2 pins are under-replicated (1 without any copy)";
    assert!(printed.contains(counts), "{printed}");
    master.status_when("an alert", |status| {
        status["healthy"] == false && status.to_string().contains(counts)
    });

    // The alert may stem from a count before the second copy, which the gauges have replaced.
    until("the gauges show the removal", || {
        let metrics = http(master, "GET /metrics", &[], "").2;
        metrics.contains("pins_under_replicated 2") && metrics.contains("pins_unavailable 1")
    });
    assert_eq!(pins_in(master, "under-replicated").len(), 2);
    assert_eq!(pins_in(master, "unavailable"), [json!({"cid": missing})]);

    master.json(&["cluster", "pin", "rm", missing]);
    master.json(&["cluster", "config", "set", "pins.target_copies", "1"]);
    master.status_when("no alert", |status| status["healthy"] == true);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_master_fills_in_for_a_full_worker_and_the_cluster_is_healthy() {
    let mut cluster = Cluster::start(1, 2);
    let repo = cluster.workers.remove(0).stop();
    let start = Start {
        namespace: &cluster.namespace,
        env: vec![("IPFS_KIT_STORAGE_MAX", "2MiB")],
        ..Start::default()
    };
    let full = Daemon::start(&repo, &start);
    let master = &cluster.masters[0];

    let cid = stored(
        master,
        (0..1_000_000u32)
            .flat_map(u32::to_be_bytes)
            .collect::<Vec<_>>(),
    );
    master.json(&["cluster", "pin", "add", &cid]);
    two_copies(master, &cid, Some(&full.peer));
    assert!(
        master
            .json(&["cluster", "resources"])
            .to_string()
            .contains("\"disk_total\":2097152")
    );

    // Once this pin's alert has come and gone, the first pin has been counted too.
    let other = stored(master, "too few members");
    master.json(&["cluster", "pin", "add", &other, "--copies", "4"]);
    master.status_when("an alert", |status| status["healthy"] == false);
    master.json(&["cluster", "pin", "rm", &other]);
    master.status_when("no alert", |status| status["healthy"] == true);
    assert_eq!(pins_in(master, "failed"), [json!({"cid": cid})]);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn available_pins_pass_ten_thousand_that_no_peer_has() {
    let cluster = Cluster::start(1, 2);
    let master = &cluster.masters[0];
    let among = stored(&cluster.leecher, "among them");
    let mut cids: Vec<String> = (0..10_000).map(|n| format!("f01551220{n:064x}")).collect();
    cids.insert(5_000, among.clone());
    let add: Vec<&str> = ["cluster", "pin", "add"]
        .into_iter()
        .chain(cids.iter().map(String::as_str))
        .collect();
    master.ok(&add);
    let first = timed(|| two_copies(master, &among, None)).1;

    let behind = stored(master, vec![7; 600_000]);
    master.json(&["cluster", "pin", "add", &behind]);
    println!(
        "copied after {first:?} and {:?}",
        timed(|| two_copies(master, &behind, None)).1
    );

    assert!(pins_in(master, "queued").len() > 9_000);
    assert_eq!(pins_in(master, "pinned").len(), 2);
}

#[test]
fn settings_of_pins_take_durations_and_sizes() {
    let cluster = Cluster::start(1, 0);
    let master = &cluster.masters[0];
    for (key, text, value) in [
        ("pins.repair_delay", "2m", 120),
        ("pins.repair_delay", "7", 7),
        ("pins.copy_rate", "50MiB", 50 << 20),
    ] {
        assert_eq!(
            master.json(&["cluster", "config", "set", key, text])["value"],
            value
        );
    }
    assert!(
        master
            .fails(&["cluster", "config", "set", "pins.repair_delay", "500ms"])
            .contains("whole seconds")
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn unpinning_a_copy_names_the_command_for_cluster_pins() {
    let cluster = Cluster::start(1, 0);
    let master = &cluster.masters[0];
    let cid = stored(&cluster.masters[0], "a copy");
    master.json(&["cluster", "pin", "add", &cid, "--wait"]);
    assert!(master.fails(&["unpin", &cid]).contains("cluster pin rm"));
}

#[test]
fn no_request_waits_for_copies_beyond_the_timeout() {
    with_rising_limit(4, check_that_waits_shrink);
}

/// Answers a `cluster pin add --wait` that has this timeout, until it asks for a shorter wait.
fn check_that_waits_shrink(seconds: u64) -> Result<(), String> {
    let api = TcpListener::bind("127.0.0.1:0").unwrap();
    api.set_nonblocking(true).unwrap();
    let address = api.local_addr().unwrap().to_string();
    let mut command = binary();
    command.args([
        "--api-url",
        &address,
        "cluster",
        "pin",
        "add",
        "pin",
        "--wait",
        "--timeout",
        &format!("{seconds}s"),
    ]);
    let mut child = command.stderr(Stdio::null()).spawn().unwrap();

    let body = json!({
        "cids": ["pin"],
        "cid": "pin",
        "replicated": false,
        "copied": false,
        "complete": 0,
        "min": 1,
        "target": 1,
        "copies": [],
    });
    // Each answer comes at once, so the waits have to become shorter as the timeout nears.
    let mut first_wait_ms = None;
    let has_shrunk = loop {
        let connection = eventually("a further request, or the command's end", || {
            match api.accept() {
                Ok((stream, _)) => Some(Some(stream)),
                Err(_) => child.try_wait().unwrap().map(|_| None),
            }
        });
        let Some(connection) = connection else {
            break false;
        };

        let (mut stream, line) = read_request(connection);
        if let Some((_, rest)) = line.split_once("wait_ms=") {
            let wait_ms: u64 = rest.split(['&', ' ']).next().unwrap().parse().unwrap();
            if wait_ms < *first_wait_ms.get_or_insert(wait_ms) {
                break true;
            }
        }

        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}").unwrap();
    };

    assert!(!child.wait().unwrap().success());
    assert!(first_wait_ms <= Some(seconds * 1_000));
    require(has_shrunk, "no wait was shorter than the first")
}
