//! Tests of the command line and the HTTP APIs with real daemons: output formats, errors and
//! rejected input.

use std::{
    ffi::OsStr,
    io::{Read, Write},
    net::TcpStream,
    os::unix::ffi::OsStrExt,
    path::Path,
    process::Output,
    time::Duration,
};

use crate::common::{
    ABSENT, Daemon, FORM, JSON, Start, binary, binary_path, eventually, form, host_and_port, http,
    ok_on, require, retry_loudly, run_on, run_on_terminal, text_at, timed, until,
    with_rising_limit, write_file,
};
use rustix::process::Signal;
use serde_json::Value;

/// CIDv0 of "hello world\n" in Kubo.
const HELLO: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

fn json(repo: &Path, args: &[&str]) -> Value {
    let mut all = args.to_vec();
    all.extend(["--format", "json"]);
    let text = ok_on(repo, &all);
    assert_eq!(text.lines().count(), 1, "one object a command: {text}");
    serde_json::from_str(&text).unwrap()
}

/// Expects exit code 1, empty standard output and an error message, which it returns.
fn fails(repo: &Path, args: &[&str]) -> String {
    let out = run_on(repo, args);
    assert_eq!(out.status.code(), Some(1), "{args:?}");
    assert!(
        out.stdout.is_empty(),
        "{args:?} printed {}",
        String::from_utf8_lossy(&out.stdout)
    );
    String::from_utf8(out.stderr).unwrap()
}

#[test]
fn content_works_without_a_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");

    let first = json(&repo, &["init"]);
    assert_eq!(first["created"], true);
    let again = json(&repo, &["init"]);
    assert_eq!(
        (&again["created"], &again["id"]),
        (&Value::from(false), &first["id"])
    );

    let hello = write_file(&folder.path().join("hello.txt"), "hello world\n");
    let added = json(&repo, &["add", &hello]);
    assert_eq!(added["cid"], HELLO);
    assert_eq!(
        (&added["name"], &added["size"], &added["files"]),
        (&"hello.txt".into(), &12.into(), &1.into())
    );
    assert_eq!(
        ok_on(&repo, &["add", "--quiet", &hello]),
        format!("{HELLO}\n")
    );
    assert_eq!(ok_on(&repo, &["cat", HELLO]), "hello world\n");
    assert_eq!(
        ok_on(&repo, &["cat", HELLO, "--offset", "6", "--length", "5"]),
        "world"
    );
    assert_eq!(
        ok_on(&repo, &["cat", &format!("/ipfs/{HELLO}")]),
        "hello world\n"
    );

    let pins = json(&repo, &["list-pins"]);
    assert_eq!(pins["pins"][0]["cid"], HELLO);
    assert_eq!(pins["pins"][0]["type"], "recursive");

    assert_eq!(json(&repo, &["unpin", HELLO])["cid"], HELLO);
    assert!(fails(&repo, &["unpin", HELLO]).contains("not pinned"));
    assert_eq!(json(&repo, &["list-pins"])["pins"], Value::Array(vec![]));

    assert_eq!(
        json(&repo, &["pin", HELLO, "--name", "greeting"])["type"],
        "recursive"
    );
    assert_eq!(json(&repo, &["list-pins"])["pins"][0]["name"], "greeting");

    let id = json(&repo, &["id"]);
    assert_eq!(id["id"], first["id"]);
    assert_eq!(id["addresses"], Value::Array(vec![]));
    assert!(
        id["agent_version"]
            .as_str()
            .unwrap()
            .starts_with("ipfs-kit/")
    );
    assert!(json(&repo, &["version"])["version"].is_string());
}

#[test]
fn directories_round_trip() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    json(&repo, &["init"]);

    let tree = folder.path().join("tree");
    std::fs::create_dir_all(tree.join("inner/empty")).unwrap();
    write_file(&tree.join("a b+c%20ä.txt"), "odd name");
    write_file(
        &tree.join("inner/big"),
        (0..3_000_000u32)
            .map(|n| (n % 251) as u8)
            .collect::<Vec<_>>(),
    );
    write_file(&tree.join("inner/nothing"), "");
    write_file(&tree.join(".hidden"), "not added");
    std::os::unix::fs::symlink("../a b+c%20ä.txt", tree.join("inner/link")).unwrap();
    write_file(&tree.join(OsStr::from_bytes(b"no \xff UTF-8")), "");

    let text = tree.to_str().unwrap();
    let refused = fails(&repo, &["add", text]);
    assert!(refused.contains("-r"), "{refused}");

    let added = json(&repo, &["add", "-r", text]);
    let cid = added["cid"].as_str().unwrap();
    assert_eq!(
        (&added["name"], &added["files"]),
        (&"tree".into(), &5.into())
    );
    assert_eq!(added["size"], 3_000_008);

    let out = folder.path().join("out");
    let got = json(&repo, &["get", cid, "-o", out.to_str().unwrap()]);
    assert_eq!(
        (&got["files"], &got["size"]),
        (&5.into(), &3_000_008.into())
    );
    std::fs::remove_file(tree.join(".hidden")).unwrap();
    let same = std::process::Command::new("diff")
        .args(["-r", "--no-dereference"])
        .arg(&tree)
        .arg(&out)
        .output()
        .unwrap();
    assert!(
        same.status.success(),
        "{}",
        String::from_utf8_lossy(&same.stdout)
    );

    assert_eq!(
        ok_on(&repo, &["cat", &format!("{cid}/a b+c%20ä.txt")]),
        "odd name"
    );
    let text = fails(&repo, &["cat", cid]);
    assert!(text.contains("directory"), "{text}");
    let text = fails(&repo, &["cat", &format!("{cid}/inner/missing")]);
    assert!(text.contains("missing"), "{text}");

    // A file is written into an existing directory under its own name.
    ok_on(
        &repo,
        &[
            "get",
            &format!("{cid}/inner/nothing"),
            "-o",
            out.to_str().unwrap(),
        ],
    );
    assert!(out.join("nothing").is_file());

    // Without -o the name is the last segment of the path, in the working directory.
    let here = folder.path().join("here");
    std::fs::create_dir(&here).unwrap();
    for (path, name) in [(cid.to_owned(), cid), (format!("{cid}/inner/big"), "big")] {
        let mut get = binary();
        get.current_dir(&here)
            .arg("--repo")
            .arg(&repo)
            .args(["get", &path, "--format", "json"]);
        let got: Value = serde_json::from_slice(&get.output().unwrap().stdout).unwrap();
        assert_eq!(
            (&got["cid"], &got["path"]),
            (&path.as_str().into(), &name.into())
        );
    }

    let same = std::process::Command::new("diff")
        .args(["-r", "--no-dereference"])
        .arg(&tree)
        .arg(here.join(cid))
        .output();
    assert!(same.unwrap().status.success());
    assert_eq!(
        std::fs::read(here.join("big")).unwrap(),
        std::fs::read(tree.join("inner/big")).unwrap()
    );
    assert_eq!(std::fs::read_dir(&here).unwrap().count(), 2);

    // An existing symlink is not followed.
    let trap = folder.path().join("trap");
    std::fs::create_dir_all(&trap).unwrap();
    std::os::unix::fs::symlink("/tmp", trap.join("inner")).unwrap();
    fails(&repo, &["get", cid, "-o", trap.to_str().unwrap()]);
    assert!(!Path::new("/tmp/nothing").exists());
}

#[test]
fn invalid_input_returns_a_specific_error() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let missing = fails(&repo, &["pin", "verify"]);
    assert!(missing.contains("there is no repo at"), "{missing}");

    json(&repo, &["init"]);
    for args in [
        &["cat", "nonsense"][..],
        &["get", "Qm"],
        &["pin", "zzz"],
        &["unpin", ""],
        &["cat", "/ipns/x"],
    ] {
        let text = fails(&repo, args);
        assert!(text.starts_with("error: "), "{args:?}: {text}");
    }

    let text = fails(&repo, &["cat", ABSENT, "--timeout", "2s"]);
    assert!(text.contains("not found locally"), "{text}");
    for args in [
        &["peers"][..],
        &["cluster", "status"],
        &["task", "submit", "noop"],
        &["connect", "127.0.0.1:1"],
    ] {
        let text = fails(&repo, args);
        assert!(text.contains("daemon"), "{args:?}: {text}");
    }

    assert!(fails(&repo, &["pin", "add"]).contains("at least one CID"));
    assert!(fails(&repo, &["add", "/does/not/exist"]).contains("/does/not/exist"));
    assert!(fails(&repo, &["connect", "no-port"]).contains("HOST:PORT"));
    assert!(fails(&repo, &["daemon", "--api", "0.0.0.0"]).contains("the port is missing"));
    assert!(fails(&repo, &["daemon", "--swarm", "/ip4/1.2.3/tcp/1"]).contains("/ip4/1.2.3/tcp/1"));
    assert!(fails(&repo, &["daemon", "--dht-namespace", "a/b"]).contains("a/b"));
    assert!(fails(&repo, &["--api-url", "127.0.0.1:1", "id"]).contains("no daemon answers"));

    // Usage errors of clap have exit code 2.
    assert_eq!(run_on(&repo, &["connect"]).status.code(), Some(2));
    assert_eq!(
        run_on(&repo, &["id", "--timeout", "soon"]).status.code(),
        Some(2)
    );
}

#[test]
fn a_repo_has_one_daemon_and_stale_addresses_are_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    // The daemon creates a missing repo.
    let daemon = Daemon::start(&repo, &Start::default());
    assert_eq!(
        std::fs::read_to_string(repo.join("api")).unwrap().trim(),
        daemon.api
    );
    assert!(daemon.swarm[0].starts_with("/ip4/127.0.0.1/tcp/"));

    let id = json(&repo, &["id"]);
    assert_eq!(id["id"], daemon.peer.as_str());
    assert!(id["addresses"].to_string().contains(&daemon.peer));
    assert!(id["protocols"].to_string().contains("/ipfs/bitswap/1.2.0"));

    let second = Daemon::try_start(&repo, &Start::default()).err().unwrap();
    assert!(second.contains("in use"), "{second}");

    let port = daemon.api.rsplit('/').next().unwrap();
    let other = run_on(
        &folder.path().join("other"),
        &[
            "daemon",
            "--api",
            &format!("127.0.0.1:{port}"),
            "--swarm",
            "/ip4/127.0.0.1/tcp/0",
        ],
    );
    let text = String::from_utf8_lossy(&other.stderr).into_owned();
    assert!(!other.status.success() && text.contains("--api"), "{text}");

    let hello = write_file(&folder.path().join("hello"), "hello world\n");
    assert_eq!(daemon.json(&["add", &hello])["cid"], HELLO);

    let repo = daemon.kill();
    assert!(repo.join("api").exists());
    assert_eq!(ok_on(&repo, &["cat", HELLO]), "hello world\n");
    assert!(fails(&repo, &["peers"]).contains("no daemon is running"));

    // The address file of another repo's daemon is ignored.
    let unrelated = Daemon::start(&folder.path().join("unrelated"), &Start::default());
    std::fs::write(repo.join("api"), &unrelated.api).unwrap();
    assert_eq!(ok_on(&repo, &["cat", HELLO]), "hello world\n");

    // Several listen addresses replace the default.
    let quic = vec!["--swarm", "/ip4/127.0.0.1/udp/0/quic-v1"];
    let daemon = Daemon::start(
        &repo,
        &Start {
            extra: quic,
            ..Start::default()
        },
    );
    assert!(
        daemon.swarm.len() == 2 && daemon.swarm.iter().any(|a| a.ends_with("/quic-v1")),
        "{:?}",
        daemon.swarm
    );
    assert_eq!(daemon.ok(&["cat", HELLO]), b"hello world\n");

    // Both flags override the environment variable.
    let named = |flags: &[&str]| -> Value {
        let mut id = binary();
        id.env("IPFS_KIT_API_URL", &unrelated.api)
            .arg("--repo")
            .arg(&repo)
            .args(flags)
            .args(["id", "--format", "json"]);
        serde_json::from_slice(&id.output().unwrap().stdout).unwrap()
    };
    assert_eq!(named(&[])["id"], daemon.peer.as_str());
    assert_eq!(
        named(&["--api-url", &daemon.api])["id"],
        daemon.peer.as_str()
    );

    daemon.signal(Signal::TERM);
    until("the daemon takes its address away", || {
        !repo.join("api").exists()
    });
}

#[test]
fn two_daemons_exchange_content() {
    let folder = tempfile::tempdir().unwrap();
    let start = Start::in_namespace("exchange");
    let one = Daemon::start(&folder.path().join("one"), &start);
    let two = Daemon::start(&folder.path().join("two"), &start);

    let connected = one.json(&["connect", &two.address()]);
    assert_eq!(connected["id"], two.peer.as_str());
    let peers = eventually("the peer is listed", || {
        let peers = two.json(&["peers"]);
        (!peers["peers"].as_array().unwrap().is_empty()).then_some(peers)
    });
    assert_eq!(peers["peers"][0]["id"], one.peer.as_str());
    assert!(
        peers["peers"][0]["address"]
            .as_str()
            .unwrap()
            .starts_with("/ip4/127.0.0.1/")
    );
    assert_eq!(peers["peers"][0]["direction"], "inbound");

    until("a ping has come back", || {
        two.json(&["peers"])["peers"][0]["latency"].is_string()
    });

    let big = write_file(
        &folder.path().join("big"),
        (0..5_000_000u32)
            .map(|n| (n * 7 % 253) as u8)
            .collect::<Vec<_>>(),
    );
    let cid = text_at(&one.json(&["add", &big]), "cid");
    let found = eventually("the DHT knows the provider", || {
        let out = two.run(&[
            "routing",
            "findprovs",
            &cid,
            "-n",
            "1",
            "--timeout",
            "5s",
            "--format",
            "json",
        ]);
        serde_json::from_slice::<Value>(&out.stdout).ok()
    });
    assert_eq!(found["providers"][0]["id"], one.peer.as_str());
    assert!(found["providers"][0]["from"].is_string());

    assert_eq!(two.ok(&["cat", &cid]), std::fs::read(&big).unwrap());
    assert_eq!(two.json(&["pin", &cid])["cid"], cid.as_str());

    // The error for missing content names the queried peers and the time.
    let out = folder.path().join("out");
    for args in [
        &["cat", ABSENT][..],
        &["get", ABSENT, "-o", out.to_str().unwrap()],
        &["pin", ABSENT],
    ] {
        with_rising_limit(1, |seconds| {
            let limit = format!("{seconds}s");
            let text = two.fails(&[args, &["--timeout", limit.as_str()]].concat());

            let time = format!("within {seconds} s");
            let parts = [
                ABSENT,
                "asked 1 connected peer ",
                "1 said they do not have it",
                time.as_str(),
            ];
            require(parts.iter().all(|part| text.contains(*part)), &text)
        });
    }
    assert!(!out.exists());

    let wrong = format!("{}/p2p/{}", two.swarm[0], one.peer);
    let unrelated = Daemon::start(&folder.path().join("three"), &start);
    unrelated.fails(&["connect", &wrong]);
    assert!(
        unrelated
            .fails(&["connect", "/ip4/127.0.0.1/tcp/1"])
            .contains("/tcp/1")
    );
}

#[test]
fn foreign_origins_and_hosts_are_rejected() {
    let daemon = Daemon::shared();
    let id = "POST /api/v0/id";
    assert_eq!(http(daemon, id, &[], "").0, 200);
    assert_eq!(http(daemon, id, &[("Origin", "http://{host}")], "").0, 200);

    for headers in [
        &[("Origin", "https://evil.example")][..],
        &[("Origin", "null")],
        &[("Referer", "https://evil.example/page")],
        &[("Host", "evil.example")],
        &[("Host", "evil.example:5001")],
        &[("Sec-Fetch-Site", "cross-site")],
    ] {
        for path in [
            id,
            "GET /health",
            "GET /api/v1/cluster/status",
            "POST /api/v0/add",
        ] {
            let (status, _, body) = http(daemon, path, headers, "");
            assert_eq!(status, 403, "{path} {headers:?}: {body}");
        }
    }

    assert_eq!(http(daemon, "GET /api/v0/id", &[], "").0, 405);
    assert_eq!(http(daemon, "POST /api/v0/nothing", &[], "").0, 404);
}

#[test]
fn rpc_responses_have_kubos_format() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::default());

    let (status, head, body) = http(
        &daemon,
        "POST /api/v0/add?progress=true",
        &[FORM],
        form("hello.txt", b"hello world\n"),
    );
    assert_eq!(status, 200, "{body}");
    assert!(
        head.contains("x-chunked-output: 1") && head.contains("application/json"),
        "{head}"
    );
    assert!(
        body.contains(&format!(
            r#"{{"Name":"hello.txt","Hash":"{HELLO}","Size":"20"}}"#
        )),
        "{body}"
    );
    assert!(
        body.contains(r#"{"Name":"hello.txt","Bytes":12}"#),
        "{body}"
    );

    let (status, head, body) = http(&daemon, &format!("POST /api/v0/cat?arg={HELLO}"), &[], "");
    assert!(status == 200 && body.contains("hello world\n"), "{body}");
    assert!(
        head.contains("x-stream-output: 1") && head.contains("trailer: x-stream-error"),
        "{head}"
    );
    assert!(head.contains("x-content-length: 12"), "{head}");

    let (_, head, _) = http(&daemon, &format!("POST /api/v0/get?arg={HELLO}"), &[], "");
    assert!(head.contains("application/x-tar"), "{head}");

    let value = |path: &str| -> Value {
        let (status, _, body) = http(&daemon, path, &[], "");
        assert_eq!(status, 200, "{path}: {body}");
        serde_json::from_str(&body).unwrap()
    };
    let id = value("POST /api/v0/id");
    assert_eq!(id["ID"], daemon.peer.as_str());
    for key in ["PublicKey", "Addresses", "AgentVersion", "Protocols"] {
        assert!(!id[key].is_null(), "{key}");
    }
    assert!(value("POST /api/v0/version")["Version"].is_string());
    assert_eq!(
        value("POST /api/v0/pin/ls")["Keys"][HELLO]["Type"],
        "recursive"
    );
    assert_eq!(
        value(&format!("POST /api/v0/pin/rm?arg={HELLO}"))["Pins"][0],
        HELLO
    );
    assert_eq!(
        value(&format!("POST /api/v0/pin/add?arg={HELLO}"))["Pins"][0],
        HELLO
    );
    assert!(value("POST /api/v0/swarm/peers").get("Peers").is_some());

    let (_, _, body) = http(
        &daemon,
        "POST /api/v0/block/put",
        &[FORM],
        form("", b"hello world"),
    );
    let put: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(
        put["Key"],
        "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e"
    );
    assert_eq!(put["Size"], 11);

    let (status, _, body) = http(
        &daemon,
        &format!(
            "POST /api/v0/block/get?arg={}",
            put["Key"].as_str().unwrap()
        ),
        &[],
        "",
    );
    assert!(status == 200 && body.contains("hello world"), "{body}");

    let tree = folder.path().join("tree");
    std::fs::create_dir_all(tree.join("inner")).unwrap();
    write_file(&tree.join("hello.txt"), "hello world\n");
    std::os::unix::fs::symlink("hello.txt", tree.join("link")).unwrap();
    let cid = text_at(&daemon.json(&["add", "-r", tree.to_str().unwrap()]), "cid");

    let ls = value(&format!("POST /api/v0/ls?arg={cid}"));
    let object = &ls["Objects"][0];
    assert_eq!(
        (&object["Hash"], ls["Objects"].as_array().unwrap().len()),
        (&cid.as_str().into(), 1),
        "{ls}"
    );

    // UnixFS type numbers: 1 is a directory, 2 a file, 4 a symbolic link.
    for (link, (name, size, kind)) in object["Links"].as_array().unwrap().iter().zip([
        ("hello.txt", 12, 2),
        ("inner", 0, 1),
        ("link", 9, 4),
    ]) {
        assert_eq!(
            (&link["Name"], &link["Type"]),
            (&name.into(), &kind.into()),
            "{ls}"
        );
        assert!(
            link["Hash"].is_string() && link["Target"].is_string(),
            "{ls}"
        );
        if kind == 2 {
            assert_eq!(
                (&link["Size"], &link["Hash"]),
                (&size.into(), &HELLO.into()),
                "{ls}"
            );
        }
    }
    assert_eq!(object["Links"].as_array().unwrap().len(), 3, "{ls}");

    for (path, expected, words) in [
        ("POST /api/v0/cat", 400, "required"),
        ("POST /api/v0/cat?arg=nonsense", 500, "nonsense"),
        ("POST /api/v0/add?pin=perhaps", 400, ""),
        (
            &format!("POST /api/v0/pin/rm?arg={ABSENT}"),
            500,
            "not pinned",
        ),
        (
            &format!("POST /api/v0/cat?arg={ABSENT}&timeout=300ms"),
            500,
            ABSENT,
        ),
    ] {
        let (status, _, body) = http(&daemon, path, &[], "");
        assert_eq!(status, expected, "{path}: {body}");
        let error: Value = serde_json::from_str(&body).unwrap_or_default();
        if !words.is_empty() {
            assert_eq!(error["Type"], "error", "{path}: {body}");
            assert!(
                error["Message"].as_str().unwrap().contains(words) && error["Code"].is_number(),
                "{path}: {body}"
            );
        }
    }

    let (status, _, body) = http(&daemon, "GET /health", &[], "");
    assert!(status == 200 && body.contains(r#""status":"ok""#), "{body}");
    let (status, _, body) = http(&daemon, "GET /metrics", &[], "");
    assert!(
        status == 200 && body.contains("ipfs_kit_blocks ") && body.contains("# EOF"),
        "{body}"
    );

    // The cache metrics count: a small block that was read before is a hit.
    let hits = || daemon.metric("ipfs_kit_cache_hits_total").unwrap();
    daemon.ok(&["cat", HELLO]);
    let before = hits();
    daemon.ok(&["cat", HELLO]);
    assert!(hits() > before, "{before}");
}

#[test]
fn a_single_node_cluster_has_the_documented_responses() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::in_namespace("one"));

    let text = daemon.fails(&["cluster", "status"]);
    assert!(text.contains("cluster"), "{text}");
    let founded = daemon.json(&["cluster", "init", "--timing", "wan"]);
    assert!(founded["cluster"].is_string());
    assert!(daemon.fails(&["cluster", "init"]).contains("already"));

    let status = daemon.status_when("it leads itself", |s| s["leader"] == daemon.peer.as_str());
    for key in ["term", "committed", "applied"] {
        assert!(status[key].is_u64(), "{key}: {status}");
    }
    assert_eq!(
        (&status["me"]["peer"], &status["me"]["role"]),
        (&daemon.peer.as_str().into(), &"master".into())
    );
    let member = &status["members"][0];
    assert_eq!(
        (&member["peer"], &member["role"]),
        (&daemon.peer.as_str().into(), &"master".into())
    );
    assert_eq!(
        (&member["state"], &member["voter"]),
        (&"alive".into(), &true.into())
    );
    assert_eq!(
        daemon.json(&["cluster", "peers"])["peers"][0]["id"],
        daemon.peer.as_str()
    );

    let token = daemon.json(&[
        "cluster", "token", "create", "--role", "worker", "--ttl", "1h",
    ]);
    assert!(
        token["token"].is_string() && token["expires_ms"].is_u64() && token["role"] == "worker",
        "{token}"
    );
    assert_eq!(
        daemon
            .run(&["cluster", "token", "create", "--role", "king"])
            .status
            .code(),
        Some(2)
    );

    let token = daemon.json(&["cluster", "token", "create", "--role", "leecher"]);
    let left = token["expires_ms"]
        .as_u64()
        .unwrap()
        .saturating_sub(ipfs_kit_base::time::unix_ms());
    assert!(
        (23 * 3_600_000..=24 * 3_600_000).contains(&left),
        "a day when nothing is said: {token}"
    );

    // A task of a kind that no worker supports yet is accepted and waits.
    let task = daemon.json(&["task", "submit", "rendering", "--direct"]);
    let id = task["id"].as_str().unwrap();
    assert!(
        task["accepted_index"].is_u64() && task["accepted_by"] == daemon.peer.as_str(),
        "{task}"
    );
    let task = daemon.json(&["task", "status", id]);
    assert_eq!(
        (&task["id"], &task["state"], &task["result"]),
        (&id.into(), &"pending".into(), &Value::Null)
    );
    assert!(daemon.fails(&["task", "result", id]).contains("pending"));

    for args in [
        &["task", "status", "nonsense"][..],
        &["task", "submit", "noop", "nonsense"],
    ] {
        assert!(daemon.fails(args).contains("nonsense"), "{args:?}");
    }

    // A daemon restarted on the repo without --join is the same member.
    let peer = daemon.peer.clone();
    let daemon = Daemon::start(&daemon.stop(), &Start::in_namespace("one"));
    assert_eq!(daemon.peer, peer);
    daemon.status_when("it leads itself again", |s| s["leader"] == peer.as_str());
}

/// Simulates a full disk: limits every file to `kib` KiB.
fn run_on_full_disk(repo: &Path, kib: u32, args: &[&str]) -> Output {
    let mut shell = std::process::Command::new("sh");
    // With SIGXFSZ trapped, writes fail as on a full disk instead of ending the process.
    shell
        .arg("-c")
        .arg(format!("trap '' XFSZ; ulimit -f {}; exec \"$@\"", kib * 2))
        .arg("sh");
    shell.arg(binary_path()).arg("--repo").arg(repo).args(args);
    shell
        .env_remove("IPFS_KIT_PATH")
        .env_remove("IPFS_KIT_API_URL")
        .output()
        .unwrap()
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_full_disk_loses_nothing_acknowledged() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    json(&repo, &["init"]);
    let hello = write_file(&folder.path().join("hello"), "hello world\n");
    assert_eq!(json(&repo, &["add", &hello])["cid"], HELLO);

    let big = write_file(&folder.path().join("big"), vec![7u8; 1 << 20].repeat(24));
    let capacity = std::fs::metadata(repo.join("repo.redb")).unwrap().len() / 1024 + 4096;
    // Distinct chunks, which are not deduplicated.
    let mut bytes = std::fs::read(&big).unwrap();
    for (n, chunk) in bytes.chunks_mut(1024).enumerate() {
        chunk[..8].copy_from_slice(&n.to_le_bytes());
    }
    write_file(&folder.path().join("big"), bytes);

    let out = run_on_full_disk(&repo, capacity as u32, &["add", &big]);
    let text = String::from_utf8_lossy(&out.stderr).into_owned();
    assert_eq!(out.status.code(), Some(1), "{text}");
    assert!(
        out.stdout.is_empty() && text.starts_with("error: ") && text.contains("storing"),
        "{text}"
    );

    // Earlier content is intact, and with free space writes work again.
    assert_eq!(ok_on(&repo, &["cat", HELLO]), "hello world\n");
    let cid = text_at(&json(&repo, &["add", &big]), "cid");

    let full = std::fs::OpenOptions::new()
        .write(true)
        .open("/dev/full")
        .unwrap();
    let out = binary()
        .arg("--repo")
        .arg(&repo)
        .args(["cat", &cid])
        .stdout(full)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(
        out.status.code() == Some(1) && text.contains("standard output"),
        "{text}"
    );

    // A `get` to a full disk leaves no partial file.
    let target = folder.path().join("target");
    let out = run_on_full_disk(
        &repo,
        capacity as u32,
        &["get", &cid, "-o", target.to_str().unwrap()],
    );
    let text = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(
        out.status.code() == Some(1) && text.contains("target"),
        "{text}"
    );
    assert!(!target.exists());
}

#[test]
fn a_daemon_rejects_garbage_and_oversized_requests() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::in_namespace("shed"));
    // A block and a request body over their limits.
    let (status, _, body) = http(
        &daemon,
        "POST /api/v0/block/put",
        &[FORM],
        form("", &vec![1; (2 << 20) + 1]),
    );
    assert!(status == 400 || status == 500, "{status} {body}");
    assert!(body.contains(r#""Type":"error""#), "{body}");

    let long = format!(r#"{{"kind":"{}"}}"#, "x".repeat(300 * 1024));
    let (status, _, body) = http(&daemon, "POST /api/v1/tasks", &[JSON], long);
    assert!(status == 400 && body.contains("limit"), "{status} {body}");
    for text in ["", "{", "[]", r#"{"kind":7}"#] {
        let (status, _, body) = http(&daemon, "POST /api/v1/tasks", &[JSON], text);
        assert!(
            status == 400 && body.contains(r#""Type":"error""#),
            "{text}: {status} {body}"
        );
    }

    let (status, _, body) = http(&daemon, "POST /api/v0/add", &[FORM], "--xyz\r\nno form");
    assert!(status == 400 && body.contains("form"), "{status} {body}");

    // Garbage instead of a handshake or HTTP does not stop the daemon.
    for address in [host_and_port(&daemon.swarm[0]), host_and_port(&daemon.api)] {
        for garbage in [
            &[0xff; 4096][..],
            b"\x13/multistream/1.0.0\n\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
            b"",
        ] {
            let mut stream = TcpStream::connect(&address).unwrap();
            let _ = stream.write_all(garbage);
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let _ = stream.read_to_end(&mut Vec::new());
        }
    }

    // The swarm port is in use, and the API port by another program.
    let other = folder.path().join("other");
    let text = fails(
        &other,
        &[
            "daemon",
            "--api",
            "127.0.0.1:0",
            "--swarm",
            &daemon.swarm[0],
        ],
    );
    assert!(
        text.contains("cannot listen") && text.contains("choose another"),
        "{text}"
    );

    let text = fails(
        &folder.path().join("x"),
        &[
            "--api-url",
            &host_and_port(&daemon.swarm[0]),
            "id",
            "--timeout",
            "3s",
        ],
    );
    assert!(text.starts_with("error: "), "{text}");

    let long = "Q".repeat(100_000);
    assert!(daemon.fails(&["cat", &long]).starts_with("error: "));
    assert_eq!(daemon.json(&["id"])["id"], daemon.peer.as_str());
    daemon.stop();
}

#[test]
fn get_never_writes_outside_its_output() {
    use ipfs_kit_base::dag::{
        pb::{PbLink, PbNode},
        unixfs::{self, UnixFs},
    };

    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::shared();

    let put = |kind: unixfs::DataType, data: Option<&[u8]>, links: &[(&str, &str)]| {
        let mut node = UnixFs::new(kind);
        node.data = data.map(|d| d.to_vec().into());
        node.filesize = data.map(|d| d.len() as u64);
        let links = links.iter().map(|(name, cid)| PbLink {
            cid: ipfs_kit_base::cid::parse(cid).unwrap(),
            name: name.as_bytes().to_vec(),
            tsize: 1,
        });
        let node = PbNode {
            links: links.collect(),
            data: Some(node.encode().into()),
        };
        let (status, _, body) = http(
            daemon,
            "POST /api/v0/block/put?cid-codec=dag-pb",
            &[FORM],
            form("", &node.encode()),
        );
        assert_eq!(status, 200, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["Key"]
            .as_str()
            .unwrap()
            .to_owned()
    };

    let safe = folder.path().join("safe");
    std::fs::create_dir_all(safe.join("a")).unwrap();
    let kept = write_file(&safe.join("kept"), "untouched");

    let evil = put(unixfs::DataType::File, Some(b"evil"), &[]);
    let inner = put(
        unixfs::DataType::Directory,
        None,
        &[("kept", &evil), ("new", &evil)],
    );
    let to_safe = put(
        unixfs::DataType::Symlink,
        Some(safe.to_str().unwrap().as_bytes()),
        &[],
    );
    let to_file = put(unixfs::DataType::Symlink, Some(kept.as_bytes()), &[]);
    let up = put(unixfs::DataType::Symlink, Some(b".."), &[]);
    let absolute = format!("{}/new", safe.display());

    let roots: Vec<Vec<(&str, &str)>> = vec![
        vec![("../kept", &evil)],
        vec![("../new", &evil)],
        vec![("..", &inner)],
        vec![(".", &inner)],
        vec![(&absolute, &evil)],
        vec![("sub/../../new", &evil)],
        vec![("", &inner)],
        vec![("new\0", &evil)],
        vec![("x", &to_safe), ("x", &inner)],
        vec![("x", &to_file), ("x", &evil)],
        vec![("x", &up), ("x", &inner)],
    ];

    for links in roots {
        let cid = put(unixfs::DataType::Directory, None, &links);
        let out = safe.join("a/out");
        let _ = daemon.run(&["get", &cid, "-o", out.to_str().unwrap()]);

        let names = |at: &Path| -> Vec<String> {
            let mut names: Vec<_> = std::fs::read_dir(at)
                .unwrap()
                .map(|e| e.unwrap().file_name().into_string().unwrap())
                .collect();
            names.sort();
            names
        };
        assert_eq!(names(&safe), ["a", "kept"], "{links:?}");
        assert!(
            names(&safe.join("a")).iter().all(|n| n == "out"),
            "{links:?}: {:?}",
            names(&safe.join("a"))
        );
        assert_eq!(
            std::fs::read_to_string(&kept).unwrap(),
            "untouched",
            "{links:?}"
        );

        let _ = std::fs::remove_dir_all(&out).or_else(|_| std::fs::remove_file(&out));
    }

    // The same blocks again, through the symlink created by the first `get`.
    let trap = put(unixfs::DataType::Directory, None, &[("x", &to_safe)]);
    let out = safe.join("a/out");
    daemon.ok(&["get", &trap, "-o", out.to_str().unwrap()]);
    let through = put(unixfs::DataType::Directory, None, &[("x", &inner)]);
    daemon.fails(&["get", &through, "-o", out.to_str().unwrap()]);
    assert!(!safe.join("new").exists());
    assert_eq!(std::fs::read_to_string(&kept).unwrap(), "untouched");
}

#[test]
fn an_interrupted_get_leaves_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::in_namespace("half"));

    let tree = folder.path().join("tree");
    let out = folder.path().join("out");
    std::fs::create_dir_all(&tree).unwrap();
    std::fs::create_dir_all(&out).unwrap();
    std::fs::write(tree.join("first"), vec![1; 3_000_000]).unwrap();
    std::fs::write(tree.join("last"), "missing").unwrap();

    let add = |path: &std::path::Path| {
        text_at(
            &daemon.json(&["add", "-r", "--pin=false", path.to_str().unwrap()]),
            "cid",
        )
    };
    let whole = add(&tree);
    let last = add(&tree.join("last"));
    daemon.ok(&["block", "rm", &last]);

    for (signal, archive) in [(Signal::INT, false), (Signal::TERM, true)] {
        let mut get = binary();
        get.args(["--api-url", &daemon.api, "get", &whole, "--timeout", "0"])
            .args(archive.then_some("-a"));
        let mut get = get
            .current_dir(&out)
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        eventually("it has begun", || {
            std::fs::read_dir(&out).unwrap().next().map(drop)
        });

        rustix::process::kill_process(rustix::process::Pid::from_child(&get), signal).unwrap();
        assert_eq!(get.wait().unwrap().code(), Some(1));
        assert_eq!(std::fs::read_dir(&out).unwrap().count(), 0, "{signal:?}");
    }
}

#[test]
fn a_stopping_daemon_does_not_wait_for_clients() {
    retry_loudly("SIGTERM and SIGINT each stop a daemon within 5 s", || {
        slowest_stop() < Duration::from_secs(5)
    });
}

/// Stops a daemon that has clients by SIGTERM, and the next by SIGINT; returns the longer time.
fn slowest_stop() -> Duration {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::in_namespace("stop"));

    let mut waiting = binary();
    waiting.args(["--api-url", &daemon.api, "cat", ABSENT, "--timeout", "0"]);
    let waiting = waiting
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    // An unfinished request does not delay the stop either.
    let mut half = daemon.connect();
    half.write_all(b"POST /api/v0/id HTTP/1.1\r\nHost").unwrap();
    until("the want is sent", || {
        let (_, _, body) = http(&daemon, "GET /metrics", &[], "");
        body.contains("ipfs_kit_bitswap_wants 1")
    });

    let (repo, by_sigterm) = timed(|| daemon.stop());
    let out = waiting.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(
        out.status.code() == Some(1) && text.contains("stopping"),
        "{text}"
    );

    // SIGINT stops it the same way.
    let mut daemon = Daemon::start(&repo, &Start::in_namespace("stop"));
    daemon.signal(Signal::INT);
    let (status, by_sigint) = timed(|| daemon.child.wait().unwrap());
    assert!(status.success(), "{status}");
    assert!(!repo.join("api").exists());

    by_sigterm.max(by_sigint)
}

/// Runs a command against the daemon with a terminal as standard error; returns its output there.
fn stderr_on_terminal(daemon: &Daemon, args: &[&str]) -> String {
    let mut command = daemon.command();
    command.args(args);
    run_on_terminal(command).1
}

#[test]
fn a_single_node_cluster_runs_tasks_and_reports_unknown_kinds() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::found(&folder.path().join("repo"), &Start::in_namespace("alone"));

    let task = daemon.json(&["task", "submit", "noop", "--wait"]);
    assert_eq!(
        (&task["state"], &task["worker"]),
        (&"completed".into(), &daemon.peer.as_str().into()),
        "{task}"
    );

    let words = write_file(&folder.path().join("words"), "four words are here\n");
    let cid = text_at(&daemon.json(&["add", &words]), "cid");
    let task = daemon.json(&["task", "submit", "word-count", &cid, "--wait"]);
    let counted = daemon.ok(&["task", "result", task["id"].as_str().unwrap()]);
    assert_eq!(
        serde_json::from_slice::<Value>(&counted).unwrap()["words"],
        4,
        "{task}"
    );

    // Likely misspellings are rejected, on both submission paths.
    for args in [
        &["task", "submit", "wordcount", &cid, "--direct"][..],
        &["task", "submit", "wordcount", &cid, "--wait"],
    ] {
        let text = daemon.fails(args);
        assert!(
            text.contains("did you mean 'word-count'?") && text.contains("noop"),
            "{args:?}: {text}"
        );
    }

    // Other reasons for waiting are reported with a suggested command.
    let waits = |args: &[&str], parts: &[&str]| {
        with_rising_limit(2, |seconds| {
            let limit = format!("{seconds}s");
            let wait = ["--wait", "--timeout", limit.as_str()];
            let text = daemon.fails(&[&["task", "submit"][..], args, &wait[..]].concat());

            // Once as a remark, and once in the error.
            require(
                parts.iter().all(|part| text.matches(*part).count() == 2),
                &text,
            )
        });
    };
    waits(
        &["rendering"],
        &[
            "No worker is admitted",
            "ipfs-kit cluster token create --role worker",
        ],
    );
    waits(
        &["word-count", ABSENT],
        &["did not hold the input", "ipfs-kit routing findprovs"],
    );

    let id = text_at(&daemon.json(&["task", "submit", "rendering"]), "id");
    assert!(
        daemon.json(&["task", "status", &id])["waiting"]
            .as_str()
            .unwrap()
            .contains("No worker is admitted")
    );
    let out = daemon.run(&["task", "status", &id]);
    assert!(out.status.success() && !String::from_utf8_lossy(&out.stdout).contains("No worker"));
    assert!(String::from_utf8_lossy(&out.stderr).contains("No worker is admitted"));

    // A terminal also shows the elapsed time.
    with_rising_limit(3, |seconds| {
        let limit = format!("{seconds}s");
        let text = stderr_on_terminal(
            &daemon,
            &["task", "submit", "rendering", "--wait", "--timeout", &limit],
        );

        let shows_time =
            (2..seconds).any(|elapsed| text.contains(&format!("the task is pending, {elapsed} s")));
        require(shows_time && text.contains("No worker is admitted"), &text)
    });
}
