//! Sans-IO: recognizes a sandbox denial in a failed program's output, and suggests a remedy.
//!
//! The kernel reports denials only to root's audit log, so the program's last output is the only
//! evidence.

/// The phrase by which the launcher's own error reports a denied interpreter.
pub(crate) const OUTSIDE_SANDBOX: &str = "outside the sandbox";

// How C libraries, Python, Go and Node report the sandbox's denials, in lower case.
const PATHS: [&str; 3] = ["permission denied", "eacces", OUTSIDE_SANDBOX];
const CALLS: [&str; 6] = [
    "operation not permitted",
    "eperm",
    "name resolution",
    "resolve host",
    "failed to connect",
    "eai_again",
];
const PROCESSES: [&str; 2] = ["psutil.accessdenied", "denied: '/proc/"];
const MOVES: [&str; 1] = ["cross-device link"];

/// The kind of operation that the sandbox denied.
enum Denial {
    Path,
    Process,
    SystemCall,
    Move,
}

impl Denial {
    /// Finds the last denial in a program's output.
    fn parse(output: &str) -> Option<Self> {
        output.to_lowercase().lines().rev().find_map(|line| {
            let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| line.contains(phrase));
            if has_any(&PROCESSES) {
                Some(Denial::Process)
            } else if has_any(&PATHS) {
                Some(Denial::Path)
            } else if has_any(&CALLS) {
                Some(Denial::SystemCall)
            } else if has_any(&MOVES) {
                Some(Denial::Move)
            } else {
                None
            }
        })
    }
}

/// The instruction for disabling the sandbox, for a sent program or for a configured handler.
pub(crate) fn opt_out(is_sent: bool) -> &'static str {
    if is_sent {
        "set `tasks.program_sandbox` to false on the worker"
    } else {
        "give the handler `sandbox: false`"
    }
}

/// The advice for the last denial in a sandboxed program's output.
pub(super) fn advice(printed: &str, is_sent: bool) -> Option<String> {
    let grants = if is_sent {
        "`tasks.program_read` or `tasks.program_write` on the worker"
    } else {
        "the handler's `read` or `write`"
    };

    Some(match Denial::parse(printed)? {
        Denial::Path => format!(
            "the sandbox ignores `chmod +x`, and denies paths outside the task's folder; grant \
             them with {grants}"
        ),
        Denial::Process => format!(
            "the sandbox hides processes in /proc, which psutil reads; use `getrusage` for the \
             program's own memory and time, or {}",
            opt_out(is_sent)
        ),
        Denial::SystemCall => format!(
            "the sandbox denies the network and some system calls; send data with the task, or {}",
            opt_out(is_sent)
        ),
        Denial::Move => String::from(
            "the sandbox denies some links and renames between folders (all of them before Linux \
             5.19); copy the file instead",
        ),
    })
}
