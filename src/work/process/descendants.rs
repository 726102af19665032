//! The processes of an attempt, as `/proc` lists them.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
};

use rustix::process::{Pid, Signal, getpid, kill_process};

/// What the descendants use together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Processes.
    pub processes: u64,
    /// Resident memory in bytes, without mapped files and shared memory.
    pub memory: u64,
}

struct Process {
    parent: i32,
    dead: bool,
}

/// Parses `/proc/PID/stat`. The name may hold spaces and parentheses, so the fields are counted from its end.
fn parse(stat: &str) -> Option<Process> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    Some(Process { parent, dead: matches!(state, "Z" | "X") })
}

/// Which processes are meant, each with its descendants.
#[derive(Clone, Copy)]
pub enum Roots<'a> {
    /// The children of this process.
    Children,
    /// The processes that were started with one of these `NAME=VALUE` in their environment.
    Environment(&'a [Vec<u8>]),
}

impl Roots<'_> {
    fn include(self, pid: i32, process: &Process, own: i32) -> bool {
        match self {
            Roots::Children => process.parent == own,
            Roots::Environment(wanted) => fs::read(format!("/proc/{pid}/environ"))
                .is_ok_and(|all| all.split(|byte| *byte == 0).any(|found| wanted.iter().any(|one| one == found))),
        }
    }
}

/// The living roots and their descendants; with `stop` the roots are stopped as soon as they are found.
fn living(roots: Roots<'_>, stop: bool) -> io::Result<Vec<Pid>> {
    let own = getpid().as_raw_nonzero().get();
    let (mut all, mut tops) = (HashMap::new(), HashSet::new());
    for entry in fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else { continue };
        // It may have ended meanwhile.
        if let Some(process) = fs::read_to_string(format!("/proc/{pid}/stat")).ok().and_then(|stat| parse(&stat)) {
            if roots.include(pid, &process, own) {
                if let (true, Some(root)) = (stop, Pid::from_raw(pid)) {
                    send(root, Signal::STOP);
                }
                tops.insert(pid);
            }
            all.insert(pid, process);
        }
    }
    let descends = |mut pid: i32| {
        // Bounded: the list is no snapshot, and could hold a loop.
        for _ in 0..all.len() {
            match all.get(&pid) {
                Some(_) if tops.contains(&pid) => return true,
                Some(process) => pid = process.parent,
                None => return false,
            }
        }
        false
    };
    let found = all.iter().filter(|(pid, process)| !process.dead && descends(**pid));
    Ok(found.filter_map(|(pid, _)| Pid::from_raw(*pid)).collect())
}

/// What the living descendants of this process use.
pub fn usage() -> io::Result<Usage> {
    let living = living(Roots::Children, false)?;
    // `/proc/PID/statm` counts pages: all, resident, and those of the latter that are files or shared.
    let own_pages = |pid: &Pid| {
        let text = fs::read_to_string(format!("/proc/{}/statm", pid.as_raw_nonzero())).ok()?;
        let mut counts = text.split(' ').skip(1).map_while(|count| count.parse::<u64>().ok());
        counts.next()?.checked_sub(counts.next()?)
    };
    let pages: u64 = living.iter().filter_map(own_pages).sum();
    Ok(Usage { processes: living.len() as u64, memory: pages * rustix::param::page_size() as u64 })
}

/// Sends SIGKILL to the roots and their descendants; returns how many they were. They are stopped first, so that none starts
/// others meanwhile.
pub fn kill(roots: Roots<'_>) -> io::Result<usize> {
    let mut stopped = 0;
    loop {
        // In a chain of processes that each start the next and end, one is only caught at once.
        let living = living(roots, true)?;
        // A process that was started before its parent was stopped is in the next list.
        if living.len() == stopped {
            living.iter().for_each(|pid| send(*pid, Signal::KILL));
            return Ok(stopped);
        }
        living.iter().for_each(|pid| send(*pid, Signal::STOP));
        stopped = living.len();
    }
}

fn send(to: Pid, signal: Signal) {
    // It may have ended meanwhile.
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
        assert!(parse("12 (sh) Z 7 1").unwrap().dead && parse("12 (sh) S").is_none() && parse("").is_none());
    }
}
