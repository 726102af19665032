//! Roles of cluster members.

use std::{fmt, str::FromStr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The role of a cluster member. A node without a cluster is a plain peer and has none.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Votes in Raft, stores the cluster state, and schedules tasks as leader.
    Master,
    /// Runs tasks and stores content.
    Worker,
    /// Reads content and may submit tasks; stores no cluster state and has no
    /// [`NodeId`](super::NodeId).
    Leecher,
}

impl Role {
    /// All roles.
    pub const ALL: [Role; 3] = [Role::Master, Role::Worker, Role::Leecher];

    /// The role's name in flags and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Master => "master",
            Role::Worker => "worker",
            Role::Leecher => "leecher",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Not the name of a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid role `{0}`: expected master, worker or leecher")]
pub struct UnknownRole(pub String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        Role::ALL
            .into_iter()
            .find(|r| r.as_str() == text)
            .ok_or_else(|| UnknownRole(text.into()))
    }
}
