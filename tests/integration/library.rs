//! The handles of `ipfs_kit::api`. Each subject gets the same checks through a `Node` and through a
//! `Client`.
#![allow(
    clippy::disallowed_methods,
    reason = "the tests spawn tasks as a user of the library does"
)]

use std::{fmt::Debug, fs, path::Path, sync::Arc, time::Duration};

use ipfs_kit::{
    Cid, Client, Node,
    api::{
        Gateway, GatewayOptions, JobState, Jobs, Names, PublishOptions, PushOptions, Registry,
        Version,
    },
    base::{HasKind, Kind},
    cluster::BoxFuture,
    http::{self, ClientError},
    node::{Job, NodeBuilder},
    work::{TaskContext, TaskHandler, TaskResult, WorkError},
};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::timeout,
};

use crate::common::{Daemon, Start};

const JOB_TIMEOUT: Duration = Duration::from_secs(90);

fn builder(repo: &Path) -> NodeBuilder {
    Node::builder()
        .repo(repo)
        .swarm(vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()])
}

fn any_port() -> GatewayOptions {
    GatewayOptions::new("127.0.0.1:0".parse().unwrap())
}

fn start_daemon(repo: &Path) -> Daemon {
    let start = Start {
        namespace: "library",
        extra: vec!["--gateway", "127.0.0.1:0"],
        ..Start::default()
    };
    Daemon::start(repo, &start)
}

#[track_caller]
fn assert_fails(result: Result<impl Debug, ClientError>, kind: Kind) {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
}

async fn add_page(client: &Client) -> Cid {
    let added = client.add_bytes(b"a page\n", &Default::default()).await;
    added.unwrap().cid.parse().unwrap()
}

/// Returns the status and the whole response. Each of `headers` ends with CRLF.
async fn http_get(url: &str, headers: &str) -> (u16, String) {
    let (host, path) = url.trim_start_matches("http://").split_once('/').unwrap();
    let request =
        format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n");
    let mut stream = TcpStream::connect(host).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let status = response.split(' ').nth(1).unwrap().parse().unwrap();
    (status, response)
}

async fn check_names(names: Names, page: Cid) {
    let key = names.create_key("site").await.unwrap();
    assert!(names.keys().await.unwrap().contains(&key));
    names.create_key("site").await.unwrap_err();

    let path = format!("/ipfs/{page}");
    let options = PublishOptions::default()
        .key("site")
        .lifetime(Duration::from_secs(3600))
        .ttl(Duration::from_secs(10));
    let published = names.publish(&path, options.clone()).await.unwrap();
    assert_eq!(published.name, key.id);
    assert_eq!(names.resolve(&key.id).await.unwrap(), path);

    names.remove_key("site").await.unwrap();
    names.publish(&path, options).await.unwrap_err();
}

async fn check_gateway(gateway: Gateway, page: Cid) {
    let url = gateway.url().await.unwrap().unwrap();
    let link = gateway.link(&page.to_string(), None).await.unwrap();
    assert_eq!(link, format!("{url}/ipfs/{page}"));
    assert!(http_get(&link, "").await.1.ends_with("a page\n"));

    let ttl = Some(Duration::from_secs(60));
    assert_fails(gateway.link(&page.to_string(), ttl).await, Kind::Conflict);
}

/// `client` belongs to the same node, and only collects its garbage.
async fn check_registry(datasets: Registry, models: Registry, client: Client) {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let options = || PushOptions::default().cache_folder(at("cache"));
    fs::create_dir(at("in")).unwrap();
    for name in ["in/.env", "in/.zarray", "target"] {
        fs::write(at(name), name).unwrap();
    }
    std::os::unix::fs::symlink(at("target"), at("in/link")).unwrap();

    let first = datasets.push("pets", at("in"), options()).await.unwrap();
    assert_eq!(first.reference, "dataset:pets@1");
    assert!(first.warnings.concat().contains(".env"), "{first:?}");
    let second = datasets
        .push("pets", at("in"), options().hidden(true))
        .await;
    assert_eq!(second.unwrap().number, 2);

    // A version needs neither a pin nor the target of its link.
    fs::remove_file(at("target")).unwrap();
    let mut collection = client.repo_gc(false, false).await.unwrap();
    while collection.next::<Value>().await.unwrap().is_some() {}
    datasets.pull("pets@1", at("out")).await.unwrap();
    assert_eq!(fs::read(at("out/link")).unwrap(), b"target");
    assert!(at("out/.zarray").exists() && !at("out/.env").exists());

    // Refused: mixed versions, a broken link, and a metric that is not a number.
    assert_fails(datasets.pull("pets", at("out")).await, Kind::Conflict);
    assert_fails(
        datasets.push("pets", at("in"), options()).await,
        Kind::Invalid,
    );
    let not_finite = options().metric("loss", f64::NAN);
    assert_fails(
        models.push_cid("net", first.cid, not_finite).await,
        Kind::Invalid,
    );

    let described = options().metric("loss", 0.5).source("dataset:pets@1");
    models.push_cid("net", first.cid, described).await.unwrap();
    let model = models.get("net").await.unwrap();
    assert_eq!(model.metrics["loss"], 0.5);
    assert_eq!(model.sources, ["dataset:pets@1"]);
    assert_eq!(datasets.list().await.unwrap().len(), 1);

    datasets.tag("pets@2", "best").await.unwrap();
    assert_fails(datasets.remove("pets@2").await, Kind::Conflict);
    datasets.untag("pets", "best").await.unwrap();
    datasets.remove("pets@2").await.unwrap();
    assert_fails(datasets.get("pets@2").await, Kind::NotFound);
    assert_eq!(datasets.versions("pets").await.unwrap().len(), 1);
}

// The checks are spawned, which also proves that the handles' futures are `Send`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_has_names_a_gateway_and_datasets() {
    let folder = tempfile::tempdir().unwrap();
    let node = builder(folder.path()).start().await.unwrap();
    let client = Client::in_process(node.clone());
    let page = add_page(&client).await;

    let host = node.clone();
    let starting = tokio::spawn(async move { host.start_gateway(any_port()).await });
    starting.await.unwrap().unwrap();

    tokio::spawn(check_names(node.names(), page)).await.unwrap();
    tokio::spawn(check_gateway(node.gateway(), page))
        .await
        .unwrap();
    tokio::spawn(check_registry(node.datasets(), node.models(), client))
        .await
        .unwrap();

    node.stop().await;
    let datasets = node.datasets();
    let pushed = datasets.push("late", file!(), PushOptions::default());
    assert_fails(pushed.await, Kind::Offline);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_has_names_a_gateway_and_datasets() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start_daemon(&folder.path().join("repo"));
    daemon.ok(&["cluster", "init", "--public"]);
    let client = Client::connect(&daemon.api).unwrap();
    let page = add_page(&client).await;

    check_names(client.names(), page).await;
    check_gateway(client.gateway(), page).await;
    check_registry(client.datasets(), client.models(), client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_remembers_the_copies_of_a_push() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start_daemon(&folder.path().join("repo"));
    daemon.ok(&["cluster", "init"]);
    daemon.status_when("the cluster has all features", |status| {
        status["feature_level"].as_u64() >= Some(7)
    });

    let datasets = Client::connect(&daemon.api).unwrap().datasets();
    let file = folder.path().join("note");
    let options = || PushOptions::default().cache_folder(folder.path().join("cache"));
    let push = async |text: &str, options: PushOptions| {
        fs::write(&file, text).unwrap();
        datasets.push("notes", &file, options).await
    };
    let target_of = |pushed: Result<Version, ClientError>| {
        let id = pushed.unwrap().id;
        daemon.json_line(&format!("cluster pin status {id}"))["target"].take()
    };

    assert_eq!(target_of(push("1", options()).await), 2);
    assert_eq!(target_of(push("2", options().copies(1)).await), 1);
    assert_eq!(target_of(push("3", options()).await), 1);

    assert_fails(push("4", options().copies(0)).await, Kind::Invalid);
    assert_eq!(datasets.versions("notes").await.unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_from_a_moved_folder_says_that_it_was_not_checked() {
    let folder = tempfile::tempdir().unwrap();
    let node = builder(&folder.path().join("repo")).start().await.unwrap();
    let is_unchecked = async |path: &Path, text: &str| {
        fs::write(path.join("a"), text).unwrap();
        let options = PushOptions::default().cache_folder(folder.path().join("cache"));
        let version = node.datasets().push("d", path, options).await.unwrap();
        version.warnings.concat().contains("was not checked")
    };

    let first = folder.path().join("first");
    fs::create_dir(&first).unwrap();
    assert!(!is_unchecked(&first, "1").await);
    assert!(!is_unchecked(&first, "2").await);

    let moved = folder.path().join("moved");
    fs::rename(&first, &moved).unwrap();
    assert!(is_unchecked(&moved, "3").await);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_starts_once_and_stops_with_its_node() {
    let folder = tempfile::tempdir().unwrap();
    let repo = start_daemon(&folder.path().join("repo")).kill();
    let node = builder(&repo).start().await.unwrap();
    assert_eq!(node.gateway().url().await.unwrap(), None);

    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = GatewayOptions::new(taken.local_addr().unwrap());
    node.start_gateway(options).await.unwrap_err();

    let url = node.start_gateway(any_port()).await.unwrap();
    assert_fails(node.start_gateway(any_port()).await, Kind::Conflict);
    assert_eq!(node.gateway().url().await.unwrap(), Some(url));

    // The repo opens again only if the gateway has released the node.
    assert!(node.stop().await);
    drop(node);
    let node = builder(&repo).offline().start().await.unwrap();
    assert_fails(node.start_gateway(any_port()).await, Kind::Offline);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gateway_of_a_private_node_needs_a_link_or_a_token() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start_daemon(&folder.path().join("repo"));
    daemon.ok(&["cluster", "init", "--private"]);
    let created = daemon.json(&["auth", "create", "reader", "--scope", "read"]);
    let token = created["token"].as_str().unwrap();

    let node = builder(&daemon.stop()).start().await.unwrap();
    let page = add_page(&Client::in_process(node.clone()))
        .await
        .to_string();
    let gateway = node.start_gateway(any_port()).await.unwrap();

    let url = format!("{gateway}/ipfs/{page}");
    let bearer = |token: &str| format!("Authorization: Bearer {token}\r\n");
    assert_eq!(http_get(&url, "").await.0, 200);
    assert_eq!(http_get(&url, "Via: 1.1 proxy\r\n").await.0, 401);
    assert_eq!(http_get(&url, &bearer("wrong")).await.0, 401);
    assert_eq!(http_get(&url, &bearer(token)).await.0, 200);

    let link = node.gateway().link(&page, None).await.unwrap();
    assert_eq!(http_get(&link, "").await.0, 200);
    node.stop().await;
}

/// Completes its tasks once the semaphore has a permit.
struct Gated(Arc<Semaphore>);

impl TaskHandler for Gated {
    fn run(&self, context: TaskContext) -> BoxFuture<'static, Result<TaskResult, WorkError>> {
        let gate = self.0.clone();
        Box::pin(async move {
            let _permit = gate.acquire().await.unwrap();
            context.output("done").await
        })
    }
}

async fn check_jobs(jobs: Jobs, input: Cid, gate: Arc<Semaphore>) {
    let id = jobs.submit(&Job::new("gated", input)).await.unwrap();
    assert_eq!(jobs.status(&id).await.unwrap().state, JobState::Running);
    jobs.cancel(&id).await.unwrap();
    assert_eq!(jobs.wait(&id).await.unwrap().state, JobState::Cancelled);

    gate.add_permits(1);
    jobs.retry(&id).await.unwrap();
    let status = jobs.wait(&id).await.unwrap();
    assert_eq!(status.state, JobState::Completed, "{status:?}");
    assert!(status.result.is_some());
    assert_eq!(jobs.list().await.unwrap()[0].id, id);

    jobs.remove(&id).await.unwrap();
    assert_fails(jobs.wait(&id).await, Kind::NotFound);
    gate.acquire().await.unwrap().forget();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow; .ci/run long runs it"]
async fn a_node_and_a_client_control_detached_jobs() {
    let folder = tempfile::tempdir().unwrap();
    let gate = Arc::new(Semaphore::new(0));
    let builder = builder(folder.path()).task_handler("gated", Gated(gate.clone()));
    let node = builder.start().await.unwrap();
    node.online().unwrap().cluster.init().await.unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::connect(&listener.local_addr().unwrap().to_string()).unwrap();
    http::serve(listener, http::router(node.clone()), node.tasks());
    let input = add_page(&client).await;

    for jobs in [node.jobs(), client.jobs()] {
        let checking = tokio::spawn(check_jobs(jobs, input, gate.clone()));
        timeout(JOB_TIMEOUT, checking).await.unwrap().unwrap();
    }

    // A wait does not outlive its node.
    let jobs = node.jobs();
    let id = jobs.submit(&Job::new("gated", input)).await.unwrap();
    node.stop().await;
    timeout(JOB_TIMEOUT, jobs.wait(&id))
        .await
        .unwrap()
        .unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_in_the_middle_of_a_response_keeps_its_kind() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start_daemon(&folder.path().join("repo"));
    let file = folder.path().join("large");
    fs::write(
        &file,
        Vec::from_iter((0..1_000_000u32).flat_map(u32::to_be_bytes)),
    )
    .unwrap();
    let cid = daemon.text(&["add", "-q", "--pin=false", file.to_str().unwrap()]);
    let leaves = daemon.text(&["refs", cid.trim()]);
    daemon.ok(&["block", "rm", leaves.lines().last().unwrap()]);

    let client = Client::connect(&daemon.api).unwrap().offline();
    let mut reply = client.cat(cid.trim(), 0, None).await.unwrap();
    let reading = async {
        while reply.next().await?.is_some() {}
        Ok(())
    };

    assert_fails(reading.await, Kind::NotFound);
}
