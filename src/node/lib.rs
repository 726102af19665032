//! The embedded [`Node`]: starts all services in the order of the layers, and stops them together.
//!
//! Used by the HTTP API, the command line and programs that embed a node. Invariants: a [`Node`] is
//! complete once built (an offline one returns an error for the network), and [`Node::stop`] ends
//! all services within its time limit. Start reading at [`Node::builder`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod autoconf;
pub mod backup;
mod bootstrap;
mod builder;
mod cluster_needs;
mod cluster_settings;
mod dht_store;
pub mod diagnostics;
mod error;
pub mod events;
mod extensions;
mod filters;
mod job;
mod metadata;
pub mod pinning;
pub mod plugins;
pub mod ports;
mod reprovide;
mod retrieval;
pub mod share;
pub mod state_transfer;
mod storage_limit;
mod subscriptions;
mod tasks;
mod tiering;
pub mod upload;

use std::{sync::Arc, time::Duration};

use tokio::sync::{Semaphore, watch};

use ipfs_kit_base::{Multiaddr, PeerId, Tasks, deny::DenyList, time};
use ipfs_kit_cluster::{ClusterError, Token};
use ipfs_kit_config::{Config, Join, Storage, settings::Search};
use ipfs_kit_ipfs::{content::Content, exchange::Exchange, names::Names, routing::Routing};
use ipfs_kit_member::Cluster;
use ipfs_kit_metadata::Metadata;
use ipfs_kit_net::{Connectivity, Net};
use ipfs_kit_store::Repo;

pub use builder::NodeBuilder;
pub use error::NodeError;
pub use job::{FailedTask, Job, JobError, JobOutput, JobProgress};
pub use metadata::MetadataSpace;

use crate::pinning::Pinning;

/// How long a node may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a stopping node may take to flush the files tree (MFS).
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The most tasks that all streams together submit at once. Each takes about 9 KiB meanwhile.
const MAX_SUBMISSIONS: usize = 8_000;

/// An IPFS node in this process. Cheap to clone; all clones are the same node. Its services run,
/// and keep the repo locked, until [`Node::stop`]: dropping it does not end them.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    config: Config,
    repo: Repo,
    content: Content,
    metadata: Metadata,
    tiering: tiering::Tiering,
    names: Names,
    pinning: Option<Arc<Pinning>>,
    extensions: extensions::Extensions,
    settings_search: Option<Search>,
    tasks: Tasks,
    online: Option<Online>,
    subscriptions: Option<subscriptions::Subscriptions>,
    notices: Vec<String>,
    connectivity: Connectivity,
    deny: DenyList,
    autoconf: autoconf::AutoConf,
    /// Held while the file of bootstrap peers or of address filters changes.
    bootstrap_lock: parking_lot::Mutex<()>,
    jobs: Option<ipfs_kit_jobs::Jobs>,
    storage: watch::Sender<Storage>,
    /// A permit for each task that a stream may be submitting.
    submission_turns: Arc<Semaphore>,
}

/// The services of a node with a network.
pub struct Online {
    /// The network.
    pub net: Net,
    /// Provider search and announcements.
    pub routing: Routing,
    /// Bitswap.
    pub exchange: Exchange,
    /// The cluster.
    pub cluster: Cluster,
}

impl Node {
    pub fn submission_turns(&self) -> Arc<Semaphore> {
        self.inner.submission_turns.clone()
    }

    /// Returns a builder with the default settings.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }

    /// The configuration.
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// Notes for the operator about the configured task handlers.
    pub async fn handler_notes(&self) -> Vec<ipfs_kit_worker::HandlerNote> {
        let Some(ipfs_kit_jobs::Jobs { runner, .. }) = &self.inner.jobs else {
            return Vec::new();
        };
        runner.handler_notes().await
    }

    /// Where the settings file is looked for; only in the repo, unless the command line has started
    /// the node.
    pub fn settings_search(&self) -> Search {
        let repo = || self.repo().dir().to_owned();
        let in_repo = || Search {
            here: repo(),
            repo: Some(repo()),
            system: repo(),
            ..Search::default()
        };
        self.inner.settings_search.clone().unwrap_or_else(in_repo)
    }

    /// The repo.
    pub fn repo(&self) -> &Repo {
        &self.inner.repo
    }

    /// Content of the repo and, when online, of the network.
    pub fn content(&self) -> &Content {
        &self.inner.content
    }

    /// The metadata records of this node and other members.
    pub fn metadata(&self) -> &Metadata {
        &self.inner.metadata
    }

    /// Pin requests and followed names; [`NodeError::Offline`] without a network.
    pub fn pinning(&self) -> Result<&Pinning, NodeError> {
        self.inner
            .pinning
            .as_deref()
            .ok_or_else(|| NodeError::Offline {
                repo: self.inner.config.repo.clone(),
            })
    }

    /// IPNS names with their keys, and DNSLink.
    pub fn name_service(&self) -> &Names {
        &self.inner.names
    }

    /// The peer id.
    pub fn peer_id(&self) -> PeerId {
        self.inner.repo.keypair().public().to_peer_id()
    }

    /// The background tasks.
    pub fn tasks(&self) -> &Tasks {
        &self.inner.tasks
    }

    /// The services that need a network; [`NodeError::Offline`] when the node has none.
    pub fn online(&self) -> Result<&Online, NodeError> {
        self.inner
            .online
            .as_ref()
            .ok_or_else(|| NodeError::Offline {
                repo: self.inner.config.repo.clone(),
            })
    }

    /// The listen addresses of the swarm, without `/p2p/…`; empty without a network.
    pub fn swarm_addresses(&self) -> Vec<Multiaddr> {
        self.inner
            .online
            .as_ref()
            .map(|o| o.net.peers().listen_addrs())
            .unwrap_or_default()
    }

    /// Messages for the operator about the start, such as a port in use.
    pub fn notices(&self) -> &[String] {
        &self.inner.notices
    }

    /// Joins a cluster; a member of the token's cluster keeps its role, unless it was removed while
    /// it was off. Fails within ten seconds; a removed master takes ten more to end its old
    /// membership.
    pub async fn join(&self, join: &Join) -> Result<(), NodeError> {
        let cluster = &self.online()?.cluster;
        let token: Token = join.token.trim().parse().map_err(ClusterError::Token)?;

        cluster.follow_key_to(token.cluster).await;
        let ids = cluster.ids();
        if let Some(member) = cluster.membership() {
            if member.cluster != token.cluster && !ids.contains(&token.cluster) {
                return Err(NodeError::OtherCluster {
                    role: member.role,
                    cluster: member.cluster.to_string(),
                });
            }

            let contacted = if join.addresses.is_empty() {
                Ok(())
            } else {
                cluster.meet(join.addresses.clone()).await
            };
            if !cluster.was_removed().await {
                let requested = join.role.unwrap_or(token.role);
                if requested == member.role {
                    info!(role = %requested, "already a member of this cluster");
                } else {
                    warn!(
                        "this node is already a {} and keeps that role; to change it, run \
                         `ipfs-kit cluster set-role {} {requested}` on a master",
                        member.role,
                        self.peer_id()
                    );
                }
                if let Err(error) = contacted {
                    warn!(%error, "found no member of this cluster at the join addresses");
                }
                return Ok(());
            }
        }

        let role = join.role.unwrap_or(token.role);
        cluster
            .join_unless_returning(join.addresses.clone(), &token, role)
            .await?;
        self.apply_storage_limit()
    }

    /// The setting `storage.max`, which the cluster may change while the node runs.
    pub fn storage_max(&self) -> Option<u64> {
        self.inner.storage.borrow().max
    }

    /// Applies the storage limit of this node's current role.
    pub fn apply_storage_limit(&self) -> Result<(), NodeError> {
        let storage = self.inner.storage.borrow().clone();
        storage_limit::apply(&storage, &self.inner.repo)
    }

    /// [Finishes the running tasks](Node::finish_tasks), and stops all services; false when those did
    /// not end within four seconds. Work that they left on a blocking thread keeps the repo locked
    /// until it is done; [`NodeBuilder::start`] waits up to four seconds for that.
    pub async fn stop(&self) -> bool {
        let began = time::now();
        Box::pin(self.finish_tasks()).await;
        if let Some(online) = &self.inner.online {
            online.cluster.hand_over().await;
        }
        self.tiering().finish().await;
        let ended = self.inner.tasks.shutdown(STOP_TIMEOUT).await;

        let files = self.inner.content.files();
        match tokio::time::timeout(FLUSH_TIMEOUT, files.settle()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                warn!(%error, "failed to flush the files tree; unflushed changes are lost")
            }
            Err(_) => {
                warn!("timed out flushing the files tree; unflushed changes are lost")
            }
        }

        let pins = self.inner.repo.pins();
        if pins.has_unsaved_lists()
            && let Err(error) = pins.save_lists().await
        {
            warn!(%error, "failed to save the list of recently added roots");
        }

        let services_ms = began.elapsed().as_millis() as u64;
        self.inner.repo.close().await;
        let whole_ms = began.elapsed().as_millis() as u64;
        info!(ended, services_ms, whole_ms, "stopped");
        ended
    }
}

/// The entry points of this crate's targets in `fuzz/`.
#[cfg(any(fuzzing, test))]
pub const FUZZ_TARGETS: &[ipfs_kit_base::fuzz::Target] = &[("events", events::fuzz)];

#[test]
fn every_corpus_is_replayed() {
    test_support::replay_corpora(FUZZ_TARGETS);
}
