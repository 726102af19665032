//! The record of the files that a folder had at its last pull or push. It is stored in the user's
//! cache, so that the folder contains only the version's files. Jobs keep records of their results
//! in the same form.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File, Metadata},
    io::{self, BufReader, BufWriter, Write},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{
    origin::{Base, ORPHAN_SECONDS},
    survey::cache_folder,
};
use ipfs_kit_base::{Kind, dag::unixfs::Attributes, time};
use ipfs_kit_datasets::{FileMode, Modes, Version};
use ipfs_kit_ipfs::content::local::{self, ListedFile};
use ipfs_kit_server::http::rest::entries::{EntryReply, EntryType};

use super::{
    PullError,
    error::{conflict, failure},
    link::Link,
    listing,
};

/// Maximum number of files, links and folders in a version that can be updated: all are held in
/// memory.
pub const MAX_ITEMS: usize = 2_000_000;
/// The cache folder with the records of pulls.
const PULLS: &str = "pulls";
/// The coarsest resolution of the kernel's clock for file timestamps.
const CLOCK_TICK: Duration = Duration::from_millis(10);
/// The timestamp resolution of file systems that store whole seconds.
const COARSE_TICK_SECONDS: i64 = 2;

/// Items by path relative to the folder, whose own path is empty. A folder sorts before its
/// entries.
pub type Items = BTreeMap<Bytes, Item>;

/// A file, link or folder of a version.
#[derive(Clone, Serialize, Deserialize)]
pub struct Item {
    pub node: EntryReply,
    /// The stamp that the file had when it was last known to have this content.
    pub stamp: Option<Stamp>,
    /// False if an earlier release found the item already there. An update never removes it then.
    pub is_written: bool,
    /// Whether the version's manifest lists the file as executable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_executable: bool,
    /// Whether the manifest lists it as private.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_private: bool,
}

/// File metadata that changes with every write. Times are seconds and nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub size: u64,
    pub inode: u64,
    mtime: (i64, i64),
    ctime: (i64, i64),
}

/// The record of one folder, stored as four CBOR values: the folder's path, `items` with
/// `pending`, `is_written_back`, and `version`.
pub struct Record {
    file: PathBuf,
    folder: PathBuf,
    pub items: Items,
    /// The items that an update is about to put in place, and those of an unknown type that it is
    /// about to remove.
    pub pending: Items,
    /// Whether the stamps are those of files without dirty mapped pages. Release 0.2.0 did not
    /// ensure that, and its records lack this value.
    pub is_written_back: bool,
    /// The version whose items these are. Records of earlier releases and of jobs have none.
    pub version: Option<VersionId>,
}

/// The id of a version, followed by the path of the part that a folder has.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionId(String);

impl From<Base> for VersionId {
    fn from(base: Base) -> Self {
        VersionId(base.id + &base.path)
    }
}

impl Item {
    pub fn new(node: EntryReply) -> Item {
        Item {
            node,
            stamp: None,
            is_written: false,
            is_executable: false,
            is_private: false,
        }
    }

    /// An item for a file from a tar stream, which does not include CIDs.
    pub fn streamed(attributes: Attributes, metadata: &Metadata) -> Item {
        let mut item = Item::of_kind(EntryType::File);
        item.node.size = metadata.len();
        item.node.mode = attributes.mode;
        item.node.mtime = attributes.mtime;
        item.stamp = Some(Stamp::of(metadata));
        item
    }

    /// An item of which nothing else is known yet.
    pub(crate) fn of_kind(kind: EntryType) -> Item {
        let node = EntryReply {
            name: String::new(),
            cid: String::new(),
            kind,
            size: 0,
            target: String::new(),
            mode: None,
            mtime: None,
        };
        Item {
            is_written: true,
            ..Item::new(node)
        }
    }

    pub fn is_file(&self) -> bool {
        self.node.kind == EntryType::File
    }

    /// The mode that the version gives a file: that of its node, or else that of the manifest.
    pub fn mode(&self) -> FileMode {
        let recorded = self.node.mode.filter(|mode| mode & 0o7777 != 0);
        recorded.map_or(
            FileMode {
                is_executable: self.is_executable,
                is_private: self.is_private,
            },
            FileMode::of,
        )
    }

    /// Takes the mode of a file from the lists of its version.
    pub fn set_mode(&mut self, modes: &Modes, path: &[u8]) {
        let mode = modes.of_file(path);
        self.is_executable = self.is_file() && mode.is_executable;
        self.is_private = self.is_file() && mode.is_private;
    }

    pub fn is_folder(&self) -> bool {
        self.node.kind == EntryType::Directory
    }

    pub fn attributes(&self) -> Attributes {
        Attributes {
            mode: self.node.mode,
            mtime: self.node.mtime,
        }
    }
}

impl From<local::Stamp> for Stamp {
    fn from(stamp: local::Stamp) -> Self {
        const SECOND_NS: i64 = 1_000_000_000;
        let in_parts = |ns: i64| (ns.div_euclid(SECOND_NS), ns.rem_euclid(SECOND_NS));
        Stamp {
            size: stamp.size,
            inode: stamp.inode,
            mtime: in_parts(stamp.mtime_ns),
            ctime: in_parts(stamp.ctime_ns),
        }
    }
}

impl Stamp {
    /// Whether the file was at most renamed or given another mode since the `earlier` stamp.
    pub(crate) fn has_same_writes(&self, earlier: &Stamp) -> bool {
        (self.size, self.inode, self.mtime) == (earlier.size, earlier.inode, earlier.mtime)
    }

    pub fn of(metadata: &Metadata) -> Stamp {
        Stamp {
            size: metadata.len(),
            inode: metadata.ino(),
            mtime: (metadata.mtime(), metadata.mtime_nsec()),
            ctime: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

impl Record {
    /// An empty record of an existing folder.
    pub fn new(folder: &Path) -> Result<Record, PullError> {
        Record::empty(PULLS, folder)
    }

    fn empty(kind: &str, folder: &Path) -> Result<Record, PullError> {
        let cache = cache_folder(kind).ok_or_else(|| {
            PullError::new(
                Kind::Invalid,
                format!("failed to locate the record of {kind}: set HOME or XDG_CACHE_HOME"),
            )
        })?;

        let folder = folder
            .canonicalize()
            .map_err(|error| failure(folder, error))?;
        let name = HEXLOWER.encode(&Sha256::digest(folder.as_os_str().as_bytes()));
        Ok(Record {
            file: cache.join(name),
            folder,
            items: Items::new(),
            pending: Items::new(),
            is_written_back: false,
            version: None,
        })
    }

    /// Loads the folder's record. A damaged record counts as empty, so an update then replaces and
    /// removes nothing.
    pub fn load(folder: &Path) -> Result<Record, PullError> {
        Record::load_from(PULLS, folder)
    }

    /// As [`Record::load`], from the cache folder named `kind`.
    pub fn load_from(kind: &str, folder: &Path) -> Result<Record, PullError> {
        let mut record = Record::empty(kind, folder)?;
        let mut reader = match File::open(&record.file) {
            Ok(file) => BufReader::new(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(record),
            Err(error) => return Err(failure(&record.file, error)),
        };

        if read_folder(&mut reader).as_ref() == Some(&record.folder) {
            (record.items, record.pending) =
                ciborium::from_reader::<(Items, Items), _>(&mut reader).unwrap_or_default();
            record.is_written_back = ciborium::from_reader(&mut reader).unwrap_or(false);
            record.version = ciborium::from_reader(reader).unwrap_or(None);
        }
        Ok(record)
    }

    /// Removes a record that no longer describes its folder.
    pub(super) fn forget(folder: &Path) -> Result<(), PullError> {
        let Ok(Record { file, .. }) = Record::new(folder) else {
            return Ok(());
        };
        match fs::remove_file(&file) {
            Err(error) if file.exists() => Err(failure(&file, error)),
            _ => Ok(()),
        }
    }

    /// Lists the folder's version anew if the record is of another one. The SDKs and the library
    /// record only the version.
    pub(super) async fn catch_up(&mut self, link: &Link, base: &Base) -> Result<(), PullError> {
        let version = Some(base.clone().into());
        if self.version == version || !self.pending.is_empty() {
            return Ok(());
        }

        let root = base.address();
        let top = link.call(async |client| client.entry(&root).await).await?;
        let mut items = listing::read(link, &root, top, &self.items).await?;
        let modes = link.call(async |client| client.modes(base).await).await?;
        for (path, item) in &mut items {
            let equal = self
                .items
                .get(path)
                .filter(|old| old.node.cid == item.node.cid);
            item.stamp = equal
                .filter(|_| self.is_written_back)
                .and_then(|old| old.stamp);
            item.is_written = true;
            item.set_mode(&modes, path);
        }

        self.items = items;
        self.is_written_back = true;
        self.version = version;
        Ok(())
    }

    /// Records the files of a push. The CIDs of its folders are left for an update to ask for.
    pub fn save_pushed(
        folder: &Path,
        version: &Version,
        files: Vec<ListedFile>,
        modes: &Modes,
    ) -> Result<(), PullError> {
        Record::forget(folder)?;
        if files.len() > MAX_ITEMS {
            return Ok(());
        }

        let mut items = Items::from([(Bytes::new(), Item::of_kind(EntryType::Directory))]);
        for file in files {
            let mut folder = split(&file.path).0;
            while !items.contains_key(folder) {
                let item = Item::of_kind(EntryType::Directory);
                items.insert(Bytes::copy_from_slice(folder), item);
                folder = split(folder).0;
            }

            let mut item = Item::of_kind(EntryType::File);
            item.node.cid = file.cid.to_string();
            item.node.size = file.stamp.size;
            item.stamp = file.is_tracked.then(|| file.stamp.into());
            item.set_mode(modes, &file.path);
            items.insert(file.path.into(), item);
        }

        let mut record = Record::new(folder)?;
        record.items = items;
        record.is_written_back = true;
        record.version = Some(VersionId(version.id.clone()));
        record.save()
    }

    pub fn save(&self) -> Result<(), PullError> {
        self.write().map_err(|error| {
            conflict(
                self.records_folder(),
                format!("failed to save the record: {error}; set XDG_CACHE_HOME to another folder"),
            )
        })
    }

    /// Saves the record of a complete pull. Any edit after this changes a stamp.
    pub async fn finish(mut self) -> Result<(), PullError> {
        let tick = tokio::time::sleep(CLOCK_TICK);
        let now = (time::unix_ms() / 1000) as i64;
        for item in self.items.values_mut() {
            // With whole-second timestamps, an edit within the same tick would keep the stamp.
            item.stamp.take_if(|stamp| {
                let (seconds, nanos) = stamp.ctime;
                nanos == 0 && seconds >= now - COARSE_TICK_SECONDS
            });
        }

        self.pending.clear();
        self.is_written_back = true;
        self.save()?;
        self.remove_orphans(now);
        tick.await;
        Ok(())
    }

    fn records_folder(&self) -> &Path {
        self.file.parent().expect("a record is in a folder")
    }

    fn write(&self) -> io::Result<()> {
        fs::create_dir_all(self.records_folder())?;
        let temporary = tempfile::NamedTempFile::new_in(self.records_folder())?;

        let mut writer = BufWriter::new(temporary.as_file());
        let folder = Bytes::copy_from_slice(self.folder.as_os_str().as_bytes());
        ciborium::into_writer(&folder, &mut writer).map_err(io::Error::other)?;
        ciborium::into_writer(&(&self.items, &self.pending), &mut writer)
            .map_err(io::Error::other)?;
        ciborium::into_writer(&self.is_written_back, &mut writer).map_err(io::Error::other)?;
        ciborium::into_writer(&self.version, &mut writer).map_err(io::Error::other)?;
        writer.flush()?;
        drop(writer);

        // The record of a first pull or of a push can be made again from its version.
        let is_durable = self.version.is_none() || self.file.exists() || !self.pending.is_empty();
        if is_durable {
            temporary.as_file().sync_data()?;
        }
        temporary.persist(&self.file)?;
        if is_durable {
            File::open(self.records_folder())?.sync_all()?;
        }
        Ok(())
    }

    /// Removes old records whose folders no longer exist.
    fn remove_orphans(&self, now: i64) {
        for entry in fs::read_dir(self.records_folder())
            .into_iter()
            .flatten()
            .flatten()
        {
            if entry
                .metadata()
                .is_ok_and(|metadata| metadata.mtime() < now - ORPHAN_SECONDS)
                && let Ok(file) = File::open(entry.path())
                && read_folder(&mut BufReader::new(file)).is_none_or(|folder| !folder.exists())
            {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

fn read_folder(reader: &mut BufReader<File>) -> Option<PathBuf> {
    let path: Bytes = ciborium::from_reader(reader).ok()?;
    Some(OsStr::from_bytes(&path).into())
}

pub fn join(folder: &[u8], name: &[u8]) -> Bytes {
    if folder.is_empty() {
        Bytes::copy_from_slice(name)
    } else {
        [folder, name].join(&b'/').into()
    }
}

/// The folder and the name of a path.
pub fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(at) => (&path[..at], &path[at + 1..]),
        None => (&[], path),
    }
}
