//! Sans-IO: the JSON of `/api/v0`, with Kubo's keys. The types of `/api/v2` are beside their routes
//! in [`super::rest`].

pub mod dag;
pub mod files;
pub mod ls;
pub mod moving;
pub mod repo;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::rest::{
    cluster::{
        AlertReply, AlertsReply, ClusterReply, ClusterResources, InitRequest, ListedToken, MeReply,
        MemberReply, MemberResourcesReply, StatusReply, TokenReply, TokenRequest, TokensReply,
    },
    cluster_config::{
        ChangeReply, ChangedSetting, HistoryReply, ProposalReply, RollbackReply, SettingReply,
        SettingsReply,
    },
    cluster_pins::{ClusterPinsReply, CopyReply, ReplicasReply},
    content::NodeStatReply,
    jobs::JobEvent,
    members::{ChangedMember, LeaderReply, LeaveReply},
    metadata::{
        MetaFound, MetaImported, MetaLocation, MetaLocations, MetaPage, MetaRecord, MetaRecords,
        MetaStats, MetaSynced,
    },
    operations::HealthReply,
    tasks::{
        ExplainReply, FailureReply, FitReply, OutputReply, TaskOrder, TaskReply, TaskReport,
        TaskRequest, TasksReply,
    },
};
pub use ls::{LsLink, LsObject, LsReply};

/// The reply of `id`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct IdReply {
    /// The peer id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The public key as protobuf in base64; empty when unknown.
    pub public_key: String,
    /// The peer's listen addresses, with `/p2p/…`.
    #[serde(deserialize_with = "list_or_null")]
    pub addresses: Vec<String>,
    /// The peer's agent version.
    pub agent_version: String,
    /// The protocols that the peer supports.
    #[serde(deserialize_with = "list_or_null")]
    pub protocols: Vec<String>,
}

/// Kubo sends null for an empty list.
fn list_or_null<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// One peer of `swarm/peers`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SwarmPeer {
    /// The peer's address, without `/p2p/…`.
    pub addr: String,
    /// The peer id.
    pub peer: String,
    /// The last ping's round trip as Go writes it; empty when unknown or not asked for.
    #[serde(default)]
    pub latency: String,
    /// Empty.
    #[serde(default)]
    pub muxer: String,
    /// 1 = inbound, 2 = outbound.
    #[serde(default)]
    pub direction: u8,
    /// Always null here.
    #[serde(default)]
    pub streams: Option<Vec<String>>,
    /// The peer's information from the identify protocol.
    #[serde(default)]
    pub identify: PeerIdentify,
}

/// A peer's information from the identify protocol.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PeerIdentify {
    /// The peer id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The peer's agent version.
    pub agent_version: String,
    /// The protocols that the peer supports.
    pub protocols: Vec<String>,
}

/// The reply of `swarm/peers`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SwarmPeers {
    /// The connected peers; null when there are none, as in Kubo.
    pub peers: Option<Vec<SwarmPeer>>,
}

/// Lines of text, as in the reply of `swarm/connect`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Strings {
    /// The lines of text.
    pub strings: Vec<String>,
}

/// A line of `add`: progress (`Bytes`), or a file or folder that was added (`Hash`, `Size`).
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AddEvent {
    /// The path of the file or folder, or its CID when it has no name.
    pub name: String,
    /// Bytes read so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The CID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    /// Size of the DAG in bytes, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// Permissions in octal, with a leading 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// Modification time in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtime: Option<i64>,
    /// Nanoseconds of the modification time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtime_nsecs: Option<u32>,
}

/// The reply of `pin/rm` and `pin/update`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PinsReply {
    /// The CIDs of the pins.
    pub pins: Vec<String>,
}

/// A line of `pin/add`: the pins, or progress.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PinEvent {
    /// The CIDs of the pins; absent in a line of progress.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<String>,
    /// Number of blocks that are in the repo so far.
    #[serde(skip_serializing_if = "is_zero")]
    pub progress: u64,
    /// Total size of those blocks in bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub bytes: u64,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}

/// One pin of `pin/ls` as a map's value.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PinType {
    /// `recursive`, `direct`, `indirect` or `indirect through CID`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The pin's name, if names were requested.
    #[serde(default)]
    pub name: String,
}

/// The reply of `pin/ls` without streaming.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PinList {
    /// Type and name by CID; absent when there is none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<String, PinType>,
}

/// One line of `pin/ls` with streaming.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PinLine {
    /// The CID.
    pub cid: String,
    /// The pin's name, if it has one and names were requested.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// As in [`PinType`].
    #[serde(rename = "Type")]
    pub kind: String,
}

/// One line of `pin/verify`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PinVerifyLine {
    /// The pin's root.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cid: String,
    /// Whether the pin's DAG is complete and undamaged; absent when it is not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ok: bool,
    /// The missing and damaged blocks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bad_nodes: Vec<BadNode>,
}

/// A block that is missing or damaged.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BadNode {
    /// The block's CID.
    pub cid: String,
    /// The problem.
    pub err: String,
}

/// The reply of `block/put` and `block/stat`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct BlockReply {
    /// The CID.
    pub key: String,
    /// The block's size in bytes.
    pub size: u64,
}

/// The reply of `version`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct VersionReply {
    /// Version of this program.
    pub version: String,
    /// Empty.
    pub commit: String,
    /// Version of the repo's layout.
    pub repo: String,
    /// CPU and operating system, such as `x86_64/linux`.
    pub system: String,
    /// Empty, as this program is not written in Go.
    pub golang: String,
}

/// One line of `routing/findprovs`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RoutingEvent {
    /// Empty.
    pub extra: String,
    /// ID of the peer that returned the provider record.
    #[serde(rename = "ID")]
    pub id: String,
    /// The providers.
    pub responses: Vec<RoutingPeer>,
    /// 4 = provider.
    #[serde(rename = "Type")]
    pub kind: u8,
}

/// A peer in a [`RoutingEvent`].
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RoutingPeer {
    /// The peer id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The peer's multiaddresses.
    pub addrs: Vec<String>,
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_id_of_an_offline_kubo_has_null_for_its_lists() {
        let json = r#"{"ID":"a","PublicKey":"b","Addresses":null,"AgentVersion":"kubo/0.40.1/","Protocols":null}"#;
        let reply: super::IdReply = serde_json::from_str(json).unwrap();
        assert!(reply.addresses.is_empty() && reply.protocols.is_empty());
    }
}
