//! The daemon's side of the dashboard: its files, `ui`, and the routes made for it. `ui/check.sh`
//! tests the pages.

use std::{collections::BTreeSet, io::Read};

use serde_json::{Value, json};

use crate::common::{Daemon, Start, eventually, http, http_bytes, ok_on};

const REQUIRED: (&str, &str) = ("IPFS_KIT_API_AUTH", "required");

fn start(env: &[(&str, &str)]) -> (tempfile::TempDir, Daemon) {
    let folder = tempfile::tempdir().unwrap();
    let extra = vec!["--gateway", "127.0.0.1:0"];
    let start = Start {
        namespace: "dashboard",
        env: env.to_vec(),
        extra,
        ..Start::default()
    };
    let daemon = Daemon::start(&folder.path().join("repo"), &start);
    (folder, daemon)
}

/// Runs a command through the repo's socket, which needs no token.
fn run(daemon: &Daemon, args: &[&str]) -> String {
    ok_on(&daemon.repo, args).trim().to_owned()
}

fn get(daemon: &Daemon, path: &str, headers: &[(&str, &str)]) -> Value {
    let (status, _, body) = http(daemon, &format!("GET {path}"), headers, "");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[test]
fn the_files_need_no_token_and_are_small_and_cached() {
    let (_folder, daemon) = start(&[REQUIRED]);
    assert_eq!(
        run(&daemon, &["ui"]),
        format!("http://127.0.0.1:{}/ui/", daemon.api_port())
    );

    let mut compressed = 0;
    for file in ["", "app.js", "app.css", "icon.svg"] {
        let request = format!("GET /ui/{file}");
        // As by a link on another site.
        let (status, head, plain) =
            http_bytes(&daemon, &request, &[("Sec-Fetch-Site", "cross-site")], "");
        assert!(
            status == 200 && head.contains("default-src 'none'") && !head.contains("unsafe"),
            "{head}"
        );

        let gzipped = http_bytes(&daemon, &request, &[("Accept-Encoding", "br, gzip")], "").2;
        let mut unpacked = vec![];
        flate2::read::GzDecoder::new(&gzipped[..])
            .read_to_end(&mut unpacked)
            .unwrap();
        assert!(unpacked == plain, "{file}");
        compressed += gzipped.len();

        let etag = head
            .lines()
            .find_map(|line| line.strip_prefix("etag: w/"))
            .unwrap();
        assert_eq!(
            http(
                &daemon,
                &request,
                &[("If-None-Match", &format!("W/{etag}"))],
                ""
            )
            .0,
            304
        );
    }
    assert!(compressed < 200_000, "{compressed}");

    assert!(
        http(&daemon, "GET /ui", &[], "")
            .1
            .contains("location: ui/")
    );
    assert_eq!(http(&daemon, "GET /ui/other", &[], "").0, 401);
}

#[test]
fn a_session_has_the_scopes_of_its_token() {
    let (_folder, daemon) = start(&[REQUIRED]);
    let [tasks, admin] = ["tasks", "admin"].map(|scope| {
        let token = run(&daemon, &["auth", "create", scope, "--scope", scope]);
        get(
            &daemon,
            "/api/v2/session",
            &[("Authorization", &format!("Bearer {token}"))],
        )
    });

    assert_eq!(
        (&tasks["token"], &tasks["scopes"]),
        (&json!("tasks"), &json!(["tasks"]))
    );
    assert!(
        admin["scopes"]
            .as_array()
            .unwrap()
            .contains(&json!("write")),
        "{admin}"
    );
    assert_eq!(
        admin["gateway"],
        std::fs::read_to_string(daemon.repo.join("gateway")).unwrap()
    );
}

#[test]
fn pages_have_each_local_pin_once() {
    let (folder, daemon) = start(&[]);
    let file = folder.path().join("file");
    let add = |number: u8| {
        std::fs::write(&file, [number]).unwrap();
        run(&daemon, &["add", "-q", file.to_str().unwrap()])
    };
    let added: BTreeSet<String> = (0..4).map(add).collect();

    let first = get(&daemon, "/api/v2/pins?limit=2", &[]);
    let last = get(
        &daemon,
        &format!(
            "/api/v2/pins?limit=2&after={}",
            first["next"].as_str().unwrap()
        ),
        &[],
    );

    let listed = [&first, &last]
        .into_iter()
        .flat_map(|page| page["pins"].as_array().unwrap());
    assert_eq!(
        listed
            .map(|pin| pin["cid"].as_str().unwrap().to_owned())
            .collect::<BTreeSet<_>>(),
        added
    );
    assert!(last["next"].is_null());
    assert_eq!(http(&daemon, "GET /api/v2/pins?after=x", &[], "").0, 400);
}

#[test]
fn settings_name_their_origin() {
    let (_folder, daemon) = start(&[("IPFS_KIT_API_RATE_LIMIT", "7")]);
    let listed = get(&daemon, "/api/v2/config", &[]);

    for (key, value, origin) in [
        ("api.rate_limit", "7", "$IPFS_KIT_API_RATE_LIMIT"),
        ("api.address", "127.0.0.1:0", "command line"),
        ("gateway.address", "127.0.0.1:0", "--gateway"),
        ("api.auth", "auto", "default"),
    ] {
        let setting = listed["settings"]
            .as_array()
            .unwrap()
            .iter()
            .find(|setting| setting["key"] == key)
            .unwrap();
        assert_eq!(
            (&setting["value"], &setting["origin"]),
            (&json!(value), &json!(origin)),
            "{key}"
        );
    }
}

#[test]
fn the_history_has_what_happened_before_it_is_read() {
    let (folder, daemon) = start(&[]);
    let history = |query: &str| {
        get(&daemon, &format!("/api/v2/history{query}"), &[])["samples"]
            .as_array()
            .unwrap()
            .clone()
    };
    let first = eventually("the first sample", || history("").first().cloned());
    assert_eq!(first["tasks"], Value::Null);

    let file = folder.path().join("file");
    std::fs::write(&file, [7; 5000]).unwrap();
    run(&daemon, &["cluster", "init"]);
    let cid = run(&daemon, &["add", "-q", file.to_str().unwrap()]);
    run(&daemon, &["task", "submit", "word-count", &cid, "--wait"]);

    let has_task = |sample: &Value| sample["tasks"] == json!({"completed": 1, "failed": 0});
    let last = eventually("a sample with the task", || {
        history("").pop().filter(has_task)
    });
    assert!(
        last["stored"].as_u64().unwrap() >= first["stored"].as_u64().unwrap() + 5000,
        "{last}"
    );

    let all = history("");
    assert_eq!(all[0], first);
    assert_eq!(history(&format!("?after={}", first["time_ms"]))[0], all[1]);
    assert_eq!(
        http(&daemon, "GET /api/v2/history?after=noon", &[], "").0,
        400
    );
}
