//! Tests of settings: their documentation, and the commands that show, change and check them.

use std::{
    fmt::Write as _,
    fs,
    io::{Read, Write},
    path::Path,
    process::{Command, Output},
};

use ipfs_kit_base::PeerId;
use ipfs_kit_config::{Config, keys::KEYS};

use crate::common::{Daemon, Start, binary};
use serde_json::Value;

/// The table of `docs/reference/configuration.md`, generated from the code.
fn table() -> String {
    let mut out =
        "| setting | default | allowed | variable | what it does |\n|---|---|---|---|---|\n"
            .to_owned();
    let default = Config::new("/repo");
    for key in KEYS {
        let shown = key.shown(&default);
        let allowed = key.shape.allowed();
        writeln!(
            out,
            "| `{}` | {shown} | {allowed} | `{}` | {} |",
            key.name, key.variable, key.about
        )
        .unwrap();
    }
    out
}

#[test]
fn the_configuration_page_matches_the_code() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/configuration.md");
    let page = fs::read_to_string(&path).unwrap();
    let (_, rest) = page
        .split_once("<!-- settings: checked by tests/integration/config.rs -->\n\n")
        .expect("the first marker");
    let (written, _) = rest
        .split_once("\n<!-- end of settings -->")
        .expect("the second marker");

    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path, page.replace(written, &table())).unwrap();
    }
    assert!(
        written == table(),
        "the page is outdated; run this test with UPDATE_DOCS=1"
    );
}

#[test]
fn the_example_on_the_configuration_page_is_valid() {
    let page = fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/configuration.md"),
    )
    .unwrap();
    let folder = tempfile::tempdir().unwrap();

    let mut seen = 0;
    for (kind, name) in [("```yaml\n", "f.yaml"), ("```json\n", "f.json")] {
        for example in page.split(kind).skip(1) {
            let file = folder.path().join(name);
            fs::write(&file, example.split("```").next().unwrap()).unwrap();
            let out = binary()
                .arg("--config")
                .arg(&file)
                .args(["config", "check"])
                .output()
                .unwrap();
            assert!(
                out.status.success(),
                "{example}\n{}",
                String::from_utf8_lossy(&out.stderr)
            );
            seen += 1;
        }
    }

    assert!(seen >= 2, "the page has lost its examples");
}

/// A temporary home directory with a working directory `work`.
struct Sandbox {
    folder: tempfile::TempDir,
}

impl Sandbox {
    fn new() -> Sandbox {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("work")).unwrap();
        Sandbox { folder }
    }

    /// Runs a command with the sandbox as home and working directory.
    fn run(&self, variables: &[(&str, &str)], args: &[&str]) -> Output {
        let mut command = binary();
        command
            .env_remove("IPFS_KIT_CONFIG")
            .env("HOME", self.folder.path())
            .current_dir(self.folder.path().join("work"));
        command
            .envs(variables.iter().copied())
            .args(args)
            .output()
            .unwrap()
    }

    fn ok(&self, args: &[&str]) -> String {
        let out = self.run(&[], args);
        assert!(
            out.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&out.stderr)
        );
        String::from_utf8(out.stdout).unwrap()
    }

    fn fails(&self, variables: &[(&str, &str)], args: &[&str]) -> String {
        let out = self.run(variables, args);
        assert_eq!(
            out.status.code(),
            Some(1),
            "{args:?}: {}",
            String::from_utf8_lossy(&out.stdout)
        );
        String::from_utf8(out.stderr).unwrap()
    }
}

/// A pipe in the sandbox stands for `/dev/null`, which root could replace.
#[test]
fn special_files_are_not_replaced_by_settings_or_archives() {
    let sandbox = Sandbox::new();
    let work = sandbox.folder.path().join("work");
    sandbox.ok(&["init"]);
    assert!(
        Command::new("mkfifo")
            .arg(work.join("pipe.tar"))
            .status()
            .unwrap()
            .success()
    );

    let get = sandbox.run(&[], &["get", "bafkqaaa", "--archive", "-o", "pipe.tar"]);
    // Lets the command read an empty file.
    let writing = ["-c", "while [ -p pipe.tar ]; do : >pipe.tar; done"];
    let mut writer = Command::new("sh")
        .args(writing)
        .current_dir(&work)
        .spawn()
        .unwrap();
    let set = sandbox.run(
        &[],
        &[
            "--config",
            "pipe.tar",
            "config",
            "set",
            "swarm.connections",
            "77",
        ],
    );
    writer.kill().unwrap();
    writer.wait().unwrap();

    let refused = |out: &Output| {
        !out.status.success() && String::from_utf8_lossy(&out.stderr).contains("regular file")
    };
    assert!(refused(&get) && refused(&set), "{get:?}\n{set:?}");
    assert!(!work.join("pipe.tar").is_file());
}

#[test]
fn settings_are_set_shown_and_checked() {
    let sandbox = Sandbox::new();
    sandbox.ok(&["init"]);
    assert_eq!(
        sandbox.ok(&["config", "get", "swarm.connections"]),
        "1024\n"
    );

    // The first `set` creates a file in the repo; later ones keep its content.
    let file = sandbox.folder.path().join(".ipfs_kit/config.yaml");
    assert!(
        sandbox
            .ok(&["config", "set", "swarm.connections", "77"])
            .contains("config.yaml: swarm.connections = 77")
    );
    fs::write(
        &file,
        format!("# by hand\n{}", fs::read_to_string(&file).unwrap()),
    )
    .unwrap();
    sandbox.ok(&["config", "set", "storage.segment_size", "64MiB"]);
    sandbox.ok(&["config", "set", "swarm.connections", "78"]);
    let text = fs::read_to_string(&file).unwrap();
    assert_eq!(
        text,
        "# by hand\nswarm:\n  connections: 78\nstorage:\n  segment_size: 64MiB\n"
    );
    assert_eq!(sandbox.ok(&["config", "get", "swarm.connections"]), "78\n");

    let shown: Value =
        serde_json::from_str(&sandbox.ok(&["config", "show", "--format", "json"])).unwrap();
    let row = |name: &str| {
        shown["settings"]
            .as_array()
            .unwrap()
            .iter()
            .find(|row| row["key"] == name)
            .unwrap()
            .clone()
    };
    assert_eq!(
        (
            &row("swarm.connections")["value"],
            &row("swarm.connections")["default"]
        ),
        (&78.into(), &1024.into())
    );
    assert!(
        row("swarm.connections")["origin"]
            .as_str()
            .unwrap()
            .ends_with("config.yaml:3"),
        "{shown}"
    );
    assert_eq!(row("role")["origin"], "default");
    assert!(
        sandbox
            .ok(&["config", "show"])
            .contains("swarm.connections")
    );
    assert!(sandbox.ok(&["config", "check"]).contains("no errors found"));

    // The environment overrides the file, and the working directory's file that of the repo.
    let out = sandbox.run(
        &[("IPFS_KIT_SWARM_CONNECTIONS", "79")],
        &["config", "get", "swarm.connections"],
    );
    assert_eq!(out.stdout, b"79\n");
    assert_eq!(
        sandbox
            .run(&[("IPFS_KIT_ROLE", "worker")], &["config", "get", "role"])
            .stdout,
        b"worker\n"
    );

    fs::write(
        sandbox.folder.path().join("work/ipfs_config.json"),
        "{\"swarm\": {\"connections\": 80}}",
    )
    .unwrap();
    assert_eq!(sandbox.ok(&["config", "get", "swarm.connections"]), "80\n");

    sandbox.ok(&["config", "set", "role", "worker"]);
    let changed = fs::read_to_string(&file).unwrap();
    assert_eq!(changed, format!("{text}role: worker\n"));

    // Invalid values are reported, and nothing is written.
    assert!(
        sandbox
            .fails(&[], &["config", "set", "swarm.connections", "none"])
            .contains("allowed: 1 to 100000")
    );
    let text = sandbox.fails(&[], &["config", "set", "swarm.conections", "7"]);
    assert!(
        text.contains("no setting 'swarm.conections'; did you mean 'swarm.connections'"),
        "{text}"
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), changed);

    fs::write(&file, "swarm:\n  connections: 0\n  connectoins: 5\n").unwrap();
    let named = file.to_str().unwrap();
    let text = sandbox.fails(&[], &["--config", named, "config", "check"]);
    assert!(
        text.contains("config.yaml:2:16: swarm.connections is 0; allowed: 1 to 100000"),
        "{text}"
    );

    // Commands fail on invalid settings; unknown ones are a warning.
    assert!(
        sandbox
            .fails(&[], &["--config", named, "id"])
            .contains("config.yaml:2:16")
    );

    fs::write(&file, "swarm:\n  connectoins: 5\n").unwrap();
    let text = sandbox.fails(&[], &["--config", named, "config", "check"]);
    assert!(
        text.contains("config.yaml:2:3: there is no setting 'swarm.connectoins'"),
        "{text}"
    );
    assert!(
        sandbox
            .run(&[], &["--config", named, "id"])
            .status
            .success()
    );

    fs::write(
        &file,
        "resources: {max_memory: 1GB, max_storage: 2GB}\nplugins: [{name: one}, {name: two}]\n",
    )
    .unwrap();
    let out = sandbox.run(&[], &["--config", named, "config", "check"]);
    let text = String::from_utf8(out.stderr).unwrap();
    assert!(out.status.success(), "{text}");
    assert!(!text.contains("resources.max_memory"), "{text}");
    assert_eq!(
        (
            text.matches("plugin is not started").count(),
            text.lines().count()
        ),
        (2, 2),
        "{text}"
    );
    assert_eq!(
        sandbox.ok(&["--config", named, "config", "get", "storage.max"]),
        "2GB\n"
    );

    let text = sandbox.fails(&[("IPFS_KIT_ROLE", "king")], &["config", "check"]);
    assert!(
        text.contains("IPFS_KIT_ROLE") && text.contains("master, worker or leecher"),
        "{text}"
    );
    assert!(
        sandbox
            .fails(&[], &["--config", "nowhere.yaml", "id"])
            .contains("nowhere.yaml")
    );
}

#[test]
fn lists_that_cannot_work_as_written_are_refused() {
    let sandbox = Sandbox::new();
    for (key, value, reason) in [
        ("api.allowed_types", "text/csv", "count as text/plain"),
        ("api.allowed_types", "png", "not TYPE/SUBTYPE"),
        ("discovery.bootstrap", "none,auto", "with other items"),
    ] {
        let error = sandbox.fails(&[], &["config", "set", key, value]);
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn setting_bootstrap_peers_says_when_a_saved_list_takes_their_place() {
    let sandbox = Sandbox::new();
    let is_noted = || {
        let out = sandbox.run(&[], &["config", "set", "discovery.bootstrap", "none"]);
        assert!(out.status.success(), "{out:?}");
        String::from_utf8_lossy(&out.stderr).contains("takes the place of this setting")
    };
    assert!(!is_noted());

    let peer = format!("/ip4/127.0.0.1/tcp/1/p2p/{}", PeerId::random());
    sandbox.ok(&["bootstrap", "add", &peer]);
    assert!(is_noted());
}

#[test]
fn effective_settings_can_be_saved_and_loaded() {
    let sandbox = Sandbox::new();
    sandbox.ok(&["init"]);
    sandbox.ok(&["config", "set", "swarm.connections", "77"]);
    let variables = [("IPFS_KIT_LOG", "debug")];

    for file in ["saved.yaml", "saved.json"] {
        let args = [
            "--role",
            "worker",
            "config",
            "save",
            file,
            "--timeout",
            "90s",
        ];
        let out = sandbox.run(&variables, &args);
        assert!(
            out.status.success(),
            "{}",
            String::from_utf8_lossy(&out.stderr)
        );

        let get = |key: &str| sandbox.ok(&["--config", file, "config", "get", key]);
        let read = [
            "swarm.connections",
            "logging.level",
            "role",
            "timeouts.api",
            "dht.records",
        ]
        .map(get);
        assert_eq!(read, ["77\n", "debug\n", "worker\n", "90s\n", "100000\n"]);
        assert!(
            sandbox
                .ok(&["--config", file, "config", "check"])
                .contains("no errors found")
        );
        // Existing files are not overwritten.
        assert!(
            sandbox
                .fails(&[], &["config", "save", file])
                .contains("already exists; choose another file")
        );
        assert_eq!(
            sandbox.ok(&["--config", file, "config", "get", "role"]),
            "worker\n"
        );
    }

    // The flag overrides the variable, for every command.
    let out = sandbox.run(
        &[("IPFS_KIT_ROLE", "master")],
        &["config", "get", "role", "--role", "leecher"],
    );
    assert_eq!(out.stdout, b"leecher\n");
    assert!(
        sandbox
            .run(&[], &["--role", "leecher", "id"])
            .status
            .success()
    );
    assert_eq!(
        sandbox.run(&[], &["--role", "king", "id"]).status.code(),
        Some(2)
    );
}

#[test]
fn saving_settings_preserves_symlinks_and_modes() {
    use std::os::unix::fs::PermissionsExt;

    let sandbox = Sandbox::new();
    let real = sandbox.folder.path().join("real.yaml");
    let link = sandbox.folder.path().join("link.yaml");
    fs::write(&real, "role: worker\n").unwrap();
    fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
    std::os::unix::fs::symlink(&real, &link).unwrap();

    sandbox.ok(&[
        "--config",
        link.to_str().unwrap(),
        "config",
        "set",
        "role",
        "master",
    ]);

    assert!(link.is_symlink());
    assert_eq!(fs::read_to_string(&real).unwrap(), "role: master\n");
    assert_eq!(
        fs::metadata(&real).unwrap().permissions().mode() & 0o777,
        0o640
    );
}

#[test]
fn commands_follow_settings_and_environment() {
    let sandbox = Sandbox::new();
    sandbox.ok(&["init"]);
    let file = sandbox.folder.path().join("work/hello");
    fs::write(&file, "hello world\n").unwrap();

    sandbox.ok(&["config", "set", "import.profile", "unixfs-v1-2025"]);
    let cid = sandbox.ok(&["add", "-q", "hello"]);
    assert!(
        cid.starts_with("bafkrei"),
        "the profile decides CIDs without a daemon: {cid}"
    );

    let out = sandbox.run(&[("IPFS_KIT_FORMAT", "json")], &["add", "hello"]);
    let added: Value = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!(added["cid"], cid.trim());
    let out = sandbox.run(
        &[("IPFS_KIT_FORMAT", "json")],
        &["add", "hello", "-q", "--format", "text"],
    );
    assert_eq!(
        String::from_utf8(out.stdout).unwrap(),
        cid,
        "the flag goes before the variable"
    );
}

#[test]
fn a_daemon_applies_its_settings_file() {
    let sandbox = Sandbox::new();
    let repo = sandbox.folder.path().join("repo");
    let text = "logging:\n  file: logs/daemon.log\n  format: json\n  level: trace\n\
                import: {cid_version: 1}\ntimeouts: {api: 1s}\nswarm:\n  announce: [/ip4/203.0.113.7/tcp/4001]\n  typo: 1\n";
    fs::create_dir_all(&repo).unwrap();
    fs::write(repo.join("config.yaml"), text).unwrap();
    let config = repo.join("config.yaml");
    let extra = vec!["--config", config.to_str().unwrap()];
    // A taken port would be a warning in the log.
    let env = vec![("IPFS_KIT_GATEWAY_ADDRESS", "off")];
    let start = Start {
        namespace: "settings",
        extra,
        env,
        ..Start::default()
    };
    let daemon = Daemon::start(&repo, &start);

    let file = sandbox.folder.path().join("hello");
    fs::write(&file, "hello world\n").unwrap();
    let cid = daemon.json(&["add", file.to_str().unwrap()])["cid"].clone();
    assert!(cid.as_str().unwrap().starts_with("bafkrei"), "{cid}");
    let id = daemon.json(&["id"]);
    assert!(
        id["addresses"]
            .to_string()
            .contains("/ip4/203.0.113.7/tcp/4001"),
        "{id}"
    );

    // A request without a timeout uses the configured one.
    let absent = "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG";
    let output = binary()
        .env("IPFS_KIT_CONFIG", &config)
        .args(["--api-url", &daemon.api, "cat", absent])
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.contains("within 1 s"), "{output}");

    let mut later = binary();
    later
        .env("IPFS_KIT_CONFIG", &config)
        .env("IPFS_KIT_TIMEOUT", "2s");
    let output = later
        .args(["--api-url", &daemon.api, "cat", absent])
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        output.contains("within 2 s"),
        "the variable goes before the file: {output}"
    );

    let mut plain = daemon.connect();
    let request = format!(
        "POST /api/v0/cat?arg={absent} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n"
    );
    plain.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    plain.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("within 1 s"), "{answer}");

    daemon.stop();
    let log = fs::read_to_string(repo.join("logs/daemon.log")).unwrap();
    let lines: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON lines"))
        .collect();
    assert!(
        lines.iter().any(|line| line["message"] == "stopping"),
        "{log}"
    );

    // A log level that omits this message.
    fs::remove_file(repo.join("logs/daemon.log")).unwrap();
    fs::write(&config, text.replace("level: trace", "level: warn")).unwrap();
    Daemon::start(&repo, &start).stop();
    assert_eq!(
        fs::read_to_string(repo.join("logs/daemon.log")).unwrap(),
        ""
    );
}

#[test]
fn a_member_joins_with_the_address_and_token_in_its_settings() {
    let sandbox = Sandbox::new();
    let master = Daemon::found(
        &sandbox.folder.path().join("master"),
        &Start::in_namespace("set"),
    );
    master.status_when("it leads itself", |status| {
        status["leader"] == master.peer.as_str()
    });

    let token = master.join_token("worker");
    let repo = sandbox.folder.path().join("worker");
    fs::create_dir_all(&repo).unwrap();
    fs::write(repo.join("token"), format!("\u{feff}{token}\r\n")).unwrap();
    let config = repo.join("config.yaml");
    let text = format!(
        "role: worker\ncluster:\n  join: [{}]\n  token_file: token\ndht: {{namespace: set}}\n",
        master.address()
    );
    fs::write(&config, text).unwrap();

    let start = Start {
        extra: vec!["--config", config.to_str().unwrap()],
        ..Start::default()
    };
    let worker = Daemon::start(&repo, &start);
    let peer = worker.peer.clone();
    let there = |status: &Value| status["members"].to_string().contains(&peer);
    master.status_when("the worker is a member", there);

    // The size of the block cache depends on the role.
    let cache = |daemon: &Daemon| -> u64 {
        let client = ipfs_kit_client::Client::connect(&daemon.api).unwrap();
        let text = tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(client.metrics())
            .unwrap();
        text.lines()
            .find_map(|line| line.strip_prefix("ipfs_kit_cache_capacity_bytes "))
            .unwrap()
            .parse()
            .unwrap()
    };
    assert_eq!(
        (cache(&worker), cache(&master)),
        (32 << 20, 16 << 20),
        "the master was a plain peer when it started"
    );

    // Restarted with the same settings, it keeps its membership.
    let repo = worker.stop();
    fs::remove_file(repo.join("token")).unwrap();
    let worker = Daemon::start(&repo, &start);
    assert_eq!((&worker.peer, cache(&worker)), (&peer, 32 << 20));
}

#[test]
fn settings_that_are_set_at_the_same_time_are_all_kept() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("settings.yaml");
    let settings = [
        ("tasks.memory", "1GiB"),
        ("tasks.disk", "2GiB"),
        ("tasks.cache", "3GiB"),
        ("tasks.processes", "9"),
        ("storage.max", "3GiB"),
        ("logging.level", "warn"),
    ];

    let set = |(key, value)| {
        let mut command = binary();
        command
            .arg("--config")
            .arg(&file)
            .args(["config", "set", key, value])
            .stdout(std::process::Stdio::null());
        command.spawn().unwrap()
    };
    for mut command in settings.map(set) {
        assert!(command.wait().unwrap().success());
    }

    let text = fs::read_to_string(&file).unwrap();
    assert!(
        settings.iter().all(|(_, value)| text.contains(value)),
        "{text}"
    );
}

#[test]
fn an_empty_rust_log_does_not_silence_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| {
        binary()
            .env("RUST_LOG", "")
            .arg("--repo")
            .arg(folder.path())
            .args(args)
            .output()
            .unwrap()
    };

    assert!(run(&["init"]).status.success());
    let log = String::from_utf8(run(&["id", "--verbose"]).stderr).unwrap();
    assert!(log.contains("DEBUG"), "{log}");
}
