//! The cluster's API tokens.

use crate::cluster::{Cluster, ClusterError, api_tokens::ApiTokens};

impl Cluster {
    /// The API tokens that all members accept; fails without a membership.
    pub(crate) fn api_tokens(&self) -> Result<ApiTokens, ClusterError> {
        self.link().map(ApiTokens)
    }
}
