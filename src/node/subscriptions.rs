//! The subscriptions of an online node: its events, and users' pubsub topics.

use ipfs_kit_base::Tasks;
use ipfs_kit_net::pubsub::Pubsub;
use ipfs_kit_store::Repo;

use super::{Node, NodeError, Online};
use crate::events::Events;

pub(super) struct Subscriptions {
    events: Events,
    pubsub: Pubsub,
}

impl Subscriptions {
    pub(super) fn start(online: &Online, repo: &Repo, tasks: &Tasks) -> Self {
        let events = Events::start(
            online.net.clone(),
            repo.pins().clone(),
            online.cluster.clone(),
            tasks,
        );
        Subscriptions {
            events,
            pubsub: Pubsub::new(online.net.clone(), tasks),
        }
    }
}

impl Node {
    fn subscriptions(&self) -> Result<&Subscriptions, NodeError> {
        self.inner
            .subscriptions
            .as_ref()
            .ok_or_else(|| NodeError::Offline {
                repo: self.inner.config.repo.clone(),
            })
    }

    pub fn events(&self) -> Result<&Events, NodeError> {
        Ok(&self.subscriptions()?.events)
    }

    pub fn pubsub(&self) -> Result<&Pubsub, NodeError> {
        Ok(&self.subscriptions()?.pubsub)
    }
}
