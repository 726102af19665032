//! Copies and pin requests whose archived blocks vanish.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::json;

use super::{
    buckets::add_tier,
    service::Tenant,
    space::{data, pin, worker},
    *,
};
use crate::common::until;
use crate::s3_server::Server;

/// Archives all that a node has, and takes the packs out of the bucket.
fn lose_packs(daemon: &Daemon, server: &Server) -> BTreeMap<String, Bytes> {
    add_tier(daemon, "cold", &server.url);
    daemon.json_line("tier archive --all");

    let mut packs = server.objects().clone();
    packs.retain(|name, _| name.ends_with(".car"));
    server.objects().retain(|name, _| !packs.contains_key(name));
    packs
}

fn reads(daemon: &Daemon, cid: &str) -> bool {
    daemon.run(&["--offline", "cat", cid]).status.success()
}

fn state(daemon: &Daemon, cid: &str) -> String {
    text(&daemon.json_line(&format!("cluster pin status {cid}"))["copies"][0]["state"])
}

#[test]
fn lost_copies_are_fetched_again() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let master = founder(&folder.path().join("master"), &[]);
    let worker = worker(&master, "worker", &[]);
    let cids = [add(&master, "one block"), add(&master, data(1, 1))];
    for cid in cids.iter() {
        pin(&master, cid, 2);
    }

    lose_packs(&worker, &server);
    assert!(!reads(&worker, &cids[0]));
    until("the worker has them again", || {
        cids.iter().all(|cid| reads(&worker, cid))
    });
    until("they count", || {
        listed(&master, "--state pinned").len() == 2
    });
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_lost_copy_stops_counting_at_once_and_counts_when_its_blocks_are_back() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let master = founder(&folder.path().join("master"), &[]);
    let [added, returned] =
        ["added again", "returns by itself"].map(|content| add(&master, content));
    pin(&master, &added, 1);
    pin(&master, &returned, 1);

    let packs = lose_packs(&master, &server);
    let intact = add(&master, "on the disk");
    pin(&master, &intact, 1);
    assert!(!reads(&master, &added) && !reads(&master, &returned));
    assert_ne!(state(&master, &added), "pinned");
    until("only the intact copy counts", || {
        listed(&master, "--state pinned") == [intact.as_str()]
    });

    add(&master, "added again");
    until("the added copy counts", || {
        state(&master, &added) == "pinned"
    });
    assert_ne!(state(&master, &returned), "pinned");

    server.objects().extend(packs);
    until("the pack is back", || reads(&master, &returned));
    until("its copy counts", || state(&master, &returned) == "pinned");
}

#[test]
fn a_request_that_has_lost_blocks_is_pinning_until_they_are_back() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start();
    let node = lone(&folder.path().join("node"), &[]);
    let tenant = Tenant(&node, token(&node, "ann --max-bytes 9"));
    let cid = add(&node, "one block");
    let request = tenant.post("", json!({"cid": cid}));
    tenant.wait(&request, "pinned");

    lose_packs(&node, &server);
    assert!(!reads(&node, &cid));
    tenant.wait(&request, "pinning");
    assert_eq!(tenant.get("?status=pinned")["count"], 0);

    add(&node, "one block");
    assert_eq!(tenant.wait(&request, "pinned")["info"]["dag_size"], "9");
    assert!(survives_gc(&node, &cid));
}
