//! Records, queries and job lists as people and other tools write them: they are read rightly, or
//! with a message.

use std::fs;

use serde_json::{Value, json};

use crate::common::{Daemon, Start};

const A: &str = "QmZ4tDuvesekSs4qM5ZBKpXiZGun7S2CYtEZRB3DYXkjGx";
const B: &str = "QmbFMke1KXqnYyBBWxB74N4c5SBnJMVAiMNRcGu6x1AwQH";

struct Node {
    daemon: Daemon,
    folder: tempfile::TempDir,
}

impl Node {
    fn new() -> Node {
        let folder = tempfile::tempdir().unwrap();
        Node {
            daemon: Daemon::start(&folder.path().join("repo"), &Start::default()),
            folder,
        }
    }

    fn file(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        let path = self.folder.path().join(name);
        fs::write(&path, bytes).unwrap();
        path.to_str().unwrap().into()
    }

    /// Standard output and standard error of a command that succeeds.
    fn printed(&self, args: &[&str]) -> String {
        let out = self.daemon.run(args);
        let printed = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
        assert!(out.status.success(), "{args:?}: {printed}");
        printed
    }

    fn import(&self, name: &str, text: &str) -> String {
        self.printed(&[
            "meta",
            "import",
            &self.file(name, text.replace("$A", A).replace("$B", B)),
        ])
    }

    fn count(&self, query: &str) -> usize {
        self.daemon.json(&["meta", "query", query])["records"]
            .as_array()
            .unwrap()
            .len()
    }

    fn record(&self) -> Value {
        let mut record = self.daemon.json(&["meta", "get", A])["records"][0].take();
        record["time"].take();
        record
    }
}

#[test]
fn the_author_and_time_of_a_book_are_kept() {
    let node = Node::new();
    let printed = node.import(
        "a.csv",
        "cid,title,author,time\n$A,Pride and Prejudice,Jane Austen,1813-01-28\n",
    );
    assert_eq!(node.record()["creator"], "Jane Austen");
    assert!(printed.contains("property:time"), "{printed}");
    assert_eq!(
        node.count("author='Jane Austen' property:time<1900-01-01"),
        1
    );
}

#[test]
fn rows_about_one_cid_are_merged() {
    let node = Node::new();
    let printed = node.import(
        "a.csv",
        "cid,title,tags\n$A,Annual report,finance\n$A,,reviewed\n",
    );
    assert_eq!(node.count("title~annual tag=finance tag=reviewed"), 1);
    assert!(
        printed.starts_with("1 records") && printed.contains(&format!("line 3 repeats {A}")),
        "{printed}"
    );
}

#[test]
fn the_tables_of_spreadsheets_can_be_searched() {
    let node = Node::new();
    for (table, query, count) in [
        ("cid;price\n$A;9,99\n$B;1.234,50\n", "price>5", 2),
        ("cid,tag\n$A,report\n", "tag=report", 1),
        ("cid,born\n$A,25/03/55\n", "born=*55-03-25", 1),
        (
            "Our files\n\ncid,size\n$A,\"1,234,567\"\n",
            "size=1234567",
            1,
        ),
    ] {
        node.import("a.csv", table);
        assert_eq!(node.count(query), count, "{table}");
    }

    let file = node.file("a.txt", format!("cid;due;weight\n{A};3/4/2026;1.234"));
    node.printed(&[
        "meta",
        "import",
        &file,
        "--replace",
        "--dates",
        "month-first",
        "--decimal",
        "comma",
    ]);
    assert_eq!(
        node.record()["properties"],
        json!({"due": "2026-03-04", "weight": 1234})
    );
}

#[test]
fn what_pandas_writes_is_read() {
    let node = Node::new();
    node.import("a.csv", ",cid,title\n0,$A,Annual report\n");
    assert_eq!(node.record()["properties"], json!({}));

    node.import(
        "a.jsonl",
        r#"{"cid":"$A","size":1024.0,"properties":{"score":0.93,"note":null}}"#,
    );
    assert_eq!(
        (
            node.count("size=1024 score>0.9"),
            &node.record()["properties"]
        ),
        (1, &json!({"score": "0.93"}))
    );

    node.import(
        "a.json",
        r#"[{"cid":"$A","due":"3\/4\/2026"},{"cid":"$B","due":"25\/4\/2026"}]"#,
    );
    assert_eq!(node.count("due>=2026-04-01"), 2);
}

#[test]
fn texts_stay_texts_in_spreadsheets_and_terminals() {
    let node = Node::new();
    node.import(
        "a.jsonl",
        r#"{"cid":"$A","title":"=1+1","name":"@SUM(1,2)","tags":["x|y","\u001b[2J"]}"#,
    );
    let before = node.record();
    let table = node.printed(&["meta", "export", "--csv"]);
    assert!(table.contains(",\"'@SUM(1,2)\",'=1+1,"), "{table}");
    node.import("a.csv", &table);
    assert_eq!(node.record(), before);
    assert!(!node.printed(&["meta", "get", A]).contains('\x1b'));
}

#[test]
fn the_records_and_filters_of_ipfs_kit_py_are_read() {
    let node = Node::new();
    let record = r#"{
        "cid": "$A", "size_bytes": 1024, "mime_type": "text/plain", "filename": "notes.txt",
        "metadata": {"title": "Notes", "license": "MIT"},
        "storage_locations": {"ipfs": {"pinned": True}, "s3": [{"bucket": "files", "key": "notes.txt"}]}
    }"#;
    node.import("a.json", record);

    for query in [
        "size=1024 type=text/plain name=notes.txt title=Notes license=MIT \
         storage_locations.ipfs.pinned=true",
        "mime_type==text/plain size_bytes<10000",
        "[\n (\"mime_type\", \"==\", \"text/plain\"),\n ('size_bytes', '<', 10000)\n]",
    ] {
        assert_eq!(node.count(query), 1, "{query}");
    }
    assert_eq!(
        node.count(r#"[("mime_type", "==", "text/plain"), ("size_bytes", "<", 1000)]"#),
        0
    );
    assert_eq!(node.record()["locations"], json!(["s3://files/notes.txt"]));
}

#[test]
fn a_query_in_another_dialect_matches_or_gets_a_hint() {
    let node = Node::new();
    node.import(
        "a.csv",
        "cid,name,type,tags,title,price,property:filename\n\
         $A,Zu\u{308}rich.txt,text/plain,a,It's new,$5,x",
    );

    let matching = "type==text/plain type='text/plain' type=“text/plain” tags=a tag<>b name=*.txt name=z*ch*t \
                    name=Zürich.txt filename=x filename=z*";
    for query in matching.split(' ').chain(["title='It's new'"]) {
        assert_eq!(node.count(query), 1, "{query}");
    }

    for query in [
        "name=*.pdf",
        "name=*txt*txt",
        "tags!=a",
        "tag=a tags=b",
        "size>1",
    ] {
        assert_eq!(node.printed(&["meta", "query", query]), "", "{query}");
    }

    for (query, hint) in [
        ("titel=new", "a field 'title'"),
        ("title=new", "whole value"),
        ("type=plain", "type~plain"),
        ("tag=a,b", "one value"),
        ("tag:a", "FIELD=VALUE"),
        ("name=%.txt", "wildcard"),
        ("price>1", "'$5'"),
        ("price=>1", "operators"),
    ] {
        let printed = node.printed(&["meta", "query", query]);
        assert!(
            printed.starts_with("hint: ") && printed.contains(hint),
            "{query}: {printed}"
        );
    }
}

#[test]
fn a_job_list_may_have_any_line_ends() {
    let node = Node::new();
    let utf16: Vec<u8> = "\u{feff}one\r\ntwo\r\nthree"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for list in [&b"one\rtwo\rthree\r"[..], b"one\r\n\ntwo\rthree", &utf16] {
        let added = node.daemon.json(&["add", &node.file("list", list)]);
        let job = [
            "job",
            "run",
            "word-count",
            "--parallel",
            "0",
            "--over",
            added["cid"].as_str().unwrap(),
        ];
        assert_eq!(node.daemon.json(&job)["tasks"], 3, "{list:?}");
    }
}
