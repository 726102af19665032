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
#[macro_use]
mod compat;
mod duty_cycle;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
pub mod frame;
#[doc(hidden)]
pub mod fuzz;
#[doc(hidden)]
pub mod heavy;
#[doc(hidden)]
pub mod id_text;
#[doc(hidden)]
pub mod ids;
#[doc(hidden)]
pub mod ipns;
#[doc(hidden)]
pub mod latencies;
#[macro_use]
#[doc(hidden)]
pub mod log;
mod ordering;
#[doc(hidden)]
pub mod pace;
#[doc(hidden)]
pub mod platform;
#[doc(hidden)]
pub mod random;
#[doc(hidden)]
pub mod retry;
#[doc(hidden)]
pub mod role;
#[doc(hidden)]
pub mod tasks;
#[doc(hidden)]
pub mod text_file;
#[doc(hidden)]
pub mod time;
#[doc(hidden)]
pub mod units;

pub use block::{Block, BlockError, LinkedBlock, MAX_BLOCK_BYTES, MAX_MADE_BLOCK_BYTES};
pub use cbor::CborError;
pub use cid::{Cid, CidError, Codec, Hash};
#[doc(hidden)]
pub use duty_cycle::DutyCycle;
pub use error::{HasKind, Kind};
pub use frame::FrameError;
pub use ids::{Keypair, Multiaddr, NodeId, PeerId};
#[doc(hidden)]
pub use ordering::{CollectMap, OrderBy};
pub use role::Role;
pub use tasks::Tasks;
#[doc(hidden)]
pub use tasks::{Blocking, alongside, spawn_blocking};
