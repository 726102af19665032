//! The disk space of members: refuses pins that fit nowhere, holds uploads until they are copied,
//! and collects garbage.

use std::{sync::atomic::Ordering, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream};
use tokio::time::timeout;

use ipfs_kit_base::{
    Cid, Codec, Kind, PeerId, Role, dag::outline::Fingerprint, units::format_size,
};
use ipfs_kit_cluster::{
    ClusterError,
    link::{Link, ask, round_trips},
    local::boot_ms,
    model::{refused, storage},
    state::{
        catalog::{Change, Entry, Owner},
        group::Pool,
    },
};
use ipfs_kit_pins::{needed, space};

use crate::Cluster;

pub(crate) use ipfs_kit_cluster::link::space_messages::{Collected, Verdicts};
pub use ipfs_kit_cluster::link::space_messages::{Needed, Verdict};

/// The roots of a call with more than this many are not measured; their holders refuse those that
/// do not fit.
const MAX_MEASURED_ROOTS: usize = 4;
/// How long a measurement waits for a root block.
const ROOT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long no root is measured after [`ROOT_TIMEOUT`] has expired, in milliseconds.
const MEASURE_COOLDOWN_MS: u64 = 60_000;
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const COLLECT_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// The pause between two checks that a collecting member still answers.
const PING_INTERVAL: Duration = Duration::from_secs(5);
pub(super) const CONCURRENT_CALLS: usize = 32;

impl Cluster {
    /// Awaits the `proposal` that pins `roots`, unless one of them fits on no member. The roots
    /// that this member stores are held as uploads, from before the proposal until the pins are
    /// replicated.
    pub(super) async fn pin_with_upload_holds(
        &self,
        roots: &[Cid],
        pool: Pool,
        proposal: BoxFuture<'_, Result<(), ClusterError>>,
    ) -> Result<(), ClusterError> {
        let link = self.link()?;
        if link.role == Role::Leecher {
            return proposal.await;
        }

        // Find the stored roots before measuring, which fetches root blocks. A replica that does
        // not fit would fill the disk if it were held as an upload.
        let mut stored = Vec::new();
        for root in roots {
            let is_inline = root.hash().code() == 0;
            let is_stored = !is_inline && link.repo.blocks().has(root).await.map_err(storage)?;
            if is_stored && !self.data().is_leftover(*root).await? {
                stored.push(*root);
            }
        }
        let _guards = self.data().guard(stored.clone()).await?;

        Box::pin(self.check_sizes(roots, pool)).await?;
        if stored.is_empty() {
            return proposal.await;
        }

        let uploads = link
            .repo
            .pins()
            .hold_uploads(&stored)
            .await
            .map_err(storage)?;
        proposal.await?;

        if let Err(error) = link.repo.pins().confirm_uploads(&uploads).await {
            warn!(%error, "failed to confirm uploads; they stay held until the leader does");
        }
        Ok(())
    }

    /// Refuses a root that is known to be larger than every member, and too large to be spread over
    /// them.
    async fn check_sizes(&self, roots: &[Cid], pool: Pool) -> Result<(), ClusterError> {
        let link = self.link()?;
        let Some(own_capacity) = link.repo.blocks().capacity() else {
            return Ok(());
        };
        if roots.len() > MAX_MEASURED_ROOTS {
            return Ok(());
        }

        let paused_until = &self.inner.measures_paused_until;
        for root in roots {
            if root.codec() == Codec::Raw.code() || boot_ms() < paused_until.load(Ordering::Relaxed)
            {
                continue;
            }
            let Ok(declared) = timeout(ROOT_TIMEOUT, self.data().declared_size(*root)).await else {
                paused_until.store(boot_ms() + MEASURE_COOLDOWN_MS, Ordering::Relaxed);
                continue;
            };

            if let Some(declared) = declared.filter(|declared| *declared > own_capacity)
                && let Ok(Some(refusal)) = timeout(
                    MEASURE_TIMEOUT,
                    Box::pin(self.too_large(*root, declared, pool)),
                )
                .await
            {
                return Err(refusal);
            }
        }
        Ok(())
    }

    /// The error for a root that fits nowhere; `None` if it fits, or if a member does not report
    /// its capacity.
    async fn too_large(&self, root: Cid, declared: u64, pool: Pool) -> Option<ClusterError> {
        let limits = self.part_limits(pool).await.ok()?;
        let room = limits
            .filter(|limits| declared > limits.whole_pin())
            .map_or(0, |limits| limits.room);
        if declared <= room {
            return None;
        }

        let link = &*self.link().ok()?;
        let members = self.status().await.ok()?.members;
        let calls = stream::iter(members).map(|member| capacity_of(link, member.peer));

        let mut answers = calls.buffer_unordered(CONCURRENT_CALLS);
        let mut largest = link.repo.blocks().capacity()?.max(room);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Some(capacity)) if capacity < declared => largest = largest.max(capacity),
                _ => return None,
            }
        }

        let size = self.data().size_above(root, largest).await?;
        let message = format!(
            "{root} is too large for this cluster: it has at least {}, and the members have room \
             for a pin of {}. Raise `storage.max`, or add workers",
            format_size(size),
            format_size(largest)
        );
        Some(refused(Kind::Conflict, message))
    }

    /// Whether the cluster can do without this node's blocks of `roots`. Outside a cluster all are
    /// unpinned.
    pub async fn verdicts(&self, roots: Vec<Cid>) -> Result<Verdicts, ClusterError> {
        if self.adopt_history_if_standalone().await? {
            return Ok(Verdicts {
                each: vec![Verdict::Unpinned; roots.len()],
                ..Verdicts::default()
            });
        }
        space::verdicts(&*self.link()?, roots).await
    }

    /// Which of these blocks the pins without a complete copy need.
    pub async fn needed_blocks(&self, blocks: &[Fingerprint]) -> Result<Needed, ClusterError> {
        needed::ask(&*self.link()?, blocks).await
    }

    /// Whether this node is connected to a master; on a master, to another one that leads.
    pub fn is_in_contact(&self) -> bool {
        self.link().is_ok_and(|link| {
            let mut masters = round_trips::connected_masters(&link);
            masters.any(|master| link.master.is_none() || link.leader() == Some(master))
        })
    }

    /// Ends the holds of the uploads whose pins are copied or removed. Returns whether others are
    /// being copied.
    pub async fn settle_uploads(&self) -> Result<bool, ClusterError> {
        let pins = self.inner.parts.repo.pins();
        let uploads = pins.uploads().await.map_err(storage)?;
        if uploads.is_empty() {
            return Ok(false);
        }

        if self.adopt_history_if_standalone().await? {
            pins.release_uploads(&uploads).await.map_err(storage)?;
            return Ok(false);
        }
        space::settle_uploads(&*self.link()?, uploads).await
    }

    /// Returns whether this node is in no cluster. If so, also ensures that the content from a
    /// former cluster is never reclaimed.
    async fn adopt_history_if_standalone(&self) -> Result<bool, ClusterError> {
        let repo = &self.inner.parts.repo;
        if self.link().is_ok() || Cluster::role_on_disk(repo.dir())?.is_some() {
            return Ok(false);
        }

        repo.pins()
            .adopt_history(None, false)
            .await
            .map_err(storage)?;
        Ok(true)
    }

    /// Collects garbage on all masters and workers; on masters only.
    pub async fn collect_garbage(
        &self,
    ) -> Result<Vec<(PeerId, Result<Collected, ClusterError>)>, ClusterError> {
        let link = &*self.link()?;
        link.master("collect garbage on all members")?;
        link.catch_up(CALL_TIMEOUT).await?;

        let members = self.status().await?.members;
        let calls = stream::iter(members)
            .map(|member| async move { (member.peer, collect_on(link, member.peer).await) });
        Ok(calls.buffered(CONCURRENT_CALLS).collect().await)
    }
}

/// The roots that a change uploads to the cluster. Jobs and pin requests upload none: their
/// authors, who may be leechers and tenants, must not be able to make the content of this member's
/// users reclaimable.
pub(super) fn uploaded_roots(change: &Change) -> Vec<Cid> {
    let is_upload = |entry: &&Entry| {
        !matches!(
            Owner::parse(&entry.id.owner),
            Owner::Job(_) | Owner::Checkpoint { .. }
        )
    };

    match change {
        Change::Put { entries, .. } => entries
            .iter()
            .filter(is_upload)
            .map(|entry| entry.cid)
            .collect(),
        Change::Update { to, .. } => vec![*to],
        Change::Edit(edit) => Vec::from_iter(edit.to),
        _ => Vec::new(),
    }
}

/// Collects garbage on one member. That may take hours, so the member is pinged meanwhile.
async fn collect_on(link: &Link, peer: PeerId) -> Result<Collected, ClusterError> {
    let unreachable = async {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            if let Err(error) = capacity_of(link, peer).await {
                return error;
            }
        }
    };

    tokio::select! {
        error = unreachable => Err(error),
        answer = link.ask_member(peer, ask::Collect, COLLECT_TIMEOUT) => answer,
    }
}

async fn capacity_of(link: &Link, peer: PeerId) -> Result<Option<u64>, ClusterError> {
    if peer == link.peer {
        return Ok(link.repo.blocks().capacity());
    }
    link.ask_member(peer, ask::Capacity, CALL_TIMEOUT).await
}
