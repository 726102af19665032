//! One process of a plugin. Each request is a line of JSON on its stdin, and is answered by a line
//! on its stdout. Its stderr goes to the daemon's log.

use std::{process::Stdio, time::Duration};

use futures::StreamExt;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    sync::watch,
};
use tokio_util::{
    codec::{FramedRead, LinesCodec},
    task::AbortOnDropHandle,
};

use ipfs_kit_base::Tasks;
use ipfs_kit_config::PluginSpec;

use super::{Credential, Host, error::Fault};

const MAX_REPLY_BYTES: usize = 4 << 20;
/// Longer log lines are split, and longer errors are truncated.
const MAX_TEXT_BYTES: usize = 4_096;
/// The pause after each line of the log, which slows down a plugin that floods it.
const LOG_LINE_DELAY: Duration = Duration::from_millis(1);
/// How long a process may take to exit before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The prefixes of environment variables with the daemon's own settings and secrets.
const PRIVATE_PREFIXES: [&str; 2] = ["IPFS_KIT_", "AWS_"];

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    Result(Value),
    Error(String),
}

/// Kills a process and its descendants when it is dropped.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

pub(super) struct Process {
    _group: ProcessGroup,
    child: Child,
    input: ChildStdin,
    output: FramedRead<ChildStdout, LinesCodec>,
    log: AbortOnDropHandle<()>,
    last_logged: watch::Receiver<String>,
    credential: Credential,
}

impl Process {
    pub(super) fn spawn(spec: &PluginSpec, host: &Host, tasks: &Tasks) -> Result<Process, Fault> {
        let argv = spec.command();
        let credential = (host.issue)(spec).map_err(Fault::Start)?;

        let mut command = Command::new(&argv[0]);
        for (name, _) in std::env::vars_os() {
            if PRIVATE_PREFIXES
                .iter()
                .any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
            {
                command.env_remove(name);
            }
        }

        command
            .env("IPFS_KIT_API_URL", &host.api_url)
            .env("IPFS_KIT_API_TOKEN", &credential.secret);
        command
            .args(&argv[1..])
            .current_dir(&host.folder)
            .process_group(0)
            .kill_on_drop(true);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());

        let mut child = command
            .spawn()
            .map_err(|error| Fault::Start(format!("{}: {error}", argv[0])))?;
        let input = child.stdin.take().expect("stdin is piped");
        let output = child.stdout.take().expect("stdout is piped");
        let stderr = child.stderr.take().expect("stderr is piped");

        let (last, last_logged) = watch::channel(String::new());
        let log = tasks.spawn_graceful(
            "plugin log",
            log(spec.name.clone(), stderr, credential.secret.clone(), last),
        );

        Ok(Process {
            _group: ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed()))),
            child,
            input,
            output: FramedRead::new(output, LinesCodec::new_with_max_length(MAX_REPLY_BYTES)),
            log: AbortOnDropHandle::new(log),
            last_logged,
            credential,
        })
    }

    /// Sends `{"KIND": JSON}`; returns the plugin's result, or its error.
    pub(super) async fn request(
        &mut self,
        kind: &str,
        json: &str,
        timeout: Duration,
    ) -> Result<Result<Value, String>, Fault> {
        let exchange = async {
            // If the write fails, the read reports why.
            let _ = self
                .input
                .write_all(format!("{{\"{kind}\":{json}}}\n").as_bytes())
                .await;
            self.line().await
        };
        let line = tokio::time::timeout(timeout, exchange)
            .await
            .map_err(|_| Fault::Timeout(timeout))??;

        match serde_json::from_str(&line) {
            Ok(Reply::Result(value)) => Ok(Ok(value)),
            Ok(Reply::Error(text)) => Ok(Err(sanitize(&text, &self.credential.secret))),
            Err(_) => Err(Fault::Protocol(
                r#"expected {"result": VALUE} or {"error": TEXT} on one line"#.into(),
            )),
        }
    }

    /// Resolves when an idle process exits or writes to stdout. Cancel-safe.
    pub(super) async fn fault(&mut self) -> Fault {
        let unsolicited = || {
            Fault::Protocol(
                "the plugin wrote a line without a request; log to standard error instead".into(),
            )
        };
        self.line().await.err().unwrap_or_else(unsolicited)
    }

    /// Reads the next line from the process's stdout.
    async fn line(&mut self) -> Result<String, Fault> {
        tokio::select! {
            biased;
            line = self.output.next() => if let Some(line) = line {
                return line.map_err(|_| {
                    Fault::Protocol(format!("expected at most {MAX_REPLY_BYTES} bytes of UTF-8"))
                });
            },
            // The process's children may keep the pipe open.
            _ = self.child.wait() => {}
        }

        // The last line on stderr often explains the exit.
        let ending = async {
            while self.last_logged.changed().await.is_ok() {}
            self.child.wait().await
        };
        let _ = tokio::time::timeout(EXIT_TIMEOUT, ending).await;

        let status = match self.child.try_wait() {
            Ok(Some(status)) => status.to_string(),
            _ => "output closed".into(),
        };
        let last = self.last_logged.borrow();
        Err(Fault::Exited(if last.is_empty() {
            status
        } else {
            format!("{status}; {}", *last)
        }))
    }

    /// Asks the process to exit by closing its stdin, and kills it after [`EXIT_TIMEOUT`].
    pub(super) async fn stop(mut self) {
        drop(self.input);
        let _ = tokio::time::timeout(
            EXIT_TIMEOUT,
            futures::future::join(self.child.wait(), self.log),
        )
        .await;
    }
}

/// Forwards a plugin's stderr to the log, and keeps the latest line in `last`.
async fn log(plugin: String, stderr: ChildStderr, secret: String, last: watch::Sender<String>) {
    let mut stderr = BufReader::new(stderr);
    let mut line = Vec::new();

    while (&mut stderr)
        .take(MAX_TEXT_BYTES as u64)
        .read_until(b'\n', &mut line)
        .await
        .is_ok_and(|read| read > 0)
    {
        let text = sanitize(String::from_utf8_lossy(&line).trim_end(), &secret);
        info!(%plugin, "{text}");
        last.send_replace(text);
        line.clear();
        tokio::time::sleep(LOG_LINE_DELAY).await;
    }
}

/// A plugin's text as one line, without its token and without control characters.
fn sanitize(text: &str, secret: &str) -> String {
    let text = text.replace(secret, "(token)");
    text.chars()
        .take(MAX_TEXT_BYTES)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}
