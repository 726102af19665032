//! Shared basic types: CIDs, blocks, identities, roles, time, error kinds, frames, backoff, tasks.
//!
//! This module has no application logic. Invariants: a [`Block`] is always verified ([`block`]), a
//! frame never exceeds its reader's limit ([`frame`]), and only [`time`] and [`random`] read clocks
//! and randomness. Start with [`block`] and [`tasks`].

#[doc(hidden)]
pub mod backoff;
#[doc(hidden)]
pub mod block;
#[doc(hidden)]
pub mod cbor;
pub mod cid;
mod compat;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod frame;
#[cfg(any(fuzzing, test))]
pub(crate) mod fuzz;
pub(crate) mod heavy;
pub(crate) mod id_text;
#[doc(hidden)]
pub mod ids;
pub(crate) mod ipns;
pub(crate) mod latencies;
#[doc(hidden)]
pub mod pace;
pub(crate) mod platform;
#[doc(hidden)]
pub mod random;
pub(crate) mod retry;
#[doc(hidden)]
pub mod role;
#[doc(hidden)]
pub mod tasks;
pub(crate) mod text_file;
#[doc(hidden)]
pub mod time;
pub(crate) mod units;
#[cfg(test)]
pub(crate) mod vectors;

pub use block::{Block, BlockError, LinkedBlock, MAX_BLOCK_BYTES, MAX_MADE_BLOCK_BYTES};
pub use cbor::CborError;
pub use cid::{Cid, CidError, Codec, Hash};
pub(crate) use compat::renamed;
pub use error::{HasKind, Kind};
pub use frame::FrameError;
pub use ids::{Keypair, Multiaddr, NodeId, PeerId};
pub use role::Role;
pub use tasks::Tasks;
pub(crate) use tasks::{alongside, spawn_blocking};
