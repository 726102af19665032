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
//! describes them.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

#[cfg(not(fuzzing))]
pub mod api;
pub mod base;
// No fuzz target needs it, and a tenth of the code is in it.
#[cfg(not(fuzzing))]
#[doc(hidden)]
pub mod cli;
pub mod cluster;
pub mod config;
pub mod content;
pub mod dag;
mod deny;
mod events;
#[doc(hidden)]
pub mod exchange;
mod gateway;
pub mod http;
mod jobs;
#[cfg(not(fuzzing))]
mod mcp;
pub mod metadata;
mod names;
pub mod net;
pub mod node;
mod pinning;
mod plugins;
mod pubsub;
mod registry;
#[doc(hidden)]
pub mod routing;
pub mod store;
mod tier;
mod web;
pub mod work;

pub use base::{Cid, Role};
pub use config::Config;
pub use http::Client;
pub use node::Node;

/// Entry points of the fuzz targets in `fuzz/`. A test runs them over their corpora too.
#[cfg(any(fuzzing, test))]
#[doc(hidden)]
pub mod fuzz {
    use crate::{cluster, config, content, dag, exchange, http, metadata, net, routing, store};

    /// The name and function of a fuzz target.
    pub type Target = (&'static str, fn(&[u8]));

    /// All fuzz targets.
    pub const TARGETS: &[Target] = &[
        ("access", http::access::fuzz),
        ("bitswap", exchange::fuzz::bitswap),
        ("car", dag::fuzz::car),
        ("cbor", dag::fuzz::cbor),
        ("checkpoint", store::blocks::fuzz::checkpoint),
        ("cid", dag::fuzz::cid),
        ("cluster", cluster::fuzz::messages),
        ("dag_cbor", dag::fuzz::dag_cbor),
        ("dag_jose", dag::fuzz::dag_jose),
        ("dag_json", dag::fuzz::dag_json),
        ("dag_pb", dag::fuzz::dag_pb),
        ("deny_list", crate::deny::fuzz),
        ("dht", net::fuzz_dht),
        ("events", crate::events::fuzz),
        ("export", http::model::moving::fuzz),
        ("file", dag::fuzz::file),
        ("files_path", content::fuzz::files_path),
        ("gateway", crate::gateway::fuzz::request),
        ("hamt", dag::fuzz::hamt),
        ("journal", store::kv::journal::fuzz),
        ("json", dag::fuzz::json),
        ("metadata", metadata::fuzz),
        ("moving", content::repo_transfer::fuzz::moving),
        ("names", crate::names::fuzz::parsers),
        ("net", net::fuzz::decoders),
        ("path", dag::fuzz::path),
        ("records", metadata::files::fuzz),
        ("redirects", crate::gateway::fuzz::redirects),
        ("routing_v1", routing::http::records::fuzz),
        ("rows", rows),
        ("rules", content::fuzz::rules),
        ("segment", store::blocks::fuzz::segment),
        ("settings", config::fuzz::settings),
        ("snapshot", cluster::raft::fuzz_snapshot),
        ("tar", content::fuzz::tar),
        ("unixfs", dag::fuzz::unixfs),
        ("upload", http::rpc::fuzz::upload),
        ("wal", store::wal::fuzz::wal),
        ("yamux", net::fuzz_yamux),
    ];

    /// Decodes table rows and small repo files that no other target covers.
    fn rows(data: &[u8]) {
        let (kind, row) = data.split_first().unwrap_or((&0, &[]));
        match kind % 3 {
            0 => store::pins::fuzz(row),
            1 => routing::reputation::fuzz(row),
            _ => cluster::fuzz::files(row),
        }
    }

    /// The function of the target that is called `name`.
    pub fn target(name: &str) -> Option<fn(&[u8])> {
        TARGETS
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, target)| *target)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    /// Runs each fuzz target on its corpus (seeds and former findings), and checks that each has
    /// one.
    #[test]
    fn every_corpus_is_replayed() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus");
        let entries = fs::read_dir(&corpus).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        let targets: Vec<&str> = super::fuzz::TARGETS.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, targets);

        let mut failed = Vec::new();
        for (name, target) in super::fuzz::TARGETS {
            let mut inputs = 0;
            target(b"");
            for entry in fs::read_dir(corpus.join(name)).unwrap() {
                let path = entry.unwrap().path();
                let input = fs::read(&path).unwrap();
                if std::panic::catch_unwind(|| target(&input)).is_err() {
                    failed.push(path);
                }
                inputs += 1;
            }
            assert!(inputs > 0, "{name} has an empty corpus");
        }

        assert!(failed.is_empty(), "{failed:#?}");
    }
}
