//! `dag/export`, `dag/import`, `dag/put`, `dag/get`, `dag/resolve` and `dag/stat`.

use axum::{Json, body::Body, extract::State, response::Response};
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    Codec, Hash,
    dag::{
        cids::CidText,
        codec::{MAX_INPUT_BYTES, names},
    },
    heavy,
};
use ipfs_kit_ipfs::content::{CONCURRENT_PINS, DagStats, ExportOptions};
use ipfs_kit_node::Node;

use super::{
    content,
    form::{self, Args, Form},
    resolve_all,
};
use crate::http::{
    HttpError,
    model::dag::{
        CidLink, CidReply, DagStatReply, ImportEvent, ImportRoot, ImportStats, ResolveReply,
        StatSummary,
    },
    params::Params,
    reply,
    route::{Route, Scope},
};

/// The body limit of `dag/put`: a few values of the largest size.
const MAX_PUT_BYTES: usize = 4 * MAX_INPUT_BYTES;
/// The maximum number of values in one `dag/put`.
const MAX_PUT_VALUES: usize = 1024;

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/dag/export",
            Scope::Read,
            "Export a DAG as a CAR",
            export,
        )
        .arg("A CID or path")
        .flag("local-only", "Leave out blocks that are not in the repo")
        .bytes("application/vnd.ipld.car"),
        Route::post(
            "/api/v0/dag/import",
            Scope::Write,
            "Import CAR files",
            import,
        )
        .flag("pin-roots", "Pin the roots; true by default")
        .flag("local-only", "Accept incomplete DAGs, without pinning them")
        .flag("stats", "End with the number of blocks and bytes")
        .flag("allow-big-block", "Accept blocks of up to 4 MiB")
        .upload()
        .lines::<ImportEvent>(),
        Route::post("/api/v0/dag/put", Scope::Write, "Store IPLD values", put)
            .text("store-codec", "Codec of the blocks; `dag-cbor` by default")
            .text("input-codec", "Codec of the input; `dag-json` by default")
            .text("hash", "Hash function")
            .flag("pin", "Pin the blocks")
            .flag("allow-big-block", "Accept blocks of up to 4 MiB")
            .body_limit(MAX_PUT_BYTES)
            .lines::<CidReply>(),
        Route::post("/api/v0/dag/get", Scope::Read, "Read an IPLD value", get)
            .arg("A CID or path")
            .text("output-codec", "Codec of the reply; `dag-json` by default")
            .bytes("text/plain"),
        Route::post(
            "/api/v0/dag/resolve",
            Scope::Read,
            "Find the block that a path ends in",
            resolve,
        )
        .arg("The path"),
        Route::post(
            "/api/v0/dag/stat",
            Scope::Read,
            "Count the blocks and bytes of DAGs",
            stat,
        )
        .args("CIDs or paths")
        .flag("progress", "Send interim counts; true by default")
        .lines::<StatSummary>(),
    ]
}

/// Streams a DAG as a CARv1.
async fn export(State(node): State<Node>, Args(params): Args) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let partial = params.flag("local-only")?.unwrap_or(false);
    if partial && params.flag("offline")? == Some(false) {
        return Err(HttpError::invalid(
            "`local-only` implies `offline` and conflicts with `offline=false`; remove one",
        ));
    }

    let content = content(&node, &params)?;
    let content = if partial { content.offline() } else { content };
    let root = content.resolve(&params.path()?).await?;
    let archive = content
        .export(root, ExportOptions { partial })
        .map_err(HttpError::from);
    reply::stream(reply::StreamType::Car, params.trailers, archive).await
}

/// Imports CAR archives and pins their roots.
async fn import(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Response<Body>, HttpError> {
    super::add::warn_of_fast_provide(&params);

    let partial = params.flag("local-only")?.unwrap_or(false);
    let pin = params.flag("pin-roots")?;
    if partial && pin == Some(true) {
        return Err(HttpError::invalid(
            "`local-only` implies `pin-roots=false` and conflicts with `pin-roots=true`",
        ));
    }
    let pin = pin.unwrap_or(!partial);

    let content = content(&node, &params)?;
    let mut import = content.import();
    let mut has_parts = false;
    while let Some(part) = form.next_part().await? {
        has_parts = true;
        import.archive(part.pieces()).await?;
    }
    if !has_parts {
        return Err(form::missing("path"));
    }

    let stats = import.stats();
    let stats = ImportStats {
        block_count: stats.blocks,
        block_bytes_count: stats.bytes,
    };
    let (roots, adding) = import.finish().await?;
    let stats_event = params
        .flag("stats")?
        .unwrap_or(false)
        .then_some(ImportEvent {
            stats: Some(stats),
            root: None,
        });

    let roots = stream::iter(roots).map(move |root| {
        let content = content.clone();
        async move {
            if !pin {
                content.announce(&root).await;
                return None;
            }

            let pin_error_msg = content
                .pin_local(&root)
                .await
                .err()
                .map(|e| e.to_string())
                .unwrap_or_default();
            let root = ImportRoot {
                cid: CidLink {
                    cid: root.to_string(),
                },
                pin_error_msg,
            };
            Some(ImportEvent {
                root: Some(root),
                stats: None,
            })
        }
    });
    let roots = roots
        .buffered(CONCURRENT_PINS)
        .filter_map(std::future::ready);

    let lines = roots.chain(stream::iter(stats_event)).map(move |event| {
        // Protects the blocks from garbage collection until the last root is pinned.
        let _adding = &adding;
        Ok(reply::line(&event))
    });
    reply::stream(reply::StreamType::Lines, params.trailers, Box::pin(lines)).await
}

/// Stores each part of the form as an IPLD node; one CID per line.
async fn put(
    State(node): State<Node>,
    params: Params,
    mut form: Form,
) -> Result<Response<Body>, HttpError> {
    let store = codec(params.text("store-codec"), "dag-cbor")?;
    let input = codec(params.text("input-codec"), "dag-json")?;
    let hash = params
        .text("hash")
        .filter(|t| !t.is_empty())
        .map_or(Ok(Hash::Sha2_256), Hash::parse)?;
    let pin = params.flag("pin")?.unwrap_or(false);
    let content = content(&node, &params)?;

    let mut values = Vec::new();
    while let Some(part) = form.next_part().await? {
        values.push(part.bytes().await?.to_vec());
        if values.len() > MAX_PUT_VALUES {
            return Err(HttpError::invalid(format!(
                "more than {MAX_PUT_VALUES} values in one request; split them over several"
            )));
        }
    }
    if values.is_empty() {
        return Err(form::missing("object data"));
    }

    let cids = content.dag_put(values, input, store, hash, pin).await?;
    let lines = cids.into_iter().map(|cid| {
        Ok(reply::line(&CidReply {
            cid: CidLink {
                cid: cid.to_string(),
            },
        }))
    });
    reply::stream(
        reply::StreamType::Lines,
        params.trailers,
        stream::iter(lines),
    )
    .await
}

/// Parses a codec name.
fn codec(name: Option<&str>, default: &str) -> Result<Codec, HttpError> {
    let name = name.filter(|t| !t.is_empty()).unwrap_or(default);
    let found = names::codec_named(name).filter(|codec| names::is_known(*codec));
    found.ok_or_else(|| {
        HttpError::invalid(format!(
            "unsupported codec `{name}`; use dag-cbor, dag-json, dag-jose, dag-pb, cbor, json or \
             raw"
        ))
    })
}

/// Returns the IPLD value at a path.
async fn get(State(node): State<Node>, Args(params): Args) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let output = codec(params.text("output-codec"), "dag-json")?;
    let value = content(&node, &params)?
        .dag_get(&params.path()?, output)
        .await?;
    reply::stream(
        reply::StreamType::Bytes,
        params.trailers,
        reply::once(value.into()),
    )
    .await
}

/// Resolves a path to its last block and the remaining path.
async fn resolve(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<ResolveReply>, HttpError> {
    let params = params.resolved(&node).await?;
    let found = content(&node, &params)?
        .resolve_path(&params.path()?)
        .await?;

    let rem_path = found
        .rest
        .iter()
        .map(|segment| format!("/{segment}"))
        .collect();
    Ok(Json(ResolveReply {
        cid: CidLink {
            cid: found.cid.to_string(),
        },
        rem_path,
    }))
}

/// Streams the sizes of DAGs: running totals, then the final ones.
async fn stat(State(node): State<Node>, Args(params): Args) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?;
    let text = params.cid_text()?;
    let progress = params.flag("progress")?.unwrap_or(true);
    params.arg("root")?;

    let content = &content;
    let roots = resolve_all(&params, |path| async move { content.resolve(&path).await })
        .await?
        .boxed()
        .try_collect()
        .await?;

    let lines = content
        .dag_stat(roots)
        .map_err(HttpError::from)
        .try_filter_map(move |stats| async move {
            heavy::step(size_of_val(stats.roots.as_slice())).await;
            Ok((progress || stats.done).then(|| reply::line(&summary(&stats, text))))
        });
    reply::stream(reply::StreamType::Lines, params.trailers, lines.boxed()).await
}

fn summary(stats: &DagStats, text: CidText) -> StatSummary {
    let all: u64 = stats.roots.iter().map(|root| root.bytes).sum();
    let root = |root: &ipfs_kit_ipfs::content::DagStat| DagStatReply {
        cid: text.of(&root.cid),
        size: root.bytes,
        num_blocks: root.blocks,
    };
    let mut summary = StatSummary {
        total_size: stats.unique_bytes,
        dag_stats: stats.roots.iter().map(root).collect(),
        ..StatSummary::default()
    };

    // As in Kubo, these are set in the final line only.
    if stats.done {
        summary.unique_blocks = stats.unique_blocks;
        summary.shared_size = all - stats.unique_bytes;
        summary.ratio = all as f32 / stats.unique_bytes as f32;
    }
    summary
}
