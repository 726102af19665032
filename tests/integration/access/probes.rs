//! Probes at the API's own port, and what they see after `shutdown`.

use std::io::{Read, Write};

use serde_json::Value;

use super::{REQUIRED, call, start, token};
use crate::common::http;

pub(super) const PROBES: [&str; 3] = ["GET /health", "GET /health/ipfs", "GET /api/v0/version"];

#[test]
fn a_kubelet_needs_no_token_and_learns_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = start(folder.path(), &[REQUIRED]);

    for probe in PROBES {
        let (status, _, reply) = http(
            &daemon,
            probe,
            &[("Host", "pod:5001"), ("User-Agent", "kube-probe/1.33")],
            "",
        );
        assert_eq!((status, &*reply), (200, r#"{"status":"ok"}"#), "{probe}");
    }

    let read = token(&daemon, "read");
    let get = |probe| serde_json::from_str::<Value>(&call(&daemon, &read, probe, "").2).unwrap();
    assert_eq!(get("GET /api/v0/version"), get("POST /api/v0/version"));

    let health = get("GET /health/ipfs");
    assert_eq!(health["status"], "healthy", "{health}");
    assert_eq!(
        health["nodes"]["healthy"],
        health["details"].as_array().unwrap().len()
    );
}

#[test]
fn no_request_succeeds_after_shutdown_has_answered() {
    let folder = tempfile::tempdir().unwrap();
    let mut daemon = start(folder.path(), &[]);

    // Sent together, so that the second begins as soon as the first is answered.
    let requests = ["shutdown", "version"]
        .map(|name| format!("POST /api/v0/{name} HTTP/1.1\r\nHost: localhost\r\n\r\n"));
    let mut stream = daemon.connect();
    stream.write_all(requests.concat().as_bytes()).unwrap();

    let mut replies = String::new();
    stream.read_to_string(&mut replies).unwrap();
    assert_eq!(replies.matches("HTTP/1.1 200").count(), 1, "{replies}");
    assert!(daemon.child.wait().unwrap().success());
}
