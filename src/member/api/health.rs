//! The cluster's status, alerts and resources.

use futures::Stream;

use ipfs_kit_base::CollectMap;
use ipfs_kit_cluster::{
    Alert, ClusterError,
    link::{REQUEST_TIMEOUT, ask, clock, rpc::StatusResponse},
    model::{
        alerts::{no_leader, problems, problems_with_wiped},
        resources::MemberResources,
        view::{ClusterStatus, MeStatus},
    },
};

use crate::Cluster;
use crate::health::alert_events::{self, AlertEvent, CALL_TIMEOUT};

impl Cluster {
    /// For tests: sets this node's clock ahead, or behind if negative.
    #[cfg(test)]
    pub(crate) fn set_clock_wrong(&self, by_ms: i64) {
        self.inner.parts.clock.wall().set_wrong(by_ms);
    }

    /// For tests: moves this node's time on by `ms`, which is not a jump of its clock.
    pub fn set_time_skipped(&self, ms: u64) {
        self.inner.parts.clock.set_skipped(ms);
    }

    /// The cluster's current status; workers and leechers ask a master.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`], [`ClusterError::NoLeader`] when no master can be reached.
    pub async fn status(&self) -> Result<ClusterStatus, ClusterError> {
        let link = self.link()?;
        let me = MeStatus {
            peer: link.peer,
            role: link.role,
            node: link.node,
        };

        let StatusResponse {
            leader,
            term,
            committed,
            applied,
            members,
        } = link.ask_master(ask::Status, REQUEST_TIMEOUT).await?;
        Ok(ClusterStatus {
            cluster: link.cluster,
            leader,
            term,
            committed,
            applied,
            me,
            members,
        })
    }

    /// The cluster's feature level: the formats that all its masters can read, see
    /// [`ipfs_kit_cluster::state::FEATURE_LEVEL`].
    ///
    /// # Errors
    /// As [`Cluster::status`].
    pub async fn feature_level(&self) -> Result<u32, ClusterError> {
        self.link()?.ask_master(ask::Level, REQUEST_TIMEOUT).await
    }

    /// The open alerts, the oldest first, as the leader knows them; waits for an election in
    /// progress.
    ///
    /// # Errors
    /// As [`Cluster::status`].
    pub async fn alerts(&self) -> Result<Vec<Alert>, ClusterError> {
        self.ask(ask::Alerts).await
    }

    /// As [`Cluster::alerts`], without waiting for an election; none if the leader does not answer.
    pub async fn alerts_at_once(&self) -> Vec<Alert> {
        let Ok(link) = self.link() else {
            return Vec::new();
        };
        let alerts = link.ask_leader(ask::Alerts, REQUEST_TIMEOUT).await;
        alerts.unwrap_or_default()
    }

    /// Warnings for the operator, one sentence each: wrong clocks, gaps in its privacy, and another
    /// cluster at the join addresses.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`].
    pub fn warnings(&self) -> Result<Vec<String>, ClusterError> {
        let link = self.link()?;
        Ok(link
            .stranding()
            .into_iter()
            .chain(clock::warnings(&link))
            .chain(self.privacy_warnings())
            .collect())
    }

    /// A warning with its remedy, if this member's join addresses lead to another cluster.
    pub fn stranding(&self) -> Option<String> {
        self.link().ok()?.stranding()
    }

    /// The problems that a status shows. Without a leader they name the masters that have lost
    /// their repos, or why this master cannot know the leader.
    pub async fn problems_of(&self, status: &ClusterStatus) -> Vec<Alert> {
        if let Ok(link) = self.link()
            && let Some(reason) = link
                .master
                .as_ref()
                .and_then(|own| own.raft.status().stopped)
        {
            let mut alerts = problems(true, &status.members);
            alerts.insert(0, no_leader(ClusterError::Raft { reason }.to_string()));
            return alerts;
        }

        if status.leader.is_none()
            && let Ok(link) = self.link()
            && let Ok(wiped) = link.ask_master(ask::WipedMasters, CALL_TIMEOUT).await
        {
            let names = wiped
                .into_iter()
                .map(|(peer, facts)| (peer, facts.name))
                .collect_map();
            return problems_with_wiped(&status.members, &names);
        }

        problems(status.leader.is_some(), &status.members)
    }

    /// The free resources of masters and workers, by their last reports to the leader.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when the leader cannot be reached.
    pub async fn resources(&self) -> Result<Vec<MemberResources>, ClusterError> {
        self.ask(ask::Resources).await
    }

    /// On a master, sets the metric of the alert `no-leader`. This needs a status call, because a
    /// follower only remembers its last leader.
    pub async fn measure_leader(&self) {
        let Some(link) = self.link().ok().filter(|link| link.master.is_some()) else {
            return;
        };

        let status = link.ask_master(ask::Status, CALL_TIMEOUT).await;
        let has_leader = status.is_ok_and(|status| status.leader.is_some());
        link.metrics.no_leader(!has_leader);
    }

    /// The alerts as they open and close, checked once a second; without a leader `no-leader` opens
    /// and the others stay. The stream ends with this node's membership.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`].
    pub fn alert_events(
        &self,
    ) -> Result<impl Stream<Item = AlertEvent> + Send + use<>, ClusterError> {
        let link = self.link()?;
        Ok(alert_events::watch(link))
    }
}
