//! The routes of Hugging Face's Hub, and imports from a Hub and a bucket.
//! `sdk/python/tests/frameworks` has the real libraries and a real model.

use std::{
    process::Output,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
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
    common::{Daemon, http, http_json, noise, write_file},
    s3_server,
};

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
    const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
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
