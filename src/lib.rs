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
//! `docs/guides/rust.md` is the guide, and `examples/` has complete programs. Only what has a
//! name here is promised: the crates `ipfs-kit-*` are internal, and may change in any release.
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]
#![warn(missing_docs)]

#[macro_use]
extern crate ipfs_kit_base;

#[doc(hidden)]
pub mod cli;
mod embedded;
mod mcp;

pub use base::{Cid, Role};
pub use config::Config;
pub use http::Client;
pub use node::Node;

/// Names, the gateway, datasets, models and detached jobs, for a [`Node`] and a [`Client`] alike.
///
/// A handle calls the same routes as the command line, in this process for a `Node` and over HTTP
/// for a `Client`. Handles are cheap to clone. One of a `Node` builds a router when it is created,
/// so keep it for repeated calls. Like a clone of the node, it must be dropped before the repo is
/// opened again.
pub mod api {
    pub use ipfs_kit_client::api::{
        Gateway, JobState, JobStatus, Jobs, Key, Names, PublishOptions, Published, PushOptions,
        Registry, Version,
    };

    pub use crate::embedded::GatewayOptions;
}

/// Identifiers, and the kinds of errors.
pub mod base {
    pub use ipfs_kit_base::{Cid, Codec, HasKind, Hash, Kind, Multiaddr, PeerId, Role, Tasks};
}

/// A node's membership in a cluster, and the tasks that it submits.
pub mod cluster {
    pub use ipfs_kit_cluster::{
        BoxFuture, ClusterError, ClusterId, ClusterStatus, Fence, Membership, Receipt, ReceiptBody,
        Submitted, TaskId, TaskOutput, TaskRecord, TaskState, Token, Via, model::needs::Feature,
    };

    pub use crate::embedded::Cluster;
}

/// The settings of a node.
pub mod config {
    pub use ipfs_kit_config::{Config, ConfigError, Join, Retrieval, Storage};
}

/// Adding, reading and pinning files and blocks.
pub mod content {
    pub use ipfs_kit_ipfs::content::{
        AddOptions, Added, BlockFormat, Content, ContentError, EntryKind, ExportOptions, LsOptions,
        PinFilter, RefsOptions, Repair, VerifyEvent,
    };

    /// The files tree (MFS).
    pub mod mfs {
        pub use ipfs_kit_ipfs::content::mfs::{
            CpOptions, DirOptions, FilesPath, Mfs, WriteOptions,
        };
    }

    /// The export of a whole repo.
    pub mod repo_transfer {
        pub use ipfs_kit_ipfs::content::repo_transfer::{ExportPiece, ExportWriter};
    }
}

/// Paths into content, and how content is encoded.
pub mod dag {
    pub use ipfs_kit_base::dag::{DagPath, ImportParams};

    /// The text forms of CIDs.
    pub mod cids {
        pub use ipfs_kit_base::dag::cids::CidText;
    }

    /// The format of files and folders.
    pub mod unixfs {
        pub use ipfs_kit_base::dag::unixfs::Attributes;
    }
}

/// The HTTP API of a node, and its client.
pub mod http {
    pub use ipfs_kit_client::{Client, ClientError};
    pub use ipfs_kit_server::http::{router, serve};

    /// The options and results of a [`Client`]'s calls.
    pub mod client {
        pub use ipfs_kit_client::{AddOptions, Added, Lines, Listing, PinQuery, Reply};
    }

    /// The JSON of responses.
    pub mod model {
        pub use ipfs_kit_server::http::model::PinLine;
    }
}

/// Signed records about CIDs.
pub mod metadata {
    pub use ipfs_kit_metadata::{Metadata, MetadataError, Query, Record};
}

/// How a node finds peers.
pub mod net {
    pub use ipfs_kit_net::Connectivity;
}

/// A node in this process, and its foreground jobs.
pub mod node {
    pub use ipfs_kit_node::{
        FailedTask, Job, JobError, JobOutput, JobProgress, MetadataSpace, NodeError,
    };

    pub use crate::embedded::{Node, NodeBuilder, Online};
}

/// The kinds of pins.
pub mod store {
    pub use ipfs_kit_store::PinKind;
}

/// The handlers that run tasks.
pub mod work {
    pub use ipfs_kit_cluster::{TaskValue, ValueError};
    pub use ipfs_kit_worker::{
        ProcessHandler, ProcessLimits, TaskContext, TaskHandler, TaskResult, WorkError,
        run_supervisor,
    };
}
