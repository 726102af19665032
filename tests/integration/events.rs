//! Events by the command, as server-sent events and over a WebSocket.

use std::{
    io::{BufRead, BufReader, Read, Write},
    process::{Child, ChildStderr, ChildStdout, Stdio},
};

use serde_json::{Value, json};

use crate::common::{
    Cluster, Daemon, Start, binary, http,
    websocket::{self, WebSocket, close_code},
};

/// A command that prints a stream as JSON.
pub struct Follower {
    child: Child,
    out: BufReader<ChildStdout>,
    errors: BufReader<ChildStderr>,
    seen: Vec<Value>,
}

impl Follower {
    /// Starts the command and waits until it has subscribed.
    pub fn start(daemon: &Daemon, args: &[&str]) -> Follower {
        let mut command = binary();
        command
            .args([
                "--api-url",
                &daemon.api,
                "--format",
                "json",
                "--timeout",
                "120s",
            ])
            .args(args);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        let out = BufReader::new(child.stdout.take().unwrap());
        let errors = BufReader::new(child.stderr.take().unwrap());
        let mut follower = Follower {
            child,
            out,
            errors,
            seen: Vec::new(),
        };

        let mut notice = String::new();
        follower.errors.read_line(&mut notice).unwrap();
        assert!(notice.starts_with("waiting for"), "{notice}");
        follower
    }

    #[track_caller]
    pub fn item(&mut self) -> Value {
        let mut line = String::new();
        assert_ne!(
            self.out.read_line(&mut line).unwrap(),
            0,
            "the stream has ended after {:#?}",
            self.seen
        );
        self.seen.push(serde_json::from_str(&line).unwrap());
        self.seen.last().unwrap().clone()
    }

    /// Waits for an event of this type whose data has these fields; returns its position in `seen`.
    #[track_caller]
    fn has(&mut self, kind: &str, facts: Value) -> usize {
        let matches = |event: &Value| {
            event["type"] == kind
                && facts
                    .as_object()
                    .unwrap()
                    .iter()
                    .all(|(key, value)| event["data"][key] == *value)
        };

        loop {
            match self.seen.iter().position(matches) {
                Some(position) => return position,
                None => drop(self.item()),
            }
        }
    }

    /// Waits for the command to end; returns its unread output.
    pub fn output(mut self) -> std::process::Output {
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();
        self.out.read_to_end(&mut stdout).unwrap();
        self.errors.read_to_end(&mut stderr).unwrap();
        std::process::Output {
            status: self.child.wait().unwrap(),
            stdout,
            stderr,
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn add(daemon: &Daemon, text: &str) -> String {
    let file = daemon.repo.with_extension("txt");
    std::fs::write(&file, text).unwrap();
    daemon.json(&["add", file.to_str().unwrap()])["cid"]
        .as_str()
        .unwrap()
        .into()
}

/// Reads server-sent events. HTTP/1.0 has no chunks.
fn sse(daemon: &Daemon, headers: &str) -> impl FnMut() -> Value + use<> {
    let mut stream = daemon.connect();
    let host = stream.peer_addr().unwrap();
    write!(
        stream,
        "GET /api/v2/events?topics=pins HTTP/1.0\r\nHost: {host}\r\n{headers}\r\n"
    )
    .unwrap();

    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let head: String = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    assert!(head.contains("text/event-stream"), "{head}");

    move || {
        let [id, data, end] = [(); 3].map(|()| lines.next().unwrap());
        let event: Value = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
        assert_eq!((id, end), (format!("id: {}", event["id"]), String::new()));
        event
    }
}

fn websocket(daemon: &Daemon, header: Option<(&'static str, &str)>) -> Result<WebSocket, String> {
    websocket::open(daemon, "/api/v2/events/ws?topics=pins", header)
}

fn message(socket: &mut WebSocket) -> Value {
    serde_json::from_str(socket.read().unwrap().to_text().unwrap()).unwrap()
}

fn without_heartbeats(next: impl FnMut() -> Value) -> Value {
    std::iter::repeat_with(next)
        .find(|event| event["type"] != "heartbeat")
        .unwrap()
}

#[test]
fn all_transports_carry_the_same_events_and_end_with_the_daemon() {
    let folder = tempfile::tempdir().unwrap();
    let [node, other] =
        ["node", "other"].map(|name| Daemon::start(&folder.path().join(name), &Start::default()));
    let mut command = Follower::start(&node, &["events"]);
    let mut events = sse(&node, "");
    let mut socket = websocket(&node, None).unwrap();
    assert_eq!(
        [&events()["type"], &message(&mut socket)["type"]],
        ["heartbeat"; 2]
    );

    other.ok(&["connect", &node.address()]);
    let peer = json!({"peer": other.peer});
    // The dialer may be connected before the listener is.
    let connected_at = command.has("peer.connected", peer.clone());
    other.stop();
    assert!(connected_at < command.has("peer.disconnected", peer));

    let cid = add(&node, "pinned");
    let at = command.has("pin.added", json!({"cid": cid}));
    let added = command.seen[at].clone();
    assert_eq!(
        [
            &without_heartbeats(events),
            &without_heartbeats(|| message(&mut socket))
        ],
        [&added; 2]
    );

    node.ok(&["pin", "rm", &cid]);
    let resumed = without_heartbeats(sse(&node, &format!("Last-Event-ID: {}\r\n", added["id"])));
    assert_eq!(
        (&resumed["type"], &resumed["data"]),
        (&json!("pin.removed"), &json!({"cid": cid}))
    );

    let repo = node.stop();
    assert_eq!(close_code(socket), 1001);
    let ended = command.output();
    assert!(
        !ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains("--after"),
        "{ended:?}"
    );

    let node = Daemon::start(&repo, &Start::default());
    assert_eq!(
        node.json(&[
            "events",
            "pins",
            "-n",
            "1",
            "--after",
            &added["id"].to_string()
        ])["type"],
        "missed"
    );
}

#[test]
fn wrong_requests_web_pages_and_revoked_tokens_get_no_events() {
    let folder = tempfile::tempdir().unwrap();
    let node = Daemon::start(folder.path(), &Start::default());

    for (query, why) in [
        ("?topics=pin", "expected one of peers"),
        ("?after=x", "number"),
        ("?format=x", "sse"),
        ("/ws", "WebSocket"),
    ] {
        let (status, _, body) = http(&node, &format!("GET /api/v2/events{query}"), &[], "");
        assert!(
            status == 400 && body.contains(why),
            "{query}: {status} {body}"
        );
    }

    assert!(
        websocket(&node, Some(("origin", "https://other.example")))
            .unwrap_err()
            .contains("403")
    );

    let token = node.json(&["auth", "create", "reader", "--scope", "read"])["token"].take();
    let socket = websocket(
        &node,
        Some((
            "authorization",
            &format!("Bearer {}", token.as_str().unwrap()),
        )),
    )
    .unwrap();
    node.ok(&["auth", "revoke", "reader"]);
    assert_eq!(close_code(socket), 1008);

    assert!(
        node.fails(&["events", "-n", "1", "--timeout", "100ms"])
            .contains("only 0 of 1")
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn members_of_every_role_report_the_tasks_pins_members_and_alerts_of_their_cluster() {
    let cluster = Cluster::start(1, 1);
    let master = &cluster.masters[0];
    let worker = &cluster.workers[0];
    let mut followers =
        [master, &cluster.leecher, worker].map(|member| Follower::start(member, &["events"]));

    let cid = add(master, "three short words");
    let task = master.json(&["task", "submit", "word-count", &cid, "--wait", "--direct"]);
    master.ok(&["cluster", "pin", "add", &cid]);
    for follower in &mut followers {
        let order = [
            follower.has(
                "task.submitted",
                json!({"task": task["id"], "kind": "word-count"}),
            ),
            follower.has(
                "task.assigned",
                json!({"task": task["id"], "peer": task["worker"]}),
            ),
            follower.has(
                "task.completed",
                json!({"task": task["id"], "cid": task["result"]}),
            ),
            follower.has("cluster_pin.added", json!({"cid": cid})),
            // The task's result is no pin of the cluster.
            follower.has("cluster_pin.added", json!({})),
        ];
        assert!(order.is_sorted(), "{:#?}", follower.seen);
    }

    followers[2].has("copy.added", json!({"cid": cid}));
    master.ok(&["cluster", "pin", "rm", &cid]);
    followers[2].has("copy.removed", json!({"cid": cid}));

    let folder = tempfile::tempdir().unwrap();
    let token = master.join_token("master");
    let address = master.address();
    let join = vec!["--join", &address, "--token", &token];
    let second = Daemon::start(
        folder.path(),
        &Start {
            namespace: &cluster.namespace,
            extra: join,
            ..Start::default()
        },
    );
    for follower in &mut followers {
        follower.has("cluster_pin.removed", json!({"cid": cid}));
        follower.has(
            "member.joined",
            json!({"peer": second.peer, "role": "master"}),
        );
        follower.has("alert.opened", json!({"name": "two-masters"}));
    }

    second.ok(&["cluster", "leave"]);
    for follower in &mut followers {
        follower.has("member.left", json!({"peer": second.peer}));
        follower.has("alert.closed", json!({"name": "two-masters"}));
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_member_reports_the_gap_and_follows_another_master_when_the_leader_dies() {
    let mut cluster = Cluster::start(3, 0);
    let leader = cluster
        .leecher
        .status_when("a leader", |status| status["leader"].is_string())["leader"]
        .take();
    let mut follower = Follower::start(&cluster.leecher, &["events"]);

    let at = cluster
        .masters
        .iter()
        .position(|master| leader == *master.peer)
        .unwrap();
    cluster.masters.remove(at).kill();

    while !follower.item()["message"]
        .as_str()
        .unwrap()
        .contains("from a master has resumed")
    {}
    follower.has("missed", json!({"topic": "tasks"}));
    follower.has("member.elected", json!({}));
    follower.has("member.changed", json!({"peer": leader}));

    let task = cluster.masters[0].json(&["task", "submit", "word-count"]);
    let failed = follower.has("task.failed", json!({"task": task["id"]}));
    assert!(follower.seen[failed]["data"]["error"].is_string());
}
