//! Sans-IO: messages about the catalog of pins, and about where members are.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use ipfs_kit_base::{Cid, Multiaddr, PeerId};

use super::{
    part_messages::PartsSummary,
    pin_messages::{PinState, PinStatus},
};
use crate::state::catalog::{
    Change, Entry, EntryId, Filter, PIN_AUTHORS_LEVEL, RequestPage, RequestQuery,
};

/// A request about the catalog. It goes to the leader, unless the variant says otherwise.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "its message boxes it")]
pub enum CatalogRequest {
    /// To any master. The log applies an `id` once.
    Change {
        change: Change,
        id: [u8; 16],
    },
    /// To any master: the caller's zone and capacity.
    Site(Site),
    /// From a master to a holder: how many bytes of a DAG it stores. It also connects to the
    /// origins.
    Measure {
        cid: Cid,
        origins: Vec<Multiaddr>,
    },
    Get(EntryId),
    List(PinQuery),
    Requests(RequestQuery),
    Details(Cid),
    /// The pins of these owners and CIDs or followed paths.
    PinsOf(Vec<EntryId>),
}

impl CatalogRequest {
    /// Whether the previous release lacks the request.
    pub(super) fn is_new(&self) -> bool {
        match self {
            CatalogRequest::Change { change, .. } => change.level() >= PIN_AUTHORS_LEVEL,
            request => matches!(request, CatalogRequest::PinsOf(_)),
        }
    }
}

/// The response to the [`CatalogRequest`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "its message boxes it")]
pub enum CatalogResponse {
    Done,
    Measure(u64),
    Get(Option<Box<Entry>>),
    List(PinList),
    Requests(RequestPage),
    Details(Option<PinDetails>),
    /// It covers as many subjects as fit, and at least one.
    PinsOf(FoundPins),
}

/// The pins of some CIDs or followed paths.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FoundPins {
    /// The pins of each subject, in the order of the request.
    pub pins: Vec<Vec<Entry>>,
    /// Whether the cluster's feature level allows pins with authors.
    pub has_authors: bool,
    /// The number of copies in the cluster's settings.
    pub default_copies: usize,
}

/// A member's zone and capacity, which the placement of pins uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub zone: Option<String>,
    /// The disk space that the member's blocks may use, in bytes.
    pub capacity: u64,
}

impl Site {
    /// Whether two sites have the same zone, and capacities within a quarter. The default storage
    /// limit follows the free disk space, and copies should not move with every change of that.
    pub fn is_close_to(&self, other: &Site) -> bool {
        self.zone == other.zone && self.capacity.abs_diff(other.capacity) <= self.capacity / 4
    }
}

/// Selects a page of pins. Without a filter the page lists the pins of users, and one hold of each
/// other CID; with one, each matching entry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PinQuery {
    pub filter: Filter,
    pub state: Option<PinState>,
    pub after: Option<ByteBuf>,
    pub limit: Option<usize>,
    /// Only pins whose root is assigned to this member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<PeerId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_jobs: bool,
}

impl PinQuery {
    /// The value of [`PinList::is_narrowed`] for this query.
    pub fn is_narrowed(&self) -> bool {
        self.member.is_some() || self.without_jobs
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PinList {
    pub pins: Vec<ListedPin>,
    pub next: Option<ByteBuf>,
    /// Confirms that the leader has applied [`PinQuery::member`] and [`PinQuery::without_jobs`].
    /// Release 0.3.0 refuses the list without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_narrowed: bool,
}

/// An entry, with the numbers of its complete and of its wanted copies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedPin {
    pub entry: Entry,
    pub complete: usize,
    pub target: u32,
}

/// All that the leader knows of a pinned CID.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PinDetails {
    pub status: PinStatus,
    /// The zone of each of the status's replicas.
    pub zones: Vec<Option<String>>,
    /// Some addresses of each holder, with its peer ID.
    pub addrs: Vec<Multiaddr>,
    pub entries: Vec<Entry>,
    /// Whether any member has an S3 tier.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tiers: bool,
    /// The pin's parts; `None` if it is stored whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parts: Option<PartsSummary>,
    /// The zone that has all copies of a whole pin, in a cluster of several zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_zone: Option<String>,
}

impl PinDetails {
    /// If the loss of a zone would lose content, says so, as the predicate of a sentence.
    pub fn zone_risk(&self) -> Option<String> {
        let (zone, reason) = match &self.parts {
            Some(parts) => {
                let (zone, count) = parts.in_one_zone.iter().max_by_key(|(_, count)| **count)?;
                (
                    zone,
                    format!("all copies of {count} of {} parts", parts.total),
                )
            }
            None => (self.only_zone.as_ref()?, "all its copies".to_owned()),
        };
        Some(format!(
            "would not survive the loss of zone {zone}, which has {reason}"
        ))
    }
}
