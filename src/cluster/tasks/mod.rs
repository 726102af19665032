//! Task submission: specs and receipts travel by gossipsub or by RPC to a master.
//!
//! A spec is published again and again until a receipt arrives that verifies against the cluster id; only the log
//! decides whether a task is accepted. Start with [`submit`], the submitter's side; [`control`] lists, follows and cancels
//! tasks, [`server`] is the masters' side of both, and [`intake`] validates messages of both topics.

pub mod bucket;
mod control;
pub mod intake;
pub(in crate::cluster) mod kinds;
pub mod receipt_cache;
pub mod receipt_waiters;
pub mod reports;
pub(in crate::cluster) mod server;
pub(in crate::cluster) mod signals;
pub mod submit;
pub mod topics;

// Names of 0.1.0.
#[doc(hidden)]
pub use receipt_cache as book;
#[doc(hidden)]
pub use receipt_waiters as desk;
