//! Sans-IO: messages about the holds that protect a root, and about the space that roots use.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, PeerId};

use super::{
    catalog_messages::PinDetails,
    part_messages::{PartsRequest, PartsResponse},
};
use crate::model::{TaskId, store_usage::StoreUsage};
use crate::state::{PinId, catalog::EntryId, group::Pool};

/// How long an answer may take, in milliseconds: members walk DAGs for it.
pub const WAIT_MS: u32 = 20_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "its message boxes it")]
pub enum HoldsRequest {
    /// To the leader: the holds on a CID, and on the roots that contain it.
    Why(Cid),
    /// To the leader: a page of the held roots, with their sizes.
    Usage { after: Option<PinId> },
    /// To any master: which of the user's pins of these CIDs have more copies than an add without a
    /// name asks for.
    Lowered(Vec<Cid>, Pool),
    /// From a master to a member: which of its copies and results contain a CID.
    RootsAbove(Cid),
    /// From a master to a holder: the sizes of these DAGs.
    Sizes(Vec<Cid>),
    /// To the leader: which of the pins at these ids expire.
    Expiring(Vec<EntryId>),
    /// To the leader: the caller has tiers in these buckets.
    ArchivesTo(Vec<String>),
    /// To the leader: the buckets to which several members archive.
    SharedBuckets,
    /// To the leader: the buckets on which these members' copies of a root depend.
    CopyBuckets(Cid, Vec<PeerId>),
    /// From a master to a holder: the buckets on which its copy depends.
    OwnBuckets(Cid),
    /// To the leader: the caller's gateway has served a block with these links.
    Shown(Cid, Vec<Cid>),
    /// To the leader: the ancestors through which gateways have reached this block.
    ShownAbove(Cid),
    /// To the leader: reserves the pin requests of this name for the caller's own token, or frees
    /// them.
    Account { name: String, is_claimed: bool },
    /// To the leader: a question about spread pins.
    Parts(PartsRequest),
    /// To the leader: what the store of each member contains.
    Stores,
    /// From a master to a member: what its store contains.
    OwnStore,
}

impl HoldsRequest {
    /// Whether the answer needs a walk of DAGs, and so may take [`WAIT_MS`].
    pub(super) fn walks(&self) -> bool {
        !matches!(
            self,
            Self::Lowered(..)
                | Self::Expiring(_)
                | Self::ArchivesTo(_)
                | Self::SharedBuckets
                | Self::Shown(..)
                | Self::ShownAbove(_)
                | Self::Account { .. }
                | Self::Parts(
                    PartsRequest::Limits(_) | PartsRequest::Plan(_) | PartsRequest::Locate(_)
                )
        )
    }
}

/// The response to the [`HoldsRequest`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoldsResponse {
    Why(ClusterHolds),
    Usage {
        roots: Vec<RootUsage>,
        next: Option<PinId>,
    },
    Lowered(Vec<StrongerPin>),
    RootsAbove(Vec<Cid>),
    Sizes(Vec<Option<u64>>),
    Expiring(Vec<ExpiringPin>),
    /// The other member that has reserved the name, if any.
    Account(Option<PeerId>),
    ArchivesTo,
    SharedBuckets(BTreeMap<String, Vec<PeerId>>),
    /// The buckets by member; members that did not answer are left out.
    CopyBuckets(BTreeMap<PeerId, Vec<String>>),
    OwnBuckets(Vec<String>),
    Shown,
    ShownAbove(Vec<Cid>),
    Parts(PartsResponse),
    /// Members that did not answer are left out.
    Stores(BTreeMap<PeerId, StoreUsage>),
    OwnStore(StoreUsage),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExpiringPin {
    pub id: EntryId,
    pub cid: Cid,
    pub expires_ms: u64,
}

/// A pin with more copies than an add asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StrongerPin {
    pub cid: Cid,
    pub copies: usize,
    /// The pin's name, if it prevents the add from lowering the number of copies.
    pub protected_as: Option<String>,
}

/// The pins and task results that keep a CID in the cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterHolds {
    pub pins: Vec<PinDetails>,
    pub results: Vec<HeldResult>,
    /// Whether there may be more holds than these.
    pub is_cut_off: bool,
    /// The members that did not say whether their copies contain the CID.
    pub silent: Vec<PeerId>,
    /// Whether any member has an S3 tier.
    #[serde(default)]
    pub has_tiers: bool,
}

/// The result of a task, which is held as long as the task's record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldResult {
    pub task: TaskId,
    pub root: Cid,
    pub holders: Vec<PeerId>,
}

/// A held root's size, owners and holders.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RootUsage {
    /// The distinct owners. The result of a task has none.
    pub owners: Vec<String>,
    /// The members that have a complete copy and can be reached.
    pub holders: Vec<PeerId>,
    /// The DAG's size; `None` if no holder could measure it.
    pub bytes: Option<u64>,
    /// Whether this root is a part of a spread pin.
    pub is_part: bool,
}
