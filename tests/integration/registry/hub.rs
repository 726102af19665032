//! The routes of Hugging Face's Hub, and imports from a Hub and a bucket.
//! `sdk/python/tests/frameworks` has the real libraries and a real model.

use std::{
    process::Output,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use axum::{
    Json, Router,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Redirect},
    routing::get,
};
use serde_json::{Value, json};

use super::follow::Work;
use crate::{
    common::{Daemon, http, http_json, noise, stderr_of, write_file},
    s3_server,
};

const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";

fn header<'a>(head: &'a str, name: &str) -> &'a str {
    let mut lines = head.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_default()
}

fn paths(listing: &Value) -> Vec<&str> {
    let entries = listing.as_array().unwrap().iter();
    entries
        .map(|entry| entry["path"].as_str().unwrap())
        .collect()
}

#[test]
fn versions_are_served_as_repositories() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let work = Work::new(&daemon, scratch.path().join("work"), "a=first deep/b=2");
    work.ok("push acme/pets --alias old");
    work.write("a=second");
    work.ok("push acme/pets");

    let api = "/hf/api/datasets/acme/pets";
    let first = http_json(&daemon, &format!("GET {api}/revision/old"), "");
    assert_eq!(first["siblings"][1]["rfilename"], "deep/b");
    let tree = http_json(&daemon, &format!("GET {api}/tree/main?recursive=True"), "");
    assert_eq!(paths(&tree), ["a", "deep", "deep/b"]);
    let (_, _, info) = http(
        &daemon,
        &format!("POST {api}/paths-info/1"),
        &[],
        "paths=deep%2Fb&paths=no",
    );
    assert_eq!(paths(&serde_json::from_str(&info).unwrap()), ["deep/b"]);

    let refs = http_json(&daemon, &format!("GET {api}/refs"), "");
    assert_eq!(refs["tags"][0]["targetCommit"], first["sha"]);
    let commits = http_json(&daemon, &format!("GET {api}/commits/main"), "");
    assert_eq!(commits[0]["id"], refs["branches"][0]["targetCommit"]);
    assert_eq!(commits[1]["id"], first["sha"]);
    for (name, status) in [("pets", 200), ("none", 404)] {
        let request = format!("GET /hf/api/datasets/acme/{name}/auth-check");
        assert_eq!(http(&daemon, &request, &[], "").0, status);
    }

    let files = "/hf/datasets/acme/pets/resolve";
    let commit = first["sha"].as_str().unwrap();
    for (revision, text) in [("main", "second"), ("1", "first"), (commit, "first")] {
        assert_eq!(
            http(&daemon, &format!("GET {files}/{revision}/a"), &[], "").2,
            text
        );
    }
    let (_, head, _) = http(&daemon, &format!("HEAD {files}/old/a"), &[], "");
    assert_eq!(
        [
            header(&head, "x-repo-commit"),
            header(&head, "content-length")
        ],
        [commit, "5"]
    );
    let (status, _, part) = http(
        &daemon,
        &format!("GET {files}/main/a"),
        &[("Range", "bytes=2-")],
        "",
    );
    assert_eq!((status, part.as_str()), (206, "cond"));

    for (path, code) in [
        ("/hf/acme/pets/resolve/main/a", "reponotfound"),
        ("/hf/datasets/acme/pets/resolve/9/a", "revisionnotfound"),
        ("/hf/datasets/acme/pets/resolve/main/a/b", "entrynotfound"),
        (
            "/hf/api/datasets/acme/pets/tree/main/absent",
            "entrynotfound",
        ),
    ] {
        let (status, head, _) = http(&daemon, &format!("GET {path}"), &[], "");
        assert_eq!(
            (status, header(&head, "x-error-code")),
            (404, code),
            "{path}"
        );
    }

    let token = daemon.json(&["auth", "create", "ci", "--scope", "tasks"]);
    let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
    assert_eq!(
        http(
            &daemon,
            &format!("GET {api}"),
            &[("Authorization", &bearer)],
            ""
        )
        .0,
        403
    );
}

/// Serves `routes` on loopback until the runtime is dropped; returns their URL.
fn serve(runtime: &tokio::runtime::Runtime, routes: Router) -> String {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"));
    let listener = listener.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(axum::serve(listener, routes).into_future());
    url
}

fn import(daemon: &Daemon, endpoint: &str, args: &[&str]) -> Output {
    let mut command = daemon.command();
    command.env("HF_TOKEN", "hf_secret");
    command.envs([
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ]);
    command.args([
        "--format",
        "json",
        "model",
        "push",
        "net",
        "--endpoint",
        endpoint,
    ]);
    command.args(args).output().unwrap()
}

#[test]
fn an_import_from_a_hub_checks_the_bytes_and_keeps_the_token_from_other_hosts() {
    // Of `hello` as a Git blob, and of `weights`.
    const GIT_ID: &str = "b6fc4c620b67d95f953a5c1c1230aaab5db5a1b0";
    const SHA_256: &str = "9a129038d9a00aed0cf6a7ea059ca50a813449061ab87848cf1a13eafdf33b2c";

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let is_damaged = Arc::new(AtomicBool::new(true));
    let damage = is_damaged.clone();
    let weights = move |headers: HeaderMap| async move {
        assert!(!headers.contains_key("authorization"));
        if damage.load(Ordering::Relaxed) {
            "weighty"
        } else {
            "weights"
        }
    };
    let other_host = serve(&runtime, Router::new().route("/blob", get(weights)));

    let revision = |headers: HeaderMap| async move {
        match headers.get("authorization") {
            Some(token) if token == "Bearer hf_secret" => {
                Json(json!({"sha": COMMIT})).into_response()
            }
            _ => StatusCode::UNAUTHORIZED.into_response(),
        }
    };
    let first_page = json!([
        {"type": "file", "path": "config", "size": 5, "oid": GIT_ID},
        {"type": "file", "path": "unwanted.h5", "size": 5, "oid": GIT_ID},
    ]);
    let second_page =
        json!([{"type": "file", "path": "a b/w", "size": 7, "lfs": {"oid": SHA_256}}]);
    let files = format!("/acme/net/resolve/{COMMIT}");
    let routes = Router::new()
        .route("/api/models/acme/net/revision/main", get(revision))
        .route(
            &format!("/api/models/acme/net/tree/{COMMIT}"),
            get(|| async { ([("link", r#"</more>; rel="next""#)], Json(first_page)) }),
        )
        .route("/more", get(|| async { Json(second_page) }))
        .route(&format!("{files}/config"), get(|| async { "hello" }))
        .route(&format!("{files}/unwanted.h5"), get(|| async { "hello" }))
        .route(
            &format!("{files}/a%20b/w"),
            get(move || async move { Redirect::temporary(&format!("{other_host}/blob")) }),
        );
    let hub = serve(&runtime, routes);

    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let args = ["hf://acme/net", "--ignore", "*.h5"];
    let refusal = String::from_utf8(import(&daemon, &hub, &args).stderr).unwrap();
    assert!(
        refusal.contains("a b/w: its bytes do not have the checksum"),
        "{refusal}"
    );
    assert_eq!(daemon.json(&["model", "ls"])["versions"], json!([]));

    is_damaged.store(false, Ordering::Relaxed);
    let output = import(&daemon, &hub, &args);
    assert!(output.status.success(), "{output:?}");
    let version: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        version["params"]["source"],
        format!("hf://acme/net@{COMMIT}")
    );

    // Code that pins the Hub's commit finds the version.
    let (_, head, body) = http(
        &daemon,
        &format!("GET /hf/net/resolve/{COMMIT}/a%20b/w"),
        &[],
        "",
    );
    assert_eq!(
        (header(&head, "x-repo-commit"), body.as_str()),
        (COMMIT, "weights")
    );

    // The libraries would remember these answers of a partial import as the Hub's.
    let answers = || {
        let tree = format!("GET /hf/api/models/net/tree/{COMMIT}?recursive=True");
        let absent = format!("HEAD /hf/net/resolve/{COMMIT}/vocab.txt");
        [tree, absent].map(|request| {
            let (status, head, _) = http(&daemon, &request, &[], "");
            (status, header(&head, "x-repo-commit") == COMMIT)
        })
    };
    assert_eq!(answers(), [(404, false), (404, false)]);
    for args in [&args[..1], &args] {
        assert!(import(&daemon, &hub, args).status.success());
        assert_eq!(answers(), [(200, true), (404, true)]);
    }
}

#[test]
fn an_import_waits_for_the_rate_limit_and_reuses_a_redirect() {
    const RANGES: usize = 10;
    const RANGE_BYTES: usize = 8 << 20;

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let zeros = get(|| async { (StatusCode::PARTIAL_CONTENT, vec![0; RANGE_BYTES]) });
    let other_host = serve(&runtime, Router::new().route("/blob", zeros));

    let has_limited = Arc::new(AtomicBool::new(false));
    let listing = move || async move {
        if has_limited.swap(true, Ordering::Relaxed) {
            Json(json!([{"type": "file", "path": "w", "size": RANGES * RANGE_BYTES}]))
                .into_response()
        } else {
            let limit = [("ratelimit", r#""api";r=0;t=1"#)];
            (StatusCode::TOO_MANY_REQUESTS, limit).into_response()
        }
    };
    let resolved = Arc::new(AtomicUsize::new(0));
    let counter = resolved.clone();
    let resolve = move || async move {
        counter.fetch_add(1, Ordering::Relaxed);
        Redirect::temporary(&format!("{other_host}/blob"))
    };
    let routes = Router::new()
        .route(
            "/api/models/acme/net/revision/feature%2Fx",
            get(|| async { Json(json!({"sha": COMMIT})) }),
        )
        .route(&format!("/api/models/acme/net/tree/{COMMIT}"), get(listing))
        .route(&format!("/acme/net/resolve/{COMMIT}/w"), get(resolve));
    let hub = serve(&runtime, routes);

    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let output = import(&daemon, &hub, &["hf://acme/net@feature%2Fx"]);
    assert!(output.status.success(), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("the import continues in 2 s"), "{said}");
    assert!(resolved.load(Ordering::Relaxed) < RANGES);
}

#[test]
fn the_variables_for_loading_from_a_node_do_not_misdirect_an_import() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let name_token = |headers: HeaderMap| async move {
        let token = headers["authorization"].to_str().unwrap().to_owned();
        (StatusCode::NOT_FOUND, [("x-error-message", token)])
    };
    let hub = serve(&runtime, Router::new().fallback(name_token));

    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let token = daemon.json(&["auth", "create", "reader", "--scope", "read"]);
    write_file(&scratch.path().join("huggingface/token"), "hf_saved\n");
    let refusal = |args: &[&str]| {
        let mut command = daemon.command();
        command.env("HF_ENDPOINT", format!("{}/hf", daemon.api));
        command.env("HF_TOKEN", token["token"].as_str().unwrap());
        command.env("XDG_CACHE_HOME", scratch.path());
        command.env_remove("HF_HOME").env_remove("HF_TOKEN_PATH");
        command.args(["model", "push", "net", "hf://acme/net"]);
        stderr_of(command.args(args).output().unwrap())
    };

    assert!(refusal(&[]).contains("HF_ENDPOINT names an ipfs-kit node"));
    assert!(refusal(&["--endpoint", &hub]).contains("Bearer hf_saved"));
}

#[test]
fn an_import_from_a_bucket_has_the_cid_of_a_push_of_the_same_files() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let server = s3_server::Server::start();
    let local = scratch.path().join("local");

    let files = [
        ("a/b/large", noise(1, 9 << 20)),
        ("a.txt", b"1".to_vec()),
        ("a/empty", Vec::new()),
    ];
    for (name, bytes) in files {
        write_file(&local.join(name), &bytes);
        server
            .objects()
            .insert(format!("data/{name}"), bytes.into());
    }
    for key in ["data/a/", "data/marked/", "data/.hidden", "database"] {
        server.objects().insert(key.into(), Default::default());
    }

    let output = import(&daemon, &server.url, &["s3://bucket/data"]);
    assert!(output.status.success(), "{output:?}");
    let version: Value = serde_json::from_slice(&output.stdout).unwrap();
    let pushed = daemon.json(&["model", "push", "local", local.to_str().unwrap()]);
    assert_eq!(version["cid"], pushed["cid"]);
    assert_eq!(version["params"]["source"], "s3://bucket/data");
    assert!(
        version["warnings"][0]
            .as_str()
            .unwrap()
            .contains("hidden files: .hidden;")
    );
}

#[test]
fn an_import_names_the_keys_that_it_cannot_read_and_can_leave_them_out() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let server = s3_server::Server::start();
    let archived = format!("old{}", s3_server::ARCHIVED);
    for (key, bytes) in [
        ("d", ""),
        ("d/", "mark"),
        ("d/f", "file"),
        ("logs//a.txt", "log"),
        (&archived, "cold"),
    ] {
        server.objects().insert(format!("data/{key}"), bytes.into());
    }

    let without = |ignored: &[&str]| {
        let rules = ignored.iter().flat_map(|rule| ["--ignore", rule]);
        let args = Vec::from_iter(["s3://bucket/data"].into_iter().chain(rules));
        import(&daemon, &server.url, &args)
    };
    let error = stderr_of(without(&[]));
    assert!(error.contains("logs//a.txt"), "{error}");
    let error = stderr_of(without(&["/logs"]));
    assert!(
        error.contains(&archived) && error.contains("Glacier"),
        "{error}"
    );

    let output = without(&["/logs", &archived]);
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("mark folders: d/"));
    assert_eq!(daemon.text(&["cat", "model:net/d/f"]), "file");
}

#[test]
fn a_public_bucket_is_imported_without_a_key() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let server = s3_server::Server::start();
    server.objects().insert("data/a".into(), "public".into());

    daemon.json_line(&format!(
        "model push net s3://bucket/data --endpoint {}",
        server.url
    ));
    assert_eq!(daemon.text(&["cat", "model:net/a"]), "public");
}

#[test]
fn an_import_finds_the_server_as_amazons_tools_do() {
    let scratch = tempfile::tempdir().unwrap();
    let daemon = super::alone(scratch.path(), "repo");
    let server = s3_server::Server::start();
    server.objects().insert("data/a".into(), "1".into());
    let key = write_file(&scratch.path().join("key"), s3_server::KEY);
    let profile = format!("[default]\nendpoint_url = {}\n", server.url);
    let config = write_file(&scratch.path().join("config"), profile);

    for (variable, value) in [
        ("AWS_ENDPOINT_URL_S3", &server.url),
        ("AWS_CONFIG_FILE", &config),
    ] {
        let mut command = daemon.command();
        command.env("AWS_SHARED_CREDENTIALS_FILE", &key);
        command.env("AWS_PROFILE", "default").env(variable, value);
        command.args(["dataset", "push", "d", "s3://bucket/data"]);
        let output = command.args(["--region", "garage"]).output().unwrap();
        assert!(output.status.success(), "{variable}: {output:?}");
    }
}
