//! Which peers may learn a CID on a node that is not private (ADR 68).

use serde::{Deserialize, Serialize};

/// The peers that an announcement or a provider search reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// The masters of this node's cluster, which answer the searches of the other members.
    Members,
    /// All peers that the node's [`Privacy`](super::Privacy) admits.
    Everyone,
}

/// What the holds of a cluster say about a root. The greatest value of its holds counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Publicity {
    /// It may be any peer's content: members search for it outside, and do not announce it there.
    Unknown,
    /// A version or a result: no outsider is told of it.
    Withheld,
    /// As `Withheld`, but a user may pin it when its upload has ended.
    Uploading,
    /// A user's pin.
    Published,
}
