//! Hashes local files, and reads single leaves of them again.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
};

use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;

use ipfs_kit_base::{
    Block, Cid, cid,
    dag::{
        Layout,
        chunk::Chunker,
        file::{FileRoot, TreeBuilder, leaf_with},
        unixfs::Attributes,
    },
};

use super::{
    CheckedFile, checked,
    scan::{LocalFile, Scan},
    write_back,
};
use crate::content::{AddOptions, ContentError};

const MIN_READ_BYTES: usize = 64 * 1024;
const MAX_THREADS: usize = 8;

/// A callback that receives the size of each read. An error from it cancels the work.
pub(crate) type OnRead<'a> = &'a dyn Fn(u64) -> Result<(), ContentError>;

/// The result of hashing a file.
#[derive(Clone)]
pub struct Hashed {
    pub cid: Cid,
    pub tsize: u64,
    /// The encoded list of its leaves. Empty for a file of one block, and for one that a node has
    /// hashed.
    pub leaves: Bytes,
}

impl Hashed {
    pub(super) fn each_leaf(&self) -> impl Iterator<Item = FileRoot> {
        let mut rest = &self.leaves[..];
        std::iter::from_fn(move || {
            let size = rest.try_get_u32().ok()?.into();
            let tsize = rest.try_get_u32().ok()?.into();
            Some(FileRoot {
                cid: cid::read(&mut rest).ok()?,
                tsize,
                size,
            })
        })
    }
}

/// Hashes the files whose slots in `known` are empty; it has one for each file of the scan. Results
/// from before an error are kept.
pub fn hash_missing(
    scan: &Scan,
    known: &mut [Option<Hashed>],
    options: &AddOptions,
    on_read: &(impl Fn(u64) -> Result<(), ContentError> + Sync),
) -> Result<(), ContentError> {
    let gaps: Vec<_> = scan
        .files
        .iter()
        .zip(known)
        .filter(|(_, slot)| slot.is_none())
        .collect();
    let threads = std::thread::available_parallelism()
        .map_or(1, usize::from)
        .min(MAX_THREADS)
        .min(gaps.len());

    let gaps = Mutex::new(gaps.into_iter());
    let failure = std::sync::OnceLock::new();
    let work = || {
        while failure.get().is_none() {
            let Some((file, slot)) = gaps.lock().next() else {
                return;
            };
            match file.hash(options, on_read) {
                Ok((hashed, _)) => *slot = Some(hashed),
                Err(error) => drop(failure.set(error)),
            }
        }
    };

    std::thread::scope(|scope| {
        for _ in 1..threads {
            // The others do the work of a thread that cannot start.
            let _ = std::thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
    failure.into_inner().map_or(Ok(()), Err)
}

impl LocalFile {
    /// Reads the whole file. Also returns its block, if it is a single leaf.
    pub(super) fn hash(
        &self,
        options: &AddOptions,
        on_read: OnRead,
    ) -> Result<(Hashed, Option<Block>), ContentError> {
        let params = &options.params;
        let attributes = options.file_attributes(&self.fs_attributes);
        let is_balanced = params.layout == Layout::Balanced;

        let mut only_chunk = (is_balanced && self.stamp.size == 0).then(Bytes::new);
        let mut tree = TreeBuilder::new(params.clone())?;
        let mut leaves = Vec::new();
        self.each_chunk(options, on_read, &mut |chunk| {
            if is_balanced && chunk.len() as u64 == self.stamp.size {
                only_chunk = Some(chunk);
                return Ok(());
            }

            let (_, leaf) = leaf_with(params, chunk, &Attributes::default())?;
            leaves.put_u32(leaf.size as u32);
            leaves.put_u32(leaf.tsize as u32);
            leaves.extend(leaf.cid.to_bytes());
            tree.push(leaf)?;
            Ok(())
        })?;

        let (block, root) = match only_chunk {
            Some(chunk) => leaf_with(params, chunk, &attributes)
                .map(|(leaf, root)| (Some(leaf.block), root))?,
            None => (None, tree.finish(&attributes)?.1),
        };
        Ok((
            Hashed {
                cid: root.cid,
                tsize: root.tsize,
                leaves: leaves.into(),
            },
            block,
        ))
    }

    fn each_chunk(
        &self,
        options: &AddOptions,
        on_read: OnRead,
        each: &mut dyn FnMut(Bytes) -> Result<(), ContentError>,
    ) -> Result<(), ContentError> {
        let failed = |error| self.io_error(error);
        let mut file = CheckedFile::new(self.open()?, Some(self.stamp)).map_err(failed)?;
        let piece_bytes = options.params.chunker.max_bytes().max(MIN_READ_BYTES) as u64;
        let mut chunker = Chunker::new(options.params.chunker);

        let mut remaining = self.stamp.size;
        while remaining > 0 {
            let size = remaining.min(piece_bytes);
            let piece = self.read(size, |piece| file.read_piece(piece, size))?;
            remaining -= piece.len() as u64;
            on_read(piece.len() as u64)?;

            chunker.push(piece);
            while let Some(chunk) = chunker.next_chunk() {
                each(chunk)?;
            }
        }

        let has_more = file.read(&mut [0]).map_err(failed)? > 0;
        if has_more || !self.is_unchanged() {
            return Err(self.changed());
        }
        file.verify().map_err(failed)?;
        chunker.finish().map_or(Ok(()), each)
    }

    /// Reads a byte range of the file as a leaf. The caller verifies its CID.
    pub(super) fn leaf(
        &self,
        options: &AddOptions,
        offset: u64,
        size: u64,
    ) -> Result<Block, ContentError> {
        let mut file = self.open()?;
        file.seek(SeekFrom::Start(offset))
            .map_err(|error| self.io_error(error))?;
        let chunk = self.read(size, |piece| file.take(size).read_to_end(piece))?;

        let (leaf, _) = leaf_with(&options.params, chunk, &Attributes::default())?;
        Ok(leaf.block)
    }

    fn open(&self) -> Result<File, ContentError> {
        write_back::open(&self.path).map_err(|error| self.io_error(error))
    }

    /// The bytes that `fill` reads, which must be as many as `size`.
    fn read(
        &self,
        size: u64,
        fill: impl FnOnce(&mut Vec<u8>) -> io::Result<usize>,
    ) -> Result<Bytes, ContentError> {
        let mut piece = Vec::with_capacity(size as usize);
        fill(&mut piece).map_err(|error| self.io_error(error))?;
        if piece.len() as u64 == size {
            Ok(piece.into())
        } else {
            Err(self.changed())
        }
    }

    /// The error for a file that no longer matches its hash.
    pub(super) fn changed(&self) -> ContentError {
        if !self.is_unchanged() {
            return self.io_error(checked::changed());
        }

        let reason = "the file's content has changed, but not its size or timestamps; run the \
                      command again with `--rehash`";
        self.io_error(io::Error::new(io::ErrorKind::InvalidInput, reason))
    }

    fn io_error(&self, error: io::Error) -> ContentError {
        ContentError::io(&self.path, error)
    }
}
