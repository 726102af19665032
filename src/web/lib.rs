//! HTTP transport without routes: the server loop of the API and the gateway, and the one HTTP(S)
//! client.
//!
//! Invariants: a client that makes the server wait cannot lock others out, and no connection is
//! opened to an address that the client's filter refuses. Start reading at [`Server`] or
//! [`Client`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod client;
mod error;
mod pem;
pub mod ranges;
mod server;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};

pub use axum::body::{Body, to_bytes};
pub use axum::extract::Request;
pub use axum::response::Response;
pub use client::{Client, ClientOptions, IpFilter};
pub use error::WebError;
pub use server::{
    Acceptor, Connection, Handler, Listener, LocalCallers, Remote, Server, ServerOptions, Tls,
    handler,
};

/// rustls is built with two providers, so each configuration names one.
fn crypto() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}
