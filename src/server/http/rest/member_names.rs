//! The names of members: in the cluster's status, in a list of their own, and in place of peer IDs.

use axum::{Json, extract::State};
use futures::{FutureExt, future::join};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{HasKind, Kind, PeerId, Role, alongside, dag::cids, id_text};
use ipfs_kit_cluster::{
    model::{MemberState, view::ShownState},
    state::facts::Facts,
};
use ipfs_kit_net::Privacy;
use ipfs_kit_node::Node;

use super::{
    bucket_risk,
    cluster::{self, ClusterReply, MeReply, MemberReply, StatusReply},
};
use crate::http::HttpError;

/// A member with its name.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Named{T}")]
pub struct Named<T> {
    /// The member's `node.name`; null until it has reported one
    pub name: Option<String>,
    #[serde(flatten)]
    pub member: T,
}

/// The cluster's state, as one member sees it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NamedStatus {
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
    pub me: Named<MeReply>,
    /// The masters and workers, including lost ones.
    pub members: Vec<Named<MemberReply>>,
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
    /// Risks that do not affect `healthy`, such as members that archive to one bucket
    #[serde(default)]
    pub notes: Vec<String>,
    /// What is restricted to members: nothing (`open`), the `topics`, or topics and all content
    /// (`private`)
    #[serde(default)]
    pub privacy: Privacy,
    /// Age of the last complete backup with content; null without one, or without a leader
    #[serde(default)]
    pub backup_age_seconds: Option<u64>,
    /// Time within which all content at that backup's destination was read or written; null until
    /// that has happened once
    #[serde(default)]
    pub backup_read_age_seconds: Option<u64>,
}

/// The members that have reported their names.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct NamesReply {
    /// Masters, workers, and the leechers of the last two days
    pub members: Vec<MemberName>,
}

/// A member's name, role and labels, as it reported them.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MemberName {
    /// The member's peer ID
    pub peer: String,
    /// The member's `node.name`
    pub name: String,
    /// `master`, `worker` or `leecher`
    pub role: Role,
    /// `gateway`, `observer` or `auto`, if that is its setting `role`
    pub preset: Option<String>,
    /// The member's `tasks.labels`
    pub labels: Vec<String>,
}

/// Returns a function that maps a peer ID to the member's name.
async fn name_finder(node: &Node) -> Result<impl Fn(&str) -> Option<String> + use<>, HttpError> {
    let facts = node.online()?.cluster.member_facts().await;
    Ok(move |peer: &str| {
        let peer = id_text::decode::<PeerId>(peer).ok()?;
        Some(facts.get(&peer)?.name.clone())
    })
}

/// The current state of the cluster.
pub async fn status(State(node): State<Node>) -> Result<Json<NamedStatus>, HttpError> {
    // The notes are gathered concurrently, but awaited only if there is a leader.
    let own = &node.online()?.cluster;
    let notes = join(bucket_risk::of_members(own), own.backup_ages())
        .boxed()
        .shared();
    let reading =
        async { tokio::try_join!(cluster::status(State(node.clone())), name_finder(&node)) };
    let (Json(reply), name) = alongside(reading, Some(notes.clone().map(drop))).await?;
    let (mut notes, (backup_age, read_age)) = if reply.status.leader.is_some() {
        notes.await
    } else {
        (Vec::new(), (None, None))
    };
    notes.extend(reply.status.members.iter().filter_map(drain_note));
    if reply.status.members.len() == 1 {
        notes.push("pins have at most one copy until a worker or another master joins".into());
    }

    let ClusterReply {
        status,
        feature_level,
        warnings,
        healthy,
    } = reply;
    let StatusReply {
        cluster,
        leader,
        term,
        committed,
        applied,
        me,
        members,
    } = status;

    let members = members
        .into_iter()
        .map(|member| Named {
            name: name(&member.peer),
            member,
        })
        .collect();
    let me = Named {
        name: name(&me.peer),
        member: me,
    };

    Ok(Json(NamedStatus {
        cluster,
        leader,
        term,
        committed,
        applied,
        me,
        members,
        feature_level,
        warnings,
        healthy,
        notes,
        privacy: own.privacy(),
        backup_age_seconds: backup_age.map(|age| age.as_secs()),
        backup_read_age_seconds: read_age.map(|age| age.as_secs()),
    }))
}

/// A reminder that a worker is drained, as a drain outlasts restarts. Masters get none: they may be
/// drained permanently, so that they hold no copies.
fn drain_note(member: &MemberReply) -> Option<String> {
    let is_drained = member.shown_state() == Some(ShownState::Logged(MemberState::Draining));
    if member.role != Role::Worker || !is_drained {
        return None;
    }

    let peer = &member.peer;
    Some(format!(
        "the worker {peer} is drained, and takes no tasks or copies until \
         `ipfs-kit cluster undrain {peer}`"
    ))
}

/// The masters and workers of the cluster.
pub async fn peers(State(node): State<Node>) -> Result<Json<Vec<Named<MemberReply>>>, HttpError> {
    let (Json(members), name) =
        tokio::try_join!(cluster::peers(State(node.clone())), name_finder(&node))?;
    Ok(Json(
        members
            .into_iter()
            .map(|member| Named {
                name: name(&member.peer),
                member,
            })
            .collect(),
    ))
}

/// The names of all members.
pub async fn names(State(node): State<Node>) -> Result<Json<NamesReply>, HttpError> {
    let cluster = &node.online()?.cluster;
    cluster.check_member()?;

    let member = |(peer, facts): (PeerId, Facts)| {
        Some(MemberName {
            peer: peer.to_string(),
            name: facts.name,
            role: facts.role?,
            preset: facts.preset,
            labels: facts.labels,
        })
    };
    Ok(Json(NamesReply {
        members: cluster
            .member_facts()
            .await
            .into_iter()
            .filter_map(member)
            .collect(),
    }))
}

/// The peer ID of the member that `text` names or abbreviates; any other text stays as it is.
pub async fn id_of(node: &Node, text: &str) -> Result<String, HttpError> {
    let Ok(online) = node.online() else {
        return Ok(text.into());
    };
    let is_name = Facts::is_name(text) && cids::peer_named(text).is_none();
    if !is_name && !Facts::is_peer_prefix(text) {
        return Ok(text.into());
    }

    match online.cluster.resolve_member(text).await {
        Ok(peer) => Ok(peer.to_string()),
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid) => Ok(text.into()),
        Err(error) => Err(error.into()),
    }
}
