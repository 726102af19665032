//! Bitswap, 1.2.0 down to the unversioned protocol: fetches and serves blocks. Sans-IO client and
//! server, run by tasks.
//!
//! Invariants: a block is stored or delivered only after its CID was computed from its bytes; every
//! queue, wantlist and buffer is bounded; replies are accepted on any stream of a peer. Start
//! reading at [`service`], then [`client`] and [`server`]; `http` adds gateways and HTTP providers
//! to the client's peers, and `readers` the members that read the same content.

mod admission;
pub mod client;
pub mod error;
pub mod frame;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
mod http;
mod inbound;
mod inbound_limits;
pub mod message;
mod patience;
mod readers;
mod replies;
mod search;
pub mod server;
pub mod service;
pub mod session;
pub mod stat;
pub(crate) mod strays;
#[cfg(test)]
mod tests;
mod waiters;
mod wantlist;

pub use error::ExchangeError;
pub use service::Exchange;
pub use session::Session;
pub use stat::{ExchangeStat, Ledger};
