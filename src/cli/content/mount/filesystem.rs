//! Handles the kernel's FUSE requests. A request that waits for the node runs in its own task, so
//! that it does not delay others.

use std::{
    collections::HashMap,
    ffi::OsStr,
    fs::File,
    io::{self, IoSlice, Write},
    os::unix::ffi::OsStrExt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use fuser::{
    Errno, FileHandle, Filesystem, FopenFlags, Generation, INodeNo, InitFlags, KernelConfig,
    LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyStatfs, Request, RequestId,
};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Tasks, dag::DagPath, platform};
use ipfs_kit_server::http::rest::entries::{
    EntryReply, EntrySelection, EntryType, escape, unescape,
};

use super::{
    inodes::{Inode, Inodes},
    listing::Listing,
    names_reply::{NameType, NamesReply},
    reader::Reader,
    remote::Remote,
    small_files::SmallFiles,
};

/// How long the kernel may cache a reply. The mounted content is immutable.
const TTL: Duration = Duration::from_secs(365 * 24 * 3600);
/// Maximum number of concurrent read-ahead requests from the kernel. It is high so that reads
/// waiting for a missing block do not use up all slots.
const MAX_BACKGROUND: u16 = 128;
/// A reply with more pieces than this is concatenated instead of written with vectored I/O.
const MAX_PIECES: usize = 64;
const BLOCK_BYTES: u32 = 4096;
const MAX_NAME_BYTES: u32 = 255;
/// Number of entries that precede a folder's own: `.` and `..`.
const DOT_ENTRIES: u64 = 2;

/// The listed folders that stay known after they are closed; a program that walks a tree returns to
/// the outer ones.
pub(super) const MAX_RECENT_FOLDERS: usize = 16;

/// The FUSE device, which the session provides once it has mounted.
pub(super) type Device = Arc<OnceLock<File>>;

/// The mounted file system.
pub(super) struct Mounted {
    shared: Arc<Shared>,
    runtime: Handle,
    tasks: Tasks,
    next_handle: AtomicU64,
    /// The size that the root declares.
    bytes: u64,
}

/// The state that the FUSE thread shares with the tasks of pending requests.
struct Shared {
    remote: Remote,
    reader: Reader,
    small_files: SmallFiles,
    inodes: Mutex<Inodes>,
    /// The entries of each open folder, by file handle.
    listings: Mutex<HashMap<u64, Arc<Listing>>>,
    /// The listings by inode number, the most recently used last.
    recent: Mutex<Vec<(u64, Arc<Listing>)>>,
    device: Device,
    /// Pending requests, each with the ID of the calling thread and a token that interrupts it.
    waiting: Mutex<HashMap<RequestId, (u32, CancellationToken)>>,
}

impl Shared {
    fn inode(&self, number: INodeNo) -> Result<Arc<Inode>, Errno> {
        self.inodes.lock().get(number)
    }

    /// Looks up a name in a folder. Returns the folder, and the entry if it exists.
    async fn find(
        self: Arc<Self>,
        parent: INodeNo,
        name: String,
    ) -> Result<(Arc<Inode>, Option<EntryReply>), Errno> {
        let parent = self.inode(parent)?;
        let entry = match (
            parent.only_entry.as_deref(),
            self.recent_listing(parent.number),
        ) {
            (Some(entry), _) => (entry.name == name).then(|| entry.clone()),
            (None, Some(listing)) => listing.find(&self.remote, &parent.address, &name).await?,
            (None, None) => {
                let entries = self
                    .remote
                    .entries(&parent.address, EntrySelection::Name(name));
                entries.await?.pop()
            }
        };
        Ok((parent, entry))
    }

    fn recent_listing(&self, folder: u64) -> Option<Arc<Listing>> {
        let mut recent = self.recent.lock();
        let position = recent.iter().position(|(number, _)| *number == folder)?;
        recent[position..].rotate_left(1);
        recent.last().map(|(_, listing)| listing.clone())
    }

    /// Returns a folder and its names, which are fetched at most once per handle.
    async fn list(
        self: Arc<Self>,
        folder: INodeNo,
        handle: u64,
    ) -> Result<(Arc<Inode>, Arc<Listing>), Errno> {
        let folder = self.inode(folder)?;
        let of_handle = self.listings.lock().get(&handle).cloned();
        let known = of_handle.or_else(|| self.recent_listing(folder.number));
        let listing = match (known, folder.only_entry.as_deref()) {
            (Some(listing), _) => listing,
            (None, Some(entry)) => Arc::new(Listing::new(vec![entry.clone()], false)),
            (None, None) => {
                let links = self.remote.entries(&folder.address, EntrySelection::Links);
                self.remember_listing(folder.number, links.await?)
            }
        };

        self.listings.lock().insert(handle, listing.clone());
        Ok((folder, listing))
    }

    fn remember_listing(&self, folder: u64, links: Vec<EntryReply>) -> Arc<Listing> {
        let mut recent = self.recent.lock();
        // The last one is the parent, in which the program has just looked this folder up.
        let before = recent.iter().rev().nth(1);
        let is_walked = before.is_some_and(|(_, listing)| listing.is_in_use());
        let listing = Arc::new(Listing::new(links, is_walked));

        if recent.len() == MAX_RECENT_FOLDERS {
            recent.remove(0);
        }
        recent.push((folder, listing.clone()));
        self.small_files.listed(folder, &listing);
        listing
    }

    async fn read(
        self: Arc<Self>,
        file: INodeNo,
        handle: u64,
        offset: u64,
        size: u32,
    ) -> Result<Vec<Bytes>, Errno> {
        let file = self.inode(file)?;
        let end = offset.saturating_add(size.into()).min(file.node.size);
        if offset < end
            && let Some(bytes) = self.small_files.read(&file).await
        {
            return Ok(vec![bytes.slice(offset as usize..end as usize)]);
        }
        self.reader.read(handle, &file, offset..end).await
    }

    /// Replies with the names from `offset` on, as many as fit. `.` and `..` come first.
    fn send_names(
        &self,
        request: RequestId,
        folder: &Inode,
        listing: &Listing,
        offset: u64,
    ) -> Result<(), Errno> {
        let mut reply = NamesReply::new(request.0);
        let inodes = self.inodes.lock();
        for position in offset..listing.links.len() as u64 + DOT_ENTRIES {
            let (number, kind, name) = match position.checked_sub(DOT_ENTRIES) {
                Some(index) => {
                    let link = &listing.links[index as usize];
                    let kind = match listing.described(index as usize).unwrap_or(link).kind {
                        EntryType::File => NameType::File,
                        EntryType::Directory => NameType::Folder,
                        EntryType::Symlink => NameType::Link,
                        EntryType::Unknown => NameType::Unknown,
                    };
                    (inodes.number_of(folder, link), kind, unescape(&link.name))
                }
                None if position == 0 => (folder.number, NameType::Folder, b".".to_vec()),
                None => (folder.parent, NameType::Folder, b"..".to_vec()),
            };

            if !reply.add(number, position + 1, kind, &name) {
                // An empty reply would end the listing.
                if position == offset {
                    return Err(Errno::ENAMETOOLONG);
                }
                break;
            }
        }
        drop(inodes);

        let mut device = self.device.get().ok_or(Errno::EIO)?;
        device.write_all(&reply.finish()).map_err(|_| Errno::EIO)
    }
}

impl Mounted {
    pub(super) fn new(remote: Remote, inodes: Inodes, bytes: u64, device: Device) -> Mounted {
        let tasks = Tasks::new();
        let root = inodes
            .get(INodeNo::ROOT)
            .expect("the root is never forgotten");
        let root = DagPath::root_text(&root.address).to_owned();
        let shared = Shared {
            small_files: SmallFiles::new(remote.client.clone(), root, tasks.clone()),
            reader: Reader::new(remote.clone(), tasks.clone()),
            remote,
            inodes: Mutex::new(inodes),
            listings: Mutex::default(),
            recent: Mutex::default(),
            device,
            waiting: Mutex::default(),
        };
        Mounted {
            shared: Arc::new(shared),
            runtime: Handle::current(),
            tasks,
            next_handle: AtomicU64::new(1),
            bytes,
        }
    }

    fn new_handle(&self) -> FileHandle {
        FileHandle(self.next_handle.fetch_add(1, Ordering::Relaxed))
    }

    /// Calls `reply` with the result of `work`. The first poll happens on this thread, so the
    /// reader sees reads in order.
    fn respond<T: Send + 'static>(
        &self,
        request: &Request,
        work: impl Future<Output = Result<T, Errno>> + Send + 'static,
        reply: impl FnOnce(&Shared, Result<T, Errno>) + Send + 'static,
    ) {
        let _runtime = self.runtime.enter();
        let mut work = work.boxed();
        if let Some(result) = work.as_mut().now_or_never() {
            return reply(&self.shared, result);
        }

        let id = request.request_id();
        let interrupt = CancellationToken::new();
        let shared = self.shared.clone();
        shared
            .waiting
            .lock()
            .insert(id, (request.pid(), interrupt.clone()));

        self.tasks.spawn("request", async move {
            let result = interrupt
                .run_until_cancelled(work)
                .await
                .unwrap_or(Err(Errno::EINTR));
            shared.waiting.lock().remove(&id);
            reply(&shared, result);
        });
    }
}

impl Filesystem for Mounted {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // These two are optimizations, so the mount continues if the kernel refuses them.
        let _ = config.add_capabilities(InitFlags::FUSE_PARALLEL_DIROPS);
        let _ = config.set_max_background(MAX_BACKGROUND);
        Ok(())
    }

    /// Interrupts a request only for a terminating signal: programs do not expect a timer or an
    /// exiting child to interrupt a file operation.
    fn interrupt(&self, _: &Request, id: RequestId) -> Result<(), Errno> {
        let waiting = self.shared.waiting.lock().get(&id).cloned();
        // After `EAGAIN`, fuser asks again.
        let (_, interrupt) = waiting
            .filter(|(thread, _)| platform::has_pending_termination(*thread))
            .ok_or(Errno::EAGAIN)?;
        interrupt.cancel();
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.respond(
            request,
            self.shared.clone().find(parent, escape(name.as_bytes())),
            move |shared, found| {
                let attributes = match found {
                    Ok((parent, Some(entry))) => shared.inodes.lock().remember(&parent, &entry),
                    // With the number 0, the kernel remembers that the name is absent.
                    Ok((parent, None)) => shared.inodes.lock().attributes(0, &parent.node),
                    Err(error) => return reply.error(error),
                };
                reply.entry(&TTL, &attributes, Generation(0));
            },
        );
    }

    fn forget(&self, _: &Request, number: INodeNo, count: u64) {
        self.shared.inodes.lock().forget(number, count);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.shared.inode(number) {
            Ok(inode) => reply.attr(
                &TTL,
                &self
                    .shared
                    .inodes
                    .lock()
                    .attributes(inode.number, &inode.node),
            ),
            Err(error) => reply.error(error),
        }
    }

    fn readlink(&self, _: &Request, number: INodeNo, reply: ReplyData) {
        match self.shared.inode(number) {
            Ok(inode) => reply.data(&unescape(&inode.node.target)),
            Err(error) => reply.error(error),
        }
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(
            self.new_handle(),
            FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH,
        );
    }

    fn read(
        &self,
        request: &Request,
        file: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.respond(
            request,
            self.shared.clone().read(file, handle.0, offset, size),
            move |_, read| match read {
                Ok(pieces) if pieces.len() > MAX_PIECES => reply.data(&pieces.concat()),
                Ok(pieces) => reply.data_vectored(&Vec::from_iter(
                    pieces.iter().map(|piece| IoSlice::new(piece)),
                )),
                Err(error) => reply.error(error),
            },
        );
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.shared.reader.close(handle.0);
        reply.ok();
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(
            self.new_handle(),
            FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_CACHE_DIR,
        );
    }

    fn readdir(
        &self,
        request: &Request,
        folder: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: ReplyDirectory,
    ) {
        let id = request.request_id();
        self.respond(
            request,
            self.shared.clone().list(folder, handle.0),
            move |shared, listed| {
                let sent = listed
                    .and_then(|(folder, listing)| shared.send_names(id, &folder, &listing, offset));
                // fuser insists on its own reply. The kernel drops it if it has had one.
                reply.error(sent.err().unwrap_or(Errno::EIO));
            },
        );
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.shared.listings.lock().remove(&handle.0);
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        reply.statfs(
            self.bytes.div_ceil(BLOCK_BYTES.into()),
            0,
            0,
            0,
            0,
            BLOCK_BYTES,
            MAX_NAME_BYTES,
            BLOCK_BYTES,
        );
    }
}
