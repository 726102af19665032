//! Sets up the deny lists and the HTTP services of a node, and lets routing ask the cluster.

use std::{path::PathBuf, sync::Arc};

use futures::future::BoxFuture;

use ipfs_kit_base::{
    Cid, Tasks,
    deny::{DenyList, Unreadable},
};
use ipfs_kit_config::{Config, ConfigError, Retrieval, autoconf::PublicHosts};
use ipfs_kit_ipfs::{
    names::Names,
    routing::{
        Routing,
        http::HttpRouting,
        placement::{Locator, PlacedPart, Placement},
    },
};
use ipfs_kit_member::Cluster;
use ipfs_kit_net::{Connectivity, Net, Publicity};
use ipfs_kit_store::Repo;

use super::{Node, NodeError, Online};

/// The repo's folder of deny lists, as Kubo names it.
const DENY_FOLDER: &str = "denylists";

/// Reads and watches the deny lists. An offline node serves no peers, so it skips them unless
/// folders are configured.
pub(super) async fn deny_list(
    retrieval: &Retrieval,
    is_offline: bool,
    repo: &Repo,
    tasks: &Tasks,
) -> Result<DenyList, NodeError> {
    if is_offline && retrieval.deny_folders.is_empty() {
        return Ok(DenyList::default());
    }

    let mut folders = retrieval.deny_folders.clone();
    folders.push(repo.dir().join(DENY_FOLDER));
    DenyList::watch(folders, tasks)
        .await
        .map_err(|Unreadable { file, reason }| ConfigError::File { file, reason }.into())
}

/// Sets up the delegated routers and the fallback gateways.
pub(super) fn http(
    retrieval: &Retrieval,
    connectivity: &Connectivity,
    hosts: &PublicHosts,
    repo: &Repo,
    net: &Net,
    routing: &Routing,
) -> Result<HttpRouting, NodeError> {
    let mut options = retrieval.http_options(connectivity, hosts)?;
    options.ca_file = ca_file(retrieval, repo);

    HttpRouting::new(net.clone(), routing.clone(), options).map_err(|error| {
        ConfigError::Setting {
            reason: format!("retrieval.ca_file: {error}"),
        }
        .into()
    })
}

/// The path of `retrieval.ca_file`.
pub(super) fn ca_file(retrieval: &Retrieval, repo: &Repo) -> Option<PathBuf> {
    let file = retrieval.ca_file.as_ref()?;
    Some(Config::new(repo.dir()).path(file, std::env::var_os("HOME")))
}

/// Lets `names` use the current delegated routers.
pub(super) fn set_routers(names: &Names, online: Option<&Online>) {
    let routers = online
        .into_iter()
        .flat_map(|online| online.exchange.http().routers());
    let general = routers.filter(|router| router.is_general());
    names.set_routers(general.map(|router| router as Arc<_>).collect());
}

/// Tells routing which members of the cluster store a CID.
pub(super) struct ClusterLocator(pub Cluster);

impl Locator for ClusterLocator {
    fn is_member(&self) -> bool {
        self.0.watch_role().borrow().is_some()
    }

    fn locate(&self, cid: Cid) -> BoxFuture<'_, Option<Placement>> {
        Box::pin(async move {
            let location = self.0.locate(cid).await.ok()?;
            let parts = location.parts.into_iter().map(|located| PlacedPart {
                root: located.part.root,
                links: located.part.first..located.part.first.saturating_add(located.part.count),
                peers: located.peers,
                is_spread: located.is_spread,
            });
            Some(Placement {
                peers: location.peers,
                pin: location.above.last().copied(),
                parts: parts.collect(),
            })
        })
    }

    fn publicity(&self, roots: Vec<Cid>) -> BoxFuture<'_, Option<Vec<Publicity>>> {
        Box::pin(async move { self.0.publicity(roots).await.ok() })
    }
}

impl Node {
    /// The content that this node neither fetches nor serves.
    pub fn deny_list(&self) -> &DenyList {
        &self.inner.deny
    }
}
