//! Every route of the table with every kind of caller, and the statuses of `/api/v2`.

use serde_json::{Value, json};

use super::{REQUIRED, call, local, probes::PROBES, start, token};
use crate::common::{ABSENT, Daemon};

/// Words in the paths of routes that touch the daemon's files, keys or settings, or dial a given
/// address.
const FOR_ADMINS: &[&str] = &[
    "/auth/",
    "/key/",
    "/config",
    "/log/",
    "/shutdown",
    "/bootstrap",
    "/repo/import",
    "/repo/export",
    "/cluster/backup",
    "/cluster/token",
    "/swarm/connect",
    "/name/publish",
    "/restart",
    "/files/chroot",
];
/// Last words of paths that change something.
const CHANGES: &[&str] = &[
    "add", "rm", "put", "write", "import", "cp", "mv", "pub", "gc", "run", "cancel", "update",
];

/// Each operation as `METHOD /PATH`, with its scopes.
pub(super) fn operations(daemon: &Daemon, token: &str) -> Vec<(String, Vec<String>)> {
    let document: Value =
        serde_json::from_str(&call(daemon, token, "GET /openapi.json", "").2).unwrap();

    let mut operations = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let scopes = operation["security"]
                .as_array()
                .unwrap()
                .iter()
                .filter_map(|scheme| scheme["bearer"][0].as_str());
            operations.push((
                format!("{} {path}", method.to_uppercase()),
                scopes.map(str::to_owned).collect(),
            ));
        }
    }

    assert!(operations.len() > 200, "{}", operations.len());
    operations
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn every_route_admits_its_scopes_and_no_other_caller() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[REQUIRED, ("IPFS_KIT_API_MAX_BODY", "200")]);
    let tokens =
        ["read", "write", "tasks", "pinning", "admin"].map(|scope| (scope, token(&daemon, scope)));
    let wrong = format!("ipka_{}", "0".repeat(48));
    // The body limit is the last check: 413 shows that a request was admitted, and `shutdown` does
    // not run.
    let body = " ".repeat(201);
    for (request, scopes) in operations(&daemon, &tokens[0].1) {
        let check = |caller: &str, token: &str, expected: u16| {
            let (status, head, reply) = call(&daemon, token, &request, &body);
            if request == "GET /ready" {
                assert_eq!((status, &*reply), (200, r#"{"ready":true}"#), "{caller}");
            } else if request == "GET /settled" {
                assert_eq!((status, &*reply), (200, r#"{"settled":true}"#), "{caller}");
            } else if PROBES.contains(&&*request) && expected != 413 {
                assert_eq!((status, &*reply), (200, r#"{"status":"ok"}"#), "{caller}");
            } else {
                assert_eq!(status, expected, "{request} with {caller}: {reply}");
            }
            assert_eq!(
                head.contains("www-authenticate: bearer"),
                status == 401,
                "{request}"
            );
        };

        check("no token", "", 401);
        check("a wrong token", &wrong, 401);
        for (scope, token) in &tokens {
            let is_admitted = *scope == "admin" || scopes.iter().any(|own| own == scope);
            check(scope, token, if is_admitted { 413 } else { 403 });
        }
    }

    for (request, known) in [
        ("GET /nothing", 404),
        ("DELETE /api/v0/id", 405),
        ("HEAD /metrics", 200),
    ] {
        assert_eq!(
            ["", &tokens[0].1].map(|token| call(&daemon, token, request, "").0),
            [401, known],
            "{request}"
        );
    }
}

#[test]
fn dangerous_routes_need_admin_and_changes_more_than_read() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[]);

    let mut lax = operations(&daemon, "");
    lax.retain(|(request, scopes)| {
        FOR_ADMINS.iter().any(|word| request.contains(word)) && *scopes != ["admin"]
            || CHANGES.contains(&request.rsplit('/').next().unwrap())
                && scopes.contains(&"read".into())
    });
    assert!(lax.is_empty(), "{lax:?}");
}

#[test]
fn v2_has_a_status_for_each_kind_and_v1_keeps_500() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[]);
    local(&daemon.repo, "cluster init").unwrap();

    let submitted = call(
        &daemon,
        "",
        "POST /api/v2/tasks",
        r#"{"kind": "nobody-runs-this"}"#,
    )
    .2;
    let task = serde_json::from_str::<Value>(&submitted).unwrap()["id"]
        .as_str()
        .expect(&submitted)
        .to_owned();

    for (request, body, kind, statuses) in [
        (
            format!("GET /api/VERSION/cluster/pins/status?cid={ABSENT}"),
            "",
            "not_found",
            [500, 404],
        ),
        (
            "POST /api/VERSION/cluster/init".into(),
            "{}",
            "conflict",
            [500, 409],
        ),
        (
            format!("GET /api/VERSION/tasks/wait?id={task}&timeout=10ms"),
            "",
            "timeout",
            [500, 504],
        ),
        (
            "GET /api/VERSION/stat?arg=x".into(),
            "",
            "invalid",
            [400, 400],
        ),
    ] {
        for (version, expected) in ["v1", "v2"].into_iter().zip(statuses) {
            let (status, _, reply) = call(&daemon, "", &request.replace("VERSION", version), body);
            let error: Value = serde_json::from_str(&reply).unwrap();
            assert_eq!(
                (status, &error["Kind"]),
                (expected, &json!(kind)),
                "{version} {request}: {reply}"
            );
        }
    }
}

#[test]
fn content_cannot_run_as_a_page_of_the_api() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[]);
    let page = folder.path().join("page.html");
    std::fs::write(&page, "<html><script>1</script>").unwrap();
    let cid = local(&daemon.repo, &format!("add -q {}", page.display())).unwrap();

    for route in ["cat", "get", "block/get", "dag/get"] {
        let (status, head, _) = call(&daemon, "", &format!("POST /api/v0/{route}?arg={cid}"), "");
        assert!(
            status == 200
                && head.contains("nosniff")
                && head.contains("content-security-policy: sandbox"),
            "{head}"
        );
    }

    let (_, head, page) = call(&daemon, "", "GET /docs", "");
    assert!(
        head.contains("default-src 'none'")
            && page.contains("openapi.json")
            && !page.contains("://"),
        "{head}"
    );
}
