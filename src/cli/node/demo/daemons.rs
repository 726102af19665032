//! The daemons of the demo: starts them, runs commands against them, and stops them.

use std::{collections::VecDeque, path::PathBuf, process::Stdio, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde_json::Value;

use ipfs_kit_base::retry::{self, Retry};
use ipfs_kit_client::{Client, routes};
use ipfs_kit_config::settings::FILE_VARIABLE;
use ipfs_kit_jobs::shell_word;

use super::{progress::Progress, reporter::Reporter};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    sync::oneshot,
    task::{JoinHandle, JoinSet},
};

const ANY_PORT: &str = "/ip4/127.0.0.1/tcp/0";
/// The `--timeout` of commands. It is long, because [`Progress`] decides when to give up.
const COMMAND_TIMEOUT: &str = "12h";
/// Maximum number of retries of a command that needs the cluster: about 20 s in total.
const MAX_RETRIES: usize = 14;
/// The pause between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The pause between two counts of a daemon's blocks.
const BLOCK_COUNT_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for a daemon to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Lines of a daemon's log that are printed when a step fails.
const LOG_LINES: usize = 12;

/// The flags with which a daemon joins the cluster.
pub(super) struct JoinFlags<'a> {
    pub address: &'a str,
    pub token: &'a str,
    pub role: &'a str,
}

/// One daemon.
pub(super) struct Member {
    /// The daemon's name in the demo.
    pub name: &'static str,
    /// The daemon's peer ID.
    pub peer: String,
    /// A TCP address that others can dial, including the peer ID.
    pub address: String,
    /// The multiaddress of the daemon's API.
    pub api: String,
    repo: PathBuf,
    child: Child,
    log: Arc<Mutex<VecDeque<String>>>,
    /// Tasks that watch the daemon. They are aborted when the member is dropped.
    watchers: JoinSet<()>,
}

impl Member {
    /// The URL of the daemon's gateway.
    pub(super) fn gateway(&self) -> Result<String, String> {
        std::fs::read_to_string(self.repo.join("gateway"))
            .map_err(|e| format!("{} has no gateway: {e}", self.name))
    }
}

/// Every daemon of the demo.
pub(super) struct Daemons {
    /// The folder of the repos, which is removed at the end.
    pub folder: PathBuf,
    /// Prints the progress.
    pub reporter: Reporter,
    binary: PathBuf,
    namespace: String,
    /// How long a daemon tries to join.
    timeout: Option<Duration>,
    /// The running daemons, in the order of their start.
    pub members: Vec<Member>,
}

impl Daemons {
    /// An empty cluster, whose repos will be in `folder`.
    pub(super) fn new(folder: PathBuf, reporter: Reporter, timeout: Option<Duration>) -> Daemons {
        let namespace = folder
            .file_name()
            .map(|n| n.to_string_lossy().into_owned())
            .unwrap_or_default();
        let binary = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("ipfs-kit"));
        Daemons {
            folder,
            reporter,
            binary,
            namespace,
            timeout,
            members: Vec::new(),
        }
    }

    /// Starts a daemon and waits until it is ready.
    pub(super) async fn start(
        &mut self,
        name: &'static str,
        join: Option<JoinFlags<'_>>,
    ) -> Result<&Member, String> {
        self.start_at(name, ANY_PORT, join).await
    }

    /// Starts a killed daemon on its repo again.
    pub(super) async fn restart(&mut self, killed: Member) -> Result<(), String> {
        let former = killed.address.split("/p2p/").next().unwrap_or(ANY_PORT);
        if self.start_at(killed.name, former, None).await.is_err() {
            // Another program may have taken the port meanwhile.
            self.start(killed.name, None).await?;
        }
        Ok(())
    }

    /// The command line of a daemon that listens only on loopback.
    fn daemon_command(&self, name: &str, swarm: &str, join: Option<JoinFlags<'_>>) -> Command {
        let repo = self.folder.join(name);
        let mut command = Command::new(&self.binary);
        command.arg("--repo").arg(&repo).arg("daemon");
        command.args([
            "--api",
            "127.0.0.1:0",
            "--swarm",
            swarm,
            "--dht-namespace",
            &self.namespace,
        ]);
        command.args(["--gateway", "127.0.0.1:0"]);
        command.args(["--throw-away", &std::process::id().to_string()]);
        if let Some(JoinFlags {
            address,
            token,
            role,
        }) = join
        {
            command.args(["--join", address, "--token", token, "--role", role]);
            command.args([
                "--timeout",
                &format!("{}ms", self.timeout.unwrap_or_default().as_millis()),
            ]);
        }

        isolate(&mut command);
        command.env("IPFS_KIT_NODE_NAME", name);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        // A process group of its own: Ctrl-C reaches only the demo, which stops the daemons in
        // order.
        command.process_group(0);
        command
    }

    async fn start_at(
        &mut self,
        name: &'static str,
        swarm: &str,
        join: Option<JoinFlags<'_>>,
    ) -> Result<&Member, String> {
        self.reporter.progress.wait_for(format!("{name} to start"));
        let mut child = self
            .daemon_command(name, swarm, join)
            .spawn()
            .map_err(|e| format!("failed to start {name}: {e}"))?;

        let log = Arc::new(Mutex::new(VecDeque::new()));
        let (ready, became_ready) = oneshot::channel();
        let (out, err) = child
            .stdout
            .take()
            .zip(child.stderr.take())
            .ok_or_else(|| format!("{name} has no output"))?;
        collect_output(BufReader::new(out), log.clone(), Some(ready));
        let logging = collect_output(BufReader::new(err), log.clone(), None);
        let Ok(api) = became_ready.await else {
            // Standard error may not be read to its end yet.
            let _ = child.wait().await;
            let lines: Vec<String> = log.lock().iter().cloned().collect();
            return Err(format!(
                "{name} exited before it was ready:\n  {}",
                lines.join("\n  ")
            ));
        };
        self.reporter.progress.advance();

        let client = Client::connect(&api)
            .map_err(|e| e.to_string())?
            .with_timeout(None);
        let mut watchers = JoinSet::new();
        watchers.spawn(watch_blocks(client, self.reporter.progress.clone()));

        // The end of the log means that the process has exited.
        let progress = self.reporter.progress.clone();
        watchers.spawn(async move {
            let _ = logging.await;
            progress.report_exit(name);
        });

        let mut member = Member {
            name,
            peer: String::new(),
            address: String::new(),
            api,
            repo: self.folder.join(name),
            child,
            log,
            watchers,
        };
        let id = call(&self.binary, &member.api, &["id"]).await?;
        member.peer = text(&id, "id")?;
        member.address = items(&id, "addresses")
            .filter_map(Value::as_str)
            .find(|address| address.contains("/ip4/127.0.0.1/tcp/"))
            .map(|address| {
                if address.contains("/p2p/") {
                    address.to_owned()
                } else {
                    format!("{address}/p2p/{}", member.peer)
                }
            })
            .ok_or_else(|| format!("{name} has no loopback address"))?;

        self.members.push(member);
        self.members.last().ok_or_else(|| "no member".into())
    }

    /// The daemon with that name.
    pub(super) fn named(&self, name: &str) -> Result<&Member, String> {
        self.members
            .iter()
            .find(|member| member.name == name)
            .ok_or_else(|| format!("{name} is not running"))
    }

    /// The demo's name for a peer.
    pub(super) fn name_of(&self, peer: &str) -> String {
        match self.members.iter().find(|member| member.peer == peer) {
            Some(member) => member.name.to_owned(),
            None => peer.to_owned(),
        }
    }

    /// Runs a command of this binary against a daemon and returns its JSON.
    pub(super) async fn call(&self, name: &str, args: &[&str]) -> Result<Value, String> {
        self.reporter
            .progress
            .wait_for(format!("`{}` on {name}", args.join(" ")));
        call(&self.binary, &self.named(name)?.api, args).await
    }

    /// Like [`Daemons::call`], but retries a command that is safe to repeat: on a loaded machine,
    /// calls between members time out.
    pub(super) async fn call_with_retries(
        &self,
        name: &str,
        args: &[&str],
    ) -> Result<Value, String> {
        let mut retry = Retry::new(retry::SERVICE);
        for _ in 0..MAX_RETRIES {
            match self.call(name, args).await {
                Ok(answer) => return Ok(answer),
                Err(error) => self.reporter.line(&format!("   {error}; trying again")),
            }
            retry.wait().await;
        }
        self.call(name, args).await
    }

    /// Repeats a command until its answer is `wanted`, which `what` describes.
    pub(super) async fn poll(
        &self,
        name: &str,
        args: &[&str],
        what: &str,
        mut wanted: impl FnMut(&Value) -> bool,
    ) -> Result<Value, String> {
        let api = &self.named(name)?.api;
        self.reporter.progress.wait_for(what.to_owned());

        loop {
            let last = match call(&self.binary, api, args).await {
                Ok(answer) if wanted(&answer) => return Ok(answer),
                Ok(answer) => answer.to_string(),
                Err(error) => error,
            };
            self.reporter
                .progress
                .wait_for(format!("{what}; the last answer of {name} was: {last}"));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs a command against a daemon and returns its raw output.
    pub(super) async fn call_bytes(&self, name: &str, args: &[&str]) -> Result<Vec<u8>, String> {
        self.reporter
            .progress
            .wait_for(format!("`{}` on {name}", args.join(" ")));
        run(&self.binary, &self.named(name)?.api, args).await
    }

    /// Subscribes to a daemon's events. A daemon keeps events for its dashboard only while it has a
    /// subscriber.
    pub(super) async fn follow_events(&mut self, name: &str) -> Result<(), String> {
        self.reporter
            .progress
            .wait_for(format!("the events of {name}"));
        let member = self
            .members
            .iter_mut()
            .find(|member| member.name == name)
            .ok_or_else(|| format!("{name} is not running"))?;

        let client = Client::connect(&member.api)
            .map_err(|e| e.to_string())?
            .with_timeout(None);
        let mut events = client
            .call(routes::EVENTS, &[])
            .await
            .map_err(|e| e.to_string())?;
        member
            .watchers
            .spawn(async move { while let Ok(Some(_)) = events.next().await {} });
        Ok(())
    }

    /// Kills a daemon outright, as a power cut would.
    pub(super) async fn kill(&mut self, name: &str) -> Result<Member, String> {
        let index = self
            .members
            .iter()
            .position(|member| member.name == name)
            .ok_or_else(|| format!("{name} is not running"))?;
        let mut member = self.members.remove(index);
        member.watchers.abort_all();
        member
            .child
            .kill()
            .await
            .map_err(|e| format!("failed to kill {name}: {e}"))?;
        Ok(member)
    }

    /// Prints the last lines of each daemon's log, to show why a step failed.
    pub(super) fn print_logs(&self) {
        for member in &self.members {
            let log = member.log.lock();
            if !log.is_empty() {
                eprintln!("--- last log lines of {}:", member.name);
                for line in log.iter() {
                    eprintln!("    {line}");
                }
            }
        }
    }

    /// Stops all daemons at the same time; those that do not stop in time are killed.
    pub(super) async fn stop_all(&mut self) {
        for member in &self.members {
            if let Some(pid) = member
                .child
                .id()
                .and_then(|pid| rustix::process::Pid::from_raw(pid as i32))
            {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            }
        }

        let ends = self.members.iter_mut().map(async |member| {
            if tokio::time::timeout(STOP_TIMEOUT, member.child.wait())
                .await
                .is_err()
            {
                let _ = member.child.kill().await;
            }
        });
        futures::future::join_all(ends).await;
        self.members.clear();
    }

    /// A command against a daemon, to be pasted into a shell.
    pub(super) fn shell_command(&self, name: &str, rest: &str) -> String {
        let api = self
            .named(name)
            .map(|member| member.api.clone())
            .unwrap_or_default();
        format!(
            "{} --api-url {api} {rest}",
            shell_word(&self.binary.to_string_lossy())
        )
    }
}

/// Counts a daemon's new blocks as progress, so that a large folder may take its time.
async fn watch_blocks(client: Client, progress: Progress) {
    let mut highest = 0;
    loop {
        tokio::time::sleep(BLOCK_COUNT_INTERVAL).await;

        let status: Value = client
            .call(routes::STATUS.read_as(), &[])
            .await
            .unwrap_or_default();
        if let Some(blocks) = status["blocks"].as_u64().filter(|blocks| *blocks > highest) {
            highest = blocks;
            progress.advance();
        }
    }
}

async fn call(binary: &PathBuf, api: &str, args: &[&str]) -> Result<Value, String> {
    let mut all = args.to_vec();
    all.extend(["--format", "json"]);
    let out = run(binary, api, &all).await?;
    serde_json::from_slice(&out)
        .map_err(|e| format!("`{}` printed invalid JSON: {e}", args.join(" ")))
}

/// Hides the user's own settings from the demo's nodes.
fn isolate(command: &mut Command) {
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("IPFS_KIT_"))
    {
        command.env_remove(name);
    }
    command.env(FILE_VARIABLE, "/dev/null");
}

async fn run(binary: &PathBuf, api: &str, args: &[&str]) -> Result<Vec<u8>, String> {
    let mut command = Command::new(binary);
    isolate(&mut command);
    // Keeps `dataset push` from writing to the user's cache.
    command.env("XDG_CACHE_HOME", "/dev/null");
    command
        .args(["--api-url", api, "--timeout", COMMAND_TIMEOUT])
        .args(args)
        .stdin(Stdio::null())
        .kill_on_drop(true);

    let shown = args.join(" ");
    let out = command
        .output()
        .await
        .map_err(|e| format!("failed to run `{shown}`: {e}"))?;
    if out.status.success() {
        return Ok(out.stdout);
    }
    Err(format!(
        "`{shown}` failed: {}",
        String::from_utf8_lossy(&out.stderr).trim()
    ))
}

/// The text under `key`, or an error that names it.
pub(super) fn text(value: &Value, key: &str) -> Result<String, String> {
    value[key]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| format!("the reply has no `{key}`: {value}"))
}

/// The items of the list under `key`.
pub(super) fn items<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value[key].as_array().into_iter().flatten()
}

/// Collects a daemon's last lines, and sends the address of its API when it is ready.
#[allow(clippy::disallowed_methods)]
fn collect_output<R>(
    reader: BufReader<R>,
    log: Arc<Mutex<VecDeque<String>>>,
    mut ready: Option<oneshot::Sender<String>>,
) -> JoinHandle<()>
where
    R: tokio::io::AsyncRead + Unpin + Send + 'static,
{
    // The demo is not a node and has no task group; this task ends when the pipe closes.
    tokio::spawn(async move {
        let mut api = String::new();
        let mut lines = reader.lines();
        while let Ok(Some(line)) = lines.next_line().await {
            if let Some(address) = line.strip_prefix("API server listening on ") {
                api = address.trim().to_owned();
            }
            if line.trim() == "Daemon is ready"
                && let Some(ready) = ready.take()
            {
                let _ = ready.send(std::mem::take(&mut api));
            }

            let mut log = log.lock();
            if log.len() == LOG_LINES {
                log.pop_front();
            }
            log.push_back(line);
        }
    })
}
