//! The names of earlier releases.

use super::{
    receipt_cache::{ReceiptCache, TaskReceipts, UnacceptedSpecs},
    receipt_waiters::ReceiptWaiters,
    session::{
        outbox::{Outbox, PendingOutcome},
        runner::Runner,
    },
};
use crate::cluster::{link::session::ToLeader, model::ClusterError};

pub use super::{receipt_cache as book, receipt_waiters as desk};

renamed!(ReceiptBook => ReceiptCache);
renamed!(Receipts => TaskReceipts);
renamed!(Unaccepted => UnacceptedSpecs);

renamed!(ReceiptDesk => ReceiptWaiters);

impl Outbox {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `due_for_resend`")]
    pub fn tell_again(&mut self, now_ms: u64) -> Result<Vec<(u64, PendingOutcome)>, ClusterError> {
        self.due_for_resend(now_ms)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `undelivered`")]
    pub fn untold(&self) -> impl Iterator<Item = (u64, &PendingOutcome)> {
        self.undelivered()
    }
}

impl Runner {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `due_for_resend`")]
    pub fn tell_again(&mut self) -> Result<Vec<ToLeader>, ClusterError> {
        self.due_for_resend()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `undelivered`")]
    pub fn untold(&self) -> Vec<ToLeader> {
        self.undelivered()
    }
}
