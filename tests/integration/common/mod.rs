//! The harness of the integration tests: it starts real daemons from the built binary on free
//! loopback ports, and runs commands and HTTP requests against them.
//!
//! Start with [`Daemon`] for one node, or [`Cluster`] for several. Wait with [`until`] or
//! [`eventually`]. A check that races against a time limit of the product uses
//! [`with_rising_limit`]. A test that cannot run on this machine says so with [`loudly`].
//!
//! Tests that cannot disturb each other use [`Daemon::shared`].

mod cluster;
mod command;
mod commands;
mod daemon;
mod data;
mod network;
mod requests;
mod skip;
mod wait;
pub mod websocket;

pub use self::{
    cluster::*, command::*, commands::*, daemon::*, data::*, network::*, requests::*, skip::*,
    wait::*,
};
