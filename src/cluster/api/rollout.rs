//! Asks the leader whether this member has settled, and whether members can be stopped.

use std::time::Duration;

use crate::base::{Kind, PeerId};
pub use crate::cluster::link::rollout_messages::Settling;
use crate::cluster::link::{
    Link, RpcRequest, RpcResponse,
    rollout_messages::{MAX_STOPPED, RolloutRequest, RolloutResponse},
    unexpected,
};
use crate::cluster::model::refused;
use crate::cluster::{Cluster, ClusterError};

/// Longer than other calls' timeouts: the leader queries all members, and may read many pins.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(20);

impl Cluster {
    /// Whether this node has joined as a master or worker, and has not settled since.
    #[doc(hidden)]
    pub fn is_new_member(&self) -> bool {
        self.link().is_ok_and(|link| link.is_new())
    }

    /// Asks what this new member still waits for, continuing from the `last` answer. Once the
    /// member has settled, that is saved permanently.
    #[doc(hidden)]
    pub async fn settle(&self, last: Option<Settling>) -> Result<Settling, ClusterError> {
        let link = self.link()?;
        let after = match last {
            Some(Settling::Copies { after }) => after,
            _ => None,
        };

        let RolloutResponse::Settle(settling) =
            ask(&link, RolloutRequest::Settle { after }).await?
        else {
            return Err(unexpected(link.peer));
        };

        if settling == Settling::Done {
            link.mark_settled()?;
        }
        Ok(settling)
    }

    /// The reasons against stopping these members together, or against destroying their disks.
    #[doc(hidden)]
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

        match ask(&link, RolloutRequest::Stop { members, destroy }).await? {
            RolloutResponse::Objections(objections) => Ok(objections),
            RolloutResponse::Settle(_) => Err(unexpected(link.peer)),
        }
    }
}

async fn ask(link: &Link, request: RolloutRequest) -> Result<RolloutResponse, ClusterError> {
    match Box::pin(link.wait_for_leader(RpcRequest::Rollout(request), ROLLOUT_TIMEOUT)).await? {
        RpcResponse::Rollout(response) => Ok(response),
        _ => Err(unexpected(link.peer)),
    }
}
