//! `/api/v2/cluster/config`: the settings of the cluster, their changes, and the votes on them.

use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_cluster::settings::{
    ClusterSetting, ClusterSettings,
    document::{Change, Proposal, VoteResult},
    own_unit,
};
use ipfs_kit_node::Node;

use super::Json;
use crate::http::HttpError;

/// The request body of the routes that change a setting or propose it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SettingRequest {
    /// The setting's name.
    pub key: String,
    /// The new value.
    pub value: String,
}

/// The request body of `POST /api/v2/cluster/config/vote`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VoteRequest {
    /// The proposal's number.
    pub proposal: u64,
    /// Whether this master agrees.
    pub agree: bool,
}

/// The request body of `POST /api/v2/cluster/config/rollback`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The revision whose values are restored.
    pub revision: u64,
}

/// The settings of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettingsReply {
    /// Number of changes so far
    pub revision: u64,
    /// All settings of the cluster
    pub settings: Vec<SettingReply>,
    /// Proposals that the masters vote on
    pub proposals: Vec<ProposalReply>,
}

/// The settings of the cluster after a rollback.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RollbackReply {
    /// The new revision, which has the values of the old one
    pub revision: u64,
    /// All settings of the cluster
    pub settings: Vec<SettingReply>,
}

/// A setting of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettingReply {
    /// The setting's name
    pub key: String,
    /// The setting's value; durations of members' settings are in milliseconds
    pub value: u64,
    /// Revision that set the value; null for the default
    pub revision: Option<u64>,
    /// Whether a majority of the masters has to agree to a change
    pub guarded: bool,
    /// The setting's description
    pub about: String,
    /// Unit of the value: `seconds`, `ms`, `bytes`, `bytes_per_second`, `flag` or `number`
    #[serde(default)]
    pub unit: String,
}

/// A value that masters vote on.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ProposalReply {
    /// The proposal's number, for `cluster config vote`
    pub proposal: u64,
    /// Name of the setting
    pub key: String,
    /// Proposed value; null for the default
    pub value: Option<u64>,
    /// Node IDs of the masters that agree
    pub agree: Vec<String>,
    /// Node IDs of the masters that disagree
    pub disagree: Vec<String>,
    /// `open`, `accepted` or `rejected`
    pub state: String,
}

/// The latest changes of the cluster's settings.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HistoryReply {
    /// The changes, the latest first
    pub changes: Vec<ChangeReply>,
}

/// A change of the cluster's settings.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ChangeReply {
    /// Revision that the change created
    pub revision: u64,
    /// Time of the change, in milliseconds since 1970
    pub time_ms: u64,
    /// Node ID of the master that made the change
    pub node: String,
    /// The changed settings
    pub settings: Vec<ChangedSetting>,
}

/// A setting before and after a change.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ChangedSetting {
    /// The setting's name
    pub key: String,
    /// Value before; null for the default
    pub before: Option<u64>,
    /// Value after; null for the default
    pub after: Option<u64>,
}

impl From<ClusterSetting> for SettingReply {
    fn from(setting: ClusterSetting) -> Self {
        let ClusterSetting {
            name,
            value,
            revision,
            guarded,
            about,
        } = setting;
        let unit = own_unit(name).or_else(|| super::settings::unit_of(name));
        SettingReply {
            unit: unit.unwrap_or("number").into(),
            key: name.into(),
            value,
            revision,
            guarded,
            about: about.into(),
        }
    }
}

impl From<(Proposal, VoteResult)> for ProposalReply {
    fn from((proposal, verdict): (Proposal, VoteResult)) -> Self {
        let voters = |yes| {
            proposal
                .votes
                .iter()
                .filter(|(_, vote)| **vote == yes)
                .map(|(node, _)| node.to_string())
                .collect()
        };
        let state = match verdict {
            VoteResult::Open => "open",
            VoteResult::Accepted => "accepted",
            VoteResult::Rejected => "rejected",
        };

        ProposalReply {
            proposal: proposal.id,
            key: proposal.key,
            value: proposal.value,
            agree: voters(true),
            disagree: voters(false),
            state: state.into(),
        }
    }
}

impl From<Change> for ChangeReply {
    fn from(change: Change) -> Self {
        let old = |key: &str| change.before.get(key).copied().flatten();
        let settings = change
            .after
            .into_iter()
            .map(|(key, after)| ChangedSetting {
                before: old(&key),
                key,
                after,
            })
            .collect();

        ChangeReply {
            revision: change.revision,
            time_ms: change.time_ms,
            node: change.by.to_string(),
            settings,
        }
    }
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

/// The settings of the cluster.
pub async fn settings(State(node): State<Node>) -> Reply<SettingsReply> {
    let ClusterSettings {
        revision,
        settings,
        proposals,
        ..
    } = node.online()?.cluster.all_settings().await?;

    let proposals = proposals
        .into_iter()
        .map(|proposal| (proposal, VoteResult::Open).into())
        .collect();
    let settings = settings.into_iter().map(SettingReply::from).collect();
    Ok(axum::Json(SettingsReply {
        revision,
        settings,
        proposals,
    }))
}

/// Changes a setting of the cluster.
pub async fn set(
    State(node): State<Node>,
    Json(request): Json<SettingRequest>,
) -> Reply<SettingReply> {
    let cluster = &node.online()?.cluster;
    let setting = cluster.set_setting(&request.key, &request.value).await?;
    Ok(axum::Json(setting.into()))
}

/// The latest changes.
pub async fn history(State(node): State<Node>) -> Reply<HistoryReply> {
    let changes = node.online()?.cluster.all_settings().await?.changes;
    Ok(axum::Json(HistoryReply {
        changes: changes.into_iter().rev().map(ChangeReply::from).collect(),
    }))
}

/// Restores the values of an earlier revision.
pub(crate) async fn rollback(
    State(node): State<Node>,
    Json(request): Json<RollbackRequest>,
) -> Reply<RollbackReply> {
    let cluster = &node.online()?.cluster;
    cluster.roll_back_settings(request.revision).await?;

    let ClusterSettings {
        revision, settings, ..
    } = cluster.all_settings().await?;
    Ok(axum::Json(RollbackReply {
        revision,
        settings: settings.into_iter().map(SettingReply::from).collect(),
    }))
}

/// Proposes a value to the masters.
pub async fn propose(
    State(node): State<Node>,
    Json(request): Json<SettingRequest>,
) -> Reply<ProposalReply> {
    let cluster = &node.online()?.cluster;
    let proposal = cluster
        .propose_setting(&request.key, &request.value)
        .await?;
    Ok(axum::Json(proposal.into()))
}

/// Votes on a proposal.
pub async fn vote(
    State(node): State<Node>,
    Json(request): Json<VoteRequest>,
) -> Reply<ProposalReply> {
    let cluster = &node.online()?.cluster;
    let proposal = cluster
        .vote_on_setting(request.proposal, request.agree)
        .await?;
    Ok(axum::Json(proposal.into()))
}
