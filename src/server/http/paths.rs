//! Resolves the paths and CIDs of requests. A path may begin with a CID, an IPNS name, or a version
//! of a dataset or model.

use std::collections::HashMap;

use futures::{FutureExt, future::BoxFuture};

use ipfs_kit_base::{Cid, Codec, cid, dag::DagPath};
use ipfs_kit_datasets::{files_of, is_reference};
use ipfs_kit_node::Node;

use super::{HttpError, params::Params, rpc};

/// The path below a CID that `text` means.
pub(super) fn resolve<'a>(
    node: &'a Node,
    params: &'a Params,
    text: &'a str,
) -> BoxFuture<'a, Result<DagPath, HttpError>> {
    async move {
        if is_reference(text) {
            Ok(node.registry().resolve(text).await?)
        } else {
            Ok(params.names(node)?.resolve_path(text).await?)
        }
    }
    .boxed()
}

/// As [`resolve`], for routes that read files and folders: the id of a version means its files.
/// Routes for blocks and pins keep the manifest.
pub(super) async fn resolve_files(
    node: &Node,
    params: &Params,
    text: &str,
) -> Result<DagPath, HttpError> {
    let path = resolve(node, params, text).await?;
    if path.root.codec() != Codec::DagCbor.code() {
        return Ok(path);
    }
    Ok(files_of(&rpc::content(node, params)?, path).boxed().await?)
}

/// Parses a CID, or looks up the one that `dataset:NAME[@VERSION][/PATH]` means.
pub(super) async fn resolve_cid(node: &Node, text: &str) -> Result<Cid, HttpError> {
    if !is_reference(text) {
        return Ok(cid::parse(text)?);
    }

    let path = resolve(node, &Params::default(), text).await?;
    if path.segments.is_empty() {
        return Ok(path.root);
    }
    Ok(node.content().resolve(&path).boxed().await?)
}

/// Replaces the references among `texts` by their CIDs. Equal ones get the same version.
pub(super) async fn replace_references(
    node: &Node,
    texts: Vec<&mut String>,
) -> Result<(), HttpError> {
    let mut found: HashMap<String, String> = HashMap::new();
    for text in texts {
        if !is_reference(text) {
            continue;
        }
        if !found.contains_key(text.as_str()) {
            let cid = resolve_cid(node, text).await?;
            found.insert(text.clone(), cid.to_string());
        }
        *text = found[text.as_str()].clone();
    }
    Ok(())
}

/// The same root in the other version of CIDs, if that can express it.
pub(super) fn other_spelling(cid: &Cid) -> Option<Cid> {
    match cid.version() {
        ::cid::Version::V0 => cid.into_v1().ok(),
        ::cid::Version::V1 if cid.codec() == Codec::DagPb.code() => Cid::new_v0(*cid.hash()).ok(),
        ::cid::Version::V1 => None,
    }
}
