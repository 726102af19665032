//! The server and the client against each other, and against raw sockets, on loopback.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::extract::{FromRequest, WebSocketUpgrade};
use bytes::Bytes;
use futures::{SinkExt, StreamExt, stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream, UnixListener},
    sync::Notify,
};

use ipfs_kit_base::Tasks;

use super::*;

const SHORT: Duration = Duration::from_millis(300);

struct Site {
    address: SocketAddr,
    server: Server,
    acceptor: Acceptor,
    release: Arc<Notify>,
    tasks: Tasks,
}

async fn respond(request: Request, connection: Connection, release: Arc<Notify>) -> Response {
    let piece = || io::Result::Ok(Bytes::from_static(&[b'x'; 65_536]));
    Response::new(match request.uri().path() {
        "/endless" => Body::from_stream(stream::repeat_with(piece)),
        "/whole" => Body::from_stream(stream::repeat_with(piece).take(3)),
        "/broken" => Body::from_stream(stream::iter([
            piece(),
            piece(),
            Err(io::Error::other("lost")),
        ])),
        "/upload" => text(request.into_body()).await.unwrap_or_default().into(),
        "/held" => {
            release.notified().await;
            "released".into()
        }
        "/echo" => {
            return WebSocketUpgrade::from_request(request, &())
                .await
                .unwrap()
                .on_upgrade(async |mut socket| {
                    let message = socket.recv().await.unwrap().unwrap();
                    socket.send(message).await.unwrap();
                });
        }
        _ => format!(
            "{:?} {:?} {connection:?}",
            request.version(),
            request.headers()["host"]
        )
        .into(),
    })
}

fn pages(release: Arc<Notify>) -> Handler {
    handler(move |request, connection| respond(request, connection, release.clone()))
}

impl Site {
    async fn start(options: ServerOptions) -> Site {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = Server::new(listener, options);
        let site = Site {
            address,
            server,
            acceptor: Acceptor::default(),
            release: Arc::default(),
            tasks: Tasks::new(),
        };

        let server = site.server.clone();
        let acceptor = site.acceptor.clone();
        let tasks = site.tasks.clone();
        let pages = pages(site.release.clone());
        site.tasks.spawn("accept", async move {
            server.accept(pages, &acceptor, &tasks).await
        });
        site
    }

    async fn send(&self, bytes: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(bytes.as_bytes()).await.unwrap();
        stream
    }

    fn url(&self, origin: &str) -> String {
        format!("{origin}:{}/", self.address.port())
    }

    async fn until(&self, holds: impl Fn(&Acceptor) -> bool) {
        let mut ticks = tokio::time::interval(Duration::from_millis(5));
        let polling = async {
            while !holds(&self.acceptor) {
                ticks.tick().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), polling)
            .await
            .unwrap();
    }
}

async fn text(body: Body) -> Result<String, axum::Error> {
    Ok(String::from_utf8_lossy(&axum::body::to_bytes(body, usize::MAX).await?).into())
}

async fn rest(mut stream: TcpStream) -> io::Result<String> {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.map(|_| text)
}

async fn open(options: ClientOptions, url: &str) -> Result<Response, WebError> {
    Client::new(options)?
        .send(Request::get(url).body(Body::empty()).unwrap())
        .await
}

async fn get(options: ClientOptions, url: &str) -> Result<String, String> {
    Ok(text(
        open(options, url)
            .await
            .map_err(|error| error.to_string())?
            .into_body(),
    )
    .await
    .unwrap())
}

/// A certificate for `localhost` and its key, as `openssl req -x509` makes them.
fn self_signed(folder: &Path, name: &str, until_year: i32) -> (PathBuf, PathBuf) {
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();

    let files = (
        folder.join(format!("{name}.crt")),
        folder.join(format!("{name}.key")),
    );
    fs::write(&files.0, params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(&files.1, key.serialize_pem()).unwrap();
    files
}

fn with_tls((certificate, key): &(PathBuf, PathBuf)) -> ServerOptions {
    ServerOptions {
        tls: Some(Tls::load(certificate, key).unwrap()),
        ..Default::default()
    }
}

fn trusting(certificate: &Path) -> ClientOptions {
    ClientOptions {
        ca_file: Some(certificate.into()),
        connect_timeout: Duration::from_secs(60),
        ..Default::default()
    }
}

#[tokio::test]
async fn tls_gives_http2_and_follows_a_renewal() {
    let folder = tempfile::tempdir().unwrap();
    let [live, renewed] = ["live", "renewed"].map(|name| self_signed(folder.path(), name, 3000));
    let first = folder.path().join("first.crt");
    fs::copy(&live.0, &first).unwrap();
    let url = Site::start(with_tls(&live)).await.url("https://localhost");
    let seen = get(trusting(&first), &url).await.unwrap();
    assert!(
        seen.starts_with("HTTP/2.0 \"localhost:") && seen.contains("tls: true"),
        "{seen}"
    );

    fs::rename(&renewed.0, &live.0).unwrap();
    assert!(
        Tls::load(&live.0, &live.1)
            .unwrap_err()
            .to_string()
            .contains("the key does not match the certificate")
    );
    get(trusting(&first), &url)
        .await
        .expect("half a renewal changes nothing");

    fs::rename(&renewed.1, &live.1).unwrap();
    get(trusting(&live.0), &url).await.unwrap();
    assert!(
        get(trusting(&first), &url)
            .await
            .unwrap_err()
            .contains("UnknownIssuer")
    );
}

#[tokio::test]
async fn a_trusted_certificate_needs_the_right_name_and_date() {
    let folder = tempfile::tempdir().unwrap();
    for (year, origin, why) in [
        (3000, "https://127.0.0.1", "not valid for name"),
        (2001, "https://localhost", "expired"),
    ] {
        let files = self_signed(folder.path(), "site", year);
        let error = get(
            trusting(&files.0),
            &Site::start(with_tls(&files)).await.url(origin),
        )
        .await
        .unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn the_filter_sees_every_spelling_of_an_address() {
    let site = Site::start(ServerOptions::default()).await;
    let filtered = |filter: IpFilter| ClientOptions {
        filter: Some(filter),
        ..Default::default()
    };

    for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "127.1"] {
        let refused = get(
            filtered(Arc::new(|ip| !ip.is_loopback())),
            &site.url(&format!("http://{host}")),
        )
        .await;
        assert!(
            refused.unwrap_err().contains("the address filter"),
            "{host}"
        );
    }

    get(
        filtered(Arc::new(|ip| ip.is_ipv4())),
        &site.url("http://localhost"),
    )
    .await
    .unwrap();
    assert_eq!(site.acceptor.requests(), 1);
}

#[tokio::test]
async fn http2_works_without_tls() {
    use hyper_util::{client::legacy, rt::TokioExecutor};
    let client = legacy::Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http::<Body>();
    let url = Site::start(ServerOptions::default())
        .await
        .url("http://127.0.0.1");

    let seen = text(Body::new(client.get(url.parse().unwrap()).await.unwrap()))
        .await
        .unwrap();
    assert!(
        seen.starts_with("HTTP/2.0") && seen.contains("tls: false"),
        "{seen}"
    );
}

#[tokio::test]
async fn a_unix_socket_names_the_user() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("socket");
    Server::new(UnixListener::bind(&path).unwrap(), Default::default())
        .spawn(pages(Arc::default()), &Tasks::new());

    let seen = get(
        ClientOptions {
            unix_socket: Some(path),
            ..Default::default()
        },
        "http://localhost/",
    )
    .await
    .unwrap();

    assert!(
        seen.contains(&format!(
            "uid: Some({})",
            rustix::process::getuid().as_raw()
        )),
        "{seen}"
    );
}

/// What clients send before they make the server wait, and whether a handler sees it.
const WAITING: [(&str, u64); 5] = [
    ("", 0),
    ("GET / HTTP/1.1\r\nHost:", 0),
    ("GET / HTTP/1.1\r\nHost: a\r\n\r\nGET /", 1),
    ("POST /upload HTTP/1.1\r\nContent-Length: 9\r\n\r\nhalf", 1),
    ("GET /endless HTTP/1.1\r\n\r\n", 1),
];
const HELD: &str = "GET /held HTTP/1.1\r\nConnection: close\r\n\r\n";

#[tokio::test]
async fn slow_clients_time_out_and_slow_handlers_do_not() {
    // On a busy machine, even a complete request may time out before the server has read it.
    for header_timeout in [4 * SHORT, 16 * SHORT, 64 * SHORT] {
        let site = Site::start(ServerOptions {
            header_timeout,
            idle_timeout: SHORT,
            stall_timeout: Some(SHORT),
            ..Default::default()
        })
        .await;

        let held = site.send(HELD).await;
        let _slow: Vec<_> = stream::iter(WAITING)
            .then(|(bytes, _)| site.send(bytes))
            .collect()
            .await;

        let sent = ipfs_kit_base::time::now();
        site.until(|seen| seen.requests() >= 4 || sent.elapsed() > header_timeout)
            .await;
        if site.acceptor.requests() < 4 {
            test_support::loudly(&format!("RETRIED: a request took over {header_timeout:?}"));
            continue;
        }

        site.until(|seen| seen.requests() == 4 && seen.connections() == 1)
            .await;

        site.release.notify_one();
        assert!(rest(held).await.unwrap().ends_with("released"));
        return;
    }

    panic!("the server never read all four requests");
}

#[tokio::test]
async fn an_http2_client_that_grants_no_window_times_out() {
    let folder = tempfile::tempdir().unwrap();
    let files = self_signed(folder.path(), "site", 3000);
    let site = Site::start(ServerOptions {
        stall_timeout: Some(4 * SHORT),
        ..with_tls(&files)
    })
    .await;

    let unread = open(
        trusting(&files.0),
        &(site.url("https://localhost") + "endless"),
    )
    .await
    .unwrap();

    site.until(|seen| seen.in_flight() == 0).await;
    assert!(text(unread.into_body()).await.is_err());
}

#[tokio::test]
async fn slow_clients_lock_nobody_out() {
    for (bytes, requests) in WAITING {
        let site = Site::start(ServerOptions {
            max_connections: 4,
            header_timeout: Duration::from_secs(600),
            ..Default::default()
        })
        .await;

        let held = site.send(HELD).await;
        let mut slow = Vec::new();
        for count in 0..12 {
            site.until(|seen| seen.requests() == 1 + count * requests)
                .await;
            slow.push(site.send(bytes).await);
        }

        get(ClientOptions::default(), &site.url("http://127.0.0.1"))
            .await
            .expect(bytes);
        site.until(|seen| seen.connections() <= 4).await;

        site.release.notify_one();
        assert!(rest(held).await.unwrap().ends_with("released"), "{bytes}");
    }
}

#[tokio::test]
async fn one_address_cannot_keep_all_connections_busy() {
    let site = Site::start(ServerOptions {
        max_connections: 2,
        ..Default::default()
    })
    .await;
    let _held = [site.send(HELD).await, site.send(HELD).await];
    site.until(|seen| seen.in_flight() == 2).await;
    assert_eq!(rest(site.send("").await).await.unwrap(), "");

    let other = TcpSocket::new_v4().unwrap();
    other.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut other = other.connect(site.address).await.unwrap();
    other
        .write_all(b"GET / HTTP/1.0\r\nHost: a\r\n\r\n")
        .await
        .unwrap();
    assert!(rest(other).await.unwrap().contains("127.0.0.2"));
}

#[tokio::test]
async fn a_drained_acceptor_finishes_its_requests_while_another_serves() {
    let site = Site::start(ServerOptions::default()).await;
    let idle = site.send("").await;
    let held = site.send("GET /held HTTP/1.1\r\n\r\n").await;
    site.until(|seen| seen.in_flight() == 1).await;
    site.server
        .clone()
        .spawn(pages(Arc::default()), &site.tasks);

    let (finished, ()) = tokio::join!(site.acceptor.drain(Duration::from_secs(60)), async {
        assert_eq!(rest(idle).await.unwrap(), "");
        get(ClientOptions::default(), &site.url("http://127.0.0.1"))
            .await
            .unwrap();
        site.release.notify_one();
        assert!(rest(held).await.unwrap().ends_with("released"));
    });
    assert!(finished && site.acceptor.requests() == 1);
}

#[tokio::test]
async fn requests_that_do_not_finish_are_cut() {
    for by_drain in [true, false] {
        let site = Site::start(ServerOptions::default()).await;
        let held = site.send(HELD).await;
        site.until(|seen| seen.in_flight() == 1).await;

        if by_drain {
            assert!(!site.acceptor.drain(SHORT).await);
        } else {
            assert!(site.tasks.shutdown(Duration::from_secs(60)).await);
        }
        assert_eq!(rest(held).await.unwrap(), "");
    }
}

#[tokio::test]
async fn a_broken_stream_resets_an_http_1_0_client() {
    let site = Site::start(ServerOptions::default()).await;
    assert!(
        rest(site.send("GET /whole HTTP/1.0\r\n\r\n").await)
            .await
            .unwrap()
            .len()
            > 3 * 65_536
    );

    let broken = rest(site.send("GET /broken HTTP/1.0\r\n\r\n").await).await;
    assert_eq!(broken.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn websockets_and_tunnels_are_upgraded() {
    let site = Site::start(ServerOptions {
        tunnels: true,
        ..Default::default()
    })
    .await;
    let (mut socket, _) =
        tokio_tungstenite::client_async("ws://localhost/echo", site.send("").await)
            .await
            .unwrap();
    socket.send("hello".into()).await.unwrap();
    assert_eq!(socket.next().await.unwrap().unwrap(), "hello".into());

    let tunnel = site
        .send("CONNECT a.invalid:80 HTTP/1.1\r\n\r\nGET / HTTP/1.0\r\nHost: inner\r\n\r\n")
        .await;
    let seen = rest(tunnel).await.unwrap();
    assert!(
        seen.starts_with("HTTP/1.1 200") && seen.contains("HTTP/1.0 \"inner\""),
        "{seen}"
    );
}
