//! The `ipfs-kit` binary: everything it does lives in the library's `cli`.
#![forbid(unsafe_code)]

use std::process::ExitCode;

/// glibc's allocator is slower, and keeps the peak memory of every thread (ADR 22).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ipfs_kit::cli::main()
}
