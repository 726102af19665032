//! `block/get`, `block/put`, `block/stat` and `block/rm`.

use axum::{Json, body::Body, extract::State, response::Response};
use futures::stream;

use ipfs_kit_base::{
    Codec, Hash,
    dag::{DagPath, codec::names},
};
use ipfs_kit_ipfs::content::BlockFormat;
use ipfs_kit_node::Node;

use super::{
    content,
    form::{self, Args, Form},
};
use crate::http::{
    HttpError,
    model::{BlockReply, dag::Removed},
    params::Params,
    reply::{self, StreamType},
};

/// Returns the bytes of a block.
pub(super) async fn get(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?;
    let cid = content.resolve_path(&params.path()?).await?.cid;
    reply::stream(
        StreamType::Block,
        params.trailers,
        reply::once(content.block_reader(cid).get(&cid).await?),
    )
    .await
}

/// Returns the size of a block.
pub(super) async fn stat(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<BlockReply>, HttpError> {
    let params = params.resolved(&node).await?;
    let text = params.cid_text()?;
    let content = content(&node, &params)?;
    let cid = content.resolve_path(&params.path()?).await?.cid;
    let size = content.block_stat(&cid).await?;
    Ok(Json(BlockReply {
        key: text.of(&cid),
        size,
    }))
}

/// Stores each part of the form as a block; one JSON line for each.
pub(super) async fn put(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Response<Body>, HttpError> {
    let format = format(&params)?;
    let text = params.cid_text()?;
    let pin = params.flag("pin")?.unwrap_or(false);
    let content = content(&node, &params)?;

    let _adding = content.repo().blocks().adding();
    let mut cids = Vec::new();
    let mut lines = Vec::new();
    while let Some(part) = form.next_part().await? {
        let data = part.bytes().await?;
        let size = data.len() as u64;
        let cid = content.store_block(data, format).await?;
        cids.push(cid);
        lines.push(Ok(reply::line(&BlockReply {
            key: text.of(&cid),
            size,
        })));
    }
    if lines.is_empty() {
        return Err(form::missing("data"));
    }

    content.commit_blocks(&cids, pin).await?;
    reply::stream(StreamType::Lines, params.trailers, stream::iter(lines)).await
}

/// Removes blocks that are not pinned; one JSON line for each.
pub(super) async fn remove(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let text = params.cid_text()?;
    let force = params.flag("force")?.unwrap_or(false);
    let quiet = params.flag("quiet")?.unwrap_or(false);
    let content = content(&node, &params)?;
    params.arg("cid")?;

    let mut cids = Vec::new();
    for arg in params.args() {
        cids.push(content.resolve_path(&DagPath::parse(arg)?).await?.cid);
    }
    let removed = content.block_remove(&cids, force).await?;

    let lines = cids
        .into_iter()
        .zip(removed)
        .filter_map(move |(cid, removed)| {
            let error = removed.err().map(|e| e.to_string()).unwrap_or_default();
            let listed = !quiet || !error.is_empty();
            listed.then(|| {
                Ok(reply::line(&Removed {
                    hash: text.of(&cid),
                    error,
                }))
            })
        });
    reply::stream(StreamType::Lines, params.trailers, stream::iter(lines)).await
}

fn format(params: &Params) -> Result<BlockFormat, HttpError> {
    let given = |name: &str| params.text(name).filter(|t| !t.is_empty());
    let hash = Hash::parse(given("mhtype").unwrap_or("sha2-256"))?;
    if params
        .number::<i64>("mhlen")?
        .is_some_and(|n| n != -1 && hash.digest(b"").is_ok_and(|d| i64::from(d.size()) != n))
    {
        return Err(HttpError::invalid(
            "`mhlen`: truncated digests are not supported; remove the option",
        ));
    }

    let named = |name: &str| {
        let unknown = || {
            HttpError::invalid(format!(
                "unknown codec `{name}`; run `ipfs-kit cid codecs` to list them"
            ))
        };
        names::codec_named(name).ok_or_else(unknown)
    };
    // `format` is the deprecated option: "v0" and "protobuf" mean DAG-PB, "cbor" means DAG-CBOR.
    let (codec, version) = match (given("format"), given("cid-codec").unwrap_or("raw")) {
        (Some(_), codec) if codec != "raw" => {
            return Err(HttpError::invalid(
                "unable to use \"format\" (deprecated) and a custom \"cid-codec\" at the same time",
            ));
        }
        (Some("v0"), _) if hash != Hash::Sha2_256 => {
            return Err(HttpError::invalid("only sha2-256 is allowed with CIDv0"));
        }
        (Some("v0"), _) => (Codec::DagPb, 0),
        (Some("protobuf"), _) => (Codec::DagPb, 1),
        (Some("cbor"), _) => (Codec::DagCbor, 1),
        (Some(name), _) | (None, name) => (named(name)?, 1),
    };

    Ok(BlockFormat {
        codec,
        hash,
        version,
    })
}
