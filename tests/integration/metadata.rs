//! Records about CIDs that nodes without a cluster share, and tables for spreadsheets.

use std::fs;

use ipfs_kit::base::{Block, Codec, Hash};

use crate::common::{Daemon, Start, binary, eventually};

#[test]
fn nodes_that_name_the_same_space_share_the_records_of_its_authors() {
    let folder = tempfile::tempdir().unwrap();
    let repo = |name: &str| folder.path().join(name);
    let id = |name: &str| {
        let run = |args: &[&str]| binary().arg("--repo").arg(repo(name)).args(args).output().unwrap();
        assert!(run(&["init"]).status.success());
        let id: serde_json::Value = serde_json::from_slice(&run(&["id", "--format", "json"]).stdout).unwrap();
        id["id"].as_str().unwrap().to_owned()
    };
    let (author, _) = (id("author"), id("reader"));
    let settings = folder.path().join("settings.yaml");
    fs::write(&settings, format!("metadata: {{space: library, authors: [{author}]}}\n")).unwrap();
    let start = Start { namespace: "space", extra: vec!["--config", settings.to_str().unwrap()], ..Start::default() };
    let (author, reader) = (Daemon::start(&repo("author"), &start), Daemon::start(&repo("reader"), &start));
    reader.json(&["connect", &author.address()]);
    let file = folder.path().join("report.txt");
    fs::write(&file, "a report").unwrap();
    let cid =
        author.json(&["add", file.to_str().unwrap(), "--tag", "report", "--title", "Zürich, 2026"])["cid"].clone();
    let cid = cid.as_str().unwrap();
    reader.json(&["meta", "put", cid, "--title", "not asked for"]);
    let titles = |at: &Daemon| {
        let found = at.json(&["meta", "get", cid]);
        let titles =
            found["records"].as_array().unwrap().iter().map(|record| record["title"].as_str().unwrap().to_owned());
        titles.collect::<std::collections::BTreeSet<_>>()
    };
    eventually("the author's record", || (titles(&reader).len() == 2).then_some(()));
    assert_eq!(reader.json(&["meta", "query", "tag=report"])["records"][0]["locations"][0], *author.peer);
    // What the reader said stays with it, also after the next record that both have.
    let other = author.json(&["meta", "put", cid, "--title", "second", "--property", "pages=12"]);
    eventually("the next record", || titles(&reader).contains("second").then_some(()));
    assert_eq!(titles(&author), ["second".to_owned()].into());

    let table = folder.path().join("records.csv");
    fs::write(&table, author.ok(&["meta", "export", "--csv"])).unwrap();
    let text = fs::read_to_string(&table).unwrap();
    assert!(text.lines().next().unwrap().ends_with("time,pages") && text.contains("second"), "{text}");
    let third = Daemon::start(&repo("third"), &Start { namespace: "third", ..Start::default() });
    assert_eq!(third.json(&["meta", "import", table.to_str().unwrap()])["imported"], 1);
    let record = &third.json(&["meta", "query", "pages=12"])["records"][0];
    assert_eq!((&record["title"], &record["cid"]), (&other["title"], &other["cid"]));
    fs::write(&table, "name;size\na;1\n").unwrap();
    assert!(third.fails(&["meta", "import", table.to_str().unwrap()]).contains("no column 'cid'"));
}

fn cid(text: &str) -> String {
    Block::new(Codec::Raw, Hash::Sha2_256, text.as_bytes().to_vec()).unwrap().cid().to_string()
}

#[test]
fn an_import_keeps_the_last_line_about_a_cid_and_an_export_is_content() {
    let (folder, start) = (tempfile::tempdir().unwrap(), Start { namespace: "import", ..Start::default() });
    let (node, file) = (Daemon::start(&folder.path().join("repo"), &start), folder.path().join("records.jsonl"));
    let path = file.to_str().unwrap();
    // Six requests, of which the last is the shortest.
    let line = |n: usize| {
        let (cid, description) = (cid(&(n % 20).to_string()), "x".repeat(10_000));
        format!("{}\n", serde_json::json!({"cid": cid, "size": n, "description": description, "locations": ["shelf"]}))
    };
    fs::write(&file, (0..97).map(line).collect::<String>()).unwrap();
    assert_eq!(node.json(&["meta", "import", path])["imported"], 97);
    assert_eq!(node.json(&["meta", "query", "size>=77"])["records"].as_array().unwrap().len(), 20);
    assert_eq!(node.ok(&["meta", "locations", &cid("1")]), b"shelf (record)\n");

    fs::write(&file, node.ok(&["meta", "export"])).unwrap();
    let export = node.json(&["add", path])["cid"].clone();
    fs::write(&file, node.ok(&["cat", export.as_str().unwrap()])).unwrap();
    assert_eq!(node.json(&["meta", "import", path])["imported"], 20);

    fs::write(&file, line(0) + &"x".repeat(200_000)).unwrap();
    assert!(node.fails(&["meta", "import", path]).contains("line 2: it has 128 KiB"));
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn five_members_agree_after_three_were_killed_while_they_wrote() {
    let (mut cluster, folder) = (crate::common::Cluster::start(1, 3), tempfile::tempdir().unwrap());
    let (file, mut acknowledged) = (folder.path().join("records.jsonl"), Vec::new());
    for round in 0..3 {
        let (writer, mut names) = (cluster.workers.remove(0), (0..).map(|n| cid(&format!("{round} {n}"))));
        let records = || writer.json(&["meta", "query", &format!("author={}", writer.peer)])["records"].clone();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..200 {
                    let cids: Vec<String> = names.by_ref().take(40).collect();
                    let lines: String = cids.iter().map(|cid| format!("{{\"cid\": \"{cid}\"}}\n")).collect();
                    fs::write(&file, lines).unwrap();
                    if !binary()
                        .args(["--api-url", &writer.api, "meta", "import"])
                        .arg(&file)
                        .output()
                        .unwrap()
                        .status
                        .success()
                    {
                        break;
                    }
                    acknowledged.extend(cids);
                }
            });
            eventually("it writes", || (records().as_array().unwrap().len() == 100).then_some(()));
            writer.signal(rustix::process::Signal::KILL);
        });
        let restarted = cluster.restart(&writer.kill());
        cluster.workers.push(restarted);
    }
    let digest = |daemon: &Daemon| daemon.json(&["meta", "stats"])["digest"].clone();
    eventually("the same records", || {
        let wanted = digest(&cluster.leecher);
        cluster.workers.iter().chain(&cluster.masters).all(|member| digest(member) == wanted).then_some(())
    });
    let exported = String::from_utf8(cluster.leecher.ok(&["meta", "export"])).unwrap();
    assert!(acknowledged.len() >= 240 && acknowledged.iter().all(|cid| exported.contains(cid)));
}
