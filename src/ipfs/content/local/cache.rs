//! [`FileCache`]: the CIDs of the files of earlier uploads. A cache that cannot be read or written
//! only costs time.
//!
//! Each set of paths and import options has one file, which is replaced as a whole: the last root,
//! a record for each file, and a checksum.

use std::{
    cmp::Reverse,
    collections::HashMap,
    fs,
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use bytes::{Buf, BufMut, Bytes};
use sha2::{Digest, Sha256};

use ipfs_kit_base::{Cid, OrderBy, cid};

use super::{Hashed, Scan, Stamp, scan::LocalFile, write_back};
use crate::content::AddOptions;

/// The version in the cache key. Raise it when the format changes, when the same options give
/// other CIDs, or when earlier entries may be wrong.
const FORMAT: u32 = 2;
/// Limits of the cache folder, beyond which the least recently used files are removed.
const MAX_FILES: usize = 256;
const MAX_BYTES: u64 = 1 << 30;

/// A file of an upload.
pub struct ListedFile {
    /// The path below the root.
    pub path: Vec<u8>,
    pub cid: Cid,
    pub stamp: Stamp,
    /// Whether every later write changes the stamp.
    pub is_tracked: bool,
}

pub struct FileCache {
    /// The cache file; `None` for a user without a home directory.
    path: Option<PathBuf>,
    /// The root of the last upload.
    pub root: Option<Cid>,
    /// The DAG of each file of the scan, if it is known.
    pub known: Vec<Option<Hashed>>,
    /// For each file, whether every later write changes its stamp. Only those files are saved.
    is_tracked: Vec<bool>,
}

impl FileCache {
    /// Looks up the files of a scan of `paths`, and prepares the unknown ones for being read. With
    /// `rehash`, all are unknown.
    pub fn load(
        folder: Option<&Path>,
        paths: &[PathBuf],
        options: &AddOptions,
        scan: &Scan,
        rehash: bool,
    ) -> FileCache {
        let path = folder.map(|folder| folder.join(file_name(paths, options)));
        let stored = path.as_ref().and_then(|path| fs::read(path).ok());

        let decoded = stored.and_then(|bytes| decode(&Bytes::from(bytes), scan));
        let (root, mut known) = decoded.unwrap_or_else(|| (None, vec![None; scan.files.len()]));
        if rehash {
            known.fill(None);
        }

        let mut is_tracked: Vec<bool> = known.iter().map(Option::is_some).collect();
        if path.is_some() {
            let (indices, unknown): (Vec<usize>, Vec<&PathBuf>) = scan
                .files
                .iter()
                .enumerate()
                .filter(|(index, file)| !is_tracked[*index] && file.stamp.is_settled(scan.began_ms))
                .map(|(index, file)| (index, &file.path))
                .unzip();
            for (index, tracked) in indices.into_iter().zip(write_back(&unknown)) {
                is_tracked[index] = tracked;
            }
        }

        FileCache {
            path,
            root,
            known,
            is_tracked,
        }
    }

    /// All files of the scan; `None` if the CID of one is unknown.
    pub fn listing(&self, scan: &Scan) -> Option<Vec<ListedFile>> {
        let listed = |(index, file): (usize, &LocalFile)| {
            Some(ListedFile {
                path: file.path_below_root().to_vec(),
                cid: self.known[index].as_ref()?.cid,
                stamp: file.stamp,
                is_tracked: self.is_tracked[index],
            })
        };
        scan.files.iter().enumerate().map(listed).collect()
    }

    pub fn save(&self, scan: &Scan) {
        let Some(path) = &self.path else { return };
        if let Err(error) = replace(path, &self.encode(scan)) {
            info!(
                %error,
                path = %path.display(),
                "failed to write the upload cache; the next upload will hash the files again"
            );
        }
    }

    fn encode(&self, scan: &Scan) -> Vec<u8> {
        let mut out = Vec::new();
        put_field(
            &mut out,
            &self.root.map(|root| root.to_bytes()).unwrap_or_default(),
        );

        for (index, file) in scan.files.iter().enumerate() {
            let Some(hashed) = &self.known[index] else {
                continue;
            };
            if !self.is_tracked[index] {
                continue;
            }

            put_field(&mut out, &file.name);
            out.put_u64(file.stamp.size);
            out.put_u64(file.stamp.inode);
            out.put_i64(file.stamp.mtime_ns);
            out.put_i64(file.stamp.ctime_ns);
            out.put_u64(hashed.tsize);
            put_field(&mut out, &hashed.cid.to_bytes());
            put_field(&mut out, &hashed.leaves);
        }

        let checksum = crc32fast::hash(&out);
        out.put_u32(checksum);
        out
    }
}

fn file_name(paths: &[PathBuf], options: &AddOptions) -> String {
    let AddOptions {
        params,
        preserve_mode,
        preserve_mtime,
        set,
        ..
    } = options;
    let paths: Vec<_> = paths
        .iter()
        .map(|path| path.canonicalize().unwrap_or_else(|_| path.clone()))
        .collect();

    let key = format!("{FORMAT} {paths:?} {params:?} {preserve_mode} {preserve_mtime} {set:?}");
    data_encoding::HEXLOWER.encode(&Sha256::digest(key.as_bytes())[..16])
}

/// Decodes the last root and the entries of unchanged files; `None` if the bytes are damaged.
fn decode(bytes: &Bytes, scan: &Scan) -> Option<(Option<Cid>, Vec<Option<Hashed>>)> {
    let (mut rest, checksum) = bytes.split_last_chunk::<4>()?;
    if crc32fast::hash(rest) != u32::from_be_bytes(*checksum) {
        return None;
    }

    let root = cid::from_bytes(field(&mut rest)?).ok();
    let positions: HashMap<&[u8], usize> = scan
        .files
        .iter()
        .map(|file| &file.name[..])
        .zip(0..)
        .collect();
    let mut known = vec![None; scan.files.len()];

    while !rest.is_empty() {
        let name = field(&mut rest)?;
        let stamp = Stamp {
            size: rest.try_get_u64().ok()?,
            inode: rest.try_get_u64().ok()?,
            mtime_ns: rest.try_get_i64().ok()?,
            ctime_ns: rest.try_get_i64().ok()?,
        };
        let hashed = Hashed {
            tsize: rest.try_get_u64().ok()?,
            cid: cid::read(&mut field(&mut rest)?).ok()?,
            leaves: bytes.slice_ref(field(&mut rest)?),
        };

        if let Some(&index) = positions.get(name)
            && scan.files[index].stamp == stamp
        {
            known[index] = Some(hashed);
        }
    }
    Some((root, known))
}

fn put_field(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u64(bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(rest.try_get_u64().ok()?).ok()?;
    rest.split_off(..length)
}

/// Replaces a cache file without a sync: the checksum detects a write that a crash has torn.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)?;

    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(bytes)?;
    // A rename over another file makes ext4 write the data first.
    let _ = fs::remove_file(path);
    file.persist(path)?;

    trim(folder, path)
}

/// Removes the oldest cache files beyond the limits, but never `kept`.
fn trim(folder: &Path, kept: &Path) -> io::Result<()> {
    let entries = folder.read_dir()?.flatten();
    let mut files: Vec<_> = entries
        .filter_map(|entry| Some((entry.path(), entry.metadata().ok()?)))
        .collect();
    files.order_by_key(|(path, meta)| Reverse((path == kept, meta.mtime(), meta.mtime_nsec())));

    let mut bytes = 0;
    for (rank, (path, meta)) in files.into_iter().enumerate() {
        bytes += meta.len();
        if path != kept && (rank >= MAX_FILES || bytes > MAX_BYTES) {
            // Another command may have been faster.
            let _ = fs::remove_file(path);
        }
    }
    Ok(())
}
