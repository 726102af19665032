//! Reads and extends the table of datasets and models.

use crate::base::Kind;
use crate::cluster::link::{
    REQUEST_TIMEOUT, RpcRequest, RpcResponse, registry_messages::RegistryRequest, unexpected,
};
use crate::cluster::{Cluster, ClusterError};

pub use crate::cluster::link::registry_messages::RegistryPage;
pub use crate::cluster::state::registry::{Append, Position};

impl Cluster {
    /// The rows that follow `after`, with every change that was acknowledged before.
    #[doc(hidden)]
    pub async fn registry_page(&self, after: Position) -> Result<RegistryPage, ClusterError> {
        match self.ask_registry(RegistryRequest::Read(after)).await {
            Ok(RpcResponse::Registry(page)) => Ok(page),
            Ok(_) => Err(unexpected(self.link()?.peer)),
            Err(ClusterError::Outdated { .. }) => Ok(RegistryPage::Upgrading),
            Err(error) => Err(error),
        }
    }

    /// Appends to the table. Returns false, and changes nothing, if another change came first.
    #[doc(hidden)]
    pub async fn append_to_registry(&self, append: Append) -> Result<bool, ClusterError> {
        match self
            .ask_registry(RegistryRequest::Append(Box::new(append)))
            .await
        {
            Ok(RpcResponse::Done) => Ok(true),
            Ok(_) => Err(unexpected(self.link()?.peer)),
            Err(ClusterError::Refused {
                kind: Kind::Conflict,
                ..
            }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn ask_registry(&self, request: RegistryRequest) -> Result<RpcResponse, ClusterError> {
        let link = self.link()?;
        Box::pin(link.wait_for_leader(RpcRequest::Registry(request), REQUEST_TIMEOUT)).await
    }
}
