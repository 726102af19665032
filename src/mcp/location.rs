//! Finds the content that an assistant names: by a path, a URI, or a version of a dataset or model.

use percent_encoding::percent_decode_str;
use serde_json::Value;

use ipfs_kit_client::Client;
use ipfs_kit_datasets::split_reference;
use ipfs_kit_server::http::model::NodeStatReply;

use super::ToolError;

/// The file or folder at a location.
pub(super) struct Found {
    pub stat: NodeStatReply,
    /// The registry's warnings, for example that the leader was out of reach.
    warnings: Vec<String>,
}

impl Found {
    /// Adds the warnings, if there are any, to a tool's answer.
    pub(super) fn annotate(&self, mut answer: Value) -> Value {
        if !self.warnings.is_empty() {
            answer["warnings"] = self.warnings.clone().into();
        }
        answer
    }
}

/// Converts a resource's URI to the path or reference that the node's API accepts.
pub(super) fn of_uri(uri: &str) -> Option<String> {
    let (scheme, rest) = uri.split_once("://")?;
    let rest = percent_decode_str(rest).decode_utf8_lossy();
    match scheme {
        "ipfs" | "ipns" => Some(format!("/{scheme}/{rest}")),
        "dataset" | "model" => Some(format!("{scheme}:{rest}")),
        _ => None,
    }
}

/// Converts `text` with [`of_uri`] if it is a URI, and otherwise returns it unchanged.
pub(super) fn normalize(text: &str) -> String {
    of_uri(text).unwrap_or_else(|| text.to_owned())
}

/// Resolves a path, a URI or a registry reference.
pub(super) async fn find(client: &Client, location: &str) -> Result<Found, ToolError> {
    let location = normalize(location);
    let Some((kind, reference)) = split_reference(&location) else {
        return Ok(Found {
            stat: client.stat(&location).await?,
            warnings: Vec::new(),
        });
    };

    let location = client.locate_version(kind, reference).await?;
    let stat = client.stat(&location.address()).await?;
    Ok(Found {
        stat,
        warnings: location.version.warnings,
    })
}
