//! `/api/v2/cluster/usage`: the bytes that the cluster keeps, by owner and by member.

use std::{cmp::Reverse, collections::BTreeMap};

use axum::{Json, extract::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{CollectMap, OrderBy, PeerId};
use ipfs_kit_cluster::model::store_usage::StoreUsage;
use ipfs_kit_member::{catalog::Owner, holds::RootUsage};
use ipfs_kit_node::Node;

use super::why::OwnerReply;
use crate::http::{HttpError, Route, Scope};

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/cluster/usage",
            Scope::Read,
            "Show the bytes kept by owner and by member",
            usage,
        )
        .note(
            "As `cluster usage`. The holders measure every root, so it takes longer with \
             more pins.",
        ),
    ]
}

/// The bytes that the cluster keeps.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct UsageReply {
    /// The owners, the largest first; a root with several owners counts for each
    pub owners: Vec<OwnerUsage>,
    /// The masters and workers
    pub members: Vec<MemberUsage>,
    /// Roots that count with 0 bytes, because no member with a complete copy could measure them
    pub unmeasured: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct OwnerUsage {
    #[serde(flatten)]
    pub owner: OwnerReply,
    /// Number of roots that the owner holds
    pub roots: u64,
    /// Total size of those roots in bytes
    pub bytes: u64,
    /// Total size of all complete copies of those roots in bytes
    pub copied_bytes: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MemberUsage {
    /// Peer ID of the member
    pub peer: String,
    /// `alive`, `suspect`, `lost` or `draining`; the copies of a member that is away are not
    /// counted
    pub state: String,
    /// Number of complete copies of pins, their parts and task results on the member
    pub roots: u64,
    /// Total size of those copies in bytes
    pub bytes: u64,
    /// The member's free bytes, as last reported
    pub disk_free: Option<u64>,
    /// The smaller of the member's `storage.max` and its disk
    pub disk_total: Option<u64>,
    /// All bytes of the member's block store; absent if it has not measured them in time
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreReply>,
}

/// The bytes of a block store. Held, user's, spare and overhead add up to the used ones.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct StoreReply {
    /// Bytes that count toward `storage.max`
    pub used_bytes: u64,
    /// Blocks below a pin or another hold
    pub held_bytes: u64,
    /// Held bytes that only forgotten copies keep, as after `cluster restore`
    pub forgotten_bytes: u64,
    /// Unpinned blocks that users added or fetched from outside; garbage collection removes them
    pub user_bytes: u64,
    /// The cluster's blocks that nothing holds; the member reclaims them
    pub spare_bytes: u64,
    /// Headers of blocks, and removed blocks until their file is compacted
    pub overhead_bytes: u64,
}

impl From<StoreUsage> for StoreReply {
    fn from(store: StoreUsage) -> Self {
        let parts = [store.held, store.user, store.spare, store.overhead];
        StoreReply {
            used_bytes: parts.into_iter().fold(0, u64::saturating_add),
            held_bytes: store.held,
            forgotten_bytes: store.forgotten,
            user_bytes: store.user,
            spare_bytes: store.spare,
            overhead_bytes: store.overhead,
        }
    }
}

#[derive(Default)]
struct Sum {
    roots: u64,
    bytes: u64,
    copied_bytes: u64,
}

impl Sum {
    fn add(&mut self, root: &RootUsage) {
        let bytes = root.bytes.unwrap_or(0);
        self.roots += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        self.copied_bytes = self
            .copied_bytes
            .saturating_add(bytes.saturating_mul(root.holders.len() as u64));
    }
}

async fn usage(State(node): State<Node>) -> Result<Json<UsageReply>, HttpError> {
    let cluster = &node.online()?.cluster;
    let mut reply = UsageReply::default();
    let mut by_owner: BTreeMap<OwnerReply, Sum> = BTreeMap::new();
    let mut by_member: BTreeMap<PeerId, Sum> = BTreeMap::new();

    let mut after = None;
    loop {
        let (roots, next) = cluster.usage(after).await?;
        for root in &roots {
            let mut owners: Vec<_> = root
                .owners
                .iter()
                .map(|owner| OwnerReply::from(Owner::parse(owner)))
                .collect();
            if owners.is_empty() {
                owners.push(OwnerReply::task_result(None));
            }

            for owner in owners {
                let sum = by_owner.entry(owner).or_default();
                sum.add(root);
                sum.roots -= u64::from(root.is_part);
            }
            for holder in &root.holders {
                by_member.entry(*holder).or_default().add(root);
            }
            reply.unmeasured += u64::from(root.bytes.is_none());
        }

        after = next;
        if after.is_none() {
            break;
        }
    }

    for (owner, sum) in by_owner {
        reply.owners.push(OwnerUsage {
            owner,
            roots: sum.roots,
            bytes: sum.bytes,
            copied_bytes: sum.copied_bytes,
        });
    }
    reply.owners.order_by_key(|owner| Reverse(owner.bytes));

    let mut stores = cluster.stores().await?;
    let reports = cluster.resources().await?;
    let disks = reports
        .into_iter()
        .map(|report| (report.peer, report.resources))
        .collect_map();
    for member in cluster.status().await?.members {
        let sum = by_member.remove(&member.peer).unwrap_or_default();
        let disk = disks.get(&member.peer);
        reply.members.push(MemberUsage {
            peer: member.peer.to_string(),
            state: member.state,
            roots: sum.roots,
            bytes: sum.bytes,
            disk_free: disk.map(|disk| disk.disk_free),
            disk_total: disk.map(|disk| disk.disk_total),
            store: stores.remove(&member.peer).map(StoreReply::from),
        });
    }
    Ok(Json(reply))
}
