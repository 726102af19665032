//! The life of a token: creation, use, expiry and revocation, and the traces that it leaves.

use std::{fs, io, os::unix::fs::PermissionsExt};

use axum::{body::Body, extract::Request};
use futures::{SinkExt, channel::mpsc};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde_json::{Value, json};

use super::{REQUIRED, begin, call, expect, local, remote, start, token, try_start};
use crate::common::{ABSENT, FORM, eventually, http, until};

const ID: &str = "POST /api/v0/id";

#[test]
fn tokens_and_revocations_survive_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    local(&repo, "init").unwrap();

    let created: Value = serde_json::from_str(
        &local(&repo, "auth create early --scope read --format json").unwrap(),
    )
    .unwrap();
    let early = created["token"].as_str().unwrap();
    assert!(
        local(&repo, "auth create early --scope admin")
            .unwrap_err()
            .contains("exists")
    );

    let daemon = start(folder.path(), &[REQUIRED]);
    let late = token(&daemon, "read");
    let admin = token(&daemon, "admin");
    let basic = format!(
        "Basic {}",
        data_encoding::BASE64.encode(format!("anyone:{early}").as_bytes())
    );
    assert_eq!(http(&daemon, ID, &[("Authorization", &basic)], "").0, 200);

    remote(&daemon.api, &admin, "auth revoke early").unwrap();
    assert_eq!(
        remote(&daemon.api, &admin, &format!("auth revoke {admin}")).unwrap(),
        "revoked admin"
    );
    assert_eq!(
        [early, &late, &admin].map(|token| call(&daemon, token, ID, "").0),
        [401, 200, 401]
    );

    daemon.kill();
    assert_eq!(
        local(&repo, "auth list").unwrap(),
        "read  read  never expires"
    );
    let daemon = start(folder.path(), &[REQUIRED]);
    assert_eq!(
        [early, &late, &admin].map(|token| call(&daemon, token, ID, "").0),
        [401, 200, 401]
    );

    daemon.stop();
    fs::write(repo.join("api-tokens.json"), "{").unwrap();
    assert!(
        try_start(folder.path(), &[REQUIRED])
            .err()
            .unwrap()
            .contains("api-tokens.json is damaged")
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn revocation_and_expiry_end_open_requests() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[REQUIRED]);
    local(&daemon.repo, "cluster init").unwrap();

    let brief = local(&daemon.repo, "auth create brief --scope read --ttl 2s").unwrap();
    let cat = format!("POST /api/v0/cat?arg={ABSENT}&timeout=0");
    let mut expiring = begin(&daemon, &cat, &format!("Authorization: Bearer {brief}"));

    let read = token(&daemon, "read");
    let bearer = format!("Authorization: Bearer {read}");
    let mut waiting = begin(&daemon, &format!("{cat}&request-id=mine"), &bearer);
    let mut stream = begin(&daemon, "GET /api/v2/cluster/alerts/events", &bearer);
    expect(&mut stream, "checked");
    until("cat waits", || {
        call(&daemon, &read, "GET /api/v2/waits?request-id=mine", "")
            .2
            .contains(ABSENT)
    });

    local(&daemon.repo, "auth revoke read").unwrap();
    expect(&mut stream, "x-stream-error: 401");
    expect(&mut waiting, "HTTP/1.1 401");
    expect(&mut expiring, "HTTP/1.1 401");

    until("it is listed as expired", || {
        local(&daemon.repo, "auth list")
            .unwrap()
            .contains("expired")
    });
    assert_eq!(call(&daemon, &brief, ID, "").0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_an_upload_whose_reply_is_not_read() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[REQUIRED]);

    let (mut upload, body) = mpsc::channel::<io::Result<String>>(1);
    let request = Request::post(format!(
        "http://127.0.0.1:{}/api/v0/add?progress=true",
        daemon.api_port()
    ))
    .header(
        "Authorization",
        format!("Bearer {}", token(&daemon, "write")),
    )
    .header(FORM.0, FORM.1);
    let part = |name: &str| {
        format!(
            "\r\n--xyz\r\nContent-Disposition: form-data; name=file; filename={name}\r\n\r\n{name}"
        )
    };
    upload
        .send(Ok(part("early") + &part("late")))
        .await
        .unwrap();

    // With this window the daemon stops polling the reply.
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(0)
        .build_http();
    let _reply = client
        .request(request.body(Body::from_stream(body)).unwrap())
        .await
        .unwrap();

    local(&daemon.repo, "auth revoke write").unwrap();
    let _ = upload.send(Ok("\r\n--xyz--\r\n".into())).await;
    drop(upload);

    // An add that begins later is not pinned sooner.
    let later = local(&daemon.repo, "add -q -").unwrap();
    assert_eq!(
        local(&daemon.repo, "pin ls -q --type recursive").unwrap(),
        later
    );
}

#[test]
fn a_revocation_that_cannot_be_saved_holds_and_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[REQUIRED]);
    let read = token(&daemon, "read");
    let obstacle = daemon.repo.join("api-tokens.tmp");
    fs::create_dir(&obstacle).unwrap();

    assert!(
        local(&daemon.repo, "auth revoke read")
            .unwrap_err()
            .contains("only until the daemon stops")
    );
    assert_eq!(call(&daemon, &read, ID, "").0, 401);

    fs::remove_dir(&obstacle).unwrap();
    local(&daemon.repo, "auth revoke read").unwrap();
}

#[test]
fn on_loopback_a_token_is_optional_but_binding() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[]);
    let write = token(&daemon, "write");
    assert_eq!(
        ["", "of-a-proxy", "ipka_0", &write].map(|token| call(&daemon, token, ID, "").0),
        [200, 200, 401, 403]
    );
}

#[test]
fn one_scope_is_enough_for_its_commands() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[REQUIRED]);
    let file = folder.path().join("words");
    local(&daemon.repo, "cluster init").unwrap();
    fs::write(&file, "three short words").unwrap();
    let [read, write, tasks] = ["read", "write", "tasks"].map(|scope| token(&daemon, scope));

    let cid = remote(&daemon.api, &write, &format!("add -q {}", file.display())).unwrap();
    remote(&daemon.api, &write, &format!("pin add {cid}")).unwrap();
    remote(
        &daemon.api,
        &write,
        &format!("cluster pin add {cid} --copies 1"),
    )
    .unwrap();
    remote(
        &daemon.api,
        &tasks,
        &format!("task submit word-count {cid} --wait"),
    )
    .unwrap();
    assert_eq!(
        remote(&daemon.api, &read, &format!("cat {cid}")).unwrap(),
        "three short words"
    );

    assert!(
        remote(&daemon.api, &read, &format!("unpin {cid}"))
            .unwrap_err()
            .contains("needs the scope write")
    );
    assert!(
        remote(&daemon.api, "", "id")
            .unwrap_err()
            .contains("IPFS_KIT_API_TOKEN")
    );

    let utf16 = format!("\u{feff}{read}\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for saved in [format!("{read}\n").into_bytes(), utf16] {
        fs::write(&file, saved).unwrap();
        remote(
            &daemon.api,
            "overridden",
            &format!("id --api-token-file {}", file.display()),
        )
        .unwrap();
    }
}

#[test]
fn changes_are_audited_and_secrets_appear_nowhere() {
    let folder = tempfile::tempdir().unwrap();
    let logging = [
        REQUIRED,
        ("IPFS_KIT_LOG", "debug"),
        ("IPFS_KIT_LOGGING_FILE", "daemon.log"),
    ];
    let daemon = start(folder.path(), &logging);
    let write = token(&daemon, "write");
    let admin = token(&daemon, "admin");

    let mut seen = String::new();
    for (token, request, body) in [
        (
            &write,
            "POST /api/v0/files/mkdir?arg=/a%0Ab&name=ignored".to_owned(),
            String::new(),
        ),
        (&write, "POST /api/v0/repo/gc".into(), String::new()),
        (
            &write,
            format!("POST /api/v0/pin/rm?arg={write}"),
            String::new(),
        ),
        (&admin, format!("GET /{admin}"), String::new()),
        (&admin, "GET /metrics".into(), String::new()),
        (&admin, "GET /api/v2/auth/tokens".into(), String::new()),
        (
            &admin,
            "POST /api/v2/auth/tokens/revoke".into(),
            json!({"name": write}).to_string(),
        ),
        (&write, ID.into(), String::new()),
    ] {
        seen += &call(&daemon, token, &request, &body).2;
    }

    let abandoned = begin(
        &daemon,
        &format!("POST /api/v0/pin/add?arg={ABSENT}"),
        &format!("Authorization: Bearer {admin}"),
    );
    until("the pin waits", || {
        call(&daemon, &admin, "GET /api/v2/waits", "")
            .2
            .contains(ABSENT)
    });
    drop(abandoned);

    let audit = || {
        fs::read_to_string(daemon.repo.join("audit.log"))
            .ok()
            .filter(|log| log.contains(ABSENT))
    };
    let log = eventually("the abandoned request is logged", audit);
    let lines = log
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let lines: Value = lines
        .map(|line| json!(["token", "from", "path", "subject", "status"].map(|key| &line[key])))
        .collect();

    let expected = json!([
        [null, "socket", "/api/v2/auth/tokens", {"name": "write", "scopes": ["write"]}, 200],
        [null, "socket", "/api/v2/auth/tokens", {"name": "admin", "scopes": ["admin"]}, 200],
        ["write", "127.0.0.1", "/api/v0/files/mkdir", {"arg": ["/a\nb"]}, 200],
        ["write", "127.0.0.1", "/api/v0/repo/gc", {}, 403],
        ["write", "127.0.0.1", "/api/v0/pin/rm", {"arg": ["[secret]"]}, 500],
        ["admin", "127.0.0.1", "/api/v2/auth/tokens/revoke", {"name": "[secret]"}, 200],
        ["admin", "127.0.0.1", "/api/v0/pin/add", {"arg": [ABSENT]}, null],
    ]);
    assert_eq!(lines, expected);

    seen += &remote(&daemon.api, &write, "id --verbose").unwrap_err();
    seen += &remote(&daemon.api, "", &format!("id --api-token-file {admin}")).unwrap_err();

    let repo = daemon.stop();
    for name in ["audit.log", "api-tokens.json"] {
        assert_eq!(
            fs::metadata(repo.join(name)).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }

    seen.extend(
        ["audit.log", "api-tokens.json", "daemon.log"]
            .map(|name| fs::read_to_string(repo.join(name)).unwrap()),
    );
    assert!(
        !seen.contains(&write[5..25]) && !seen.contains(&admin[5..25]),
        "{seen}"
    );
}
