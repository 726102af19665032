//! Commands beside a daemon that has other settings, variables or another user.
//! `tests/deploy/guest.sh` has systemd.

use std::{
    fs::{self, Permissions},
    os::unix::{
        fs::{MetadataExt, PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
};

use crate::common::{Daemon, Start, binary, binary_path, loudly, program};

const OTHER_USER: u32 = 54321;

/// A folder with a repo, the daemon's settings file, and the admin's home and working folder.
struct Machine {
    folder: tempfile::TempDir,
}

impl Machine {
    fn new() -> Machine {
        let machine = Machine {
            folder: tempfile::tempdir().unwrap(),
        };
        fs::create_dir(machine.path("admin")).unwrap();
        fs::write(machine.path("daemon.yaml"), "# by hand\n").unwrap();
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn start(&self, variables: &[(&str, &str)]) -> Daemon {
        let file = self.path("daemon.yaml");
        let env = [&[("IPFS_KIT_CONFIG", file.to_str().unwrap())], variables].concat();
        Daemon::start(
            &self.path("repo"),
            &Start {
                namespace: "service",
                env,
                ..Start::default()
            },
        )
    }

    fn command(&self, line: &str) -> Command {
        let mut command = binary();
        command
            .env_remove("IPFS_KIT_CONFIG")
            .env("IPFS_KIT_PATH", self.path("repo"))
            .env("HOME", self.path("admin"));
        command
            .current_dir(self.path("admin"))
            .args(line.split(' '));
        command
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, text: &str) {
        expect(&mut self.command(line), code, text);
    }
}

/// Checks the exit code, and that standard output followed by standard error has `text`.
#[track_caller]
fn expect(command: &mut Command, code: i32, text: &str) {
    let out = command.output().unwrap();
    let printed = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
    assert!(
        out.status.code() == Some(code) && printed.contains(text),
        "{}: {printed}",
        out.status
    );
}

/// Whether the tests run as root; prints a notice if not.
fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        loudly("SKIPPED: only root can act as two users");
    }
    is_root
}

/// Makes [`OTHER_USER`] the owner of everything below a path.
fn give_away(path: &Path) {
    assert!(
        Command::new("chown")
            .args(["-R", &OTHER_USER.to_string()])
            .arg(path)
            .status()
            .unwrap()
            .success()
    );
}

#[test]
fn config_acts_on_the_file_of_a_running_or_stopped_daemon() {
    let machine = Machine::new();
    let daemon = machine.start(&[]);
    machine.expect(
        "config set storage.max 1GiB",
        0,
        "daemon.yaml: storage.max = 1GiB",
    );
    daemon.stop();
    machine.expect("repo stat", 0, "1073741824");

    fs::write(
        machine.path("admin/ipfs_config.yaml"),
        "storage: {max: 7GiB}\n",
    )
    .unwrap();
    machine.expect(
        "config get storage.max",
        0,
        "1GiB\nnote: the daemon does not read ./ipfs_config.yaml",
    );
    machine.expect(
        "config Datastore.StorageMax 2GiB",
        0,
        "daemon.yaml: storage.max",
    );
    machine.expect(
        "--config other.yaml config set storage.max 3GiB",
        0,
        "does not read this file",
    );
    let _daemon = machine.start(&[]);
    machine.expect("repo stat", 0, "2147483648");

    fs::write(machine.path("daemon.yaml"), "storage: {max: much}\n").unwrap();
    machine.expect("config check", 1, "daemon.yaml:1:16");
    machine.expect(
        "config set storage.max 1GiB",
        0,
        "restart the running daemon",
    );
}

#[test]
fn config_knows_the_variables_and_flags_of_the_daemon() {
    let machine = Machine::new();
    machine
        .start(&[
            ("IPFS_KIT_STORAGE_MAX", "5GiB"),
            ("IPFS_KIT_PASSWORD", "hunter2"),
        ])
        .stop();

    machine.expect(
        "config get storage.max",
        0,
        "5GiB\nnote: the daemon was started with $IPFS_KIT_STORAGE_MAX",
    );
    machine.expect("config Datastore.StorageMax", 0, "5GiB");
    machine.expect(
        "config set storage.max 1GiB",
        1,
        "$IPFS_KIT_STORAGE_MAX, which overrides storage.max in /",
    );
    assert_eq!(
        fs::read_to_string(machine.path("daemon.yaml")).unwrap(),
        "# by hand\n"
    );
    machine.expect(
        "--config ../daemon.yaml config set storage.max 1GiB",
        0,
        "which overrides the file",
    );

    machine.expect(
        "config set dht.namespace other",
        0,
        "started with --dht-namespace",
    );
    machine.expect("config get dht.namespace", 0, "service\n");
    machine.expect("config get swarm.listen", 0, "/ip4/127.0.0.1/tcp/0\n");
    machine.expect(
        "config check",
        0,
        "daemon's environment, unknown variable IPFS_KIT_PASSWORD",
    );
    assert!(
        !fs::read_to_string(machine.path("repo/launch.json"))
            .unwrap()
            .contains("hunter2")
    );

    // The next daemon inherits nothing, and one that finds the repo locked records nothing.
    let _daemon = machine.start(&[]);
    machine.expect("daemon", 1, "in use");
    machine.expect("config get storage.max", 0, "1GiB\n");
    machine.expect("repo stat", 0, "1073741824");
}

#[test]
fn config_fails_when_the_file_of_the_daemon_cannot_be_used() {
    let machine = Machine::new();
    machine.start(&[]).stop();
    fs::remove_file(machine.path("daemon.yaml")).unwrap();
    for line in [
        "config set storage.max 1GiB",
        "config get storage.max",
        "config check",
    ] {
        machine.expect(line, 1, "daemon.yaml, which cannot be read");
    }

    fs::write(machine.path("repo/launch.json"), "{").unwrap();
    machine.expect("config check", 1, "launch.json");
    machine.expect("id", 0, "12D3");

    machine.start(&[("IPFS_KIT_CONFIG", "/dev/null")]).stop();
    machine.expect("config set storage.max 1GiB", 1, "reads no file");

    fs::rename(machine.path("repo"), machine.path("moved")).unwrap();
    machine.expect(
        "--repo ../moved config set storage.max 1GiB",
        0,
        "moved/config.yaml",
    );
}

#[test]
#[ignore = "needs root; .ci/run long runs it"]
fn root_leaves_no_files_of_its_own_in_the_repo_of_another_user() {
    if !is_root() {
        return;
    }

    let machine = Machine::new();
    let repo = machine.path("repo");
    machine.expect("init", 0, "repo created");

    // As in a container with a folder of the host's user.
    chown(&repo, Some(OTHER_USER), None).unwrap();
    machine.expect("repo export ../export", 0, "export");

    give_away(&repo);
    for line in [
        "id",
        "cluster recover --confirm",
        "repo migrate",
        "repo import --with-keys ../export",
        "daemon",
    ] {
        machine.expect(line, 1, "sudo -u '#54321' ipfs-kit --repo");
    }

    machine.expect("config set storage.max 1GiB", 0, "repo/config.yaml");
    machine.expect("config set storage.max 2GiB", 0, "repo/config.yaml");
    machine.expect("config save ../repo/config.json", 0, "storage.max");
    let found = Command::new("find")
        .arg(&repo)
        .args(["-user", "0"])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}

#[test]
#[ignore = "needs root; .ci/run long runs it"]
fn root_follows_the_daemon_of_another_user_only_to_a_file_of_that_user() {
    if !is_root() {
        return;
    }

    let machine = Machine::new();
    give_away(&machine.start(&[]).stop());
    machine.expect(
        "config set storage.max 1GiB",
        1,
        "daemon.yaml, which is neither",
    );

    let file = machine.path("daemon.yaml");
    chown(&file, Some(OTHER_USER), Some(OTHER_USER)).unwrap();
    machine.expect("config set storage.max 1GiB", 0, "daemon.yaml: storage.max");
    let changed = file.metadata().unwrap();
    assert_eq!((changed.uid(), changed.gid()), (OTHER_USER, OTHER_USER));
}

#[test]
fn working_and_home_folders_that_cannot_be_entered_are_skipped() {
    let machine = Machine::new();
    let admin = machine.path("admin");
    machine.expect("init", 0, "repo created");

    let mut command = program("sh");
    command.args(["-c", r#"chmod 0 . && exec "$0" id"#]);
    if rustix::process::geteuid().is_root() {
        // Root enters every folder, and another user may not reach the build's.
        give_away(machine.folder.path());
        let copy = machine.path("ipfs-kit");
        assert!(
            Command::new("cp")
                .arg(binary_path())
                .arg(&copy)
                .status()
                .unwrap()
                .success()
        );
        command.arg(copy).uid(OTHER_USER);
    } else {
        command.arg(binary_path());
    }
    command
        .env_remove("IPFS_KIT_CONFIG")
        .env("IPFS_KIT_PATH", machine.path("repo"))
        .env("HOME", &admin);

    expect(command.current_dir(&admin), 0, "12D3");
    fs::set_permissions(admin, Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn unknown_variables_get_a_warning_with_a_suggestion() {
    for (name, advice) in [
        ("LOGGING_LEVEL", "did you mean IPFS_KIT_LOG?"),
        ("STORAGEMAX", "did you mean IPFS_KIT_STORAGE_MAX?"),
        ("api_url", "did you mean IPFS_KIT_API_URL?"),
        ("PORT", "`ipfs-kit config show --verbose`"),
    ] {
        let warning = format!("warning: unknown variable IPFS_KIT_{name} is ignored; {advice}");
        expect(
            binary()
                .env(format!("IPFS_KIT_{name}"), "5001")
                .args(["config", "check"]),
            // A near miss is an error too.
            advice.starts_with("did you mean").into(),
            &warning,
        );
    }

    let ours = [
        "BIN",
        "TESTED",
        "TOOLS",
        "TASK",
        "KIND",
        "FENCE",
        "API_TOKEN",
    ];
    let links = [
        "PORT",
        "SERVICE_HOST",
        "MASTER_SERVICE_PORT_API",
        "PORT_5001_TCP",
        "MASTER_PORT_4001_UDP_ADDR",
    ];
    let variables = ours
        .iter()
        .chain(&links)
        .map(|name| (format!("IPFS_KIT_{name}"), "tcp://127.0.0.1:5001"));
    let out = binary()
        .envs(variables)
        .args(["config", "check"])
        .output()
        .unwrap();
    assert!(out.status.success() && out.stderr.is_empty(), "{out:?}");
}

#[test]
fn a_failed_start_keeps_the_record_and_a_missing_record_is_named() {
    let machine = Machine::new();
    machine.start(&[]).stop();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let api = taken.local_addr().unwrap();
    machine.expect(
        &format!("daemon --api {api} --swarm /ip4/127.0.0.1/tcp/0"),
        1,
        "cannot listen",
    );
    machine.expect("config set storage.max 1GiB", 0, "daemon.yaml: storage.max");

    // As with a daemon of an earlier release.
    let _daemon = machine.start(&[]);
    fs::remove_file(machine.path("repo/launch.json")).unwrap();
    machine.expect(
        "config set storage.max 2GiB",
        0,
        "has not recorded its settings file",
    );
}

#[test]
#[ignore = "needs root; .ci/run long runs it"]
fn root_is_warned_when_it_makes_a_repo_in_the_folder_of_another_user() {
    if !is_root() {
        return;
    }

    let machine = Machine::new();
    fs::create_dir(machine.path("repo")).unwrap();
    give_away(&machine.path("repo"));

    machine.expect("config set storage.max 1GiB", 0, "repo/config.yaml");
    assert_eq!(
        machine.path("repo/config.yaml").metadata().unwrap().uid(),
        OTHER_USER
    );
    machine.expect("init", 0, "chown -R 54321");
}
