//! Daemons as each other's gateways and routers, and deny lists.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
};

use serde_json::{Value, json};

use crate::common::{Daemon, Start, text_at, until};

const RECORD: &str = "application/vnd.ipfs.ipns-record";

fn start(folder: &Path, name: &str, env: &[(&str, &str)]) -> Daemon {
    let start = Start {
        namespace: name,
        extra: vec!["--gateway", "127.0.0.1:0"],
        env: env.to_vec(),
        ..Start::default()
    };
    Daemon::start(&folder.join(name), &start)
}

/// Starts a daemon with one file; also returns its gateway's URL and the file's CID.
fn server(folder: &Path) -> (Daemon, String, String) {
    let daemon = start(folder, "server", &[]);
    let file = folder.join("file");
    fs::write(&file, content()).unwrap();
    let cid = text_at(&daemon.json(&["add", file.to_str().unwrap()]), "cid");
    let url = fs::read_to_string(daemon.repo.join("gateway")).unwrap();
    (daemon, url, cid)
}

/// Sends a request with one header to a gateway; returns the status, the head and the body.
fn http(
    url: &str,
    request: &str,
    (name, value): (&str, &str),
    body: &[u8],
) -> (u16, String, Vec<u8>) {
    let host = url.trim_start_matches("http://");
    let length = body.len();
    let head = format!(
        "{request} HTTP/1.0\r\nHost: {host}\r\n{name}: {value}\r\nContent-Length: {length}\r\n\r\n"
    );

    let mut stream = TcpStream::connect(host).unwrap();
    let mut answer = Vec::new();
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    stream.read_to_end(&mut answer).unwrap();

    let body = answer.split_off(
        answer
            .windows(4)
            .position(|four| four == b"\r\n\r\n")
            .unwrap()
            + 4,
    );
    let head = String::from_utf8(answer).unwrap();
    (head[9..12].parse().unwrap(), head, body)
}

fn content() -> Vec<u8> {
    (0..200_000u32).flat_map(u32::to_le_bytes).collect()
}

#[test]
fn a_gateway_delivers_and_doctor_names_the_dead_one() {
    let folder = tempfile::tempdir().unwrap();
    let (_server, url, cid) = server(folder.path());
    let hanging_up = TcpListener::bind("127.0.0.1:0").unwrap();
    let dead = format!("http://{}", hanging_up.local_addr().unwrap());
    std::thread::spawn(move || hanging_up.incoming().for_each(drop));
    let good = url.replace("127.0.0.1", "localhost");
    let client = start(
        folder.path(),
        "client",
        &[(
            "IPFS_KIT_RETRIEVAL_GATEWAYS",
            &format!("{dead},{good}/ipfs/"),
        )],
    );

    client.ok(&["pin", "add", &cid]);
    assert!(client.ok(&["cat", "--offline", &cid]) == content());

    let found = client.text(&["doctor"]);
    assert!(
        found.contains(&format!("{dead} fails")) && found.contains(&format!("{good} answers")),
        "{found}"
    );
    assert!(
        !found.contains("The router"),
        "the profile local has none: {found}"
    );
    assert!(
        client
            .text(&["peers", "--scores"])
            .lines()
            .next()
            .unwrap()
            .contains(&good)
    );
}

#[test]
fn a_daemon_is_the_router_of_another() {
    let folder = tempfile::tempdir().unwrap();
    let (router, url, cid) = server(folder.path());
    let client = start(
        folder.path(),
        "client",
        &[("IPFS_KIT_RETRIEVAL_ROUTERS", &url)],
    );

    let get = |path: &str, accept| {
        http(
            &url,
            &format!("GET /routing/v1/{path}"),
            ("Accept", accept),
            b"",
        )
    };
    let list = |path: &str| serde_json::from_slice::<Value>(&get(path, "*/*").2).unwrap();

    let providers = format!("providers/{cid}");
    until("the record", || {
        list(&providers)["Providers"][0]["ID"] == router.peer.as_str()
    });
    assert_eq!(
        list(&format!("{providers}?filter-addrs=!tcp")),
        json!({"Providers": []})
    );
    assert_eq!(
        list(&format!("peers/{}", client.peer)),
        json!({"Peers": []})
    );

    let (_, head, lines) = get(&providers, "application/x-ndjson");
    assert!(
        head.contains("x-ndjson") && head.contains("allow-origin: *") && lines.ends_with(b"}\n"),
        "{head}"
    );

    let refused = [
        get("providers/x", "*/*"),
        get("other", "*/*"),
        get(&providers, "text/csv"),
    ];
    assert_eq!(refused.map(|(status, ..)| status), [422, 400, 406]);

    let name = format!("ipns/{}", client.peer);
    assert!(matches!(get(&name, RECORD), (200, head, _) if !head.contains(RECORD)));
    assert!(client.ok(&["cat", &cid]) == content());
    for (publisher, reader) in [(&client, &router), (&router, &client)] {
        publisher.ok(&["name", "publish", &cid]);
        assert!(
            reader
                .text(&["name", "resolve", &publisher.peer])
                .contains(&cid)
        );
    }

    let (_, _, record) = get(&name, RECORD);
    let put = |peer, kind| {
        http(
            &url,
            &format!("PUT /routing/v1/ipns/{peer}"),
            ("Content-Type", kind),
            &record,
        )
        .0
    };
    assert_eq!(
        [
            put(&client.peer, RECORD),
            put(&router.peer, RECORD),
            put(&client.peer, "text/plain")
        ],
        [200, 400, 406]
    );
}

#[test]
fn a_deny_list_applies_while_the_daemon_runs_and_a_damaged_one_prevents_its_start() {
    let folder = tempfile::tempdir().unwrap();
    let (daemon, url, cid) = server(folder.path());

    let file = daemon.repo.join("denylists/own.deny");
    fs::create_dir(file.parent().unwrap()).unwrap();
    fs::write(&file, format!("/ipfs/{cid}\nnonsense\n")).unwrap();
    until("the rule", || {
        http(&url, &format!("HEAD /ipfs/{cid}"), ("Accept", "*/*"), b"").0 == 410
    });
    assert!(daemon.text(&["doctor"]).contains("Correct line 2"));

    daemon.ok(&["pin", "rm", &cid]);
    daemon.ok(&["repo", "gc"]);
    assert!(daemon.fails(&["cat", &cid]).contains("is blocked"));

    fs::write(&file, "version: 2\n---\n").unwrap();
    let error = Daemon::try_start(&daemon.stop(), &Start::default())
        .err()
        .unwrap();
    assert!(
        error.contains("own.deny") && error.contains("only 1 is supported"),
        "{error}"
    );
}
