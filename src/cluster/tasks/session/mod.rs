//! Sessions: each worker keeps a stream to the leader, which assigns tasks over it and receives
//! their outcomes.
//!
//! `link::session` has the messages, [`client`] the worker's side, [`runner`] its attempts,
//! [`outbox`] their undelivered outcomes, [`server`] the leader's side. Invariants: an outcome
//! leaves the outbox only when the leader has committed or refused it; a worker without an
//! acknowledged heartbeat for 7.5 s of boot time has stopped its attempts.

pub mod client;
pub mod outbox;
pub mod runner;
pub mod server;
