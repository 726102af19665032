//! Sans-IO: names the sandbox and the remedy when a program fails with the words of a denial.
//!
//! The kernel reports denials only to root's audit log, so the program's last output is the only
//! evidence.

/// How C libraries, Python, Go and Node word the errors of the sandbox, in lower case.
const PATHS: [&str; 3] = ["permission denied", "eacces", "outside the sandbox"];
const CALLS: [&str; 6] = [
    "operation not permitted",
    "eperm",
    "name resolution",
    "resolve host",
    "failed to connect",
    "eai_again",
];
const MOVES: [&str; 1] = ["cross-device link"];

/// How an operator runs a sent program, or else a handler, without the sandbox.
pub fn opt_out(is_sent: bool) -> &'static str {
    if is_sent {
        "set tasks.program_sandbox to false on the worker"
    } else {
        "give the handler 'sandbox: false'"
    }
}

/// The advice for the last denial in what a sandboxed program has printed.
pub fn advice(printed: &str, is_sent: bool) -> Option<String> {
    let printed = printed.to_lowercase();
    let has = |text: &str, words: &[&str]| words.iter().any(|word| text.contains(word));
    let grants = match is_sent {
        true => "tasks.program_read or tasks.program_write on the worker",
        false => "the handler's 'read' or 'write'",
    };

    printed.lines().rev().find_map(|line| {
        if has(line, &PATHS) {
            Some(format!("the sandbox denies paths outside the task's folder; grant them by {grants}"))
        } else if has(line, &CALLS) {
            let remedy = opt_out(is_sent);
            Some(format!("the sandbox denies the network and some system calls; send data with the task, or {remedy}"))
        } else if has(line, &MOVES) {
            Some(
                "the sandbox denies some links and renames between folders, all before Linux 5.19; copy the file"
                    .into(),
            )
        } else {
            None
        }
    })
}
