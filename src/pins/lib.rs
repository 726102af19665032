//! Replication of the cluster's pins: the log says what is pinned and which members hold each group
//! of pins ([`placement`]); the progress of copies stays outside the log.
//!
//! On every member that can hold copies, the [`replicator`] asks the leader for its groups, reads
//! their pins (only its [`shares`] of split groups), fetches the content in the order of its
//! [`queue`], and reports what is missing. [`pacing`] makes the copies yield to consensus.
//!
//! On the leader:
//!
//! - [`progress`] collects the reports, and [`server`] handles the members' RPCs.
//! - [`leader`] chooses the next holders of the [`groups`]. Its [`planner`] splits groups and
//!   balances load, using the zones and capacities in [`sites`].
//! - [`superseded`] moves pins between pools, and [`parts`] spreads large pins over members.
//! - [`status`] and [`census`] find the pins that lack copies.
//! - [`catalog`] and [`listing`] serve names, labels and owners, and [`holds`] answers `why` and
//!   `cluster usage`.
//! - [`space`] decides which roots members may reclaim, and [`needed`] which blocks they must keep.
//! - Members report their copies of [`forgotten`] pins.
//! - [`buckets`] finds copies that share an S3 bucket, and [`rollout`] checks whether members can be
//!   stopped or replaced, with their [`dependents`].
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[macro_use]
extern crate ipfs_kit_base;

mod accounts;
mod audit;
pub mod buckets;
pub mod catalog;
pub mod census;
mod copy_limit;
mod counts;
mod dependents;
pub mod forgotten;
pub mod groups;
pub mod holds;
mod leader;
mod listing;
pub mod needed;
mod origins;
pub mod pacing;
pub mod parts;
pub mod placement;
mod planner;
pub mod probe;
pub mod progress;
mod publicity;
mod queue;
mod replicas;
pub mod replicator;
mod reports;
mod roll_call;
pub mod rollout;
pub mod server;
pub mod shares;
pub mod shown;
mod sites;
pub mod space;
pub mod status;
pub mod superseded;
#[cfg(test)]
mod test_member;

use std::sync::Arc;

use parking_lot::Mutex;

use ipfs_kit_cluster::{link::Link, local::options::DataPlane, membership::Members, raft::Raft};

/// Makes this member's copies.
pub struct Replicator {
    pub link: Arc<Link>,
    pub data: Arc<dyn DataPlane>,
    pub replicas: Mutex<replicas::Replicas>,
    pub limit: Mutex<copy_limit::CopyLimit>,
}

/// A master's record of where the copies are. On the leader it also decides where they go.
pub struct PinTracker {
    pub link: Arc<Link>,
    pub raft: Raft,
    pub members: Arc<Members>,
    pub progress: Arc<progress::Progress>,
}
