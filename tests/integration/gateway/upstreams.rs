//! A daemon whose fallback gateway or router is another daemon, behind a proxy that limits or
//! fails.

use std::{
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use super::{Gateway, MISSING, ONE, TWO, counting};
use crate::common::{binary, eventually, http, until};

const GATEWAYS: &str = "IPFS_KIT_RETRIEVAL_GATEWAYS";
const ROUTERS: &str = "IPFS_KIT_RETRIEVAL_ROUTERS";

enum Action {
    Forward,
    /// Responds with this status and a JSON body.
    Answer(u16),
    Silence,
}

/// Starts a proxy for requests without a body, which decides by their first line; returns its URL.
fn proxy(origin: &Gateway, decide: impl Fn(&str) -> Action + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let shared = Arc::new((origin.address.clone(), decide));

    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let shared = shared.clone();
            thread::spawn(move || relay(client, &shared.0, &shared.1));
        }
    });
    url
}

fn relay(mut client: TcpStream, origin: &str, decide: impl Fn(&str) -> Action) -> io::Result<()> {
    let lines = BufReader::new(&client).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let Some(request) = head.first() else {
        return Ok(());
    };

    match decide(request) {
        Action::Silence => io::copy(&mut client, &mut io::sink()).map(drop),
        Action::Answer(status) => {
            let headers =
                "Content-Type: application/json\r\nContent-Length: 2\r\nConnection: close";
            let body = if request.starts_with("HEAD") {
                ""
            } else {
                "{}"
            };
            client.write_all(format!("HTTP/1.1 {status} -\r\n{headers}\r\n\r\n{body}").as_bytes())
        }
        Action::Forward => {
            let mut origin = TcpStream::connect(origin)?;
            origin.write_all((head.join("\r\n") + "\r\nConnection: close\r\n\r\n").as_bytes())?;
            io::copy(&mut origin, &mut client).map(drop)
        }
    }
}

fn has_failing_source(client: &Gateway) -> bool {
    client
        .run(&["peers", "--scores"])
        .contains("failures in a row")
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_download_keeps_what_a_limited_gateway_has_admitted() {
    let origin = Gateway::start("");
    let data = counting(30_000);
    let root = origin.add(&[("a", &data)], &["--chunker=size-1000"]);

    for status in [429, 503] {
        let admitted = Arc::new(Mutex::new(Vec::new()));
        let log = admitted.clone();
        let running = AtomicUsize::new(0);
        let url = proxy(&origin, move |request| {
            if running
                .try_update(SeqCst, SeqCst, |count| (count < 3).then_some(count + 1))
                .is_err()
            {
                return Action::Answer(status);
            }

            // Refusals overtake the blocks.
            #[allow(clippy::disallowed_methods, reason = "this server is slow on purpose")]
            thread::sleep(Duration::from_millis(50));
            log.lock()
                .unwrap()
                .extend(request.strip_prefix("GET").map(str::to_owned));
            running.fetch_sub(1, SeqCst);
            Action::Forward
        });

        let client = Gateway::with_env("", &[(GATEWAYS, &url)]);
        assert!(client.ipfs(&root, "/a").body == data, "{status}");
        let admitted = admitted.lock().unwrap();
        assert_eq!(admitted.len(), 32, "each block is sent once: {admitted:#?}");
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_gateway_that_admits_nothing_counts_as_failing() {
    let origin = Gateway::start("");
    let client = Gateway::with_env(
        "timeout: 10m",
        &[(GATEWAYS, &proxy(&origin, |_| Action::Answer(503)))],
    );

    let _waiting = client.send(&format!("GET /ipfs/{MISSING}"), &[]);
    until("its backoff begins", || has_failing_source(&client));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_502_or_a_redirect_concerns_one_block() {
    let origin = Gateway::start("");
    let root = origin.add(&[("a", "present")], &[]);

    for status in [502, 302] {
        let url = proxy(&origin, move |request| {
            if request.contains(MISSING) {
                Action::Answer(status)
            } else {
                Action::Forward
            }
        });
        let client = Gateway::with_env("timeout: 1s", &[(GATEWAYS, &url)]);
        until("the error names the status", || {
            client
                .ipfs(MISSING, "")
                .text()
                .contains(&format!("server returned {status}"))
        });

        assert!(!has_failing_source(&client));
        assert_eq!(client.run(&["cat", &format!("{root}/a")]), "present");
    }
}

#[test]
fn a_notice_in_place_of_a_block_leads_to_no_ban() {
    let origin = Gateway::start("");
    let root = origin.add(&[("a", "present")], &[]);
    let is_first = AtomicBool::new(true);
    let url = proxy(&origin, move |request| {
        let is_notice = request.contains("bafkqaaa")
            || request.starts_with("GET") && is_first.swap(false, SeqCst);
        if is_notice {
            Action::Answer(200)
        } else {
            Action::Forward
        }
    });

    let client = Gateway::with_env("", &[(GATEWAYS, &url)]);
    client.ipfs(&root, "/a").expect(200, "present");
    assert!(
        client
            .run(&["doctor"])
            .contains("fails: the response is not a block")
    );
}

#[test]
fn the_key_in_a_url_is_sent_but_never_shown() {
    let origin = Gateway::start("");
    let requests = Arc::new(Mutex::new(String::new()));
    let seen = requests.clone();
    let host = proxy(&origin, move |request| {
        seen.lock().unwrap().push_str(request);
        Action::Answer(401)
    });
    let url = format!("{host}/s3cr3t");
    let client = Gateway::with_env(
        "timeout: 1s",
        &[(GATEWAYS, &url), (ROUTERS, &url), ("IPFS_KIT_LOG", "debug")],
    );

    let mut shown = eventually("both are asked", || {
        let error = client.ipfs(MISSING, "").text().to_owned();
        let requests = requests.lock().unwrap();
        (requests.contains("/s3cr3t/ipfs/") && requests.contains("/s3cr3t/routing/"))
            .then_some(error)
    });
    for command in [&["doctor"][..], &["peers", "--scores"]] {
        shown += &client.run(command);
    }
    shown += &http(&client.daemon, "POST /api/v0/config/show", &[], "").2;

    let config = |value: &str| {
        let mut command = binary();
        let output = command
            .arg("--repo")
            .arg(client.folder.path().join("other"))
            .env(GATEWAYS, value)
            .args(["config", "show"])
            .output()
            .unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let hidden = format!("{host}/(hidden)");
    assert!(config(&url).contains(&hidden));
    assert!(config(&hidden).contains("in place of a URL's path"));
    shown += &config(&url.replace("http://", ""));

    shown += &client.daemon.stop_for_log();
    assert!(
        shown.contains("a router failed") && !shown.contains("s3cr3t"),
        "{shown}"
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_silent_router_is_left_out_after_one_wait() {
    let author = Gateway::start("");
    let name = author.run(&["name", "publish", "-Q", ONE]);
    let record = author.file(author.daemon.ok(&["name", "get", &name]));
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    let is_back = Arc::new(AtomicBool::new(false));
    let answers = is_back.clone();
    let url = proxy(&author, move |_| {
        counted.fetch_add(1, SeqCst);
        if answers.load(SeqCst) {
            Action::Forward
        } else {
            Action::Silence
        }
    });

    let client = Gateway::with_env("", &[(ROUTERS, &url)]);
    client.run(&["name", "put", &name, &record]);
    assert!(has_failing_source(&client));

    let before = requests.load(SeqCst);
    client.run(&["name", "publish", ONE]);
    client
        .get(&format!("/ipns/{name}"), &[])
        .expect(200, "\r\n\r\none");
    assert_eq!(requests.load(SeqCst), before);

    is_back.store(true, SeqCst);
    client.run(&["doctor"]);
    author.run(&["name", "publish", TWO]);
    assert_eq!(client.run(&["name", "resolve", "--nocache", &name]), TWO);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_router_that_searches_is_not_failing_and_delays_no_stored_record() {
    let author = Gateway::start("");
    let name = author.run(&["name", "publish", "-Q", ONE]);
    let record = author.file(author.daemon.ok(&["name", "get", &name]));
    let url = proxy(&author, |request| {
        if request.starts_with("GET /routing/v1/ipns") {
            Action::Silence
        } else {
            Action::Answer(400)
        }
    });

    let client = Gateway::with_env("timeout: 20s", &[(ROUTERS, &url), ("IPFS_KIT_LOG", "info")]);
    client.run(&["name", "put", &name, &record]);
    client
        .get(&format!("/ipns/{name}"), &[])
        .expect(200, "\r\n\r\none");
    let log = client.daemon.stop_for_log();
    assert!(!log.contains("request timed out") && !log.contains("connection timed out"));
}

#[test]
fn only_if_cached_asks_no_router_for_a_record() {
    let author = Gateway::start("");
    let path = format!(
        "/ipns/{}?format=ipns-record",
        author.run(&["name", "publish", "-Q", ONE])
    );
    let client = Gateway::with_env("", &[(ROUTERS, &format!("http://{}", author.address))]);

    let cached = || client.get(&path, &["Cache-Control: only-if-cached"]).status;
    assert_eq!(
        [cached(), client.get(&path, &[]).status, cached()],
        [412, 200, 200]
    );
}
