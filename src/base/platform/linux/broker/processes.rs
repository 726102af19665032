//! Calls that name a process or a thread. They are permitted if it belongs to the attempt.

use std::{fs, iter::successors};

use rustix::io::Errno;
use seccompiler::{BackendError, SeccompCmpOp::Ne};

use super::{Call, Reply};
use crate::base::platform::linux::{
    read,
    sandbox::CONFINES_SIGNALS,
    syscalls::{Rules, when},
};

/// The first argument of these is their target. With 0 it is the caller, or for `kill` its process
/// group.
const SIGNALS: [i64; 5] = [
    libc::SYS_kill,
    libc::SYS_tkill,
    libc::SYS_tgkill,
    libc::SYS_rt_sigqueueinfo,
    libc::SYS_rt_tgsigqueueinfo,
];
const SCHEDULING: [i64; 5] = [
    libc::SYS_prlimit64,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
];
/// Bounds the walk through a process's ancestors, which is no snapshot and could loop.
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
    // An ancestor that ends breaks the walk. Its children have been adopted by then.
    Some(walk()? || walk()?)
}

/// The attempt shares no session with other processes, so any member decides for a process group.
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
