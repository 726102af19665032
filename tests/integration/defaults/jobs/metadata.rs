//! Imports and edits of metadata keep the fields that they do not name, and a search for copies
//! tells outsiders no private CID.

use std::{
    io::{BufRead, BufReader},
    net::TcpListener,
    sync::mpsc,
};

use serde_json::{Value, json};

use super::Folder;
use crate::common::{Daemon, JSON, Start, http, text_at};

/// A folder whose repo has a file with a title, a tag and other fields; and the file's CID.
fn described() -> (Folder, String) {
    let folder = Folder::with(&[("book", "words")]);
    let cid = text_at(&folder.json("add book"), "cid");
    let fields = "--title Atlas --tag keep --type text/x-book --location shelf --property pages=9";
    folder.ok(&format!("meta put {cid} {fields}"));
    (folder, cid)
}

fn record(folder: &Folder, cid: &str) -> Value {
    let mut record = folder.json(&format!("meta get {cid}"))["records"][0].take();
    record["time"].take();
    record
}

#[test]
fn an_import_changes_only_the_given_columns() {
    let (folder, cid) = described();
    let mut expected = record(&folder, &cid);

    for (price, (name, text)) in [
        ("a.csv", "cid,price\nCID,0\n"),
        ("b.csv", "cid;title;tags;pages;price\nCID;;;;1\n"),
        ("c.tsv", "cid\tprice\nCID\t2\n"),
        (
            "d.jsonl",
            r#"{"cid": "CID", "price": 3, "title": null, "tags": []}"#,
        ),
        ("e.json", r#"[{"cid": "CID", "properties": {"price": 4}}]"#),
    ]
    .into_iter()
    .enumerate()
    {
        folder.write(name, &text.replace("CID", &cid));
        folder.ok(&format!("meta import {name}"));
        expected["properties"]["price"] = json!(price);
        assert_eq!(record(&folder, &cid), expected, "{name}");
    }

    folder.write("tags.csv", &format!("cid,tags\n{cid},new\n"));
    folder.ok("meta import tags.csv");
    expected["tags"] = json!(["new"]);
    assert_eq!(record(&folder, &cid), expected);

    folder.ok("meta import tags.csv --replace");
    let replaced = record(&folder, &cid);
    assert!(
        replaced["title"].is_null() && replaced["properties"] == json!({}),
        "{replaced}"
    );
}

#[test]
fn put_changes_only_the_given_fields() {
    let (folder, cid) = described();
    let mut expected = record(&folder, &cid);

    folder.ok(&format!("meta put {cid} --creator Ada"));
    expected["creator"] = json!("Ada");
    assert_eq!(record(&folder, &cid), expected);

    let replaced = folder.json(&format!("meta put {cid} --creator Ada --replace"));
    assert!(
        replaced["title"].is_null() && replaced["tags"] == json!([]),
        "{replaced}"
    );
}

#[test]
fn the_route_changes_only_the_given_fields() {
    let (folder, cid) = described();
    let mut expected = record(&folder, &cid);
    let daemon = Daemon::start(&folder.path("repo"), &Start::default());

    let body = json!({"records": [{"cid": cid, "creator": "Ada"}]}).to_string();
    assert_eq!(http(&daemon, "POST /api/v2/meta", &[JSON], body).0, 200);
    expected["creator"] = json!("Ada");
    assert_eq!(record(&folder, &cid), expected);
}

#[test]
fn concurrent_imports_of_different_columns_lose_none() {
    let (folder, cid) = described();
    let daemon = Daemon::start(&folder.path("repo"), &Start::default());

    std::thread::scope(|scope| {
        for number in 0..12 {
            let about = |name: String| json!({"cid": cid, "properties": {name: true}});
            let records = [about(format!("a{number}")), about(format!("b{number}"))];
            let body = json!({"records": records}).to_string();
            let daemon = &daemon;
            scope.spawn(move || {
                let (status, _, reply) = http(daemon, "POST /api/v2/meta/import", &[JSON], body);
                assert_eq!(status, 200, "{reply}");
            });
        }
    });

    let record = record(&folder, &cid);
    assert_eq!(record["title"], "Atlas");
    assert_eq!(
        record["properties"].as_object().unwrap().len(),
        25,
        "{record}"
    );
}

#[test]
fn a_search_for_copies_tells_pinning_services_no_private_cid() {
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", service.local_addr().unwrap());
    let (sender, requests) = mpsc::sync_channel(16);
    // Each request is noted before its connection closes, and so before its command ends.
    std::thread::spawn(move || {
        for connection in service.incoming().map_while(Result::ok) {
            let mut line = String::new();
            let _ = BufReader::new(&connection).read_line(&mut line);
            let _ = sender.send(line);
        }
    });

    let folder = Folder::with(&[("open", "open"), ("hr/payroll", "secret")]);
    let daemon = Daemon::start(&folder.path("repo"), &Start::default());
    folder.ok(&format!("pin remote service add far {url} key"));
    let cid_of = |line| text_at(&folder.json(line), "cid");
    let is_told = |cid: &str| {
        folder.ok(&format!("meta locations {cid}"));
        requests
            .try_iter()
            .filter(|line| line.contains(cid))
            .count()
            > 0
    };

    let open = cid_of("add open");
    assert!(is_told(&open));
    assert!(!is_told(&cid_of("dataset push hr ./hr")));
    assert!(!is_told(&cid_of("stat dataset:hr/payroll")));
    assert!(!is_told(&cid_of("job run hash --over ./hr")));

    daemon.ok(&["cluster", "init"]);
    assert!(!is_told(&open));
}
