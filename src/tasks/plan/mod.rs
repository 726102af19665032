//! The leader's decisions as pure functions: scheduling, leases and prefetching.
//!
//! Used by the leader task (`leader`) and the worker's session. Nothing here reads a clock or
//! waits; times are arguments, in milliseconds since boot unless said otherwise. Start with
//! [`scheduler`] and [`lease`].

pub mod lease;
pub mod prefetch;
pub(crate) mod reliability;
pub mod scheduler;
