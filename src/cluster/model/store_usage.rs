//! Sans-IO: what a member's block store contains.

use serde::{Deserialize, Serialize};

/// The bytes of a member's block store, by class.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct StoreUsage {
    pub held: u64,
    /// The part of `held` that only forgotten copies keep.
    pub forgotten: u64,
    pub user: u64,
    pub spare: u64,
    /// All bytes that belong to no class.
    pub overhead: u64,
}
