//! `/api/v0/cluster`: the cluster's pins and members with Kubo's arguments, for clients of the
//! Python package `ipfs_kit_py`.

use axum::{Json, extract::State};
use futures::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;

use ipfs_kit_base::{Cid, Kind, cid, dag::DagPath, heavy};
use ipfs_kit_node::Node;

use super::{content, form::Args, resolve_all};
use crate::http::{
    Caller, HttpError, Route, Scope, UploadChecks,
    params::Params,
    rest::{
        self,
        cluster_pins::{self, ClusterPinsReply, PinsRequest, ReplicasReply},
        pin_changes,
    },
};

/// The number of concurrent calls to the leader for one request.
const CONCURRENT_CALLS: usize = 8;

/// Where the copies of pins are.
#[derive(Debug, Serialize, JsonSchema)]
struct PinStatusPage {
    pins: Vec<ReplicasReply>,
    /// The cursor of the next page; null on the last
    next: Option<String>,
}

pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/cluster/peers",
            Scope::Read,
            "List masters and workers",
            rest::member_names::peers,
        ),
        Route::post(
            "/api/v0/cluster/pins",
            Scope::Read,
            "List a page of the cluster's pins",
            cluster_pins::list,
        )
        .text("after", "`next` of the previous page"),
        Route::post(
            "/api/v0/cluster/status",
            Scope::Read,
            "Show where the copies of pins are",
            status,
        )
        .args("CIDs or paths; without any, a page of all pins")
        .optional()
        .text("after", "`next` of the previous page"),
        Route::post(
            "/api/v0/cluster/pin/add",
            Scope::Write,
            "Pin in the cluster",
            add,
        )
        .args("CIDs or paths")
        .number(
            "replication",
            "Number of copies; by default that of the cluster's settings",
        )
        .number("replication-min", "Minimum number of copies")
        .number("replication-max", "Maximum number of copies"),
        Route::post(
            "/api/v0/cluster/pin/rm",
            Scope::Write,
            "Remove the caller's pins of the cluster",
            remove,
        )
        .args("CIDs or paths"),
    ]
}

async fn roots(node: &Node, params: &Params) -> Result<Vec<Cid>, HttpError> {
    params.arg("ipfs-path")?;
    let content = &content(node, params)?;
    Ok(
        resolve_all(params, |path| async move { content.resolve(&path).await })
            .await?
            .try_collect()
            .await?,
    )
}

async fn request(node: &Node, params: &Params) -> Result<PinsRequest, HttpError> {
    let roots = roots(node, params).await?;
    heavy::step(size_of_val(roots.as_slice())).await;
    Ok(PinsRequest {
        cids: roots.iter().map(Cid::to_string).collect(),
        copies: params.number("replication")?,
        min_copies: params.number("replication-min")?,
        max_copies: params.number("replication-max")?,
    })
}

async fn add(
    node: State<Node>,
    caller: Caller,
    checks: UploadChecks,
    Args(params): Args,
) -> Result<Json<ClusterPinsReply>, HttpError> {
    for path in params.parse_args(DagPath::parse).await? {
        checks.root(&node, path.root).await?;
    }

    let request = request(&node, &params).await?;
    pin_changes::add_checked(&node, &caller, request.into()).await
}

async fn remove(
    node: State<Node>,
    caller: Caller,
    Args(params): Args,
) -> Result<Json<ClusterPinsReply>, HttpError> {
    let request = request(&node, &params).await?;
    let Json(reply) = pin_changes::remove(node, caller, rest::Json(request.into())).await?;
    Ok(Json(reply.roots))
}

async fn status(node: State<Node>, params: Params) -> Result<Json<PinStatusPage>, HttpError> {
    let cluster = &node.online()?.cluster;
    let are_named = params.args().next().is_some();
    let (cids, next) = if are_named {
        (roots(&node, &params).await?, None)
    } else {
        let Json(page) = cluster_pins::list(node.clone(), params).await?;
        (
            page.cids
                .iter()
                .map(|text| cid::parse(text))
                .collect::<Result<_, _>>()?,
            page.next,
        )
    };

    let status_of = |cid: Cid| async move {
        match cluster.pin_status(cid).await? {
            None if are_named => Err(HttpError::new(
                Kind::NotFound,
                format!("the cluster does not pin {cid}"),
            )),
            status => Ok(status.map(ReplicasReply::from)),
        }
    };
    let found: Vec<_> = stream::iter(cids)
        .map(status_of)
        .buffered(CONCURRENT_CALLS)
        .try_collect()
        .await?;

    Ok(Json(PinStatusPage {
        pins: found.into_iter().flatten().collect(),
        next,
    }))
}
