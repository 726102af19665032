//! Turns the supervisor's verdict into the result of an attempt, or into the error that its
//! submitter reads.

use ipfs_kit_cluster::model::handlers::SENT_KIND;

use super::{
    ProcessHandler, add_output, denial,
    folder::{Folder, Output},
    size,
    supervisor::{End, Verdict},
    value,
};
use crate::{TaskContext, TaskResult, WorkError, plain_text};

/// The exit status by which a program says that another worker may succeed: `EX_TEMPFAIL` of
/// sysexits.h.
const TRY_ELSEWHERE: i32 = 75;
/// The signals that a program's own fault raises.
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
/// Common signals that are sent from outside.
const KILLS: [(i32, &str); 4] = [
    (libc::SIGKILL, "SIGKILL"),
    (libc::SIGTERM, "SIGTERM"),
    (libc::SIGINT, "SIGINT"),
    (libc::SIGHUP, "SIGHUP"),
];
/// A program's message is truncated to this length when advice follows, so that the size limit of a
/// task's error does not cut off the advice.
const MAX_ADVISED_BYTES: usize = 500;
/// With less free space than this, a failure counts as the worker's.
const FULL_DISK_BYTES: u64 = 64 << 20;
/// Shells report a command that was killed by a signal as this exit status plus the signal.
const SHELL_SIGNAL_BASE: i32 = 128;

impl ProcessHandler {
    /// Turns a verdict into the attempt's result. `name` is the program's name in errors.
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
        let with_advice = |text: String, printed: &str| match denial::advice(printed, is_sent) {
            Some(advice) if self.table.sandbox => {
                format!(
                    "{} ({advice})",
                    &text[..text.floor_char_boundary(MAX_ADVISED_BYTES)]
                )
            }
            _ => text,
        };

        let tail = plain_text(&tail);
        let last_line = tail.trim_end().lines().next_back().unwrap_or_default();
        let last_line = printable(last_line.trim());
        let detail = match survivor {
            Some(pid) => format!("; its process {pid} belongs to another user and keeps running"),
            None if last_line.is_empty() => String::new(),
            None => with_advice(format!(": {last_line}"), &tail),
        };
        let on_file = file
            .map(|file| format!(" on {}", printable(&file)))
            .unwrap_or_default();
        let program = format!("{name}{on_file}");
        let failed = |retryable, message| Err(WorkError::Failed { message, retryable });

        // The program, or the launcher with its output, has probably found no space.
        let failed_unless_full = |message| match context.content.repo().free_bytes() {
            Ok(free) if free < FULL_DISK_BYTES => Err(WorkError::Unsuited {
                message: format!("{message} (the worker's disk has only {} left)", size(free)),
            }),
            _ => failed(false, message),
        };

        match end {
            End::Exited(0) if survivor.is_some() => {
                failed(false, format!("{program} exited{detail}"))
            }
            // A job has no use for values.
            End::Exited(0) if context.in_job => {
                self.collect_output(&program, folder, context).await
            }
            End::Exited(0) => {
                let value = folder.blocking(|path| Ok(value::read(path))).await?;
                let value = value.map_err(|why| {
                    WorkError::failed(format!("{program} left an invalid {}: {why}", value::FILE))
                })?;
                let output = self.collect_output(&program, folder, context).await?;
                Ok(TaskResult { value, ..output })
            }
            End::Exited(code) => {
                let signal = signal_name(code - SHELL_SIGNAL_BASE);
                let message = format!("{program} ended with exit status {code}{signal}{detail}");
                if code == TRY_ELSEWHERE {
                    failed(true, message)
                } else {
                    failed_unless_full(message)
                }
            }
            End::Signal(signal) => {
                let message = format!(
                    "{program} was killed by signal {signal}{}{detail}",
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
                    "{program} was killed at {} of memory, because the worker neared its cgroup's \
                     limit of {}; raise that limit, or lower `tasks.parallel`",
                    size(used),
                    size(limit)
                ),
            }),
            End::NoFile(reason) => failed_unless_full(format!(
                "{program} failed to open its input or output: {reason}"
            )),
            End::ResultTaken => failed(
                false,
                format!(
                    "{program} has two results: the run for another file also wrote that name into \
                     `output`; give further outputs names that no input has"
                ),
            ),
            End::Overwritten(path) => failed(
                false,
                format!(
                    "{program} wrote `{}`, and the run for another file also wrote it; name each \
                     output after its input",
                    printable(&path)
                ),
            ),
            End::OutputOpen => failed(
                false,
                format!(
                    "{program} left a process that keeps its standard output open, so the result \
                     may be incomplete; end the script with `wait`, or start that process with \
                     `>/dev/null`"
                ),
            ),
            End::Processes => failed(
                false,
                format!(
                    "{program} started more than {} processes and threads",
                    self.limits.processes
                ),
            ),
            End::Disk => failed(false, self.disk_limit_message(&program)),
            End::Time => failed(
                false,
                format!(
                    "{program} timed out after {} s{detail}",
                    self.limits.time.as_secs_f32()
                ),
            ),
            End::NotStarted(reason) => {
                let message = format!(
                    "{program} failed to start: {}",
                    with_advice(printable(&reason), &reason)
                );
                // One author's program must not suspend those of the others.
                if is_sent {
                    Err(WorkError::Crashed { message })
                } else {
                    Err(WorkError::NotStarted { message })
                }
            }
        }
    }

    /// Adds the output of a successful program as the result, if the output is valid.
    async fn collect_output(
        &self,
        program: &str,
        folder: &Folder,
        context: &TaskContext,
    ) -> Result<TaskResult, WorkError> {
        let message = match folder.inspect_output().await? {
            Output::Empty => return Ok(TaskResult::default()),
            // Holes take no disk space, but adding them takes time.
            Output::Files(bytes) if bytes > self.limits.disk => self.disk_limit_message(program),
            Output::Files(_) => return add_output(folder, context).await,
            Output::Special(path) => format!(
                "{program} left {}, which is neither a file, a folder nor a link",
                printable(&path.to_string_lossy())
            ),
            Output::Dangling(path) => format!(
                "{program} left {}, a link to a file that is deleted with the attempt; copy or \
                 move the file instead",
                printable(&path.to_string_lossy())
            ),
            Output::Unreadable(error) => {
                format!("{program} left output that cannot be read: {error}")
            }
            Output::Replaced => {
                format!("{program} removed or replaced the folder `output`; write into it instead")
            }
        };
        Err(WorkError::failed(message))
    }

    fn disk_limit_message(&self, program: &str) -> String {
        let limit = size(self.limits.disk);
        format!("{program} wrote more than {limit} of files")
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

/// Replaces the control characters in a program's text, because errors are shown in terminals on
/// other machines.
fn printable(text: &str) -> String {
    text.replace('\t', " ")
        .replace(char::is_control, "\u{fffd}")
}
