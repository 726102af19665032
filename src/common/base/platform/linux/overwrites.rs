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

use crate::base::platform::Writes;

/// Watches the writes to the files in some folders.
pub struct OverwriteWatch(OwnedFd);

impl OverwriteWatch {
    pub fn new(folders: impl IntoIterator<Item = PathBuf>) -> io::Result<Self> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        // The kernel merges equal events in a row; `OPEN` separates those of two descriptors.
        let flags = WatchFlags::OPEN
            | WatchFlags::MODIFY
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::DONT_FOLLOW;
        for folder in folders {
            inotify::add_watch(&events, folder, flags)?;
        }
        Ok(OverwriteWatch(events))
    }

    /// The writes to `file` since the last call. The file's name must be unique among the folders.
    /// Returns `None` if the kernel has dropped events.
    pub fn writes(&self, file: &Path) -> io::Result<Option<Writes>> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.0, &mut buffer);
        let mut is_complete = true;
        let mut writes = Writes::default();

        loop {
            let event = match events.next() {
                Ok(event) => event,
                Err(Errno::AGAIN) => return Ok(is_complete.then_some(writes)),
                Err(error) => return Err(error.into()),
            };
            is_complete &= !event.events().contains(ReadFlags::QUEUE_OVERFLOW);

            let name = event.file_name().map(|name| name.to_bytes());
            if name != file.file_name().map(OsStr::as_bytes) {
                continue;
            }

            if event.events().contains(ReadFlags::CLOSE_WRITE) {
                writes.closes += 1;
                writes.has_change_after_last_close = false;
            } else if event.events().contains(ReadFlags::MODIFY) {
                match writes.closes {
                    0 => writes.changes_before_first_close += 1,
                    _ => writes.has_change_after_last_close = true,
                }
            }
        }
    }
}
