//! Notices that two descriptors of one file, each with its own position, have written in turn.

use std::{
    ffi::OsStr,
    io,
    mem::MaybeUninit,
    os::{fd::OwnedFd, unix::ffi::OsStrExt},
    path::{Path, PathBuf},
};

use rustix::{
    fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags},
    io::Errno,
};

/// Watches the writes to the files in some folders.
pub struct OverwriteWatch(OwnedFd);

impl OverwriteWatch {
    pub fn new(folders: impl IntoIterator<Item = PathBuf>) -> io::Result<Self> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        let flags = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::DONT_FOLLOW;
        for folder in folders {
            inotify::add_watch(&events, folder, flags)?;
        }
        Ok(OverwriteWatch(events))
    }

    /// Whether, since the last call, a descriptor that is still open has written to `file` after
    /// another writer had closed it. The file's name must be unique among the folders. Returns
    /// `None` if the kernel has dropped events.
    pub fn was_overwritten(&self, file: &Path) -> io::Result<Option<bool>> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.0, &mut buffer);
        let mut is_complete = true;
        let mut was_closed = false;
        let mut was_overwritten = false;

        loop {
            let event = match events.next() {
                Ok(event) => event,
                Err(Errno::AGAIN) => return Ok(is_complete.then_some(was_overwritten)),
                Err(error) => return Err(error.into()),
            };
            is_complete &= !event.events().contains(ReadFlags::QUEUE_OVERFLOW);

            let name = event.file_name().map(|name| name.to_bytes());
            if name == file.file_name().map(OsStr::as_bytes) {
                was_closed |= event.events().contains(ReadFlags::CLOSE_WRITE);
                was_overwritten = was_closed && event.events().contains(ReadFlags::MODIFY);
            }
        }
    }
}
