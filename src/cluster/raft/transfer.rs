//! Leadership transfer. The leader takes no writes until an election has ended, which it may win
//! itself if the target is late. So a transfer begins only when its target has just answered and
//! has the log.

use std::time::Duration;

use openraft::RaftMetrics;

use ipfs_kit_base::NodeId;

use super::{ProposeError, Raft, status, types::TypeConfig};

impl Raft {
    /// Transfers the leadership to another voter; returns when this node has seen it lead. A change
    /// of the voters is completed first. If that voter does not answer, this node stays the leader.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), ProposeError> {
        self.transfer_to_any(&[to]).await
    }

    /// As [`Raft::transfer_leader`], to the candidate that is ready first.
    pub(crate) async fn transfer_to_any(&self, candidates: &[NodeId]) -> Result<(), ProposeError> {
        self.settled().await?;
        let limit = Duration::from_millis(4 * self.inner.timing.election_max_ms);
        let limit = self.inner.timers.real(limit);
        let to = self.first_ready(candidates, limit).await?;
        if to == self.inner.node {
            return Ok(());
        }

        let term = self.status().term;
        self.inner
            .raft
            .trigger()
            .transfer_leader(to.0)
            .await
            .map_err(|e| ProposeError::Stopped(status::reason(&e)))?;

        self.wait(limit, |now| now.term > term && now.leader.is_some())
            .await?;
        match self.status().leader {
            Some(leader) if candidates.contains(&leader) => Ok(()),
            Some(leader) if leader == self.inner.node => Err(ProposeError::Membership(format!(
                "node {to} did not take over in time, and this master was elected again; try again"
            ))),
            _ => Err(self.not_leader()),
        }
    }

    /// Waits for the first voter among `candidates` that acknowledges a new heartbeat and has
    /// stored the current log.
    async fn first_ready(
        &self,
        candidates: &[NodeId],
        limit: Duration,
    ) -> Result<NodeId, ProposeError> {
        let before = self.status();
        let began = self.inner.timers.now();
        if !before.is_leader {
            return Err(self.not_leader());
        }

        let names = candidates
            .iter()
            .map(NodeId::to_string)
            .collect::<Vec<_>>()
            .join(" or ");
        let voters = || {
            before
                .voters
                .iter()
                .map(|(node, _)| *node)
                .filter(|node| candidates.contains(node))
        };
        if voters().next().is_none() {
            return Err(ProposeError::Membership(format!(
                "node {names} is not a voter"
            )));
        }

        let ready = |metrics: &RaftMetrics<TypeConfig>| {
            voters().find(|node| {
                let answered = metrics
                    .heartbeat
                    .as_ref()
                    .and_then(|all| *all.get(&node.0)?);
                let stored = metrics
                    .replication
                    .as_ref()
                    .and_then(|all| *all.get(&node.0)?);
                *node == before.node
                    || answered.is_some_and(|at| at.into_inner() >= began)
                        && stored.is_some_and(|id| id.index >= before.last_log)
            })
        };

        self.inner
            .raft
            .trigger()
            .heartbeat()
            .await
            .map_err(|e| ProposeError::Stopped(status::reason(&e)))?;
        let wait = self.inner.raft.wait(Some(limit));
        match wait
            .metrics(
                |now| !now.state.is_leader() || ready(now).is_some(),
                "a successor",
            )
            .await
        {
            Ok(now) => ready(&now).ok_or_else(|| self.not_leader()),
            Err(_) => Err(ProposeError::Membership(format!(
                "node {names} does not answer or lags behind, so the leadership was not \
                 transferred; see `ipfs-kit cluster status`"
            ))),
        }
    }

    fn not_leader(&self) -> ProposeError {
        let status = self.status();
        ProposeError::NotLeader {
            leader: status.leader.zip(status.leader_info),
        }
    }
}
