//! Several nodes of one user on one machine: their settings and their ports.

use std::{fs, net::TcpListener, path::PathBuf, process::Command};

use crate::common::{Daemon, binary, in_own_network, loudly, stderr_of, stdout_of};

const FIRST: &str = ".ipfs_kit";
const FIRST_FILE: &str = ".ipfs_kit/config.yaml";
const ON_FREE_PORTS: &str = "daemon --api 127.0.0.1:0 --gateway off --swarm 127.0.0.1:0";

/// A home folder, which is also the working folder.
struct Home(tempfile::TempDir);

impl Home {
    /// `None` on a machine with system-wide settings, which the commands would read and change.
    fn new() -> Option<Home> {
        if fs::exists("/etc/ipfs_kit").unwrap_or(true) {
            loudly("SKIPPED: this machine has settings in /etc/ipfs_kit");
            return None;
        }
        Some(Home(tempfile::tempdir().unwrap()))
    }

    /// A home with the default repo, which has a setting, and the repo `second`.
    fn with_two_repos() -> Option<Home> {
        let home = Home::new()?;
        home.ok("init");
        home.ok("config set storage.max 50GB");
        home.ok("--repo second init");
        Some(home)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = binary();
        command
            .env_remove("IPFS_KIT_CONFIG")
            .env("HOME", self.0.path())
            .current_dir(self.0.path())
            .args(line.split(' '));
        command
    }

    /// The standard output of a command that must succeed, followed by its standard error.
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let out = self.command(line).output().unwrap();
        let notes = String::from_utf8_lossy(&out.stderr).into_owned();
        stdout_of(out) + &notes
    }

    #[track_caller]
    fn fails(&self, line: &str) -> String {
        stderr_of(self.command(line).output().unwrap())
    }

    fn try_start(&self, repo: &str, line: &str) -> Result<Daemon, String> {
        Daemon::spawn(&self.path(repo), self.command(line).args(["--repo", repo]))
    }

    #[track_caller]
    fn start(&self, repo: &str, line: &str) -> Daemon {
        self.try_start(repo, line).unwrap()
    }
}

#[test]
fn no_writer_of_settings_changes_the_first_node() {
    let Some(home) = Home::with_two_repos() else {
        return;
    };
    let before = home.read(FIRST_FILE);

    home.ok("--repo second config set storage.max 10MiB");
    assert_eq!(home.read(FIRST_FILE), before);
    assert_eq!(home.ok("--repo second config get storage.max"), "10MiB\n");

    home.ok("--repo third init --profile lowpower");
    assert!(home.read("third/config.yaml").contains("lowpower"));

    let fourth = home.start("fourth", ON_FREE_PORTS);
    fourth.ok(&["config", "Datastore.StorageMax", "2GiB"]);
    assert!(home.read("fourth/config.yaml").contains("2GiB"));
    assert_eq!(home.read(FIRST_FILE), before);

    // The default repo stays itself under another name.
    std::os::unix::fs::symlink(FIRST, home.path("link")).unwrap();
    home.ok("--repo link config set storage.max 60GB");
    assert_eq!(home.ok("config get storage.max"), "60GB\n");
}

#[test]
fn a_new_repo_inherits_nothing_from_the_first_and_says_so() {
    let Some(home) = Home::with_two_repos() else {
        return;
    };
    for repo in ["second", "not-yet"] {
        let shown = home.ok(&format!("--repo {repo} config show"));
        assert!(!shown.contains("50GB"), "{shown}");
        assert!(
            shown.contains(&format!("does not apply to {repo}")),
            "{shown}"
        );
    }
}

#[test]
fn a_repo_of_an_earlier_release_keeps_its_inherited_settings() {
    let Some(home) = Home::with_two_repos() else {
        return;
    };
    let before = home.read(FIRST_FILE);
    let _ = fs::remove_file(home.path("second/own-settings"));
    let log = home.start("second", ON_FREE_PORTS).stop_for_log();

    // A copy would change the meaning of a plugin's relative path.
    let plugins = "plugins: [{name: a, command: [./a]}]\n";
    fs::write(home.path(FIRST_FILE), plugins).unwrap();
    let set = "--repo second config set swarm.connections 77";
    assert!(home.fails(set).contains("its plugins"));

    fs::write(home.path(FIRST_FILE), &before).unwrap();
    assert!(home.ok(set).contains("copied the settings"));
    assert_eq!(home.read(FIRST_FILE), before);
    assert_eq!(home.ok("--repo second config get storage.max"), "50GB\n");
    assert_eq!(
        home.ok("--repo second config get swarm.connections"),
        "77\n"
    );
    assert!(log.contains("also applies to second"), "{log}");
}

#[test]
fn a_daemon_keeps_the_users_file_when_its_folder_becomes_a_repo() {
    let Some(home) = Home::new() else { return };
    fs::create_dir(home.path(FIRST)).unwrap();
    fs::write(home.path(FIRST_FILE), "storage: {max: 50GB}\n").unwrap();
    home.start("second", ON_FREE_PORTS).stop();

    home.ok("init");
    assert_eq!(home.ok("--repo second config get storage.max"), "50GB\n");
}

#[test]
fn a_file_that_the_first_node_reads_is_changed_only_by_its_name() {
    let Some(home) = Home::with_two_repos() else {
        return;
    };
    let file = "second/config.yaml";
    fs::write(home.path(file), "").unwrap();
    home.start(FIRST, &format!("--config {file} {ON_FREE_PORTS}"))
        .stop();

    let set = "--repo second config set storage.max 10MiB";
    assert!(home.fails(set).contains("reads it too"));
    assert_eq!(home.read(file), "");

    home.ok(&format!("--config {file} {set}"));
    assert!(home.read(file).contains("10MiB"));
}

/// The addresses of a daemon's API, gateway and swarm.
fn addresses(daemon: &Daemon) -> [String; 3] {
    let gateway = fs::read_to_string(daemon.repo.join("gateway")).unwrap();
    let swarm = daemon.swarm.iter().min().unwrap();
    [daemon.api.clone(), gateway, swarm.clone()]
}

#[test]
fn nodes_without_port_flags_keep_their_addresses_in_any_order() {
    in_own_network(|| {
        let Some(home) = Home::new() else { return };
        // Both have had the default ports.
        home.start("second", "daemon").stop();
        let master = home.start(FIRST, "master");
        let token = master.join_token("worker");
        let worker = home.start(
            "second",
            &format!("worker --join 127.0.0.1:4001 --token {token}"),
        );
        let peer = home.start("third", "daemon");

        let before = [&master, &worker, &peer].map(addresses);
        assert_eq!(master.api_port(), 5001);
        master.stop();
        worker.kill();
        peer.stop();

        let peer = home.start("third", "daemon");
        let worker = home.start("second", "daemon");
        let master = home.start(FIRST, "daemon");
        assert_eq!([&master, &worker, &peer].map(addresses), before);
        assert!(home.ok("--repo second id").contains(&worker.peer));
        worker.status_when("the worker finds its master", |status| {
            status["leader"] == master.peer.as_str()
        });
    });
}

#[test]
fn a_passing_conflict_moves_a_default_port_once_and_a_chosen_one_never() {
    in_own_network(|| {
        let Some(home) = Home::new() else { return };
        let before = addresses(&home.start(FIRST, "daemon"));

        let taken = [4001, 5001, 8080].map(|port| TcpListener::bind(("0.0.0.0", port)).unwrap());
        let log = home.start(FIRST, "daemon").stop_for_log();
        assert_eq!(log.matches("is taken").count(), 3, "{log}");

        fs::write(home.path("api.yaml"), "api: {address: '127.0.0.1:5001'}").unwrap();
        for flag in [
            "--api 127.0.0.1:5001",
            "--port 5001",
            "--config api.yaml",
            "--gateway 127.0.0.1:8080",
            "--swarm 127.0.0.1:4001",
        ] {
            let error = home.try_start(FIRST, &format!("daemon {flag}")).err();
            assert!(error.expect(flag).contains("cannot listen"), "{flag}");
        }

        drop(taken);
        assert_eq!(addresses(&home.start(FIRST, "daemon")), before);
    });
}
