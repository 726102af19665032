//! Finds the content that an assistant names: by a path, a URI, or a version of a dataset or model.

use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::Value;

use super::ToolError;
use crate::{
    base::{HasKind, Kind},
    http::{Client, model::NodeStatReply},
    registry::{Collection, Reference},
};

/// The file or folder at a location.
pub(super) struct Found {
    pub stat: NodeStatReply,
    /// The registry's warnings, for example that an alias may have moved.
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Version {
    cid: String,
    #[serde(default)]
    warnings: Vec<String>,
}

impl Found {
    /// Adds the warnings, if there are any, to a tool's answer.
    pub fn annotate(&self, mut answer: Value) -> Value {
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
    let Some((kind, reference)) = location
        .split_once(':')
        .filter(|(kind, _)| Collection::NAMES.contains(kind))
    else {
        return Ok(Found {
            stat: client.stat(&location).await?,
            warnings: Vec::new(),
        });
    };

    let (version, path) = version_and_path(client, kind, reference).await?;
    let stat = client.stat(&format!("{}{path}", version.cid)).await?;
    Ok(Found {
        stat,
        warnings: version.warnings,
    })
}

/// Splits `NAME[@VERSION][/PATH]`. A name may have slashes too, so the longest one that exists is
/// meant.
async fn version_and_path<'a>(
    client: &Client,
    kind: &str,
    text: &'a str,
) -> Result<(Version, &'a str), ToolError> {
    let ends = text
        .match_indices('/')
        .map(|(end, _)| end)
        .chain([text.len()]);
    let ends: Vec<usize> = ends
        .take_while(|end| text[..*end].parse::<Reference>().is_ok())
        .collect();

    let mut missing = None;
    for end in ends.into_iter().rev() {
        let (reference, path) = text.split_at(end);
        match client
            .get_json::<Version>(
                "/api/v2/registry/version",
                &[("kind", kind), ("arg", reference)],
            )
            .await
        {
            Ok(version) => return Ok((version, path)),
            Err(error) if error.kind() == Kind::NotFound => missing = missing.or(Some(error)),
            Err(error) => return Err(error.into()),
        }
    }

    let malformed = || {
        ToolError::Refused(format!(
            "invalid reference: expected {kind}:NAME, {kind}:NAME@VERSION or \
             {kind}:NAME@VERSION/PATH"
        ))
    };
    Err(missing.map_or_else(malformed, ToolError::Node))
}
