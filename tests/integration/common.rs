//! Starts real daemons from the built binary on free loopback ports, and runs its commands against
//! them.
// Other processes send no events to wait on, so this file polls with the clock, up to
// `WAIT_TIMEOUT`.
#![allow(clippy::disallowed_methods)]

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::mpsc,
    time::{Duration, Instant},
};

use serde_json::Value;

/// The limit of a single wait. Reaching it means a bug, not a slow machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The path of the binary under test: `IPFS_KIT_TESTED`, or the one built with the tests.
pub fn binary_path() -> String {
    std::env::var("IPFS_KIT_TESTED").unwrap_or_else(|_| env!("CARGO_BIN_EXE_ipfs-kit").to_owned())
}

/// The binary under test, without environment variables that would change its settings.
pub fn binary() -> Command {
    program(&binary_path())
}

/// The binary of another build, with the same environment.
pub fn program(path: &str) -> Command {
    let mut command = Command::new(path);
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("IPFS_KIT_"))
    {
        command.env_remove(name);
    }
    command.env(
        "XDG_CACHE_HOME",
        Path::new(env!("CARGO_TARGET_TMPDIR")).join("cache"),
    );
    command
        .env("IPFS_KIT_CONFIG", "/dev/null")
        .stdin(Stdio::null());
    command
}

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

/// A running daemon; killed when dropped.
pub struct Daemon {
    pub repo: PathBuf,
    pub api: String,
    pub swarm: Vec<String>,
    pub peer: String,
    pub child: Child,
    log: mpsc::Receiver<String>,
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

    /// Starts a daemon; returns its output when it ends before being ready.
    pub fn try_start(repo: &Path, start: &Start) -> Result<Daemon, String> {
        let path = if start.program.is_empty() {
            binary_path()
        } else {
            start.program.to_owned()
        };
        let mut command = program(if start.ulimit.is_empty() { &path } else { "sh" });
        if !start.ulimit.is_empty() {
            command.args([
                "-c",
                &format!(r#"ulimit {} && exec "$0" "$@""#, start.ulimit),
                &path,
            ]);
        }
        command.arg("--repo").arg(repo).arg("daemon");
        let swarm = if start.swarm.is_empty() {
            "/ip4/127.0.0.1/tcp/0"
        } else {
            start.swarm
        };
        command.args(["--api", "127.0.0.1:0", "--swarm", swarm]);
        if !start.namespace.is_empty() {
            command.args(["--dht-namespace", start.namespace]);
        }
        if let Some((address, token, role)) = start.join {
            command.args(["--join", address, "--token", token, "--role", role]);
        }
        command
            .args(&start.extra)
            .envs(start.env.iter().copied())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let (said, log) = mpsc::channel();
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if said.send(line).is_err() {
                    return;
                }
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
            log,
            stderr: Some(stderr),
        };
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match daemon.log.recv_timeout(left) {
                Ok(line) if line == "Daemon is ready" => break,
                Ok(line) => {
                    if let Some(address) = line.strip_prefix("Swarm listening on ") {
                        daemon.swarm.push(address.to_owned());
                    }
                    if let Some(address) = line.strip_prefix("API server listening on ") {
                        daemon.api = address.to_owned();
                    }
                }
                Err(why) => {
                    if why == mpsc::RecvTimeoutError::Disconnected {
                        let status = daemon.child.wait().expect("the child can be waited for");
                        assert!(
                            !status.success(),
                            "a daemon that was never ready must not end well: {status}"
                        );
                    }
                    let _ = daemon.child.kill();
                    let stderr = daemon
                        .stderr
                        .take()
                        .and_then(|s| s.join().ok())
                        .unwrap_or_default();
                    return Err(stderr);
                }
            }
        }
        let id = if repo.join("api.sock").exists() {
            // Its port may require a token or TLS.
            let out = binary()
                .arg("--repo")
                .arg(repo)
                .args(["id", "--format", "json"])
                .output()
                .unwrap();
            serde_json::from_slice(&out.stdout).expect("the socket answers")
        } else {
            daemon.json(&["id"])
        };
        daemon.peer = id["id"].as_str().expect("id has an id").to_owned();
        Ok(daemon)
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

    /// Runs a command against this daemon.
    pub fn run(&self, args: &[&str]) -> Output {
        binary()
            .args(["--api-url", &self.api])
            .args(args)
            .output()
            .expect("the binary runs")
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

    /// Runs a command that must succeed; returns its JSON.
    pub fn json(&self, args: &[&str]) -> Value {
        let mut all = args.to_vec();
        all.extend(["--format", "json"]);
        let out = self.ok(&all);
        serde_json::from_slice(&out)
            .unwrap_or_else(|e| panic!("{args:?}: {e}: {}", String::from_utf8_lossy(&out)))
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

    /// Polls the cluster status until `wanted` accepts it.
    pub fn status_when(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || {
            let out = self.run(&["cluster", "status", "--format", "json"]);
            let status: Value = serde_json::from_slice(&out.stdout).ok()?;
            wanted(&status).then_some(status)
        })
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
        let mut said = String::new();
        let mut lines = BufReader::new(tracer.stderr.take().unwrap());
        while lines.read_line(&mut said).unwrap() > 0 {
            if said.contains("attached") {
                // strace ends when it cannot write its output.
                tracer.stderr = Some(lines.into_inner());
                return Ok(tracer);
            }
        }
        tracer.wait().unwrap();
        Err(said)
    }

    /// Sends a signal.
    pub fn signal(&self, signal: rustix::process::Signal) {
        let pid =
            rustix::process::Pid::from_raw(self.child.id() as i32).expect("a child has a pid");
        rustix::process::kill_process(pid, signal).expect("the child can be signalled");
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
        let stderr = self
            .stderr
            .take()
            .and_then(|s| s.join().ok())
            .unwrap_or_default();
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
            eprintln!("--- {} said last:", self.repo.display());
            for line in tail.iter().rev() {
                eprintln!("    {line}");
            }
        }
    }
}

/// Polls until `ask` returns a value.
pub fn eventually<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    within(WAIT_TIMEOUT, what, ask)
}

/// As [`eventually`], with another time limit.
pub fn within<T>(limit: Duration, what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(
            Instant::now() < deadline,
            "waited {} s in vain: {what}",
            limit.as_secs()
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Writes to standard error directly: `cargo test` captures the output of passing tests.
pub fn loudly(text: &str) {
    // `.ci/run` repeats such lines in its summary. One write keeps the output of other tests out of
    // it.
    let line = format!(
        "\nLOUD  {}: {text}\n",
        std::thread::current().name().unwrap_or("a test")
    );
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// A random number generator for the times of kills.
pub struct Random(u64);

impl Random {
    /// Seeded by CRASH_SEED if set. The seed is printed, so that a failure can be reproduced.
    pub fn new() -> Self {
        let given = std::env::var("CRASH_SEED")
            .ok()
            .and_then(|text| text.parse().ok());
        let seed = given.unwrap_or_else(|| u64::from_le_bytes(*uuid().first_chunk().unwrap()));
        println!("CRASH_SEED={seed}");
        Random(seed)
    }

    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6364136223846793005)
            .wrapping_add(1442695040888963407);
        (self.0 >> 33) % n.max(1)
    }
}

/// Random bytes from the system.
fn uuid() -> Vec<u8> {
    std::fs::read("/proc/sys/kernel/random/uuid")
        .unwrap()
        .into_iter()
        .filter(u8::is_ascii_hexdigit)
        .collect()
}

/// Measures the duration of `run`.
pub fn timed<T>(run: impl FnOnce() -> T) -> (T, Duration) {
    let began = Instant::now();
    (run(), began.elapsed())
}

/// The members with a role in a cluster status.
pub fn with_role<'a>(status: &'a Value, role: &str) -> Vec<&'a Value> {
    status["members"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|m| m["role"] == role)
        .collect()
}

/// A cluster of masters, workers and a leecher that knows only the first master's address.
pub struct Cluster {
    _folder: tempfile::TempDir,
    pub namespace: String,
    pub masters: Vec<Daemon>,
    pub workers: Vec<Daemon>,
    pub leecher: Daemon,
}

impl Cluster {
    /// Starts the cluster; returns when every master is a voter and every worker is alive.
    pub fn start(masters: usize, workers: usize) -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        let namespace = format!(
            "journey-{}",
            folder
                .path()
                .file_name()
                .unwrap()
                .to_string_lossy()
                .replace('.', "")
        );
        let repo = |name: String| folder.path().join(name);
        let plain = Start {
            namespace: &namespace,
            ..Start::default()
        };
        let first = Daemon::start(&repo("master-0".into()), &plain);
        first.json(&["cluster", "init"]);
        let address = first.address();
        let token = |role: &str| {
            let token = first.json(&["cluster", "token", "create", "--role", role]);
            token["token"].as_str().unwrap().to_owned()
        };
        let join = |name: String, token: &str, role: &str| {
            Daemon::start(
                &repo(name),
                &Start {
                    join: Some((&address, token, role)),
                    ..plain.clone()
                },
            )
        };
        let master_token = token("master");
        let more: Vec<_> = (1..masters)
            .map(|n| join(format!("master-{n}"), &master_token, "master"))
            .collect();
        let worker_token = token("worker");
        let workers: Vec<_> = (0..workers)
            .map(|n| join(format!("worker-{n}"), &worker_token, "worker"))
            .collect();
        let leecher = join("leecher".into(), &token("leecher"), "leecher");
        let masters = std::iter::once(first).chain(more).collect::<Vec<_>>();
        let count = workers.len();
        masters[0].status_when("every master votes and every worker is alive", |s| {
            with_role(s, "master")
                .iter()
                .filter(|m| m["voter"] == true)
                .count()
                == masters.len()
                && with_role(s, "worker")
                    .iter()
                    .filter(|m| m["state"] == "alive")
                    .count()
                    == count
        });
        Cluster {
            _folder: folder,
            namespace,
            masters,
            workers,
            leecher,
        }
    }

    /// Restarts a member on its repo.
    pub fn restart(&self, repo: &Path) -> Daemon {
        Daemon::start(
            repo,
            &Start {
                namespace: &self.namespace,
                ..Start::default()
            },
        )
    }
}

/// Sends a raw HTTP request; returns status, headers and body as text.
pub fn http(
    daemon: &Daemon,
    request: &str,
    headers: &[(&str, &str)],
    body: impl AsRef<[u8]>,
) -> (u16, String, String) {
    let (status, head, body) = http_bytes(daemon, request, headers, body);
    (status, head, String::from_utf8_lossy(&body).into_owned())
}

/// Sends a raw HTTP request; returns status, lower-case headers and the decoded body without
/// trailers.
pub fn http_bytes(
    daemon: &Daemon,
    request: &str,
    headers: &[(&str, &str)],
    body: impl AsRef<[u8]>,
) -> (u16, String, Vec<u8>) {
    let body = body.as_ref();
    let parts: Vec<&str> = daemon.api.split('/').collect();
    let host = format!("{}:{}", parts[2], parts[4]);
    let mut stream = TcpStream::connect(&host).unwrap();
    let mut text = format!(
        "{request} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n",
        body.len()
    );
    if !headers.iter().any(|(name, _)| *name == "Host") {
        text.push_str(&format!("Host: {host}\r\n"));
    }
    for (name, value) in headers {
        text.push_str(&format!("{name}: {}\r\n", value.replace("{host}", &host)));
    }
    // The server may reject the request and close the connection before the whole body is sent.
    let _ = stream
        .write_all(format!("{text}\r\n").as_bytes())
        .and_then(|()| stream.write_all(body));
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let at = answer
        .windows(4)
        .position(|four| four == b"\r\n\r\n")
        .expect("an answer has a head");
    let head = String::from_utf8_lossy(&answer[..at]).into_owned();
    let mut rest = &answer[at + 4..];
    let mut body = rest.to_vec();
    if head.to_lowercase().contains("transfer-encoding: chunked") {
        body.clear();
        while let Some(end) = rest.windows(2).position(|two| two == b"\r\n") {
            let size = std::str::from_utf8(&rest[..end])
                .ok()
                .and_then(|text| usize::from_str_radix(text, 16).ok());
            let Some(size @ 1..) = size else { break };
            body.extend_from_slice(&rest[end + 2..(end + 2 + size).min(rest.len())]);
            rest = rest.get(end + 4 + size..).unwrap_or_default();
        }
    }
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        head.to_lowercase(),
        body,
    )
}

/// A multipart body with one part, for the header `FORM`.
pub fn form(name: &str, bytes: &[u8]) -> Vec<u8> {
    let head = format!(
        "--xyz\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n"
    );
    [head.as_bytes(), bytes, b"\r\n--xyz--\r\n"].concat()
}

pub const FORM: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=xyz");
