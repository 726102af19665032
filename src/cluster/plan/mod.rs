//! The leader's decisions as pure functions: scheduling, leases, failure detection, voters, cluster time, eviction, placement of pins.
//!
//! Used by the leader task (`leader`) and the worker's session. Nothing here reads a clock or waits; times are
//! arguments, in milliseconds since boot unless said otherwise. Start with [`scheduler`] and [`lease`].

pub mod alerts;
pub mod clocks;
pub mod eviction;
pub mod growth;
pub mod health;
pub mod lease;
pub mod placement;
pub(crate) mod prefetch;
pub mod reliability;
pub mod resources;
pub mod scheduler;
pub mod voters;
