//! Makes the system calls of small shells restart after SIGCHLD, as those of bash do.
//!
//! A signal interrupts a call that waits for the broker, unless its handler has `SA_RESTART`. In
//! dash's `kill $a $b`, the end of the first process would often save the second. Other programs
//! may rely on interruptions, and are left alone.

use std::{fs, os::unix::fs::FileExt};

use super::Call;

const SHELLS: [&str; 2] = ["dash", "busybox"];
/// The flags follow the handler in the kernel's `sigaction`.
const FLAGS_OFFSET: u64 = 8;

/// Adds the flag to the argument of a shell's `rt_sigaction`, which is the C library's temporary
/// copy.
pub(super) fn add_restart(call: &Call<'_>) -> Option<()> {
    fs::read_link(call.proc_path("exe"))
        .ok()
        .filter(|program| SHELLS.iter().any(|shell| program.ends_with(shell)))?;

    let memory = fs::File::options()
        .read(true)
        .write(true)
        .open(call.proc_path("mem"))
        .ok()?;
    let address = call.pointer(1).checked_add(FLAGS_OFFSET)?;
    let mut flags = [0; 8];
    memory
        .read_exact_at(&mut flags, address)
        .ok()
        .filter(|()| call.is_waiting())?;

    let flags = u64::from_ne_bytes(flags) | libc::SA_RESTART as u64;
    memory.write_all_at(&flags.to_ne_bytes(), address).ok()
}
