//! Sans-IO: messages and status types of the replication of pins.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, NodeId, PeerId};

use crate::model::resources::Resources;
use crate::state::{PinId, group::Group};

/// The most pins in [`ReplicaReport::missing`] and [`ReplicaReport::failed`] together.
pub const MAX_LISTED: usize = 1_000;
/// The most pins in [`ReplicaReport::failed`].
pub const MAX_FAILED: usize = MAX_LISTED / 2;
/// The most records that one [`PinsPage`] is made from.
pub const PAGE: usize = 2_000;
/// Longest reason in [`ReplicaReport::failed`], in bytes.
pub const MAX_REASON_BYTES: usize = 200;

/// A group and its version: the log index of the last change of its pins or holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupVersion {
    /// The group.
    pub group: Group,
    /// The version.
    pub version: u64,
}

/// The facts about a failed copy. They travel as marks in its reason, whatever the words of that,
/// because leaders of release 0.3.0 refuse a report with another field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyFailure {
    /// The copy was complete once, and the member keeps the blocks that it has not lost.
    pub keeps_partial_copy: bool,
    /// The member has reached its storage limit.
    pub is_out_of_space: bool,
}

impl CopyFailure {
    const KEEPS_REST: &str = "; the member keeps the rest of its copy";
    const OUT_OF_SPACE: &str = "storage.max";

    /// Adds the marks of these facts to the end of a reason.
    pub fn mark(self, mut reason: String) -> String {
        if self.is_out_of_space && !reason.contains(Self::OUT_OF_SPACE) {
            reason += &format!(" (see `{}`)", Self::OUT_OF_SPACE);
        }
        if self.keeps_partial_copy {
            reason += Self::KEEPS_REST;
        }
        reason
    }

    /// Reads the marks of [`CopyFailure::mark`].
    pub fn from_reason(reason: &str) -> Self {
        CopyFailure {
            keeps_partial_copy: reason.ends_with(Self::KEEPS_REST),
            is_out_of_space: reason.contains(Self::OUT_OF_SPACE),
        }
    }
}

/// A member's report of its copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicaReport {
    /// The groups whose pins the member has read.
    pub groups: Vec<GroupVersion>,
    /// Pins that are not copied yet, the first [`MAX_LISTED`].
    pub missing: Vec<PinId>,
    /// Pins that could not be copied, with the reason; they are tried again.
    pub failed: Vec<(PinId, String)>,
    /// The number of missing or failed pins, including those that are not listed.
    pub open: u64,
    /// If only `failed` is truncated: the groups of the omitted pins, sorted, each with a version
    /// after which none of those pins has changed. Also lists the groups whose copies are being
    /// checked after a loss.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlisted: Vec<GroupVersion>,
    /// Whether a copy has failed for lack of space.
    #[serde(default, skip_serializing_if = "is_default")]
    pub full: bool,
    /// Groups that are not assigned to the member, but of which it has copies from before its start
    /// or a restore.
    pub orphans: BTreeSet<Group>,
    /// The free resources of the member's machine.
    pub resources: Resources,
    /// The masters that the member is not connected to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<PeerId>,
    /// The latest [`HeldGroups::retries`] that the member has seen.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retries: u64,
    /// The latest [`HeldGroups::log`] that the member has seen. The versions are indexes of that
    /// log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub log: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ReplicaReport {
    /// An upper bound of the log index of the group's missing or failed pins that the report does
    /// not list; `None` if it lists them all.
    pub fn unlisted_until(&self, group: Group) -> Option<u64> {
        if self.unlisted.is_empty() && (self.missing.len() + self.failed.len()) as u64 != self.open
        {
            return Some(u64::MAX);
        }

        let at = self
            .unlisted
            .binary_search_by_key(&group, |unlisted| unlisted.group)
            .ok()?;
        Some(self.unlisted[at].version)
    }
}

/// The groups that a member has to hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldGroups {
    /// The groups.
    pub groups: Vec<GroupVersion>,
    /// A counter that the leader increments to make the member retry failed copies at once.
    pub retries: u64,
    /// How many bytes a second the member may fetch for its copies; 0 is no limit.
    pub copy_rate: u64,
    /// The member's [`ReplicaReport::orphans`] that are complete elsewhere.
    pub covered: BTreeSet<Group>,
    /// The id of the cluster's log. A restored one may place the groups as they were long ago.
    #[serde(default)]
    pub log: u64,
}

/// A page of the cluster's pins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinsPage {
    /// Ids and roots.
    pub pins: Vec<(PinId, Cid)>,
    /// For some pins of a group, the member to ask first: the worker of a result, or the member
    /// that has added the pin.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<(PinId, PeerId)>,
    /// How many pins were looked at, unchanged ones too.
    pub scanned: u32,
    /// Where the next page begins; `None` at the end.
    pub next: Option<PinId>,
    /// The log index up to which the answering master had applied the log.
    pub applied: u64,
}

/// Where the copies of a pin are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinStatus {
    /// The root of the pinned DAG.
    pub cid: Cid,
    /// When the DAG was pinned, in milliseconds since 1970.
    pub time_ms: u64,
    /// The minimum number of copies.
    pub min: u32,
    /// The target number of copies.
    pub target: u32,
    /// The current and intended holders. For a pin that is kept in parts, those of its least
    /// replicated part.
    pub replicas: Vec<ReplicaStatus>,
}

impl PinStatus {
    /// Whether this pin is replicated well enough to unpin the root that it replaces: it has its
    /// target number of copies, as far as holders are reachable.
    pub fn can_replace(&self) -> bool {
        let reachable = self
            .replicas
            .iter()
            .filter(|replica| !replica.is_away())
            .count();
        self.complete() >= reachable.min(self.target as usize).max(self.min as usize)
    }

    /// Whether the pin has its target number of copies, or as many as a smaller cluster can hold.
    pub fn has_all_copies(&self) -> bool {
        // Copies with a reason remain from an earlier target, and the holders for the new target
        // may not be chosen yet.
        let is_placed = self.replicas.iter().any(|copy| copy.reason.is_none());
        let possible = if is_placed {
            self.replicas.len()
        } else {
            usize::MAX
        };
        self.complete() >= possible.min(self.target as usize).max(1)
    }

    pub fn is_being_copied(&self) -> bool {
        self.replicas.iter().any(|copy| match copy.state() {
            ReplicaState::Pinned | ReplicaState::Failed => false,
            // A holder that is away with a reason has yet to report to a new leader.
            ReplicaState::Away => copy.reason.is_some(),
            _ => true,
        })
    }

    /// The members that have a complete copy and can be reached.
    pub fn holders(&self) -> Vec<PeerId> {
        self.replicas
            .iter()
            .filter(|replica| replica.is_pinned())
            .map(|replica| replica.peer)
            .collect()
    }

    /// The number of complete copies on members that can be reached.
    pub fn complete(&self) -> usize {
        self.replicas
            .iter()
            .filter(|replica| replica.is_pinned())
            .count()
    }
}

/// A member's copy of a pin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// The member.
    pub peer: PeerId,
    /// The member's node number.
    pub node: NodeId,
    /// `pinned`, `queued`, `copying`, `failed` or `away`.
    pub state: String,
    /// Why the copy is missing, or will be dropped.
    pub reason: Option<String>,
}

impl ReplicaStatus {
    /// Whether the holder is running, but has not reported to this leader yet.
    pub fn is_unreported(&self) -> bool {
        self.is_away() && self.reason.is_some()
    }

    pub fn state(&self) -> ReplicaState {
        ReplicaState::from_name(&self.state)
    }

    pub fn is_pinned(&self) -> bool {
        self.state() == ReplicaState::Pinned
    }

    pub fn is_failed(&self) -> bool {
        self.state() == ReplicaState::Failed
    }

    pub fn is_away(&self) -> bool {
        self.state() == ReplicaState::Away
    }
}

/// The state of one member's copy of a pin. Messages carry it by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaState {
    /// The copy is complete.
    Pinned,
    /// The member has not started to fetch the content.
    Queued,
    /// The member is fetching the content, or has not yet reported that it has finished.
    Copying,
    /// The last attempt failed. The member will retry.
    Failed,
    /// The member is unreachable, or has not yet reported to this leader.
    Away,
    /// A state that a later release has added.
    Unknown,
}

impl ReplicaState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pinned => "pinned",
            Self::Queued => "queued",
            Self::Copying => "copying",
            Self::Failed => "failed",
            Self::Away => "away",
            Self::Unknown => "unknown",
        }
    }

    /// Whether a member whose copy has this state and `reason` has nothing of the pin to lose. A
    /// damaged copy is failed too, but may be all that is left of the content.
    pub fn has_nothing_to_lose(self, reason: Option<&str>) -> bool {
        let is_damaged =
            reason.is_some_and(|reason| CopyFailure::from_reason(reason).keeps_partial_copy);
        self == Self::Failed && !is_damaged
    }

    pub fn from_name(name: &str) -> Self {
        match name {
            "pinned" => Self::Pinned,
            "queued" => Self::Queued,
            "copying" => Self::Copying,
            "failed" => Self::Failed,
            "away" => Self::Away,
            _ => Self::Unknown,
        }
    }
}

/// A condition on the copies of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum PinState {
    /// The pin has its target number of copies.
    Pinned,
    /// The pin has fewer copies than its target.
    UnderReplicated,
    /// No member that can be reached has a copy.
    Unavailable,
    /// A copy waits for its turn.
    Queued,
    /// A copy is being made.
    Copying,
    /// A copy has failed, and is tried again.
    Failed,
}

impl PinState {
    /// The names of all states.
    pub const NAMES: &[&str] = &[
        "pinned",
        "under-replicated",
        "unavailable",
        "queued",
        "copying",
        "failed",
    ];

    pub fn name(self) -> &'static str {
        match self {
            PinState::Pinned => "pinned",
            PinState::UnderReplicated => "under-replicated",
            PinState::Unavailable => "unavailable",
            PinState::Queued => "queued",
            PinState::Copying => "copying",
            PinState::Failed => "failed",
        }
    }

    pub fn matches(self, status: &PinStatus) -> bool {
        let any = |state| status.replicas.iter().any(|copy| copy.state() == state);
        match self {
            PinState::Pinned => status.complete() >= status.target as usize,
            PinState::UnderReplicated => status.complete() < status.target as usize,
            PinState::Unavailable => status.complete() == 0,
            PinState::Queued => any(ReplicaState::Queued),
            PinState::Copying => any(ReplicaState::Copying),
            PinState::Failed => any(ReplicaState::Failed),
        }
    }
}

/// A question about the copies of up to [`PAGE`] pins.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CopiesRequest {
    /// To any member: which of these blocks it stores.
    Stored(Vec<Cid>),
    /// To a holder: the states of its copies, each with the version of the group that it must have
    /// read.
    States(Vec<(PinId, u64)>),
    /// To the leader: which of these pins exist, and are not complete on their holders.
    Needed(Vec<PinId>),
    /// To the leader, which answers `Done`: the caller's S3 tier fails.
    TierProblem(String),
    /// To the leader, which answers `Done`: the caller has copies of pins that the masters forgot.
    ForgottenProblem(String),
    /// To the leader: a page of the pins in a state; with `leaving`, as they would be without that
    /// member.
    List {
        state: PinState,
        leaving: Option<NodeId>,
        after: Option<PinId>,
    },
}

/// The response to the [`CopiesRequest`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CopiesResponse {
    Stored(Vec<bool>),
    Needed(Vec<PinId>),
    /// States and reasons, as in [`ReplicaStatus`].
    States(Vec<(String, Option<String>)>),
    /// Each pin with its number of complete copies.
    List {
        pins: Vec<(Cid, usize)>,
        next: Option<PinId>,
    },
}
