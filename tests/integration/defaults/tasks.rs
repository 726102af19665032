//! Tasks through retries, stops and lost workers.

mod content;
mod stopping;

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use crate::common::{
    Daemon, JSON, Start, binary_path, eventually, http, http_json, loudly, text_at, until,
    write_file,
};

/// The folder of a test's repos, and of the script that its members run as the kind `script`.
struct Site(tempfile::TempDir);

impl Site {
    /// In `script`, `DIR` stands for the folder.
    fn new(script: &str) -> Site {
        let site = Site(tempfile::tempdir().unwrap());
        let script = script.replace("DIR", site.0.path().to_str().unwrap());
        fs::write(site.path("script"), script).unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn touch(&self, name: &str) {
        fs::write(self.path(name), "").unwrap();
    }

    /// Gives a member one slot, and with a `grace` the handler. Returns its repo.
    fn configure(&self, name: &str, grace: Option<&str>) -> PathBuf {
        let mut tasks = json!({"parallel": 1});
        if let Some(grace) = grace {
            let command = json!(["/bin/sh", self.path("script")]);
            let script = json!({"command": command, "sandbox": false, "grace": grace});
            tasks["handlers"] = json!({"script": script});
        }

        // The daemon must never read half of the file.
        fs::write(self.path("new"), json!({"tasks": tasks}).to_string()).unwrap();
        fs::rename(self.path("new"), self.path(&format!("{name}.yaml"))).unwrap();
        self.path(name)
    }

    fn with_start<T>(&self, name: &str, start: impl FnOnce(&Path, Start) -> T) -> T {
        let settings = self.path(&format!("{name}.yaml"));
        let options = Start {
            extra: vec!["--config", settings.to_str().unwrap()],
            ..Start::default()
        };
        start(&self.path(name), options)
    }

    fn master(&self, grace: Option<&str>) -> Daemon {
        self.configure("master", grace);
        self.with_start("master", |repo, start| Daemon::found(repo, &start))
    }

    fn member(&self, master: &Daemon, name: &str, role: &str, grace: Option<&str>) -> Daemon {
        self.configure(name, grace);
        self.with_start(name, |repo, start| master.admit(repo, role, start))
    }

    fn restart(&self, name: &str) -> Daemon {
        self.with_start(name, |repo, start| Daemon::start(repo, &start))
    }
}

/// Submits a task of the kind `script` with this parameter `do`.
fn submit(daemon: &Daemon, what: &str) -> String {
    let order = json!({"kind": "script", "params": {"do": what}, "direct": true});
    let task = http_json(daemon, "POST /api/v2/tasks", &order.to_string());
    text_at(&task, "id")
}

fn status(daemon: &Daemon, task: &str) -> Value {
    http_json(daemon, &format!("GET /api/v2/tasks/status?id={task}"), "")
}

fn ended(daemon: &Daemon, task: &str) -> Value {
    eventually("the task's end", || {
        Some(status(daemon, task)).filter(|task| task["outcome_index"].is_u64())
    })
}

#[track_caller]
fn assert_completes_at_first_attempt(daemon: &Daemon, task: &str) {
    let task = ended(daemon, task);
    assert!(
        task["state"] == "completed" && task["attempts"] == 1,
        "{task}"
    );
}

fn alerts(daemon: &Daemon) -> String {
    http_json(daemon, "GET /api/v2/cluster/alerts", "").to_string()
}

/// The reasons why `cluster ok-to-stop` refuses; empty if it does not.
fn objections(daemon: &Daemon, member: &Daemon, destroy: bool) -> String {
    let request = json!({"members": [member.peer], "destroy": destroy}).to_string();
    let reply = http_json(daemon, "POST /api/v2/cluster/ok-to-stop", &request);
    let reasons: Vec<String> = serde_json::from_value(reply["reasons"].clone()).unwrap();
    reasons.join("\n")
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn tasks_that_ask_for_a_retry_do_not_stop_the_others() {
    let site = Site::new("grep -q down params.json && exit 75; exit 0");
    let master = site.master(Some("5s"));

    for task in [(); 6].map(|()| submit(&master, "down")) {
        until("its third attempt", || {
            let task = status(&master, &task);
            assert!(!task["waiting"].to_string().contains("suspended"), "{task}");
            task["attempts"].as_u64() >= Some(3)
        });
    }
    assert_completes_at_first_attempt(&master, &submit(&master, "up"));
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn a_backlog_outlasts_a_worker_that_returns_without_its_handler() {
    let site = Site::new("");
    let master = site.master(None);
    let worker = site.member(&master, "worker", "worker", Some("5s"));
    assert_completes_at_first_attempt(&master, &submit(&master, ""));

    worker.stop();
    let backlog = [(); 3].map(|()| submit(&master, ""));
    site.configure("worker", None);
    let _worker = site.restart("worker");
    until("the alert", || {
        assert_eq!(status(&master, &backlog[0])["state"], "pending");
        alerts(&master).contains("kind-missing")
    });

    site.configure("worker", Some("5s"));
    for task in backlog {
        assert_completes_at_first_attempt(&master, &task);
    }
    until("its end", || !alerts(&master).contains("kind-missing"));
}

#[test]
fn retrying_a_task_twice_makes_one_new_task() {
    let site = Site::new("[ -e DIR/repaired ]");
    let master = site.master(Some("5s"));
    let failed = submit(&master, "");
    assert_eq!(ended(&master, &failed)["state"], "failed");
    site.touch("repaired");

    let body = json!({"id": failed}).to_string();
    let retry = || text_at(&http_json(&master, "POST /api/v2/tasks/retry", &body), "id");
    let (first, second) = std::thread::scope(|scope| {
        let concurrent = scope.spawn(retry);
        (retry(), concurrent.join().unwrap())
    });
    assert_eq!(first, second);

    assert_completes_at_first_attempt(&master, &first);
    assert_eq!(retry(), first);
    let all = master.json_line("task ls --state all");
    assert_eq!(all["tasks"].as_array().unwrap().len(), 2);
}

#[test]
fn a_token_without_read_sees_errors_and_cids_of_its_own_tasks_only() {
    let site = Site::new("echo result >output/x; ! grep secret params.json");
    let master = site.master(Some("5s"));
    let [own, other] = ["own", "other"].map(|name| {
        let token = master.text(&["auth", "create", name, "--scope", "tasks"]);
        format!("Bearer {}", token.trim())
    });
    let call = |token: &str, request: &str, body: Value| {
        let body = Some(body).filter(Value::is_object).map(|it| it.to_string());
        let headers = [("Authorization", token), JSON];
        let (status, _, reply) = http(&master, request, &headers, body.unwrap_or_default());
        (status, reply)
    };

    let order = |what| json!({"kind": "script", "params": {"do": what}});
    let (_, single) = call(&own, "POST /api/v2/tasks", order("secret"));
    let failed = text_at(&serde_json::from_str(&single).unwrap(), "id");
    let batch = json!({"tasks": [order("work")]});
    let (_, batch) = call(&own, "POST /api/v2/tasks/batch", batch);
    let batch: Value = serde_json::from_str(&batch).unwrap();
    let completed = text_at(&batch["tasks"][0], "id");
    let result = text_at(&ended(&master, &completed), "result");
    ended(&master, &failed);

    for (task, private) in [(&failed, "secret"), (&completed, result.as_str())] {
        let get = |route: &str| (format!("GET /api/v2/tasks{route}"), Value::Null);
        let state = text_at(&status(&master, task), "state");
        let mut requests = vec![
            get(&format!("?state={state}")),
            get(&format!("?worker={}", master.peer)),
            get(&format!("/status?id={task}")),
            get(&format!("/wait?id={task}")),
            (
                "POST /api/v2/tasks/stream".into(),
                json!({"follow": [task]}),
            ),
        ];
        if *task == failed {
            requests.push(get(&format!("/explain?id={task}")));
            requests.push(get(&format!("/output?id={task}")));
        }

        for (request, body) in requests {
            let (_, reply) = call(&own, &request, body.clone());
            assert!(reply.contains(private), "{request}: {reply}");
            let (_, reply) = call(&other, &request, body);
            assert!(!reply.contains(private), "{request}: {reply}");
        }
    }

    let request = format!("GET /api/v2/tasks/result?id={completed}");
    assert_eq!(call(&other, &request, Value::Null).0, 403);
    let file = write_file(&site.path("other"), other.trim_start_matches("Bearer "));
    let refusal = master.fails(&["task", "result", &completed, "--api-token-file", &file]);
    assert!(refusal.contains("needs the scope read"), "{refusal}");

    let retry = |token| call(token, "POST /api/v2/tasks/retry", json!({"id": failed})).0;
    assert_eq!([retry(&other), retry(&own)], [403, 200]);
}

#[test]
fn a_token_without_write_cancels_only_its_own_work() {
    let site = Site::new("exec sleep 600");
    let master = site.master(Some("1s"));
    let [own, other] = ["own", "other"].map(|name| {
        let token = master.text(&["auth", "create", name, "--scope", "read,tasks"]);
        write_file(&site.path(name), token)
    });
    let input = write_file(&site.path("list"), "line\n");
    let input = text_at(&master.json(&["add", &input]), "cid");

    for (noun, start) in [
        ("task", "submit script".to_owned()),
        ("job", format!("run script --detach --over {input}")),
    ] {
        let started = master.json_line(&format!("{noun} {start} --api-token-file {own}"));
        let cancel = format!("{noun} cancel {} --api-token-file", text_at(&started, "id"));

        let refusal = master.fails_line(&format!("{cancel} {other}"));
        assert!(refusal.contains("needs the scope write"), "{refusal}");
        assert_eq!(
            master.json_line(&format!("{cancel} {own}"))["state"],
            "cancelled"
        );
    }
}

#[test]
fn a_task_that_finds_a_full_disk_moves_to_another_worker() {
    let site = Site::new("head -c 60000000 /dev/zero >tmp/large");
    let small = site.configure("small", Some("1s"));
    let mount = format!(
        "mkdir -p {0} && mount -t tmpfs -o size=48m tmpfs {0}",
        small.display()
    );
    let probe = Command::new("unshare")
        .args(["-rm", "sh", "-c", &mount])
        .status();
    if !probe.is_ok_and(|status| status.success()) {
        return loudly("SKIPPED: a worker with a full disk, since `unshare` cannot mount here");
    }

    let script = format!(
        "#!/bin/sh\nexec unshare -rm sh -c '{mount} && exec \"$@\"' - {} \"$@\"\n",
        binary_path()
    );
    let program = write_file(&site.path("on-small-disk"), script);
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();

    let master = site.master(None);
    let roomy = site.member(&master, "roomy", "worker", Some("1s"));
    master.ok(&["cluster", "drain", &roomy.peer]);
    let _small = site.with_start("small", |repo, start| {
        master.admit(
            repo,
            "worker",
            Start {
                program: &program,
                ..start
            },
        )
    });

    let task = submit(&master, "fill");
    until("the first attempt has failed", || {
        let explained = master.json(&["task", "explain", &task]);
        explained["failures"].to_string().contains("disk has only")
    });
    master.ok(&["cluster", "undrain", &roomy.peer]);

    let task = ended(&master, &task);
    assert!(
        task["state"] == "completed" && task["worker"] == roomy.peer,
        "{task}"
    );
}
