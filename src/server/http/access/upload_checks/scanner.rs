//! Runs the program of `api.scanner` on a file, which waits in a temporary file without a name.
//!
//! The program reads the file from a pipe, because that shows whether it has read all of it.

use std::{
    fs::File,
    io::{self, Seek},
    os::unix::fs::FileExt,
    pin::pin,
    process::ExitStatus,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use rustix::{
    fs::Access,
    process::{Pid, Signal, kill_process_group},
};
use tokio::{io::AsyncWriteExt, net::unix::pipe, process::Command, sync::Semaphore};
use tokio_util::io::ReaderStream;

use ipfs_kit_base::{HasKind, units::format_size};
use ipfs_kit_ipfs::content::ContentError;
use ipfs_kit_store::Repo;

use super::refused;
use crate::http::HttpError;

/// The time limit of one run. `clamscan` loads its signatures each time, which can take a minute.
const TIME_LIMIT: Duration = Duration::from_secs(300);
/// The number of scanners that run at once. Other files wait.
const CONCURRENT_SCANS: usize = 4;
/// The most bytes of the scanner's output that an error repeats.
const MAX_REPORT_BYTES: usize = 300;
/// How much of the scanner's output is searched for an error.
const MAX_OUTPUT_BYTES: usize = 8 * 1024;
/// The size of the pieces in which a file is read back.
const PIECE_BYTES: usize = 256 * 1024;
/// The scanner parses files of strangers, so it gets no variable that may hold a secret.
const VARIABLES: [&str; 3] = ["PATH", "HOME", "TMPDIR"];

pub(super) struct Scanner {
    program: String,
    args: Vec<String>,
    repo: Repo,
    time_limit: Duration,
    permits: Semaphore,
}

/// How a run of the scanner has ended.
enum Verdict {
    Admitted,
    Refused(ExitStatus),
    /// It has exited with 0, but has reported an error in this line.
    Failed(String),
    /// It has exited with 0, but has not seen the whole file.
    Unread,
    TimedOut,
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

impl Scanner {
    /// `None` if `command` is empty.
    pub(super) fn new(command: &[String], repo: &Repo) -> Option<Scanner> {
        let (program, args) = command.split_first()?;
        Some(Scanner {
            program: program.clone(),
            args: args.to_vec(),
            repo: repo.clone(),
            time_limit: TIME_LIMIT,
            permits: Semaphore::new(CONCURRENT_SCANS),
        })
    }

    /// Says so if the program cannot be run, which refuses every upload.
    pub(super) fn fault(&self) -> Option<String> {
        let folders = if self.program.contains('/') {
            self.repo.dir().into()
        } else {
            std::env::var_os("PATH").unwrap_or_default()
        };
        let can_run = std::env::split_paths(&folders)
            .map(|folder| folder.join(&self.program))
            .any(|file| file.is_file() && rustix::fs::access(&file, Access::EXEC_OK).is_ok());

        (!can_run).then(|| format!("the scanner {} is missing or not executable", self.program))
    }

    /// Reads a whole file, and returns its bytes if the scanner admits them.
    pub(super) async fn scan(
        &self,
        name: &[u8],
        pieces: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, HttpError> {
        let mut file = self.receive(name, pieces).await?;
        let output = self.temporary_file()?;
        let errors = self.temporary_file()?;

        file.rewind().map_err(buffering_failed)?;
        let reason = match self.run(&file, &output, &errors).await {
            Ok(Verdict::Admitted) => {
                file.rewind().map_err(buffering_failed)?;
                let file = tokio::fs::File::from_std(file);
                return Ok(ReaderStream::with_capacity(file, PIECE_BYTES).boxed());
            }
            Ok(Verdict::Refused(status)) => {
                match first_line(&output).or_else(|| first_line(&errors)) {
                    Some(line) => format!("the scanner reported {line:?} ({status})"),
                    None => format!("the scanner did not admit it ({status})"),
                }
            }
            Ok(Verdict::Failed(line)) => format!("the scanner reported {line:?}"),
            Ok(Verdict::Unread) => "the scanner has not read all of it; `api.scanner` must name a \
                 program that reads standard input to its end, such as `clamdscan -`"
                .to_owned(),
            Ok(Verdict::TimedOut) => {
                format!("the scanner did not finish within {:?}", self.time_limit)
            }
            Err(error) => format!(
                "failed to run the scanner {}: {error}; see the node's setting `api.scanner`",
                self.program
            ),
        };

        let error = refused(name, &reason);
        warn!(%error, "upload refused");
        Err(error)
    }

    async fn receive(
        &self,
        name: &[u8],
        mut pieces: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<File, HttpError> {
        let limit = self.repo.blocks().capacity().unwrap_or(u64::MAX);
        let mut file = tokio::fs::File::from_std(self.temporary_file()?);

        let mut size = 0;
        while let Some(piece) = pieces.try_next().await.map_err(ContentError::Input)? {
            size += piece.len() as u64;
            if size > limit {
                let reason = format!("it is over the {} of `storage.max`", format_size(limit));
                return Err(refused(name, &reason));
            }
            file.write_all(&piece).await.map_err(buffering_failed)?;
        }

        // Without the flush, a failure of the last write would go unnoticed.
        file.flush().await.map_err(buffering_failed)?;
        Ok(file.into_std().await)
    }

    async fn run(&self, input: &File, output: &File, errors: &File) -> io::Result<Verdict> {
        let _permit = self.permits.acquire().await.map_err(io::Error::other)?;

        let (reader, writer) = io::pipe()?;
        let mut writer = pipe::Sender::from_owned_fd(writer.into())?;
        let file = tokio::fs::File::from_std(input.try_clone()?);
        let mut file = tokio::io::BufReader::with_capacity(PIECE_BYTES, file);

        let variables = VARIABLES
            .into_iter()
            .filter_map(|name| Some((name, std::env::var_os(name)?)));
        let mut child = Command::new(&self.program)
            .args(&self.args)
            .env_clear()
            .envs(variables)
            .current_dir(self.repo.dir())
            .stdin(reader.try_clone()?)
            .stdout(output.try_clone()?)
            .stderr(errors.try_clone()?)
            .process_group(0)
            .spawn()?;
        let _group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));

        // Dropping the writer ends the scanner's input.
        let feeding = async move { tokio::io::copy_buf(&mut file, &mut writer).await };
        let mut ending = pin!(tokio::time::timeout(self.time_limit, child.wait()));
        let (ended, is_fed) = tokio::select! {
            biased;
            fed = feeding => {
                fed?;
                (ending.await, true)
            }
            ended = &mut ending => (ended, false),
        };

        Ok(match ended.ok().transpose()? {
            None => Verdict::TimedOut,
            Some(status) if !status.success() => Verdict::Refused(status),
            Some(_) if is_fed && rustix::io::ioctl_fionread(&reader)? == 0 => {
                let error = error_line(output)?.or(error_line(errors)?);
                error.map_or(Verdict::Admitted, Verdict::Failed)
            }
            Some(_) => Verdict::Unread,
        })
    }

    fn temporary_file(&self) -> Result<File, HttpError> {
        tempfile::tempfile_in(self.repo.scratch()?).map_err(buffering_failed)
    }
}

fn buffering_failed(error: io::Error) -> HttpError {
    let message = format!("failed to buffer a file for the scanner: {error}");
    HttpError::new(HasKind::kind(&error), message)
}

/// The first line of a scanner's output that is not empty.
fn first_line(output: &File) -> Option<String> {
    let mut start = [0; MAX_REPORT_BYTES];
    let length = output.read_at(&mut start, 0).ok()?;
    let text = String::from_utf8_lossy(&start[..length]);
    text.trim().lines().next().map(str::to_owned)
}

/// The line by which ClamAV reports a failed scan. `clamdscan -` exits with 0 after it.
fn error_line(output: &File) -> io::Result<Option<String>> {
    let mut start = [0; MAX_OUTPUT_BYTES];
    let length = output.read_at(&mut start, 0)?;
    let text = String::from_utf8_lossy(&start[..length]);

    let line = text.lines().find(|line| line.trim_end().ends_with("ERROR"));
    Ok(line.map(|line| line[..line.floor_char_boundary(MAX_REPORT_BYTES)].to_owned()))
}

#[cfg(test)]
mod tests {
    use futures::{future::join_all, stream};

    use ipfs_kit_node::Node;

    use super::*;

    /// Scans `files` files at once with a shell script, and returns the errors.
    async fn errors_of(script: &str, time_limit: Duration, files: usize) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let builder = Node::builder().repo(dir.path()).offline();
        let node = builder.start().await.unwrap();
        let command = ["sh", "-c", script].map(str::to_owned);
        let scanner = Scanner {
            time_limit,
            ..Scanner::new(&command, node.repo()).unwrap()
        };

        let scan = |_| scanner.scan(b"a.txt", stream::iter([Ok("text".into())]).boxed());
        let outcomes = join_all((0..files).map(scan)).await;
        drop(scanner);
        node.stop().await;

        let errors = outcomes.into_iter().filter_map(Result::err);
        errors.map(|error| error.message).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_scanner_that_hangs_refuses_the_file() {
        assert_eq!(
            errors_of("sleep 600", Duration::from_millis(50), 1).await,
            ["\"a.txt\" is refused: the scanner did not finish within 50ms"]
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_scanner_that_reports_an_error_and_exits_with_0_refuses_the_file() {
        let script = "cat >/dev/null; echo \"stream: Can't write to file ERROR\"; echo 'Files: 0'";
        assert_eq!(
            errors_of(script, TIME_LIMIT, 1).await,
            ["\"a.txt\" is refused: the scanner reported \"stream: Can't write to file ERROR\""]
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_some_scanners_run_at_once() {
        let script = format!(
            "cat >/dev/null; touch running.$$; sleep 0.05; set -- running.*; rm running.$$; \
             [ $# -le {CONCURRENT_SCANS} ]"
        );
        let errors = errors_of(&script, TIME_LIMIT, 3 * CONCURRENT_SCANS).await;
        assert!(errors.is_empty(), "{errors:?}");
    }
}
