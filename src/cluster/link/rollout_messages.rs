//! Sans-IO: questions to the leader that pace the restart and replacement of members.

use serde::{Deserialize, Serialize};

use ipfs_kit_base::PeerId;

use crate::model::TaskId;
use crate::state::PinId;

/// The most members of one [`RolloutRequest::Stop`].
pub const MAX_STOPPED: usize = 256;
/// The most tasks of one [`RolloutRequest::Results`].
pub const MAX_RESULTS: usize = 1_000;
/// The time that the leader gets to call all members and read the pins, in milliseconds.
pub const WAIT_MS: u32 = 15_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutRequest {
    /// From a new member: whether all voters and copies are back. Earlier calls have checked the
    /// pins up to `after`.
    Settle { after: Option<PinId> },
    /// Asks for the reasons not to stop these members together, or not to destroy their disks.
    Stop { members: Vec<PeerId>, destroy: bool },
    /// From a member that stops: whether others are about to make the first copy of any of these
    /// tasks' results.
    Results(Vec<TaskId>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RolloutResponse {
    Settle(Settling),
    Objections(Vec<String>),
    AreBeingCopied(bool),
}

/// The condition that a new member is still waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Settling {
    Done,
    /// A voter does not answer, or the calling master has yet to get its vote.
    Voters,
    /// The pin that follows `after` lacks copies.
    Copies {
        after: Option<PinId>,
    },
}
