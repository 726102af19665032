//! Names and keys, between real daemons.

use std::{fs, net::UdpSocket, path::Path, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Cluster, Daemon, Start, WAIT_TIMEOUT, binary, eventually, until};

/// The files `one` and `two`, inlined in their CIDs.
const ONE: &str = "/ipfs/bafkqaa3pnzsq";
const TWO: &str = "/ipfs/bafkqaa3uo5xq";

fn start(folder: &TempDir, name: &str) -> Daemon {
    Daemon::start(&folder.path().join(name), &Start::in_namespace("names"))
}

fn line(daemon: &Daemon, args: &[&str]) -> String {
    daemon.text(args).trim().to_owned()
}

fn wait_until_resolved(daemon: &Daemon, name: &str, path: &str) {
    until("the name resolves", || {
        daemon.run(&["name", "resolve", name]).stdout.trim_ascii() == path.as_bytes()
    });
}

/// Saves the record of a name in `file`, and returns its fields.
fn record(daemon: &Daemon, name: &str, file: &Path) -> Value {
    fs::write(file, daemon.ok(&["name", "get", name])).unwrap();
    daemon.json(&["name", "inspect", file.to_str().unwrap()])
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_name_works_wherever_a_path_does() {
    let folder = TempDir::new().unwrap();
    let node = start(&folder, "repo");
    let at = |name| folder.path().join(name).to_str().unwrap().to_owned();
    fs::create_dir(at("site")).unwrap();
    fs::write(at("site/a.txt"), "hello").unwrap();
    let cid = line(&node, &["add", "-q", "-r", &at("site")]);
    let name = line(&node, &["name", "publish", "-Q", &format!("ipfs://{cid}")]);

    for root in [
        format!("/ipns/{name}"),
        format!("ipns://{}", node.peer),
        format!("ipfs://{cid}"),
    ] {
        assert_eq!(line(&node, &["cat", &format!("{root}/a.txt")]), "hello");
        for command in [
            "ls",
            "refs",
            "resolve",
            "block get",
            "block stat",
            "dag get",
            "dag resolve",
            "dag stat",
            "dag export",
            "files stat",
            "pin add",
            "pin ls",
            "pin verify",
            "stat",
        ] {
            let run = |path: &str| node.ok(&[command.split(' ').collect(), vec![path]].concat());
            let output = |path: &str| {
                String::from_utf8_lossy(&run(path))
                    .replace(path, &cid)
                    .replace("/ipfs/", "")
            };
            assert_eq!(
                output(&root),
                output(&format!("/ipfs/{cid}")),
                "{command} {root}"
            );
        }
    }

    let root = format!("/ipns/{name}");
    node.ok(&["get", &root, "--output-dir", &at("copies")]);
    assert_eq!(
        fs::read(folder.path().join("copies").join(&name).join("a.txt")).unwrap(),
        b"hello"
    );

    node.ok(&["files", "cp", &root, "/"]);
    assert_eq!(
        line(&node, &["files", "read", &format!("/{name}/a.txt")]),
        "hello"
    );
    node.ok(&["files", "cp", "-p", ONE, &root]);
    assert_eq!(
        node.json(&["files", "stat", &root])["size"],
        3,
        "the tree's own folder /ipns comes first"
    );

    node.ok(&["pin", "rm", &root]);
    node.fails(&["pin", "ls", &cid]);

    let alias = line(&node, &["key", "gen", "alias"]);
    assert!(
        node.fails(&["name", "resolve", &alias])
            .contains("knows no DHT server")
    );
    node.fails(&["name", "publish", "-k", "alias", &format!("{root}/missing")]);
    node.ok(&["name", "publish", "-k", "alias", &root]);
    assert_eq!(
        line(&node, &["name", "resolve", &format!("{alias}/a.txt")]),
        format!("/ipfs/{cid}/a.txt")
    );
    assert_eq!(line(&node, &["name", "resolve", "-r=false", &alias]), root);

    node.ok(&["name", "publish", &format!("/ipns/{alias}")]);
    assert!(node.fails(&["cat", &root]).contains("form a cycle"));
}

#[test]
fn a_name_published_alone_survives_a_kill_and_reaches_later_peers() {
    let folder = TempDir::new().unwrap();
    let author = start(&folder, "author");
    let name = line(&author, &["name", "publish", "-Q", ONE]);
    author.kill();

    let author = start(&folder, "author");
    let reader = start(&folder, "reader");
    reader.ok(&["connect", &author.address()]);
    until("the peer is given the record", || {
        reader
            .run(&["--offline", "name", "resolve", &name])
            .status
            .success()
    });
    assert_eq!(line(&reader, &["name", "resolve", &name]), ONE);

    assert_eq!(author.json(&["name", "publish", TWO])["copies"], 1);
    author.stop();
    assert_eq!(
        line(&reader, &["name", "resolve", &name]),
        TWO,
        "a DHT server need not wait for the TTL"
    );
}

#[test]
fn a_restored_repo_never_turns_a_name_back() {
    let folder = TempDir::new().unwrap();
    let publish = |node: &Daemon, args: &[&str]| {
        node.json(&[&["name", "publish"], args].concat())["sequence"]
            .as_u64()
            .unwrap()
    };

    let author = start(&folder, "author");
    let name = line(&author, &["name", "publish", "-Q", ONE]);
    let repo = author.stop();
    assert!(
        Command::new("cp")
            .arg("-a")
            .arg(repo)
            .arg(folder.path().join("backup"))
            .status()
            .unwrap()
            .success()
    );

    let author = start(&folder, "author");
    let reader = start(&folder, "reader");
    let forgotten = [TWO, ONE, TWO].map(|path| publish(&author, &[path]))[2];
    let beyond_the_clock = publish(&author, &[TWO, "--sequence", "9000000000000000"]);
    assert!(
        author
            .fails(&["name", "publish", ONE, "--sequence", "5"])
            .contains("has a newer record")
    );

    let file = folder.path().join("record");
    record(&author, &name, &file);
    reader.ok(&["name", "put", &name, file.to_str().unwrap()]);
    author.stop();

    let restored = start(&folder, "backup");
    assert!(
        publish(&restored, &[ONE]) > forgotten,
        "without a peer to ask"
    );

    restored.ok(&["connect", &reader.address()]);
    wait_until_resolved(&restored, &name, TWO);
    assert_eq!(publish(&restored, &[ONE]), beyond_the_clock + 1);
    wait_until_resolved(&reader, &name, ONE);

    assert!(
        reader
            .fails(&["name", "put", &name, file.to_str().unwrap()])
            .contains("has a newer record")
    );
    assert!(
        reader
            .fails(&["name", "put", &reader.peer, file.to_str().unwrap()])
            .contains("signature does not match")
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_record_is_renewed_as_long_as_its_key_exists() {
    let folder = TempDir::new().unwrap();
    let node = start(&folder, "repo");
    let file = folder.path().join("record");
    let name = line(&node, &["key", "gen", "brief"]);
    node.ok(&["name", "publish", "-k", "brief", "--lifetime", "4s", ONE]);
    node.ok(&["key", "rename", "brief", "renamed"]);

    // While a renewal is late, the name has no valid record.
    let current = || {
        let out = node.run(&["name", "get", &name]);
        out.status.success().then(|| {
            fs::write(&file, &out.stdout).unwrap();
            node.json(&["name", "inspect", file.to_str().unwrap()])
        })
    };
    let first = eventually("it has a record", current);
    let renewed = eventually("it is renewed", || {
        current().filter(|record| record["expires"] != first["expires"])
    });
    assert_eq!(
        (&renewed["sequence"], &renewed["value"]),
        (&first["sequence"], &first["value"])
    );

    node.ok(&["key", "rm", "renamed"]);
    until("it expires", || {
        !node.run(&["name", "resolve", &name]).status.success()
    });
    assert!(
        node.fails(&["name", "inspect", file.to_str().unwrap(), "--verify", &name])
            .contains("expired")
    );
}

#[test]
fn members_of_a_cluster_use_the_name_of_a_leecher() {
    let cluster = Cluster::start(1, 1);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "three short words").unwrap();
    let cid = line(
        &cluster.leecher,
        &["add", "-q", file.path().to_str().unwrap()],
    );
    let path = format!(
        "/ipns/{}",
        line(&cluster.leecher, &["name", "publish", "-Q", &cid])
    );

    for member in [&cluster.masters[0], &cluster.workers[0]] {
        wait_until_resolved(member, &path, &format!("/ipfs/{cid}"));
    }
    assert!(line(&cluster.masters[0], &["cluster", "pin", "add", &path]).contains(&cid));
    cluster.masters[0].ok(&["task", "submit", "word-count", &path, "--wait"]);
}

/// A DNS server on loopback with TXT records for `_dnslink.site.example.org`, in parts of 20 bytes;
/// returns its address.
fn dns_server(texts: [&'static str; 3]) -> String {
    const QUESTION: &[u8] = b"\x08_dnslink\x04site\x07example\x03org\x00\x00\x10\x00\x01";
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let address = socket.local_addr().unwrap().to_string();

    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, from)) = socket.recv_from(&mut query) {
            let question =
                &query[12..][..query[12..].iter().position(|byte| *byte == 0).unwrap() + 5];
            let (code, texts) = if question.eq_ignore_ascii_case(QUESTION) {
                (0, &texts[..])
            } else {
                (3, &[][..])
            };

            let mut reply = [
                &query[..2],
                &[0x85, 0x80 | code, 0, 1, 0, texts.len() as u8, 0, 0, 0, 0],
                question,
            ]
            .concat();
            for text in texts {
                let data: Vec<u8> = text
                    .as_bytes()
                    .chunks(20)
                    .flat_map(|part| [&[part.len() as u8], part].concat())
                    .collect();
                reply.extend([0xc0, 12, 0, 16, 0, 1, 0, 0, 0, 60, 0, data.len() as u8]);
                reply.extend(data);
            }
            socket.send_to(&reply, from).unwrap();
        }
    });
    address
}

#[test]
fn domains_resolve_by_dnslink_and_by_the_map() {
    let repo = TempDir::new().unwrap();
    let server = dns_server([
        "v=spf1 -all",
        "dnslink=/ipfs/broken",
        "dnslink=/ipns/fixed.example.org",
    ]);
    let cat = |map: &str, path: &str| {
        let variables = [
            ("IPFS_KIT_NAMES_DNS_SERVERS", server.as_str()),
            ("IPFS_NS_MAP", map),
        ];
        let out = binary()
            .envs(variables)
            .arg("--repo")
            .arg(repo.path())
            .args(["cat", path])
            .output()
            .unwrap();
        String::from_utf8(if out.status.success() {
            out.stdout
        } else {
            out.stderr
        })
        .unwrap()
    };

    let map = format!("other.example.org:{TWO},fixed.example.org:{ONE}");
    assert_eq!(cat(&map, "ipns://Site.example.org"), "one");
    assert_eq!(
        cat(&format!("site.example.org:{TWO}"), "/ipns/site.example.org"),
        "two"
    );
    assert!(
        cat("", "/ipns/site.example.org")
            .contains("_dnslink.fixed.example.org has no valid TXT record")
    );
    assert!(cat("site.example.org", ONE).contains("IPFS_NS_MAP"));
}
