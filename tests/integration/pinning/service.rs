//! `/pinning`, on a lone node and in a cluster.

use serde_json::json;

use super::*;
use crate::common::{ABSENT, JSON, eventually, http, until};

/// A user of the Pinning Service API: a daemon and a token.
pub struct Tenant<'a>(pub &'a Daemon, pub String);

impl Tenant<'_> {
    fn call(&self, method: &str, rest: &str, body: &Value) -> (u16, Value) {
        let headers = [("Authorization", &*format!("Bearer {}", self.1)), JSON];
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let (status, _, reply) = http(
            self.0,
            &format!("{method} /pinning/pins{rest}"),
            &headers,
            body,
        );
        (status, serde_json::from_str(&reply).unwrap_or_default())
    }

    pub fn get(&self, rest: &str) -> Value {
        self.call("GET", rest, &Value::Null).1
    }

    pub fn delete(&self, path: &str) -> u16 {
        self.call("DELETE", path, &Value::Null).0
    }

    /// Creates or replaces a request; returns the path of the new one.
    pub fn post(&self, rest: &str, pin: Value) -> String {
        let (status, reply) = self.call("POST", rest, &pin);
        assert!(
            status == 202 && text(&reply["delegates"][0]).contains("/p2p/"),
            "{reply}"
        );
        format!("/{}", text(&reply["requestid"]))
    }

    pub fn wait(&self, path: &str, status: &str) -> Value {
        eventually(status, || {
            Some(self.get(path)).filter(|reply| reply["status"] == status)
        })
    }
}

/// `holder` stores what `server` accepts. Only the origins lead to the source.
fn tokens_have_their_own_pins_and_quotas(server: &Daemon, holder: &Daemon) {
    let source = lone(&server.repo.with_file_name("source"), &[]);
    let [ann, bob] = ["ann --max-pins 2 --max-bytes 1000", "ann2"]
        .map(|name| Tenant(server, token(server, name)));
    let [shared, other] = [1, 2].map(|byte| add(&source, [byte; 600]));
    let pin = |cid: &str| json!({"cid": cid, "origins": [source.address()]});

    let anns = ann.post("", pin(&shared));
    let bobs = bob.post("", pin(&shared));
    assert_eq!(ann.wait(&anns, "pinned")["info"]["dag_size"], "600");
    bob.wait(&bobs, "pinned");
    assert_eq!(
        [&ann.get("")["count"], &ann.get(&bobs)["error"]["reason"]],
        [&json!(1), &json!("NOT_FOUND")]
    );
    assert_eq!(
        [
            ann.delete(&bobs),
            ann.call("POST", &bobs, &pin(&other)).0,
            bob.delete(&bobs)
        ],
        [404, 404, 202]
    );

    let too_large = ann.post("", pin(&other));
    assert!(
        text(&ann.wait(&too_large, "failed")["info"]["status_details"]).contains("400 bytes left")
    );
    let (status, reply) = ann.call("POST", "", &pin(&shared));
    assert_eq!(
        (status, text(&reply["error"]["reason"])),
        (409, "INSUFFICIENT_FUNDS".into())
    );
    until("what is over the quota goes", || {
        !survives_gc(holder, &other)
    });

    let waiting = ann.post(&anns, pin(ABSENT));
    assert_eq!(ann.delete(&anns), 404);
    assert!(survives_gc(holder, &shared));
    let replaced = ann.post(&waiting, pin(&other));
    ann.wait(&replaced, "pinned");
    until("the replaced content goes", || {
        !survives_gc(holder, &shared)
    });
    assert!(survives_gc(holder, &other));

    // A replacement that is withdrawn, or fails, gives the old request back.
    assert_eq!(ann.delete(&ann.post(&replaced, pin(ABSENT))), 202);
    assert_eq!(ann.get(&replaced)["status"], "pinned");
    ann.wait(
        &ann.post(&replaced, pin(&add(&source, [3; 1_200]))),
        "failed",
    );
    assert_eq!(ann.get(&replaced)["status"], "pinned");
    assert!(survives_gc(holder, &other));
    assert_eq!(
        ann.call("POST", &replaced, &pin(ABSENT)).0,
        409,
        "failed replacements count for the quota"
    );

    assert_eq!(ann.delete(&replaced), 202);
    until("the last content goes", || !survives_gc(holder, &other));
}

#[test]
fn a_lone_node_is_a_pinning_service() {
    let folder = tempfile::tempdir().unwrap();
    let node = lone(&folder.path().join("node"), &[]);
    tokens_have_their_own_pins_and_quotas(&node, &node);
}

#[test]
fn a_cluster_is_a_pinning_service() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    master.json_line("cluster config set pins.target_copies 1");
    let worker = member(&master, "worker", "worker", &[]);
    tokens_have_their_own_pins_and_quotas(&worker, &worker);
}

#[test]
fn lists_filter_count_and_page_as_specified() {
    let folder = tempfile::tempdir().unwrap();
    let node = lone(folder.path(), &[]);
    let ann = Tenant(&node, token(&node, "ann"));
    for n in 0..12 {
        ann.post(
            "",
            json!({
                "cid": inline(n % 3),
                "name": format!("Pin{n}"),
                "meta": {"rest": format!("is {}", n % 2)},
            }),
        );
    }
    ann.post("", json!({"cid": ABSENT}));
    until("all are pinned", || ann.get("")["count"] == 12);

    let times = column(&ann.get("")["results"], "created");
    assert!(
        times.len() == 10 && times.is_sorted_by(|a, b| a > b),
        "{times:?}"
    );

    for (query, count) in [
        (&*format!("before={}", times[9]), 2),
        (&format!("before={}", times[9].replace('Z', "1Z")), 3),
        (&format!("after={}", times[3]), 3),
        (&format!("cid={},{}&limit=1", inline(0), inline(1)), 8),
        ("status=queued,pinning", 1),
        ("name=Pin1", 1),
        ("name=pin1", 0),
        ("name=pin1&match=iexact", 1),
        ("name=IN1&match=ipartial", 3),
        ("meta=%7B%22rest%22:%22is%201%22%7D", 6),
        ("meta=map%5Brest:is+1%5D", 6),
    ] {
        assert_eq!(ann.get(&format!("?{query}"))["count"], count, "{query}");
    }

    for query in [
        "limit=0",
        "limit=1001",
        "status=done",
        "cid=x",
        "before=today",
        "meta=1",
        "match=x",
    ] {
        assert_eq!(
            ann.get(&format!("?{query}"))["error"]["reason"],
            "BAD_REQUEST",
            "{query}"
        );
    }

    for pin in [
        json!({}),
        json!({"cid": "x"}),
        json!({"cid": ABSENT, "name": "\0"}),
        json!({"cid": ABSENT, "origins": ["x"]}),
    ] {
        assert_eq!(ann.call("POST", "", &pin).0, 400, "{pin}");
    }

    node.json_line("auth revoke ann");
    for tenant in [ann, Tenant(&node, "mistyped".into())] {
        assert_eq!(tenant.get("")["error"]["reason"], "UNAUTHORIZED");
    }
    assert_eq!(Tenant(&node, token(&node, "ann")).get("")["count"], 12);
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn requests_outlast_a_crash_and_move_into_a_new_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let node = lone(&folder.path().join("node"), &[]);
    let source = lone(&folder.path().join("source"), &[]);
    let key = token(&node, "ann");
    let cid = add(&source, "fetched after the crash");
    let path = Tenant(&node, key.clone()).post("", json!({"cid": cid}));

    let node = lone(&node.kill(), &[]);
    source.ok(&["connect", &node.address()]);
    let ann = Tenant(&node, key);
    let before = ann.wait(&path, "pinned");

    source.kill();
    node.json_line("cluster init --public");
    assert_eq!(ann.wait(&path, "pinned"), before);
    assert!(survives_gc(&node, &cid));

    node.json_line(&format!("cluster pin rm {cid} --owner pinning:ann"));
    assert_eq!(ann.get("")["count"], 0);
    until("the content goes", || !survives_gc(&node, &cid));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn tokens_of_two_members_cannot_share_a_name() {
    let folder = tempfile::tempdir().unwrap();
    let master = founder(&folder.path().join("master"), &[]);
    let early = lone(&folder.path().join("worker"), &[]);
    let namesake = token(&early, "ann");
    early.stop();
    let worker = member(&master, "worker", "worker", &[]);

    let ann = Tenant(&master, token(&master, "ann"));
    let request = ann.post("", json!({"cid": inline(1)}));
    let namesake = Tenant(&worker, namesake);
    assert!(text(&namesake.get("")["error"]["details"]).contains(&master.peer));
    assert_eq!(namesake.delete(&request), 403);

    worker.json_line("auth revoke ann");
    assert!(
        worker
            .fails_line("auth create ann --scope pinning")
            .contains("choose another name")
    );
    assert_eq!(ann.get(&request)["pin"]["cid"], inline(1));

    // A member's own user becomes one of the cluster.
    let request = Tenant(&worker, token(&worker, "bob")).post("", json!({"cid": inline(2)}));
    assert!(
        master
            .fails_line("auth create bob --scope pinning --cluster")
            .contains(&worker.peer)
    );
    worker.json_line("auth revoke bob");
    let bob = token(&master, "bob --cluster");
    for member in [&master, &worker] {
        assert_eq!(
            Tenant(member, bob.clone()).get(&request)["pin"]["cid"],
            inline(2)
        );
    }
}
