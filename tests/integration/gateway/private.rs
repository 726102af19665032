//! The gateway of a private node: tokens and signed links.

use super::{Gateway, MISSING, subdomain};
use crate::common::{Daemon, JSON, Start, eventually, http, http_json, text_at, until};

/// Makes a request of the daemon's own user count as someone else's.
const PROXIED: &str = "Via: 1.1 proxy";

fn private(settings: &str) -> (Gateway, String) {
    let gateway = Gateway::start(settings);
    gateway.run(&["cluster", "init", "--private"]);
    let root = gateway.add(
        &[
            ("open/a.txt", "shared"),
            ("open/sub/b.txt", "below"),
            ("secret.txt", "secret"),
        ],
        &[],
    );
    (gateway, root)
}

fn share(daemon: &Daemon, path: &str, ttl: &str) -> String {
    text_at(&daemon.json(&["share", path, "--ttl", ttl]), "path")
}

fn bearer(gateway: &Gateway, scope: &str) -> String {
    let created = gateway
        .daemon
        .json(&["auth", "create", scope, "--scope", scope]);
    format!("Bearer {}", created["token"].as_str().unwrap())
}

#[test]
fn only_a_token_that_may_read_opens_a_private_gateway() {
    let (gateway, root) = private("routing: true");
    let file = format!("/ipfs/{root}/secret.txt");
    for path in [
        &file,
        &format!("/ipfs/{MISSING}"),
        &format!("/routing/v1/providers/{root}"),
    ] {
        assert_eq!(gateway.get(path, &[PROXIED]).status, 401, "{path}");
    }
    assert_eq!(gateway.get("/", &[&subdomain(&root), PROXIED]).status, 401);

    let with = |credentials: &str| gateway.get(&file, &[&format!("Authorization: {credentials}")]);
    assert_eq!(with("Bearer anything").status, 401);
    assert_eq!(with(&bearer(&gateway, "write")).status, 403);

    let reader = bearer(&gateway, "read");
    assert_eq!(with(&reader).body, b"secret");
    assert_eq!(with(&reader).header("cache-control"), "private, no-cache");

    let long_link = format!(r#"{{"path": "{root}", "ttl_seconds": 7200}}"#);
    let headers = [("Authorization", &*reader), JSON];
    assert_eq!(
        http(&gateway.daemon, "POST /api/v2/share", &headers, long_link).0,
        403
    );

    gateway.run(&["auth", "revoke", "read"]);
    assert_eq!(with(&reader).status, 401);
}

#[test]
fn a_link_opens_one_folder_until_it_expires() {
    let (gateway, root) = private("serve: cluster");
    let link = share(&gateway.daemon, &format!("{root}/open"), "1d");
    let get = |rest: &str| gateway.get(&format!("{link}{rest}"), &[]);

    assert_eq!(get("/sub/b.txt").body, b"below");
    assert_eq!(get("/sub").header("location"), format!("{link}/sub/"));
    let listing = String::from_utf8(get("/").body).unwrap();
    assert!(
        listing.contains(&format!("href=\"{link}/a.txt\"")) && !listing.contains(&root),
        "{listing}"
    );
    for escape in [
        "/../secret.txt",
        "/%2e%2e/secret.txt",
        &format!("/../../ipfs/{root}/secret.txt"),
    ] {
        assert_ne!(get(escape).status, 200, "{escape}");
    }
    assert_eq!(gateway.get(&link, &["Service-Worker: script"]).status, 400);

    // In the root, the expiry, the key and the signature.
    for at in [30, 72, 110, 190] {
        let mut altered = link.clone();
        let other = if link.as_bytes()[at] == b'A' {
            "B"
        } else {
            "A"
        };
        altered.replace_range(at..=at, other);
        assert_eq!(
            gateway.get(&format!("{altered}/a.txt"), &[]).status,
            403,
            "{at}"
        );
    }

    let brief = share(&gateway.daemon, &root, "1s");
    let refusal = eventually("the link expires", || {
        Some(gateway.get(&brief, &[])).filter(|got| got.status == 403)
    });
    assert!(String::from_utf8(refusal.body).unwrap().contains("expired"));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_members_links_end_with_its_membership() {
    let (gateway, root) = private("");
    let repo = gateway.folder.path().join("member");
    let member = gateway.daemon.admit(&repo, "leecher", Start::default());

    let link = share(&member, &format!("{root}/secret.txt"), "1d");
    assert_eq!(gateway.get(&link, &[]).body, b"secret");

    member.ok(&["cluster", "leave"]);
    until("the link is refused", || {
        gateway.get(&link, &[]).status == 403
    });
}

/// Makes a link on a new leecher, and waits until the log has that leecher.
fn link_of_leecher(gateway: &Gateway, name: &str, root: &str) -> (Daemon, String) {
    let repo = gateway.folder.path().join(name);
    let leecher = gateway.daemon.admit(&repo, "leecher", Start::default());
    let link = share(&leecher, &format!("{root}/secret.txt"), "7d");

    // A leecher lists only the leechers that are in the log.
    until("the leecher is recorded", || {
        let listed = http_json(&leecher, "GET /api/v2/cluster/leechers", "");
        let mut all = listed["leechers"].as_array().unwrap().iter();
        all.any(|it| it["id"] == leecher.peer && it["expires_ms"].is_u64())
    });
    (leecher, link)
}

/// Restarts the gateway's daemon, which then remembers no leecher.
fn restart(gateway: Gateway) -> Gateway {
    let Gateway { daemon, folder, .. } = gateway;
    daemon.stop();
    Gateway::start_in(folder, Start::default())
}

#[test]
fn a_leechers_link_works_while_it_is_off_until_it_is_removed() {
    let (gateway, root) = private("");
    let (leecher, link) = link_of_leecher(&gateway, "laptop", &root);
    let author = leecher.peer.clone();
    leecher.stop();

    let gateway = restart(gateway);
    let answer = eventually("the link is checked", || {
        Some(gateway.get(&link, &[])).filter(|got| got.status != 503)
    });
    assert_eq!((answer.status, &answer.body[..]), (200, &b"secret"[..]));

    gateway.run(&["cluster", "remove", &author, "--force"]);
    assert_eq!(gateway.get(&link, &[]).status, 403);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_link_ends_when_its_author_is_removed_as_a_worker() {
    let (gateway, root) = private("");
    let (leecher, link) = link_of_leecher(&gateway, "laptop", &root);
    let author = leecher.peer.clone();

    // Without its file, the leecher joins anew, and the masters learn of no removal.
    let repo = leecher.stop();
    std::fs::remove_file(repo.join("cluster/member.cbor")).unwrap();
    let worker = gateway.daemon.admit(&repo, "worker", Start::default());
    assert_eq!(gateway.get(&link, &[]).body, b"secret");

    worker.stop();
    gateway.run(&["cluster", "remove", &author, "--force"]);
    until("the link is refused", || {
        gateway.get(&link, &[]).status == 403
    });
}

#[test]
fn public_content_gets_no_link_that_seems_to_expire() {
    let gateway = Gateway::start("");
    let root = gateway.add(&[("a.txt", "public")], &[]);
    assert!(
        gateway
            .daemon
            .fails(&["share", &root, "--ttl", "1d"])
            .contains("public")
    );
    assert_eq!(
        gateway.run(&["share", &root]),
        format!("http://{}/ipfs/{root}", gateway.address)
    );
}
