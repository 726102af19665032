//! Tests of `/api/v0` for compatibility with Kubo's clients: errors, listings, archives and ranges.

use std::{
    io::{self, BufRead, Read, Write},
    net::TcpStream,
    path::Path,
};

use crate::common::{
    ABSENT, Daemon, FORM, Start, eventually, form, host_and_port, http, http_bytes, text_at,
};
use serde_json::Value;

/// Failing requests with their expected responses; tests/interop/kubo.sh runs the same against
/// Kubo.
const ERRORS: &str = include_str!("../interop/errors.txt");

fn start(folder: &Path) -> Daemon {
    Daemon::start(&folder.join("repo"), &Start::in_namespace("rpc"))
}

fn escape(text: &str) -> String {
    text.chars()
        .map(|c| {
            if matches!(c, '<' | '>') {
                format!("%{:02X}", c as u32)
            } else {
                c.to_string()
            }
        })
        .collect()
}

/// A file of 12 bytes and a folder with the file `inner/below`.
fn fill(daemon: &Daemon, folder: &Path) -> (String, String) {
    let file = folder.join("hello.txt");
    let dir = folder.join("dir");
    std::fs::write(&file, "hello world\n").unwrap();
    std::fs::create_dir_all(dir.join("inner")).unwrap();
    std::fs::write(dir.join("inner/below"), "below\n").unwrap();
    let add = |path: &Path| text_at(&daemon.json(&["add", "-r", path.to_str().unwrap()]), "cid");
    (add(&file), add(&dir))
}

#[test]
fn error_responses_match_kubo() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::shared();
    let (file, dir) = fill(daemon, folder.path());

    let mut asked = 0;
    for line in ERRORS
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let mut words = line.splitn(3, ' ');
        let mut next = || words.next().unwrap();
        let status = next();
        let code = next();
        let request = next();
        let request = request
            .replace("{file}", &file)
            .replace("{dir}", &dir)
            .replace("{absent}", ABSENT);

        let (got, head, body) = http(
            daemon,
            &format!("POST /api/v0/{}", escape(&request)),
            &[],
            "",
        );
        assert_eq!(got.to_string(), status, "{request}: {body}");
        assert!(
            head.contains("content-type: application/json"),
            "{request}: {head}"
        );

        let error: Value =
            serde_json::from_str(&body).unwrap_or_else(|e| panic!("{request}: {e}: {body}"));
        let code = if code == "-" {
            Value::from(1)
        } else {
            Value::from(code.parse::<u64>().unwrap())
        };
        assert_eq!(
            (&error["Type"], &error["Code"]),
            (&Value::from("error"), &code),
            "{request}: {body}"
        );
        assert!(
            error["Message"].as_str().is_some_and(|text| text.len() > 5),
            "{request}: {body}"
        );
        asked += 1;
    }

    assert!(asked > 80, "{asked} requests");
    assert_eq!(http(daemon, "POST /api/v0/nonsense", &[], "").0, 404);
    assert_eq!(http(daemon, "GET /api/v0/id", &[], "").0, 405);
}

#[test]
fn output_before_a_failure_is_delivered() {
    let daemon = Daemon::shared();
    for number in 0..20 {
        let file = form("hello.txt", format!("hello {number}").as_bytes());
        let (status, _, body) = http(daemon, "POST /api/v0/add?to-files=/none/", &[FORM], file);
        assert!(
            status == 200 && body.contains(r#""Name":"hello.txt""#),
            "{number}: {status} {body}"
        );
    }
}

#[test]
fn to_files_does_not_change_a_name_that_is_not_utf8() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path());
    let add = |to, name| {
        http(
            &daemon,
            &format!("POST /api/v0/add?to-files={to}"),
            &[FORM],
            form(name, b"hello"),
        )
    };

    let (status, _, body) = add("/", "caf%E9");
    assert!(
        status != 200 && body.contains("is not UTF-8"),
        "{status} {body}"
    );
    add("/renamed", "caf%E9");
    assert_eq!(daemon.ok(&["files", "ls"]), b"renamed\n");
}

#[test]
fn ls_works_with_and_without_streaming() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::shared();
    let (file, dir) = fill(daemon, folder.path());
    let request = |query: &str| {
        let (status, head, body) = http(daemon, &format!("POST /api/v0/ls?{query}"), &[], "");
        assert_eq!(status, 200, "{query}: {body}");
        (head, body)
    };

    let (_, body) = request(&format!("arg={dir}&arg={dir}/inner&arg={file}"));
    let reply: Value = serde_json::from_str(&body).unwrap();
    let below = &reply["Objects"][1]["Links"][0];
    assert_eq!(reply["Objects"][1]["Hash"], format!("{dir}/inner"));
    assert_eq!(
        (&below["Name"], &below["Type"], &below["Size"]),
        (&"below".into(), &2.into(), &6.into()),
        "{body}"
    );
    assert_eq!(
        (&below["Mode"], &below["ModTime"]),
        (&0.into(), &"0001-01-01T00:00:00Z".into()),
        "{body}"
    );
    assert_eq!(
        reply["Objects"][2]["Links"].as_array().map(Vec::len),
        Some(0),
        "a file of one block has no links"
    );

    let (_, body) = request(&format!("arg={dir}&resolve-type=false&size=false"));
    assert!(body.contains(r#""Size":0,"Type":0"#), "{body}");

    let (head, body) = request(&format!("arg={dir}&arg={dir}/inner&s=true"));
    assert!(head.contains("x-chunked-output: 1"), "{head}");
    let lines: Vec<Value> = body
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let names: Vec<_> = lines
        .iter()
        .map(|l| l["Objects"][0]["Links"][0]["Name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["inner", "below"], "{body}");
}

#[test]
fn cat_concatenates_files_and_get_packs_archives() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::shared();
    let (file, dir) = fill(daemon, folder.path());
    let below = format!("{dir}/inner/below");
    for (query, length, text) in [
        (
            format!("arg={file}&arg={below}"),
            18,
            "hello world\nbelow\n",
        ),
        (
            format!("arg={file}&arg={below}&offset=6&length=8"),
            8,
            "world\nbe",
        ),
        (format!("arg={file}&arg={below}&offset=13"), 5, "elow\n"),
        (format!("arg={file}&offset=100"), 0, ""),
        (format!("arg={file}&o=2&l=3"), 3, "llo"),
        (format!("arg={file}&length=0"), 0, ""),
    ] {
        let (status, head, body) = http(daemon, &format!("POST /api/v0/cat?{query}"), &[], "");
        assert!(
            status == 200 && head.contains(&format!("x-content-length: {length}")),
            "{query}: {head}"
        );
        assert_eq!(body, text, "{query}");
    }

    let get = |query: &str| {
        let (status, head, body) =
            http_bytes(daemon, &format!("POST /api/v0/get?{query}"), &[], "");
        assert_eq!(status, 200, "{query}: {}", String::from_utf8_lossy(&body));
        (head, body)
    };
    let (head, packed) = get(&format!("arg={below}&compress=true&compression-level=9"));
    assert!(head.contains("content-type: application/gzip"), "{head}");
    let mut text = String::new();
    flate2::read::GzDecoder::new(&packed[..])
        .read_to_string(&mut text)
        .unwrap();
    assert_eq!(text, "below\n");

    let (_, packed) = get(&format!("arg={dir}&archive=true&compress=true"));
    let mut tar = Vec::new();
    flate2::read::GzDecoder::new(&packed[..])
        .read_to_end(&mut tar)
        .unwrap();
    assert_eq!(tar.len() % 512, 0);
    assert!(tar.starts_with(dir.as_bytes()) && get(&format!("arg={dir}&a=true")).1 == tar);
}

/// Kubo's clients send the first line of standard input in the query and the rest as a file.
#[test]
fn arguments_come_from_the_query_and_the_body() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path());
    let (file, dir) = fill(&daemon, folder.path());
    let request = |query: &str, lines: &str| {
        let (status, _, body) = http(
            &daemon,
            &format!("POST /api/v0/{query}"),
            &[FORM],
            form("stdin", lines.as_bytes()),
        );
        assert_eq!(status, 200, "{query}: {body}");
        body
    };

    let rest = format!("{dir}/inner/below\n{file}\n");
    assert_eq!(
        request(&format!("cat?arg={file}"), &rest),
        "hello world\nbelow\nhello world\n"
    );
    let paths = format!("{dir}\r\n\n{dir}/inner");
    let json = |query: &str, lines: &str| -> Value {
        serde_json::from_str(&request(query, lines)).unwrap()
    };
    assert_eq!(
        json(&format!("ls?arg={file}"), &paths)["Objects"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(
        request(&format!("refs?arg={dir}"), &paths).lines().count(),
        3
    );
    assert_eq!(
        json(&format!("dag/stat?progress=false&arg={file}"), &paths)["DagStats"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(
        request(&format!("cid/base32?arg={file}"), &dir)
            .lines()
            .count(),
        2
    );

    assert_eq!(
        json(&format!("pin/add?arg={file}"), &rest)["Pins"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(
        json(&format!("pin/ls?arg={file}"), &dir)["Keys"]
            .as_object()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(
        json(&format!("pin/rm?arg={file}"), &dir)["Pins"],
        serde_json::json!([file, dir])
    );

    // These commands take one argument.
    assert!(request("resolve", &rest).contains("/ipfs/"));
    assert!(!request("get?compress=true", &file).is_empty());
    assert_eq!(
        request(&format!("block/get?arg={file}"), &dir),
        request("block/get", &file)
    );
}

/// Kubo's command line sends the last, empty chunk apart from the form. Closing a connection with
/// unread bytes resets it, and the client loses the end of the response.
#[test]
fn a_request_is_read_to_its_end_after_its_form() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path());
    let (file, _) = fill(&daemon, folder.path());
    let host = host_and_port(&daemon.api);

    for (route, expected) in [
        ("cat", "hello world"),
        ("add", "Hash"),
        ("block/put", "Key"),
        ("refs/local", "Ref"),
    ] {
        let mut stream = TcpStream::connect(&host).unwrap();
        let body = form("stdin", file.as_bytes());
        let headers = format!(
            "Host: {host}\r\n{}: {}\r\nTransfer-Encoding: chunked",
            FORM.0, FORM.1
        );
        let head = format!(
            "POST /api/v0/{route} HTTP/1.1\r\n{headers}\r\n\r\n{:x}\r\n",
            body.len()
        );
        stream
            .write_all(&[head.as_bytes(), &body, b"\r\n"].concat())
            .unwrap();
        let mut lines = io::BufReader::new(&stream).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(expected)), "{route}");

        let next = format!(
            "0\r\n\r\nPOST /api/v0/id HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
        );
        (&stream).write_all(next.as_bytes()).unwrap();
        assert!(
            lines.any(|line| line.contains(&daemon.peer)),
            "{route}: the connection was closed"
        );
    }
}

#[test]
fn a_missing_form_is_reported() {
    let daemon = Daemon::shared();
    for (query, what) in [
        ("add", "path"),
        ("block/put", "data"),
        ("dag/put", "object data"),
        ("dag/import", "path"),
    ] {
        let (status, _, body) = http(daemon, &format!("POST /api/v0/{query}"), &[], "");
        assert!(
            status == 400 && body.contains(&format!("'{what}'")),
            "{query}: {status}: {body}"
        );
        assert!(body.contains("multipart/form-data"), "{query}: {body}");
    }
}

#[test]
fn id_connects_to_the_peer() {
    let folder = tempfile::tempdir().unwrap();
    let [first, between, last] =
        ["first", "between", "last"].map(|name| start(&folder.path().join(name)));
    first.json(&["connect", &between.address()]);
    last.json(&["connect", &between.address()]);

    let remote = eventually("the other one is found", || {
        let out = first.run(&["id", &last.peer, "--format", "json"]);
        out.status
            .success()
            .then(|| serde_json::from_slice::<Value>(&out.stdout).unwrap())
    });
    let own = last.json(&["id"]);
    for key in ["id", "public_key", "agent_version"] {
        assert_eq!(remote[key], own[key], "{key}");
    }
    assert!(
        !remote["protocols"].as_array().unwrap().is_empty()
            && !remote["addresses"].as_array().unwrap().is_empty()
    );
    assert!(first.json(&["peers"]).to_string().contains(&last.peer));

    let (_, _, body) = http(
        &first,
        &format!("POST /api/v0/id?arg={}&peerid-base=base36", last.peer),
        &[],
        "",
    );
    assert!(body.contains(r#""ID":"k51"#), "{body}");
}

#[test]
fn an_upload_with_an_invalid_option_is_rejected() {
    let daemon = Daemon::shared();

    for (query, expected) in [
        ("block/put?cid-codec=nonsense", 500),
        ("block/put?mhtype=nonsense", 500),
        ("dag/put?store-codec=nonsense", 500),
        ("add?hash=nonsense", 500),
        ("add?chunker=nonsense", 500),
        ("add?pin=perhaps", 400),
        ("dag/import", 500),
        ("files/write?arg=/none/below", 500),
    ] {
        let (status, _, body) = http(
            daemon,
            &format!("POST /api/v0/{query}"),
            &[FORM],
            form("x", b"bytes"),
        );
        // The response of an import starts before the error.
        let is_reported =
            status == expected || query == "dag/import" && body.contains("import failed");
        assert!(is_reported, "{query}: {status}: {body}");
    }
}

/// A response in HTTP/1.0 without a length ends with its connection, whether complete or not.
#[test]
fn incomplete_http_1_0_responses_end_with_a_reset() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path());
    let file = folder.path().join("large");
    let bytes: Vec<u8> = (0..3_000_000u32)
        .map(|n| (n >> 10) as u8 ^ n as u8)
        .collect();
    std::fs::write(&file, &bytes).unwrap();
    let cid = text_at(
        &daemon.json(&["add", "--pin=false", file.to_str().unwrap()]),
        "cid",
    );

    let host = host_and_port(&daemon.api);
    let request = |query: &str| -> (io::Result<usize>, Vec<u8>) {
        let mut stream = TcpStream::connect(&host).unwrap();
        write!(
            stream,
            "POST /api/v0/{query} HTTP/1.0\r\nHost: {host}\r\nTE: trailers\r\n\r\n"
        )
        .unwrap();
        let mut answer = Vec::new();
        (stream.read_to_end(&mut answer), answer)
    };

    let (ended, answer) = request(&format!("cat?arg={cid}"));
    assert!(
        ended.is_ok() && answer.ends_with(&bytes),
        "{ended:?}, {} bytes",
        answer.len()
    );

    let leaves = daemon.text(&["refs", &cid]);
    daemon.ok(&["block", "rm", leaves.lines().last().unwrap()]);
    let (ended, answer) = request(&format!("cat?arg={cid}&offline=true"));
    assert!(
        String::from_utf8_lossy(&answer).contains(" 200 OK"),
        "it began"
    );
    assert_eq!(
        ended.unwrap_err().kind(),
        io::ErrorKind::ConnectionReset,
        "after {} bytes",
        answer.len()
    );
}

#[test]
fn part_headers_are_parsed_in_all_notations() {
    let daemon = Daemon::shared();
    let part = |disposition: &str, kind: &str, bytes: &str| {
        format!(
            "--xyz\r\nContent-Disposition: form-data; name=\"file\"; {disposition}\r\n\
             Content-Type: {kind}\r\n\r\n{bytes}\r\n"
        )
    };
    let body = [
        part(
            "filename=\"d\"",
            "application/x-directory; charset=binary",
            "",
        ),
        part(
            "filename=\"x\"; filename*=UTF-8''d%2F%E4%BD%A0",
            "text/plain; charset=utf-8",
            "a file",
        ),
        part("filename=\"d%2Flink\"", "Application/Symlink;x=y", "target"),
        "--xyz--\r\n".into(),
    ];

    let (status, _, body) = http(daemon, "POST /api/v0/add", &[FORM], body.concat());
    let lines: Vec<Value> = body
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let names: Vec<_> = lines
        .iter()
        .map(|line| line["Name"].as_str().unwrap())
        .collect();
    assert_eq!(
        (status, names),
        (200, vec!["d/\u{4f60}", "d/link", "d"]),
        "{body}"
    );

    let listed = daemon.json(&["ls", lines[2]["Hash"].as_str().unwrap()]);
    let kinds: Vec<_> = listed["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["type"].as_str())
        .collect();
    assert_eq!(kinds, [Some("symlink"), Some("file")], "{listed}");
}
