//! Runs README's tour as an ordinary user, and compares the output with what README shows.
//!
//! Each shown line must be printed, in that order, and `…` stands for any text. In a command, a
//! word that ends in `…` stands for the printed word that begins like it.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use crate::common::{binary_path, has_sandbox, host_and_port, in_own_network, program, until};

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");
/// The parts of the checkout that the tour reads.
const FILES: [&str; 3] = ["LICENSE-MIT", "docs/guides", "examples/title.sh"];
/// The user who runs the commands if the tests run as root.
const USER: u32 = 54321;
const DAEMON_COMMENT: &str = "# keeps running";

struct Step<'a> {
    command: &'a str,
    shown: Vec<&'a str>,
}

fn steps(readme: &str) -> Vec<Step<'_>> {
    let (_, tour) = readme.split_once("<!-- tour:").unwrap();
    let (tour, _) = tour.split_once("<!-- end of tour").unwrap();
    let blocks = tour.split("```console\n").skip(1);

    let mut steps = Vec::new();
    for line in blocks.flat_map(|block| block.lines().take_while(|line| *line != "```")) {
        match line.strip_prefix("$ ") {
            Some(command) => steps.push(Step {
                command,
                shown: Vec::new(),
            }),
            None => steps.last_mut().unwrap().shown.push(line),
        }
    }
    steps
}

fn matches(shown: &str, printed: &str) -> bool {
    let Some((start, rest)) = shown.split_once('…') else {
        return shown == printed;
    };
    printed.strip_prefix(start).is_some_and(|printed| {
        (0..=printed.len())
            .filter_map(|at| printed.get(at..))
            .any(|end| matches(rest, end))
    })
}

/// A new user's home folder, with the binary and a checkout.
struct User {
    home: tempfile::TempDir,
    /// Without a network of its own, the test keeps to loopback and leaves the default ports alone.
    has_own_network: bool,
    daemons: Vec<Child>,
    /// The output of all commands so far.
    printed: String,
}

impl User {
    fn new(has_own_network: bool) -> User {
        let user = User {
            home: tempfile::tempdir().unwrap(),
            has_own_network,
            daemons: Vec::new(),
            printed: String::new(),
        };
        let run = |command: &mut Command| assert!(command.status().unwrap().success());

        fs::create_dir(user.path("checkout")).unwrap();
        run(Command::new("cp")
            .current_dir(CHECKOUT)
            .args(["-r", "--parents"])
            .args(FILES)
            .arg(user.path("checkout")));

        if rustix::process::geteuid().is_root() {
            // Another user may not reach the build's folder.
            run(Command::new("cp")
                .arg(binary_path())
                .arg(user.path("ipfs-kit")));
            run(Command::new("chown")
                .args(["-R", &USER.to_string()])
                .arg(user.home.path()));
        } else {
            let binary = fs::canonicalize(binary_path()).unwrap();
            std::os::unix::fs::symlink(binary, user.path("ipfs-kit")).unwrap();
        }
        user
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// The first printed word that begins with `start`.
    fn printed_word(&self, start: &str) -> &str {
        let mut words = self.printed.split_whitespace();
        words.find(|word| word.starts_with(start)).expect(start)
    }

    fn shell(&self, line: &str) -> Command {
        let complete = |word: &str| match word.strip_suffix('…') {
            Some(start) => self.printed_word(start).to_owned(),
            None if word == "127.0.0.1" && !self.has_own_network => {
                host_and_port(self.printed_word("/ip4/127.0.0.1/tcp/"))
            }
            None => word.to_owned(),
        };
        let line = Vec::from_iter(line.split(' ').map(complete)).join(" ");

        let home = self.home.path();
        let mut shell = program("/bin/sh");
        shell
            .args(["-c", &format!("exec {line}")])
            .current_dir(self.path("checkout"))
            .env_clear()
            .env("HOME", home)
            .env("PATH", format!("{}:/usr/bin:/bin", home.display()));
        if !self.has_own_network {
            for setting in ["API_ADDRESS", "GATEWAY_ADDRESS", "SWARM_LISTEN"] {
                shell.env(format!("IPFS_KIT_{setting}"), "127.0.0.1:0");
            }
        }
        if rustix::process::geteuid().is_root() {
            shell.uid(USER).gid(USER);
        }
        shell
    }

    /// Runs a command to its end, or a daemon until it is ready. Returns both output streams.
    fn run(&mut self, line: &str) -> String {
        let log = self.path(&format!("output-{}", self.daemons.len()));
        let read = || String::from_utf8_lossy(&fs::read(&log).unwrap()).into_owned();
        let file = File::create(&log).unwrap();
        let mut shell = self.shell(line);
        shell.stdout(file.try_clone().unwrap()).stderr(file);

        if line.ends_with(DAEMON_COMMENT) {
            self.daemons.push(shell.spawn().unwrap());
            let daemon = self.daemons.last_mut().unwrap();
            until(line, || {
                assert!(daemon.try_wait().unwrap().is_none(), "{line}\n{}", read());
                read().contains("Daemon is ready")
            });
        } else {
            assert!(shell.status().unwrap().success(), "{line}\n{}", read());
        }

        let printed = read();
        self.printed += &printed;
        printed
    }

    /// Gives the tour's repos empty settings files if they would read this machine's.
    fn hide_system_settings(&mut self) {
        if Path::new("/etc/ipfs_kit").exists() {
            self.run("mkdir ~/.ipfs_kit ~/second");
            self.run("touch ~/.ipfs_kit/config.yaml ~/second/config.yaml");
        }
    }
}

impl Drop for User {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}

fn follow(steps: &[Step], has_own_network: bool) {
    let mut user = User::new(has_own_network);
    user.hide_system_settings();

    for Step { command, shown } in steps {
        let printed = user.run(command);
        let mut lines = printed.lines();
        for line in shown {
            let mut line = (*line).to_owned();
            if !has_own_network {
                for port in ["4001", "5001", "8080"] {
                    line = line.replace(port, "…");
                }
            }
            assert!(
                lines.any(|printed| matches(&line, printed)),
                "`{command}` did not print `{line}`, but:\n{printed}"
            );
        }
    }
}

#[test]
fn the_tour_runs_as_shown() {
    let readme = fs::read_to_string(Path::new(CHECKOUT).join("README.md")).unwrap();
    let mut steps = steps(&readme);
    let [.., job] = ["ipfs-kit daemon", "--bootstrap", "task submit", "job run"].map(|words| {
        let is_shown = |step: &Step| step.command.contains(words) && !step.shown.is_empty();
        steps.iter().position(is_shown).expect(words)
    });
    if !has_sandbox() {
        steps.truncate(job);
    }

    if !in_own_network(|| follow(&steps, true)) {
        follow(&steps, false);
    }
}
