//! `/api/v2/why`: the holds that keep a CID, on this node and in its cluster.

use axum::{Json, extract::State};
use futures::future::join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::ReplicaState;
use ipfs_kit_member::{
    Cluster,
    catalog::{Owner, PinDetails},
    holds::ClusterHolds,
};
use ipfs_kit_node::Node;
use ipfs_kit_store::pins::{OwnerKind, same_root};

use super::{
    bucket_risk::{self, BucketRisk},
    cluster_pins::{CopyReply, ReplicasReply},
};
use crate::http::{HttpError, Route, Scope, params::Params, paths};

/// The maximum number of this node's holds that are listed.
const MAX_LOCAL_HOLDS: usize = 1_000;
/// The number of roots whose buckets are looked up concurrently.
const CONCURRENT_ROOTS: usize = 16;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::get("/api/v2/why", Scope::Read, "List what keeps a CID", why)
            .text("cid", "A root, or a block below one")
            .required()
            .note("As `why`."),
    ]
}

/// The holds that keep a CID.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct WhyReply {
    /// The CID
    pub cid: String,
    /// Whether this node stores the CID's block
    pub stored: bool,
    /// The holds of this node
    pub node: Vec<NodeHold>,
    /// The roots that the cluster holds: the CID, and those that contain it
    pub cluster: Vec<HeldRoot>,
    /// Why the lists may be incomplete; empty if they are complete
    pub gaps: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct OwnerReply {
    /// The kind of owner, such as `pin`, `pinning_request`, `followed_name`, `version`, `job`,
    /// `task_result` or `files_tree`
    pub kind: String,
    /// The owner's name: the value of `--owner`, a token, a dataset or model, a job or a task; for
    /// a node's own pin, the pin's name
    pub owner: Option<String>,
}

impl OwnerReply {
    pub(super) fn task_result(task: Option<String>) -> Self {
        OwnerReply {
            kind: OwnerKind::TaskResult.as_str().into(),
            owner: task,
        }
    }
}

impl From<Owner> for OwnerReply {
    fn from(owner: Owner) -> Self {
        let (kind, owner) = match owner {
            Owner::User => (OwnerKind::Pin.as_str(), None),
            Owner::Named(name) => (OwnerKind::Pin.as_str(), Some(name)),
            Owner::Requests(token) => (OwnerKind::Request.as_str(), Some(token)),
            Owner::Versions(name) => (OwnerKind::Version.as_str(), Some(name)),
            Owner::PartOf(whole) => ("part", Some(whole.to_string())),
            Owner::Followed => ("followed_name", None),
            Owner::Job(job) | Owner::Checkpoint { job, .. } => ("job", Some(job)),
        };
        OwnerReply {
            kind: kind.into(),
            owner,
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NodeHold {
    #[serde(flatten)]
    pub owner: OwnerReply,
    /// The held root that contains the CID; null if the CID itself is held
    pub inside: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct HeldRoot {
    /// The held root that contains the CID; null if the CID itself is held
    pub inside: Option<String>,
    /// The holds on this root
    pub holds: Vec<ClusterHold>,
    /// The number of copies that the cluster keeps: the largest of its holds
    pub target: u32,
    /// The current and assigned holders; with `parts`, those of the least replicated part
    pub copies: Vec<CopyReply>,
    /// The number of parts in which the CID is kept; null if members keep it whole
    pub parts: Option<u64>,
    #[serde(flatten)]
    pub risk: BucketRisk,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ClusterHold {
    #[serde(flatten)]
    pub owner: OwnerReply,
    /// The hold's name
    pub name: Option<String>,
    /// When the hold expires, in milliseconds since 1970
    pub expires_ms: Option<u64>,
    /// The number of copies that the hold requests, if it sets one
    pub copies: Option<u8>,
    /// The root that replaces this one; the hold ends when that is copied
    pub replaced_by: Option<String>,
}

/// `root` as text, unless it is `cid` itself.
fn inside(cid: &Cid, root: &Cid) -> Option<String> {
    (!same_root(cid, root)).then(|| root.to_string())
}

async fn why(State(node): State<Node>, params: Params) -> Result<Json<WhyReply>, HttpError> {
    let text = params
        .text("cid")
        .ok_or_else(|| HttpError::invalid("missing parameter `cid`"))?;
    let cid = paths::resolve_cid(&node, text).await?;
    let stored = node.repo().blocks().has(&cid).await?;
    let mut reply = WhyReply {
        cid: cid.to_string(),
        stored,
        ..WhyReply::default()
    };

    let mut holds = node.content().holds_on(cid).await?;
    holds.extend(node.content().holds_above(cid).await?);
    if holds.len() > MAX_LOCAL_HOLDS {
        reply.gaps.push(format!(
            "only {MAX_LOCAL_HOLDS} of this node's {} holds are listed",
            holds.len()
        ));
    }
    for hold in holds.into_iter().take(MAX_LOCAL_HOLDS) {
        // The name of a copy is an id that users never see.
        let kind = hold.owner.kind;
        let owner =
            Some(hold.owner.name).filter(|name| !name.is_empty() && kind != OwnerKind::ClusterCopy);
        let owner = OwnerReply {
            kind: kind.as_str().into(),
            owner,
        };
        reply.node.push(NodeHold {
            owner,
            inside: inside(&cid, &hold.root),
        });
    }

    if Cluster::role_on_disk(node.repo().dir())?.is_some() {
        match node.online() {
            Ok(online) => match online.cluster.why(cid).await {
                Ok(holds) => reply.add_cluster(&online.cluster, &cid, holds).await,
                Err(error) => reply
                    .gaps
                    .push(format!("the cluster's holds are not listed: {error}")),
            },
            Err(_) => reply
                .gaps
                .push("the cluster's holds are not listed: start this member's daemon".into()),
        }
    }
    Ok(Json(reply))
}

impl WhyReply {
    async fn add_cluster(&mut self, cluster: &Cluster, cid: &Cid, holds: ClusterHolds) {
        let mut roots = Vec::from_iter(holds.pins.iter().map(|pin| pin.status.cid));
        roots.extend(holds.results.iter().map(|result| result.root));
        self.cluster
            .extend(holds.pins.into_iter().map(|pin| pinned_root(cid, pin)));

        for result in holds.results {
            let owner = OwnerReply::task_result(Some(result.task.to_string()));
            let copy = |peer: String| CopyReply {
                peer,
                state: ReplicaState::Pinned.name().into(),
                reason: None,
                zone: None,
                buckets: None,
            };
            self.cluster.push(HeldRoot {
                inside: inside(cid, &result.root),
                holds: vec![ClusterHold {
                    owner,
                    name: None,
                    expires_ms: None,
                    copies: None,
                    replaced_by: None,
                }],
                target: result.holders.len().max(1) as u32,
                copies: result
                    .holders
                    .iter()
                    .map(|peer| copy(peer.to_string()))
                    .collect(),
                parts: None,
                risk: BucketRisk::default(),
            });
        }

        if holds.has_tiers {
            for (held, roots) in self
                .cluster
                .chunks_mut(CONCURRENT_ROOTS)
                .zip(roots.chunks(CONCURRENT_ROOTS))
            {
                join_all(
                    held.iter_mut()
                        .zip(roots)
                        .map(|(held, root)| held.add_buckets(cluster, *root)),
                )
                .await;
            }
        }

        if holds.is_cut_off {
            self.gaps
                .push("the cluster may have more holds than are listed".into());
        }
        for peer in holds.silent {
            self.gaps.push(format!(
                "{peer} did not say whether its copies contain the CID"
            ));
        }
    }
}

impl HeldRoot {
    async fn add_buckets(&mut self, cluster: &Cluster, root: Cid) {
        self.risk = bucket_risk::of_copies(cluster, root, &mut self.copies).await;
    }
}

fn pinned_root(cid: &Cid, pin: PinDetails) -> HeldRoot {
    let root = pin.status.cid;

    let mut holds = Vec::new();
    for entry in &pin.entries {
        let Some(hold) = entry.history().into_iter().rfind(|hold| hold.cid == root) else {
            continue;
        };
        let owner = match Owner::parse(&hold.id.owner) {
            Owner::Followed => OwnerReply {
                owner: Some(hold.id.subject().to_owned()),
                ..Owner::Followed.into()
            },
            owner => owner.into(),
        };
        holds.push(ClusterHold {
            owner,
            name: hold.name,
            expires_ms: hold.expires_ms,
            copies: hold.pool.and_then(|pool| pool.own_target()),
            replaced_by: (entry.cid != root).then(|| entry.cid.to_string()),
        });
    }

    let status = ReplicasReply::detailed(pin);
    let parts = status.parts.map(|parts| parts.total);
    HeldRoot {
        inside: inside(cid, &root),
        holds,
        target: status.target,
        copies: status.copies,
        parts,
        risk: status.risk,
    }
}
