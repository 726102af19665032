//! The seccomp filters of the sandbox: system calls that reach beyond it, and that neither Landlock
//! nor the lack of capabilities denies. The [broker](super::broker) judges those that name a
//! process or an address.

use std::collections::BTreeMap;

use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen,
    SeccompCmpOp::{self, Eq, MaskedEq, Ne},
    SeccompCondition, SeccompFilter, SeccompRule, apply_filter, sock_filter,
};

use super::sandbox::{CONFINES_SIGNALS, CONFINES_TRUNCATION};

/// Calls, each with rules of which one has to match. Without rules the call always matches.
pub(super) type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// `fchmodat2`, the last call that these lists have considered. It has this number on all
/// architectures.
const LAST_KNOWN: i64 = 452;

/// Calls that always fail with `EPERM`.
const DENIED: &[i64] = &[
    // io_uring could open sockets.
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

/// The calls that open a file, each with the index of its flags.
pub(super) const OPENS: &[(i64, u8)] = &[
    (libc::SYS_openat, 2),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_open, 1),
];

/// The requests that name the process which gets a descriptor's SIGIO, besides `F_SETOWN`.
const F_SETOWN_EX: i32 = 15;
const FIOSETOWN: i32 = 0x8901;
const SIOCSPGRP: i32 = 0x8902;

/// Calls that change file attributes, which Landlock does not confine; seccomp sees no paths. They
/// succeed without effect, so that `tar` and `cp -p` work. Results keep no attributes anyway.
const IGNORED: &[i64] = &[
    libc::SYS_fchmod,
    libc::SYS_fchmodat,
    LAST_KNOWN,
    libc::SYS_fchown,
    libc::SYS_fchownat,
    libc::SYS_setxattr,
    libc::SYS_lsetxattr,
    libc::SYS_fsetxattr,
    libc::SYS_removexattr,
    libc::SYS_lremovexattr,
    libc::SYS_fremovexattr,
];
#[cfg(target_arch = "x86_64")]
const IGNORED_LEGACY: &[i64] = &[
    libc::SYS_chmod,
    libc::SYS_chown,
    libc::SYS_lchown,
    libc::SYS_utime,
    libc::SYS_utimes,
    libc::SYS_futimesat,
];
#[cfg(not(target_arch = "x86_64"))]
const IGNORED_LEGACY: &[i64] = &[];

/// The arguments with which `utimensat` sets the times of a path to now. The broker answers that
/// call; others are ignored.
pub(super) const TOUCHES_PATH: [(u8, i32); 2] = [(0, libc::AT_FDCWD), (2, 0)];

/// The types of file systems' ioctls (generic, inode versions, XFS, Btrfs, F2FS). They change files
/// that are open for reading.
const FILE_IOCTLS: [u8; 5] = [b'f', b'v', b'X', 0x94, 0xf5];

fn condition(
    argument: u8,
    comparison: SeccompCmpOp,
    value: i32,
) -> Result<SeccompCondition, BackendError> {
    SeccompCondition::new(
        argument,
        SeccompCmpArgLen::Dword,
        comparison,
        u64::from(value as u32),
    )
}

/// Matches if the argument at this index passes the comparison with `value`.
pub(super) fn when(
    argument: u8,
    comparison: SeccompCmpOp,
    value: i32,
) -> Result<SeccompRule, BackendError> {
    SeccompRule::new(vec![condition(argument, comparison, value)?])
}

/// Matches if each of these arguments has its value.
pub(super) fn when_all(values: &[(u8, i32)]) -> Result<SeccompRule, BackendError> {
    SeccompRule::new(
        values
            .iter()
            .map(|&(argument, value)| condition(argument, Eq, value))
            .collect::<Result<_, _>>()?,
    )
}

/// The calls that fail with `EPERM` under this version of Landlock.
fn denied(landlock: u8) -> Result<Rules, BackendError> {
    let mut rules: Rules = DENIED.iter().map(|call| (*call, Vec::new())).collect();
    rules.insert(
        libc::SYS_setpriority,
        vec![when(0, Ne, 0)?, when(1, Ne, 0)?],
    );
    rules.insert(
        libc::SYS_clone,
        vec![when(
            0,
            MaskedEq(libc::CLONE_NEWUSER as u64),
            libc::CLONE_NEWUSER,
        )?],
    );

    // With a listener of its own, a program could answer in place of a broker that has died.
    let listener = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
    rules.insert(
        libc::SYS_seccomp,
        vec![when(1, MaskedEq(listener), listener as i32)?],
    );

    // A datagram socket can send to any path. `SOCK_RAW` has the same bit.
    let datagrams = when(1, MaskedEq(libc::SOCK_DGRAM as u64), libc::SOCK_DGRAM)?;
    rules.insert(
        libc::SYS_socketpair,
        vec![when(0, Ne, libc::AF_UNIX)?, datagrams.clone()],
    );

    // The broker binds and connects only streams.
    let packets = when(
        1,
        MaskedEq(libc::SOCK_SEQPACKET as u64),
        libc::SOCK_SEQPACKET,
    )?;
    rules.insert(
        libc::SYS_socket,
        vec![when(0, Ne, libc::AF_UNIX)?, datagrams, packets],
    );

    let ioctls = FILE_IOCTLS
        .into_iter()
        .map(|group| when(1, MaskedEq(0xff00), i32::from(group) << 8));
    rules.insert(libc::SYS_ioctl, ioctls.collect::<Result<_, _>>()?);

    if landlock < CONFINES_SIGNALS {
        rules.insert(
            libc::SYS_fcntl,
            vec![when(1, Eq, libc::F_SETOWN)?, when(1, Eq, F_SETOWN_EX)?],
        );
        rules
            .entry(libc::SYS_ioctl)
            .or_default()
            .extend([when(1, Eq, FIOSETOWN)?, when(1, Eq, SIOCSPGRP)?]);
    }

    if landlock < CONFINES_TRUNCATION {
        rules.insert(libc::SYS_truncate, Vec::new());
        for &(call, flags) in OPENS {
            // `O_TRUNC` also works in the two access modes that need no right to write.
            let truncates = |mode: i32| {
                when(
                    flags,
                    MaskedEq((libc::O_TRUNC | libc::O_ACCMODE) as u64),
                    libc::O_TRUNC | mode,
                )
            };
            rules.insert(
                call,
                vec![truncates(libc::O_RDONLY)?, truncates(libc::O_ACCMODE)?],
            );
        }
    }
    Ok(rules)
}

/// The calls that succeed without effect.
fn ignored() -> Result<Rules, BackendError> {
    let mut rules: Rules = IGNORED
        .iter()
        .chain(IGNORED_LEGACY)
        .map(|call| (*call, Vec::new()))
        .collect();

    let differs = TOUCHES_PATH
        .into_iter()
        .map(|(argument, value)| when(argument, Ne, value));
    rules.insert(libc::SYS_utimensat, differs.collect::<Result<_, _>>()?);

    // A process that is not dumpable hides its open files from the supervisor, which measures them.
    rules.insert(libc::SYS_prctl, vec![when(0, Eq, libc::PR_SET_DUMPABLE)?]);
    Ok(rules)
}

pub(super) fn compile(rules: Rules, action: SeccompAction) -> Result<BpfProgram, BackendError> {
    let architecture = std::env::consts::ARCH.try_into()?;
    SeccompFilter::new(rules, SeccompAction::Allow, action, architecture)?.try_into()
}

/// A filter that answers `ENOSYS` to calls newer than [`LAST_KNOWN`], to those of x32, and to those
/// whose flags or target a filter cannot read. Libraries then use the older calls. It is written by
/// hand, because seccompiler has no ranges of calls.
fn unknown(landlock: u8) -> BpfProgram {
    let opaque = [
        Some(libc::SYS_clone3),
        (landlock < CONFINES_SIGNALS).then_some(libc::SYS_pidfd_send_signal),
        (landlock < CONFINES_TRUNCATION).then_some(libc::SYS_openat2),
    ];
    let tests = opaque
        .into_iter()
        .flatten()
        .map(|call| (libc::BPF_JEQ, call))
        .chain([(libc::BPF_JGT, LAST_KNOWN)]);

    let instruction = |code: u32, k, jf| sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    let mut program = vec![instruction(
        libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
        0,
        0,
    )];
    for (comparison, call) in tests {
        program.push(instruction(libc::BPF_JMP | comparison, call as u32, 1));
        program.push(instruction(
            libc::BPF_RET,
            SeccompAction::Errno(libc::ENOSYS as u32).into(),
            0,
        ));
    }
    program
}

/// Makes the matching calls of this thread and of the processes that it starts return `errno`.
pub(super) fn fail(rules: Rules, errno: i32) -> seccompiler::Result<()> {
    apply_filter(&compile(rules, SeccompAction::Errno(errno as u32))?)
}

/// Installs the filters that this version of Landlock needs, for this thread and the processes that
/// it starts.
pub(super) fn restrict(landlock: u8) -> seccompiler::Result<()> {
    let denied = compile(denied(landlock)?, SeccompAction::Errno(libc::EPERM as u32))?;
    apply_filter(&[unknown(landlock), denied].concat())?;
    fail(ignored()?, 0)
}
