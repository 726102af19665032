//! Sans-IO: messages about the disk space of members.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::{
    Cid,
    dag::outline::{Children, Fingerprint},
};

/// The most roots of one [`SpaceRequest::Verdicts`], and of [`Verdicts::uncopied`].
pub const MAX_ROOTS: usize = 1_000;
/// The most blocks of one [`SpaceRequest::Needed`].
pub const MAX_FINGERPRINTS: usize = 30_000;
/// How long the leader may follow links before it answers, in milliseconds.
pub const TRACE_WAIT_MS: u32 = 15_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpaceRequest {
    /// To the leader: whether the cluster can do without the caller's blocks of these roots.
    Verdicts(Vec<Cid>),
    /// To any member: the most bytes that it can store.
    Capacity,
    /// From a master: collects garbage.
    Collect,
    /// To the leader: which of these blocks the pins without a complete copy need.
    Needed(Vec<Fingerprint>),
    /// From a master: the links of those blocks that the member stores.
    Links(Vec<Cid>),
    /// From a master: the links of those blocks that the member can fetch within seconds.
    FetchLinks(Vec<Cid>),
    /// From a master: a page of the roots that the member holds because the masters forgot them.
    Forgotten { after: Option<Cid> },
    /// From a master: makes these forgotten roots spare.
    ReleaseForgotten(Vec<Cid>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpaceResponse {
    Verdicts(Verdicts),
    /// A capacity in bytes; `None` if there is no limit.
    Limit(Option<u64>),
    Collected(Collected),
    Needed(Needed),
    /// The links of the first blocks of the request, one at least.
    Links(Vec<Children>),
    Forgotten(ForgottenPage),
    Released,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ForgottenPage {
    pub roots: Vec<ForgottenRoot>,
    /// The `after` of the next page, if there may be one.
    pub next: Option<Cid>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ForgottenRoot {
    pub root: Cid,
    /// Whether it was a pin or a part of one. Otherwise it only may have blocks of one.
    pub was_pinned: bool,
}

/// The blocks that a member must not delete.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Needed {
    Blocks(Vec<Fingerprint>),
    /// Any block may be needed, for this reason.
    Unknown(String),
}

/// The replication state of a root, which decides whether the caller may drop its blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The log has no pin of the root.
    Unpinned,
    /// The pin has its target of copies, or the caller holds one.
    Copied,
    /// The pin lacks copies that members are making.
    Copying,
    /// The pin lacks copies, and no member is making one.
    Lacking,
}

impl Verdict {
    pub fn is_dispensable(self) -> bool {
        matches!(self, Verdict::Unpinned | Verdict::Copied)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verdicts {
    /// The id of the log that was read.
    pub log: u64,
    /// One verdict for each root of the request, in the same order.
    pub each: Vec<Verdict>,
    /// Some pins without a complete copy, for members that do not send [`SpaceRequest::Needed`].
    pub uncopied: Vec<Cid>,
}

/// The result of a member's garbage collection.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Collected {
    pub removed_blocks: u64,
    pub freed_bytes: u64,
    pub used_bytes: u64,
}
