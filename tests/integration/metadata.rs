//! Records about CIDs that nodes without a cluster share, and tables for spreadsheets.

use std::fs;

use ipfs_kit_base::{Block, Codec, Hash};

use crate::common::{Cluster, Daemon, Start, run_on, text_at, until};

#[test]
fn nodes_that_name_the_same_space_share_the_records_of_its_authors() {
    let folder = tempfile::tempdir().unwrap();
    let repo = |name: &str| folder.path().join(name);
    let id = |name: &str| {
        let run = |args: &[&str]| run_on(&repo(name), args);
        assert!(run(&["init"]).status.success());
        let id: serde_json::Value =
            serde_json::from_slice(&run(&["id", "--format", "json"]).stdout).unwrap();
        id["id"].as_str().unwrap().to_owned()
    };

    let author = id("author");
    let _ = id("reader");
    let settings = folder.path().join("settings.yaml");
    fs::write(
        &settings,
        format!("metadata: {{space: library, authors: [{author}]}}\n"),
    )
    .unwrap();

    let start = Start {
        namespace: "space",
        extra: vec!["--config", settings.to_str().unwrap()],
        ..Start::default()
    };
    let author = Daemon::start(&repo("author"), &start);
    let reader = Daemon::start(&repo("reader"), &start);
    reader.json(&["connect", &author.address()]);

    let file = folder.path().join("report.txt");
    fs::write(&file, "a report").unwrap();
    let cid = author.json(&[
        "add",
        file.to_str().unwrap(),
        "--tag",
        "report",
        "--title",
        "Zürich, 2026",
    ])["cid"]
        .clone();
    let cid = cid.as_str().unwrap();
    reader.json(&["meta", "put", cid, "--title", "not asked for"]);

    let titles = |at: &Daemon| {
        let found = at.json(&["meta", "get", cid]);
        let titles = found["records"]
            .as_array()
            .unwrap()
            .iter()
            .map(|record| record["title"].as_str().unwrap().to_owned());
        titles.collect::<std::collections::BTreeSet<_>>()
    };
    until("the author's record", || titles(&reader).len() == 2);
    assert_eq!(
        reader.json(&["meta", "query", "tag=report"])["records"][0]["locations"][0],
        *author.peer
    );

    // What the reader said stays with it, also after the next record that both have.
    let other = author.json(&[
        "meta",
        "put",
        cid,
        "--title",
        "second",
        "--property",
        "pages=12",
    ]);
    until("the next record", || titles(&reader).contains("second"));
    assert_eq!(titles(&author), ["second".to_owned()].into());

    let table = folder.path().join("records.csv");
    fs::write(&table, author.ok(&["meta", "export", "--csv"])).unwrap();
    let text = fs::read_to_string(&table).unwrap();
    assert!(
        text.lines().next().unwrap().ends_with("time,pages") && text.contains("second"),
        "{text}"
    );

    let third = Daemon::start(&repo("third"), &Start::in_namespace("third"));
    assert_eq!(
        third.json(&["meta", "import", table.to_str().unwrap()])["imported"],
        1
    );
    let record = &third.json(&["meta", "query", "pages=12"])["records"][0];
    assert_eq!(
        (&record["title"], &record["cid"]),
        (&other["title"], &other["cid"])
    );

    fs::write(&table, "name;size\na;1\n").unwrap();
    assert!(
        third
            .fails(&["meta", "import", table.to_str().unwrap()])
            .contains("no column 'cid'")
    );
}

fn cid(text: &str) -> String {
    Block::new(Codec::Raw, Hash::Sha2_256, text.as_bytes().to_vec())
        .unwrap()
        .cid()
        .to_string()
}

#[test]
fn an_import_keeps_the_last_value_about_a_cid_and_an_export_is_content() {
    let folder = tempfile::tempdir().unwrap();
    let start = Start::in_namespace("import");
    let node = Daemon::start(&folder.path().join("repo"), &start);
    let file = folder.path().join("records.jsonl");
    let path = file.to_str().unwrap();
    let line = |n: usize| {
        let cid = cid(&(n % 20).to_string());
        let description = "x".repeat(10_000);
        format!(
            "{}\n",
            serde_json::json!({
                "cid": cid,
                "size": n,
                "description": description,
                "locations": ["shelf"],
            })
        )
    };

    fs::write(&file, (0..97).map(line).collect::<String>()).unwrap();
    assert_eq!(node.json(&["meta", "import", path])["imported"], 20);
    assert_eq!(
        node.json(&["meta", "query", "size>=77"])["records"]
            .as_array()
            .unwrap()
            .len(),
        20
    );
    assert_eq!(
        node.ok(&["meta", "locations", &cid("1")]),
        b"shelf (record)\n"
    );

    fs::write(&file, node.ok(&["meta", "export"])).unwrap();
    let export = node.json(&["add", path])["cid"].clone();
    fs::write(&file, node.ok(&["cat", export.as_str().unwrap()])).unwrap();
    assert_eq!(node.json(&["meta", "import", path])["imported"], 20);

    fs::write(&file, line(0) + &"x".repeat(200_000)).unwrap();
    assert!(
        node.fails(&["meta", "import", path])
            .contains("line 2: expected '{' at the start of a record")
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn five_members_agree_after_three_were_killed_while_they_wrote() {
    let mut cluster = Cluster::start(1, 3);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("records.jsonl");

    let mut acknowledged = Vec::new();
    for round in 0..3 {
        let writer = cluster.workers.remove(0);
        let mut names = (0..).map(|n| cid(&format!("{round} {n}")));
        let records = || {
            writer.json(&["meta", "query", &format!("author={}", writer.peer)])["records"].clone()
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..200 {
                    let cids: Vec<String> = names.by_ref().take(40).collect();
                    let lines: String = cids
                        .iter()
                        .map(|cid| format!("{{\"cid\": \"{cid}\"}}\n"))
                        .collect();
                    fs::write(&file, lines).unwrap();
                    let import = writer.run(&["meta", "import", file.to_str().unwrap()]);
                    if !import.status.success() {
                        break;
                    }
                    acknowledged.extend(cids);
                }
            });

            until("it writes", || records().as_array().unwrap().len() == 100);
            writer.signal(rustix::process::Signal::KILL);
        });

        let restarted = cluster.restart(&writer.kill());
        cluster.workers.push(restarted);
    }

    let digest = |daemon: &Daemon| daemon.json(&["meta", "stats"])["digest"].clone();
    until("the same records", || {
        let wanted = digest(&cluster.leecher);
        cluster
            .workers
            .iter()
            .chain(&cluster.masters)
            .all(|member| digest(member) == wanted)
    });

    let exported = cluster.leecher.text(&["meta", "export"]);
    assert!(acknowledged.len() >= 240 && acknowledged.iter().all(|cid| exported.contains(cid)));
}

/// A daemon in a new folder.
fn alone(namespace: &str) -> (tempfile::TempDir, Daemon) {
    let folder = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(&folder.path().join("repo"), &Start::in_namespace(namespace));
    (folder, daemon)
}

/// The names of the records that match, sorted and joined.
fn names(node: &Daemon, query: &str) -> String {
    let found = node.json(&["meta", "query", "--order", "name", query]);
    found["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|record| record["name"].as_str().unwrap())
        .collect()
}

#[test]
fn properties_keep_their_spelling_and_decimals_compare_as_numbers() {
    let (_folder, node) = alone("decimals");
    let put = |name: &str, properties: &[&str]| {
        let cid = cid(name);
        let flags = properties
            .iter()
            .flat_map(|property| ["--property", property]);
        let args = [vec!["meta", "put", &cid, "--name", name], flags.collect()].concat();
        node.json(&args)["properties"].clone()
    };

    let stored = put(
        "a",
        &[
            "version=1.0",
            "phone=+4930123",
            "code=1234e10",
            "price=9.99",
            "n=1024",
            "t=-0.5",
        ],
    );
    let expected = serde_json::json!({
        "version": "1.0",
        "phone": "+4930123",
        "code": "1234e10",
        "price": "9.99",
        "n": 1024,
        "t": "-0.5",
    });
    assert_eq!(stored, expected);

    put("b", &["price=10.00", "version=1.10", "zip=0041"]);
    put("c", &["price=20", "version=1.1", "zip=41"]);
    put("d", &["price=20.5"]);
    for (query, expected) in [
        ("version=1.0", "a"),
        ("version=1.10", "b"),
        ("phone=+4930123", "a"),
        ("zip=41", "c"),
        ("zip=0041", "b"),
        ("n=1k", "a"),
        ("price=10", "b"),
        ("price<20", "ab"),
        ("price>20", "d"),
        ("price>9.99 price<=20.25", "bc"),
        ("t<0 t>-1", "a"),
    ] {
        assert_eq!(names(&node, query), expected, "{query}");
    }
}

#[test]
fn a_malformed_query_is_an_error_and_names_and_words_may_be_in_any_script() {
    let (_folder, node) = alone("queries");
    let about = [
        "--title",
        "東京の年次報告書",
        "--property",
        "Page count=12",
        "--property",
        "Pages=3",
    ];
    node.ok(&[
        &["meta", "put", &cid("a"), "--name", "İstanbul"],
        &about[..],
    ]
    .concat());

    for query in [
        "\"page count\"=12",
        "pages=3",
        "PAGES>2",
        "name~İstanbul",
        "報告",
    ] {
        assert_eq!(names(&node, query), "İstanbul", "{query}");
    }
    assert_eq!(
        node.ok(&["-q", "meta", "query"]),
        format!("{}\n", cid("a")).as_bytes()
    );

    for (query, why) in [
        ("tag=zzz or", "both sides"),
        ("or tag=zzz", "both sides"),
        ("tag=zzz or ()", "empty"),
        ("???", "no word"),
        ("size > 1", "without spaces"),
        ("size >1", "without spaces"),
        ("cid=zzz", "not a CID"),
    ] {
        let error = node.fails(&["meta", "query", query]);
        assert!(error.contains(why), "{query}: {error}");
    }
}

#[test]
fn a_record_is_about_both_versions_of_a_cid_and_add_extends_it() {
    let (folder, node) = alone("versions");
    let file = folder.path().join("report.txt");
    fs::write(&file, "a report").unwrap();
    let add = [
        "--cid-base",
        "base32",
        "add",
        file.to_str().unwrap(),
        "--tag",
        "extra",
    ];

    let v0 = text_at(&node.json(&add[2..4]), "cid");
    node.ok(&[
        "meta",
        "put",
        &v0,
        "--title",
        "Annual",
        "--tag",
        "report",
        "--property",
        "pages=12",
    ]);

    let v1 = text_at(&node.json(&add), "cid");
    assert_ne!(v0, v1);
    let record = &node.json(&["meta", "get", &v0])["records"][0];
    assert_eq!(
        (&record["title"], &record["properties"]["pages"]),
        (&"Annual".into(), &12.into())
    );
    assert_eq!(record["tags"], serde_json::json!(["extra", "report"]));

    assert_eq!(names(&node, &format!("cid={v1}")), "report.txt");
    assert_eq!(
        node.json(&["--cid-base", "base32", "meta", "get", &v1])["records"][0]["cid"],
        *v1
    );

    node.ok(&["meta", "put", &v1, "--name", "second"]);
    assert_eq!(names(&node, ""), "second");
    node.ok(&["meta", "rm", &v1]);
    assert_eq!(names(&node, ""), "");

    fs::write(&file, format!("cid,name\n{v0},a\n{v1},b\n")).unwrap();
    node.ok(&["meta", "import", "--csv", file.to_str().unwrap()]);
    assert_eq!(names(&node, ""), "b");
}

#[test]
fn an_import_stops_at_the_first_bad_record_and_refuses_tables_that_would_lose_cells() {
    let (folder, node) = alone("bad-imports");
    let lines = folder.path().join("records.jsonl");
    let line = |n: usize| {
        let description = "x".repeat(10_000);
        let tag = "t".repeat(if n == 30 { 200 } else { 1 });
        format!(
            "{}\n",
            serde_json::json!({"cid": cid(&n.to_string()), "description": description, "tags": [tag]})
        )
    };
    fs::write(&lines, (1..80).map(line).collect::<String>()).unwrap();
    let error = node.fails(&["meta", "import", lines.to_str().unwrap()]);
    assert!(
        error.contains("line 30: ") && error.contains("the 29 records before"),
        "{error}"
    );

    let table = folder.path().join("records.csv");
    let a = cid("a");
    let b = cid("b");
    for (text, why) in [
        (
            format!("cid,title,tags\n{a},Report, annual,finance\n"),
            "line 2 has 4 cells",
        ),
        (
            format!("cid,title\n{a},\"12 inch\n{b},b\n"),
            "line 2 has a quote that is not closed",
        ),
        (format!("cid,note,note\n{a},one,two\n"), "two columns"),
        (format!("cid,title\n{a},a\nzzz,b\n"), "zzz"),
    ] {
        fs::write(&table, &text).unwrap();
        let error = node.fails(&["meta", "import", table.to_str().unwrap()]);
        assert!(error.contains(why), "{text}: {error}");
    }
    assert_eq!(node.json(&["meta", "stats"])["records"], 29);
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn more_records_are_removed_than_fit_into_one_request() {
    let (folder, node) = alone("many-removals");
    let file = folder.path().join("cids.csv");
    let cids = Vec::from_iter((0..4_500).map(|n| cid(&n.to_string())));
    fs::write(&file, format!("cid\n{}", cids.join("\n"))).unwrap();
    node.ok(&["meta", "import", file.to_str().unwrap()]);

    node.ok(&["meta", "rm"]
        .into_iter()
        .chain(cids.iter().map(String::as_str))
        .collect::<Vec<_>>());
    assert_eq!(node.json(&["meta", "stats"])["records"], 0);
}

#[test]
fn a_sync_fails_if_there_are_other_members_and_none_is_reached() {
    let (_folder, founder) = alone("only-member");
    founder.ok(&["cluster", "init"]);
    until("a sync of the only member", || {
        founder.run(&["meta", "sync"]).status.success()
    });

    let mut cluster = Cluster::start(1, 0);
    cluster.masters.remove(0).kill();
    assert!(
        cluster
            .leecher
            .fails(&["meta", "sync"])
            .contains("no other member was reached")
    );
}
