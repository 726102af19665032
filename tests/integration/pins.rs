//! Tests of pins on the command line and `/api/v0` of real daemons: names, updates, verification,
//! interruptions.

use std::{io::Write, path::Path};

use ipfs_kit_client::Client;

use crate::common::{
    Daemon, Start, host_and_port, require, run_with_input, text_at, with_rising_limit,
};
use serde_json::{Value, json};

/// Adds a directory of three files without a pin; returns the CIDs of the directory and of its
/// first file.
fn folder(daemon: &Daemon, at: &Path, salt: &str) -> (String, String) {
    std::fs::create_dir_all(at).unwrap();
    for name in ["a", "b", "c"] {
        std::fs::write(at.join(name), format!("{name} {salt}")).unwrap();
    }

    let root = text_at(
        &daemon.json(&["add", "-r", "--no-pin", at.to_str().unwrap()]),
        "cid",
    );
    let file = text_at(
        &daemon.json(&["add", "--no-pin", at.join("a").to_str().unwrap()]),
        "cid",
    );
    (root, file)
}

/// Sends a request to `/api/v0` as curl does; returns status and body.
fn rpc(daemon: &Daemon, path: &str, file: Option<&str>) -> (u16, String) {
    use std::io::Read;
    let host = host_and_port(&daemon.api);
    let mut stream = std::net::TcpStream::connect(&host).unwrap();
    let body = file.map_or(String::new(), |text| {
        format!(
            "--xyz\r\nContent-Disposition: form-data; name=\"file\"; filename=\"stdin\"\r\n\r\n\
             {text}\r\n--xyz--\r\n"
        )
    });
    let kind = file.map_or(
        "",
        |_| "Content-Type: multipart/form-data; boundary=xyz\r\n",
    );
    let head = format!(
        "POST /api/v0/{path} HTTP/1.0\r\nHost: {host}\r\n{kind}Content-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );

    stream.write_all((head + &body).as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        body.to_owned(),
    )
}

fn rpc_ok(daemon: &Daemon, path: &str) -> Value {
    let (status, body) = rpc(daemon, path, None);
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap_or_else(|e| panic!("{path}: {e}: {body}"))
}

fn lines(daemon: &Daemon, path: &str) -> Vec<Value> {
    let (status, body) = rpc(daemon, path, None);
    assert_eq!(status, 200, "{path}: {body}");
    body.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Expects an error in Kubo's format; returns its message.
fn refused(daemon: &Daemon, path: &str, status: u16) -> String {
    let (got, body) = rpc(daemon, path, None);
    let error: Value = serde_json::from_str(&body).unwrap();
    let code = u8::from(status == 400);
    assert_eq!(
        (got, &error["Code"], &error["Type"]),
        (status, &json!(code), &json!("error")),
        "{path}: {body}"
    );
    error["Message"].as_str().unwrap().to_owned()
}

#[test]
fn pin_commands_work() {
    let temp = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&temp.path().join("repo"), &Start::in_namespace("pins"));
    let (root, file) = folder(&daemon, &temp.path().join("one"), "first");
    let (next, _) = folder(&daemon, &temp.path().join("two"), "second");

    let added = daemon.json(&["pin", "add", &root, "--name", "holidays"]);
    assert_eq!(
        added,
        json!({"cid": root, "type": "recursive", "pins": [{"cid": root, "type": "recursive"}]})
    );
    assert_eq!(
        daemon.ok(&["pin", &next]),
        format!("pinned {next} recursively\n").into_bytes()
    );
    assert_eq!(
        daemon.ok(&["pin", "add", "--recursive=false", &file]),
        format!("pinned {file} directly\n").into_bytes()
    );
    assert!(
        daemon
            .fails(&["pin", "add", "--direct", &root])
            .contains("already pinned recursively")
    );

    let ls = |args: &[&str]| daemon.text(&[&["pin", "ls"], args].concat());
    assert_eq!(ls(&["--type", "direct"]), format!("{file} direct\n"));
    assert_eq!(
        ls(&["--name", "holi"]),
        format!("{root} recursive holidays\n")
    );
    assert_eq!(ls(&["--name", "holi", "--quiet"]), format!("{root}\n"));
    assert_eq!(ls(&["--name", "Holi"]), "");

    // Two directories of three files each, one of which is pinned itself.
    assert_eq!(ls(&[]).lines().count(), 8);
    assert_eq!(ls(&["-t", "indirect"]).lines().count(), 5);
    let below = format!("{root}/b");
    let how = daemon.json(&["pin", "ls", &below]);
    assert_eq!(
        how["pins"][0]["type"],
        format!("indirect through {root}").as_str()
    );
    assert!(
        daemon
            .fails(&["pin", "ls", "-t", "direct", &root])
            .contains("is not pinned")
    );
    assert_eq!(
        daemon.json(&["pin", "ls", "-t", "roots", &root])["pins"][0]["type"],
        "recursive"
    );
    assert_eq!(
        daemon.json(&["pin", "ls", "--name", "nobody"]),
        json!({"pins": []})
    );

    let moved = daemon.json(&["pin", "update", &root, &file]);
    assert_eq!(moved, json!({"from": root, "to": file, "unpinned": true}));
    assert_eq!(
        ls(&["--name", "holi"]),
        format!("{file} recursive holidays\n")
    );
    assert!(
        daemon
            .fails(&["pin", "update", &root, &next])
            .contains("not recursively pinned")
    );
    assert!(
        daemon
            .fails(&["pin", "update", &file, &next])
            .contains("already recursively pinned")
    );

    assert_eq!(
        daemon.json(&["pin", "verify", "--verbose"])["pins"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(daemon.ok(&["pin", "verify"]), b"");

    // Removes all pins or none.
    assert!(
        daemon
            .fails(&["pin", "rm", &file, &root])
            .contains("not pinned or pinned indirectly")
    );
    assert_eq!(
        daemon.json(&["pin", "rm", &file, &next]),
        json!({"cid": next, "pins": [file, next]})
    );
    assert_eq!(daemon.json(&["list-pins"]), json!({"pins": []}));
    assert!(
        daemon
            .fails(&["pin", "remote", "ls", "--service", "none"])
            .contains("service not known")
    );
    assert!(daemon.fails(&["pin", "frobnicate"]).contains("frobnicate"));
    assert!(daemon.fails(&["pin"]).contains("pin add CID"));

    // Many arguments on standard input, in one request.
    let files = temp.path().join("many");
    std::fs::create_dir(&files).unwrap();
    for n in 0..70 {
        std::fs::write(files.join(n.to_string()), format!("one of many: {n}")).unwrap();
    }
    let added = daemon.json(&["add", "-r", "--no-pin", files.to_str().unwrap()]);
    let refs = daemon.text(&["refs", &text_at(&added, "cid")]);
    let many: Vec<&str> = refs.lines().collect();

    let out = run_with_input(
        daemon.command().args(["pin", "add"]),
        many.join("\n").as_bytes(),
    );
    assert!(out.status.success());

    let expected: Vec<String> = many
        .iter()
        .map(|cid| format!("pinned {cid} recursively"))
        .collect();
    assert_eq!(
        String::from_utf8(out.stdout)
            .unwrap()
            .lines()
            .collect::<Vec<_>>(),
        expected
    );
    assert_eq!(ls(&["--type", "recursive"]).lines().count(), 70);
}

/// Changes a byte of a segment file at the position of `text`.
fn damage(repo: &Path, text: &str) {
    let segment = repo.join("blocks/00000001.seg");
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes
        .windows(text.len())
        .position(|part| part == text.as_bytes())
        .unwrap();
    bytes[at] ^= 1;
    std::fs::write(segment, bytes).unwrap();
}

#[test]
fn pin_verify_reads_and_hashes_blocks_from_disk() {
    let temp = tempfile::tempdir().unwrap();
    let repo = temp.path().join("repo");
    let daemon = Daemon::start(&repo, &Start::in_namespace("pins-named"));
    let (root, _) = folder(&daemon, &temp.path().join("one"), "first");
    let (other, _) = folder(&daemon, &temp.path().join("two"), "second");
    daemon.ok(&["pin", "add", &other]);

    assert_eq!(daemon.ok(&["pin", "verify", &root]), b"");
    let checked = daemon.json(&["pin", "verify", "--verbose", &root, &format!("{other}/b")]);
    let inner = daemon.json(&["resolve", &format!("{other}/b")])["path"]
        .as_str()
        .unwrap()
        .replace("/ipfs/", "");
    assert_eq!(
        checked["pins"],
        json!([{"cid": root, "ok": true, "bad": []}, {"cid": inner, "ok": true, "bad": []}])
    );

    // Verification bypasses the block cache.
    daemon.ok(&["cat", &format!("{root}/b")]);
    let lost = daemon.json(&["resolve", &format!("{root}/b")])["path"]
        .as_str()
        .unwrap()
        .replace("/ipfs/", "");
    damage(&repo, &daemon.text(&["cat", &format!("{root}/b")]));

    let printed = daemon.run(&["pin", "verify", "--format", "json", &other, &root]);
    assert_eq!(printed.status.code(), Some(1));
    let broken: Value = serde_json::from_slice(&printed.stdout).unwrap();
    assert_eq!(
        (&broken["pins"][0]["cid"], &broken["pins"][0]["ok"]),
        (&json!(root), &json!(false))
    );
    assert_eq!(broken["pins"][0]["bad"][0]["cid"], lost.as_str());
    assert_eq!(broken["pins"].as_array().unwrap().len(), 1);
    assert!(
        daemon
            .fails(&["pin", "verify", &root])
            .contains("1 of the given DAGs")
    );
    assert_eq!(daemon.ok(&["pin", "verify"]), b"", "no pin is broken");

    let line = &lines(&daemon, &format!("pin/verify?arg={root}&quiet=true"))[0];
    assert_eq!(
        (&line["Cid"], &line["Ok"]),
        (&json!(root), &Value::Null),
        "as Kubo leaves it out"
    );
    assert!(refused(&daemon, "pin/verify?arg=nonsense", 500).contains("nonsense"));
}

#[test]
fn pin_rpc_responses_match_kubo() {
    let temp = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&temp.path().join("repo"), &Start::in_namespace("pins-rpc"));
    assert_eq!(rpc_ok(&daemon, "pin/ls"), json!({}));
    assert_eq!(lines(&daemon, "pin/ls?stream=true"), [] as [Value; 0]);

    let (root, file) = folder(&daemon, &temp.path().join("one"), "first");
    let (next, other) = folder(&daemon, &temp.path().join("two"), "second");
    assert_eq!(
        rpc_ok(&daemon, &format!("pin/add?arg={root}&name=holi%20days")),
        json!({"Pins": [root]})
    );

    let progress = lines(
        &daemon,
        &format!("pin/add?arg={next}&arg={file}&progress=true"),
    );
    assert_eq!(progress.last().unwrap(), &json!({"Pins": [next, file]}));
    assert_eq!(progress[0]["Progress"], 5);
    assert!(progress[0]["Bytes"].as_u64().unwrap() > 100);
    assert_eq!(
        rpc_ok(
            &daemon,
            &format!("pin/add?arg=/ipfs/{next}/a&recursive=false")
        ),
        json!({"Pins": [other]})
    );

    let plain = |kind: &str| json!({"Type": kind, "Name": ""});
    let keys = &rpc_ok(&daemon, "pin/ls?type=recursive")["Keys"];
    assert_eq!(
        keys,
        &json!({
            root.clone(): plain("recursive"),
            next.clone(): plain("recursive"),
            file.clone(): plain("recursive"),
        })
    );
    let keys = &rpc_ok(&daemon, "pin/ls?names=true&type=recursive")["Keys"];
    assert_eq!(
        keys[&root],
        json!({"Type": "recursive", "Name": "holi days"})
    );
    assert_eq!(
        lines(&daemon, "pin/ls?stream=1&type=direct"),
        [json!({"Cid": other, "Type": "direct"})]
    );
    let named = lines(&daemon, "pin/ls?stream=true&name=holi");
    assert_eq!(
        named,
        [json!({"Cid": root, "Name": "holi days", "Type": "recursive"})]
    );
    let below = rpc_ok(&daemon, &format!("pin/ls?arg={root}/b"));
    let kinds: Vec<&Value> = below["Keys"].as_object().unwrap().values().collect();
    assert_eq!(kinds, [&plain(&format!("indirect through {root}"))]);

    // An invalid value of an argument: status 500, code 0. A malformed request: status 400.
    assert!(
        refused(&daemon, &format!("pin/add?arg={root}&recursive=false"), 500)
            .contains("already pinned recursively")
    );
    assert!(
        refused(&daemon, &format!("pin/ls?arg={root}/b&type=direct"), 500)
            .contains("is not pinned")
    );
    assert!(refused(&daemon, "pin/ls?type=sideways", 500).contains("invalid type 'sideways'"));
    assert!(
        refused(&daemon, &format!("pin/rm?arg={root}&recursive=false"), 500)
            .contains("is pinned recursively")
    );
    assert!(
        refused(&daemon, &format!("pin/rm?arg={root}/b"), 500)
            .contains("not pinned or pinned indirectly")
    );
    assert!(
        refused(
            &daemon,
            &format!("pin/add?arg={root}&name={}", "x".repeat(256)),
            500
        )
        .contains("255")
    );
    assert!(
        refused(&daemon, "pin/verify?verbose=true&quiet=true", 500).contains("at the same time")
    );
    assert!(refused(&daemon, "pin/add?arg=nonsense", 500).contains("nonsense"));
    assert!(
        refused(&daemon, &format!("pin/update?arg={other}&arg={root}"), 500)
            .contains("not recursively pinned")
    );
    assert!(refused(&daemon, "pin/add", 400).contains("\"ipfs-path\" is required"));
    assert!(
        refused(&daemon, &format!("pin/update?arg={root}"), 400)
            .contains("\"to-path\" is required")
    );
    assert!(
        refused(
            &daemon,
            &format!("pin/add?arg={root}&recursive=perhaps"),
            400
        )
        .contains("perhaps")
    );

    let moved = rpc_ok(
        &daemon,
        &format!("pin/update?arg={file}&arg={other}&unpin=false"),
    );
    assert_eq!(moved, json!({"Pins": [file, other]}));
    assert_eq!(
        rpc_ok(&daemon, &format!("pin/rm?arg={file}&arg={other}")),
        json!({"Pins": [file, other]})
    );

    let ok = lines(&daemon, "pin/verify?verbose=true");
    assert_eq!(ok.iter().filter(|line| line["Ok"] == true).count(), 2);
    assert_eq!(lines(&daemon, "pin/verify"), [] as [Value; 0]);

    // Arguments as the lines of an uploaded file.
    let (status, body) = rpc(&daemon, "pin/rm", Some(&format!("{root}\n/ipfs/{next}\n")));
    assert_eq!(
        (status, body),
        (200, json!({"Pins": [root, next]}).to_string())
    );
    assert_eq!(rpc_ok(&daemon, "pin/ls"), json!({}));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/run long runs it"]
async fn an_interrupted_pin_resumes() {
    let temp = tempfile::tempdir().unwrap();
    let start = Start::in_namespace("pins-parts");
    let source = Daemon::start(&temp.path().join("source"), &start);
    let file = temp.path().join("file");
    std::fs::write(
        &file,
        (0..2_000_000u32)
            .map(|n| (n * 7 % 251 + n / 262_144) as u8)
            .collect::<Vec<_>>(),
    )
    .unwrap();
    let cid = text_at(
        &source.json(&["add", "--cid-version", "1", file.to_str().unwrap()]),
        "cid",
    );

    let whole = Client::connect(&source.api).unwrap();
    let root = whole.block_get(&cid).await.unwrap();
    let leaves: Vec<String> = ipfs_kit_base::dag::links(&cid.parse().unwrap(), &root)
        .unwrap()
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(leaves.len(), 8);

    // One peer has the first half of the leaves, another one the rest.
    let first = temp.path().join("first");
    let second = temp.path().join("second");
    let reader = temp.path().join("reader");
    let first = Daemon::start(&first, &start);
    let second = Daemon::start(&second, &start);
    let reader = Daemon::start(&reader, &start);
    let [into_first, into_second] =
        [&first, &second].map(|daemon| Client::connect(&daemon.api).unwrap());
    for (n, leaf) in leaves.iter().enumerate() {
        let data = whole.block_get(leaf).await.unwrap();
        let into = if n < 4 { &into_first } else { &into_second };
        assert_eq!(into.block_put(&data).await.unwrap().key, *leaf);
    }
    drop(source);
    Client::connect(&reader.api)
        .unwrap()
        .block_put(&root)
        .await
        .unwrap();

    reader.json(&["connect", &first.address()]);
    let is_stored = |leaf: &String| {
        let stat = reader.run(&["block", "stat", "--offline", leaf]);
        stat.status.success()
    };
    with_rising_limit(1, |seconds| {
        let text = reader.fails(&["pin", "add", &cid, "--timeout", &format!("{seconds}s")]);
        require(text.contains(&format!("within {seconds} s")), &text)?;
        require(leaves[..4].iter().all(is_stored), "a leaf is missing")
    });
    assert_eq!(reader.json(&["list-pins"]), json!({"pins": []}));

    // The blocks of the first peer are still stored after it has stopped.
    drop(first);
    reader.json(&["connect", &second.address()]);
    assert_eq!(
        reader.json(&["pin", "add", &cid, "--timeout", "60s"])["cid"],
        cid.as_str()
    );

    drop(second);
    assert_eq!(reader.ok(&["cat", &cid]), std::fs::read(&file).unwrap());
    assert_eq!(
        reader.ok(&["pin", "verify", "--verbose"]),
        format!("{cid} ok\n").into_bytes()
    );
}

#[test]
fn verifying_a_path_through_a_missing_block_ends_by_the_nodes_time_limit() {
    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("settings.yaml");
    std::fs::write(&settings, "timeouts: {api: 300ms}").unwrap();
    let start = Start {
        namespace: "verifying",
        extra: vec!["--config", settings.to_str().unwrap()],
        ..Start::default()
    };
    let daemon = Daemon::start(&folder.path().join("repo"), &start);

    let error = daemon.fails(&[
        "pin",
        "verify",
        "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG/a",
    ]);
    assert!(error.contains("was not found"), "{error}");
}
