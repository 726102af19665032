//! The documents of one backup: its manifest, and the pieces of the cluster's state and of the
//! metadata records. Start with [`Backup`].

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use ipfs_kit_backup::{Destination, blocking, index::Index};
use ipfs_kit_base::{Cid, HasKind, Kind, cbor, random};
use ipfs_kit_member::backup::SavedState;
use ipfs_kit_metadata::Metadata;
use ipfs_kit_store::Repo;

use super::{BackupError, Contents, Result};

pub(super) const BACKUPS: &str = "backups";
const MANIFEST: &str = "manifest";

#[derive(Serialize, Deserialize)]
pub struct Manifest {
    pub cluster: String,
    /// When the state was read, by the clock of the command.
    pub time_ms: u64,
    pub state_pieces: u32,
    pub record_pieces: u32,
    pub records: u64,
    /// The records and their removals. A cluster has fewer than before only if it has lost some.
    #[serde(default)]
    pub record_entries: u64,
    pub roots: Vec<Cid>,
    /// The roots of which the cluster has not sent every block.
    pub incomplete: Vec<Cid>,
    /// The size of the distinct blocks.
    pub bytes: u64,
}

pub struct Backup {
    /// A number that rises, and a random part for backups that begin together.
    pub id: String,
    pub manifest: Manifest,
}

/// The backups of a destination, oldest first.
pub struct Backups {
    pub readable: Vec<Backup>,
    /// The ids of those whose manifests are both damaged.
    pub unreadable: Vec<String>,
}

/// The id in the name of an object of a backup.
pub(super) fn id_in(object: &str) -> Option<&str> {
    let (id, _) = object.split_once('.')?;
    let (number, random) = id.split_once('-')?;
    let is_id = number.parse::<u32>().is_ok() && u32::from_str_radix(random, 16).is_ok();
    is_id.then_some(id)
}

pub(super) fn is_manifest(object: &str) -> bool {
    object.split('.').nth(1) == Some(MANIFEST)
}

pub(super) fn number_of(id: &str) -> u32 {
    let number = id
        .split_once('-')
        .and_then(|(number, _)| number.parse().ok());
    number.unwrap_or(0)
}

pub(super) fn manifest_name(id: &str) -> String {
    format!("{BACKUPS}/{id}.{MANIFEST}")
}

pub(super) fn state_name(id: &str, piece: u32) -> String {
    format!("{BACKUPS}/{id}.state-{piece}")
}

pub(super) fn records_name(id: &str, piece: u32) -> String {
    format!("{BACKUPS}/{id}.records-{piece}")
}

pub(super) async fn new_id(destination: &Destination) -> Result<String> {
    let objects = destination.storage.list(BACKUPS).await?;
    let ids = objects.keys().filter_map(|object| id_in(object));
    let number = ids.map(number_of).max().unwrap_or(0).saturating_add(1);
    Ok(format!("{number}-{:08x}", random::u64() as u32))
}

impl Backups {
    pub async fn of(destination: &Destination) -> Result<Backups> {
        let objects = destination.storage.list(BACKUPS).await?;
        let manifests = objects.keys().filter(|object| is_manifest(object));
        let ids = manifests.filter_map(|object| id_in(object));
        let ids = BTreeSet::from_iter(ids.map(|id| (number_of(id), id.to_owned())));

        let mut backups = Backups {
            readable: Vec::new(),
            unreadable: Vec::new(),
        };
        for (_, id) in ids {
            match destination.get_either(&manifest_name(&id)).await? {
                Some(manifest) => backups.readable.push(Backup { id, manifest }),
                None => backups.unreadable.push(id),
            }
        }
        Ok(backups)
    }

    /// Says which backup has the metadata records that the cluster of `manifest` has lost, if any.
    pub(super) fn lost_records(&self, manifest: &Manifest) -> Option<String> {
        let fullest = self
            .readable
            .iter()
            .filter(|other| other.manifest.cluster == manifest.cluster)
            .filter(|other| other.manifest.record_entries > manifest.record_entries)
            .max_by_key(|other| other.manifest.record_entries);

        fullest.map(|Backup { id, .. }| {
            format!(
                "metadata records that only backup {id} has; run `ipfs-kit cluster restore \
                 --with-content` with `--backup {id}`"
            )
        })
    }
}

impl Backup {
    /// The backup with this id or number, or else the newest.
    pub async fn find(destination: &Destination, wanted: Option<&str>) -> Result<Backup> {
        let Backups {
            mut readable,
            unreadable,
        } = Backups::of(destination).await?;
        let refuse = |kind, problem: &str| {
            let remedy = "`ipfs-kit cluster backups ls` lists them, and `--backup` chooses one";
            Err(destination
                .refusal(kind, &format!("{problem}; {remedy}"))
                .into())
        };

        if let Some(wanted) = wanted {
            let is_wanted = |id: &str| id == wanted || wanted.parse() == Ok(number_of(id));
            readable.retain(|backup| is_wanted(&backup.id));
            if readable.len() > 1 {
                return refuse(Kind::Invalid, &format!("has several backups {wanted}"));
            }
        }

        let Some(newest) = readable.pop() else {
            return refuse(Kind::NotFound, "has no such backup");
        };

        // A new, empty cluster may have been backed up already.
        let cluster = &newest.manifest.cluster;
        if readable
            .iter()
            .any(|other| other.manifest.cluster != *cluster)
        {
            return refuse(Kind::Invalid, "has backups of several clusters");
        }
        let is_newer = |id: &String| number_of(id) >= number_of(&newest.id);
        if wanted.is_none() && unreadable.iter().any(is_newer) {
            return refuse(
                Kind::Corrupt,
                "has older backups, but its newest is unreadable",
            );
        }
        Ok(newest)
    }

    /// Whether the destination lacks blocks of a root that this backup had completely.
    pub(super) fn has_lost_content(&self, index: &mut Index) -> bool {
        let never_complete: HashSet<_> = self.manifest.incomplete.iter().collect();
        let mut roots = self.manifest.roots.iter();
        roots.any(|root| !never_complete.contains(root) && index.size_of(root).is_none())
    }

    /// The names of its documents, each of which has two copies.
    pub(super) fn documents(&self) -> Vec<String> {
        let Backup { id, manifest } = self;
        let state = (0..manifest.state_pieces).map(|piece| state_name(id, piece));
        let records = (0..manifest.record_pieces).map(|piece| records_name(id, piece));
        state.chain(records).chain([manifest_name(id)]).collect()
    }

    /// The file that `cluster backup` without content would have written.
    pub async fn state_file(&self, destination: &Destination) -> Result<Vec<u8>> {
        let mut file = Vec::new();
        for piece in 0..self.manifest.state_pieces {
            let bytes: Bytes = require(destination, &state_name(&self.id, piece)).await?;
            file.extend_from_slice(&bytes);
        }
        Ok(file)
    }

    /// Stores its metadata records in a repo without a daemon, as they were signed.
    pub async fn import_records(&self, destination: &Destination, repo: &Repo) -> Result<()> {
        let metadata = Metadata::new(repo.clone());
        for piece in 0..self.manifest.record_pieces {
            let pages: Vec<Bytes> = require(destination, &records_name(&self.id, piece)).await?;
            for page in pages {
                let page = cbor::from_slice(&page, page.len())
                    .map_err(|error| BackupError::new(Kind::Corrupt, error.to_string()))?;
                let imported = metadata.import_page(page).await;
                imported.map_err(|error| BackupError::new(error.kind(), error.to_string()))?;
            }
        }
        Ok(())
    }

    pub async fn contents(&self, destination: &Destination) -> Result<Contents> {
        let file = self.state_file(destination).await?;
        blocking(move || Contents::of(SavedState::read(&file)?)).await?
    }
}

async fn require<T: DeserializeOwned>(destination: &Destination, name: &str) -> Result<T> {
    let lost = || {
        let message = format!("both copies of {name} are missing or damaged; use another backup");
        BackupError::new(Kind::Corrupt, message)
    };
    destination.get_either(name).await?.ok_or_else(lost)
}
