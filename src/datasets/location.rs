//! Paths that begin with a version: `dataset:NAME[@VERSION][/PATH]`, or the id of a version. Every
//! command, route and job resolves them here.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{
    Cid, Codec, HasKind, Kind, OrderBy,
    dag::{DagError, DagPath},
};
use ipfs_kit_ipfs::content::{Content, ContentError};

use super::{
    Collection, Reference, Registry, RegistryError, Result, Version, records, reference::Selector,
    rows::Scope,
};

/// A file or folder of a version.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryLocation")]
pub struct Location {
    pub version: Version,
    /// The path below the version's files: empty, or beginning with a slash
    pub path: String,
}

impl Location {
    /// The same place as `CID[/PATH]`.
    pub fn address(&self) -> String {
        format!("{}{}", self.version.cid, self.path)
    }
}

/// The collection of `dataset:…`, `dataset://…` or the same with `model`, and the rest of the text.
pub fn split_reference(text: &str) -> Option<(Collection, &str)> {
    let (prefix, rest) = text.split_once(':')?;
    let mut collections = Collection::ALL.into_iter();
    let collection = collections.find(|collection| collection.name() == prefix)?;
    Some((collection, rest.strip_prefix("//").unwrap_or(rest)))
}

/// Whether a path begins with a dataset or a model.
pub fn is_reference(text: &str) -> bool {
    split_reference(text).is_some()
}

/// The ways to read `NAME[@VERSION][/PATH]` as a reference and a path, the longest name first.
fn readings(text: &str) -> Result<Vec<(Reference, &str)>> {
    let ends = text.match_indices('/').map(|(end, _)| end);

    let mut readings = Vec::new();
    for end in ends.chain([text.len()]) {
        let (reference, path) = text.split_at(end);
        match reference.parse() {
            Ok(reference) => readings.insert(0, (reference, path.trim_end_matches('/'))),
            Err(error) if readings.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    Ok(readings)
}

impl Registry {
    /// Looks up `dataset:NAME[@VERSION][/PATH]`. Names can contain slashes too, so the longest one
    /// that exists is meant.
    pub async fn locate(&self, text: &str) -> Result<Location> {
        let (collection, rest) = split_reference(text).ok_or_else(|| {
            RegistryError::Invalid(
                "invalid reference: expected `dataset:NAME[@VERSION][/PATH]`, or the same with \
                 `model:`"
                    .into(),
            )
        })?;

        let mut readings = readings(rest)?;
        let mut chosen = 0;
        if readings.len() > 1 {
            self.refresh(Scope::Collection(collection)).await?;
            for (position, (reference, _)) in readings.iter().enumerate() {
                // A name whose versions are all removed still hides the folder of a shorter name.
                let history = self.history(collection, &reference.name).await?;
                let is_named = !history.versions.is_empty() || !history.removals.is_empty();
                if is_named {
                    chosen = position;
                    break;
                }
            }
        }

        let (reference, path) = readings.swap_remove(chosen);
        self.confirmed(collection, &reference, path).await
    }

    /// As [`Registry::locate`], for a caller that needs only the content.
    pub async fn resolve(&self, text: &str) -> Result<DagPath> {
        let location = self.locate(text).await?;
        let invalid = |error: DagError| RegistryError::Invalid(error.to_string());
        DagPath::parse(&location.address()).map_err(invalid)
    }

    /// A path in a version. Fails if the reference may mean another version by now.
    pub(super) async fn confirmed(
        &self,
        collection: Collection,
        reference: &Reference,
        path: &str,
    ) -> Result<Location> {
        let version = self.last_known(collection, reference).await?;
        let name = &reference.name;
        let text = match &reference.selector {
            Selector::Latest if version.stale => format!("{collection}:{name}{path}"),
            Selector::Alias(alias) if version.stale => format!("{collection}:{name}@{alias}{path}"),
            _ => {
                let path = path.into();
                return Ok(Location { version, path });
            }
        };
        Err(RegistryError::MayHaveMoved {
            text,
            last_known: version.reference + path,
        })
    }

    /// The ids of the versions with these files that this node knows, the newest first.
    pub async fn versions_of(&self, files: &Cid) -> Result<Vec<Cid>> {
        let rows = self.visible(self.table.rows_with(files).await?)?;
        let mut found = Vec::from_iter(rows.iter().filter_map(|stored| stored.row.version()));

        found.order_by_key(|row| std::cmp::Reverse(row.created_ms));
        Ok(found.into_iter().map(|row| row.id).collect())
    }
}

/// Replaces the id of a version at the start of a path by the CID of its files. `ID/content/…`
/// follows the manifest's link by itself, and stays as it is.
pub async fn files_of(content: &Content, path: DagPath) -> Result<DagPath, ContentError> {
    let is_linked = path.segments.first().is_some_and(|name| name == "content");
    if path.root.codec() != Codec::DagCbor.code() || is_linked {
        return Ok(path);
    }

    let manifest = match Box::pin(content.dag_get(&path.root.into(), Codec::DagJson)).await {
        Ok(dag_json) => records::from_manifest(&dag_json),
        Err(error) if matches!(error.kind(), Kind::Invalid | Kind::Corrupt) => None,
        Err(error) => return Err(error),
    };
    let root = manifest
        .filter(|manifest| records::is_of_version(&manifest.record))
        .map_or(path.root, |manifest| manifest.content);
    Ok(DagPath { root, ..path })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_and_paths(text: &str) -> Vec<(String, &str)> {
        let readings = readings(text).unwrap().into_iter();
        readings
            .map(|(reference, path)| (reference.name, path))
            .collect()
    }

    #[test]
    fn every_prefix_that_can_be_a_reference_is_a_reading() {
        assert_eq!(names_and_paths("pets/"), [("pets".into(), "")]);
        assert_eq!(names_and_paths("pets@1/a/b"), [("pets".into(), "/a/b")]);
        assert_eq!(
            names_and_paths("acme/net@best/a b"),
            [
                ("acme/net".into(), "/a b"),
                ("acme".into(), "/net@best/a b")
            ]
        );
        assert!(readings("").is_err() && readings("a b/c").is_err());
    }
}
