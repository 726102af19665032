//! Content routing: finds providers of a CID, ranks peers by reputation, announces this node's
//! provider records.
//!
//! Invariants: every queue and table is bounded, whatever peers send; a peer's score is in [0, 1],
//! an unknown peer's is 0.5; scores survive a restart; a search returns known candidates before any
//! network traffic. Start reading at [`service`], then [`reputation`].

mod all_blocks;
mod all_roots;
mod announcements;
mod announcer;
mod audience;
mod copies;
pub mod find;
pub mod http;
pub mod placement;
pub mod provide;
pub mod rank;
pub mod reputation;
pub(crate) mod reputation_store;
pub mod service;

pub use reputation::{Observation, Score};
pub use service::{Candidate, CandidateSource, ProvideStat, RootPages, Routing, WeakRouting};
