//! `refs`, `refs/local` and `resolve`.

use axum::{Json, body::Body, extract::State, response::Response};
use futures::{StreamExt, TryStreamExt};

use ipfs_kit_base::{
    Cid, Codec,
    dag::{DagPath, cids::CidText},
};
use ipfs_kit_datasets::is_reference;
use ipfs_kit_ipfs::{
    content::{Reference, RefsOptions},
    names::ContentPath,
};
use ipfs_kit_node::Node;

use super::{content, form::Args, resolve_all};
use crate::http::{
    HttpError,
    model::dag::{PathReply, RefLine},
    params::Params,
    paths, reply,
    route::{Route, Scope},
};

/// This file's rows of the route table.
pub(super) fn rows() -> Vec<Route> {
    vec![
        Route::post(
            "/api/v0/refs",
            Scope::Read,
            "List the links of blocks",
            refs,
        )
        .args("CIDs or paths")
        .flag("recursive", "Follow the links")
        .flag("unique", "List each block once")
        .flag("edges", "Show the source of each link too")
        .text("format", "Format with `<src>`, `<dst>` and `<linkname>`")
        .integer("max-depth", "Depth limit of `recursive`; -1 is none")
        .lines::<RefLine>(),
        Route::post(
            "/api/v0/refs/local",
            Scope::Read,
            "List the blocks in the repo",
            local,
        )
        .lines::<RefLine>(),
        Route::post(
            "/api/v0/resolve",
            Scope::Read,
            "Resolve a path to a CID",
            resolve,
        )
        .arg("The path")
        .flag(
            "recursive",
            "Follow names that point to names; true by default",
        ),
    ]
}

async fn refs(State(node): State<Node>, Args(params): Args) -> Result<Response<Body>, HttpError> {
    let params = params.resolved(&node).await?;
    let content = content(&node, &params)?;
    let text = params.cid_text()?;

    let mut format = params.format("format", "<dst>")?;
    if params.flag("edges")?.unwrap_or(false) {
        if format != "<dst>" {
            return Err(HttpError::invalid(
                "using format argument with edges is not allowed",
            ));
        }
        format = "<src> -> <dst>".into();
    }

    let max_depth: Option<i64> = params.number("max-depth")?;
    let max_depth = if params.flag("recursive")?.unwrap_or(false) {
        max_depth.and_then(|depth| u32::try_from(depth).ok())
    } else {
        Some(1)
    };
    let unique = params.flag("unique")?.unwrap_or(false);
    let options = RefsOptions {
        unique,
        max_depth,
        names: format.contains("<linkname>"),
    };

    params.arg("ipfs-path")?;
    let content = &content;
    let resolved = resolve_all(&params, |path| async move {
        Ok(content.resolve_path(&path).await?.cid)
    })
    .await?;
    let roots = resolved.boxed().try_collect().await?;

    let lines = content.refs(roots, options).map(move |found| {
        Ok(reply::line(&match found {
            Ok(found) => RefLine {
                reference: edge(&found, &format, text),
                err: String::new(),
            },
            Err(error) => RefLine {
                reference: String::new(),
                err: HttpError::from(error).for_kubo().message,
            },
        }))
    });
    reply::stream(reply::StreamType::Lines, params.trailers, lines).await
}

fn edge(found: &Reference, format: &str, text: CidText) -> String {
    let mut out = format
        .replace("<src>", &text.of(&found.from))
        .replace("<dst>", &text.of(&found.to));
    if out.contains("<linkname>") {
        out = out.replace("<linkname>", &String::from_utf8_lossy(&found.name));
    }
    out
}

/// Lists all local blocks; as in Kubo with raw CIDs, because blocks are stored by multihash.
pub(super) async fn local(
    State(node): State<Node>,
    params: Params,
) -> Result<Response<Body>, HttpError> {
    let text = params.cid_text()?;
    let lines = content(&node, &params)?.local_refs().map(move |found| {
        let raw = found.map(|cid| Cid::new_v1(Codec::Raw.code(), *cid.hash()))?;
        Ok(reply::line(&RefLine {
            reference: text.of(&raw),
            err: String::new(),
        }))
    });
    reply::stream(reply::StreamType::Lines, params.trailers, lines).await
}

async fn resolve(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Json<PathReply>, HttpError> {
    let name = params.arg("name")?;
    let names = params.names(&node)?;
    if ContentPath::is_named(name) && params.flag("recursive")? == Some(false) {
        return Ok(Json(PathReply {
            path: names.step(ContentPath::parse(name)?).await?.0.to_string(),
        }));
    }

    let path = paths::resolve(&node, &params, name).await?;
    let found = content(&node, &params)?.resolve_path(&path).await?;

    // The default is the multibase of the request.
    let text = match params.text("cid-base").unwrap_or_default() {
        "" if !ContentPath::is_named(name) && !is_reference(name) => {
            CidText::like(DagPath::root_text(name))
        }
        _ => params.cid_text()?,
    };
    let rest: String = found
        .rest
        .iter()
        .map(|segment| format!("/{segment}"))
        .collect();
    Ok(Json(PathReply {
        path: format!("/ipfs/{}{rest}", text.of(&found.cid)),
    }))
}
