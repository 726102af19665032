//! TLS, the Unix socket, CORS, and the limits of rate and body.

use std::{fs, io::Write, os::unix::fs::PermissionsExt};

use ipfs_kit_client::{Client, ClientError};

use super::{REQUIRED, begin, call, expect, local, remote, start, token, try_start};
use crate::common::{FORM, form, http, until};

const ID: &str = "POST /api/v0/id";
const COMPANION: &str = "chrome-extension://nibjojkomfdiaoajekhjakgkdhaomnch";

#[tokio::test]
async fn clients_verify_the_certificate_and_send_their_token() {
    let folder = tempfile::tempdir().unwrap();
    let [certificate, key, file] =
        ["cert.pem", "key.pem", "file"].map(|name| folder.path().join(name).display().to_string());
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(&certificate, generated.cert.pem()).unwrap();

    let env = [
        REQUIRED,
        ("IPFS_KIT_API_CERTIFICATE", &certificate),
        ("IPFS_KIT_API_CERTIFICATE_KEY", &key),
    ];
    assert!(
        try_start(folder.path(), &env)
            .err()
            .unwrap()
            .contains("key.pem")
    );

    fs::write(&key, generated.signing_key.serialize_pem()).unwrap();
    let daemon = start(folder.path(), &env);
    let admin = token(&daemon, "admin");
    let url = format!("https://localhost:{}", daemon.api_port());

    let client = Client::connect(&url).unwrap().with_token(&admin).unwrap();
    assert!(matches!(
        client.id().await,
        Err(ClientError::Certificate { .. })
    ));
    assert_eq!(
        client
            .with_ca_file(&certificate)
            .unwrap()
            .id()
            .await
            .unwrap()
            .id,
        daemon.peer
    );

    let by_other_name = Client::connect(&daemon.api)
        .unwrap()
        .with_ca_file(&certificate)
        .unwrap();
    assert!(matches!(
        by_other_name.id().await,
        Err(ClientError::Certificate { .. })
    ));

    let text = "0123456789".repeat(500_000);
    fs::write(&file, &text).unwrap();
    let add = format!("--api-ca-file {certificate} add -q {file}");
    let refused = remote(&url, "", &add).unwrap_err();
    assert!(refused.contains("needs a token"), "{refused}");

    let cid = remote(&url, &admin, &add).unwrap();
    assert!(
        remote(
            &url,
            &admin,
            &format!("--api-ca-file {certificate} cat {cid}")
        )
        .unwrap()
            == text
    );

    // Its WebSocket cannot use HTTP/2, which the other requests have chosen.
    let kit = |line| remote(&url, &admin, &format!("--api-ca-file {certificate} {line}")).unwrap();
    kit("cluster init");
    assert!(kit("task submit noop --wait").contains("completed"));
}

#[test]
fn the_socket_is_private_and_replaces_no_other_file() {
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let socket = first.path().join("kit.sock");
    let env = [REQUIRED, ("IPFS_KIT_API_SOCKET", socket.to_str().unwrap())];
    start(first.path(), &env).kill();

    let daemon = start(first.path(), &env);
    assert!(
        try_start(second.path(), &env)
            .err()
            .unwrap()
            .contains("api.socket")
    );
    assert_eq!(
        fs::metadata(&socket).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert!(
        remote(&format!("unix:{}", socket.display()), "", "id")
            .unwrap()
            .contains(&daemon.peer)
    );

    daemon.stop();
    assert!(!socket.exists());

    fs::write(&socket, "mine").unwrap();
    assert!(try_start(first.path(), &env).is_err());
    assert_eq!(fs::read(&socket).unwrap(), b"mine");
}

#[test]
#[cfg(target_os = "linux")]
fn local_commands_reach_a_repo_whose_path_is_too_long_for_a_socket() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(&folder.path().join("long".repeat(40)), &[REQUIRED]);
    local(&daemon.repo, "swarm peers").unwrap();
}

#[test]
fn only_listed_origins_pass_the_browser_guard() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[]);
    assert_eq!(http(&daemon, ID, &[("Origin", COMPANION)], "").0, 200);
    assert_eq!(
        http(
            &daemon,
            ID,
            &[("Origin", COMPANION), ("Host", "rebound.example")],
            ""
        )
        .0,
        403
    );

    daemon.stop();
    assert!(
        try_start(folder.path(), &[("IPFS_KIT_API_CORS_ORIGINS", "*")])
            .err()
            .unwrap()
            .contains("patterns")
    );

    let app = "https://app.example";
    let daemon = start(
        folder.path(),
        &[REQUIRED, ("IPFS_KIT_API_CORS_ORIGINS", app)],
    );
    let bearer = format!("Bearer {}", token(&daemon, "read"));
    let with_token = ("Authorization", &*bearer);
    let preflight = ("Access-Control-Request-Headers", "authorization");

    for (request, origin, header, expected) in [
        ("OPTIONS /api/v0/id", app, preflight, 200),
        (
            "OPTIONS /api/v0/id",
            "https://other.example",
            preflight,
            403,
        ),
        (ID, app, with_token, 200),
        (ID, app, ("Sec-Fetch-Site", "cross-site"), 401),
        (ID, "http://node.example:5001", with_token, 200),
        (ID, "http://node.example:8080", with_token, 403),
        (ID, "http://localhost:5001", with_token, 403),
        (ID, "https://app.example.other.example", with_token, 403),
        (ID, COMPANION, with_token, 403),
    ] {
        let (status, head, _) = http(
            &daemon,
            request,
            &[("Host", "node.example:5001"), ("Origin", origin), header],
            "",
        );
        assert_eq!(
            (status, head.contains("access-control-allow-origin")),
            (expected, origin == app),
            "{request} {origin}"
        );
        assert!(!head.contains("allow-credentials"));
    }
}

#[test]
fn each_token_has_its_own_rate_limit() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[REQUIRED, ("IPFS_KIT_API_RATE_LIMIT", "1")]);
    let greedy = token(&daemon, "read");
    let other = token(&daemon, "admin");
    let generous = local(
        &daemon.repo,
        "auth create generous --scope read --rate-limit 1000",
    )
    .unwrap();

    let refused = (0..100)
        .map(|_| call(&daemon, &greedy, ID, ""))
        .find(|reply| reply.0 != 200)
        .unwrap();
    assert!(
        refused.0 == 429 && refused.1.contains("retry-after: 1"),
        "{refused:?}"
    );

    assert_eq!(call(&daemon, &other, ID, "").0, 200);
    assert!((0..20).all(|_| call(&daemon, &generous, ID, "").0 == 200));
    until("the token is admitted again", || {
        call(&daemon, &greedy, ID, "").0 == 200
    });
}

#[test]
fn an_upload_over_the_body_limit_is_refused_and_not_pinned() {
    let folder = tempfile::tempdir().unwrap();
    let fits = form("a", &[1; 5000]);
    let too_long = form("a", &[1; 5001]);
    let daemon = start(
        folder.path(),
        &[("IPFS_KIT_API_MAX_BODY", &fits.len().to_string())],
    );
    assert_eq!(http(&daemon, "POST /api/v0/add", &[FORM], &too_long).0, 413);

    let mut chunked = begin(
        &daemon,
        "POST /api/v0/add",
        &format!("Transfer-Encoding: chunked\r\nContent-Type: {}", FORM.1),
    );
    chunked
        .write_all(
            &[
                format!("{:x}\r\n", too_long.len()).as_bytes(),
                &too_long,
                b"\r\n0\r\n\r\n",
            ]
            .concat(),
        )
        .unwrap();
    expect(&mut chunked, "HTTP/1.1 413");

    let file = folder.path().join("large");
    fs::write(&file, vec![2; 20 << 20]).unwrap();
    let refused = daemon.fails(&["add", file.to_str().unwrap()]);
    assert!(refused.contains("api.max_body"), "{refused}");

    assert_eq!(local(&daemon.repo, "pin ls -q").unwrap(), "");
    assert_eq!(http(&daemon, "POST /api/v0/add", &[FORM], &fits).0, 200);
}
