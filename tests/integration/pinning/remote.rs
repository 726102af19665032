//! `pin remote`, with another daemon as the service.

use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use super::{service::Tenant, *};
use crate::common::ABSENT;

fn endpoint(server: &Daemon) -> String {
    format!("http://127.0.0.1:{}/pinning/", server.api_port())
}

#[test]
fn content_is_pinned_found_and_removed_at_a_service() {
    let folder = tempfile::tempdir().unwrap();
    let [server, client] = ["server", "client"].map(|name| lone(&folder.path().join(name), &[]));
    let key = token(&server, "ann --max-bytes 100");
    let url = endpoint(&server);
    let cid = add(&client, "kept elsewhere");
    client.json_line(&format!("pin remote service add good {url} {key}"));
    client.json_line(&format!("pin remote service add wrong {url} hunter2"));

    for name in ["a&b", "c", "c"] {
        let pin = client.json_line(&format!(
            "pin remote add --service good --name {name} {cid}"
        ));
        assert_eq!(pin, json!({"cid": cid, "name": name, "status": "pinned"}));
    }
    assert!(survives_gc(&server, &cid));

    assert_eq!(
        client.json_line(&format!(
            "pin remote add --service good --background {ABSENT}"
        ))["status"],
        "pinning"
    );
    assert_eq!(
        column(
            &client.json_line("pin remote ls --service good --name a&b")["pins"],
            "name"
        ),
        ["a&b"]
    );
    let locations = client.json_line(&format!("meta locations {cid}"));
    assert_eq!(
        locations["locations"][1],
        json!({"peer": "good", "source": "remote"})
    );

    let mut printed = String::new();
    for (line, why) in [
        (
            format!("add --service good {}", add(&client, [0; 200])),
            "quota",
        ),
        (format!("service add good {url} hunter2"), "already present"),
        (format!("service add swapped hunter2 {url}"), "URL"),
        (
            format!("service add long {url}pins hunter2"),
            "without /pins",
        ),
        ("ls --service wrong".into(), "UNAUTHORIZED"),
        ("rm --service good --name c".into(), "--force"),
    ] {
        let error = client.fails_line(&format!("pin remote {line}"));
        assert!(error.contains(why), "{line}: {error}");
        printed += &error;
    }

    let services = client.json_line("pin remote service ls --stat");
    assert_eq!(services["services"][0]["pins"], json!([0, 1, 3, 1]));
    printed.extend([
        services.to_string(),
        std::fs::read_to_string(client.repo.join("audit.log")).unwrap(),
    ]);
    assert!(
        !printed.contains("hunter2") && !printed.contains(&key),
        "{printed}"
    );
    assert_eq!(
        client
            .repo
            .join("pinning-services.json")
            .metadata()
            .unwrap()
            .permissions()
            .mode()
            & 0o077,
        0
    );

    client.json_line("pin remote rm --service good --name c --force");
    assert!(survives_gc(&server, &cid));
    client.json_line(&format!("pin remote rm --service good --cid {cid}"));
    assert!(!survives_gc(&server, &cid));

    server.kill();
    assert!(
        client
            .fails_line("pin remote ls --service good")
            .contains("unreachable")
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_long_list_is_read_in_pages_from_a_throttling_service() {
    let folder = tempfile::tempdir().unwrap();
    let node = lone(folder.path(), &[]);
    let ann = Tenant(&node, token(&node, "ann"));
    let mut cids = Vec::from_iter((0..1_010).map(inline));
    for cid in cids.iter() {
        ann.post("", json!({"cid": cid}));
    }
    cids.reverse();

    node.json_line("auth revoke ann");
    node.json_line(&format!(
        "pin remote service add own {} {}",
        endpoint(&node),
        token(&node, "ann --rate-limit 1")
    ));
    assert_eq!(
        column(
            &node.json_line("pin remote ls --service own --status pinning,pinned")["pins"],
            "cid"
        ),
        cids
    );
}
