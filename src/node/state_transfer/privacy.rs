//! Keeps imported content from outsiders if it is of a private node or a private network.

use ipfs_kit_cluster::ClusterError;
use ipfs_kit_ipfs::content::repo_transfer::ExportFolder;
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Privacy;

use super::{Item, PartError, file::StateReader, omissions::SWARM_KEY};
use crate::Node;

/// The omission by which an export of 0.2.0 or 0.3.0 says that it is private.
const PRIVATE_OMISSION: &str = "that this node is private";

/// Who could read some content at its source.
#[derive(Clone, Copy)]
pub(super) enum Readers {
    Anyone,
    /// The nodes that have the source's `swarm.key`.
    KeyHolders,
    Members,
}

/// An export whose mode cannot be read counts as private.
pub(super) async fn readers_of(export: &ExportFolder) -> Readers {
    read_mode(export).await.unwrap_or(Readers::Members)
}

async fn read_mode(export: &ExportFolder) -> Result<Readers, PartError> {
    let state = match export.state() {
        Some(state) => state,
        None if export.is_public_without_state() => return Ok(Readers::Anyone),
        None => return Ok(Readers::Members),
    };

    let mut readers = Readers::Anyone;
    let mut reader = StateReader::new(state);
    while let Some(item) = reader.next().await? {
        match item {
            Item::Mode {
                is_private: true, ..
            } => return Ok(Readers::Members),
            Item::Mode {
                has_swarm_key: true,
                ..
            } => return Ok(Readers::KeyHolders),
            Item::Mode { .. } => return Ok(Readers::Anyone),
            Item::Omitted(omission) if omission.what == PRIVATE_OMISSION => {
                return Ok(Readers::Members);
            }
            Item::Omitted(omission) if omission.what == SWARM_KEY => readers = Readers::KeyHolders,
            _ => {}
        }
    }
    Ok(readers)
}

impl Node {
    /// Keeps content that only `readers` could read from others. Returns a note if this node has
    /// changed for that.
    pub(super) async fn prepare_for(
        &self,
        readers: Readers,
    ) -> Result<Option<String>, ClusterError> {
        match readers {
            Readers::Anyone => Ok(None),
            Readers::KeyHolders if self.has_swarm_key() => Ok(None),
            Readers::KeyHolders | Readers::Members => self.prepare_for_private_content().await,
        }
    }

    /// Makes a node without a cluster private, and returns a note that says so. A public cluster
    /// refuses the content. Where `cluster.private` is false, the node stays as it is.
    pub async fn prepare_for_private_content(&self) -> Result<Option<String>, ClusterError> {
        if self.is_private() {
            return Ok(None);
        }

        let dir = self.repo().dir();
        let cluster = self.online().ok().map(|online| &online.cluster);
        match (cluster, Cluster::role_on_disk(dir)?) {
            (Some(cluster), Some(_)) => {
                return cluster.admit_private_content().await.map(|()| None);
            }
            (None, Some(_)) => return Err(Cluster::refusal_of_private_content()),
            (Some(cluster), None) if cluster.founding_privacy() < Privacy::Private => {
                return Ok(None);
            }
            (Some(cluster), None) => cluster.raise_privacy(Privacy::Private)?,
            (None, None) => Cluster::preset_privacy(dir, true)?,
        }

        Ok(Some(
            "the content is of a private node or network, or its source does not tell, so this node \
             is private too, and serves no outsider; to publish all its content, run `ipfs-kit \
             config set cluster.private false`"
                .into(),
        ))
    }
}
