//! Sans-IO: messages about pins that are kept in parts. The leader answers them all.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Multiaddr, PeerId, dag::parts::Part};

use crate::state::{PinId, group::Pool};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartsRequest {
    Limits(Pool),
    Plan(PinId),
    Locate(Cid),
    Size(Cid),
}

/// The response to the [`PartsRequest`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartsResponse {
    /// The pool's limits; `None` while the cluster does not support parts.
    Limits(Option<PartLimits>),
    Plan(Box<CopyPlan>),
    /// The root's location, and the addresses of the members in it.
    Locate(Location, BTreeMap<PeerId, Vec<Multiaddr>>),
    /// The stored size; `None` if the root is not spread.
    Size(Option<SpreadSize>),
}

/// The size limits of one pool, in bytes, which follow from the members' capacities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartLimits {
    /// The size bound that is used when a DAG is cut into parts.
    pub part_bytes: u64,
    /// The largest DAG whose copies fit on the members, if they keep nothing else.
    pub room: u64,
    /// Whether there are more holders without a tier than copies of a pin. If not, parts would save
    /// none of them any space.
    pub can_share: bool,
}

impl PartLimits {
    /// The size above which a part is cut again.
    pub fn whole_part(&self) -> u64 {
        self.part_bytes.saturating_mul(2)
    }

    /// The size above which a pin is spread.
    pub fn whole_pin(&self) -> u64 {
        self.part_bytes.saturating_mul(8)
    }
}

/// How a holder is to copy a pin. The default is a whole copy of any size.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CopyPlan {
    /// The size up to which the pin is within the quota of one of its owners.
    pub quota: Option<u64>,
    pub cut: Option<CutPlan>,
    /// Whether the pin has already been cut into parts.
    pub is_spread: bool,
    /// For a manifest: the node from which it can be built.
    pub part_of: Option<(Cid, Part)>,
}

/// The conditions under which a holder cuts a pin into parts instead of copying it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CutPlan {
    /// The size above which the pin is cut.
    pub above: u64,
    /// Whether the pin stays whole as long as the holder has the space.
    pub prefers_whole: bool,
    pub limits: PartLimits,
}

/// Where a root of the cluster is. All lists are empty for a CID without a record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Location {
    /// The members that have the root block, or else the member that probably added it.
    pub peers: Vec<PeerId>,
    /// The spread roots that contain this root, nearest first. Their providers may have it.
    pub above: Vec<Cid>,
    pub parts: Vec<LocatedPart>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocatedPart {
    pub part: Part,
    /// As [`Location::peers`].
    pub peers: Vec<PeerId>,
    pub is_spread: bool,
}

/// How much of a spread pin is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SpreadSize {
    /// The size of the parts that have a complete copy; `None` if a holder did not answer.
    pub bytes: Option<u64>,
    /// Holders that lack a part, each with one of those parts.
    pub waiting: BTreeMap<PeerId, Cid>,
}

/// The parts of a spread pin, whose status is that of its weakest part.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PartsSummary {
    pub total: u64,
    /// The members with a complete copy of any part.
    pub members: u64,
    /// The parts below the pin's target of copies.
    pub lacking: u64,
    /// A sample of the under-replicated parts, fewest copies first.
    pub at_risk: Vec<PartAtRisk>,
    /// By zone: the parts that have several copies, all in that zone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub in_one_zone: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartAtRisk {
    /// The parts from the pin's root down to this one.
    pub route: Vec<Part>,
    /// The members that have a complete copy and can be reached.
    pub holders: Vec<PeerId>,
}
