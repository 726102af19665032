//! `/api/v2/cluster/…`: removes, drains and changes members, transfers leadership, and makes
//! backups.

use axum::{body::Body, extract::State, response::Response};
use futures::TryStreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio_util::io::ReaderStream;

use ipfs_kit_base::{HasKind, Kind, Role, id_text, random};
use ipfs_kit_cluster::model::{Member, MemberState};
use ipfs_kit_member::Cluster;
use ipfs_kit_node::Node;

use super::{Json, member_names::id_of};
use crate::http::{
    HttpError,
    params::Params,
    reply::{self, StreamType},
};

/// The request body of the routes that name a member.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemberRequest {
    /// The member's name, peer id or node id.
    pub member: String,
}

/// The request body of `POST /api/v2/cluster/remove`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveRequest {
    /// The member's name, peer id or node id.
    pub member: String,
    /// Remove the member even if it has the only copy of a pin.
    #[serde(default)]
    pub force: bool,
}

/// The request body of `POST /api/v2/cluster/set-role`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleRequest {
    /// The member's name, peer id or node id.
    pub member: String,
    /// The new role.
    pub role: Role,
}

/// The request body of `POST /api/v2/cluster/transfer-leader`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LeaderRequest {
    /// The next leader's name, peer id or node id; by default the master that answers first.
    pub member: Option<String>,
}

/// The request body of `POST /api/v2/cluster/leave`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LeaveRequest {
    /// Leave even as the only master (which ends the cluster), with the only copy of a pin, or as a
    /// worker without a leader.
    pub force: bool,
}

/// A member after a change.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ChangedMember {
    /// The member's peer ID
    pub peer: String,
    /// The member's node ID in the cluster; null for a removed leecher
    pub node: Option<String>,
    /// `master`, `worker` or `leecher`
    #[schemars(with = "String")]
    pub role: Role,
    /// `alive`, `lost`, `draining` or `removed`
    pub state: String,
    /// Set when pins are below their target of copies without this member, or it was a master
    #[serde(default)]
    pub warning: Option<String>,
}

/// The leader after a transfer.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LeaderReply {
    /// Peer ID of the new leader
    pub leader: String,
}

/// The cluster that the node has left.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LeaveReply {
    /// ID of the cluster that the node was in
    pub cluster: String,
    /// Set when pins are below their target of copies without this member, it was a master, or no
    /// master has confirmed that it left
    #[serde(default)]
    pub warning: Option<String>,
}

const UNCONFIRMED: &str = "no master has confirmed the departure; if the cluster still exists, it \
    lists this node as lost until `ipfs-kit cluster rm`. This node's copies are now its own \
    pins, named 'cluster'";

const KEY_REMAINS: &str = "a former master may have kept the cluster's key, with which it can admit any node. \
    If you do not trust that machine, run `ipfs-kit cluster rekey` on a master";
const TOKENS_REVOKED: &str = "the join tokens that this master created are revoked";

/// The size of the chunks in which a backup is sent.
const BACKUP_CHUNK_BYTES: usize = 256 * 1024;

type Reply<T> = Result<axum::Json<T>, HttpError>;

fn changed(member: Member) -> Reply<ChangedMember> {
    let Member {
        node,
        peer,
        role,
        state,
        ..
    } = member;
    Ok(axum::Json(ChangedMember {
        peer: peer.to_string(),
        node: Some(node.to_string()),
        role,
        state: state.to_string(),
        warning: None,
    }))
}

/// Appends `more` to a warning.
fn add_warning(warning: &mut Option<String>, more: &str) {
    *warning = Some(match warning.take() {
        Some(first) => format!("{first}; {more}"),
        None => more.to_owned(),
    });
}

/// Ends a membership.
pub async fn remove(
    State(node): State<Node>,
    Json(request): Json<RemoveRequest>,
) -> Reply<ChangedMember> {
    let cluster = &node.online()?.cluster;
    let request = RemoveRequest {
        member: id_of(&node, &request.member).await?,
        ..request
    };
    let mut warning = cluster.removal_warning(Some(&request.member)).await;

    match (
        cluster.remove(&request.member, request.force).await,
        id_text::decode(&request.member),
    ) {
        // Leechers are not in the member table.
        (Err(unknown), Ok(peer)) if unknown.kind() == Kind::NotFound => {
            // Without `force`, an ID that is not listed is checked, because it may be mistyped.
            let is_certain = request.force || cluster.leechers().await?.0.contains_key(&peer);
            cluster.remove_leecher(peer, is_certain).await?;
            let state = MemberState::Removed.to_string();
            Ok(axum::Json(ChangedMember {
                peer: request.member,
                node: None,
                role: Role::Leecher,
                state,
                warning,
            }))
        }
        (removed, _) => {
            let removed = changed(removed?)?.0;
            if removed.role == Role::Master {
                add_warning(
                    &mut warning,
                    &format!("{TOKENS_REVOKED}, but {KEY_REMAINS}"),
                );
            }
            Ok(axum::Json(ChangedMember { warning, ..removed }))
        }
    }
}

/// Stops assigning tasks to a member.
pub async fn drain(
    State(node): State<Node>,
    Json(request): Json<MemberRequest>,
) -> Reply<ChangedMember> {
    changed(node.online()?.cluster.drain(&request.member, true).await?)
}

/// Assigns tasks to a drained member again.
pub async fn undrain(
    State(node): State<Node>,
    Json(request): Json<MemberRequest>,
) -> Reply<ChangedMember> {
    changed(node.online()?.cluster.drain(&request.member, false).await?)
}

/// Gives a member another role.
pub(crate) async fn set_role(
    State(node): State<Node>,
    Json(request): Json<RoleRequest>,
) -> Reply<ChangedMember> {
    let cluster = &node.online()?.cluster;
    let masters = cluster.logged_masters();
    let member = id_of(&node, &request.member).await?;
    let member = cluster.set_role(&member, request.role).await?;

    let is_demoted = member.role != Role::Master && masters.contains(&member.peer);
    Ok(axum::Json(ChangedMember {
        warning: is_demoted.then(|| KEY_REMAINS.to_owned()),
        ..changed(member)?.0
    }))
}

/// Transfers leadership to another master.
pub async fn transfer_leader(
    State(node): State<Node>,
    Json(request): Json<LeaderRequest>,
) -> Reply<LeaderReply> {
    let leader = node
        .online()?
        .cluster
        .transfer_leader(request.member.as_deref())
        .await?;
    Ok(axum::Json(LeaderReply {
        leader: leader.to_string(),
    }))
}

/// Ends the node's own membership.
pub async fn leave(
    State(node): State<Node>,
    Json(request): Json<LeaveRequest>,
) -> Reply<LeaveReply> {
    let mut warning = None;
    let departure = if request.force && node.online().is_err() {
        Cluster::leave_offline(node.repo()).await?
    } else {
        let cluster = &node.online()?.cluster;
        if cluster.stranding().is_none() {
            warning = cluster.removal_warning(None).await;
        }

        // The cluster ends with its only master.
        let is_master = *cluster.watch_role().borrow() == Some(Role::Master);
        if is_master && cluster.logged_masters() != [node.peer_id()] {
            add_warning(&mut warning, KEY_REMAINS);
        }
        cluster.depart(request.force).await?
    };

    if departure.is_unconfirmed {
        warning = Some(UNCONFIRMED.to_owned());
    }
    Ok(axum::Json(LeaveReply {
        cluster: departure.cluster.to_string(),
        warning,
    }))
}

/// The state and the key of the cluster, from which a new master can be made.
pub async fn backup(State(node): State<Node>, params: Params) -> Result<Response<Body>, HttpError> {
    let cluster = &node.online()?.cluster;
    let folder = node.repo().scratch()?;
    let file = folder.join(format!("backup-{:016x}", random::u64()));

    let written = cluster.backup(&file).await;
    let opened = File::open(&file).await;
    // The open file stays readable after it is unlinked.
    let _ = std::fs::remove_file(&file);
    written?;

    let bytes = ReaderStream::with_capacity(opened?, BACKUP_CHUNK_BYTES).map_err(HttpError::from);
    reply::stream(StreamType::Bytes, params.trailers, bytes).await
}
