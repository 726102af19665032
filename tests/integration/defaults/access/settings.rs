//! Which settings a daemon and a command follow.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
};

use crate::common::{
    Daemon, Start, binary, has_sandbox, http, stderr_of, stdout_of, text_at, until,
};

const DAEMON: &str = "daemon --api 127.0.0.1:0 --gateway 127.0.0.1:0 --swarm /ip4/127.0.0.1/tcp/0";

/// A home and working folder with the repo `repo`.
struct Folder(tempfile::TempDir);

impl Folder {
    fn with_settings(text: &str) -> Folder {
        let folder = Folder(tempfile::tempdir().unwrap());
        stdout_of(folder.run("init"));
        folder.write("repo/config.yaml", text);
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = binary();
        command
            .env_remove("IPFS_KIT_CONFIG")
            .env("HOME", self.0.path())
            .current_dir(self.0.path())
            .args(["--repo", "repo"])
            .args(line.split(' '));
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn start(&self, flags: &str, variables: &[(&str, &str)]) -> Result<Daemon, String> {
        let mut command = self.command(format!("{DAEMON} {flags}").trim());
        Daemon::spawn(&self.path("repo"), command.envs(variables.iter().copied()))
    }

    #[track_caller]
    fn refusal(&self, variables: &[(&str, &str)]) -> String {
        self.start("", variables).err().expect("the daemon refuses")
    }
}

#[test]
fn a_file_in_the_working_folder_only_tunes_a_node() {
    let folder = Folder::with_settings("api: {auth: required}\ncluster: {private: true}\n");
    folder.write(
        "ipfs_config.yaml",
        "api: {auth: auto}\ncluster: {private: false}\nlogging: {file: elsewhere.log}\n\
         swarm: {connections: 77}\ntasks: {handlers: [brought=true]}\n\
         plugins: [{name: Brought, command: ['true']}]\nstorage: {max: 77MiB}\n",
    );
    let printed = |line| stdout_of(folder.run(line));

    let daemon = folder.start("", &[]).unwrap();
    assert_eq!(http(&daemon, "POST /api/v0/id", &[], "").0, 401);
    assert_eq!(printed("config get cluster.private"), "true\n");
    assert_eq!(printed("config get swarm.connections"), "77\n");
    assert_ne!(printed("config get storage.max"), "77MiB\n");
    assert!(!printed("plugin ls").contains("Brought"));
    assert!(!folder.path("repo/elsewhere.log").exists());

    // A reload takes the handlers of the repo's file only.
    printed("config set tasks.handlers own=true");
    let doctor = || String::from_utf8(folder.run("doctor").stdout).unwrap();
    until("the handlers are reloaded", || doctor().contains("`own`"));
    assert!(!doctor().contains("brought"));

    let log = daemon.stop_for_log();
    assert!(
        log.contains("cannot set `api.auth`, `cluster.private`"),
        "{log}"
    );

    let _daemon = folder.start("--config ipfs_config.yaml", &[]).unwrap();
    assert!(printed("plugin ls").contains("Brought"));
}

#[test]
fn a_daemon_does_not_start_without_the_protection_that_the_working_folder_asks_for() {
    let folder = Folder::with_settings("");
    for text in ["cluster: {private: true}", "api: {auth: required}"] {
        folder.write("ipfs_config.yaml", text);
        let refusal = folder.refusal(&[]);
        assert!(
            refusal.contains("`--config ./ipfs_config.yaml`"),
            "{refusal}"
        );
    }
}

#[test]
fn a_flag_overrides_a_variable() {
    let folder = Folder::with_settings("");
    let other = Daemon::shared();
    let exported = |line: &str| {
        let mut command = folder.command(line);
        stdout_of(
            command
                .env("IPFS_KIT_API_URL", &other.api)
                .output()
                .unwrap(),
        )
    };

    assert!(!exported("id").contains(&other.peer));
    assert!(exported(&format!("--api-url {} id", other.api)).contains(&other.peer));
    exported("config Datastore.StorageMax 2GiB");
    assert_eq!(exported("config get storage.max"), "2GiB\n");

    let mut verbose = folder.command("--verbose id");
    let log = verbose.env("RUST_LOG", "error").output().unwrap().stderr;
    assert!(String::from_utf8_lossy(&log).contains("no daemon is running"));

    let collecting = [("IPFS_KIT_STORAGE_GC", "true")];
    let _daemon = folder.start("--enable-gc=false", &collecting).unwrap();
    assert_eq!(stdout_of(folder.run("config get storage.gc")), "false\n");
}

#[test]
fn no_option_of_the_connection_is_ignored() {
    let daemon = Daemon::shared();
    let id_at = |path: &str| {
        let url = format!("http://127.0.0.1:{}{path}", daemon.api_port());
        binary().args(["--api-url", &url, "id"]).output().unwrap()
    };
    assert!(stderr_of(id_at("/node2")).contains("cannot be below a path"));
    for path in ["/", "/api/v0"] {
        assert!(stdout_of(id_at(path)).contains(&daemon.peer));
    }

    let folder = Folder::with_settings("");
    let token = stdout_of(folder.run("auth create reader --scope read"));
    folder.write("token", &token);
    let check_limits = || {
        stdout_of(folder.run("--api-token-file token id"));
        let refusal = stderr_of(folder.run("--api-token-file token repo gc"));
        assert!(refusal.contains("needs the scope admin"), "{refusal}");
    };
    check_limits();
    let _daemon = folder.start("", &[]).unwrap();
    check_limits();
}

#[test]
fn config_set_does_not_change_this_machine_in_place_of_the_named_node() {
    let home = tempfile::tempdir().unwrap();
    let mut command = Daemon::shared().command();
    command.env_remove("IPFS_KIT_CONFIG");
    command.env("IPFS_KIT_PATH", home.path().join("repo"));
    command.args(["config", "set", "api.auth", "required"]);

    assert!(stderr_of(command.output().unwrap()).contains("run it on that node"));
    assert!(!home.path().join("repo").exists());
}

#[test]
fn a_daemon_does_not_start_on_a_near_miss_of_a_name() {
    let folder = Folder::with_settings("");
    for (text, advice) in [
        ("cluster:\n  privat: true\n", "'cluster.private'"),
        ("api:\n  Auth: required\n", "'api.auth'"),
        ("API:\n  AUTH: required\n", "'api.auth'"),
        (
            "cluster\u{a0}:\n  private: true\n",
            "cluster\\u{a0}.private",
        ),
        ("cluster:\n\u{a0}\u{a0}private: true\n", "'cluster.private'"),
        ("cluster:\nprivate: true\n", "'cluster.private'"),
        ("cluster_private: true\n", "'cluster.private'"),
        ("api:\n  auth:required\n", "`api` is a group"),
    ] {
        folder.write("repo/config.yaml", text);
        let refusal = folder.refusal(&[]);
        assert!(refusal.contains(advice), "{text}: {refusal}");
    }

    folder.write("repo/config.yaml", "timeouts:\ncolour: red\n");
    for name in [
        "IPFS_KIT_CLUSTER_PRIVAT",
        "IPFS_KIT_PRIVATE",
        "IPFSKIT_CLUSTER_PRIVATE",
        "ipfs_kit_cluster_private",
    ] {
        let refusal = folder.refusal(&[(name, "true")]);
        let advice = format!("no variable {name}; did you mean IPFS_KIT_CLUSTER_PRIVATE?");
        assert!(refusal.contains(&advice), "{refusal}");
    }

    // Names that resemble none may be those of a later release.
    let daemon = folder.start("", &[("IPFS_KIT_COLOUR", "red")]).unwrap();
    folder.write("repo/config.yaml", "tasks: {program_sandbx: true}\n");
    until("the running daemon reports the mistake", || {
        String::from_utf8_lossy(&daemon.run(&["doctor"]).stdout).contains("tasks.program_sandbx")
    });
}

#[test]
fn a_handler_that_is_written_as_a_command_runs_in_the_sandbox() {
    if !has_sandbox() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let repo = folder.path().join("repo");
    let handlers = format!("list=ls {},own=ls .", repo.display());
    let start = Start {
        env: vec![("IPFS_KIT_TASKS_HANDLERS", handlers.as_str())],
        ..Start::default()
    };
    let daemon = Daemon::found(&repo, &start);

    daemon.json_line("task submit own --wait");
    let id = text_at(&daemon.json_line("task submit list"), "id");
    until("the sandbox denies the listing", || {
        let task = daemon.json(&["task", "status", &id]);
        assert_ne!(task["state"], "completed");
        task.to_string().contains("Permission denied")
    });
}
