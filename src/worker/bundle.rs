//! Reads a [bundle](ipfs_kit_cluster::model::bundle), without its files and libraries.

use std::collections::BTreeMap;

use futures::{FutureExt, TryStreamExt};

use ipfs_kit_base::Cid;
use ipfs_kit_cluster::model::bundle::{FILES, MANIFEST, MAX_MANIFEST_BYTES, Manifest};
use ipfs_kit_ipfs::content::{Content, TreeEvent};

use super::WorkError;

pub struct Bundle {
    pub manifest: Manifest,
    /// The program's folder.
    pub files: Cid,
    pub environments: BTreeMap<String, Cid>,
    /// The features that a worker needs to run the bundle.
    pub needs: Vec<String>,
}

impl Bundle {
    pub async fn read(content: &Content, root: Cid) -> Result<Self, WorkError> {
        let invalid = |reason: String| {
            WorkError::failed(format!(
                "the folder {root} is not a bundle: {reason}; create one with `ipfs-kit job pack`"
            ))
        };

        let links = content.directory_links(root).boxed().await?;
        let mut entries: BTreeMap<String, Cid> = links
            .iter()
            .map(|link| (String::from_utf8_lossy(&link.name).into_owned(), link.cid))
            .collect();
        let (Some(manifest), Some(files)) = (entries.remove(MANIFEST), entries.remove(FILES))
        else {
            return Err(invalid(format!("{MANIFEST} or {FILES}/ is missing")));
        };

        let mut json = Vec::new();
        let mut events = content.walk_below(root, manifest);
        while let Some(event) = events.try_next().await? {
            match event {
                TreeEvent::File { .. } | TreeEvent::Attributes(_) => {}
                TreeEvent::Data(bytes) if json.len() + bytes.len() <= MAX_MANIFEST_BYTES => {
                    json.extend(bytes)
                }
                _ => {
                    return Err(invalid(format!(
                        "{MANIFEST} is not a file of at most 64 KiB"
                    )));
                }
            }
        }

        let manifest = Manifest::parse(&json).map_err(invalid)?;
        let needs = manifest.needs(entries.keys()).map_err(invalid)?;
        Ok(Bundle {
            manifest,
            files,
            environments: entries,
            needs,
        })
    }
}
