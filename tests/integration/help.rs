//! `--help` and completions: the examples of every command succeed, and completions know every
//! command.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Mutex,
};

use crate::common::{Cluster, Daemon, Start, all_commands, binary, eventually, loudly};
use regex::{Captures, Regex};

/// Run by other tests: the demo starts six daemons, and the examples here share a cluster that must
/// stay as it is.
const ELSEWHERE: &[&str] = &[
    "demo",
    "job ",
    "task cancel",
    "swarm disconnect",
    "log tail",
    "top",
    "mount",
    "shutdown",
    "routing get",
    "routing put",
    "routing provide",
    "dataset restore pets",
    "model restore",
    "tier add",
    "tier archive",
    "tier check",
    "tier restore",
    "tier recover",
    "tier rm",
    "cluster gc",
    "cluster ok-to-stop",
    "cluster drain",
    "cluster undrain",
    "cluster rm",
    "cluster set-role",
    "cluster transfer-leader",
    "cluster leave",
    "cluster backups",
    "cluster recover",
    "cluster rekey",
    "cluster restore",
    "cluster pin rm",
    "cluster pin restore",
    "cluster pin update",
    "pin remote add",
    "pin remote ls",
    "pin remote rm",
    "cluster config propose",
    "cluster config vote",
    "cluster config rollback",
    "cluster token revoke",
    "meta locations",
    "meta sync",
];

/// The most lines of a `--help`, at a width of 100 columns.
const MAX_HELP_LINES: usize = 55;

/// What `--help` of a command shows.
struct Page {
    command: Vec<String>,
    /// The commands below it.
    below: Vec<String>,
    examples: Vec<String>,
}

fn help(command: &[String]) -> String {
    let out = binary()
        .args(command)
        .arg("--help")
        .env("COLUMNS", "100")
        .output()
        .unwrap();
    assert!(
        out.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&out.stderr)
    );
    String::from_utf8(out.stdout).unwrap()
}

/// The lines of a section, without the two spaces before them.
fn section<'a>(text: &'a str, title: &str) -> Vec<&'a str> {
    let lines = text.lines().skip_while(|line| *line != title).skip(1);
    lines
        .map_while(|line| {
            line.strip_prefix("  ")
                .filter(|line| !line.trim().is_empty())
        })
        .collect()
}

/// All pages, the root's first.
fn pages() -> Vec<Page> {
    let mut pages = Vec::new();
    let root = (String::new(), ipfs_kit::cli::commands());
    for (words, entry) in [root].into_iter().chain(all_commands()) {
        let command = Vec::from_iter(words.split_whitespace().map(str::to_owned));
        let text = help(&command);
        let shown = entry.get_subcommands().filter(|below| !below.is_hide_set());
        let below = Vec::from_iter(shown.map(|below| below.get_name().to_owned()));
        let examples = section(&text, "Examples:")
            .into_iter()
            .filter(|line| line.contains("ipfs-kit"));
        // Its description follows after two spaces.
        let examples = examples
            .map(|line| line.split("  ").next().unwrap().trim().to_owned())
            .collect();
        pages.push(Page {
            command,
            below,
            examples,
        });
    }

    assert!(
        pages.len() > 60 && pages[0].below.iter().any(|command| command == "add"),
        "help is read: {}",
        pages.len()
    );
    pages
}

/// A folder with everything in it that examples name, and what stands for their words.
struct World {
    folder: tempfile::TempDir,
    template: PathBuf,
    folder_cid: String,
    second_cid: String,
    file_cid: String,
    value_cid: String,
    /// Of a cluster: its DHT, its master's address, the APIs of its master and of its leecher, a
    /// text, and a task that has counted its words.
    namespace: String,
    member: String,
    master_api: String,
    leecher_api: String,
    text_cid: String,
    task: String,
    token: String,
}

impl World {
    fn build(cluster: &Cluster) -> World {
        let folder = tempfile::tempdir().unwrap();
        let template = folder.path().join("template");
        let dirs = [
            "photos",
            "photos/2026",
            "videos",
            "project",
            ".zfunc",
            ".config/fish/completions",
            ".local/share/bash-completion/completions",
            "tree/photos",
            "tree/2024",
            "second",
        ];
        for dir in dirs {
            fs::create_dir_all(template.join(dir)).unwrap();
        }

        for file in [
            "notes.txt",
            "report.txt",
            "today.txt",
            "patch.bin",
            "film.mkv",
            "photos/a.jpg",
            "videos/b.mkv",
            "project/.gitignore",
            "project/x.log",
            ".gitignore",
            "tree/notes.txt",
            "tree/photos/a.jpg",
            "tree/2024/x",
            "second/notes.txt",
        ] {
            fs::write(
                template.join(file),
                format!("the content of {file}\n").repeat(20),
            )
            .unwrap();
        }
        fs::write(
            template.join("value.json"),
            r#"{"album": [{"title": "summer"}]}"#,
        )
        .unwrap();
        fs::write(template.join("tasks.jsonl"), r#"{"kind": "noop"}"#).unwrap();
        fs::write(template.join("site.yaml"), "logging:\n  level: info\n").unwrap();

        let ok = |args: &[&str]| {
            let out = binary()
                .current_dir(&template)
                .args(["--repo", "repo"])
                .args(args)
                .output()
                .unwrap();
            assert!(
                out.status.success(),
                "{args:?}: {}",
                String::from_utf8_lossy(&out.stderr)
            );
            out.stdout
        };
        let text = |args: &[&str]| String::from_utf8(ok(args)).unwrap().trim_end().to_owned();

        ok(&["init"]);
        ok(&["auth", "create", "guest", "--scope", "read"]);
        let folder_cid = text(&["add", "-q", "-r", "tree"]);
        let second_cid = text(&["add", "-q", "-r", "second"]);
        let file_cid = text(&["add", "-q", "report.txt"]);
        let value_cid = text(&["dag", "put", "value.json"]);
        fs::write(
            template.join("value.cbor"),
            ok(&["dag", "get", &value_cid, "--output-codec", "dag-cbor"]),
        )
        .unwrap();
        for (name, cid) in [
            ("photos.car", &folder_cid),
            ("more.car", &second_cid),
            ("part.car", &file_cid),
        ] {
            fs::write(template.join(name), ok(&["dag", "export", cid])).unwrap();
        }

        for dir in [
            "/photos/2025",
            "/photos/2024",
            "/drafts",
            "/sent",
            "/backup",
            "/notes",
        ] {
            ok(&["files", "mkdir", "-p", dir]);
        }

        let kubo = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/kubo-repo.tar.gz");
        let unpacked = Command::new("tar")
            .arg("-xzf")
            .arg(kubo)
            .arg("-C")
            .arg(&template)
            .status()
            .unwrap();
        assert!(unpacked.success());
        fs::rename(template.join("kubo"), template.join(".ipfs")).unwrap();

        for file in [
            "/a/b",
            "/drafts/letter",
            "/data.bin",
            "/notes.txt",
            "/notes/now.txt",
        ] {
            ok(&["files", "write", "--create", "--parents", file, "film.mkv"]);
        }
        // With the files tree as it is now: an import puts no other one in its place.
        ok(&["repo", "export", "monday"]);

        let master = &cluster.masters[0];
        let worker = &cluster.workers[0];
        let notes = template.join("notes.txt");
        let added = worker.json(&["add", notes.to_str().unwrap()]);
        let text_cid = added["cid"].as_str().unwrap().to_owned();
        eventually("the text's provider is found", || {
            let found = master.run(&["routing", "findprovs", &text_cid, "-n", "1"]);
            String::from_utf8_lossy(&found.stdout)
                .contains(&worker.peer)
                .then_some(())
        });

        let task = master.json(&["task", "submit", "word-count", &text_cid, "--wait"])["id"]
            .as_str()
            .unwrap()
            .to_owned();
        let token = master.json(&["cluster", "token", "create", "--role", "worker"])["token"]
            .as_str()
            .unwrap()
            .to_owned();

        World {
            namespace: cluster.namespace.clone(),
            member: master.address(),
            master_api: master.api.clone(),
            leecher_api: cluster.leecher.api.clone(),
            folder,
            template,
            folder_cid,
            second_cid,
            file_cid,
            value_cid,
            text_cid,
            task,
            token,
        }
    }

    /// The example with what its words stand for.
    fn filled(&self, page: &[String], example: &str, online: bool) -> String {
        let member = &self.member;
        let host: Vec<&str> = member.split('/').collect();
        let host_port = format!("{}:{}", host[2], host[4]);
        let text = example
            .replace(
                "--api-url OTHER",
                &format!("--api-url {}", self.leecher_api),
            )
            .replace("/ip4/192.168.1.7/tcp/4001/p2p/12D3Koo...", member)
            .replace("12D3Koo...", host[6])
            .replace("192.168.1.7:4001", &host_port)
            .replace("127.0.0.1:5001", &self.leecher_api)
            .replace("/data/ipfs", "data-ipfs");

        let cid = match page
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .as_slice()
        {
            _ if online => &self.text_cid,
            ["dag", "get" | "resolve"] => &self.value_cid,
            ["cat"] => &self.file_cid,
            _ => &self.folder_cid,
        };

        let word = |found: &Captures| match &found[0] {
            "CID" => cid.clone(),
            "CID2" => self.second_cid.clone(),
            "OTHER" => self.file_cid.clone(),
            "ID" => self.task.clone(),
            "TOKEN" => self.token.clone(),
            "ADDR" => member.clone(),
            other => panic!("{example}: nothing stands for {other}"),
        };
        let words = Regex::new(r"\b[A-Z][A-Z0-9]+\b").unwrap();
        // Names of files and units are no words of ours.
        let text = words.replace_all(&text, |found: &Captures| {
            if found[0].len() > 5 {
                found[0].to_owned()
            } else {
                word(found)
            }
        });
        // Last, because a token may have words like those of the examples.
        text.replace("ipk1_...", &self.token)
    }

    /// Runs one example in a copy of the folder.
    fn run(&self, number: usize, page: &Page, example: &str) -> Result<(), String> {
        let commands =
            Regex::new(r"ipfs-kit((?: --?[a-z-]+ [^ |]+)*?) ([a-z][a-z-]*)(?: ([a-z][a-z-]*))?")
                .unwrap();
        let called = commands.captures(example).ok_or("no command in it")?;
        let command = called[2].to_owned();
        let sub = called.get(3).map_or("", |sub| sub.as_str());

        let at = self.folder.path().join(format!("run-{number}"));
        copied(&self.template, &at);
        let online = [
            "bitswap", "cluster", "connect", "doctor", "events", "pubsub", "peers", "ping",
            "provide", "routing", "swarm", "task", "backend", "log", "route", "share", "status",
            "ui",
        ]
        .contains(&command.as_str())
            || command == "mcp"
            || example.contains("--heal");
        let filled = self.filled(&page.command, example, online);

        let mut shell = Command::new("bash");
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("IPFS_KIT_"))
        {
            shell.env_remove(name);
        }
        let bin = Path::new(&crate::common::binary_path())
            .parent()
            .unwrap()
            .to_owned();
        let path = std::env::join_paths(std::iter::once(bin).chain(std::env::split_paths(
            &std::env::var_os("PATH").unwrap_or_default(),
        )));
        shell
            .env("PATH", path.unwrap())
            .env("HOME", &at)
            .env("XDG_CACHE_HOME", at.join(".cache"))
            .env("IPFS_KIT_PATH", at.join("repo"))
            .current_dir(&at);
        shell
            .stdin(Stdio::null())
            .args(["-e", "-o", "pipefail", "-c"]);

        if ["daemon", "master", "worker", "leecher"].contains(&command.as_str()) {
            return self.becomes_ready(shell, &filled);
        }

        // A member that founds a cluster must be in none.
        let alone = (command == "cluster" && sub == "init").then(|| {
            Daemon::start(
                &at.join("alone"),
                &Start {
                    namespace: &self.namespace,
                    ..Start::default()
                },
            )
        });
        let alone = alone.or_else(|| (command == "plugin").then(|| crate::plugins::start(&at, "")));
        if let Some(daemon) = &alone {
            shell.env("IPFS_KIT_API_URL", &daemon.api);
        } else if online {
            // Only a master makes tokens, and no node connects to itself.
            shell.env(
                "IPFS_KIT_API_URL",
                if command == "cluster" {
                    &self.master_api
                } else {
                    &self.leecher_api
                },
            );
        }

        for before in self.before(&page.command, &filled) {
            let done = binary()
                .env("XDG_CACHE_HOME", at.join(".cache"))
                .current_dir(&at)
                .arg("--repo")
                .arg(at.join("repo"))
                .args(&before)
                .output()
                .unwrap();
            assert!(
                done.status.success(),
                "before {filled}: {before:?}: {}",
                String::from_utf8_lossy(&done.stderr)
            );
        }

        // What another program makes of JSON is its own affair; it must be JSON.
        let (line, json) = match filled.split_once(" | jq") {
            Some((line, _)) => (line.to_owned(), true),
            None => (filled.clone(), false),
        };
        let out = shell.arg(&line).output().unwrap();
        drop(alone);
        fs::remove_dir_all(&at).unwrap();

        let stderr = String::from_utf8_lossy(&out.stderr);
        match out.status.success() {
            false => Err(format!("{line}: {stderr}")),
            true if json => {
                let read = serde_json::from_slice::<serde_json::Value>(&out.stdout);
                read.map(drop).map_err(|e| format!("{line}: {e}"))
            }
            true => Ok(()),
        }
    }

    /// What has to be so before an example can do what it says.
    fn before(&self, page: &[String], line: &str) -> Vec<Vec<&str>> {
        let folder = self.folder_cid.as_str();
        let second = self.second_cid.as_str();
        let file = self.file_cid.as_str();
        match page
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .as_slice()
        {
            ["files", ..] if line.contains("mkdir") => vec![vec!["files", "rm", "-r", "/photos"]],
            ["files"] => vec![vec!["files", "mkdir", "/photos/2026"]],
            ["pin", "add"] => vec![vec!["pin", "rm", folder]],
            ["pin", "update"] => vec![vec!["pin", "rm", second]],
            ["meta", "get" | "rm"] => vec![vec!["meta", "put", folder, "--tag", "draft"]],
            ["block", "rm"] => vec![vec!["pin", "rm", folder, file]],
            ["dataset" | "model"] | ["dataset" | "model", "push" | "status"] => vec![
                vec!["dataset", "push", "pets", "photos"],
                vec![
                    "model",
                    "push",
                    "classifier",
                    "project",
                    "--alias=production",
                ],
            ],
            ["dataset" | "model", ..] => vec![
                vec!["dataset", "push", "pets", folder],
                vec![
                    "model",
                    "push",
                    "classifier",
                    second,
                    "--alias",
                    "production",
                ],
            ],
            _ => Vec::new(),
        }
    }

    /// A daemon is right when it says that it is ready and ends when it is told to.
    fn becomes_ready(&self, mut shell: Command, line: &str) -> Result<(), String> {
        shell
            .env("IPFS_KIT_SWARM_LISTEN", "/ip4/127.0.0.1/tcp/0")
            .env("IPFS_KIT_API_ADDRESS", "127.0.0.1:0");
        shell.env("IPFS_KIT_DHT_NAMESPACE", &self.namespace);
        let mut child = shell
            .arg(format!("exec {line}"))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        let pid = rustix::process::Pid::from_child(&child);
        let stop = || rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        let mut lines = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map_while(Result::ok);
        let ready = lines.any(|line| line == "Daemon is ready");
        let _ = stop();

        let out = child.wait_with_output().unwrap();
        match ready && out.status.success() {
            true => Ok(()),
            false => Err(format!(
                "{line}: {}: {}",
                out.status,
                String::from_utf8_lossy(&out.stderr)
            )),
        }
    }
}

fn copied(from: &Path, to: &Path) {
    let out = Command::new("cp")
        .args(["-a", "--sparse=always"])
        .arg(from)
        .arg(to)
        .output()
        .unwrap();
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
}

#[test]
fn every_form_of_the_top_level_help_leads_with_the_common_commands() {
    let forms: [&[&str]; 4] = [&["--help"], &["-h"], &["help"], &[]];
    for args in forms {
        // An option that is set by a variable counts as an argument.
        let out = binary().env_clear().args(args).output().unwrap();
        // Without arguments, the help is a usage error and goes to standard error.
        let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();

        let first = text.lines().find(|line| line.ends_with("Commands:"));
        assert_eq!(first, Some("Common Commands:"), "{args:?}: {text}");
        assert_eq!(
            section(&text, "Common Commands:").len(),
            12,
            "{args:?}: {text}"
        );
    }
}

#[test]
fn the_help_of_every_command_fits_on_a_screen_and_names_the_full_help() {
    let mut long = Vec::new();
    let all = all_commands().into_iter().map(|(words, _)| words);
    for words in all.chain([String::new()]) {
        let text = help(&Vec::from_iter(words.split_whitespace().map(str::to_owned)));
        let full_help = format!("ipfs-kit help {words}");
        assert!(text.trim_end().ends_with(full_help.trim_end()), "{text}");
        assert!(!text.contains("--api-ca-file <"), "{text}");

        let lines = text.lines().count();
        if lines > MAX_HELP_LINES {
            long.push((words, lines));
        }
    }
    assert!(
        long.is_empty(),
        "mark rare options with `hide_short_help`: {long:?}"
    );
}

#[test]
fn the_full_help_has_the_rare_options_the_global_ones_and_the_json_keys() {
    let summary = help(&["add".into()]);
    let full = crate::common::stdout_of(binary().args(["help", "add"]).output().unwrap());

    for part in ["--max-hamt-fanout <", "--api-url <", "  cid: text"] {
        assert!(full.contains(part), "{part}: {full}");
        assert!(!summary.contains(part), "{part}: {summary}");
    }
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn every_command_has_examples_that_do_what_they_say() {
    let pages = pages();
    let without: Vec<_> = pages
        .iter()
        .filter(|page| page.examples.is_empty())
        .map(|page| page.command.join(" "))
        .collect();
    assert!(without.is_empty(), "without an example: {without:?}");

    let cluster = Cluster::start(1, 1);
    let world = World::build(&cluster);
    let mut all = Vec::new();
    for page in &pages {
        let elsewhere = |line: &str| {
            ELSEWHERE
                .iter()
                .any(|command| line.starts_with(&format!("ipfs-kit {command}")))
        };
        let here = page.examples.iter().filter(|line| !elsewhere(line));
        all.extend(here.map(|line| (page, line.clone())));
    }
    assert!(all.len() > 100, "examples are found: {}", all.len());

    let next = Mutex::new(all.iter().enumerate());
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let Some((number, (page, line))) = next.lock().unwrap().next() else {
                        return;
                    };
                    if let Err(why) = world.run(number, page, line) {
                        failed
                            .lock()
                            .unwrap()
                            .push(format!("{} --help: {why}", page.command.join(" ")));
                    }
                }
            });
        }
    });

    let failed = failed.into_inner().unwrap();
    assert!(
        failed.is_empty(),
        "{} of {} examples fail:\n{}",
        failed.len(),
        all.len(),
        failed.join("\n")
    );
}

#[test]
#[ignore = "slow; .ci/run daemons runs it"]
fn completions_know_every_command_and_shells_take_them() {
    let pages = pages();
    let folder = tempfile::tempdir().unwrap();
    for shell in ["bash", "zsh", "fish"] {
        let out = binary().args(["completions", shell]).output().unwrap();
        assert!(out.status.success() && out.stdout.len() > 10_000, "{shell}");
        let text = String::from_utf8(out.stdout).unwrap();
        let file = folder.path().join(shell);
        fs::write(&file, &text).unwrap();

        for name in pages.iter().flat_map(|page| &page.below) {
            assert!(text.contains(name.as_str()), "{shell} does not know {name}");
        }
        match Command::new(shell).arg("-n").arg(&file).output() {
            Ok(out) => assert!(
                out.status.success(),
                "{shell}: {}",
                String::from_utf8_lossy(&out.stderr)
            ),
            Err(_) => loudly(&format!(
                "LEFT OUT: there is no {shell} on this machine to read its completions"
            )),
        }
    }

    // What bash offers behind each command that has commands below it.
    for page in pages.iter().filter(|page| !page.below.is_empty()) {
        let words = page.command.join(" ");
        let last = page.command.len() + 1;
        let script = format!(
            "source {}/bash; COMP_WORDS=(ipfs-kit {words} ''); COMP_CWORD={last}; \
             \"$(complete -p ipfs-kit | grep -o -- '-F [^ ]*' | cut -c4-)\" ipfs-kit '' ''; \
             printf '%s\\n' \"${{COMPREPLY[@]}}\"",
            folder.path().display()
        );

        let out = Command::new("bash").args(["-c", &script]).output().unwrap();
        let offered = String::from_utf8_lossy(&out.stdout);
        let offered: Vec<&str> = offered.lines().collect();
        for name in &page.below {
            assert!(
                offered.contains(&name.as_str()),
                "behind '{words}': {name} is not among {offered:?}"
            );
        }
        assert!(offered.contains(&"--format"), "options too: {offered:?}");
    }

    assert_eq!(
        binary()
            .args(["completions", "tcsh"])
            .output()
            .unwrap()
            .status
            .code(),
        Some(2)
    );
}
