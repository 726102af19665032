//! Reads and changes the cluster's settings.

use ipfs_kit_base::{CollectMap, Kind};
use ipfs_kit_cluster::{
    ClusterError,
    model::refused,
    settings::{
        ClusterSetting, ClusterSettings, change, check, fetch, key, number, own_keys,
        privacy::Policy, set, unknown_proposal,
    },
    state::settings::{Document, Proposal, VoteResult},
};

use crate::Cluster;

impl Cluster {
    /// The settings of the cluster with their latest changes.
    ///
    /// # Errors
    /// [`ClusterError::NoLeader`] when the leader cannot be reached.
    pub async fn all_settings(&self) -> Result<ClusterSettings, ClusterError> {
        let document = fetch(&*self.link()?).await?;
        let member_keys = self
            .data()
            .member_keys()
            .iter()
            .filter(|key| document.values.contains_key(key.name));
        let settings = own_keys()
            .chain(member_keys)
            .map(|key| ClusterSetting::of(key, &document))
            .collect();

        let Document {
            revision,
            changes,
            proposals,
            ..
        } = document;
        Ok(ClusterSettings {
            revision,
            settings,
            changes,
            proposals,
        })
    }

    /// The settings of the cluster.
    ///
    /// # Errors
    /// As [`Cluster::all_settings`].
    pub async fn settings(&self) -> Result<Vec<ClusterSetting>, ClusterError> {
        Ok(self.all_settings().await?.settings)
    }

    /// Changes a setting of the cluster, or a node setting for all members that do not set it
    /// themselves; the value `default` removes such a setting again. Returns once the change is in
    /// the log. On masters only.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] for an unknown setting, a value
    /// that is not allowed, and a guarded setting while there are several masters.
    pub async fn set_setting(
        &self,
        name: &str,
        value: &str,
    ) -> Result<ClusterSetting, ClusterError> {
        let key = key(self.data(), name)?;
        let number = number(key, value)?;

        change(&*self.link()?, |document, masters, author| {
            set(
                self.data(),
                document,
                [(name.to_owned(), number)].into(),
                masters,
                author,
            )?;
            Ok(ClusterSetting::of(key, document))
        })
        .await
    }

    /// Returns all settings to their values at an earlier revision; returns the new revision. On
    /// masters only.
    ///
    /// # Errors
    /// As [`Cluster::set_setting`], and [`ClusterError::Refused`] when that revision is not known
    /// any more.
    pub async fn roll_back_settings(&self, revision: u64) -> Result<u64, ClusterError> {
        let link = self.link()?;
        link.master("change the cluster's settings")?;
        let known = fetch(&link).await?;

        change(&link, |document, masters, author| {
            let Some(earlier_values) = known.values_at(revision) else {
                let message = format!(
                    "revision {revision} cannot be restored; `ipfs-kit cluster config history` \
                     lists those that can"
                );
                return Err(refused(Kind::NotFound, message));
            };
            let mut restored = known.clone();
            restored.set(earlier_values, author);
            let keys = document.values.keys().chain(restored.values.keys());
            let values = keys
                .map(|key| (key.clone(), restored.value(key)))
                .collect_map();

            let before = Policy::of(document);
            set(self.data(), document, values, masters, author)?;
            before.check_rollback(document)?;
            Ok(document.revision)
        })
        .await
    }

    /// Proposes a value for a setting, with this master's vote. It takes effect as soon as a
    /// majority of the masters agrees, which may be at once.
    ///
    /// # Errors
    /// As [`Cluster::set_setting`], and [`ClusterError::Refused`] when there are too many
    /// proposals.
    pub async fn propose_setting(
        &self,
        name: &str,
        value: &str,
    ) -> Result<(Proposal, VoteResult), ClusterError> {
        let key = key(self.data(), name)?;
        let number = number(key, value)?;

        change(&*self.link()?, |document, masters, author| {
            // Validate the value now, or else the deciding vote would fail.
            let mut accepted = document.clone();
            accepted.set([(name.to_owned(), number)].into(), author);
            check(&accepted)?;

            let too_many = || {
                refused(
                    Kind::Busy,
                    "too many proposals are open; vote on them first",
                )
            };
            let id = document
                .propose(name, number, author)
                .ok_or_else(too_many)?;
            document
                .settle(id, masters, author)
                .ok_or_else(|| unknown_proposal(id))
        })
        .await
    }

    /// Casts this master's vote on a proposal.
    ///
    /// # Errors
    /// [`ClusterError::NeedsMaster`]; [`ClusterError::Refused`] when there is no such proposal.
    pub async fn vote_on_setting(
        &self,
        id: u64,
        agree: bool,
    ) -> Result<(Proposal, VoteResult), ClusterError> {
        change(&*self.link()?, |document, masters, author| {
            let proposal = document
                .proposals
                .iter_mut()
                .find(|proposal| proposal.id == id);
            proposal
                .ok_or_else(|| unknown_proposal(id))?
                .votes
                .insert(author.node, agree);

            document
                .settle(id, masters, author)
                .ok_or_else(|| unknown_proposal(id))
        })
        .await
    }
}
