//! Options, events and results of the content API.

use bytes::Bytes;
use tokio::sync::mpsc;

use ipfs_kit_base::{
    Cid,
    dag::{ImportParams, unixfs::Attributes},
};

use super::{IGNORE_FILE, IgnoreRules};

/// Options of adding. The default pins, skips hidden files and those that a `.ipfsignore` names,
/// and otherwise produces the same CIDs as Kubo's defaults.
#[derive(Debug, Clone)]
pub struct AddOptions {
    /// Chunker, DAG layout and CID format.
    pub params: ImportParams,
    /// Whether the roots are pinned recursively.
    pub pin: bool,
    /// The pins' name.
    pub pin_name: Option<String>,
    /// Include files and folders whose name begins with a dot.
    pub hidden: bool,
    /// Skip local files and folders whose names match these rules.
    pub rules: IgnoreRules,
    /// The names of the ignore files that are read in each local folder.
    pub ignore_files: &'static [&'static str],
    /// Follow symbolic links instead of adding them as links.
    pub dereference: bool,
    /// Include empty folders.
    pub empty_dirs: bool,
    /// Wrap all items in one unnamed folder, the only root.
    pub wrap: bool,
    /// Record the mode of files and folders.
    pub preserve_mode: bool,
    /// Record the modification time of files and folders.
    pub preserve_mtime: bool,
    /// Attributes that override those of every item.
    pub set: Attributes,
    /// Compute CIDs only; nothing is stored.
    pub only_hash: bool,
    /// Hold the root for this owner (see the store's pins) until it is released.
    pub hold: Option<String>,
    /// Receives progress and added items. Progress is dropped while the queue is full,
    /// [`AddEvent::Added`] is not.
    pub events: Option<mpsc::Sender<AddEvent>>,
    /// Which events are sent.
    pub news: AddEventFilter,
}

impl Default for AddOptions {
    fn default() -> Self {
        AddOptions {
            params: ImportParams::default(),
            pin: true,
            pin_name: None,
            hidden: false,
            rules: IgnoreRules::default(),
            ignore_files: &[IGNORE_FILE],
            dereference: false,
            empty_dirs: true,
            wrap: false,
            preserve_mode: false,
            preserve_mtime: false,
            set: Attributes::default(),
            only_hash: false,
            hold: None,
            events: None,
            news: AddEventFilter::default(),
        }
    }
}

impl AddOptions {
    /// The attributes to record for a folder with the attributes `found`.
    pub fn attributes(&self, found: &Attributes) -> Attributes {
        let mode = self.set.mode.or(found.mode.filter(|_| self.preserve_mode));
        let mtime = self
            .set
            .mtime
            .or(found.mtime.filter(|_| self.preserve_mtime));
        Attributes {
            mode: mode.map(|mode| mode & 0o7777),
            mtime,
        }
    }

    /// As [`AddOptions::attributes`] for a file, where a mode of 0 is not recorded, as in Kubo.
    pub(crate) fn file_attributes(&self, found: &Attributes) -> Attributes {
        let recorded = self.attributes(found);
        Attributes {
            mode: recorded.mode.filter(|mode| *mode != 0),
            ..recorded
        }
    }
}

/// Selects the events of an add.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AddEventFilter {
    /// Every added item, and progress.
    #[default]
    All,
    /// Every added item.
    Added,
    /// Only top-level items.
    Roots,
}

/// An event while adding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddEvent {
    /// Bytes read so far of an item.
    Progress {
        /// The item's path, starting with the name of its root.
        path: String,
        /// Bytes so far.
        bytes: u64,
    },
    /// An item was added; a directory follows all items in it.
    Added(Box<Added>),
}

/// An added file, symbolic link or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Added {
    /// The item's path, starting with the name of its root; empty for bytes without a name.
    pub path: String,
    /// The item's CID.
    pub cid: Cid,
    /// Bytes of file content in the item.
    pub size: u64,
    /// Bytes of all its blocks with duplicates (the `Tsize` of links).
    pub tsize: u64,
    /// Number of its blocks, with duplicates.
    pub blocks: u64,
    /// The mode and time that the item had at its source, whether or not they were recorded.
    pub attributes: Attributes,
}

/// The type of a UnixFS node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// A file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Symlink,
    /// Unknown: its block is unavailable or not UnixFS.
    Unknown,
}

impl EntryKind {
    /// The kind's name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            EntryKind::File => "file",
            EntryKind::Directory => "directory",
            EntryKind::Symlink => "symlink",
            EntryKind::Unknown => "unknown",
        }
    }
}

/// The result of [`super::Content::stat`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stat {
    /// The node's CID.
    pub cid: Cid,
    /// The node's type.
    pub kind: EntryKind,
    /// Bytes of a file's content; 0 for others.
    pub size: u64,
    /// Entries of a directory or direct children of a file node.
    pub links: usize,
}

/// An event of a UnixFS tree in write order: a directory precedes its entries, a file precedes its
/// data. Paths are relative to the root, whose path is empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TreeEvent {
    /// Attributes of the next directory, file or symbolic link; omitted when it has none.
    Attributes(Attributes),
    /// A directory.
    Dir {
        /// The components of the directory's path.
        path: Vec<Vec<u8>>,
    },
    /// A file begins.
    File {
        /// The components of the file's path.
        path: Vec<Vec<u8>>,
        /// The file's size; [`TreeEvent::Data`] events follow with all bytes.
        size: u64,
    },
    /// The next bytes of the current file.
    Data(Bytes),
    /// A symbolic link.
    Symlink {
        /// The components of the link's path.
        path: Vec<Vec<u8>>,
        /// The target, unchecked as recorded.
        target: Vec<u8>,
    },
}

/// Totals of [`super::Content::get_to`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Written {
    /// Files.
    pub files: u64,
    /// Total size of the files.
    pub bytes: u64,
    /// Directories.
    pub directories: u64,
    /// Symbolic links.
    pub symlinks: u64,
}

/// The type of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PinType {
    /// The whole DAG.
    Recursive,
    /// Only this block.
    Direct,
    /// Part of a recursively pinned DAG.
    Indirect,
}

impl PinType {
    /// The type's name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            PinType::Recursive => "recursive",
            PinType::Direct => "direct",
            PinType::Indirect => "indirect",
        }
    }
}

/// Which pins to list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PinFilter {
    /// Recursive and direct pins, then indirect ones.
    All,
    /// Only pins of this type.
    Only(PinType),
    /// Recursive and direct pins, without a DAG walk.
    Roots,
}

/// One pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinEntry {
    /// The pinned CID.
    pub cid: Cid,
    /// The type of the pin.
    pub kind: PinType,
    /// The name of the pin, if any.
    pub name: Option<String>,
    /// For an indirect pin, the first recursive pin that contains it.
    pub via: Option<Cid>,
}

/// The result of verifying a recursive pin or another root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinCheck {
    /// The root.
    pub cid: Cid,
    /// Whether the whole DAG is stored and valid.
    pub ok: bool,
    /// Missing or damaged blocks, each with the reason; at most [`MAX_BAD_BLOCKS`].
    pub bad: Vec<(Cid, String)>,
}

/// Maximum bad blocks listed for one root.
pub(crate) const MAX_BAD_BLOCKS: usize = 1000;
