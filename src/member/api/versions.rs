//! Reads and extends the table of datasets and models.

use ipfs_kit_base::Kind;
use ipfs_kit_cluster::{ClusterError, link::ask};

use crate::Cluster;

pub use ipfs_kit_cluster::link::registry_messages::RegistryPage;
pub use ipfs_kit_cluster::state::registry::{Append, Position};

impl Cluster {
    /// The rows that follow `after`, with every change that was acknowledged before.
    pub async fn registry_page(&self, after: Position) -> Result<RegistryPage, ClusterError> {
        self.ask(ask::ReadRegistry(after)).await
    }

    /// Appends to the table. Returns false, and changes nothing, if another change came first.
    pub async fn append_to_registry(&self, append: Append) -> Result<bool, ClusterError> {
        match self.ask(ask::AppendToRegistry(Box::new(append))).await {
            Ok(()) => Ok(true),
            Err(ClusterError::Refused {
                kind: Kind::Conflict,
                ..
            }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
