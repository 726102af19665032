//! This node's privacy before, during and after a membership.

use std::path::Path;

use futures::future::BoxFuture;

use crate::base::PeerId;
use crate::cluster::local::{Dependencies, member_file, privacy_marks};
use crate::cluster::{Cluster, ClusterError, ClusterId};
use crate::net::Privacy;

impl Cluster {
    /// The privacy with which the node of the repo at `dir` starts.
    #[doc(hidden)]
    pub fn privacy_on_disk(dir: &Path) -> Privacy {
        privacy_marks::load(dir)
    }

    /// Applies the node's own setting `cluster.private`, which counts only outside a cluster.
    #[doc(hidden)]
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

    #[doc(hidden)]
    pub fn privacy(&self) -> Privacy {
        self.inner.parts.net.filter().privacy()
    }

    /// Raises this node's privacy to at least this level. A cluster gets the privacy of its
    /// founder.
    #[doc(hidden)]
    pub fn raise_privacy(&self, privacy: Privacy) -> Result<(), ClusterError> {
        let Dependencies { net, repo, .. } = &self.inner.parts;
        privacy_marks::apply(net, repo.dir(), self.privacy().max(privacy))
    }

    /// Opens the topics of a node that is not private, unless it joins its former cluster again.
    pub(in crate::cluster) fn reset_topics(
        &self,
        next: Option<ClusterId>,
    ) -> Result<(), ClusterError> {
        let Dependencies { net, repo, .. } = &self.inner.parts;
        let former = member_file::load(repo.dir())?.map(|file| file.cluster);
        if self.privacy() != Privacy::Topics || (next.is_some() && next == former) {
            return Ok(());
        }
        privacy_marks::apply(net, repo.dir(), Privacy::Open)
    }

    /// Warnings about the ways in which this member's content could leak.
    #[doc(hidden)]
    pub fn privacy_warnings(&self) -> Vec<String> {
        self.services()
            .map(|services| services.roster.warnings())
            .unwrap_or_default()
    }

    /// Whether this member admits only its masters, because no leader has named the others yet.
    #[doc(hidden)]
    pub fn awaits_roster(&self) -> bool {
        self.services()
            .is_ok_and(|services| services.roster.is_waiting())
    }

    /// Whether the links that `peer` has signed count: it is a member, whether or not it runs.
    #[doc(hidden)]
    pub fn accepts_links_of(&self, peer: PeerId) -> BoxFuture<'_, Result<bool, ClusterError>> {
        Box::pin(async move {
            match self.services() {
                Ok(services) => services.roster.is_author(peer).await,
                Err(_) => Ok(false),
            }
        })
    }

    /// The connected members of earlier releases, which serve content to any peer.
    #[doc(hidden)]
    pub fn outdated_members(&self) -> Vec<PeerId> {
        self.services()
            .map(|services| services.roster.outdated_members())
            .unwrap_or_default()
    }
}
