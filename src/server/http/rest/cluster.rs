//! `/api/v2/cluster`: creates a cluster, shows its state and issues join tokens.

use std::time::Duration;

use axum::{body::Body, extract::State, response::Response};
use futures::StreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use ipfs_kit_base::{Role, time};
use ipfs_kit_cluster::{
    Alert, ClusterError, ClusterStatus, Timing, Token,
    model::{alerts::affects_health, resources::MemberResources, view::ShownState},
    problems,
    tokens::TokenRecord,
};
use ipfs_kit_member::AlertEvent;
use ipfs_kit_node::Node;

use super::Json;
use crate::http::{HttpError, params::Params, reply};

/// Default lifetime of a token.
const TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);

/// The request body of `POST /api/v2/cluster/init`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct InitRequest {
    /// Raft's timers: `lan` or `wan`; by default `lan`.
    pub timing: Option<String>,
    /// Whether only members get the cluster's content; by default they do, unless the node's
    /// setting `cluster.private` is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private: Option<bool>,
}

/// The request body of `POST /api/v2/cluster/token`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// Role of the nodes that join with the token.
    pub role: Role,
    /// Lifetime of the token in seconds; by default 24 hours.
    #[serde(default)]
    pub ttl_seconds: Option<u64>,
}

/// A token for joining the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TokenReply {
    /// The token, for `daemon --token`
    pub token: String,
    /// Role that the token grants: `master`, `worker` or `leecher`
    #[schemars(with = "String")]
    pub role: Role,
    /// Expiry time, in milliseconds since 1970
    pub expires_ms: u64,
    /// ID of the cluster
    pub cluster: String,
}

/// The request body of `POST /api/v2/cluster/token/revoke`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeRequest {
    /// The token, or its id.
    pub token: String,
}

/// The join tokens of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TokensReply {
    /// The tokens that have not expired, the oldest first
    pub tokens: Vec<ListedToken>,
}

/// A join token without its secret.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ListedToken {
    /// The token's ID, for `cluster token revoke`
    pub id: String,
    /// Role that the token grants: `master`, `worker` or `leecher`
    #[schemars(with = "String")]
    pub role: Role,
    /// Creation time, in milliseconds since 1970
    pub created_ms: u64,
    /// Expiry time, in milliseconds since 1970
    pub expires_ms: u64,
    /// Node ID of the master that created the token
    pub node: String,
    /// Whether the token was revoked
    pub revoked: bool,
}

impl From<TokenRecord> for ListedToken {
    fn from(record: TokenRecord) -> Self {
        ListedToken {
            id: record.id,
            role: record.role,
            created_ms: record.created_ms,
            expires_ms: record.expires_ms,
            node: record.by.to_string(),
            revoked: record.revoked,
        }
    }
}

/// The open alerts of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertsReply {
    /// Problems to look at, the oldest first
    pub alerts: Vec<AlertReply>,
}

/// A problem that the operator has to look at.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertReply {
    /// The kind of problem: `member-lost`, `member-silent`, `member-duplicated`, `member-outdated`,
    /// `master-unreachable`, `two-masters`, `pins-under-replicated`, `copies-failed`, `disk-low`,
    /// `draining`, `few-holders`, `tasks-full`, `kind-suspended`, `tier-failing`,
    /// `name-duplicated`, `members-stranded`, `privacy-gap`, `deletions-paused`, `clock-jumped`,
    /// `pins-in-one-zone`, `pins-forgotten`, `kind-missing`, `cluster-duplicated` or `no-leader`
    pub name: String,
    /// Peer ID of the affected member; null if the alert concerns the whole cluster
    pub peer: Option<String>,
    /// The problem and its remedy
    pub message: String,
    /// When the leader first noticed the problem, in milliseconds since 1970
    pub since_ms: u64,
}

impl From<Alert> for AlertReply {
    fn from(alert: Alert) -> Self {
        AlertReply {
            name: alert.name,
            peer: alert.peer.map(|peer| peer.to_string()),
            message: alert.message,
            since_ms: alert.since_ms,
        }
    }
}

/// The free resources of the members' machines.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterResources {
    /// Masters and workers that have reported to the leader lately
    pub members: Vec<MemberResourcesReply>,
}

/// The free resources of a member's machine.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MemberResourcesReply {
    /// Peer ID of the member
    pub peer: String,
    /// The member's `node.name`; null until it has reported one
    pub name: Option<String>,
    /// The member's `tasks.labels`, such as `gpu` or `gpus=2`
    #[serde(default)]
    pub labels: Vec<String>,
    /// `master` or `worker`
    #[schemars(with = "String")]
    pub role: Role,
    /// Number of running tasks
    pub tasks: u32,
    /// Load average over one minute
    pub load: f64,
    /// Number of processors
    pub cores: u32,
    /// Available memory in bytes
    pub memory_free: u64,
    /// Total memory in bytes, or the limit of the member's cgroup
    pub memory_total: u64,
    /// Free bytes on the repo's disk, within `storage.max`
    pub disk_free: u64,
    /// Size of the repo's disk in bytes, or `storage.max` if that is less
    pub disk_total: u64,
    /// Change in free disk space, in bytes per hour; null during the first ten minutes
    pub disk_trend: Option<i64>,
}

impl From<MemberResources> for MemberResourcesReply {
    fn from(member: MemberResources) -> Self {
        let resources = member.resources;
        MemberResourcesReply {
            peer: member.peer.to_string(),
            name: None,
            labels: Vec::new(),
            role: member.role,
            tasks: resources.tasks,
            load: f64::from(resources.load_percent) / 100.0,
            cores: resources.cores,
            memory_free: resources.memory_free,
            memory_total: resources.memory_total,
            disk_free: resources.disk_free,
            disk_total: resources.disk_total,
            disk_trend: member.disk_trend,
        }
    }
}

/// The cluster's state, as one member sees it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StatusReply {
    /// ID of the cluster
    pub cluster: String,
    /// Peer ID of the leader; null when none is known
    pub leader: Option<String>,
    /// Raft term
    pub term: u64,
    /// Last committed Raft log index
    pub committed: u64,
    /// Last log index that the answering master has applied
    pub applied: u64,
    /// The node that was asked.
    pub me: MeReply,
    /// The masters and workers, including lost ones.
    pub members: Vec<MemberReply>,
}

/// [`StatusReply`] with fields of later versions.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterReply {
    /// The cluster's state.
    #[serde(flatten)]
    pub status: StatusReply,
    /// Version of the formats that the masters use; raised automatically once all are upgraded
    #[serde(default)]
    pub feature_level: u32,
    /// Problems for the operator to look at, such as a lost member or a wrong clock, each with its
    /// remedy
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether there are no warnings
    #[serde(default)]
    pub healthy: bool,
}

/// The node that was asked for the cluster's status.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MeReply {
    /// Peer ID of the node that was asked
    pub peer: String,
    /// `master`, `worker` or `leecher`
    #[schemars(with = "String")]
    pub role: Role,
    /// The node's ID in the cluster, such as `1.7`; null for a leecher
    pub node: Option<String>,
}

/// A member of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MemberReply {
    /// Peer ID of the master or worker
    pub peer: String,
    /// The member's node ID in the cluster
    pub node: String,
    /// `master` or `worker`
    #[schemars(with = "String")]
    pub role: Role,
    /// `alive`, `suspect`, `lost` or `draining`
    pub state: String,
    /// Whether the member votes in Raft
    pub voter: bool,
    /// The member's known listen addresses
    pub addresses: Vec<String>,
}

impl MemberReply {
    /// The typed form of `state`; `None` if this build does not know it.
    pub(crate) fn shown_state(&self) -> Option<ShownState> {
        ShownState::parse(&self.state)
    }
}

type Reply<T> = Result<axum::Json<T>, HttpError>;

fn timing_of(request: &InitRequest) -> Result<Timing, HttpError> {
    match request.timing.as_deref() {
        None | Some("lan") => Ok(Timing::LAN),
        Some("wan") => Ok(Timing::WAN),
        Some(other) => Err(HttpError::invalid(format!(
            "invalid timing `{other}`: expected lan or wan"
        ))),
    }
}

/// Creates a cluster with this node as its first master.
pub async fn init(
    State(node): State<Node>,
    Json(request): Json<InitRequest>,
) -> Reply<StatusReply> {
    let timing = timing_of(&request)?;
    let online = node.online()?;
    online.cluster.check_may_init()?;

    let privacy = super::privacy::of_new_cluster(online, request.private)?;
    let status = online.cluster.init_as(timing, privacy).await?;
    Ok(axum::Json(status_reply(status)))
}

/// The current state of the cluster.
pub async fn status(State(node): State<Node>) -> Reply<ClusterReply> {
    let cluster = &node.online()?.cluster;
    let status = cluster.status().await?;
    let feature_level = cluster.feature_level().await?;

    let mut found = cluster.problems_of(&status).await;
    // The leader knows of more problems.
    if status.leader.is_some() {
        let alerts = cluster.alerts_at_once().await.into_iter();
        found.extend(alerts.filter(|alert| affects_health(alert, &status.members)));
    }
    let warnings: Vec<String> = found
        .into_iter()
        .map(|alert| alert.message)
        .chain(cluster.warnings()?)
        .collect();

    let status = status_reply(status);
    let healthy = warnings.is_empty();
    Ok(axum::Json(ClusterReply {
        status,
        feature_level,
        warnings,
        healthy,
    }))
}

/// The masters and workers of the cluster.
pub async fn peers(State(node): State<Node>) -> Reply<Vec<MemberReply>> {
    Ok(axum::Json(
        status_reply(node.online()?.cluster.status().await?).members,
    ))
}

/// Creates a token for joining the cluster.
pub async fn token(
    State(node): State<Node>,
    Json(request): Json<TokenRequest>,
) -> Reply<TokenReply> {
    let ttl = request.ttl_seconds.map_or(TOKEN_TTL, Duration::from_secs);
    if ttl.is_zero() {
        return Err(HttpError::invalid(
            "the lifetime of a token must be at least one second; set it with `--ttl`",
        ));
    }

    let token: Token = node
        .online()?
        .cluster
        .token_create(request.role, ttl)
        .await?;
    Ok(axum::Json(TokenReply {
        token: token.to_string(),
        role: token.role,
        expires_ms: token.expires_ms,
        cluster: token.cluster.to_string(),
    }))
}

/// The join tokens that have not expired.
pub async fn tokens(State(node): State<Node>) -> Reply<TokensReply> {
    let tokens = node.online()?.cluster.tokens().await?;
    Ok(axum::Json(TokensReply {
        tokens: tokens.into_iter().map(ListedToken::from).collect(),
    }))
}

/// Revokes a join token.
pub(crate) async fn revoke_token(
    State(node): State<Node>,
    Json(request): Json<RevokeRequest>,
) -> Reply<ListedToken> {
    let record = node.online()?.cluster.token_revoke(&request.token).await?;
    Ok(axum::Json(record.into()))
}

/// The free resources of the members' machines.
pub async fn resources(State(node): State<Node>) -> Reply<ClusterResources> {
    let members = node.online()?.cluster.resources().await?;
    let mut facts = node.online()?.cluster.member_facts().await;

    let described = |member: MemberResources| match facts.remove(&member.peer) {
        Some(facts) => MemberResourcesReply {
            name: Some(facts.name),
            labels: facts.labels,
            ..member.into()
        },
        None => member.into(),
    };
    Ok(axum::Json(ClusterResources {
        members: members.into_iter().map(described).collect(),
    }))
}

/// The open alerts of the cluster.
pub async fn alerts(State(node): State<Node>) -> Reply<AlertsReply> {
    let alerts = match node.online()?.cluster.alerts().await {
        Err(ClusterError::NoLeader { .. } | ClusterError::Timeout { .. }) => problems(false, &[])
            .into_iter()
            .map(|alert| Alert {
                since_ms: time::unix_ms(),
                ..alert
            })
            .collect(),
        alerts => alerts?,
    };

    Ok(axum::Json(AlertsReply {
        alerts: alerts.into_iter().map(AlertReply::from).collect(),
    }))
}

/// The alerts as they open and close, for as long as the request lasts.
pub(crate) async fn alert_events(
    State(node): State<Node>,
    params: Params,
) -> Result<Response<Body>, HttpError> {
    let line = |event| match event {
        AlertEvent::Opened(alert) => json!({"opened": AlertReply::from(alert)}),
        AlertEvent::Closed(alert) => json!({"closed": AlertReply::from(alert)}),
        AlertEvent::Checked(open) => json!({"checked": {"open": open}}),
        _ => json!({}),
    };

    reply::lines(
        params.trailers,
        node.online()?.cluster.alert_events()?.map(line).map(Ok),
    )
    .await
}

fn status_reply(status: ClusterStatus) -> StatusReply {
    StatusReply {
        cluster: status.cluster.to_string(),
        leader: status.leader.map(|p| p.to_string()),
        term: status.term,
        committed: status.committed,
        applied: status.applied,
        me: MeReply {
            peer: status.me.peer.to_string(),
            role: status.me.role,
            node: status.me.node.map(|n| n.to_string()),
        },
        members: status
            .members
            .into_iter()
            .map(|m| MemberReply {
                peer: m.peer.to_string(),
                node: m.node.to_string(),
                role: m.role,
                state: m.state,
                voter: m.voter,
                addresses: m.addresses.iter().map(ToString::to_string).collect(),
            })
            .collect(),
    }
}
