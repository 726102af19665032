//! Pins that are spread over members in parts (ADR 54).
//!
//! A holder asks the leader for a [`plan`] before it copies a DAG, and cuts one that is too large
//! ([`copying`]). The log then holds the parts as it holds pins, so placement and repair know
//! nothing of them. [`survey`] joins their states into that of one pin, [`location`] tells readers
//! where they are, and [`upkeep`] drops the whole copies that the parts have replaced.

pub mod copying;
pub mod limits;
mod location;
mod plan;
mod size;
pub mod survey;
mod upkeep;

use ipfs_kit_cluster::{
    link::part_messages::{PartsRequest, PartsResponse},
    model::{ClusterError, storage},
};

pub(super) use self::location::held_version;
use super::PinTracker;

/// The maximum nesting of parts. Without it, a chain of blocks would get a row for each block.
const MAX_DEPTH: usize = 48;

pub(super) async fn answer(
    leader: &PinTracker,
    request: PartsRequest,
) -> Result<PartsResponse, ClusterError> {
    Ok(match request {
        PartsRequest::Limits(pool) => {
            PartsResponse::Limits(leader.part_limits(pool.checked()?).map_err(storage)?)
        }
        PartsRequest::Plan(pin) => PartsResponse::Plan(Box::new(leader.copy_plan(&pin)?)),
        PartsRequest::Locate(cid) => {
            let location = leader.locate(cid)?;
            let addresses = leader.addresses_in(&location);
            PartsResponse::Locate(location, addresses)
        }
        PartsRequest::Size(root) => PartsResponse::Size(size::measure(leader, root).await?),
    })
}
