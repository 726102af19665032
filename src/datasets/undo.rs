//! Brings removed versions back while their blocks last. A tombstone has only the number; the
//! description comes from the version's manifest. Start with [`Registry::bring_back`].

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Codec, HasKind, Kind, OrderBy};

use super::{
    Collection, Draft, Reference, Registry, RegistryError, Result, Version,
    history::{History, Removal},
    push::Candidate,
    records,
    rows::Scope,
    sync::Authority,
};

/// How long peers may take to send a manifest. Members delete it together with the files.
const MANIFEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A removed version of a dataset or a model.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryRemovedVersion")]
pub struct RemovedVersion {
    /// Name of the dataset or model
    pub name: String,
    /// Version number
    pub version: u32,
    /// CID of the version's files
    pub cid: String,
    /// Size of the version's blocks in bytes
    pub size: Option<u64>,
    /// Aliases that were removed with it
    pub aliases: Vec<String>,
    /// Time of the removal, in milliseconds since 1970
    pub removed_ms: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryRemovedList")]
pub struct RemovedList {
    /// The removed versions, the last removed first; their files may be gone
    pub removed: Vec<RemovedVersion>,
    /// Warnings to show to the user
    pub warnings: Vec<String>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegistryRestored")]
pub struct RestoredVersions {
    /// The versions that are back
    pub restored: Vec<Version>,
    /// The versions that are not, and why
    pub failures: Vec<String>,
}

impl Registry {
    /// The removed versions, except those that earlier releases have removed.
    pub async fn removed(&self, collection: Collection) -> Result<RemovedList> {
        let staleness = self.refresh(Scope::Collection(collection)).await?;

        let mut removed = Vec::new();
        for (name, history) in self.histories(collection).await? {
            for removal in &history.removals {
                let Some(was) = &removal.was else { continue };
                removed.push(RemovedVersion {
                    name: name.clone(),
                    version: removal.number,
                    cid: was.content.to_string(),
                    size: was.size,
                    aliases: history.former_aliases(removal),
                    removed_ms: was.removed_ms,
                });
            }
        }

        removed.order_by_key(|version| std::cmp::Reverse(version.removed_ms));
        Ok(RemovedList {
            removed,
            warnings: Vec::from_iter(staleness),
        })
    }

    /// Brings back one removed version, or for a name alone those of its last removal. Fails if
    /// none comes back.
    pub async fn bring_back(
        &self,
        collection: Collection,
        reference: &Reference,
    ) -> Result<RestoredVersions> {
        self.check_may_write()?;
        let name = &reference.name;
        let authority = self.sync(Scope::Name(collection, name)).await?;
        let history = self.history(collection, name).await?;

        let mut restored = Vec::new();
        let mut errors = Vec::new();
        for removal in history.select_removed(&reference.selector)? {
            let restoring = self.restore_removed(authority, collection, name, &history, removal);
            match Box::pin(restoring).await {
                Ok(version) => restored.push(version),
                Err(error) => errors.push(RegistryError::NotRestored {
                    reference: format!("{collection}:{name}@{}", removal.number),
                    source: Box::new(error),
                }),
            }
        }

        if restored.is_empty() {
            return Err(errors.remove(0));
        }
        Ok(RestoredVersions {
            restored,
            failures: errors.iter().map(RegistryError::to_string).collect(),
        })
    }

    /// As a push of the version's files, which keeps the id and the number.
    async fn restore_removed(
        &self,
        authority: Authority<'_>,
        collection: Collection,
        name: &str,
        history: &History,
        removal: &Removal,
    ) -> Result<Version> {
        let _manifest = self.content.hold(removal.id).await?;
        let Some(manifest) = self.read_manifest(removal.id).await? else {
            return Err(manifest_is_gone(collection, name, removal));
        };
        let content = manifest.content;
        let size = manifest.record.size.unwrap_or(0);

        let draft = Draft {
            name: name.into(),
            aliases: history.former_aliases(removal).into_iter().collect(),
            ..Draft::default()
        };
        let mut candidate = Candidate {
            collection,
            draft: &draft,
            id: removal.id,
            content,
            packing: manifest.packing(),
            record: Some(manifest.record),
            is_in_parts: false,
            fence: None,
            removal: Some(removal),
            compared: None,
        };

        let mut version = match authority {
            Authority::Lone => {
                Box::pin(self.content.fetch(&removal.id)).await?;
                self.commit_version(&candidate).await?
            }
            Authority::Leader(cluster) => {
                let pool = candidate.packing.pool()?;
                candidate.is_in_parts = self
                    .is_for_parts(cluster, content, size, pool, true)
                    .await?;
                Box::pin(self.copy_and_commit(cluster, &candidate, true)).await?
            }
        };

        for alias in &draft.aliases {
            if !version.aliases.contains(alias) {
                let warning = format!("{name}@{alias} is another version by now, and stays so");
                version.warnings.push(warning);
            }
        }
        Ok(version)
    }

    /// A version's manifest, with the size of its files; `None` if no node sends it.
    async fn read_manifest(&self, id: Cid) -> Result<Option<records::Manifest>> {
        let content = self.content_for_push()?;
        let hasty = content.with_timeout(MANIFEST_TIMEOUT);

        let manifest = match Box::pin(hasty.dag_get(&id.into(), Codec::DagJson)).await {
            Err(error)
                if matches!(error.kind(), Kind::NotFound | Kind::Timeout | Kind::Offline) =>
            {
                return Ok(None);
            }
            manifest => manifest?,
        };

        let unreadable = || RegistryError::Invalid(format!("{id} is not a version's manifest"));
        let mut manifest = records::from_manifest(&manifest).ok_or_else(unreadable)?;
        let files = content.node_stat(&manifest.content.into()).await?;
        manifest.record.size = files.cumulative_size;
        manifest.record.check()?;
        Ok(Some(manifest))
    }
}

fn manifest_is_gone(collection: Collection, name: &str, removal: &Removal) -> RegistryError {
    let mut message =
        "it is deleted, or only on a member that is down; a backup may have it".to_owned();
    if let Some(was) = &removal.was {
        message += &format!(
            ". If another pin or version has kept its files, `ipfs-kit {collection} push {name} {}` \
             makes them a new version",
            was.content
        );
    }
    RegistryError::NotFound(message)
}
