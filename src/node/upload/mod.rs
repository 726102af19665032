//! Incremental uploads: a client names a root, and the node asks it for the blocks that it lacks,
//! from the top down.
//!
//! Large content for the cluster passes through part by part. Invariants: the node trusts only
//! blocks that match their CIDs, and asks for a block only after its parent.
//! Start with [`Node::receive`].

mod base;
mod fill;
mod leases;
pub mod media_type;
mod restore;
mod session;
mod spread;
mod window;

use ipfs_kit_base::{Cid, HasKind, Kind, Role};
use ipfs_kit_cluster::Pool;
use ipfs_kit_datasets::Collection;
use ipfs_kit_ipfs::content::AddOptions;
use ipfs_kit_member::Cluster;
use ipfs_kit_net::Audience;
use ipfs_kit_store::pins::HoldGuard;

pub(super) use leases::lease_owner;
pub use session::{Sessions, Step, Supplier};

use self::fill::{Filler, Wanted};
use super::Node;

/// Parts are sized so that at least this many fit into the node's storage.
const PARTS_PER_CAPACITY: u64 = 16;
const MIN_PART_BYTES: u64 = 1 << 20;

type Result<T, E = UploadError> = std::result::Result<T, E>;

#[derive(Debug)]
pub struct UploadError {
    pub kind: Kind,
    pub message: String,
}

impl UploadError {
    pub fn new(kind: Kind, message: impl Into<String>) -> UploadError {
        UploadError {
            kind,
            message: message.into(),
        }
    }
}

impl<E: HasKind> From<E> for UploadError {
    fn from(error: E) -> Self {
        UploadError::new(error.kind(), error.to_string())
    }
}

/// A client's request to upload a DAG.
pub struct Upload {
    pub root: Cid,
    /// The size of the DAG, as the client declares it.
    pub bytes: u64,
    pub options: AddOptions,
    /// Set if the cluster is to keep the content, and this node need not.
    pub pool: Option<Pool>,
    /// An earlier root of the same files.
    pub base: Option<Cid>,
    /// The dataset or model of which the content becomes a version.
    pub version_of: Option<(Collection, String)>,
    /// The peers that are told of the root.
    pub audience: Audience,
}

/// How content passes through this node.
pub struct Streaming {
    part_bytes: u64,
    /// The largest DAG that the cluster can keep.
    pub room: u64,
}

/// The result of an upload.
pub enum Received {
    /// This node has all blocks.
    Whole(HoldGuard),
    /// The cluster keeps the root for `lease_owner`.
    Streamed {
        lease_owner: String,
        warnings: Vec<String>,
    },
}

impl Node {
    /// Decides whether content of `bytes` passes through in parts. `None` if this node stores it
    /// whole, as it does for its own pin whenever it has the space.
    pub async fn streaming(
        &self,
        bytes: u64,
        pool: Option<Pool>,
        is_pinned: bool,
    ) -> Result<Option<Streaming>> {
        let Some((cluster, pool)) = self.as_member().zip(pool) else {
            return Ok(None);
        };
        if bytes <= 2 * MIN_PART_BYTES {
            return Ok(None);
        }
        let Some(limits) = Box::pin(cluster.part_limits(pool)).await? else {
            return Ok(None);
        };

        let prefers_whole = is_pinned || bytes <= limits.whole_pin() || !limits.can_share;
        if prefers_whole && self.has_space_for(bytes).await {
            return Ok(None);
        }

        let share = self.repo().blocks().capacity().unwrap_or(u64::MAX) / PARTS_PER_CAPACITY;
        let part_bytes = limits
            .part_bytes
            .min(1 << share.max(MIN_PART_BYTES).ilog2());
        Ok(Some(Streaming {
            part_bytes,
            room: limits.room,
        }))
    }

    /// Completes a DAG, on this node or in the cluster.
    pub async fn receive(&self, upload: &Upload, supplier: &mut Supplier) -> Result<Received> {
        let &Upload {
            root,
            bytes,
            pool,
            ref options,
            ..
        } = upload;
        let streaming = if options.pin && self.content().is_complete(root).await? {
            None
        } else {
            self.streaming(bytes, pool, options.pin).await?
        };

        let wanted = Wanted {
            cid: root,
            bytes,
            base: Box::pin(base::of_upload(self, upload)).await,
        };
        let is_spare =
            streaming.is_some() || (self.as_member().is_some() && upload.version_of.is_some());
        let mut filler = Filler::new(self, supplier, is_spare);
        if let Some((cluster, streaming)) = self.as_member().zip(streaming) {
            return Box::pin(spread::stream(
                filler,
                cluster,
                upload,
                wanted,
                streaming.part_bytes,
            ))
            .await;
        }

        let hold = self.content().hold(root).await?;
        Box::pin(filler.fill(wanted)).await?;

        let mut content = self.content().clone();
        if is_spare {
            content = content.for_cluster();
        }
        if upload.audience == Audience::Members {
            content = content.for_members();
        }
        content.commit_supplied(root, options).await?;
        Ok(Received::Whole(hold))
    }

    /// The cluster, if this node is one of its masters or workers.
    pub fn as_member(&self) -> Option<&Cluster> {
        let cluster = &self.online().ok()?.cluster;
        cluster
            .membership()
            .is_some_and(|member| member.role != Role::Leecher)
            .then_some(cluster)
    }

    /// Whether `bytes` more fit into the storage, after reclaiming spare blocks if that may
    /// help.
    async fn has_space_for(&self, bytes: u64) -> bool {
        let blocks = self.repo().blocks();
        let Some(capacity) = blocks.capacity() else {
            return true;
        };

        // A sixteenth more for the blocks' record headers.
        let needed = bytes.saturating_add(bytes / 16);
        if blocks.free_bytes() < needed && needed <= capacity {
            blocks.request_space(needed).await;
        }
        blocks.free_bytes() >= needed
    }
}
