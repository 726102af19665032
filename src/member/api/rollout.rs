//! Asks the leader whether this member has settled, and whether members can be stopped.

use std::time::Duration;

use ipfs_kit_base::{Kind, PeerId};
use ipfs_kit_cluster::{
    ClusterError,
    link::{ask, rollout_messages::MAX_STOPPED},
    model::refused,
};

use crate::Cluster;
pub use ipfs_kit_cluster::link::rollout_messages::Settling;

/// Longer than other calls' timeouts: the leader queries all members, and may read many pins.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(20);

impl Cluster {
    /// Whether this node has joined as a master or worker, and has not settled since.
    pub fn is_new_member(&self) -> bool {
        self.link().is_ok_and(|link| link.is_new())
    }

    /// Asks what this new member still waits for, continuing from the `last` answer. Once the
    /// member has settled, that is saved permanently.
    pub async fn settle(&self, last: Option<Settling>) -> Result<Settling, ClusterError> {
        let link = self.link()?;
        let after = match last {
            Some(Settling::Copies { after }) => after,
            _ => None,
        };

        let settling = self.ask_within(ask::Settle(after), ROLLOUT_TIMEOUT).await?;

        if settling == Settling::Done {
            link.mark_settled()?;
        }
        Ok(settling)
    }

    /// The reasons against stopping these members together, or against destroying their disks.
    pub async fn objections_to_stop(
        &self,
        names: &[String],
        destroy: bool,
    ) -> Result<Vec<String>, ClusterError> {
        let link = self.link()?;
        if !(1..=MAX_STOPPED).contains(&names.len()) {
            return Err(refused(
                Kind::Invalid,
                format!("expected between 1 and {MAX_STOPPED} members"),
            ));
        }

        let listed = self.status().await?.members;
        let mut members: Vec<PeerId> = Vec::new();
        for name in names {
            match listed
                .iter()
                .find(|member| member.node.to_string() == *name)
            {
                Some(member) => members.push(member.peer),
                None => members.push(self.resolve_member(name).await?),
            }
        }

        let call = ask::ObjectionsToStop(members, destroy);
        link.ask_next_leader(call, ROLLOUT_TIMEOUT).await
    }
}
