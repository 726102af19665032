//! One daemon: its start, commands against it, and its end.

use std::{
    io::{BufRead, BufReader, Read},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{LazyLock, mpsc},
    time::Duration,
};

use serde_json::Value;

use ipfs_kit_base::time;

use super::{WAIT_TIMEOUT, binary, binary_path, program, run_on};

/// Options to start a daemon.
#[derive(Clone, Debug, Default)]
pub struct Start<'a> {
    /// The address, token and role for joining a cluster.
    pub join: Option<(&'a str, &'a str, &'a str)>,
    /// The DHT namespace.
    pub namespace: &'a str,
    /// The listen address of the swarm; empty = any free port.
    pub swarm: &'a str,
    /// More arguments.
    pub extra: Vec<&'a str>,
    /// The binary of another build; empty = the built one.
    pub program: &'a str,
    /// Arguments of the shell's `ulimit`; empty = the limits of the tests.
    pub ulimit: &'a str,
    /// Environment variables.
    pub env: Vec<(&'a str, &'a str)>,
}

impl<'a> Start<'a> {
    /// The default options, in a DHT namespace.
    pub fn in_namespace(namespace: &'a str) -> Self {
        Start {
            namespace,
            ..Start::default()
        }
    }

    /// The command that starts a daemon on `repo`.
    fn command(&self, repo: &Path) -> Command {
        let path = if self.program.is_empty() {
            binary_path()
        } else {
            self.program.to_owned()
        };
        let mut command = program(if self.ulimit.is_empty() { &path } else { "sh" });
        if !self.ulimit.is_empty() {
            command.args([
                "-c",
                &format!(r#"ulimit {} && exec "$0" "$@""#, self.ulimit),
                &path,
            ]);
        }

        command.arg("--repo").arg(repo).arg("daemon");
        let swarm = if self.swarm.is_empty() {
            "/ip4/127.0.0.1/tcp/0"
        } else {
            self.swarm
        };
        command.args(["--api", "127.0.0.1:0", "--swarm", swarm]);
        if !self.namespace.is_empty() {
            command.args(["--dht-namespace", self.namespace]);
        }
        if let Some((address, token, role)) = self.join {
            command.args(["--join", address, "--token", token, "--role", role]);
        }

        command.args(&self.extra).envs(self.env.iter().copied());
        command
    }
}

/// A running daemon; killed when dropped.
pub struct Daemon {
    pub repo: PathBuf,
    /// The multiaddress of the API.
    pub api: String,
    /// The multiaddresses on which the swarm listens.
    pub swarm: Vec<String>,
    /// The peer ID.
    pub peer: String,
    pub child: Child,
    /// The thread that collects standard error until the daemon ends.
    stderr: Option<std::thread::JoinHandle<String>>,
}

impl Daemon {
    /// Starts a daemon on `repo` and waits until it reports that it is ready.
    pub fn start(repo: &Path, start: &Start) -> Daemon {
        match Self::try_start(repo, start) {
            Ok(daemon) => daemon,
            Err(output) => panic!(
                "the daemon on {} ended before it was ready:\n{output}",
                repo.display()
            ),
        }
    }

    /// The daemon that tests share, in any order and at the same time. It has the default settings,
    /// no peers and no cluster.
    ///
    /// A test may add content, read it, and send requests that fail. One that changes anything
    /// else, or checks totals or whole listings, starts its own daemon.
    pub fn shared() -> &'static Daemon {
        static SHARED: LazyLock<Daemon> = LazyLock::new(Daemon::start_until_exit);
        &SHARED
    }

    /// Starts a daemon that ends with this process and then removes its folder, as those of the
    /// demo do. Statics are never dropped.
    fn start_until_exit() -> Daemon {
        let (sender, started) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            // `--throw-away` removes only folders with the demo's prefix.
            let folder = tempfile::TempDir::with_prefix("ipfs-kit-demo-tests-").unwrap();
            let parent = std::process::id().to_string();
            let start = Start {
                extra: vec!["--throw-away", parent.as_str()],
                ..Start::in_namespace("shared-daemon")
            };
            let daemon = Daemon::start(&folder.path().join("repo"), &start);
            sender.send(daemon).expect("the caller is waiting");

            // Linux signals the daemon as soon as the thread that started it ends.
            loop {
                std::thread::park();
            }
        });

        started.recv().expect("the shared daemon starts")
    }

    /// Starts a daemon; returns its output when it ends before being ready.
    pub fn try_start(repo: &Path, start: &Start) -> Result<Daemon, String> {
        Self::spawn(repo, &mut start.command(repo))
    }

    /// As [`Daemon::try_start`], with a command that runs a daemon on `repo`.
    pub fn spawn(repo: &Path, command: &mut Command) -> Result<Daemon, String> {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");

        let (sender, lines) = mpsc::sync_channel(64);
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                // Once the daemon is ready, its lines are read and discarded.
                let _ = sender.send(line);
            }
        });
        let mut stderr = child.stderr.take().expect("stderr is piped");
        let stderr = std::thread::spawn(move || {
            let mut text = Vec::new();
            let _ = stderr.read_to_end(&mut text);
            String::from_utf8_lossy(&text).into_owned()
        });

        let mut daemon = Daemon {
            repo: repo.to_owned(),
            api: String::new(),
            swarm: Vec::new(),
            peer: String::new(),
            child,
            stderr: Some(stderr),
        };
        daemon.await_ready(lines)?;

        let id = if repo.join("api.sock").exists() {
            // Its port may require a token or TLS.
            let out = run_on(repo, &["id", "--format", "json"]);
            serde_json::from_slice(&out.stdout).expect("the socket answers")
        } else {
            daemon.json(&["id"])
        };
        daemon.peer = id["id"].as_str().expect("id has an id").to_owned();
        Ok(daemon)
    }

    /// Reads the daemon's addresses from its output until it is ready. If it ends or hangs instead,
    /// the error is its log.
    fn await_ready(&mut self, lines: mpsc::Receiver<String>) -> Result<(), String> {
        let deadline = time::now() + WAIT_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(time::now());
            match lines.recv_timeout(left) {
                Ok(line) if line == "Daemon is ready" => return Ok(()),
                Ok(line) => {
                    if let Some(address) = line.strip_prefix("Swarm listening on ") {
                        self.swarm.push(address.to_owned());
                    }
                    if let Some(address) = line.strip_prefix("API server listening on ") {
                        self.api = address.to_owned();
                    }
                }
                Err(why) => {
                    if why == mpsc::RecvTimeoutError::Disconnected {
                        let status = self.child.wait().expect("the child can be waited for");
                        assert!(
                            !status.success(),
                            "a daemon that was never ready must not end well: {status}"
                        );
                    }

                    let _ = self.child.kill();
                    return Err(self.take_log());
                }
            }
        }
    }

    /// Waits for the end of the daemon's standard error and returns it; empty on a second call.
    fn take_log(&mut self) -> String {
        self.stderr
            .take()
            .and_then(|reader| reader.join().ok())
            .unwrap_or_default()
    }

    /// A dialable address with the peer id.
    pub fn address(&self) -> String {
        let bare = self
            .swarm
            .first()
            .expect("a ready daemon listens somewhere");
        if bare.contains("/p2p/") {
            bare.clone()
        } else {
            format!("{bare}/p2p/{}", self.peer)
        }
    }

    /// The binary under test, pointed at this daemon's API.
    pub fn command(&self) -> Command {
        let mut command = binary();
        command.args(["--api-url", &self.api]);
        command
    }

    /// Runs a command against this daemon.
    pub fn run(&self, args: &[&str]) -> Output {
        self.command().args(args).output().expect("the binary runs")
    }

    /// Runs a command that must succeed; returns its standard output.
    pub fn ok(&self, args: &[&str]) -> Vec<u8> {
        let out = self.run(args);
        assert!(
            out.status.success(),
            "{args:?} failed: {}",
            String::from_utf8_lossy(&out.stderr)
        );
        out.stdout
    }

    /// As [`Daemon::ok`], for output that is text.
    pub fn text(&self, args: &[&str]) -> String {
        String::from_utf8(self.ok(args)).unwrap()
    }

    /// Runs a command that must succeed; returns its JSON.
    pub fn json(&self, args: &[&str]) -> Value {
        let mut all = args.to_vec();
        all.extend(["--format", "json"]);
        let out = self.ok(&all);
        serde_json::from_slice(&out)
            .unwrap_or_else(|e| panic!("{args:?}: {e}: {}", String::from_utf8_lossy(&out)))
    }

    /// As [`Daemon::json`], for a line that is split at whitespace.
    pub fn json_line(&self, line: &str) -> Value {
        self.json(&Vec::from_iter(line.split_whitespace()))
    }

    /// Runs a command that must fail; returns its standard error.
    pub fn fails(&self, args: &[&str]) -> String {
        let out = self.run(args);
        assert!(
            !out.status.success(),
            "{args:?} succeeded: {}",
            String::from_utf8_lossy(&out.stdout)
        );
        String::from_utf8_lossy(&out.stderr).into_owned()
    }

    /// As [`Daemon::fails`], for a line that is split at whitespace.
    pub fn fails_line(&self, line: &str) -> String {
        self.fails(&Vec::from_iter(line.split_whitespace()))
    }

    /// Attaches strace, which delays every sync, or those of `file`, and lists them in `log`, until
    /// the daemon dies.
    pub fn delay_syncs(
        &self,
        delay: Duration,
        file: Option<&Path>,
        log: &Path,
    ) -> Result<Child, String> {
        let mut tracer = Command::new("strace");
        let inject = format!("inject=fdatasync:delay_enter={}", delay.as_micros());
        tracer
            .args(["-f", "-y", "-e", "trace=fdatasync", "-e", &inject, "-o"])
            .arg(log);
        if let Some(file) = file {
            tracer.arg("-P").arg(file);
        }
        tracer
            .args(["-p", &self.child.id().to_string()])
            .stderr(Stdio::piped());
        let mut tracer = tracer.spawn().map_err(|e| e.to_string())?;

        let mut output = String::new();
        let mut lines = BufReader::new(tracer.stderr.take().unwrap());
        while lines.read_line(&mut output).unwrap() > 0 {
            if output.contains("attached") {
                // strace ends when it cannot write its output.
                tracer.stderr = Some(lines.into_inner());
                return Ok(tracer);
            }
        }

        tracer.wait().unwrap();
        Err(output)
    }

    /// Sends a signal.
    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid =
            rustix::process::Pid::from_raw(self.child.id() as i32).expect("a child has a pid");
        rustix::process::kill_process(pid, signal).expect("the child can be signalled");

        // A signal is delivered later, and the daemon may answer requests until then.
        if signal == rustix::process::Signal::STOP {
            super::until("the daemon is frozen", || self.is_frozen());
        }
    }

    fn is_frozen(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).unwrap();
        threads.flatten().all(|thread| {
            let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            !status.contains("(running)") && !status.contains("(sleeping)")
        })
    }

    /// Kills the daemon with SIGKILL; returns its repo's path.
    pub fn kill(mut self) -> PathBuf {
        self.child.kill().expect("the child can be killed");
        self.child.wait().expect("the child can be waited for");
        self.repo.clone()
    }

    /// Stops the daemon with SIGTERM and expects exit code 0.
    pub fn stop(self) -> PathBuf {
        let repo = self.repo.clone();
        self.stop_for_log();
        repo
    }

    /// As [`Daemon::stop`]; returns what the daemon has logged.
    pub fn stop_for_log(mut self) -> String {
        self.signal(rustix::process::Signal::TERM);
        let status = self.child.wait().expect("the child can be waited for");

        let stderr = self.take_log();
        assert!(
            status.success(),
            "SIGTERM must end a daemon cleanly: {status}\n{stderr}"
        );
        stderr
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();

        if std::thread::panicking()
            && let Some(stderr) = self.stderr.take().and_then(|s| s.join().ok())
        {
            let tail: Vec<&str> = stderr.lines().rev().take(15).collect();
            eprintln!("--- the end of the log of {}:", self.repo.display());
            for line in tail.iter().rev() {
                eprintln!("    {line}");
            }
        }
    }
}
