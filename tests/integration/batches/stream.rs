//! `/api/v2/tasks/stream`.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use serde_json::{Value, json};

use ipfs_kit_client::Client;

use super::{cluster, noops, stuck, submit};
use crate::common::{Daemon, JSON, http, http_json, text_at};

/// All lines of a reply, in the order of their tasks.
fn lines(daemon: &Daemon, order: &Value) -> Vec<Value> {
    let reading = async {
        let client = Client::connect(&daemon.api).unwrap();
        let reply = client.post_lines("/api/v2/tasks/stream", order).await;
        let mut reply = reply.unwrap();

        let mut lines = Vec::<Value>::new();
        while let Some(line) = reply.next().await.unwrap() {
            lines.push(line);
        }
        lines.sort_by_key(|line| line["index"].as_u64());
        lines
    };
    tokio::runtime::Runtime::new().unwrap().block_on(reading)
}

/// Opens a request, and returns its lines as they arrive. HTTP/1.0 has no chunks.
fn open(daemon: &Daemon, order: &Value) -> impl Iterator<Item = Value> + use<> {
    let body = order.to_string();
    let mut stream: TcpStream = daemon.connect();
    write!(
        stream,
        "POST /api/v2/tasks/stream HTTP/1.0\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();

    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    lines
        .filter(|line| line.starts_with('{'))
        .map(|line| serde_json::from_str(&line).unwrap())
}

fn cancel(daemon: &Daemon, id: &str) {
    http_json(
        daemon,
        "POST /api/v2/tasks/cancel",
        &json!({"id": id}).to_string(),
    );
}

#[test]
fn each_task_of_a_stream_is_answered_as_it_ends() {
    let cluster = cluster(1);

    for member in [&cluster.leecher, &cluster.masters[0]] {
        for direct in [true, false] {
            let earlier = submit(member, &json!({"tasks": [stuck()], "direct": direct}));
            let earlier = text_at(&earlier[0], "id");
            let tasks = [stuck(), json!({"kind": "noop"})];
            let order =
                json!({"tasks": tasks, "follow": [earlier], "wait": true, "direct": direct});
            let mut reply = open(member, &order);

            // The second task ends while the others have not.
            let mut first = None;
            let mut second = None;
            while first.is_none() || second.is_none() {
                let line = reply.next().unwrap();
                match line["index"].as_u64().unwrap() {
                    0 => first = Some(text_at(&line["accepted"], "id")),
                    1 if line["accepted"].is_object() => {}
                    1 => second = Some(line["ended"].clone()),
                    _ => panic!("{line}"),
                }
            }
            let second = second.unwrap();
            assert_eq!([&second["state"], &second["kind"]], ["completed", "noop"]);

            for (index, id) in [(2, earlier), (0, first.unwrap())] {
                cancel(member, &id);
                let line = reply.next().unwrap();
                assert_eq!(line["index"], index);
                assert_eq!(
                    [&line["ended"]["id"], &line["ended"]["state"]],
                    [&id, "cancelled"]
                );
            }
            assert_eq!(reply.next(), None);
        }
    }
}

#[test]
fn an_invalid_entry_of_a_stream_fails_alone() {
    let cluster = cluster(1);
    let tasks = json!([{"kind": "No Kind"}, {"kind": "hash", "input": "?"}, {"kind": "pin"}, {"kind": "noop"}]);
    let unknown = format!("b{}", "a".repeat(52));
    let order = json!({"tasks": tasks, "follow": ["?", unknown], "direct": true});

    let reply = lines(&cluster.leecher, &order);
    let kinds: Vec<_> = reply
        .iter()
        .map(|line| line["error"]["kind"].as_str().unwrap_or_default())
        .collect();
    assert_eq!(
        kinds,
        ["invalid", "invalid", "denied", "", "invalid", "not_found"]
    );
    assert_eq!(reply[3]["accepted"]["state"], "pending");

    for order in [json!({}), json!({"tasks": noops(1_000), "follow": ["?"]})] {
        let route = "POST /api/v2/tasks/stream";
        let (status, _, body) = http(&cluster.leecher, route, &[JSON], order.to_string());
        assert!(status == 400 && body.contains("1 to 1000"), "{body}");
    }
}

/// A master holds 512 waits of one leecher.
#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn a_stream_follows_more_tasks_than_a_master_holds_waits() {
    let cluster = cluster(1);
    let leecher = &cluster.leecher;
    let tasks = submit(
        leecher,
        &json!({"tasks": vec![stuck(); 520], "direct": true}),
    );
    let ids = super::column(&tasks, "id");

    let order = json!({"tasks": noops(1), "follow": ids, "direct": true});
    let mut reply = open(leecher, &order);
    let noop = text_at(&reply.next().unwrap()["accepted"], "id");
    let waited = http_json(leecher, &format!("GET /api/v2/tasks/wait?id={noop}"), "");
    assert_eq!(waited["state"], "completed");

    // This one has its turn after all others.
    let (last, others) = ids.split_last().unwrap();
    cancel(leecher, last);
    assert_eq!(reply.next().unwrap()["ended"]["id"], *last);

    for id in others {
        cancel(leecher, id);
    }
    let cancelled = reply.inspect(|line| assert_eq!(line["ended"]["state"], "cancelled", "{line}"));
    assert_eq!(cancelled.count(), others.len());
}

#[test]
fn a_short_wait_on_a_leecher_times_out_and_does_not_blame_the_masters() {
    let cluster = cluster(1);
    let tasks = submit(
        &cluster.leecher,
        &json!({"tasks": [stuck()], "direct": true}),
    );
    let id = text_at(&tasks[0], "id");

    for ms in [1, 2, 5, 10, 20, 50, 100] {
        let request = format!("GET /api/v2/tasks/wait?id={id}&timeout={ms}ms");
        let (.., body) = http(&cluster.leecher, &request, &[], "");
        assert!(body.contains(r#""Kind":"timeout""#), "{body}");
    }
}
