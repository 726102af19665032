//! Calls that name a process or a thread. They are permitted if it belongs to the attempt.

use std::{fs, iter::successors};

use rustix::io::Errno;
use seccompiler::{BackendError, SeccompCmpOp::Ne};

use super::{Call, Reply};
use crate::platform::linux::{
    read,
    sandbox::CONFINES_SIGNALS,
    syscalls::{Rules, when},
};

/// Calls that signal the target in their first argument. 0 means the caller, or for `kill` its
/// process group.
const SIGNALS: [i64; 5] = [
    libc::SYS_kill,
    libc::SYS_tkill,
    libc::SYS_tgkill,
    libc::SYS_rt_sigqueueinfo,
    libc::SYS_rt_tgsigqueueinfo,
];
/// Calls that change the limits or the scheduling of the target in their first argument.
const SCHEDULING: [i64; 5] = [
    libc::SYS_prlimit64,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
];
/// Bounds the walk through a process's ancestors, which is not atomic and could loop.
const MAX_ANCESTORS: usize = 4096;

/// The calls that [`answer`] has to judge.
pub(super) fn rules(landlock: u8) -> Result<Rules, BackendError> {
    let signals = SIGNALS.into_iter().filter(|_| landlock < CONFINES_SIGNALS);
    signals
        .chain(SCHEDULING)
        .map(|call| Ok((call, vec![when(0, Ne, 0)?])))
        .collect()
}

pub(super) fn answer(call: &Call<'_>) -> Result<Reply, Errno> {
    let is_own = match call.int(0) {
        id @ 1.. => is_descendant(id),
        group @ ..-1 if call.number() == libc::SYS_kill => is_own_group(group.wrapping_neg()),
        _ => Some(false),
    };

    if is_own.ok_or(Errno::SRCH)? {
        Ok(Reply::Continue)
    } else {
        Err(Errno::PERM)
    }
}

/// The parent and the process group in `/proc/PID/stat`.
struct Stat {
    parent: i32,
    group: i32,
}

fn stat(id: i32) -> Option<Stat> {
    let text = read(&format!("/proc/{id}/stat"));
    let mut fields = text.rsplit_once(") ")?.1.split(' ').skip(1);
    Some(Stat {
        parent: fields.next()?.parse().ok()?,
        group: fields.next()?.parse().ok()?,
    })
}

/// Whether a process or thread descends from this process; `None` if it does not exist.
fn is_descendant(id: i32) -> Option<bool> {
    let own = std::process::id() as i32;
    let walk = || {
        let ancestors = successors(Some(stat(id)?.parent), |ancestor| {
            Some(stat(*ancestor)?.parent)
        });
        Some(
            ancestors
                .take(MAX_ANCESTORS)
                .any(|ancestor| ancestor == own),
        )
    };

    // An ancestor that exits breaks the walk. Its children are reparented by then, so walk again.
    Some(walk()? || walk()?)
}

/// Whether a process group belongs to the attempt; `None` if it does not exist. The attempt has its
/// own session, so checking one member is enough.
fn is_own_group(group: i32) -> Option<bool> {
    let all = fs::read_dir("/proc")
        .ok()?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let mut members = [group]
        .into_iter()
        .chain(all)
        .filter(|id| stat(*id).is_some_and(|stat| stat.group == group));
    members.find_map(is_descendant)
}
