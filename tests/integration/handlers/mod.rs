//! Handlers of the settings: their tables, sandbox and processes, and how their tasks are
//! scheduled.

mod limits;
mod processes;
mod programs;
mod sandbox;
mod scheduling;
mod supervisors;
mod tables;
mod values;

use std::{fs, path::PathBuf};

use serde_json::{Value, json};

use crate::common::{Daemon, Start, eventually, http_json, until};

/// A daemon with a script and settings, in both of which `DIR` stands for their folder.
struct Site {
    daemon: Daemon,
    folder: tempfile::TempDir,
}

impl Site {
    fn start(tasks: &Value, script: &str, start: Start) -> Site {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().to_str().unwrap();
        let settings = folder.path().join("settings.yaml");
        fs::write(folder.path().join("script"), script.replace("DIR", dir)).unwrap();
        fs::write(
            &settings,
            json!({"tasks": tasks, "api": {"socket": "DIR/repo/api.sock"}})
                .to_string()
                .replace("DIR", dir),
        )
        .unwrap();

        let extra = vec!["--config", settings.to_str().unwrap()];
        Site {
            daemon: Daemon::start(&folder.path().join("repo"), &Start { extra, ..start }),
            folder,
        }
    }

    fn alone(tasks: &Value, script: &str) -> Site {
        Site::start(tasks, script, Start::default())
    }

    /// A site whose sandbox uses at most this version of Landlock.
    fn with_landlock(version: &str, tasks: &Value, script: &str) -> Site {
        Site::start(
            tasks,
            script,
            Start {
                env: vec![("IPFS_KIT_TEST_LANDLOCK", version)],
                ..Start::default()
            },
        )
    }

    fn master(tasks: &Value, script: &str) -> Site {
        let site = Site::alone(tasks, script);
        site.daemon.json(&["cluster", "init"]);
        site
    }

    fn admit(&self, role: &str, tasks: &Value, script: &str) -> Site {
        let token = self.daemon.join_token(role);
        let address = self.daemon.address();
        Site::start(
            tasks,
            script,
            Start {
                join: Some((&address, &token, role)),
                ..Start::default()
            },
        )
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Replaces a file atomically, so that the daemon never reads half of it.
    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(
            self.path("new"),
            text.replace("DIR", self.folder.path().to_str().unwrap()),
        )
        .unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    /// Waits until a file exists.
    fn appears(&self, name: &str) {
        until(name, || self.path(name).exists());
    }

    fn add(&self, name: &str) -> String {
        text(
            &self
                .daemon
                .json(&["add", "-r", self.path(name).to_str().unwrap()])["cid"],
        )
        .into()
    }

    fn call(&self, request: &str, body: &str) -> Value {
        http_json(&self.daemon, request, body)
    }

    /// Runs one attempt without the cluster.
    fn run(&self, order: Value) -> Value {
        self.call("POST /api/v1/tasks/run", &order.to_string())
    }

    /// Runs a sent program without the cluster.
    fn send(&self, program: &str) -> Value {
        self.write("sent", program);
        self.run(
            json!({"kind": "ipfs-kit.program", "params": {"ipfs-kit.program": self.add("sent")}}),
        )
    }

    /// Changes the settings below `tasks`; returns the report of `doctor`, which reloads them.
    fn configure(&self, tasks: &Value) -> String {
        self.write("settings.yaml", &json!({"tasks": tasks}).to_string());
        self.doctor()
    }

    fn submit(&self, mut order: Value) -> String {
        order["direct"] = true.into();
        text(&self.call("POST /api/v1/tasks", &order.to_string())["id"]).into()
    }

    fn status(&self, task: &str) -> Value {
        self.call(&format!("GET /api/v1/tasks/status?id={task}"), "")
    }

    fn ended(&self, task: &str) -> Value {
        eventually("the task's end", || {
            Some(self.status(task)).filter(|task| task["outcome_index"].is_u64())
        })
    }

    /// A file of a task's result.
    fn result(&self, task: &Value, file: &str) -> String {
        assert_eq!(task["state"], "completed", "{task}");
        self.daemon
            .text(&["cat", &format!("{}/{file}", text(&task["result"]))])
    }

    fn doctor(&self) -> String {
        self.call("GET /api/v1/doctor", "").to_string()
    }
}

/// The text of a JSON string; empty for any other value.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[track_caller]
fn assert_fails(task: &Value, why: &str) {
    assert!(
        task["state"] == "failed" && text(&task["error"]).contains(why),
        "{why}: {task}"
    );
}

/// Settings that run the script as the kind `script`, without a sandbox.
fn plain(parallel: u32) -> Value {
    let table = json!({"command": ["/bin/sh", "DIR/script"], "sandbox": false});
    json!({"parallel": parallel, "handlers": {"script": table}})
}
