//! [`Origin`]: the versions that a local folder was pulled from or pushed as. A push names its
//! folder's version, so that the registry can refuse to undo later ones (ADR 56).
//!
//! Each folder has one JSON file in the user's cache. The Python SDK reads and writes it too.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use ipfs_kit_base::time;
use ipfs_kit_datasets::{Collection, Location};

use super::{ClientError, survey::cache_folder};

/// The folder in which a pull keeps files until all are complete. While a folder has it, it may
/// have files of two versions.
pub(crate) const STAGING: &str = ".ipfs-kit-update.part";
/// The age at which the record of a missing folder is removed. Its disk may only be unplugged.
pub(crate) const ORPHAN_SECONDS: i64 = 90 * 24 * 3600;

/// A version whose files a folder has, apart from local changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// As `dataset:pets@3`.
    pub reference: String,
    pub id: String,
    /// The CID of the version's files.
    pub cid: String,
    /// The path within the version, if the folder has only that part of it.
    pub path: String,
    #[serde(rename = "has_executables")]
    pub has_modes: bool,
    /// Whether the version came from this folder, which may then have the only other copy.
    pub is_pushed: bool,
    /// Whether a pull of another name has replaced the folder's files since.
    pub is_replaced: bool,
}

impl Base {
    pub fn of(location: &Location) -> Base {
        Base {
            reference: location.version.reference.clone(),
            id: location.version.id.clone(),
            cid: location.version.cid.clone(),
            path: location.path.clone(),
            has_modes: location.version.has_modes,
            is_pushed: false,
            is_replaced: false,
        }
    }

    /// The folder's files as `CID[/PATH]`.
    pub fn address(&self) -> String {
        format!("{}{}", self.cid, self.path)
    }

    /// As `dataset:pets`.
    pub fn name(&self) -> &str {
        self.reference.split('@').next().unwrap_or_default()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    folder: String,
    /// Tells the folder from another one that has taken its path.
    inode: u64,
    /// The name of the last pull or push.
    last: String,
    /// The last version of each name.
    versions: BTreeMap<String, Base>,
}

pub struct Origin {
    /// `None` for a user without a home directory.
    file: Option<PathBuf>,
    stored: Stored,
    inode: u64,
}

impl Origin {
    /// Reads the origin of an existing folder from the user's cache.
    pub fn load(folder: &Path) -> Result<Origin, ClientError> {
        Origin::load_from(cache_folder("origins"), folder)
    }

    /// A damaged file is an error: without it, a push could undo the work of others.
    pub(super) fn load_from(cache: Option<PathBuf>, folder: &Path) -> Result<Origin, ClientError> {
        let mut origin = Origin::empty(cache, folder)?;
        let Some(file) = &origin.file else {
            return Ok(origin);
        };

        let bytes = match fs::read(file) {
            Ok(bytes) => bytes,
            Err(_) if !file.exists() => return Ok(origin),
            Err(error) => return Err(ClientError::file(file, &error)),
        };
        origin.stored = serde_json::from_slice(&bytes).map_err(|error| {
            let reason = format!(
                "this record of the version in {} is damaged ({error}); delete it",
                folder.display()
            );
            ClientError::file(file, &io::Error::new(io::ErrorKind::InvalidData, reason))
        })?;
        Ok(origin)
    }

    /// The origin of a folder whose earlier content is gone.
    pub fn new(folder: &Path) -> Result<Origin, ClientError> {
        Origin::empty(cache_folder("origins"), folder)
    }

    fn empty(cache: Option<PathBuf>, folder: &Path) -> Result<Origin, ClientError> {
        let folder = folder
            .canonicalize()
            .map_err(|error| ClientError::file(folder, &error))?;
        let metadata = folder.metadata();
        let inode = metadata
            .map_err(|error| ClientError::file(&folder, &error))?
            .ino();
        let name = HEXLOWER.encode(&Sha256::digest(folder.as_os_str().as_bytes()));

        Ok(Origin {
            file: cache.map(|cache| cache.join(name)),
            stored: Stored {
                folder: folder.to_string_lossy().into_owned(),
                inode,
                ..Stored::default()
            },
            inode,
        })
    }

    /// The version of the last pull or push.
    pub fn last(&self) -> Option<&Base> {
        self.stored.versions.get(&self.stored.last)
    }

    /// The last version of this name that the folder had.
    pub fn of(&self, kind: Collection, name: &str) -> Option<&Base> {
        self.stored.versions.get(&format!("{kind}:{name}"))
    }

    /// The version against which an update to this name finds local changes: the name's own, or
    /// else the last one that was pulled. A push under another name does not end a local change.
    pub(crate) fn base_of_update(&self, name: &str) -> Option<&Base> {
        let mut current = self
            .stored
            .versions
            .values()
            .filter(|base| !base.is_replaced);
        let own = current.clone().find(|base| base.name() == name);
        own.or_else(|| current.find(|base| !base.is_pushed))
    }

    /// Whether another folder may have taken this path since the last pull or push. Some file
    /// systems also renumber a folder at each mount.
    pub(crate) fn may_be_of_another_folder(&self) -> bool {
        self.stored.inode != self.inode
    }

    /// Records the folder's version. The error is a warning for the user.
    pub fn save(&mut self, base: Base) -> Result<(), String> {
        if self.last() == Some(&base) && !self.may_be_of_another_folder() {
            return Ok(());
        }

        for other in self.stored.versions.values_mut() {
            other.is_replaced |= !base.is_pushed;
        }
        self.stored.inode = self.inode;
        self.stored.last = base.name().to_owned();
        self.stored.versions.insert(self.stored.last.clone(), base);
        self.write().map_err(|error| {
            format!(
                "failed to record the folder's version, which its next push needs to notice the \
                 pushes of others: {error}; set XDG_CACHE_HOME to a writable folder"
            )
        })
    }

    fn write(&self) -> io::Result<()> {
        let no_home = || io::Error::other("there is no home directory");
        let file = self.file.as_deref().ok_or_else(no_home)?;
        let cache = file.parent().ok_or_else(no_home)?;
        fs::create_dir_all(cache)?;

        let mut temporary = tempfile::NamedTempFile::new_in(cache)?;
        temporary.write_all(&serde_json::to_vec(&self.stored)?)?;
        temporary.as_file().sync_data()?;
        temporary.persist(file)?;
        fs::File::open(cache)?.sync_all()?;

        remove_orphans(cache);
        Ok(())
    }
}

/// Removes old files whose folders no longer exist.
fn remove_orphans(cache: &Path) {
    let oldest = (time::unix_ms() / 1000) as i64 - ORPHAN_SECONDS;
    for entry in fs::read_dir(cache).into_iter().flatten().flatten() {
        if entry.metadata().is_ok_and(|meta| meta.mtime() < oldest)
            && let Ok(bytes) = fs::read(entry.path())
            && let Ok(Stored { folder, .. }) = serde_json::from_slice(&bytes)
            && !folder.contains(char::REPLACEMENT_CHARACTER)
            && !Path::new(&folder).exists()
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}
