//! Replication of the cluster's pins: the log says what is pinned and which members hold each group
//! of pins ([`placement`]); the progress of copies stays outside the log.
//!
//! [`replicator`] runs on every member that can hold copies: it asks the leader for its groups,
//! reads their pins, fetches the content in the order of its [`queue`] and reports what is missing.
//! [`progress`] collects the reports, from which the [`leader`] decides the next holders of the
//! [`groups`], and [`status`] and [`census`] tell which pins lack copies. The [`planner`] splits
//! groups and evens the loads; members read their [`shares`] of split groups. [`superseded`] moves
//! pins between pools, and [`server`] answers the calls of members. [`catalog`] and [`listing`]
//! serve names, labels and owners; [`sites`] has the zones and capacities, and [`holds`] answers
//! `why` and `cluster usage`. [`space`] tells what members may reclaim, [`buckets`] which copies
//! share an S3 bucket, and [`rollout`] whether members can be stopped or replaced. [`parts`]
//! spreads large pins over members.

mod accounts;
mod audit;
pub mod buckets;
pub mod catalog;
pub mod census;
mod counts;
pub mod groups;
pub mod holds;
mod leader;
mod listing;
mod origins;
pub mod parts;
pub mod placement;
mod planner;
pub mod probe;
pub mod progress;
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

use std::sync::Arc;

use parking_lot::Mutex;

use super::{link::Link, local::options::DataPlane, membership::Members, raft::Raft};

/// Makes this member's copies.
pub struct Replicator {
    pub link: Arc<Link>,
    pub data: Arc<dyn DataPlane>,
    pub replicas: Mutex<replicas::Replicas>,
}

/// Knows and decides where the copies are, on a master.
pub struct PinTracker {
    pub link: Arc<Link>,
    pub raft: Raft,
    pub members: Arc<Members>,
    pub progress: Arc<progress::Progress>,
}
