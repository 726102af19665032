//! The cluster's API tokens.

use ipfs_kit_cluster::{ClusterError, api_tokens::ApiTokens};

use crate::Cluster;

impl Cluster {
    /// The API tokens that all members accept; fails without a membership.
    pub fn api_tokens(&self) -> Result<ApiTokens, ClusterError> {
        self.link().map(ApiTokens)
    }

    /// For a node without a running membership: fails if it has one on disk, as it does during a
    /// role switch.
    pub fn check_not_between_roles(&self) -> Result<(), ClusterError> {
        match Cluster::role_on_disk(self.inner.parts.repo.dir()) {
            Ok(Some(_)) => Err(ClusterError::Busy {
                what: "this member is starting or switching its role",
            }),
            _ => Ok(()),
        }
    }
}
