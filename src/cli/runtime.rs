//! The async runtime of the binary. mimalloc keeps freed memory with the thread that allocated it,
//! until that thread collects it or ends (ADR 22).

use std::{
    cell::Cell,
    io,
    time::{Duration, Instant},
};

use tokio::runtime::{Builder, Runtime};

use ipfs_kit_base::time;

/// How often free memory goes back to the system. The allocator does that by itself only on a busy
/// thread.
pub(super) const PURGE_INTERVAL: Duration = Duration::from_secs(2);
/// How long an idle blocking thread lives. Tokio uses these threads in rotation, so with its
/// default of ten seconds a few calls per second keep dozens alive.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_millis(100);

thread_local! {
    static LAST_PURGE: Cell<Instant> = Cell::new(time::now());
}

pub(super) fn build() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .on_thread_park(purge_if_due)
        .build()
}

fn purge_if_due() {
    if LAST_PURGE.get().elapsed() >= PURGE_INTERVAL {
        LAST_PURGE.set(time::now());
        mimalloc::collect(true);
    }
}
