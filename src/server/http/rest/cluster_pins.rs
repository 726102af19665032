//! `/api/v2/cluster/pins`: what the cluster pins, and where the copies are.

use std::time::Duration;

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Kind};
use ipfs_kit_cluster::{CopyFailure, PinState, PinStatus, Pool, ReplicaState, state::PinId};
use ipfs_kit_member::{Cluster, catalog::PinDetails};
use ipfs_kit_node::Node;

use super::{
    bucket_risk::{self, BucketRisk},
    invalid_cursor,
    pin_catalog::{self, EntryReply},
    pin_changes,
    pin_parts::PartsReply,
};
use crate::http::{Caller, HttpError, Route, Scope, params::Params, paths};

/// The longest wait for copies.
const MAX_WAIT: Duration = Duration::from_secs(600);
/// The pause before a wait continues that has ended with too few copies.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The request body of the routes that change pins.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PinsRequest {
    /// The roots.
    pub cids: Vec<String>,
    /// The number of copies of added pins; without it they follow the cluster's settings.
    pub copies: Option<u8>,
    /// The minimum number of copies.
    pub min_copies: Option<u8>,
    /// The maximum number of copies.
    pub max_copies: Option<u8>,
}

impl PinsRequest {
    pub(super) fn pool(&self) -> Result<Pool, HttpError> {
        pool_of(self.copies, self.min_copies, self.max_copies)
    }
}

/// The pool with these numbers of copies; the default one without any.
pub(super) fn pool_of(
    target: Option<u8>,
    min: Option<u8>,
    max: Option<u8>,
) -> Result<Pool, HttpError> {
    match (target, min.or(max)) {
        (Some(target), _) => Ok(Pool::new(min, target, max)?),
        (None, None) => Ok(Pool::default()),
        (None, Some(_)) => Err(HttpError::invalid(
            "`min_copies` and `max_copies` require `copies`",
        )),
    }
}

/// Pins of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterPinsReply {
    /// The roots.
    pub cids: Vec<String>,
    /// The cursor of the next page; null on the last.
    pub next: Option<String>,
    /// Effects of a change that the caller may not expect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl ClusterPinsReply {
    pub(super) fn new(cids: Vec<String>, next: Option<String>) -> Self {
        ClusterPinsReply {
            cids,
            next,
            notes: Vec::new(),
        }
    }
}

/// Where the copies of a pin are.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ReplicasReply {
    /// CID that is pinned
    pub cid: String,
    /// Whether at least the minimum of copies is complete
    pub replicated: bool,
    /// Whether the target of copies is complete, or after a wait as many as the live members can
    /// hold
    pub copied: bool,
    /// How many copies are complete, on members that can be reached
    pub complete: usize,
    /// The pin's minimum number of copies
    pub min: u32,
    /// The pin's target number of copies
    pub target: u32,
    /// The current and assigned holders; for a pin in parts, those of its least replicated part
    pub copies: Vec<CopyReply>,
    /// Up to 100 pins that keep this CID. One with another CID was updated, and keeps this CID
    /// until the new one is copied
    #[serde(default)]
    pub entries: Vec<EntryReply>,
    /// The parts of a large pin that is spread over members; absent for other pins
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parts: Option<PartsReply>,
    #[serde(flatten)]
    pub risk: BucketRisk,
}

/// A member's copy of a pin.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CopyReply {
    /// Peer ID of the member
    pub peer: String,
    /// `pinned`, `queued`, `copying`, `failed` or `away`
    pub state: String,
    /// Why the copy is incomplete, if known; or until when it is kept
    pub reason: Option<String>,
    /// The member's zone
    pub zone: Option<String>,
    /// The S3 buckets on which a complete copy depends; null if the member has not reported them
    pub(crate) buckets: Option<Vec<String>>,
}

impl CopyReply {
    pub fn state(&self) -> ReplicaState {
        ReplicaState::from_name(&self.state)
    }

    pub fn is_pinned(&self) -> bool {
        self.state() == ReplicaState::Pinned
    }

    /// The text that follows the copy's state in a status line.
    pub fn remarks(&self) -> String {
        let buckets = self.buckets.as_ref().filter(|buckets| !buckets.is_empty());
        let buckets = buckets.map(|buckets| format!(", depends on {}", buckets.join(" and ")));
        let reason = self.reason.as_ref().map(|reason| format!(": {reason}"));
        buckets.into_iter().chain(reason).collect()
    }
}

impl From<PinStatus> for ReplicasReply {
    fn from(status: PinStatus) -> Self {
        let complete = status.complete();
        let replicated = complete >= status.min as usize;
        let copied = replicated && status.has_all_copies();
        let copies = status.replicas.into_iter().map(|copy| CopyReply {
            peer: copy.peer.to_string(),
            state: copy.state,
            reason: copy.reason,
            zone: None,
            buckets: None,
        });

        ReplicasReply {
            cid: status.cid.to_string(),
            replicated,
            copied,
            complete,
            min: status.min,
            target: status.target,
            copies: copies.collect(),
            entries: Vec::new(),
            parts: None,
            risk: BucketRisk::default(),
        }
    }
}

impl ReplicasReply {
    pub(super) fn detailed(details: PinDetails) -> Self {
        let zone_note = details.zone_risk().map(|risk| format!("the pin {risk}"));
        let mut reply = ReplicasReply {
            entries: details.entries.into_iter().map(Into::into).collect(),
            parts: details.parts.as_ref().map(PartsReply::without_paths),
            ..details.status.into()
        };
        for (copy, zone) in reply.copies.iter_mut().zip(details.zones) {
            copy.zone = zone;
        }
        reply.risk.notes.extend(zone_note);
        reply
    }

    /// The number of holders that lack the space for the pin, if no other holder can still copy it.
    pub fn full_holders(&self) -> Option<usize> {
        let mut full = 0;
        for copy in &self.copies {
            match (copy.state(), &copy.reason) {
                (ReplicaState::Failed, Some(reason))
                    if CopyFailure::from_reason(reason).is_out_of_space =>
                {
                    full += 1
                }
                (ReplicaState::Pinned, _) | (ReplicaState::Away, None) => {}
                _ => return None,
            }
        }
        (full > 0).then_some(full)
    }
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get(
            "/api/v2/cluster/pins",
            Scope::Read,
            "List the cluster's pins",
            pin_catalog::list,
        )
        .flag(
            "details",
            "Reply with `pins` too; the next seven parameters imply it",
        )
        .text(
            "name",
            "Only pins with this name; `PREFIX*` matches by prefix and sorts by name",
        )
        .text(
            "label",
            "Only pins with this `KEY=VALUE`; the value may end with `*`; may be repeated",
        )
        .text("owner", "Only pins of this owner; it may end with `*`")
        .duration("expires_within", "Only pins that expire within this time")
        .text(
            "member",
            "Only pins whose root is assigned to the member with this peer ID",
        )
        .flag("without_jobs", "Leave out the pins of jobs")
        .number("limit", "Page size, up to 2,000")
        .text("after", "`next` of the previous page")
        .choice(
            "state",
            PinState::NAMES,
            "Only the pins in this state; pages before the last may be empty",
        )
        .note("The last page has no `next`.")
        .note("With `details`, a CID occurs once for each of its users' pins, all in one page."),
        Route::post(
            "/api/v2/cluster/pins",
            Scope::Write,
            "Pin DAGs in the cluster",
            pin_changes::add,
        )
        .note(
            "Replies with the same `cids` once they are in the cluster's log, as \
             `cluster pin add`.",
        )
        .note("An add never renames, shortens or weakens a pin."),
        Route::post(
            "/api/v2/cluster/pins/rm",
            Scope::Write,
            "Remove pins from the cluster",
            pin_changes::remove,
        )
        .note("Replies with the same `cids` once the removal is in the cluster's log.")
        .note(
            "Without options it removes the caller's own pins. It replies with 409, and removes \
             nothing, if a CID is pinned only by others, or if the choice is ambiguous.",
        )
        .note("An `/ipns/` path removes the pin that follows it."),
        Route::post(
            "/api/v2/cluster/pins/update",
            Scope::Write,
            "Change a pin's details, or move it to another CID",
            pin_changes::update,
        )
        .note("As `cluster pin update`."),
        Route::post(
            "/api/v2/cluster/pins/import",
            Scope::Write,
            "Add pins that each have their own details",
            pin_changes::import,
        ),
        Route::get(
            "/api/v2/cluster/pins/status",
            Scope::Read,
            "Show where the copies of a pin are",
            status,
        )
        .or(Scope::Write)
        .text("cid", "The pin's root")
        .required()
        .number(
            "wait_ms",
            "How long to wait until it is `copied`; with it, no buckets are looked up",
        )
        .note(
            "While a caller with the scope `write` waits, live members stand in for holders that \
             are away.",
        )
        .note("As `cluster pin status`."),
        Route::post(
            "/api/v2/cluster/pins/recover",
            Scope::Write,
            "Retry failed copies",
            recover,
        )
        .note("Members also check their copies for missing blocks. `cids` of the reply is empty."),
        super::cluster_gc::row(),
        super::ok_to_stop::row(),
    ]
}

pub(super) fn state(params: &Params) -> Result<Option<PinState>, HttpError> {
    let unknown = |_| {
        HttpError::invalid(format!(
            "invalid `state`: expected one of {}",
            PinState::NAMES.join(", ")
        ))
    };
    params
        .text("state")
        .map(|name| serde_json::from_value(name.into()))
        .transpose()
        .map_err(unknown)
}

/// A page of the cluster's pins.
pub async fn list(State(node): State<Node>, params: Params) -> Reply<ClusterPinsReply> {
    let after = params.text("after").map(|text| {
        let bytes = data_encoding::HEXLOWER
            .decode(text.as_bytes())
            .map_err(|_| invalid_cursor())?;
        bytes.try_into().map(PinId).map_err(|_| invalid_cursor())
    });
    let cluster = &node.online()?.cluster;
    let after = after.transpose()?;

    let (cids, next) = match state(&params)? {
        Some(state) => cluster.pins_in(state, after).await?,
        None => {
            let page = cluster.pins(after).await?;
            let cids = page.pins.into_iter().map(|(_, cid)| cid).collect();
            (cids, page.next)
        }
    };

    Ok(axum::Json(ClusterPinsReply {
        cids: cids.iter().map(Cid::to_string).collect(),
        next: next.map(|id| id.to_string()),
        notes: Vec::new(),
    }))
}

/// The pin of a root; or else that of its other spelling, or of a version with these files.
async fn find_pin(node: &Node, root: Cid) -> Result<Option<PinDetails>, HttpError> {
    let cluster = &node.online()?.cluster;
    for root in [root].into_iter().chain(paths::other_spelling(&root)) {
        if let Some(details) = cluster.pin_details(root).await? {
            return Ok(Some(details));
        }
    }

    match node.registry().versions_of(&root).await?.first() {
        Some(id) => Ok(cluster.pin_details(*id).await?),
        None => Ok(None),
    }
}

/// Where the copies of a pin are.
pub(super) async fn status(
    State(node): State<Node>,
    caller: Caller,
    params: Params,
) -> Reply<ReplicasReply> {
    let cluster = &node.online()?.cluster;
    let text = params
        .text("cid")
        .ok_or_else(|| HttpError::invalid("missing parameter `cid`: the root of a pin"))?;
    let named = paths::resolve_cid(&node, text).await?;
    let wait_ms = params
        .text("wait_ms")
        .map(str::parse)
        .transpose()
        .map_err(|_| {
            HttpError::invalid("invalid `wait_ms`: expected a whole number of milliseconds")
        })?;

    let details = async || {
        Box::pin(find_pin(&node, named)).await?.ok_or_else(|| {
            HttpError::new(
                Kind::NotFound,
                format!("the cluster does not pin {text}; add it with `ipfs-kit cluster pin add`"),
            )
        })
    };

    let Some(wait_ms) = wait_ms else {
        let details = details().await?;
        let cid = details.status.cid;
        let has_tiers = details.has_tiers;
        let parts = details.parts.clone();

        let mut reply = ReplicasReply::detailed(details);
        if let Some(parts) = parts {
            reply.parts = Some(Box::pin(PartsReply::with_paths(node.content(), cid, &parts)).await);
        }
        if has_tiers {
            let risk = bucket_risk::of_copies(cluster, cid, &mut reply.copies).await;
            reply.risk.shared_buckets = risk.shared_buckets;
            reply.risk.notes.extend(risk.notes);
        }
        return Ok(axum::Json(reply));
    };

    let poll = async || details().await.map(ReplicasReply::detailed);
    let waiting = async {
        let root = details().await?.status.cid;
        loop {
            let has_enough = has_enough_copies(cluster, root, caller.has(Scope::Write)).await;
            let mut reply = poll().await?;
            reply.copied = has_enough && reply.replicated;
            if reply.copied || reply.full_holders().is_some() {
                return Ok(reply);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    let wait = Duration::from_millis(wait_ms).min(MAX_WAIT);
    if !wait.is_zero()
        && let Ok(reply) = tokio::time::timeout(wait, Box::pin(waiting)).await
    {
        return reply.map(axum::Json);
    }
    // The current status shows the reason.
    poll().await.map(axum::Json)
}

/// Waits for as many copies as the live members can hold. The status tells why there is none.
async fn has_enough_copies(cluster: &Cluster, root: Cid, may_write: bool) -> bool {
    if may_write {
        Box::pin(cluster.wait_for_target(root)).await.is_ok()
    } else {
        Box::pin(cluster.wait_for_copies(root)).await.is_ok()
    }
}

/// Makes all members retry their failed copies.
pub async fn recover(State(node): State<Node>) -> Reply<ClusterPinsReply> {
    node.online()?.cluster.retry_pins().await?;
    Ok(axum::Json(ClusterPinsReply::new(Vec::new(), None)))
}
