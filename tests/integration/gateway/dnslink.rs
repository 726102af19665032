//! Sites and stored content while DNS fails.

use std::{
    collections::HashSet,
    net::UdpSocket,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use super::{Gateway, ONE, TWO};
use crate::common::{WAIT_TIMEOUT, until};

const SITE: &str = "Host: site.example.org";
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

/// How the server answers for the site. Links have a TTL of 0.
#[derive(Clone, Copy)]
enum Reply {
    Link(&'static str),
    LateLink(&'static str),
    Error(u8),
    Silence,
}

/// A DNS server on loopback, which never answers for other domains.
struct Dns {
    socket: UdpSocket,
    reply: Mutex<Reply>,
    others: Mutex<HashSet<Vec<u8>>>,
}

impl Dns {
    fn start(reply: Reply) -> Arc<Dns> {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let dns = Arc::new(Dns {
            socket,
            reply: Mutex::new(reply),
            others: Mutex::default(),
        });

        let server = dns.clone();
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((_, from)) = server.socket.recv_from(&mut query) {
                let server = server.clone();
                thread::spawn(move || {
                    server
                        .answer(&query)
                        .map(|answer| server.socket.send_to(&answer, from))
                });
            }
        });
        dns
    }

    fn answer(&self, query: &[u8]) -> Option<Vec<u8>> {
        let question = &query[12..][..query[12..].iter().position(|byte| *byte == 0).unwrap() + 5];
        if !question
            .to_ascii_lowercase()
            .starts_with(b"\x08_dnslink\x04site")
        {
            self.others.lock().unwrap().insert(question.to_vec());
            return None;
        }

        let head = |code: u8, records: u8| {
            [
                &query[..2],
                &[0x85, 0x80 | code, 0, 1, 0, records, 0, 0, 0, 0],
                question,
            ]
            .concat()
        };
        let reply = *self.reply.lock().unwrap();
        let path = match reply {
            Reply::Silence => return None,
            Reply::Error(code) => return Some(head(code, 0)),
            Reply::Link(path) => path,
            Reply::LateLink(path) => {
                #[allow(clippy::disallowed_methods, reason = "this server is slow on purpose")]
                thread::sleep(Duration::from_millis(1500));
                path
            }
        };

        let text = format!("dnslink={path}");
        let length = text.len() as u8;
        Some(
            [
                &head(0, 1)[..],
                &[0xc0, 12, 0, 16, 0, 1, 0, 0, 0, 0, 0, length + 1, length],
                text.as_bytes(),
            ]
            .concat(),
        )
    }

    fn set(&self, reply: Reply) {
        *self.reply.lock().unwrap() = reply;
    }

    fn gateway(&self, settings: &str) -> Gateway {
        let address = self.socket.local_addr().unwrap().to_string();
        Gateway::with_env(
            settings,
            &[
                ("IPFS_KIT_NAMES_DNS_SERVERS", &address),
                ("IPFS_KIT_NAMES_MAX_TTL", "1s"),
            ],
        )
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_site_keeps_its_last_link_until_dns_says_otherwise() {
    let dns = Dns::start(Reply::Link(ONE));
    let gateway = dns.gateway("");
    gateway.get("/", &[SITE]).expect(200, "\r\n\r\none");

    dns.set(Reply::Error(SERVFAIL));
    gateway.get("/", &[SITE]).expect(200, "\r\n\r\none");
    gateway
        .daemon
        .fails(&["name", "resolve", "--nocache", "site.example.org"]);
    gateway.daemon.fails(&["cat", "/ipns/site.example.org"]);
    gateway
        .daemon
        .fails(&["pin", "add", "/ipns/site.example.org"]);

    dns.set(Reply::Silence);
    gateway.get("/", &[SITE]).expect(200, "\r\n\r\none");
    gateway
        .get(TWO, &[SITE])
        .expect(404, "no entry named 'ipfs'");

    dns.set(Reply::LateLink(TWO));
    until("a slow answer counts", || {
        gateway.get("/", &[SITE]).text() == "two"
    });

    dns.set(Reply::Error(NXDOMAIN));
    until("the site is gone", || {
        gateway.get("/", &[SITE]).status == 404
    });
}

#[test]
fn lookups_of_visitors_leave_a_listed_site_its_own() {
    let dns = Dns::start(Reply::Link(ONE));
    let gateway = dns.gateway("hosts: [site.example.org=dnslink]");
    let visitors =
        Vec::from_iter((0..70).map(|n| gateway.send(&format!("GET /ipns/n{n}.example.org"), &[])));
    until("all permits are taken", || {
        dns.others.lock().unwrap().len() >= 64
    });

    gateway.get("/", &[SITE]).expect(200, "\r\n\r\none");
    for visitor in visitors {
        visitor.set_nonblocking(true).unwrap();
        assert!(
            visitor.peek(&mut [0]).is_err(),
            "the site waited for the end of a visitor's lookup"
        );
    }
}

#[test]
fn a_content_path_does_not_wait_for_the_lookup_of_its_host() {
    let dns = Dns::start(Reply::Silence);
    let gateway = dns.gateway("");
    let waiting = gateway.send("GET /ipns/other.example.org", &[]);
    until("a lookup runs", || dns.others.lock().unwrap().len() == 1);

    gateway.get(ONE, &[SITE]).expect(200, "\r\n\r\none");
    waiting.set_nonblocking(true).unwrap();
    assert!(
        waiting.peek(&mut [0]).is_err(),
        "an earlier lookup timed out first"
    );
}

#[test]
fn a_circle_of_links_is_a_bad_request() {
    let gateway = Dns::start(Reply::Link("/ipns/site.example.org")).gateway("");
    gateway
        .get("/ipns/site.example.org", &[])
        .expect(400, "cycle");
    for path in ["/", ONE] {
        gateway.get(path, &[SITE]).expect(400, "cycle");
    }
}
