//! The daemons of the demo: starts them, runs commands against them, and stops them.

use std::{
    collections::VecDeque,
    path::PathBuf,
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::Value;

use super::reporter::Reporter;
use crate::config::settings::FILE_VARIABLE;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    sync::oneshot,
};

/// Time limit for a daemon to be ready.
const READY: Duration = Duration::from_secs(20);
/// Time limit for one command.
const COMMAND: Duration = Duration::from_secs(20);
/// Time limit for a daemon to stop before it is killed.
const STOP: Duration = Duration::from_secs(5);
/// Lines of a daemon's log that are printed when a step fails.
const LOG_LINES: usize = 12;

/// One daemon.
pub struct Member {
    /// Its name in the demo.
    pub name: &'static str,
    /// Its peer id.
    pub peer: String,
    /// A TCP address that others can dial, with its peer id.
    pub address: String,
    /// Its API's multiaddress.
    pub api: String,
    repo: PathBuf,
    child: Child,
    log: Arc<Mutex<VecDeque<String>>>,
}

/// Every daemon of the demo.
pub struct Daemons {
    /// The folder of the repos, which is removed at the end.
    pub folder: PathBuf,
    /// Prints the progress.
    pub reporter: Reporter,
    binary: PathBuf,
    namespace: String,
    /// The running daemons, in the order of their start.
    pub members: Vec<Member>,
}

impl Daemons {
    /// An empty cluster, whose repos will be in `folder`.
    pub fn new(folder: PathBuf, reporter: Reporter) -> Daemons {
        let namespace = folder.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
        let binary = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("ipfs-kit"));
        Daemons { folder, reporter, binary, namespace, members: Vec::new() }
    }

    /// Starts a daemon and waits until it is ready; `join` is an address, a token and a role.
    pub async fn start(&mut self, name: &'static str, join: Option<(&str, &str, &str)>) -> Result<&Member, String> {
        let repo = self.folder.join(name.replace(' ', "-"));
        let mut command = Command::new(&self.binary);
        command.arg("--repo").arg(&repo).arg("daemon");
        command.args(["--api", "127.0.0.1:0", "--swarm", "/ip4/127.0.0.1/tcp/0", "--dht-namespace", &self.namespace]);
        command.args(["--gateway", "127.0.0.1:0"]);
        command.args(["--throw-away", &std::process::id().to_string()]);
        if let Some((address, token, role)) = join {
            command.args(["--join", address, "--token", token, "--role", role]);
        }
        isolate(&mut command);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        // A process group of its own: Ctrl-C reaches only the demo, which stops the daemons in order.
        command.process_group(0);
        let mut child = command.spawn().map_err(|e| format!("cannot start {name}: {e}"))?;

        let log = Arc::new(Mutex::new(VecDeque::new()));
        let (ready, became_ready) = oneshot::channel();
        if let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) {
            listen(BufReader::new(out), log.clone(), Some(ready));
            listen(BufReader::new(err), log.clone(), None);
        }
        let failed = |log: &Arc<Mutex<VecDeque<String>>>, why: &str| {
            let lines: Vec<String> = log.lock().map(|l| l.iter().cloned().collect()).unwrap_or_default();
            format!("{name} {why}\n  {}", lines.join("\n  "))
        };
        let api = match tokio::time::timeout(READY, became_ready).await {
            Ok(Ok(api)) => api,
            Ok(Err(_)) => {
                // Standard error may not be read to its end yet.
                let _ = child.wait().await;
                return Err(failed(&log, "ended before it was ready:"));
            }
            Err(_) => return Err(failed(&log, "was not ready in time:")),
        };
        let mut member = Member { name, peer: String::new(), address: String::new(), api, repo, child, log };
        let id = ask(&self.binary, &member.api, &["id"]).await?;
        member.peer = text(&id, "id")?;
        member.address = id["addresses"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .find(|a| a.contains("/ip4/127.0.0.1/tcp/"))
            .map(|a| if a.contains("/p2p/") { a.to_owned() } else { format!("{a}/p2p/{}", member.peer) })
            .ok_or_else(|| format!("{name} has no loopback address"))?;
        self.members.push(member);
        self.members.last().ok_or_else(|| "no member".into())
    }

    /// The daemon with that name.
    pub fn named(&self, name: &str) -> Result<&Member, String> {
        self.members.iter().find(|m| m.name == name).ok_or_else(|| format!("{name} does not run"))
    }

    /// The demo's name for a peer.
    pub fn name_of(&self, peer: &str) -> String {
        match self.members.iter().find(|m| m.peer == peer) {
            Some(member) => member.name.to_owned(),
            None => peer.to_owned(),
        }
    }

    /// Runs a command of this binary against a daemon and returns its JSON.
    pub async fn ask(&self, name: &str, args: &[&str]) -> Result<Value, String> {
        ask(&self.binary, &self.named(name)?.api, args).await
    }

    /// Runs a command against a daemon and returns its raw output.
    pub async fn ask_bytes(&self, name: &str, args: &[&str]) -> Result<Vec<u8>, String> {
        run(&self.binary, &self.named(name)?.api, args).await
    }

    /// Kills a daemon outright, as a power cut would, and removes its folder.
    pub async fn kill(&mut self, name: &str) -> Result<(), String> {
        let at = self.members.iter().position(|m| m.name == name).ok_or_else(|| format!("{name} does not run"))?;
        let mut member = self.members.remove(at);
        member.child.kill().await.map_err(|e| format!("cannot kill {name}: {e}"))?;
        std::fs::remove_dir_all(&member.repo).map_err(|e| format!("cannot remove {}: {e}", member.repo.display()))
    }

    /// Prints the last lines of each daemon's log, to show why a step failed.
    pub fn print_logs(&self) {
        for member in &self.members {
            let Ok(log) = member.log.lock() else { continue };
            if !log.is_empty() {
                eprintln!("--- last log lines of {}:", member.name);
                for line in log.iter() {
                    eprintln!("    {line}");
                }
            }
        }
    }

    /// Stops all daemons at the same time; those that do not stop in time are killed.
    pub async fn end(&mut self) {
        for member in &self.members {
            if let Some(pid) = member.child.id().and_then(|pid| rustix::process::Pid::from_raw(pid as i32)) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            }
        }
        let ends = self.members.iter_mut().map(async |member| {
            if tokio::time::timeout(STOP, member.child.wait()).await.is_err() {
                let _ = member.child.kill().await;
            }
        });
        futures::future::join_all(ends).await;
        self.members.clear();
    }

    /// A command against a daemon, to be pasted into a shell.
    pub fn shell_command(&self, name: &str, rest: &str) -> String {
        let api = self.named(name).map(|m| m.api.clone()).unwrap_or_default();
        format!("{} --api-url {api} {rest}", quoted(&self.binary.to_string_lossy()))
    }
}

/// Quotes a word for a shell.
fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:,=@%".contains(c);
    if word.chars().all(plain) { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

async fn ask(binary: &PathBuf, api: &str, args: &[&str]) -> Result<Value, String> {
    let mut all = args.to_vec();
    all.extend(["--format", "json"]);
    let out = run(binary, api, &all).await?;
    serde_json::from_slice(&out).map_err(|e| format!("'{}' did not answer with JSON: {e}", args.join(" ")))
}

/// Hides the user's own settings from the demo's nodes.
fn isolate(command: &mut Command) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("IPFS_KIT_")) {
        command.env_remove(name);
    }
    command.env(FILE_VARIABLE, "/dev/null");
}

async fn run(binary: &PathBuf, api: &str, args: &[&str]) -> Result<Vec<u8>, String> {
    let mut command = Command::new(binary);
    isolate(&mut command);
    command.args(["--api-url", api]).args(args).stdin(Stdio::null()).kill_on_drop(true);
    let shown = args.join(" ");
    let out = tokio::time::timeout(COMMAND, command.output())
        .await
        .map_err(|_| format!("'{shown}' was not done after {} seconds", COMMAND.as_secs()))?
        .map_err(|e| format!("cannot run '{shown}': {e}"))?;
    if out.status.success() {
        return Ok(out.stdout);
    }
    Err(format!("'{shown}' failed: {}", String::from_utf8_lossy(&out.stderr).trim()))
}

/// The text under `key`, or an error that names it.
pub fn text(value: &Value, key: &str) -> Result<String, String> {
    value[key].as_str().map(str::to_owned).ok_or_else(|| format!("the answer has no '{key}': {value}"))
}

/// Collects a daemon's last lines, and sends the address of its API when it is ready.
fn listen<R>(reader: BufReader<R>, log: Arc<Mutex<VecDeque<String>>>, mut ready: Option<oneshot::Sender<String>>)
where
    R: tokio::io::AsyncRead + Unpin + Send + 'static,
{
    // The demo is no node and has no task group; this task ends with the pipe.
    #[allow(clippy::disallowed_methods)]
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
            if let Ok(mut log) = log.lock() {
                if log.len() == LOG_LINES {
                    log.pop_front();
                }
                log.push_back(line);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_back_what_was_quoted() {
        for word in ["/usr/bin/ipfs-kit", "/my tools/ipfs-kit", "/it's/$HOME/`x`/\"y\"", "ä b"] {
            let out = std::process::Command::new("sh").args(["-c", &format!("printf %s {}", quoted(word))]).output();
            assert_eq!(String::from_utf8(out.unwrap().stdout).unwrap(), word);
        }
        assert_eq!(quoted("/usr/bin/ipfs-kit"), "/usr/bin/ipfs-kit");
    }
}
