//! Keeps `docs/reference/json.md` true: every command is run with `--format json`, and what it
//! prints is compared with its table.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, Read},
    path::{Path, PathBuf},
    process::{Output, Stdio},
};

use crate::common::{
    ABSENT, Cluster, Daemon, Start, all_commands, binary, eventually, text_at, until, with_role,
    write_file,
};
use serde_json::Value;

/// Keys and the types they may have, by their path.
type Keys = BTreeMap<String, BTreeSet<String>>;

const TYPES: [&str; 6] = ["text", "number", "boolean", "null", "any", "object"];

/// The page: its tables by command, and the commands that print no JSON.
fn page() -> (BTreeMap<String, Keys>, BTreeSet<String>) {
    let text = std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/json.md"),
    )
    .unwrap();
    let quoted = |line: &str| {
        line.split('`')
            .skip(1)
            .step_by(2)
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let (text, bytes) = text
        .split_once("## Commands without JSON")
        .expect("the section is there");

    let mut tables = BTreeMap::new();
    let mut commands = Vec::new();
    for line in text.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            commands = quoted(heading);
            for command in &commands {
                assert!(
                    tables.insert(command.clone(), Keys::new()).is_none(),
                    "'{command}' is on the page twice"
                );
            }
        } else if line.starts_with("| `") {
            let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
            let [key, types, what] = cells[..] else {
                panic!("a row has three cells: {line}")
            };
            let types: BTreeSet<String> = types.split(" or ").map(str::to_owned).collect();
            assert!(
                types.iter().all(|t| TYPES.contains(&t.as_str())) && !what.is_empty(),
                "{line}"
            );

            let key = quoted(key).remove(0);
            for command in &commands {
                let table = tables
                    .get_mut(command)
                    .expect("a table is below its command");
                assert!(
                    table.insert(key.clone(), types.clone()).is_none(),
                    "{command}: '{key}' is there twice"
                );
            }
        }
    }

    (tables, quoted(bytes).into_iter().collect())
}

/// Collects every key of a value with its type. `known` says which objects repeat the keys beside
/// them, and which keys may have any type.
fn flatten(value: &Value, path: &str, known: &Keys, out: &mut Keys) {
    let is = |kind: &str| known.get(path).is_some_and(|types| types.contains(kind));
    let found = match value {
        _ if is("any") => "any",
        Value::Object(_) if is("object") => {
            flatten(value, "", known, out);
            "object"
        }
        Value::Object(map) => {
            for (key, value) in map {
                let path = if path.is_empty() {
                    key.clone()
                } else {
                    format!("{path}.{key}")
                };
                flatten(value, &path, known, out);
            }
            return;
        }
        Value::Array(items) => {
            let path = format!("{path}[]");
            if items.is_empty() && known.contains_key(&path) {
                out.entry(path.clone()).or_default();
            }
            for item in items.iter() {
                flatten(item, &path, known, out);
            }
            return;
        }
        // The page has the type of a list's items, and says in words when the list is null.
        Value::Null if !known.contains_key(path) && known.contains_key(&format!("{path}[]")) => {
            return flatten(&Value::Array(Vec::new()), path, known, out);
        }
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "text",
    };

    out.entry(path.to_owned())
        .or_default()
        .insert(found.to_owned());
}

/// Runs commands and keeps what they printed.
struct Printed {
    tables: BTreeMap<String, Keys>,
    seen: BTreeMap<String, Keys>,
}

impl Printed {
    /// Checks a command's output, one object on one line, against its table, and records its keys.
    fn take(&mut self, command: &str, out: &Output) -> Value {
        let text = String::from_utf8_lossy(&out.stdout);
        let why = String::from_utf8_lossy(&out.stderr);
        assert_eq!(
            text.lines().count(),
            1,
            "'{command}' prints one object: {text}{why}"
        );
        let value: Value =
            serde_json::from_str(&text).unwrap_or_else(|e| panic!("'{command}': {e}: {text}"));
        assert!(value.is_object(), "'{command}': {value}");

        let table = self
            .tables
            .get(command)
            .unwrap_or_else(|| panic!("'{command}' is not on docs/reference/json.md"));
        let mut found = Keys::new();
        flatten(&value, "", table, &mut found);
        for (key, types) in &found {
            let documented = table.get(key);
            assert!(
                documented.is_some_and(|documented| types.is_subset(documented)),
                "docs/reference/json.md says of '{command}' that {key} is {documented:?}; \
                 printed was {types:?}: {value}"
            );
        }

        let seen = self.seen.entry(command.to_owned()).or_default();
        for (key, types) in found {
            seen.entry(key).or_default().extend(types);
        }
        value
    }

    /// Runs a command whose words are `command`, then `args`.
    fn run(&mut self, base: &[&str], command: &str, args: &[&str]) -> Value {
        let mut run = binary();
        run.args(base)
            .args(command.split(' '))
            .args(args)
            .args(["--format", "json"]);
        self.take(command, &run.output().unwrap())
    }

    /// The documented keys that were never printed.
    fn missing(&self) -> Vec<String> {
        let mut out = Vec::new();
        for (command, table) in &self.tables {
            let seen = self.seen.get(command);
            let absent = table
                .keys()
                .filter(|key| !seen.is_some_and(|seen| seen.contains_key(*key)));
            // Only a spread pin has these, and `pinning::spread` checks them.
            let absent = absent
                .filter(|key| !(command.starts_with("cluster pin ") && key.contains("parts.")));
            // A list leaves out the explanation of a failure, as the page says.
            let is_explanation = |key: &str| key.ends_with(".log") || key.ends_with(".repeat");
            let absent = absent.filter(|key| !(command == "job ls" && is_explanation(key)));
            out.extend(absent.map(|key| format!("{command}: {key}")));
        }
        out
    }
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn every_command_is_on_the_page_and_the_page_names_no_others() {
    let (tables, bytes) = page();
    let leaves = all_commands()
        .into_iter()
        .filter(|(_, command)| !command.has_subcommands());
    let mut all = BTreeSet::from_iter(leaves.map(|(words, _)| words));

    // It has subcommands and is a command itself.
    all.insert("pin".into());

    let named: BTreeSet<String> = tables.keys().chain(&bytes).cloned().collect();
    let missing: Vec<_> = all.difference(&named).collect();
    assert!(
        missing.is_empty(),
        "docs/reference/json.md does not say what these print: {missing:?}"
    );

    let unknown: Vec<_> = named.difference(&all).collect();
    assert!(
        unknown.is_empty(),
        "docs/reference/json.md names commands there are none of: {unknown:?}"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn what_commands_print_is_what_the_page_says() {
    let (tables, _) = page();
    let mut printed = Printed {
        tables,
        seen: BTreeMap::new(),
    };
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let repo = at("repo").to_str().unwrap().to_owned();

    without_a_daemon(&mut printed, &["--repo", &repo], &at);
    settings(&mut printed, &["--repo", &repo], &at);
    keeping(&mut printed, &at);
    versions_and_plugins(&mut printed, &at);
    tiers(&mut printed, &at);
    names(&mut printed, &["--repo", &repo], &at);
    for command in ["daemon", "worker", "leecher"] {
        daemon(&mut printed, &["--repo", &repo], command);
    }
    daemon(
        &mut printed,
        &["--repo", at("master").to_str().unwrap()],
        "master",
    );
    printed.run(&[], "cluster secret", &[]);
    lone_master(&mut printed, &at);
    cluster(&mut printed, &at);
    members(&mut printed);
    demo(&mut printed, &at);

    let missing = printed.missing();
    assert!(
        missing.is_empty(),
        "docs/reference/json.md says what no command printed: {missing:#?}"
    );
}

fn names(printed: &mut Printed, base: &[&str], at: &dyn Fn(&str) -> PathBuf) {
    let mut run = |command: &str, args: &[&str]| printed.run(base, command, args);

    let name = text_at(&run("key gen", &["draft"]), "id");
    run("key rename", &["draft", "site"]);
    let file = text_at(
        &run(
            "key export",
            &["site", "-o", at("site.key").to_str().unwrap()],
        ),
        "path",
    );
    run("key rm", &["site"]);
    run("key import", &["site", &file]);
    run("key ls", &[]);

    let signature = text_at(&run("key sign", &[&file]), "signature");
    run("key verify", &[&file, "-s", &signature]);

    run("name publish", &["-k", "site", "bafkqaaa"]);
    run("name resolve", &[&name]);
    let record = write_file(
        &at("record"),
        binary()
            .args(base)
            .args(["name", "get", &name])
            .output()
            .unwrap()
            .stdout,
    );
    run("name inspect", &[&record, "--verify", &name]);
    run("name put", &[&name, &record]);
}

fn versions_and_plugins(printed: &mut Printed, at: &dyn Fn(&str) -> PathBuf) {
    let daemon = crate::plugins::start(&at(""), "");
    let mut run =
        |command: &str, args: &[&str]| printed.run(&["--api-url", &daemon.api], command, args);

    for kind in ["dataset", "model"] {
        run(
            &format!("{kind} push"),
            &[
                "net",
                &write_file(&at("weights"), "1"),
                "--from",
                "bafkqaaa",
            ],
        );
        run(&format!("{kind} tag"), &["net", "best"]);
        run(&format!("{kind} ls"), &[]);
        run(&format!("{kind} log"), &["net"]);
        run(
            &format!("{kind} pull"),
            &["net", "-o", at(kind).to_str().unwrap()],
        );
        run(
            &format!("{kind} push"),
            &[
                "net",
                &write_file(&at("weights"), "2"),
                "--metric",
                "a=1",
                "--param",
                "b=2",
            ],
        );
        run(&format!("{kind} diff"), &["net@1", "net"]);

        let folder = at(kind);
        let status = format!("{kind} status");
        for name in ["weights", "new", ".hidden"] {
            write_file(&folder.join(name), "edited");
        }
        run(&status, &[folder.to_str().unwrap()]);
        std::fs::remove_file(folder.join("weights")).unwrap();
        run(&status, &[folder.to_str().unwrap()]);

        for version in ["net@1", "net@2"] {
            run(&format!("{kind} rm"), &[version, "--force"]);
            run(&format!("{kind} restore"), &["--list"]);
            run(&format!("{kind} restore"), &[version]);
        }
    }

    run("plugin call", &["Greeter.greet"]);
    run("plugin ls", &[]);
    run("plugin disable", &["Greeter"]);
    run("plugin enable", &["Greeter"]);
}

fn tiers(printed: &mut Printed, at: &dyn Fn(&str) -> PathBuf) {
    let server = crate::s3_server::Server::start();
    let key = write_file(&at("s3.key"), crate::s3_server::KEY);
    let daemon = Daemon::start(&at("tiered"), &Start::in_namespace("tiers"));
    let mut run =
        |command: &str, args: &[&str]| printed.run(&["--api-url", &daemon.api], command, args);

    for name in ["cold", "spare"] {
        run(
            "tier add",
            &[
                name,
                "s3://bucket",
                "--endpoint",
                &server.url,
                "--credentials-file",
                &key,
            ],
        );
    }
    run("tier rm", &["spare"]);

    let cid = text_at(&daemon.json(&["add", &key]), "cid");
    for command in ["tier archive", "tier restore", "tier archive"] {
        run(command, &[&cid]);
    }

    server.objects().retain(|name, _| !name.ends_with(".car"));
    daemon.fails(&["--offline", "cat", &cid]);
    run("tier check", &[]);
    run("tier recover", &["cold", "--from", &daemon.peer]);
    for command in ["tier ls", "tier status", "cache stat", "cache clear"] {
        run(command, &[]);
    }
}

/// A repo with garbage, and one with damage.
fn keeping(printed: &mut Printed, at: &dyn Fn(&str) -> PathBuf) {
    let repo = at("kept").to_str().unwrap().to_owned();
    let base = ["--repo", repo.as_str()];
    let file = write_file(&at("garbage"), "garbage");
    for args in [
        &["init"][..],
        &["add", "--no-pin", &file],
        &["add", "--cid-version=1", &write_file(&at("held"), "held")],
    ] {
        assert!(
            binary()
                .args(base)
                .args(args)
                .output()
                .unwrap()
                .status
                .success()
        );
    }

    printed.run(&base, "repo gc", &[]);
    printed.run(&base, "repo migrate", &[]);

    let segment = at("kept/blocks")
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let segment = segment
        .filter(|path| path.extension().is_some_and(|e| e == "seg"))
        .max()
        .unwrap();
    let mut bytes = std::fs::read(&segment).unwrap();
    let held = bytes.windows(4).rposition(|w| w == b"held").unwrap();
    bytes[held] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    printed.run(&base, "repo verify", &[]);
}

fn without_a_daemon(printed: &mut Printed, base: &[&str], at: &dyn Fn(&str) -> PathBuf) {
    let mut run = |command: &str, args: &[&str]| printed.run(base, command, args);
    run("init", &[]);
    run("id", &[]);
    run("version", &[]);

    let peer = "/ip4/127.0.0.1/tcp/9/p2p/12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8";
    run("bootstrap add", &[peer]);
    assert_eq!(run("bootstrap ls", &[])["peers"][0], peer);
    run("bootstrap rm", &[peer]);

    run(
        "auth create",
        &["ci", "--scope", "read", "--ttl", "1h", "--rate-limit", "9"],
    );
    run("auth ls", &[]);
    run("auth secret", &[]);
    run("auth revoke", &["ci"]);

    std::fs::create_dir(at("tree")).unwrap();
    write_file(&at("tree/a"), "one");
    write_file(&at("tree/b"), "two");
    let tree = at("tree").to_str().unwrap().to_owned();
    let cid = text_at(&run("add", &["-r", &tree]), "cid");
    let file = text_at(&run("add", &["--no-pin", &format!("{tree}/a")]), "cid");
    let both = run(
        "add",
        &["--no-pin", &format!("{tree}/a"), &format!("{tree}/b")],
    );
    assert_eq!(
        (&both["roots"][0]["name"], &both["roots"][1]["name"]),
        (&"a".into(), &"b".into()),
        "{both}"
    );

    let fields = [
        "--title",
        "One",
        "--tag",
        "short",
        "--property",
        "lines=1",
        "--derived-from",
        &cid,
        "--location",
        "far",
    ];
    let put = run("meta put", &[&[file.as_str()][..], &fields].concat());
    assert_eq!(
        (&put["type"], &put["size"], &put["properties"]["lines"]),
        (&"text/plain".into(), &3.into(), &1.into())
    );
    assert_eq!(run("meta get", &[&file])["records"][0], put);
    assert_eq!(
        run("meta query", &["tag=short", "lines<2"])["records"][0],
        put
    );

    let records = binary()
        .args(base)
        .args(["meta", "export"])
        .output()
        .unwrap()
        .stdout;
    assert_eq!(
        run("meta import", &[&write_file(&at("records"), records)])["imported"],
        1
    );
    run("meta rm", &[&file]);
    let stats = run("meta stat", &[]);
    assert_eq!(
        (&stats["records"], &stats["removed"]),
        (&0.into(), &1.into())
    );

    run("repo stat", &[]);
    run("repo version", &[]);
    run("repo export", &[at("export").to_str().unwrap()]);
    let kubo = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/kubo-repo.tar.gz");
    let unpacked = std::process::Command::new("tar")
        .arg("-xzf")
        .arg(kubo)
        .arg("-C")
        .arg(at(""))
        .status()
        .unwrap();
    assert!(unpacked.success());
    run(
        "repo import",
        &[
            "--from-kubo",
            at("kubo").to_str().unwrap(),
            "--without-files",
        ],
    );

    run("get", &[&cid, "-o", at("got").to_str().unwrap()]);
    run("get", &["-a", &cid, "-o", at("got.tar").to_str().unwrap()]);
    run("ls", &[&cid]);
    run("stat", &[&cid, &file]);
    run("resolve", &[&format!("{cid}/a")]);
    run("refs", &[&cid]);
    run("refs", &["--offline", ABSENT]);

    run("list-pins", &[]);
    run("pin", &[&file]);
    run("pin ls", &[&format!("{cid}/b")]);
    run("unpin", &[&file]);
    run("pin add", &["--name", "named", &file]);
    run("pin ls", &["--names"]);
    run("pin update", &[&file, &format!("{cid}/b")]);
    run("pin rm", &[&format!("{cid}/b")]);

    let value = write_file(
        &at("value"),
        format!("{{\"a\": [1, {{\"/\": \"{cid}\"}}]}}"),
    );
    let node = run("dag put", &[&value])["cids"][0]
        .as_str()
        .unwrap()
        .to_owned();
    run("dag resolve", &[&format!("{node}/a/0")]);
    run("dag stat", &[&node, &cid]);
    run("stat", &[&node]);
    let archive = binary()
        .args(base)
        .args(["dag", "export", &cid])
        .output()
        .unwrap()
        .stdout;
    run("dag import", &[&write_file(&at("archive"), archive)]);

    let block = run("block put", &[&write_file(&at("block"), "a block")])["blocks"][0]["cid"]
        .as_str()
        .unwrap()
        .to_owned();
    run("block stat", &[&block]);
    run("block rm", &[&block]);
    run("block rm", &[&cid]);

    for (command, args) in [
        ("cid format", &["-b", "base36", &cid][..]),
        ("cid format", &["nonsense"]),
        ("cid base32", &[&cid]),
        ("cid base32", &["nonsense"]),
        ("cid inspect", &[&cid]),
        (
            "cid inspect",
            &[
                "bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e",
                "--cid-base",
                "base32",
            ],
        ),
        ("cid bases", &[]),
        ("cid codecs", &[]),
        ("cid hashes", &[]),
        ("files mkdir", &["/d"]),
        ("files cp", &[&format!("/ipfs/{cid}"), "/d/tree"]),
        ("files mv", &["/d/tree", "/tree"]),
        ("files write", &["--create", "/d/file", &value]),
        ("files chmod", &["0644", "/d/file"]),
        ("files touch", &["/d/file"]),
        ("files chcid", &["--cid-version", "1", "/d"]),
        ("files ls", &["/d"]),
        ("files ls", &["-l", "/"]),
        ("files stat", &["/d/file"]),
        ("files stat", &["--with-local", "/"]),
        ("files flush", &[]),
        ("files rm", &["-r", "/d"]),
        ("files chroot", &["--confirm"]),
    ] {
        run(command, args);
    }

    // A block below a pin is lost.
    run("pin verify", &["--verbose"]);
    let lost = text_at(&run("add", &["--no-pin", &format!("{tree}/b")]), "cid");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let repo =
            ipfs_kit_store::Repo::open(Path::new(base[1]), ipfs_kit_store::StoreOptions::default())
                .unwrap();
        repo.blocks()
            .remove(vec![lost.parse().unwrap()])
            .await
            .unwrap();
        repo.close().await;
    });
    run("pin verify", &[]);
}

fn settings(printed: &mut Printed, base: &[&str], at: &dyn Fn(&str) -> PathBuf) {
    let file = write_file(&at("settings.yaml"), "");
    let base = [base, &["--config", &file]].concat();
    let mut run = |command: &str, args: &[&str]| printed.run(&base, command, args);
    run("config set", &["swarm.connections", "500"]);
    run("config get", &["swarm.connections"]);
    run("config show", &[]);
    run("config save", &[at("saved.yaml").to_str().unwrap()]);
    run("config check", &[]);
    write_file(&at("settings.yaml"), "swarm:\n  connections: many\n");
    run("config check", &[]);
}

fn daemon(printed: &mut Printed, base: &[&str], command: &str) {
    let mut daemon = binary();
    daemon.args(base).args([
        command,
        "--api",
        "127.0.0.1:0",
        "--swarm",
        "/ip4/127.0.0.1/tcp/0",
        "--format",
        "json",
    ]);
    let mut daemon = daemon
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();

    let mut stdout = std::io::BufReader::new(daemon.stdout.take().unwrap());
    let mut line = Vec::new();
    stdout.read_until(b'\n', &mut line).unwrap();
    let pid = rustix::process::Pid::from_raw(daemon.id() as i32).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    stdout.read_to_end(&mut line).unwrap();
    let status = daemon.wait().unwrap();
    assert!(status.success(), "{status}");

    printed.take(
        command,
        &Output {
            status,
            stdout: line,
            stderr: Vec::new(),
        },
    );
}

/// Changes of a cluster's members, while the others continue.
fn members(printed: &mut Printed) {
    let cluster = Cluster::start(3, 1);
    let masters = &cluster.masters;
    let worker = &cluster.workers[0];
    let mut run = |at: &Daemon, command: &str, args: &[&str]| {
        let value = printed.run(&["--api-url", &at.api], command, args);
        at.status_when("a leader", |status| status["leader"].is_string());
        value
    };

    assert_eq!(
        run(
            &masters[0],
            "cluster config propose",
            &["pins.min_copies", "2"]
        )["state"],
        "open"
    );
    assert_eq!(
        run(&masters[1], "cluster config show", &[])["proposals"][0]["value"],
        2
    );
    assert_eq!(
        run(&masters[1], "cluster config vote", &["1"])["state"],
        "accepted"
    );
    assert_eq!(
        run(worker, "cluster config history", &[])["changes"][0]["settings"][0]["after"],
        2
    );

    assert_eq!(
        run(&masters[1], "cluster drain", &[&worker.peer])["state"],
        "draining"
    );
    assert_eq!(
        run(&masters[1], "cluster undrain", &[&worker.peer])["state"],
        "alive"
    );
    assert_eq!(
        run(&masters[0], "cluster transfer-leader", &[&masters[2].peer])["leader"],
        masters[2].peer.as_str()
    );
    assert_eq!(
        run(&masters[0], "cluster set-role", &[&worker.peer, "master"])["role"],
        "master"
    );

    assert_eq!(
        run(&masters[0], "cluster rm", &[&masters[1].peer])["state"],
        "removed"
    );
    let removed = run(&masters[0], "cluster rm", &[&cluster.leecher.peer]);
    assert!(
        removed["role"] == "leecher" && removed["state"] == "removed" && removed["node"].is_null(),
        "{removed}"
    );

    let left = printed.run(&["--api-url", &masters[2].api], "cluster leave", &[]);
    let status = masters[0].status_when("two masters continue", |status| {
        with_role(status, "master").len() == 2 && status["leader"].is_string()
    });
    assert_eq!(left["cluster"], status["cluster"]);

    masters[0].json(&["task", "submit", "noop", "--wait"]);
    eventually("an alert", || {
        masters[0].json(&["cluster", "alerts"])["alerts"]
            .get(0)
            .cloned()
    });
    printed.run(&["--api-url", &masters[0].api], "cluster alerts", &[]);
    printed.run(
        &["--api-url", &masters[0].api],
        "cluster rekey",
        &["--confirm"],
    );
}

fn backups_with_content(printed: &mut Printed, master: &Daemon, at: &dyn Fn(&str) -> PathBuf) {
    let api = ["--api-url", &master.api[..]];
    let folder = at("backups").to_str().unwrap().to_owned();
    let weights = write_file(&at("saved weights"), "weights");
    master.json(&["model", "push", "saved", &weights, "--alias", "best"]);

    for _ in 0..2 {
        printed.run(&api, "cluster backup", &["--with-content", &folder]);
    }
    printed.run(&api, "cluster status", &[]);
    printed.run(&api, "cluster restore", &["--with-content", &folder]);

    for command in ["ls", "show", "verify"] {
        printed.run(&[], &format!("cluster backups {command}"), &[&folder]);
    }
    printed.run(&[], "cluster backups prune", &[&folder, "--keep", "1"]);
}

/// Jobs, backup and recovery in a cluster of one.
fn lone_master(printed: &mut Printed, at: &dyn Fn(&str) -> PathBuf) {
    let settings = write_file(
        &at("settings.yaml"),
        "tasks: {handlers: {fail: {command: [/bin/false], sandbox: false}}, \
         program_authors: [self], program_sandbox: false}\n",
    );
    let extra = vec!["--config", settings.as_str()];
    let start = Start {
        namespace: "json",
        extra,
        ..Default::default()
    };
    let lonely = Daemon::start(&at("lonely"), &start);
    printed.run(&["--api-url", &lonely.api], "cluster init", &[]);
    printed.run(
        &["--api-url", &lonely.api],
        "cluster token create",
        &["--role", "worker"],
    );

    std::fs::create_dir(at("over")).unwrap();
    write_file(&at("over/one"), "1");
    let over = text_at(
        &lonely.json(&["add", "-r", at("over").to_str().unwrap()]),
        "cid",
    );
    lonely.status_when("failed attempts are recorded", |status| {
        status["feature_level"].as_u64() >= Some(2)
    });

    let job = printed.run(
        &["--api-url", &lonely.api],
        "job run",
        &["fail", "--over", &over],
    );
    assert!(
        job["failed"][0]["entries"][0] == "one" && job["failed"][0]["id"].is_string(),
        "{job}"
    );
    let failed = printed.run(
        &["--api-url", &lonely.api],
        "task explain",
        &[&text_at(&job["failed"][0], "id")],
    );
    assert!(
        text_at(&failed["failures"][0], "error").contains("exit status 1"),
        "{failed}"
    );

    let mut job =
        |command: &str, args: &[&str]| printed.run(&["--api-url", &lonely.api], command, args);
    job(
        "job pack",
        &[at("over/one").to_str().unwrap(), "--this-node"],
    );
    let script = write_file(&at("fail.sh"), "#!/bin/sh\necho no luck; exit 1\n");
    job("job run", &["--program", &script, "--over", &over]);
    let id = text_at(
        &job(
            "job run",
            &["--program", &script, "--over", &over, "--detach"],
        ),
        "id",
    );
    assert_eq!(job("job wait", &[&id]), job("job status", &[&id]));
    assert_eq!(
        job("job ls", &[])["jobs"][0]["id"],
        job("job retry", &[&id])["id"]
    );

    lonely.status_when("jobs can push", |status| {
        status["feature_level"].as_u64() >= Some(6)
    });
    assert_eq!(
        job(
            "job run",
            &["hash", "--over", &over, "--push", "dataset:sums"]
        )["pushed"],
        "dataset:sums@1"
    );

    let id = text_at(
        &job(
            "job run",
            &["noop", "--over", &over, "--needs", "gpu", "--detach"],
        ),
        "id",
    );
    assert_eq!(job("job cancel", &[&id])["state"], "cancelled");
    assert_eq!(job("job rm", &[&id])["removed"][0], id);

    let mut last_job = || {
        let id = text_at(&job("job ls", &[])["jobs"][0], "id");
        job("job wait", &[&id]);
        job("job status", &[&id])
    };
    lonely.ok(&["job", "run", "hash", "--over", &over, "--only", "one"]);
    assert_eq!(last_job()["only"], "one");

    let created = lonely.json(&["auth", "create", "submitter", "--scope", "read,tasks"]);
    let submitted = binary()
        .env("IPFS_KIT_API_TOKEN", text_at(&created, "token"))
        .args(["--api-url", &lonely.api])
        .args(["job", "run", "hash", "--over", &over, "--detach"])
        .output()
        .unwrap();
    assert!(submitted.status.success(), "{submitted:?}");
    assert_eq!(last_job()["token"], "submitter");

    // It waits for the first worker that runs it.
    let waiting = text_at(&lonely.json(&["task", "submit", "render"]), "id");
    let explained = printed.run(&["--api-url", &lonely.api], "task explain", &[&waiting]);
    assert_eq!(
        explained["members"][0]["note"], "does not run this kind",
        "{explained}"
    );

    let backup = at("backup").to_str().unwrap().to_owned();
    printed.run(&["--api-url", &lonely.api], "cluster backup", &[&backup]);
    assert!(
        lonely
            .fails(&["cluster", "backup", &backup])
            .contains("exists")
    );
    backups_with_content(printed, &lonely, at);

    printed.run(&["--api-url", &lonely.api], "shutdown", &[]);
    let repo = lonely.kill();
    printed.run(
        &["--repo", repo.to_str().unwrap()],
        "cluster recover",
        &["--confirm"],
    );
    let restored = printed.run(
        &["--repo", at("restored").to_str().unwrap()],
        "cluster restore",
        &[&backup],
    );
    assert_eq!(
        (
            &restored["epoch"],
            restored["removed"].as_array().unwrap().len()
        ),
        (&2.into(), 1),
        "{restored}"
    );
}

/// The commands that need peers.
fn cluster(printed: &mut Printed, at: &dyn Fn(&str) -> PathBuf) {
    let cluster = Cluster::start(1, 1);
    let master = &cluster.masters[0];
    let worker = &cluster.workers[0];
    let leecher = &cluster.leecher;
    let mut run = |daemon: &Daemon, command: &str, args: &[&str]| {
        printed.run(&["--api-url", &daemon.api], command, args)
    };

    run(leecher, "connect", &[&worker.address()]);
    until("a ping has come back", || {
        let peers = run(leecher, "peers", &[]);
        peers["peers"]
            .as_array()
            .unwrap()
            .iter()
            .any(|p| p["latency"].is_string())
    });
    run(leecher, "id", &[]);
    run(leecher, "ping", &[&worker.peer, "-n", "2"]);

    run(leecher, "swarm peers", &[]);
    run(leecher, "swarm addrs", &[]);
    assert_ne!(
        run(leecher, "swarm resources", &[])["resources"][0]["used"],
        0
    );
    assert_eq!(
        run(leecher, "swarm addrs", &["listen"])["peers"][0]["id"],
        leecher.peer.as_str()
    );
    run(leecher, "swarm addrs", &["autonat"]);
    run(leecher, "swarm disconnect", &[&worker.peer]);
    run(leecher, "swarm connect", &[&worker.address()]);

    run(leecher, "swarm peering add", &[&worker.address()]);
    assert_eq!(
        run(leecher, "swarm peering ls", &[])["peers"][0]["id"],
        worker.peer.as_str()
    );
    run(leecher, "swarm peering rm", &[&worker.peer]);

    run(leecher, "swarm filters add", &["/ip4/10.0.0.0/ipcidr/8"]);
    assert_eq!(
        run(leecher, "swarm filters ls", &[])["filters"][0],
        "/ip4/10.0.0.0/ipcidr/8"
    );
    run(leecher, "swarm filters rm", &["all"]);

    let unrelated = "12D3KooWKnDdG3iXw9eTFijk3EWSunZcFi54Zka4wmtqtt6rPxc8";
    assert_eq!(run(leecher, "swarm ban", &[unrelated])["banned"], true);
    for command in ["peers", "swarm peers"] {
        let scores = run(leecher, command, &["--scores"]);
        let banned = scores["peers"]
            .as_array()
            .unwrap()
            .iter()
            .find(|peer| peer["id"] == unrelated);
        assert_eq!(banned.unwrap()["score"], 0.0, "{scores}");
    }
    run(leecher, "swarm unban", &[unrelated]);

    run(leecher, "doctor", &[]);
    run(leecher, "ui", &[]);
    run(leecher, "status", &[]);
    run(leecher, "backend health", &[]);
    run(leecher, "backend restart", &["ipfs"]);
    run(leecher, "route stat", &[]);
    run(leecher, "benchmark", &["--duration", "0.1"]);
    run(leecher, "log ls", &[]);
    run(leecher, "log level", &["api", "debug"]);
    run(leecher, "log tail", &["-n", "1"]);
    run(leecher, "bitswap stat", &[]);
    run(leecher, "bitswap wantlist", &[]);
    run(leecher, "bitswap ledger", &[&worker.peer]);
    run(leecher, "provide stat", &[]);
    run(leecher, "routing findpeer", &[&worker.peer]);

    run(leecher, "cluster status", &[]);
    run(master, "cluster status", &[]);
    run(master, "cluster peers", &[]);
    assert_ne!(
        run(leecher, "cluster resources", &[])["members"][0]["disk_total"],
        0
    );

    let cid = text_at(
        &run(
            worker,
            "add",
            &[&write_file(&at("words"), "four words are here\n")],
        ),
        "cid",
    );
    until("the DHT knows the provider", || {
        leecher
            .run(&["routing", "findprovs", &cid, "--timeout", "5s"])
            .status
            .success()
    });
    run(leecher, "routing findprovs", &[&cid]);
    run(worker, "routing provide", &["-r", &cid]);

    worker.json(&["add", at("words").to_str().unwrap(), "--tag", "counted"]);
    until("the leecher has the worker's record", || {
        let found = leecher.json(&["meta", "query", "tag=counted name=words"]);
        found["records"][0]["cid"] == cid.as_str()
    });

    run(worker, "cluster pin add", &[&cid, "--wait"]);
    assert_eq!(
        run(leecher, "cluster pin status", &[&cid])["replicated"],
        true
    );
    assert_eq!(
        run(leecher, "cluster pin ls", &[])["pins"][0]["cid"],
        cid.as_str()
    );

    // The flat names of these commands.
    for (flat, grouped) in [
        (&["cluster-peers"][..], &["cluster", "peers"][..]),
        (
            &["cluster-status", &cid],
            &["cluster", "pin", "status", &cid],
        ),
    ] {
        assert_eq!(leecher.json(flat), leecher.json(grouped));
    }
    assert!(worker.json(&["cluster-status"])["leader"].is_string());
    assert!(
        leecher
            .fails(&["cluster-pin", &cid])
            .contains("leechers cannot change")
    );

    let added = text_at(
        &worker.json(&["cluster-add", &write_file(&at("flat"), "flat")]),
        "cid",
    );
    assert_eq!(
        worker.json(&["cluster-status", &added])["cid"],
        added.as_str()
    );

    run(worker, "cluster pin recover", &[]);
    run(master, "cluster gc", &["--dry-run"]);
    run(master, "cluster gc", &[]);
    run(worker, "why", &[&cid]);
    run(worker, "share", &[&cid]);
    run(leecher, "cluster usage", &[]);
    run(
        worker,
        "cluster pin import",
        &[&write_file(
            &at("pinset"),
            format!(r#"{{"cid": "{added}", "name": "flat"}}"#),
        )],
    );
    run(
        worker,
        "cluster pin update",
        &[&added, &added, "--name", "flat", "--wait"],
    );

    let key = text_at(
        &master.json(&["auth", "create", "pinner", "--scope", "pinning"]),
        "token",
    );
    let endpoint = format!("http://127.0.0.1:{}/pinning", master.api_port());
    run(leecher, "pin remote service add", &["own", &endpoint, &key]);
    run(leecher, "pin remote add", &["--service", "own", &cid]);
    run(leecher, "pin remote service ls", &["--stat"]);
    run(leecher, "pin remote ls", &["--service", "own"]);
    run(leecher, "pin remote rm", &["--service", "own"]);
    run(leecher, "pin remote service rm", &["own"]);

    run(leecher, "route optimize", &[&cid]);
    assert_ne!(
        run(leecher, "meta locations", &[&cid])["locations"][0]["peer"],
        leecher.peer.as_str()
    );
    assert_ne!(run(leecher, "meta sync", &[])["members"], 0);

    run(master, "cluster config set", &["pins.repair_delay", "60"]);
    assert_eq!(
        run(leecher, "cluster config show", &[])["settings"][3]["value"],
        60
    );
    assert_eq!(
        run(master, "cluster config rollback", &["0"])["settings"][3]["value"],
        300
    );

    let tokens = run(master, "cluster token ls", &[]);
    assert_eq!(
        run(
            master,
            "cluster token revoke",
            &[&text_at(&tokens["tokens"][0], "id")]
        )["revoked"],
        true
    );
    run(worker, "cluster pin rm", &[&cid]);
    run(worker, "cluster pin restore", &["--list"]);
    run(worker, "cluster pin restore", &[&cid]);

    run(leecher, "task submit", &["noop"]);
    run(
        leecher,
        "task batch",
        &[
            &write_file(&at("tasks.jsonl"), r#"{"kind": "noop"}"#),
            "--wait",
        ],
    );
    let task = run(leecher, "task submit", &["word-count", &cid, "--wait"]);
    assert_eq!(task["state"], "completed", "{task}");
    let id = text_at(&task, "id");
    run(leecher, "task status", &[&id]);
    run(
        leecher,
        "task result",
        &[&id, "-o", at("result").to_str().unwrap()],
    );
    assert_eq!(
        run(leecher, "task watch", &[&id])["changes"][0]["state"],
        "completed"
    );

    let again = run(leecher, "task retry", &[&id]);
    assert!(again["id"] != task["id"], "{again}");
    let listed = run(leecher, "task ls", &["--state", "all"]);
    assert!(
        listed["tasks"]
            .as_array()
            .unwrap()
            .iter()
            .any(|listed| listed["id"] == task["id"]),
        "{listed}"
    );

    // No peer has the input.
    let waiting = text_at(&run(leecher, "task submit", &["word-count", ABSENT]), "id");
    run(worker, "task ls", &[]);
    assert_eq!(
        run(leecher, "task cancel", &[&waiting])["state"],
        "cancelled"
    );
    assert!(
        leecher
            .fails(&["task", "cancel", &id])
            .contains("has already ended")
    );

    // It fails: the exit code is 1, and what is known is printed all the same.
    let failed = run(leecher, "task submit", &["word-count", "--wait"]);
    assert!(failed["error"].is_string(), "{failed}");

    run(leecher, "events", &["--after", "0", "-n", "1"]);
    let subscriber = crate::events::Follower::start(leecher, &["pubsub", "sub", "news", "-n", "1"]);
    run(leecher, "pubsub ls", &[]);
    run(leecher, "pubsub peers", &[]);
    run(leecher, "pubsub pub", &["news"]);
    printed.take("pubsub sub", &subscriber.output());

    printed.run(
        &["--api-url", &master.api],
        "cluster ok-to-stop",
        &[&master.peer, &worker.peer],
    );
    worker.ok(&["shutdown"]);
    eventually("a member cannot collect", || {
        printed.run(&["--api-url", &master.api], "cluster gc", &[])["failed"]
            .get(0)
            .cloned()
    });
}

fn demo(printed: &mut Printed, at: &dyn Fn(&str) -> PathBuf) {
    let input = write_file(&at("input"), "three words here\n");
    let value = printed.run(&[], "demo", &["--exit", &input]);
    assert_eq!(
        (&value["ok"], &value["steps"].as_array().unwrap().len()),
        (&true.into(), &19),
        "{value}"
    );
}
