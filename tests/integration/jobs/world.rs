//! A folder with inputs, and daemons whose handlers note there which files they process.

use std::fs;

use serde_json::Value;

use crate::common::{Daemon, Start, text_at};

/// A file's first word steers `copy`: it fails or crashes until `fixed` exists, fails once, or
/// waits until `open` exists.
pub const PROGRAM: &str = r#"here=${0%/*}
case $1 in
copy | again)
    for file in $(find input -type f | sort); do
        name=${file#input/}
        read -r word rest <"$file"
        case $word in
        bad) [ -e "$here/fixed" ] || { echo "$name is bad"; exit 3; } ;;
        crash) [ -e "$here/fixed" ] || kill -SEGV $$ ;;
        once) mkdir "$here/tried" 2>/dev/null && exit 3 ;;
        wait) echo "$name waits"; until [ -e "$here/open" ]; do sleep 0.1; done ;;
        esac
        echo "$name" >>"$here/$1.log"
    done
    cp -r input/. output ;;
total) find input -type f | wc -l >output/total ;;
params) cp params.json output; ls input >output/names ;;
esac
"#;

pub struct World(tempfile::TempDir);

impl World {
    pub fn new() -> World {
        let world = World(tempfile::tempdir().unwrap());
        world.write("program.sh", PROGRAM);
        let script = world.path("program.sh");
        let handlers = ["copy", "again", "total", "params"]
            .map(|kind| format!("{kind}: {{command: [/bin/sh, {script}, {kind}], sandbox: false}}"))
            .join(", ");
        world.write(
            "settings.yaml",
            format!("tasks: {{parallel: 4, handlers: {{{handlers}}}}}"),
        );
        world
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Writes the files `000`, `001`, … into a folder.
    pub fn files(&self, folder: &str, count: usize) {
        for number in 0..count {
            self.write(&format!("{folder}/{number:03}"), format!("file {number}\n"));
        }
    }

    /// The files that `copy` has processed since the last call.
    pub fn processed(&self) -> Vec<String> {
        let mut names: Vec<_> = self.read("copy.log").lines().map(str::to_owned).collect();
        self.write("copy.log", "");
        names.sort();
        names
    }

    pub fn start(&self, name: &str, start: Start) -> Daemon {
        let settings = self.path("settings.yaml");
        Daemon::start(
            &self.0.path().join(name),
            &Start {
                extra: vec!["--config", &settings],
                ..start
            },
        )
    }

    pub fn master(&self) -> Daemon {
        let master = self.start("master", Start::default());
        master.ok(&["cluster", "init"]);
        master
    }

    pub fn join(&self, master: &Daemon, name: &str, role: &str) -> Daemon {
        let token = master.join_token(role);
        self.start(
            name,
            Start {
                join: Some((&master.address(), &token, role)),
                ..Start::default()
            },
        )
    }

    /// Creates a token with the scopes `read` and `tasks`; returns the path of its file.
    pub fn tasks_token(&self, daemon: &Daemon, name: &str) -> String {
        let file = format!("{}-{name}", daemon.peer);
        self.write(
            &file,
            text_at(
                &daemon.json(&["auth", "create", name, "--scope", "read,tasks"]),
                "token",
            ),
        );
        self.path(&file)
    }

    /// Adds the folder `in`.
    pub fn add(&self, daemon: &Daemon) -> String {
        text_at(&daemon.json(&["add", "-r", &self.path("in")]), "cid")
    }
}

/// The JSON of a command that fails.
pub fn failed(daemon: &Daemon, args: &[&str]) -> Value {
    let out = daemon.run(&[args, &["--format", "json"]].concat());
    assert_eq!(out.status.code(), Some(1), "{out:?}");
    serde_json::from_slice(&out.stdout).unwrap_or_else(|_| panic!("{out:?}"))
}

pub fn failed_entries(job: &Value) -> Vec<&str> {
    let entries = job["failed"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|task| task["entries"].as_array().unwrap());
    entries.map(|name| name.as_str().unwrap()).collect()
}

/// Submits a detached job; returns its ID.
pub fn detach(daemon: &Daemon, args: &[&str]) -> String {
    text_at(
        &daemon.json(&[&["job", "run", "--detach"], args].concat()),
        "id",
    )
}

/// The cluster's holds for a job, or with an empty ID for all jobs.
pub fn holds(daemon: &Daemon, id: &str) -> Vec<Value> {
    daemon.json(&["cluster", "pin", "ls", "--owner", &format!("job:{id}*")])["pins"]
        .as_array()
        .unwrap()
        .clone()
}

/// Whether a block is gone after a garbage collection.
pub fn is_collected(daemon: &Daemon, cid: &str) -> bool {
    daemon.ok(&["repo", "gc"]);
    !daemon
        .run(&["block", "stat", "--offline", cid])
        .status
        .success()
}
