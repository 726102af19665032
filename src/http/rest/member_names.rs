//! The names of members: in the cluster's status, in a list of their own, and in place of peer IDs.

use axum::{Json, extract::State};
use futures::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    bucket_risk,
    cluster::{self, ClusterReply, MeReply, MemberReply, StatusReply},
};
use crate::{
    base::{HasKind, Kind, PeerId, Role, alongside, id_text},
    cluster::state::facts::Facts,
    dag::cids,
    http::HttpError,
    net::Privacy,
    node::Node,
};

/// A member with its name.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Named{T}")]
pub struct Named<T> {
    /// Its setting `node.name`; null until it has told the cluster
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
    /// The masters and workers, lost ones too.
    pub members: Vec<Named<MemberReply>>,
    /// Version of the formats that the masters use; it rises by itself when all of them are
    /// upgraded
    #[serde(default)]
    pub feature_level: u32,
    /// Problems for the operator to look at, such as a lost member or a wrong clock, each with its
    /// remedy
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether there are no such problems
    #[serde(default)]
    pub healthy: bool,
    /// Risks that leave it healthy, such as members that archive to one bucket
    #[serde(default)]
    pub(crate) notes: Vec<String>,
    /// What only members get: nothing (`open`), the `topics`, or those and all content (`private`)
    #[serde(default)]
    pub(crate) privacy: Privacy,
}

/// The members that have told their names.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct NamesReply {
    /// Masters, workers, and the leechers of the last two days
    pub members: Vec<MemberName>,
}

/// What a member says about itself.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct MemberName {
    /// Its peer ID
    pub peer: String,
    /// Its setting `node.name`
    pub name: String,
    /// `master`, `worker` or `leecher`
    pub role: Role,
    /// `gateway`, `observer` or `auto`, if that is its setting `role`
    pub preset: Option<String>,
    /// Its setting `tasks.labels`
    pub labels: Vec<String>,
}

async fn name_finder(node: &Node) -> Result<impl Fn(&str) -> Option<String> + use<>, HttpError> {
    let facts = node.online()?.cluster.member_facts().await;
    Ok(move |peer: &str| {
        Some(
            facts
                .get(&id_text::decode::<PeerId>(peer).ok()?)?
                .name
                .clone(),
        )
    })
}

/// The current state of the cluster.
pub async fn status(State(node): State<Node>) -> Result<Json<NamedStatus>, HttpError> {
    let notes = bucket_risk::of_members(&node.online()?.cluster)
        .boxed()
        .shared();
    let reading =
        async { tokio::try_join!(cluster::status(State(node.clone())), name_finder(&node)) };
    let (Json(reply), name) = alongside(reading, Some(notes.clone().map(drop))).await?;
    let mut notes = if reply.status.leader.is_some() {
        notes.await
    } else {
        Vec::new()
    };
    notes.extend(reply.status.members.iter().filter_map(drain_note));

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
        privacy: node.online()?.cluster.privacy(),
    }))
}

/// A drain outlasts restarts. Masters may be drained for good, so that they hold no copies.
fn drain_note(
    MemberReply {
        peer, role, state, ..
    }: &MemberReply,
) -> Option<String> {
    (*role == Role::Worker && state == "draining").then(|| {
        format!("the worker {peer} is drained, and takes no tasks or copies until 'ipfs-kit cluster undrain {peer}'")
    })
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
    let member = |(
        peer,
        Facts {
            name,
            role,
            preset,
            labels,
            ..
        },
    ): (PeerId, Facts)| {
        Some(MemberName {
            peer: peer.to_string(),
            name,
            role: role?,
            preset,
            labels,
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

/// The peer ID of the member that is called `text`; any other text stays as it is.
pub async fn id_of(node: &Node, text: &str) -> Result<String, HttpError> {
    let online = node
        .online()
        .ok()
        .filter(|_| Facts::is_name(text) && cids::peer_named(text).is_none());
    let Some(online) = online else {
        return Ok(text.into());
    };
    match online.cluster.resolve_member(text).await {
        Ok(peer) => Ok(peer.to_string()),
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Invalid) => Ok(text.into()),
        Err(error) => Err(error.into()),
    }
}
