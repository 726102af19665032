//! The seccomp filters of the sandbox: system calls that reach beyond it, and that neither Landlock nor the lack of
//! capabilities denies.

use std::collections::BTreeMap;

use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen,
    SeccompCmpOp::{self, MaskedEq, Ne},
    SeccompCondition, SeccompFilter, SeccompRule, apply_filter, sock_filter,
};

type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// `fchmodat2`, the last call that these lists have considered. It has this number on all architectures.
const LAST_KNOWN: i64 = 452;

const DENIED: &[i64] = &[
    // The network and Unix sockets; io_uring could open them too.
    libc::SYS_socket,
    libc::SYS_bind,
    libc::SYS_connect,
    libc::SYS_io_uring_setup,
    // Other processes, and what they share.
    libc::SYS_ptrace,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_pidfd_getfd,
    libc::SYS_ioprio_set,
    libc::SYS_shmget,
    libc::SYS_shmat,
    libc::SYS_shmctl,
    libc::SYS_semget,
    libc::SYS_semop,
    libc::SYS_semtimedop,
    libc::SYS_semctl,
    libc::SYS_msgget,
    libc::SYS_msgsnd,
    libc::SYS_msgrcv,
    libc::SYS_msgctl,
    libc::SYS_mq_open,
    libc::SYS_mq_unlink,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
    // Watches report the names of files outside.
    libc::SYS_inotify_add_watch,
    libc::SYS_fanotify_init,
    // The kernel.
    libc::SYS_unshare,
    libc::SYS_setns,
    libc::SYS_bpf,
    libc::SYS_perf_event_open,
    libc::SYS_userfaultfd,
    libc::SYS_syslog,
];

/// Allowed if the first argument is 0, which means the caller.
const OWN_PROCESS: [i64; 5] = [
    libc::SYS_prlimit64,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
];

/// Landlock does not confine changes of attributes, and seccomp sees no paths. They succeed without effect, so that `tar`
/// and `cp -p` work; results keep no attributes anyway.
const IGNORED: &[i64] = &[
    libc::SYS_fchmod,
    libc::SYS_fchmodat,
    LAST_KNOWN,
    libc::SYS_fchown,
    libc::SYS_fchownat,
    libc::SYS_utimensat,
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    libc::SYS_fsetxattr,
    libc::SYS_removexattr,
    libc::SYS_lremovexattr,
    libc::SYS_fremovexattr,
];
#[cfg(target_arch = "x86_64")]
const IGNORED_LEGACY: &[i64] =
    &[libc::SYS_chmod, libc::SYS_chown, libc::SYS_lchown, libc::SYS_utime, libc::SYS_utimes, libc::SYS_futimesat];
#[cfg(not(target_arch = "x86_64"))]
const IGNORED_LEGACY: &[i64] = &[];

/// The types of file systems' ioctls (generic, inode versions, XFS, Btrfs, F2FS). They change files that are open for reading.
const FILE_IOCTLS: [u8; 5] = [b'f', b'v', b'X', 0x94, 0xf5];

fn when(argument: u8, is: SeccompCmpOp, value: i32) -> Result<SeccompRule, BackendError> {
    SeccompRule::new(vec![SeccompCondition::new(argument, SeccompCmpArgLen::Dword, is, value as u64)?])
}

fn denied() -> Result<Rules, BackendError> {
    let mut rules: Rules = DENIED.iter().map(|call| (*call, Vec::new())).collect();
    for call in OWN_PROCESS {
        rules.insert(call, vec![when(0, Ne, 0)?]);
    }
    rules.insert(libc::SYS_setpriority, vec![when(0, Ne, 0)?, when(1, Ne, 0)?]);
    rules.insert(libc::SYS_clone, vec![when(0, MaskedEq(libc::CLONE_NEWUSER as u64), libc::CLONE_NEWUSER)?]);
    // One of a pair of datagram sockets can send to any path. `SOCK_RAW` has the same bit.
    let datagrams = when(1, MaskedEq(libc::SOCK_DGRAM as u64), libc::SOCK_DGRAM)?;
    rules.insert(libc::SYS_socketpair, vec![when(0, Ne, libc::AF_UNIX)?, datagrams]);
    let ioctls = FILE_IOCTLS.into_iter().map(|group| when(1, MaskedEq(0xff00), i32::from(group) << 8));
    rules.insert(libc::SYS_ioctl, ioctls.collect::<Result<_, _>>()?);
    Ok(rules)
}

fn compile(rules: Rules, errno: i32) -> Result<BpfProgram, BackendError> {
    let architecture = std::env::consts::ARCH.try_into()?;
    SeccompFilter::new(rules, SeccompAction::Allow, SeccompAction::Errno(errno as u32), architecture)?.try_into()
}

/// Answers `ENOSYS` to later calls, to those of x32, and to `clone3`, whose flags a filter cannot read. Libraries then use
/// the older calls. seccompiler has no ranges of calls.
fn unknown() -> BpfProgram {
    let instruction = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    vec![
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JGT, LAST_KNOWN as u32, 1, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_clone3 as u32, 0, 1),
        instruction(libc::BPF_RET, SeccompAction::Errno(libc::ENOSYS as u32).into(), 0, 0),
    ]
}

/// Installs the filters for this thread and the processes that it starts.
pub fn restrict() -> seccompiler::Result<()> {
    apply_filter(&[unknown(), compile(denied()?, libc::EPERM)?].concat())?;
    apply_filter(&compile(IGNORED.iter().chain(IGNORED_LEGACY).map(|call| (*call, Vec::new())).collect(), 0)?)
}
