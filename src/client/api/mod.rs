//! The handles of Rust programs: [`Names`], [`Gateway`], [`Registry`] and [`Jobs`]. They call the
//! same routes as the command line, and all fail with a [`ClientError`].

mod gateway;
mod jobs;
mod names;
mod registry;

use ipfs_kit_base::{Cid, cid};
use ipfs_kit_datasets::Collection;

pub use self::{
    gateway::Gateway,
    jobs::{JobState, JobStatus, Jobs},
    names::{Key, Names, PublishOptions, Published},
    registry::{PushOptions, Registry, Version},
};
use crate::{Client, ClientError};

impl Client {
    /// The node's IPNS names and their keys.
    pub fn names(&self) -> Names {
        Names {
            client: self.clone(),
        }
    }

    /// The node's HTTP gateway.
    pub fn gateway(&self) -> Gateway {
        Gateway {
            client: self.clone(),
        }
    }

    /// The versioned datasets of the node or its cluster.
    pub fn datasets(&self) -> Registry {
        Registry {
            client: self.clone(),
            kind: Collection::Dataset,
        }
    }

    /// The versioned models of the node or its cluster.
    pub fn models(&self) -> Registry {
        Registry {
            client: self.clone(),
            kind: Collection::Model,
        }
    }

    /// The detached jobs of the node's cluster.
    pub fn jobs(&self) -> Jobs {
        Jobs {
            client: self.clone(),
        }
    }

    /// The client for a call that waits for the cluster's copies. As in the commands, it has a time
    /// limit only if the caller has set one.
    fn for_transfer(&self) -> Client {
        self.clone().with_timeout(self.timeout()).without_cid_base()
    }
}

/// Parses a CID in a response.
fn parse_cid(text: &str) -> Result<Cid, ClientError> {
    cid::parse(text).map_err(|error| ClientError::Malformed {
        reason: error.to_string(),
    })
}
