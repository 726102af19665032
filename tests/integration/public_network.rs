//! A node finds the public network without fixed hosts: by settings, by an AutoConf document,
//! through the peers that it knew, and through a proxy. All servers are the tests' own.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    sync::{Arc, Mutex, mpsc},
    thread,
};

use serde_json::{Value, json};

use crate::common::{Daemon, Start, in_own_network, text_at, until};

/// Reads the lines of a request's head.
fn read_head(stream: &TcpStream) -> Vec<String> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).collect()
}

/// Serves the current text of `document`, and returns its URL.
fn serve(document: Arc<Mutex<String>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/autoconf.json", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            read_head(&stream);
            let body = document.lock().unwrap().clone();
            let head = format!("HTTP/1.0 200 OK\r\nContent-Length: {}", body.len());
            let _ = write!(stream, "{head}\r\n\r\n{body}");
        }
    });
    url
}

fn document(bootstrap: &Daemon, router: &Daemon) -> String {
    let reads = ["providers", "peers", "ipns"].map(|path| format!("/routing/v1/{path}"));
    let document = json!({
        "AutoConfSchema": 1,
        "SystemRegistry": {"AminoDHT": {"NativeConfig": {"Bootstrap": [bootstrap.address()]}}},
        "DelegatedEndpoints": {gateway_of(router): {"Systems": ["IPNI"], "Read": reads}},
    });
    document.to_string()
}

fn start(folder: &Path, name: &str, env: &[(&str, &str)]) -> Daemon {
    let start = Start {
        extra: vec!["--gateway", "127.0.0.1:0"],
        env: env.to_vec(),
        ..Start::in_namespace("public-network")
    };
    Daemon::start(&folder.join(name), &start)
}

fn gateway_of(daemon: &Daemon) -> String {
    fs::read_to_string(daemon.repo.join("gateway")).unwrap()
}

fn is_connected(daemon: &Daemon, other: &Daemon) -> bool {
    daemon.text(&["peers"]).contains(&other.peer)
}

/// The findings of `doctor` about one subject.
fn findings(daemon: &Daemon, about: &str) -> Vec<Value> {
    let out = daemon.run(&["doctor", "--format", "json"]);
    let report: Value = serde_json::from_slice(&out.stdout).unwrap();
    let all = report["findings"].as_array().unwrap().iter();
    all.filter(|it| it["about"] == about).cloned().collect()
}

/// Until it has a document, a public node dials the built-in peers, so it must reach no network.
#[test]
fn a_public_node_follows_its_autoconf_document() {
    in_own_network(|| {
        let folder = tempfile::tempdir().unwrap();
        let [first, second, own] =
            ["first", "second", "own"].map(|name| start(folder.path(), name, &[]));
        let served = Arc::new(Mutex::new(document(&first, &first)));
        let url = serve(served.clone());
        let env = [
            ("IPFS_KIT_NETWORK_PROFILE", "server"),
            ("IPFS_KIT_NETWORK_AUTOCONF", &url),
        ];

        let node = start(folder.path(), "node", &env);
        until("the listed peer is connected", || {
            is_connected(&node, &first)
        });
        assert_eq!(node.text(&["bootstrap", "list"]).trim(), first.address());
        node.ok(&["bootstrap", "add", &own.address()]);

        // `doctor` reads the document at once. The user's own peer stays.
        *served.lock().unwrap() = document(&second, &second);
        assert_eq!(findings(&node, "autoconf")[0]["ok"], true);
        let list = node.text(&["bootstrap", "list"]);
        assert!(
            list.contains(&second.peer) && list.contains(&own.peer),
            "{list}"
        );
        assert!(!list.contains(&first.peer), "{list}");

        // The router is replaced too.
        let routers = findings(&node, "router");
        assert_eq!(routers.len(), 1);
        assert!(text_at(&routers[0], "found").contains(&gateway_of(&second)));

        // A broken document changes nothing, also after a restart.
        *served.lock().unwrap() = "<html>".into();
        node.stop();
        let node = start(folder.path(), "node", &env);
        let finding = &findings(&node, "autoconf")[0];
        assert!(
            text_at(finding, "advice").contains("uses the copy of"),
            "{finding}"
        );
        assert_eq!(node.text(&["bootstrap", "list"]), list);

        // Removing the document's peer leaves a list that no longer follows the document.
        node.ok(&["bootstrap", "rm", &second.peer]);
        assert_eq!(node.text(&["bootstrap", "list"]).trim(), own.address());
        let log = node.stop_for_log();
        assert!(log.contains("no longer follow the public"), "{log}");

        // Without a document, `doctor` names the built-in hosts, which are out of reach here.
        let env = [env[0], ("IPFS_KIT_NETWORK_AUTOCONF", "none")];
        let plain = start(folder.path(), "plain", &env);
        let finding = &findings(&plain, "bootstrap")[0];
        assert!(
            text_at(finding, "found").contains("bootstrap.libp2p.io"),
            "{finding}"
        );
        assert_eq!(finding["ok"], false);
    });
}

#[test]
fn a_node_whose_bootstrap_peers_are_gone_returns_through_those_that_it_knew() {
    let folder = tempfile::tempdir().unwrap();
    let bootstrap = start(folder.path(), "bootstrap", &[]);
    let address = bootstrap.address();
    let env = [("IPFS_KIT_DISCOVERY_BOOTSTRAP", address.as_str())];

    // A peer that dials in is saved only later, once a probe has verified its address.
    let other = start(folder.path(), "other", &[]);
    let node = start(folder.path(), "node", &env);
    node.ok(&["swarm", "connect", &other.address()]);
    until("the node has met the other", || {
        text_at(&findings(&node, "dht")[0], "found").starts_with("2 DHT servers")
    });

    node.stop();
    bootstrap.kill();
    let node = start(folder.path(), "node", &env);
    until("the node is back", || is_connected(&node, &other));
    let finding = &findings(&node, "bootstrap")[0];
    assert!(text_at(finding, "found").contains(&address), "{finding}");

    // The repo's own list wins over the setting, and the daemon says so.
    node.ok(&["bootstrap", "add", &other.address()]);
    node.stop();
    let log = start(folder.path(), "node", &env).stop_for_log();
    assert!(log.contains("`discovery.bootstrap` is not used"), "{log}");
}

/// Tunnels every connection to `target`. Returns its port, and the heads of its requests.
fn proxy_to(target: String) -> (u16, mpsc::Receiver<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (heads, received) = mpsc::sync_channel(64);

    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let _ = heads.send(read_head(&client));
            let server = TcpStream::connect(&target).unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            for (from, to) in [(&client, &server), (&server, &client)] {
                let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                thread::spawn(move || io::copy(&mut from, &mut to));
            }
        }
    });
    (port, received)
}

#[test]
fn a_gateway_is_reached_through_the_proxy_of_the_environment() {
    in_own_network(|| {
        let folder = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(["gateway.test".to_owned()]).unwrap();
        let pem = folder.path().join("gateway.pem");
        fs::write(&pem, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        let pem = pem.to_str().unwrap();

        let server = start(
            folder.path(),
            "server",
            &[("IPFS_KIT_GATEWAY_CERTIFICATE", pem)],
        );
        let cid = text_at(&server.json(&["add", pem]), "cid");
        let (port, heads) = proxy_to(gateway_of(&server).replace("https://", ""));

        let proxy = format!("http://me:secret@127.0.0.1:{port}");
        for variable in ["HTTPS_PROXY", "ALL_PROXY"] {
            let env = [
                (variable, proxy.as_str()),
                ("NO_PROXY", "other.test"),
                ("IPFS_KIT_RETRIEVAL_GATEWAYS", "https://gateway.test"),
                ("IPFS_KIT_RETRIEVAL_CA_FILE", pem),
            ];
            let client = start(folder.path(), variable, &env);
            assert_eq!(client.ok(&["cat", &cid]), fs::read(pem).unwrap());

            let head = heads.recv().unwrap();
            assert_eq!(head[0], "CONNECT gateway.test:443 HTTP/1.1");
            assert!(
                head.iter().any(|line| line.ends_with("Basic bWU6c2VjcmV0")),
                "{head:?}"
            );
        }
    });
}
