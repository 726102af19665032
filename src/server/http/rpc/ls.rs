//! `ls`: lists directories.

use axum::{Json, extract::State, response::IntoResponse, response::Response};
use futures::{StreamExt, TryStreamExt, stream};

use ipfs_kit_base::{
    OrderBy,
    dag::{DagPath, cids::CidText},
    heavy,
};
use ipfs_kit_ipfs::content::{Content, LsEntry, LsOptions};
use ipfs_kit_node::Node;

use super::{content, form::Args};
use crate::http::{
    HttpError,
    model::{LsLink, LsObject, LsReply},
    paths, reply,
};

/// The maximum number of entries in a response without `stream`, which is sorted in memory.
const MAX_SORTED: usize = 1_000_000;

/// Lists directories: sorted in one response or, with `stream`, entry by entry as found.
pub(super) async fn ls(
    State(node): State<Node>,
    Args(params): Args,
) -> Result<Response, HttpError> {
    let content = content(&node, &params)?;
    let text = params.cid_text()?;
    let flag = |name: &str| params.flag(name).map(|on| on.unwrap_or(true));
    // Both options need the entry's block.
    let kinds = flag("resolve-type")?;
    let sizes = flag("size")?;
    let options = LsOptions {
        look: kinds || sizes,
        lenient: false,
    };

    params.arg("ipfs-path")?;
    let mut paths = Vec::new();
    for arg in params.args() {
        heavy::step(arg.len()).await;
        paths.push((
            arg.to_owned(),
            paths::resolve_files(&node, &params, arg).await?,
        ));
    }

    if params.flag("stream")?.unwrap_or(false) {
        let lines = stream::iter(paths).flat_map(move |(hash, path)| {
            let entries = content.ls_stream(path, options).map_err(HttpError::from);
            entries.map_ok(move |entry| single_link(&hash, entry, text))
        });
        return reply::lines(params.trailers, lines).await;
    }

    let mut objects = Vec::with_capacity(paths.len());
    let mut remaining = MAX_SORTED;
    for (hash, path) in paths {
        let links = sorted_links(&content, path, options, text, &mut remaining).await?;
        objects.push(LsObject { hash, links });
    }
    heavy::step((objects.len() + MAX_SORTED - remaining) * size_of::<LsLink>()).await;
    Ok(Json(LsReply { objects }).into_response())
}

fn single_link(hash: &str, entry: LsEntry, text: CidText) -> LsReply {
    LsReply {
        objects: vec![LsObject {
            hash: hash.to_owned(),
            links: vec![LsLink::new(entry, text)],
        }],
    }
}

async fn sorted_links(
    content: &Content,
    path: DagPath,
    options: LsOptions,
    text: CidText,
    remaining: &mut usize,
) -> Result<Vec<LsLink>, HttpError> {
    let mut links = Vec::new();
    let mut entries = content.ls_stream(path, options);
    while let Some(entry) = entries.try_next().await? {
        let full = || {
            HttpError::invalid(format!(
                "cannot list over {MAX_SORTED} entries at once; pass `stream=true`"
            ))
        };
        *remaining = remaining.checked_sub(1).ok_or_else(full)?;
        heavy::step(entry.name.len()).await;
        links.push(LsLink::new(entry, text));
    }

    heavy::step(size_of_val(links.as_slice())).await;
    links.order_by(|a, b| a.name.cmp(&b.name));
    Ok(links)
}
