//! This node's privacy before, during and after a membership.

use std::{path::Path, time::Duration};

use futures::future::BoxFuture;

use ipfs_kit_base::{Cid, PeerId};
use ipfs_kit_cluster::{
    ClusterError, ClusterId,
    link::ask,
    local::{Dependencies, member_file, privacy_marks},
};
use ipfs_kit_net::{Privacy, Publicity};

use crate::Cluster;

/// A reader of public content waits this long for a leader that does not answer.
const PUBLICITY_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// The privacy with which the node of the repo at `dir` starts.
    pub fn privacy_on_disk(dir: &Path) -> Privacy {
        privacy_marks::load(dir)
    }

    /// Applies the node's own setting `cluster.private`, which counts only outside a cluster.
    pub fn preset_privacy(dir: &Path, is_private: bool) -> Result<(), ClusterError> {
        if member_file::load(dir)?.is_some() {
            return Ok(());
        }

        let privacy = if is_private {
            Privacy::Private
        } else {
            Privacy::Open
        };
        privacy_marks::save(dir, privacy)
    }

    pub fn privacy(&self) -> Privacy {
        self.inner.parts.net.filter().privacy()
    }

    /// Raises this node's privacy to at least this level. A cluster gets the privacy of its
    /// founder.
    pub fn raise_privacy(&self, privacy: Privacy) -> Result<(), ClusterError> {
        let Dependencies { net, repo, .. } = &self.inner.parts;
        privacy_marks::apply(net, repo.dir(), self.privacy().max(privacy))
    }

    /// The privacy of a cluster that this node founds, unless the caller chooses one.
    pub fn founding_privacy(&self) -> Privacy {
        self.privacy().max(self.inner.parts.founding_privacy)
    }

    /// Lets this node join or found another cluster with the content of its former private one.
    pub fn bring_content_from(&self, former: ClusterId) {
        *self.inner.brings_from.lock() = Some(former);
    }

    /// The private cluster whose content this node has, and must not bring into another.
    pub(crate) fn confining_cluster(&self) -> Result<Option<ClusterId>, ClusterError> {
        let former = privacy_marks::private_cluster(self.inner.parts.repo.dir())?;
        Ok(former.filter(|former| Some(*former) != *self.inner.brings_from.lock()))
    }

    /// Whether outsiders may learn of each root.
    pub async fn publicity(&self, roots: Vec<Cid>) -> Result<Vec<Publicity>, ClusterError> {
        let call = ask::PublicityOf(roots);
        self.link()?.ask_leader(call, PUBLICITY_TIMEOUT).await
    }

    /// Opens the topics of a node that is not private, unless it joins its former cluster again.
    pub(crate) fn reset_topics(&self, next: Option<ClusterId>) -> Result<(), ClusterError> {
        let Dependencies { net, repo, .. } = &self.inner.parts;
        let former = member_file::load(repo.dir())?.map(|file| file.cluster);
        if self.privacy() != Privacy::Topics || (next.is_some() && next == former) {
            return Ok(());
        }
        privacy_marks::apply(net, repo.dir(), Privacy::Open)
    }

    /// Warnings about the ways in which this member's content could leak.
    pub fn privacy_warnings(&self) -> Vec<String> {
        self.services()
            .map(|services| services.roster.warnings())
            .unwrap_or_default()
    }

    /// Whether this member admits only its masters, because no leader has named the others yet.
    pub fn awaits_roster(&self) -> bool {
        self.services()
            .is_ok_and(|services| services.roster.is_waiting())
    }

    /// Whether the links that `peer` has signed count: it is a member, whether or not it runs.
    pub fn accepts_links_of(&self, peer: PeerId) -> BoxFuture<'_, Result<bool, ClusterError>> {
        Box::pin(async move {
            match self.services() {
                Ok(services) => services.roster.is_author(peer).await,
                Err(_) => Ok(false),
            }
        })
    }

    /// The connected members that are older than the previous release.
    pub fn outdated_members(&self) -> Vec<PeerId> {
        self.services()
            .map(|services| services.roster.outdated_members())
            .unwrap_or_default()
    }
}
