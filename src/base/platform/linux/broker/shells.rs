//! Makes the system calls of small shells restart after SIGCHLD, as those of bash do.
//!
//! A signal interrupts a call that waits for the broker, unless its handler has `SA_RESTART`. In
//! dash's `kill $a $b`, the first process's SIGCHLD would often interrupt the second `kill`. Other
//! programs may rely on interruptions, and are left alone.

use std::{fs, os::unix::fs::FileExt};

use super::Call;

const SHELLS: [&str; 2] = ["dash", "busybox"];
/// The flags follow the handler in the kernel's `sigaction`.
const FLAGS_OFFSET: u64 = 8;

/// Adds `SA_RESTART` to the argument of a shell's `rt_sigaction`, which is the C library's
/// temporary copy.
pub(super) fn add_restart(call: &Call<'_>) -> Option<()> {
    let program = fs::read_link(call.proc_path("exe")).ok()?;
    if !SHELLS.iter().any(|shell| program.ends_with(shell)) {
        return None;
    }

    let memory = fs::File::options()
        .read(true)
        .write(true)
        .open(call.proc_path("mem"))
        .ok()?;
    let address = call.pointer(1).checked_add(FLAGS_OFFSET)?;
    let mut flags = [0; 8];
    memory.read_exact_at(&mut flags, address).ok()?;
    if !call.is_waiting() {
        return None;
    }

    let flags = u64::from_ne_bytes(flags) | libc::SA_RESTART as u64;
    memory.write_all_at(&flags.to_ne_bytes(), address).ok()
}
