//! A full IPFS peer, and a member of a Raft-coordinated cluster, as one library and one binary.
//!
//! ```
//! use ipfs_kit::{Node, content::AddOptions};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let repo = tempfile::tempdir()?;
//!     let node = Node::builder().repo(repo.path()).offline().start().await?;
//!
//!     let added = node.content().add_bytes("hello", AddOptions::default()).await?;
//!     let bytes = node.content().cat_all(added.cid, 1024).await?;
//!     assert_eq!(&bytes[..], b"hello");
//!
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! A [`Node`] runs inside your program. A [`Client`] talks to a daemon.
//!
//! | Subject | `Node` | `Client` |
//! |---|---|---|
//! | Files and pins | [`Node::content`] | [`Client::add`], [`Client::cat`], [`Client::pin`] |
//! | IPNS names | [`Node::names`] | [`Client::names`] |
//! | HTTP gateway | [`Node::start_gateway`], [`Node::gateway`] | [`Client::gateway`] |
//! | Datasets | [`Node::datasets`] | [`Client::datasets`] |
//! | Models | [`Node::models`] | [`Client::models`] |
//! | Detached jobs | [`Node::jobs`] | [`Client::jobs`] |
//!
//! `docs/guides/rust.md` is the guide, and `examples/` has complete programs. Internals that
//! earlier releases made public still compile, but are hidden here; `docs/architecture.md`
//! describes them. Other hidden items serve the internal crates, and may change in any release.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

#[macro_use]
extern crate ipfs_kit_common;

mod backup;
#[doc(hidden)]
pub mod cli;
mod mcp;

#[doc(inline)]
pub use ipfs_kit_cluster::cluster;
#[doc(inline)]
pub use ipfs_kit_common::{base, dag};
#[doc(inline)]
pub use ipfs_kit_network::net;
#[doc(inline)]
pub use ipfs_kit_peer::{content, metadata};
#[doc(hidden)]
pub use ipfs_kit_peer::{exchange, routing};
#[doc(inline)]
pub use ipfs_kit_server::{api, http, node};
#[doc(inline)]
pub use ipfs_kit_services::{config, work};
#[doc(inline)]
pub use ipfs_kit_store::store;

pub use base::{Cid, Role};
pub use config::Config;
pub use http::Client;
pub use node::Node;

use ipfs_kit_network::web;
use ipfs_kit_peer::{names, tier};
use ipfs_kit_server::gateway;
use ipfs_kit_services::{events, jobs, pinning, plugins, registry};
