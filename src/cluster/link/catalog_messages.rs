//! Sans-IO: messages about the catalog of pins, and about where members are.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{
    part_messages::PartsSummary,
    pin_messages::{PinState, PinStatus},
};
use crate::base::{Cid, Multiaddr, PeerId};
use crate::cluster::state::HOLDS_LEVEL;
use crate::cluster::state::catalog::{Change, Entry, EntryId, Filter, RequestPage, RequestQuery};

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
}

impl CatalogRequest {
    /// Whether the request needs [`HOLDS_LEVEL`]; members of feature level 5 cannot decode it.
    pub fn needs_holds(&self) -> bool {
        matches!(self, CatalogRequest::Change { change, .. } if change.level() >= HOLDS_LEVEL)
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
}

impl CatalogResponse {
    /// Makes the response readable for a member of feature level 5.
    pub fn downgrade(&mut self) {
        match self {
            CatalogResponse::Get(Some(entry)) => entry.downgrade(),
            CatalogResponse::List(list) => {
                list.pins.iter_mut().for_each(|pin| pin.entry.downgrade())
            }
            CatalogResponse::Requests(page) => page.entries.iter_mut().for_each(Entry::downgrade),
            CatalogResponse::Details(Some(details)) => {
                details.entries.iter_mut().for_each(Entry::downgrade)
            }
            _ => {}
        }
    }
}

/// A member's zone and capacity, which the placement of pins uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub zone: Option<String>,
    /// The disk space that the member's blocks may use, in bytes.
    pub capacity: u64,
}

/// Selects a page of pins. Without a filter the page lists each CID once; with one, each matching
/// entry.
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
    /// Whether the query has conditions that leaders of earlier releases ignore.
    pub(crate) fn is_narrowed(&self) -> bool {
        self.member.is_some() || self.without_jobs
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PinList {
    pub pins: Vec<ListedPin>,
    pub next: Option<ByteBuf>,
    /// Confirms that the leader has applied [`PinQuery::member`] and [`PinQuery::without_jobs`].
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
