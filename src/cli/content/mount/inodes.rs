//! The inode table: the files and folders to which the kernel holds references.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use fuser::{Errno, FileAttr, FileType, INodeNo};
use rustix::process::{getegid, geteuid};

use ipfs_kit_base::time;
use ipfs_kit_client::pull::record::join;
use ipfs_kit_datasets::Modes;
use ipfs_kit_server::http::rest::entries::{EntryReply, EntryType, escape, unescape};

const ROOT: u64 = 1;
/// The size of reads that programs are advised to make.
const READ_BYTES: u32 = 128 * 1024;
/// The unit of `st_blocks`.
const SECTOR_BYTES: u64 = 512;

pub(super) struct Inode {
    pub number: u64,
    pub parent: u64,
    /// The CID or path that identifies the node in API requests.
    pub address: String,
    /// The path below the mounted folder.
    path: Vec<u8>,
    pub node: EntryReply,
    /// The mounted file, if this inode is the synthetic root folder around a single file. `address`
    /// is then that of the file.
    pub only_entry: Option<Box<EntryReply>>,
}

pub(super) struct Inodes {
    /// Each inode and the kernel's reference count, by inode number.
    known: HashMap<u64, (Arc<Inode>, u64)>,
    /// The modification time of nodes that record none. With a constant, rsync and caches would
    /// mistake two versions of a file for the same one.
    mounted_at: SystemTime,
    modes: Modes,
    user: u32,
    group: u32,
}

impl Inodes {
    pub(super) fn new(address: String, mut node: EntryReply, modes: Modes) -> Inodes {
        let mut only_entry = None;
        if node.kind != EntryType::Directory {
            let name = escape(address.rsplit('/').next().unwrap_or_default().as_bytes());
            only_entry = Some(Box::new(EntryReply {
                name,
                ..node.clone()
            }));
            node = EntryReply {
                kind: EntryType::Directory,
                size: 0,
                mode: None,
                ..node
            };
        }

        let root = Inode {
            number: ROOT,
            parent: ROOT,
            address,
            path: Vec::new(),
            node,
            only_entry,
        };
        Inodes {
            known: HashMap::from([(ROOT, (Arc::new(root), u64::MAX))]),
            mounted_at: UNIX_EPOCH + Duration::from_millis(time::unix_ms()),
            modes,
            user: geteuid().as_raw(),
            group: getegid().as_raw(),
        }
    }

    pub(super) fn get(&self, number: INodeNo) -> Result<Arc<Inode>, Errno> {
        self.known
            .get(&number.0)
            .map(|(inode, _)| inode.clone())
            .ok_or(Errno::ESTALE)
    }

    /// The inode number of an entry. It is a hash of the path, so it stays the same after the kernel
    /// forgets the entry.
    pub(super) fn number_of(&self, parent: &Inode, node: &EntryReply) -> u64 {
        let mut hasher = DefaultHasher::new();
        (parent.number, &node.name).hash(&mut hasher);

        let mut number = (hasher.finish() >> 1).max(ROOT + 1);
        while self
            .known
            .get(&number)
            .is_some_and(|(other, _)| other.parent != parent.number || other.node.name != node.name)
        {
            number += 1;
        }
        number
    }

    /// Counts a reference to an entry.
    pub(super) fn remember(&mut self, parent: &Inode, node: &EntryReply) -> FileAttr {
        let number = self.number_of(parent, node);
        let path = join(&parent.path, &unescape(&node.name)).to_vec();
        let mut node = node.clone();
        if node.kind == EntryType::File {
            node.mode
                .get_or_insert(self.modes.of_file(&path).bits(0o022));
        }

        let (_, references) = self.known.entry(number).or_insert_with(|| {
            let address = match parent.only_entry {
                Some(_) => parent.address.clone(),
                None => node.address(&parent.address, &unescape(&node.name)),
            };
            (
                Arc::new(Inode {
                    number,
                    parent: parent.number,
                    address,
                    path,
                    node: node.clone(),
                    only_entry: None,
                }),
                0,
            )
        });
        *references += 1;
        self.attributes(number, &node)
    }

    /// Releases `count` references, and removes the inode when none are left.
    pub(super) fn forget(&mut self, number: INodeNo, count: u64) {
        let Some((_, references)) = self.known.get_mut(&number.0) else {
            return;
        };
        *references = references.saturating_sub(count);
        if *references == 0 {
            self.known.remove(&number.0);
        }
    }

    /// The attributes of a node, with the same modes that `get` would write.
    pub(super) fn attributes(&self, number: u64, node: &EntryReply) -> FileAttr {
        let recorded = node
            .mode
            .filter(|mode| mode & 0o7777 != 0)
            .map(|mode| (mode & 0o777) as u16);
        let (kind, perm) = match node.kind {
            EntryType::Directory => (FileType::Directory, recorded.unwrap_or(0o755)),
            EntryType::Symlink => (FileType::Symlink, 0o777),
            EntryType::File | EntryType::Unknown => {
                (FileType::RegularFile, recorded.unwrap_or(0o644))
            }
        };
        let time = node.mtime.and_then(system_time).unwrap_or(self.mounted_at);

        FileAttr {
            ino: INodeNo(number),
            size: node.size,
            blocks: node.size.div_ceil(SECTOR_BYTES),
            atime: time,
            mtime: time,
            ctime: self.mounted_at,
            crtime: time,
            kind,
            perm,
            // For a folder this tells `find` that the number of subfolders is unknown.
            nlink: 1,
            uid: self.user,
            gid: self.group,
            rdev: 0,
            blksize: READ_BYTES,
            flags: 0,
        }
    }
}

fn system_time((seconds, nanos): (i64, u32)) -> Option<SystemTime> {
    let distance = Duration::from_secs(seconds.unsigned_abs());
    let whole = if seconds < 0 {
        UNIX_EPOCH.checked_sub(distance)
    } else {
        UNIX_EPOCH.checked_add(distance)
    };
    whole?.checked_add(Duration::from_nanos(nanos.into()))
}
