//! Daemons that found and join a cluster by their settings alone. Partitions and DNS are in
//! `tests/rigs/founding.sh`.

mod faults;
mod lost_masters;
mod members;
mod new_key;
mod returns;
mod secrets;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command, Output},
};

use serde_json::Value;

use crate::common::{Random, binary, eventually, run_on, stderr_of, stdout_of, until};

/// The machines of one test. They must know each other's addresses before they start, so each has
/// its own loopback address.
struct Site {
    folder: tempfile::TempDir,
    network: String,
    masters: usize,
}

/// A daemon, ready or not; killed when dropped.
struct Process {
    child: Child,
    repo: PathBuf,
}

impl Site {
    /// A site whose join list has `masters` addresses, with a secret file for each role.
    fn new(masters: usize) -> Site {
        let mut random = Random::new();
        let network = format!("127.{}.{}", 1 + random.below(250), random.below(250));
        let site = Site {
            folder: tempfile::tempdir().unwrap(),
            network,
            masters,
        };

        site.secret("master", &[]);
        for role in ["worker", "leecher"] {
            site.secret(role, &["--role", role, "--from", "master"]);
        }
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes the output of `cluster secret` to `file`, and returns it.
    fn secret(&self, file: &str, args: &[&str]) -> String {
        let secret = stdout_of(
            binary()
                .current_dir(&self.folder)
                .args(["cluster", "secret"])
                .args(args)
                .output()
                .unwrap(),
        );
        fs::write(self.path(file), &secret).unwrap();
        secret
    }

    fn address(&self, n: usize) -> String {
        format!("{}.{}:14001", self.network, n + 1)
    }

    /// The command for machine `n`, called `node-N`, with the secret in the file `secret`.
    fn command(&self, n: usize, secret: &str, args: &[&str]) -> Command {
        let masters: Vec<_> = (0..self.masters).map(|n| self.address(n)).collect();

        let mut command = binary();
        command
            .args(args)
            .args(["--api", "127.0.0.1:0", "--swarm", &self.address(n)])
            .env("IPFS_KIT_PATH", self.path(&n.to_string()))
            .env("IPFS_KIT_CLUSTER_SECRET_FILE", self.path(secret))
            .env("IPFS_KIT_CLUSTER_JOIN", masters.join(","))
            .env("IPFS_KIT_CLUSTER_EXPECT", self.masters.min(3).to_string())
            .env("IPFS_KIT_NODE_NAME", format!("node-{n}"))
            .env("IPFS_KIT_GATEWAY_ADDRESS", "off");

        // A loaded machine delays heartbeats as a long distance does.
        command.env("IPFS_KIT_CLUSTER_TIMING", "wan");
        command
    }

    fn start(&self, n: usize, role: &str) -> Process {
        Process::spawn(&mut self.command(n, role, &[role]))
    }

    fn start_masters(&self) -> Vec<Process> {
        (0..self.masters).map(|n| self.start(n, "master")).collect()
    }
}

impl Process {
    fn spawn(command: &mut Command) -> Process {
        let (_, repo) = command
            .get_envs()
            .find(|(name, _)| *name == "IPFS_KIT_PATH")
            .unwrap();
        let repo = PathBuf::from(repo.unwrap());

        let log = File::create(repo.with_extension("log")).unwrap();
        Process {
            child: command
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap(),
            repo,
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.repo.with_extension("log")).unwrap_or_default()
    }

    /// Waits until the log contains `text`.
    fn logs(&self, text: &str) -> &Self {
        until(text, || self.log().contains(text));
        self
    }

    fn ready(&self) -> &Self {
        self.logs("Daemon is ready")
    }

    fn run(&self, args: &[&str]) -> Output {
        run_on(&self.repo, args)
    }

    /// Polls a command until `wanted` accepts its JSON.
    fn until(&self, args: &[&str], wanted: impl Fn(&Value) -> bool) -> Value {
        let args = [args, &["--format", "json"]].concat();
        eventually(&args.join(" "), || {
            serde_json::from_slice(&self.run(&args).stdout)
                .ok()
                .filter(&wanted)
        })
    }

    fn status(&self, wanted: impl Fn(&Value) -> bool) -> Value {
        self.ready().until(&["cluster", "status"], wanted)
    }

    /// Waits until `cluster status` names `why` as the reason that the daemon has not joined.
    fn waits(&self, why: &str) {
        until(why, || {
            stderr_of(self.run(&["cluster", "status"])).contains(why)
        });
    }

    fn peer(&self) -> String {
        self.status(|status| status["me"]["name"].is_string())["me"]["peer"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Waits until a warning of its status has this text.
    fn warns(&self, text: &str) -> Value {
        self.status(|status| {
            status["healthy"] == false && status["warnings"].to_string().contains(text)
        })
    }

    /// Adds a text, and waits until the cluster has `copies` copies of it. Returns its CID.
    fn pin(&self, text: &str, copies: usize) -> String {
        let file = self.repo.with_extension("txt");
        fs::write(&file, text).unwrap();
        let cid = stdout_of(self.run(&["add", "-q", "--pin=false", file.to_str().unwrap()]))
            .trim()
            .to_owned();

        stdout_of(self.run(&[
            "cluster",
            "pin",
            "add",
            &cid,
            "--copies",
            &copies.to_string(),
        ]));
        self.has_copies(&cid, copies);
        cid
    }

    /// Waits until a pin has at least `count` complete copies.
    fn has_copies(&self, cid: &str, count: usize) {
        self.until(&["cluster", "pin", "status", cid], |pin| {
            pin["copies"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|copy| copy["state"] == "pinned")
                .count()
                >= count
        });
    }

    fn own_pins(&self) -> String {
        stdout_of(self.run(&["pin", "ls", "--type", "recursive", "--quiet"]))
    }

    fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.child), signal)
            .unwrap();
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    fn wipe(&mut self) {
        self.kill();
        fs::remove_dir_all(&self.repo).unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.repo.display(), self.log());
        }
    }
}

fn members(status: &Value) -> &[Value] {
    status["members"].as_array().unwrap()
}

/// Waits until exactly these are the members of one healthy cluster, with names, and all masters
/// vote. Returns its ID.
fn one_cluster(all: &[Process]) -> String {
    let statuses: Vec<_> = all.iter().map(|one| one.status(|_| true)).collect();
    assert!(
        statuses
            .iter()
            .all(|status| status["cluster"] == statuses[0]["cluster"]),
        "{statuses:#?}"
    );

    let peers: BTreeSet<_> = statuses
        .iter()
        .map(|status| status["me"]["peer"].as_str())
        .collect();
    all[0].status(|status| {
        let is_settled = |member: &Value| {
            member["name"].is_string() && member["voter"] == (member["role"] == "master")
        };
        let listed: BTreeSet<_> = members(status)
            .iter()
            .map(|member| member["peer"].as_str())
            .collect();
        status["healthy"] == true && listed == peers && members(status).iter().all(is_settled)
    });

    statuses[0]["cluster"].as_str().unwrap().to_owned()
}
