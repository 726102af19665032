//! Gateways, HTTP providers and delegated routers on loopback, which work or fail in one way each.

use std::{
    collections::HashMap,
    future::pending,
    io,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use futures::{StreamExt, stream};
use hyper::Method;
use tokio::net::{TcpListener, TcpSocket};

use ipfs_kit_base::deny::DenyList;
use ipfs_kit_net::{Connectivity, Profile};
use ipfs_kit_web::{Body, Request, Response, Server, ServerOptions, Tls};

use super::*;
use crate::routing::http::{Endpoint, HttpOptions, HttpRouting, records};

pub(super) async fn eventually(holds: impl Fn() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    soon("a condition", async {
        while !holds() {
            ticks.tick().await;
        }
    })
    .await;
}

impl Node {
    pub(super) fn with(net: Net, options: HttpOptions, deny: DenyList, tasks: Tasks) -> Node {
        let dir = tempfile::tempdir().unwrap();
        let repo = Repo::open(dir.path(), StoreOptions::default()).unwrap();
        let blocks = repo.blocks().clone();
        let routing = Routing::start(net.clone(), repo.soft().clone(), &tasks);
        let http = HttpRouting::new(net.clone(), routing.clone(), options).unwrap();
        let exchange = Exchange::start_with(
            net.clone(),
            routing.clone(),
            http,
            blocks.clone(),
            deny,
            &tasks,
        );

        Node {
            net,
            routing,
            exchange,
            blocks,
            tasks,
            dir: Arc::new(dir),
        }
    }

    async fn using(options: HttpOptions, connectivity: Connectivity) -> Node {
        let tasks = Tasks::new();
        let store = Arc::new(MemoryDhtStore::default());
        let net = Net::start(
            NetOptions {
                connectivity,
                ..NetOptions::new(Keypair::generate_ed25519())
            },
            store,
            &tasks,
        )
        .await;
        Node::with(net.unwrap(), options, DenyList::default(), tasks)
    }

    async fn with_gateways(ports: &[u16]) -> Node {
        let gateways = ports.iter().map(|port| url(*port)).collect();
        Node::using(
            HttpOptions {
                gateways,
                ..Default::default()
            },
            Connectivity::default(),
        )
        .await
    }

    /// Wants a block in vain until the error would mention `text`.
    async fn fails_with(&self, cid: &Cid, text: &str) {
        let session = self.exchange.session(cid);
        tokio::select! {
            got = session.get(cid) => panic!("{text}: {got:?}"),
            () = eventually(|| session.reason(cid, Duration::ZERO).to_string().contains(text)) => {}
        }
    }
}

fn url(port: u16) -> Endpoint {
    Endpoint::gateway(&format!("http://127.0.0.1:{port}")).unwrap()
}

struct Mock {
    port: u16,
    requests: Arc<AtomicUsize>,
}

async fn serve<F>(tls: Option<Tls>, respond: impl Fn(Request) -> F + Send + Sync + 'static) -> Mock
where
    F: Future<Output = Response> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let requests = Arc::new(AtomicUsize::new(0));
    let mock = Mock {
        port: listener.local_addr().unwrap().port(),
        requests: requests.clone(),
    };

    let handler = ipfs_kit_web::handler(move |request, _| {
        requests.fetch_add(1, Relaxed);
        respond(request)
    });
    Server::new(
        listener,
        ServerOptions {
            tls,
            ..Default::default()
        },
    )
    .spawn(handler, &Tasks::new());
    mock
}

fn reply(status: u16, (name, value): (&str, &str), body: impl Into<Body>) -> Response {
    Response::builder()
        .status(status)
        .header(name, value)
        .body(body.into())
        .unwrap()
}

fn raw(body: impl Into<Body>) -> Response {
    reply(200, ("content-type", "application/vnd.ipld.raw"), body)
}

/// The responses of a gateway that has `blocks`.
fn holding(blocks: &[Block]) -> impl Fn(&Request) -> Response + use<> {
    let held: HashMap<_, _> = blocks
        .iter()
        .map(|b| (format!("/ipfs/{}", b.cid()), b.data().clone()))
        .collect();
    move |request| {
        held.get(request.uri().path())
            .map_or(reply(404, ("age", "0"), ""), |data| raw(data.clone()))
    }
}

async fn gateway(tls: Option<Tls>, blocks: &[Block]) -> Mock {
    let respond = holding(blocks);
    serve(tls, move |request| std::future::ready(respond(&request))).await
}

/// A gateway that answers only once `may_answer` holds, so that others are tried first.
async fn late_gateway(
    blocks: &[Block],
    may_answer: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Mock {
    let respond = holding(blocks);
    serve(None, move |request| {
        let response = respond(&request);
        let may_answer = may_answer.clone();
        async move {
            eventually(may_answer).await;
            response
        }
    })
    .await
}

/// A router that names one peer: as a provider at `provided_at`, and when it is asked for the peer,
/// at `found_at`.
async fn router(peer: PeerId, provided_at: Vec<Multiaddr>, found_at: Vec<Multiaddr>) -> Endpoint {
    let mock = serve(None, move |request| {
        let addrs = if request.uri().path().starts_with("/routing/v1/peers/") {
            &found_at
        } else {
            &provided_at
        };
        let record = records::PeerRecord {
            peer,
            addrs: addrs.clone(),
            protocols: Vec::new(),
        };

        let still_searching = stream::iter([io::Result::Ok(format!("{}\n", record.to_json()))])
            .chain(stream::pending());
        std::future::ready(reply(
            200,
            ("content-type", records::NDJSON),
            Body::from_stream(still_searching),
        ))
    });
    Endpoint::router(&url(mock.await.port).to_string()).unwrap()
}

/// A port that refuses connections while the socket exists.
fn closed_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_good_gateway_delivers_beside_dead_ones_and_one_that_sends_wrong_bytes() {
    let want = blocks(200, 20_000);
    let (_socket, dead) = closed_port();
    let silent = serve(None, |_| pending()).await;
    let wrong = serve(None, |_| async { raw("other bytes") }).await;
    let (open, is_open) = tokio::sync::watch::channel(false);
    let good = late_gateway(&want, move || *is_open.borrow()).await;
    let node = Node::with_gateways(&[dead, silent.port, wrong.port, good.port]).await;
    let score = |port| node.routing.score(&url(port).id());

    let session = node.exchange.session(want[0].cid());
    tokio::join!(fetch_all(&session, &want), async {
        eventually(|| score(wrong.port).banned_until_ms.is_some()).await;
        open.send_replace(true);
    });

    assert!(score(dead).failures_in_a_row > 0 && score(good.port).value > 0.5);
    assert_eq!(node.exchange.stat().unasked_blocks, 0);
    assert_eq!(
        node.blocks.get(want[0].cid()).await.unwrap().as_ref(),
        Some(want[0].data())
    );

    let before = wrong.requests.load(Relaxed);
    let tried = format!("(banned), {} (does not have the block)", url(good.port));
    node.fails_with(blocks(1, 9)[0].cid(), &tried).await;
    assert_eq!(wrong.requests.load(Relaxed), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_gateway_takes_over_from_one_that_stops_inside_a_block() {
    let want = blocks(60, 20_000);
    let sent = Arc::new(AtomicUsize::new(0));
    let respond = holding(&want);
    let counted = sent.clone();
    let stopping = serve(None, move |request| {
        let stops = request.method() == Method::GET && counted.fetch_add(1, Relaxed) >= 20;
        let half =
            Body::from_stream(stream::iter([io::Result::Ok("half")]).chain(stream::pending()));
        std::future::ready(if stops { raw(half) } else { respond(&request) })
    });
    let stopping = stopping.await;
    let second = late_gateway(&want, move || sent.load(Relaxed) > 20).await;
    let node = Node::with_gateways(&[stopping.port, second.port]).await;

    fetch_all(&node.exchange.session(want[0].cid()), &want).await;
    assert_eq!(
        node.routing.score(&url(stopping.port).id()).banned_until_ms,
        None
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failures_are_named_and_lead_to_no_ban() {
    let endless = || {
        raw(Body::from_stream(stream::repeat_with(|| {
            io::Result::Ok(vec![0; 65_536])
        })))
    };
    type Respond = fn() -> Response;
    let failures: [(Respond, &str); 4] = [
        (endless, "too long"),
        (
            || {
                reply(
                    200,
                    ("content-type", "text/html; charset=utf-8"),
                    "for sale",
                )
            },
            "web page",
        ),
        (|| reply(401, ("age", "0"), ""), "401 Unauthorized"),
        (
            || reply(200, ("content-type", "application/json"), "{}"),
            "not a block",
        ),
    ];

    for (respond, text) in failures {
        let mock = serve(None, move |_| std::future::ready(respond())).await;
        let node = Node::with_gateways(&[mock.port]).await;
        node.fails_with(blocks(1, 9)[0].cid(), text).await;
        eventually(|| node.routing.score(&url(mock.port).id()).failures_in_a_row > 0).await;
        assert_eq!(
            node.routing.score(&url(mock.port).id()).banned_until_ms,
            None,
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_gateway_is_asked_again_when_it_says() {
    let want = blocks(1, 100);
    let began = ipfs_kit_base::time::now();
    let respond = holding(&want);
    let seen = AtomicUsize::new(0);
    let busy = serve(None, move |request| {
        let is_first = seen.fetch_add(1, Relaxed) == 0;
        std::future::ready(if is_first {
            reply(429, ("retry-after", "2"), "")
        } else {
            respond(&request)
        })
    });
    let node = Node::with_gateways(&[busy.await.port]).await;

    fetch_all(&node.exchange.session(want[0].cid()), &want).await;
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_router_leads_to_a_peer_beside_routers_that_are_gone() {
    let holder = Node::new().await;
    let want = blocks(5, 100);
    holder.hold(&want).await;
    let peer = holder.net.local_peer();
    let addrs = holder.net.peers().listen_addrs();
    let (_socket, dead) = closed_port();
    let silent = serve(None, |_| pending()).await;
    let former = vec![format!("/ip4/127.0.0.1/tcp/{dead}").parse().unwrap()];

    for provided_at in [addrs.clone(), Vec::new(), former] {
        let mut routers = [dead, silent.port]
            .map(|port| Endpoint::router(&url(port).to_string()).unwrap())
            .to_vec();
        routers.push(router(peer, provided_at, addrs.clone()).await);
        let node = Node::using(
            HttpOptions {
                routers: routers.clone(),
                ..Default::default()
            },
            Default::default(),
        )
        .await;

        fetch_all(&node.exchange.session(want[0].cid()), &want).await;
        assert!(node.routing.score(&routers[0].id()).failures_in_a_row > 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_keeps_to_the_rate_limit() {
    let want = blocks(10, 100_000);
    let began = ipfs_kit_base::time::now();
    let node = Node::with_gateways(&[gateway(None, &want).await.port]).await;
    node.net.streams().set_rates(ipfs_kit_net::RateLimits {
        download: 300_000,
        ..Default::default()
    });

    fetch_all(&node.exchange.session(want[0].cid()), &want).await;
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_in_the_dht_is_asked_at_its_https_address() {
    let want = blocks(3, 100);
    let file = tempfile::NamedTempFile::new().unwrap();
    let tasks = Tasks::new();
    let port = gateway(Some(certificate(file.path())), &want).await.port;
    let mut options = NetOptions::new(Keypair::generate_ed25519());
    options.announce = vec![
        format!("/dns4/localhost/tcp/{port}/tls/http")
            .parse()
            .unwrap(),
    ];
    let without_bitswap = Net::start(options, Arc::new(MemoryDhtStore::default()), &tasks)
        .await
        .unwrap();

    let options = HttpOptions {
        from_dht: true,
        ca_file: Some(file.path().into()),
        ..Default::default()
    };
    let node = Node::using(options, Connectivity::default()).await;
    meet(&node.net, &without_bitswap).await;
    eventually(|| !without_bitswap.dht().is_alone()).await;
    without_bitswap
        .dht()
        .provide(&want[0].cid().hash().to_bytes())
        .await
        .unwrap();

    fetch_all(&node.exchange.session(want[0].cid()), &want).await;
}

fn certificate(file: &Path) -> Tls {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    Tls::load(file, file).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_is_asked_over_tls_if_its_address_passes_the_filter_after_dns() {
    let want = blocks(40, 20_000);
    let file = tempfile::NamedTempFile::new().unwrap();
    let provider = gateway(Some(certificate(file.path())), &want).await;
    let address = format!("/dns4/localhost/tcp/{}/tls/http", provider.port)
        .parse()
        .unwrap();
    let routers = vec![router(PeerId::random(), vec![address], Vec::new()).await];
    let options = HttpOptions {
        routers,
        ca_file: Some(file.path().into()),
        ..Default::default()
    };

    let mut connectivity = Connectivity::default();
    connectivity.profile = Profile::Server;
    let server = Node::using(options.clone(), connectivity).await;
    server
        .fails_with(want[0].cid(), "blocked by the address filter")
        .await;
    assert_eq!(provider.requests.load(Relaxed), 0);

    let local = Node::using(options, Connectivity::default()).await;
    fetch_all(&local.exchange.session(want[0].cid()), &want).await;

    // Only the decisions: nothing is dialled.
    let allows = |node: &Node, ip: &str, is_named| {
        node.net.peers().may_contact(ip.parse().unwrap(), is_named)
    };
    assert!(allows(&local, "192.0.2.1", true) && !allows(&local, "192.0.2.1", false));
    assert!(
        allows(&server, "192.0.2.1", false)
            && !allows(&server, "0.0.0.0", false)
            && !allows(&local, "fe80::1", false)
    );
    local
        .net
        .peers()
        .add_filter("/ip4/192.0.2.0/ipcidr/24".parse().unwrap());
    assert!(!allows(&local, "192.0.2.1", true));
}
