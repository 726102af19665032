//! Turns the supervisor's verdict into the result of an attempt, or into the error that its
//! submitter reads.

use super::{
    ProcessHandler, add_output, denial,
    folder::{Folder, Output},
    size,
    supervisor::{End, Verdict},
};
use crate::{
    cluster::model::handlers::SENT_KIND,
    work::{TaskContext, TaskResult, WorkError},
};

/// The exit status by which a program says that another worker may succeed: `EX_TEMPFAIL` of
/// sysexits.h.
const TRY_ELSEWHERE: i32 = 75;
/// The signals by which a program's own fault ends it, and some that come from outside.
const CRASHES: [(i32, &str); 8] = [
    (libc::SIGSEGV, "SIGSEGV"),
    (libc::SIGABRT, "SIGABRT"),
    (libc::SIGBUS, "SIGBUS"),
    (libc::SIGFPE, "SIGFPE"),
    (libc::SIGILL, "SIGILL"),
    (libc::SIGPIPE, "SIGPIPE"),
    (libc::SIGSYS, "SIGSYS"),
    (libc::SIGTRAP, "SIGTRAP"),
];
const KILLS: [(i32, &str); 4] = [
    (libc::SIGKILL, "SIGKILL"),
    (libc::SIGTERM, "SIGTERM"),
    (libc::SIGINT, "SIGINT"),
    (libc::SIGHUP, "SIGHUP"),
];
/// Most bytes of a program's text before advice, which the limit of a task's error would cut off
/// otherwise.
const MAX_ADVISED_BYTES: usize = 500;

impl ProcessHandler {
    pub(super) async fn conclude(
        &self,
        verdict: Verdict,
        name: &str,
        folder: &Folder,
        context: &TaskContext,
    ) -> Result<TaskResult, WorkError> {
        let Verdict {
            end,
            tail,
            file,
            survivor,
        } = verdict;
        let is_sent = context.kind == SENT_KIND;
        let advised = |text: String, printed: &str| match denial::advice(printed, is_sent) {
            Some(advice) if self.table.sandbox => {
                format!(
                    "{} ({advice})",
                    &text[..text.floor_char_boundary(MAX_ADVISED_BYTES)]
                )
            }
            _ => text,
        };

        // Progress bars end their lines with a carriage return.
        let last = printable(
            tail.trim_end()
                .rsplit(['\n', '\r'])
                .next()
                .unwrap_or_default()
                .trim(),
        );
        let said = match survivor {
            Some(pid) => format!("; its process {pid} is another user's and keeps running"),
            None if last.is_empty() => String::new(),
            None => advised(format!(": {last}"), &tail),
        };
        let on_file = file
            .map(|file| format!(" on {}", printable(&file)))
            .unwrap_or_default();
        let program = format!("{name}{on_file}");
        let failed = |retryable, message| Err(WorkError::Failed { message, retryable });
        let too_large = || {
            failed(
                false,
                format!(
                    "{program} wrote more than {} of files",
                    size(self.limits.disk)
                ),
            )
        };

        match end {
            End::Exited(0) if survivor.is_some() => {
                failed(false, format!("{program} has ended{said}"))
            }
            End::Exited(0) => match folder.inspect_output().await? {
                Output::Empty => Ok(TaskResult::default()),
                // Holes take no disk space, but adding them takes time.
                Output::Files(bytes) if bytes > self.limits.disk => too_large(),
                Output::Files(_) => add_output(folder, context).await,
                Output::Special(path) => {
                    let path = printable(&path.to_string_lossy());
                    failed(
                        false,
                        format!(
                            "{program} left {path}, which is neither a file, a folder nor a link"
                        ),
                    )
                }
                Output::Dangling(path) => {
                    let path = printable(&path.to_string_lossy());
                    let how = "copy or move the file instead";
                    failed(
                        false,
                        format!(
                            "{program} left {path}, a link to a file that is deleted with the attempt; {how}"
                        ),
                    )
                }
                Output::Unreadable(why) => failed(
                    false,
                    format!("{program} left output that cannot be read: {why}"),
                ),
                Output::Replaced => failed(
                    false,
                    format!(
                        "{program} removed or replaced the folder 'output'; it has to write into it"
                    ),
                ),
            },
            End::Exited(code) => {
                // Shells report the signal of their last command so.
                let signal = signal_name(code - 128);
                let message = format!("{program} ended with exit status {code}{signal}{said}");
                match code {
                    // One author's program must not suspend those of the others.
                    TRY_ELSEWHERE if is_sent => Err(WorkError::Unsuited { message }),
                    _ => failed(code == TRY_ELSEWHERE, message),
                }
            }
            End::Signal(signal) => {
                let message = format!(
                    "{program} was ended by signal {signal}{}{said}",
                    signal_name(signal)
                );
                let crashed = CRASHES.iter().any(|(crash, _)| *crash == signal);
                Err(if crashed {
                    WorkError::Crashed { message }
                } else {
                    WorkError::Unsuited { message }
                })
            }
            End::Memory => Err(WorkError::Unsuited {
                message: format!(
                    "{program} used more than {} of memory",
                    size(self.limits.memory)
                ),
            }),
            End::CgroupMemory { used, limit } => Err(WorkError::Unsuited {
                message: format!(
                    "{program} was killed at {} of memory, because the worker neared its cgroup's limit of {}; \
                     raise that limit, or lower tasks.parallel",
                    size(used),
                    size(limit)
                ),
            }),
            End::NoFile(why) => failed(false, format!("{program} has no input or output: {why}")),
            End::Processes => failed(
                false,
                format!(
                    "{program} started more than {} processes and threads",
                    self.limits.processes
                ),
            ),
            End::Disk => too_large(),
            End::Time => failed(
                false,
                format!(
                    "{program} ran for more than {} s{said}",
                    self.limits.time.as_secs_f32()
                ),
            ),
            End::NotStarted(why) => {
                let message = format!(
                    "{program} cannot be started: {}",
                    advised(printable(&why), &why)
                );
                if is_sent {
                    Err(WorkError::Crashed { message })
                } else {
                    failed(true, message)
                }
            }
        }
    }
}

/// The name of a common signal, in parentheses after a space.
fn signal_name(signal: i32) -> String {
    let known = CRASHES
        .iter()
        .chain(&KILLS)
        .find(|(number, _)| *number == signal);
    known
        .map(|(_, name)| format!(" ({name})"))
        .unwrap_or_default()
}

/// Text of a program for an error, which terminals on other machines show.
fn printable(text: &str) -> String {
    text.replace('\t', " ")
        .replace(char::is_control, "\u{fffd}")
}
