//! `/api/v2/tasks/connection`.

use std::{
    collections::{BTreeSet, VecDeque},
    fs,
    io::ErrorKind,
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{cluster, stuck};
use crate::common::{
    Daemon, eventually, http_json, text_at,
    websocket::{self, WebSocket, close_code},
};

const PATH: &str = "/api/v2/tasks/connection";

struct Connection {
    socket: WebSocket,
    lines: VecDeque<Value>,
}

impl Connection {
    fn open(daemon: &Daemon, header: Option<(&'static str, &str)>) -> Connection {
        Connection {
            socket: websocket::open(daemon, PATH, header).unwrap(),
            lines: VecDeque::new(),
        }
    }

    /// With a new token of these options, as a browser sends it.
    fn with_token(daemon: &Daemon, name: &str, options: &[&str]) -> Connection {
        let token = daemon.text(&[&["auth", "create", name], options].concat());
        let protocols = format!("ipfs-kit, {}", token.trim());
        Connection::open(daemon, Some(("sec-websocket-protocol", &protocols)))
    }

    fn send(&mut self, calls: impl IntoIterator<Item = Value>) {
        let lines = Vec::from_iter(calls.into_iter().map(|call| call.to_string()));
        self.socket.send(Message::text(lines.join("\n"))).unwrap();
    }

    fn next(&mut self) -> Value {
        while self.lines.is_empty() {
            let message = self.socket.read().unwrap();
            let lines = message.to_text().unwrap().lines();
            self.lines
                .extend(lines.map(|line| serde_json::from_str::<Value>(line).unwrap()));
        }
        self.lines.pop_front().unwrap()
    }

    fn call(&mut self, call: Value) -> Value {
        self.send([call]);
        self.next()
    }
}

fn noop(index: usize) -> Value {
    json!({"index": index, "submit": {"kind": "noop"}})
}

fn cancel(daemon: &Daemon, id: &str) {
    http_json(
        daemon,
        "POST /api/v2/tasks/cancel",
        &json!({"id": id}).to_string(),
    );
}

#[test]
fn every_call_gets_one_end_while_an_earlier_task_waits() {
    let cluster = cluster(1);
    let mut connection = Connection::open(&cluster.leecher, None);
    let waiting = connection.call(json!({"index": 0, "submit": stuck(), "wait": true}));

    let call = |index: usize| json!({"index": index, "submit": {"kind": "noop"}, "wait": true, "direct": index > 150});
    connection.send((1..=200).map(call));
    let (mut indexes, mut ids) = (BTreeSet::new(), BTreeSet::new());
    while indexes.len() < 200 {
        let line = connection.next();
        if line["accepted"].is_null() {
            assert_eq!(line["ended"]["state"], "completed", "{line}");
            assert!(indexes.insert(line["index"].as_u64().unwrap()));
            assert!(ids.insert(text_at(&line["ended"], "id")));
        }
    }

    cancel(&cluster.leecher, &text_at(&waiting["accepted"], "id"));
    let last = connection.next();
    assert_eq!(
        (&last["index"], &last["ended"]["state"]),
        (&json!(0), &json!("cancelled"))
    );
}

#[test]
fn a_forgotten_call_gets_no_line_and_its_task_continues() {
    let cluster = cluster(1);
    let mut connection = Connection::open(&cluster.leecher, None);
    let id = text_at(
        &connection.call(json!({"index": 0, "submit": stuck()}))["accepted"],
        "id",
    );

    connection.send([1, 2].map(|index| json!({"index": index, "follow": id})));
    connection.send([json!({"index": 1, "forget": true})]);
    assert_eq!(connection.call(noop(3))["index"], 3);

    cancel(&cluster.leecher, &id);
    let ended = connection.next();
    assert_eq!(
        (&ended["index"], &ended["ended"]["state"]),
        (&json!(2), &json!("cancelled"))
    );
    assert_eq!(connection.call(noop(4))["index"], 4);
}

#[test]
fn an_invalid_call_fails_alone_unless_it_has_no_index_of_its_own() {
    let cluster = cluster(1);
    let mut connection = Connection::open(&cluster.leecher, None);
    for (call, cause) in [
        (
            json!({"submit": {"kind": "noop", "priority": 1_000}}),
            "invalid call",
        ),
        (
            json!({"submit": {"kind": "noop", "args": "x".repeat(17_000)}}),
            "16 KiB",
        ),
        (
            json!({"submit": {"kind": "noop", "params": {"ipfs-kit.args": "{"}}}),
            "invalid args",
        ),
        (json!({"submit": {"kind": "No Kind"}}), "lower-case"),
        (json!({"submit": {"kind": "noop"}, "follow": "?"}), "one of"),
        (json!({"follow": "?"}), "not a task"),
    ] {
        let mut call = call;
        call["index"] = 7.into();
        let error = connection.call(call)["error"].take();
        assert!(text_at(&error, "message").contains(cause), "{error}");
        assert_eq!(
            (&error["kind"], &error["may_be_accepted"]),
            (&json!("invalid"), &json!(false))
        );
    }
    assert_eq!(connection.call(noop(8))["accepted"]["state"], "pending");

    for calls in [vec![json!({"follow": "?"})], vec![noop(1), noop(1)]] {
        let mut connection = Connection::open(&cluster.leecher, None);
        connection.send(calls);
        assert_eq!(close_code(connection.socket), 1007);
    }

    connection.send([json!("x".repeat(300_000))]);
    match connection.socket.read() {
        Ok(Message::Close(Some(frame))) => assert_eq!(u16::from(frame.code), 1007),
        // The unread rest of the message may reset the connection before the frame is read.
        Err(Error::Io(error)) if error.kind() == ErrorKind::ConnectionReset => {}
        other => panic!("{other:?}"),
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_call_beyond_the_open_ones_is_refused_until_one_is_forgotten() {
    const LIMIT: usize = 100_000;
    let cluster = cluster(1);
    let mut connection = Connection::open(&cluster.leecher, None);
    let id = connection.call(json!({"index": 0, "submit": stuck()}))["accepted"]["id"].take();

    for first in (0..LIMIT).step_by(2_000) {
        connection.send((first..first + 2_000).map(|index| json!({"index": index, "follow": id})));
    }
    let refused = connection.call(noop(LIMIT));
    assert_eq!(refused["index"], LIMIT, "{refused}");
    assert_eq!(refused["error"]["kind"], "busy");

    connection.send([json!({"index": 0, "forget": true})]);
    assert_eq!(connection.call(noop(LIMIT))["accepted"]["state"], "pending");
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn no_message_is_read_while_thousands_of_submissions_are_unanswered() {
    const LIMIT: usize = 4_000;
    let cluster = cluster(1);
    let mut connection = Connection::open(&cluster.leecher, None);
    // It fails as soon as it is read.
    let invalid = |index: usize| json!({"index": index});

    cluster.masters[0].signal(Signal::STOP);
    connection.send((0..LIMIT).map(noop).chain([invalid(LIMIT)]));
    assert_eq!(connection.next()["index"], LIMIT);
    connection.send([invalid(LIMIT + 1)]);
    cluster.masters[0].signal(Signal::CONT);

    let lines = Vec::from_iter((0..=LIMIT).map(|_| connection.next()));
    assert!(lines[0]["accepted"].is_object(), "{}", lines[0]);
    let accepted = lines.iter().filter(|line| line["accepted"].is_object());
    assert_eq!(accepted.count(), LIMIT);
}

#[test]
fn a_tokens_scopes_rate_and_revocation_apply_to_each_message() {
    let cluster = cluster(1);
    let daemon = &cluster.leecher;
    let wrong = Some(("sec-websocket-protocol", "ipfs-kit, ipka_wrong"));
    assert!(
        websocket::open(daemon, PATH, wrong)
            .unwrap_err()
            .contains("401")
    );
    let page = Some(("origin", "http://other.example"));
    assert!(
        websocket::open(daemon, PATH, page)
            .unwrap_err()
            .contains("403")
    );

    let mut submitter = Connection::with_token(daemon, "submitter", &["--scope", "tasks"]);
    let task = json!({"kind": "noop", "params": {"key": "secret"}, "args": ["secret"]});
    let id = text_at(
        &submitter.call(json!({"index": 0, "submit": task}))["accepted"],
        "id",
    );
    let follow = json!({"index": 1, "follow": id});
    let shown = |connection: &mut Connection| {
        let ended = connection.call(follow.clone())["ended"].take();
        json!([ended["state"], ended["params"], ended["args"]])
    };

    let whole = json!(["completed", {"key": "secret"}, ["secret"]]);
    assert_eq!(shown(&mut submitter), whole);
    let mut reader = Connection::with_token(daemon, "reader", &["--scope", "read"]);
    assert_eq!(shown(&mut reader), whole);
    assert_eq!(reader.call(noop(2))["error"]["kind"], "denied");
    let mut other = Connection::with_token(daemon, "other", &["--scope", "tasks"]);
    assert_eq!(shown(&mut other), json!(["completed", {}, null]));

    for (token, status) in [("submitter", json!(null)), ("reader", json!(403))] {
        let logged = eventually("the audit line", || {
            let log = fs::read_to_string(daemon.repo.join("audit.log")).ok()?;
            let mut lines = log
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.find(|line| line["token"] == token)
        });
        assert_eq!(logged["subject"], json!({"tasks": [{"kind": "noop"}]}));
        assert_eq!(logged["status"], status);
    }

    let mut slow =
        Connection::with_token(daemon, "slow", &["--scope", "tasks", "--rate-limit", "1"]);
    assert_eq!(slow.call(noop(20))["accepted"]["state"], "pending");
    (0..20).for_each(|index| slow.send([noop(index)]));
    assert!((0..20).any(|_| slow.next()["error"]["kind"] == "busy"));

    daemon.ok(&["auth", "revoke", "submitter"]);
    assert_eq!(close_code(submitter.socket), 1008);
}
