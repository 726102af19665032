//! The leases of one leadership. Sessions renew them without the leader task, so a busy scheduler
//! loses no worker.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use ipfs_kit_base::NodeId;
use ipfs_kit_cluster::{
    local::boot_ms,
    model::{Fence, TaskId},
    raft::Raft,
};

use crate::plan::lease::{Leases, Reconciled};

/// An assignment sent this long ago that the worker does not list as running is sent again, in
/// milliseconds.
pub(super) const RESEND_DELAY_MS: u64 = 3_000;
/// Heartbeats are acknowledged this long after a majority confirmed the leader, in milliseconds.
/// With the worker's 7.5 s it stays below the lease, so a replaced leader cannot renew a worker's
/// leases.
const CONFIRMATION_TTL_MS: u64 = 2_000;

/// The conditions under which this leader may renew leases.
#[derive(Debug, Default)]
struct Authority {
    /// Whether the leases of the attempts in the log have been granted.
    has_leases: bool,
    /// Heartbeats that arrive before this time may be acknowledged.
    until_ms: u64,
}

/// Renews leases on heartbeats; shared by the leader task and its sessions.
#[derive(Debug, Default)]
pub struct Heartbeats {
    leases: Mutex<Leases>,
    authority: watch::Sender<Authority>,
    confirmation_wanted: Notify,
}

impl Heartbeats {
    pub(super) fn leases(&self) -> MutexGuard<'_, Leases> {
        self.leases.lock()
    }

    pub(super) fn set_ready(&self, has_leases: bool) {
        self.authority
            .send_modify(|authority| authority.has_leases = has_leases);
    }

    fn is_confirmed(&self, now_ms: u64) -> bool {
        now_ms < self.authority.borrow().until_ms
    }

    /// Confirms the leadership with a majority whenever a heartbeat waits for that. Never returns.
    pub(super) async fn keep_confirmed(self: Arc<Self>, raft: Raft) {
        loop {
            self.confirmation_wanted.notified().await;
            let started_ms = boot_ms();
            if !self.is_confirmed(started_ms) && raft.read_barrier().await.is_ok() {
                self.authority
                    .send_modify(|authority| authority.until_ms = started_ms + CONFIRMATION_TTL_MS);
            }
        }
    }

    /// Renews the leases that a heartbeat lists, once the leadership is confirmed.
    pub async fn renew(&self, node: NodeId, running: &[(TaskId, Fence)]) -> Reconciled {
        let arrived_ms = boot_ms();
        if !self.is_confirmed(arrived_ms) {
            self.confirmation_wanted.notify_one();
        }

        // Never an error: `self` has the sender.
        let mut authority = self.authority.subscribe();
        drop(
            authority
                .wait_for(|authority| authority.has_leases && arrived_ms < authority.until_ms)
                .await,
        );

        self.leases()
            .reconcile(node, running, RESEND_DELAY_MS, true, boot_ms())
    }
}

#[cfg(test)]
impl Heartbeats {
    /// Waits for a heartbeat that needs a confirmation, and returns the step that gives one for the
    /// heartbeats until now.
    pub(crate) async fn begin_confirming(&self) -> impl FnOnce() {
        self.confirmation_wanted.notified().await;
        let until_ms = boot_ms() + 1;
        move || {
            self.authority.send_replace(Authority {
                has_leases: true,
                until_ms,
            });
        }
    }
}
