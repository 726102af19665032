//! The processes of an attempt, as `/proc` lists them.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, getppid, kill_process, test_kill_process};

struct Process {
    parent: i32,
    dead: bool,
}

/// Parses `/proc/PID/stat`. The name may hold spaces and parentheses, so the fields are counted
/// from its end.
fn parse(stat: &str) -> Option<Process> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;

    // The state is that of the main thread, which other threads may outlive. Field 20 counts them.
    let threads = fields
        .nth(15)
        .and_then(|threads| threads.parse::<u64>().ok())
        .unwrap_or(1);

    Some(Process {
        parent,
        dead: matches!(state, "Z" | "X") && threads <= 1,
    })
}

/// Selects the processes at the top of the process trees to operate on.
#[derive(Clone, Copy)]
pub(super) enum Roots<'a> {
    /// The children of this process.
    Children,
    /// The children of the given process.
    ChildrenOf(Pid),
    /// The processes that were started with one of these `NAME=VALUE` in their environment.
    Environment(&'a [Vec<u8>]),
}

impl Roots<'_> {
    fn include(self, pid: i32, process: &Process, own_pid: i32) -> bool {
        match self {
            Roots::Children => process.parent == own_pid,
            Roots::ChildrenOf(parent) => process.parent == parent.as_raw_nonzero().get(),
            Roots::Environment(wanted) => {
                fs::read(format!("/proc/{pid}/environ")).is_ok_and(|all| {
                    all.split(|byte| *byte == 0)
                        .any(|found| wanted.iter().any(|one| one == found))
                })
            }
        }
    }
}

/// Lists the live roots and their descendants, children before their parents. With `stop`, each
/// root gets SIGSTOP as soon as it is found.
fn living(roots: Roots<'_>, stop: bool) -> io::Result<Vec<Pid>> {
    let own_pid = getpid().as_raw_nonzero().get();
    let mut all = HashMap::new();
    let mut root_pids = HashSet::new();

    for entry in fs::read_dir("/proc")? {
        let Some(pid) = entry?
            .file_name()
            .to_str()
            .and_then(|name| name.parse::<i32>().ok())
        else {
            continue;
        };

        // The process may have exited meanwhile. Its name may be invalid UTF-8, because the kernel
        // truncates it at 15 bytes.
        let stat = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
        if let Some(process) = parse(&String::from_utf8_lossy(&stat)) {
            if roots.include(pid, &process, own_pid) {
                if stop && let Some(root) = Pid::from_raw(pid) {
                    send(root, Signal::STOP);
                }
                root_pids.insert(pid);
            }
            all.insert(pid, process);
        }
    }

    let depth_below_root = |mut pid: i32| {
        // Bounded, because the listing is not atomic and could contain a cycle.
        for depth in 0..all.len() {
            let process = all.get(&pid)?;
            if root_pids.contains(&pid) {
                return Some(depth);
            }
            pid = process.parent;
        }
        None
    };

    let alive = all.iter().filter(|(_, process)| !process.dead);
    let mut found =
        Vec::from_iter(alive.filter_map(|(pid, _)| Some((depth_below_root(*pid)?, *pid))));
    found.sort_unstable();
    let deepest_first = found.into_iter().rev();
    Ok(Vec::from_iter(
        deepest_first.filter_map(|(_, pid)| Pid::from_raw(pid)),
    ))
}

/// The living descendants of a process.
pub(super) fn of(ancestor: Pid) -> io::Result<Vec<Pid>> {
    living(Roots::ChildrenOf(ancestor), false)
}

/// The other children of this process's parent that have this name.
pub(super) fn siblings(name: &str) -> io::Result<Vec<Pid>> {
    let Some(parent) = getppid() else {
        return Ok(Vec::new());
    };
    let is_sibling = |pid: &Pid| {
        let stat =
            fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap_or_default();
        let is_child =
            parse(&stat).is_some_and(|process| process.parent == parent.as_raw_nonzero().get());
        is_child && *pid != getpid() && stat.contains(&format!(" ({name}) "))
    };
    Ok(of(parent)?.into_iter().filter(is_sibling).collect())
}

/// Stops the roots and their descendants with SIGSTOP, and lists them.
fn freeze(roots: Roots<'_>) -> io::Result<Vec<Pid>> {
    let mut stopped = HashSet::new();
    loop {
        // Stop roots during the scan: a chain of processes that each fork and exit would escape a
        // later signal.
        let mut living = living(roots, true)?;
        living.retain(|pid| !is_foreign(*pid));

        // A process that was started before its parent was stopped is in the next list.
        if living.iter().all(|pid| stopped.contains(pid)) {
            return Ok(living);
        }
        living.iter().for_each(|pid| send(*pid, Signal::STOP));
        stopped.extend(living);
    }
}

/// Sends SIGKILL to the roots and their descendants, and returns their number. Stops them first, so
/// that none can fork meanwhile.
pub(super) fn kill(roots: Roots<'_>) -> io::Result<usize> {
    let frozen = freeze(roots)?;
    frozen.iter().for_each(|pid| send(*pid, Signal::KILL));
    Ok(frozen.len())
}

/// Sends SIGTERM to this process's descendants. None runs until all have it: a shell whose child
/// ended first would go on to its next line.
///
/// Children continue first. If their parent ended while they were stopped, the kernel would send
/// them SIGHUP, and they would die before they could handle SIGTERM.
pub(super) fn terminate() -> io::Result<()> {
    let frozen = freeze(Roots::Children)?;
    for signal in [Signal::TERM, Signal::CONT] {
        frozen.iter().for_each(|pid| send(*pid, signal));
    }
    Ok(())
}

/// Sends a signal to this process's descendants.
pub(super) fn signal(signal: Signal) -> io::Result<()> {
    living(Roots::Children, false)?
        .into_iter()
        .for_each(|pid| send(pid, signal));
    Ok(())
}

/// Finds a descendant that this process may not signal, such as a command under `sudo`.
pub(super) fn foreign() -> io::Result<Option<Pid>> {
    Ok(living(Roots::Children, false)?
        .into_iter()
        .find(|pid| is_foreign(*pid)))
}

fn is_foreign(pid: Pid) -> bool {
    test_kill_process(pid) == Err(Errno::PERM)
}

pub(super) fn send(to: Pid, signal: Signal) {
    // The process may have exited meanwhile.
    let _ = kill_process(to, signal);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_processes_may_hold_anything() {
        let rest = "S 7 1 1 0 -1 4194560";
        for name in ["sh", "a b", "x) S 9 ("] {
            let process = parse(&format!("12 ({name}) {rest}")).unwrap();
            assert_eq!((process.parent, process.dead), (7, false), "{name}");
        }

        assert!(
            parse("12 (sh) Z 7 1").unwrap().dead
                && parse("12 (sh) S").is_none()
                && parse("").is_none()
        );
    }

    #[test]
    fn a_process_lives_on_after_the_end_of_its_main_thread() {
        let dead = |threads| {
            parse(&format!(
                "12 (a) Z 7 1 1 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 {threads} 0 9"
            ))
            .unwrap()
            .dead
        };
        assert!(dead(1) && !dead(2));
    }

    #[test]
    fn a_process_is_killed_whose_name_is_cut_inside_a_character() {
        use std::{
            io::Read,
            process::{Command, Stdio},
        };

        let mark = getpid().as_raw_nonzero().to_string();
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", "printf миниатюры.sh >/proc/$$/comm; echo; read line"])
            .env("CUT_NAME", &mark);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        let killed = kill(Roots::Environment(&[format!("CUT_NAME={mark}").into()])).unwrap();
        assert_eq!((killed, child.wait().unwrap().code()), (1, None));
    }
}
