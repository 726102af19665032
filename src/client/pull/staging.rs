//! [`Staging`]: the folder in which a pull keeps new files, under their own paths, until all are
//! complete. What an interrupted pull has left there is checked by its hashes, and used.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Write},
    path::Path,
};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};

use crate::ClientError;
use ipfs_kit_server::http::rest::entries::EntryType;

use super::{
    CONCURRENT_REQUESTS, Pull, PullError,
    compare::{SMALL_BYTES, has_cid, read},
    error::failure,
    files::Download,
    folder::{DiskEntry, Folder},
    record::{Item, split},
};

/// The limits of one request for small files.
const BATCH_FILES: usize = 512;
const BATCH_BYTES: u64 = 16 << 20;

/// An entry of the version that is to be staged.
pub(super) struct Wanted<'a> {
    pub path: &'a Bytes,
    pub item: &'a Item,
    /// A file of the target folder that may have the same bytes, or some of its chunks.
    pub earlier: Option<&'a Bytes>,
    /// Whether this command has staged it already.
    pub is_complete: bool,
}

pub(crate) struct Staging<'a> {
    pub pull: &'a Pull<'a>,
    pub folder: &'a Folder,
    /// The folder that has the earlier files, if any.
    pub target: Option<&'a Folder>,
    /// Where the files will be, for error messages.
    pub out: &'a Path,
}

impl Staging<'_> {
    /// Makes the staging folder contain exactly these entries, and the folders above them.
    pub(super) async fn fill(&self, wanted: &[Wanted<'_>]) -> Result<(), PullError> {
        let left_over = self.prepare(wanted)?;

        let mut small = Vec::new();
        let mut large = Vec::new();
        for entry in wanted {
            let size = entry.item.node.size;
            match entry.item.node.kind {
                EntryType::Directory => {}
                EntryType::Symlink => self.folder.make_link(entry.path, entry.item)?,
                _ if entry.is_complete && left_over.contains(entry.path) => {
                    self.pull.count_reused(size)
                }
                _ if size > SMALL_BYTES => large.push(entry),
                _ if self.reuse(entry, left_over.contains(entry.path)).await? => {
                    self.pull.count_reused(size)
                }
                _ => small.push(entry),
            }
        }

        let batches = stream::iter(batches(&small)).map(|batch| self.fetch_small(batch));
        let downloads = stream::iter(large).map(|entry| self.fetch_large(entry));
        futures::try_join!(
            batches
                .buffer_unordered(CONCURRENT_REQUESTS)
                .try_collect::<()>(),
            downloads
                .buffer_unordered(CONCURRENT_REQUESTS)
                .try_collect::<()>(),
        )?;
        Ok(())
    }

    /// Removes what is of no use, and creates the folders. Returns the files that stay.
    fn prepare(&self, wanted: &[Wanted<'_>]) -> Result<BTreeSet<Bytes>, PullError> {
        let mut files = BTreeSet::new();
        let mut folders = BTreeSet::from([&b""[..]]);
        for Wanted { path, item, .. } in wanted {
            let mut folder = split(path).0;
            match item.node.kind {
                EntryType::Directory => folder = path,
                EntryType::Symlink => {}
                EntryType::File | EntryType::Unknown => drop(files.insert(&path[..])),
            }
            while folders.insert(folder) {
                folder = split(folder).0;
            }
        }

        let mut left_over = BTreeSet::new();
        let scan = self.folder.scan(&|_| true)?;
        for (path, found) in scan.iter().rev() {
            match found {
                DiskEntry::File { mode, .. }
                    if files.contains(&path[..]) && mode & 0o600 == 0o600 =>
                {
                    left_over.insert(path.clone());
                }
                DiskEntry::Folder if folders.remove(&path[..]) => {}
                _ => self.folder.remove(path, found)?,
            }
        }

        for folder in folders {
            self.folder.make_folder(folder)?;
        }
        Ok(left_over)
    }

    fn open_earlier(&self, entry: &Wanted<'_>) -> Option<File> {
        self.target?.open(entry.earlier?).ok()
    }

    /// Stages a small file without the node, if it is staged already or the folder has a copy.
    async fn reuse(&self, entry: &Wanted<'_>, is_left_over: bool) -> Result<bool, PullError> {
        let size = entry.item.node.size;
        let is_equal = async |file: &File| {
            file.metadata().is_ok_and(|metadata| metadata.len() == size)
                && has_cid(file, entry.item).await
        };
        if is_left_over && is_equal(&self.folder.open(entry.path)?).await {
            return Ok(true);
        }

        // The copy is checked, as the original may change meanwhile.
        let Some(earlier) = self.open_earlier(entry) else {
            return Ok(false);
        };
        if !is_equal(&earlier).await {
            return Ok(false);
        }
        self.write(entry.path, &read(&earlier, 0, size).unwrap_or_default())?;
        Ok(is_equal(&self.folder.open(entry.path)?).await)
    }

    fn open_to_write(&self, path: &[u8]) -> io::Result<File> {
        self.folder
            .open_to_write(path, self.pull.modes.of_file(path))
    }

    fn write(&self, path: &[u8], bytes: &[u8]) -> Result<(), ClientError> {
        let writing = || -> io::Result<()> {
            let mut file = self.open_to_write(path)?;
            file.write_all(bytes)?;
            if file.metadata()?.len() > bytes.len() as u64 {
                file.set_len(bytes.len() as u64)?;
            }
            Ok(())
        };
        writing().map_err(|error| ClientError::file(&super::below(self.out, path), &error))
    }

    /// Fetches small files in one stream, and continues at the next file when that breaks.
    async fn fetch_small(&self, mut batch: &[&Wanted<'_>]) -> Result<(), PullError> {
        while !batch.is_empty() {
            if let Err(error) = self.fetch_small_once(&mut batch).await {
                self.pull.link.recover(error).await?;
            }
        }
        Ok(())
    }

    async fn fetch_small_once(&self, batch: &mut &[&Wanted<'_>]) -> Result<(), ClientError> {
        let cids = Vec::from_iter(batch.iter().map(|entry| entry.item.node.cid.as_str()));
        let client = &self.pull.link.client;
        let mut reply = client.cat_many(&self.pull.base.cid, &cids).await?;

        let mut received = BytesMut::new();
        while let Some((entry, rest)) = batch.split_first() {
            let size = entry.item.node.size as usize;
            while received.len() < size {
                let piece = reply.next().await?.ok_or_else(|| ClientError::Malformed {
                    reason: format!("the file {} ended early", entry.item.node.cid),
                })?;
                received.extend_from_slice(&piece);
            }

            self.write(entry.path, &received.split_to(size))?;
            self.pull.count_fetched(size as u64);
            *batch = rest;
        }

        // Reading to the end lets the connection be used again.
        let _ = reply.next().await;
        Ok(())
    }

    async fn fetch_large(&self, entry: &Wanted<'_>) -> Result<(), PullError> {
        let path = super::below(self.out, entry.path);
        let file = self.open_to_write(entry.path);
        let download = Download {
            pull: self.pull,
            address: entry
                .item
                .node
                .address(&self.pull.base.address(), entry.path),
            file: &file.map_err(|error| failure(&path, error))?,
            path,
        };
        download
            .run(entry.item.node.size, self.open_earlier(entry))
            .await
    }
}

/// Divides small files among requests.
fn batches<'a, 'b>(mut files: &'a [&'a Wanted<'b>]) -> Vec<&'a [&'a Wanted<'b>]> {
    let mut batches = Vec::new();
    while !files.is_empty() {
        let mut bytes = 0;
        let fitting = files.iter().take(BATCH_FILES).take_while(|entry| {
            bytes += entry.item.node.size;
            bytes <= BATCH_BYTES
        });

        let (batch, rest) = files.split_at(fitting.count());
        batches.push(batch);
        files = rest;
    }
    batches
}
