//! [`Window`]: the parts that this node holds until the cluster has copied them. It makes an upload
//! wait for space.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use ipfs_kit_base::{Cid, Kind, retry::is_transient, time};
use ipfs_kit_cluster::PinStatus;
use ipfs_kit_member::Cluster;
use ipfs_kit_store::pins::SpareReason;

use super::{Result, UploadError};
use crate::Node;

/// Uncopied parts take at most this share of the node's capacity, and at most these bytes.
const CAPACITY_DIVISOR: u64 = 4;
const MAX_BYTES: u64 = 16 << 30;
const MAX_PARTS: usize = 256;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long the leader gets to replace a failed holder of a part that has its minimum of copies.
const SUBSTITUTE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a part may stay below its minimum of copies while no member is copying it.
const MINIMUM_TIMEOUT: Duration = Duration::from_secs(30);
/// Members that are copying get this long, and the time that the window takes at the lowest rate.
const COPY_TIMEOUT: Duration = Duration::from_secs(120);
const MIN_BYTES_PER_SECOND: u64 = 256 << 10;

struct Uncopied {
    root: Cid,
    bytes: u64,
    since: Instant,
}

pub(super) struct Window<'a> {
    node: &'a Node,
    cluster: &'a Cluster,
    parts: VecDeque<Uncopied>,
    /// Parts below their target of copies, which this node keeps while it has the space.
    weak: Vec<Cid>,
    /// The fewest copies of such a part, and its target.
    weakest: Option<(usize, u32)>,
}

impl<'a> Window<'a> {
    pub(super) fn new(node: &'a Node, cluster: &'a Cluster) -> Self {
        Window {
            node,
            cluster,
            parts: VecDeque::new(),
            weak: Vec::new(),
            weakest: None,
        }
    }

    pub(super) fn push(&mut self, root: Cid, bytes: u64) {
        self.parts.push_back(Uncopied {
            root,
            bytes,
            since: time::now(),
        });
    }

    /// Waits until a part of this size may be stored. If nothing helps, storing it reports the lack
    /// of space.
    pub(super) async fn admit(&mut self, bytes: u64) -> Result<()> {
        let capacity = self.node.repo().blocks().capacity().unwrap_or(u64::MAX);
        let limit = (capacity / CAPACITY_DIVISOR)
            .min(MAX_BYTES)
            .saturating_sub(bytes);
        while self.bytes() > limit || self.parts.len() >= MAX_PARTS {
            self.settle_oldest().await?;
        }

        // Twice the size, as small blocks take more than their bytes.
        while !self.node.has_space_for(bytes.saturating_mul(2)).await {
            if self.parts.is_empty() && self.weak.is_empty() {
                break;
            }
            self.drain().await?;
            self.give_up_weak().await?;
            self.cluster.settle_uploads().await?;
        }
        Ok(())
    }

    /// Waits for the copies of all parts.
    pub(super) async fn drain(&mut self) -> Result<()> {
        while !self.parts.is_empty() {
            self.settle_oldest().await?;
        }
        Ok(())
    }

    pub(super) fn warning(&self) -> Option<String> {
        let (complete, target) = self.weakest?;
        Some(format!(
            "some parts got only {complete} of {target} copies; see `ipfs-kit cluster status`"
        ))
    }

    fn bytes(&self) -> u64 {
        self.parts
            .iter()
            .map(|part| part.bytes)
            .fold(0, u64::saturating_add)
    }

    /// Waits for the copies of the oldest part, and removes it from the window.
    async fn settle_oldest(&mut self) -> Result<()> {
        let timeout =
            COPY_TIMEOUT + Duration::from_secs(self.bytes().min(MAX_BYTES) / MIN_BYTES_PER_SECOND);
        let Some(part) = self.parts.pop_front() else {
            return Ok(());
        };

        let status = self.wait_for_copies(&part, timeout).await?;
        if status.complete() < status.target as usize {
            self.weak.push(part.root);
            let copies = (status.complete(), status.target);
            self.weakest = Some(self.weakest.map_or(copies, |weakest| weakest.min(copies)));
        }
        Ok(())
    }

    /// Fails unless the part gets its minimum of copies.
    async fn wait_for_copies(&self, part: &Uncopied, timeout: Duration) -> Result<PinStatus> {
        let began = time::now();
        let mut last_activity = part.since;

        loop {
            let is_late = began.elapsed() >= timeout;
            match Box::pin(self.cluster.pin_status(part.root)).await {
                Ok(Some(status)) if status.complete() >= status.target.max(1) as usize => {
                    return Ok(status);
                }
                Ok(Some(status)) if status.is_being_copied() && !is_late => {
                    last_activity = time::now()
                }
                Ok(Some(status)) if has_minimum(&status) => {
                    // A cluster may have fewer members than the target.
                    let all_have_it = status.replicas.iter().all(|copy| copy.is_pinned());
                    if all_have_it || part.since.elapsed() >= SUBSTITUTE_TIMEOUT {
                        return Ok(status);
                    }
                }
                Ok(Some(status))
                    if is_late || last_activity.max(began).elapsed() >= MINIMUM_TIMEOUT =>
                {
                    return Err(too_few_copies(status));
                }
                Ok(Some(_)) => {}
                Ok(None) => {
                    return Err(UploadError::new(
                        Kind::Conflict,
                        "the pins of this upload were removed",
                    ));
                }
                Err(error) => {
                    if !is_transient(&error)
                        || last_activity.max(began).elapsed() >= MINIMUM_TIMEOUT
                    {
                        return Err(error.into());
                    }
                }
            }
            tokio::time::sleep((began.elapsed() / 8).clamp(POLL_INTERVAL, SUBSTITUTE_TIMEOUT))
                .await;
        }
    }

    /// Lets this node reclaim the parts that have their minimum of copies, but not their target.
    async fn give_up_weak(&mut self) -> Result<()> {
        let pins = self.node.repo().pins();
        let weak = std::mem::take(&mut self.weak);
        for root in &weak {
            // Another holder may have gone since.
            let status = Box::pin(self.cluster.pin_status(*root)).await?;
            if let Some(status) = status.filter(|status| !has_minimum(status)) {
                return Err(too_few_copies(status));
            }
        }

        let mut uploads = pins.uploads().await?;
        uploads.retain(|upload| weak.contains(&upload.root()));
        pins.release_uploads(&uploads).await?;
        for root in weak {
            pins.list_spare(root, SpareReason::Cached).await?;
        }
        pins.note_release();
        Ok(())
    }
}

pub(super) fn has_minimum(status: &PinStatus) -> bool {
    status.complete() >= status.min.max(1) as usize
}

fn too_few_copies(status: PinStatus) -> UploadError {
    let counts = format!(
        "{} of the {} copies that it needs",
        status.complete(),
        status.min.max(1)
    );
    let default_reason = if status.is_being_copied() {
        "members copy it too slowly"
    } else {
        "too few members are alive"
    };

    let failed = status.replicas.into_iter().find(|copy| copy.is_failed());
    let reason = failed.and_then(|copy| {
        Some(format!(
            "its holders cannot copy it; check whether the cluster is full with \
             `ipfs-kit cluster usage`. Member {} reports: {}",
            copy.peer, copy.reason?
        ))
    });
    UploadError::new(
        Kind::Conflict,
        format!(
            "a part has {counts}: {}",
            reason.as_deref().unwrap_or(default_reason)
        ),
    )
}
