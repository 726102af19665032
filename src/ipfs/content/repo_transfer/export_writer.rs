//! [`ExportWriter`] writes the objects of a [`PackedExport`](super::PackedExport) into a folder that
//! appears when it is complete.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io, mem,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    thread::{self, JoinHandle},
};

use bytes::Bytes;
use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use serde::Serialize;

use ipfs_kit_backup::{
    Destination, EXPORT_MANIFEST, SecretKey, Storage, UNFINISHED, copies_of, encode_document,
    pack::{INDEXES, PACK_BYTES, PACKS, PackBuilder, SealedPack, index_name, pack_name},
    write_object,
};
use ipfs_kit_base::{
    PeerId,
    dag::car::{CarReader, Item, Section},
    time,
};
use ipfs_kit_store::sync_dir;

use super::{
    Exported, ExportedKeys, Manifest, PinRow, StateBytes, TransferError,
    packed_export::{Contents, FORMAT, KEYS, PINS, STATE, piece_name, read_state},
};
use crate::content::ContentError;

/// A piece of the pins or of the state is written when it has this size.
const PIECE_BYTES: usize = 8 << 20;
/// Packs that are hashed and synced while the next one arrives.
const CONCURRENT_PACKS: usize = 2;

/// Writes an export to a temporary folder, which [`ExportWriter::finish`] renames to its target.
/// A writer that is dropped before that removes the folder.
pub struct ExportWriter {
    to: PathBuf,
    folder: Folder,
    packs: Packs,
    pins: Pieces,
    state: Pieces,
    failed_parts: Vec<String>,
    has_keys: bool,
    is_finished: bool,
    /// Marks the export as running.
    _lock: File,
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> ContentError + use<> {
    let path = path.to_owned();
    move |e| ContentError::io(path.clone(), e)
}

fn unusable(dir: &Path, reason: &str) -> ContentError {
    ContentError::from(TransferError::NotOne {
        dir: dir.into(),
        reason: reason.into(),
    })
}

impl ExportWriter {
    /// Begins an export to the folder `to`, which must be empty or missing.
    pub fn begin(to: &Path) -> Result<ExportWriter, ContentError> {
        ExportWriter::begin_with(to, None)
    }

    /// As [`ExportWriter::begin`]; the key encrypts every file.
    #[doc(hidden)]
    pub fn begin_with(to: &Path, key: Option<SecretKey>) -> Result<ExportWriter, ContentError> {
        let name = to.file_name().ok_or_else(|| {
            unusable(
                to,
                "the path does not end in a folder name; choose a new folder",
            )
        })?;
        remove_empty_target(to)?;

        let mut partial = name.to_owned();
        partial.push(".partial");
        let path = to.with_file_name(partial);
        remove_interrupted(&path)?;

        let created = fs::DirBuilder::new().mode(0o700).create(&path);
        created.map_err(file_error(&path))?;
        Ok(ExportWriter {
            to: to.into(),
            _lock: lock(&path)?,
            folder: Folder { path, key },
            packs: Packs::default(),
            pins: Pieces::new(PINS),
            state: Pieces::new(STATE),
            failed_parts: Vec::new(),
            has_keys: false,
            is_finished: false,
        })
    }

    /// Takes more bytes of the archive with the blocks.
    pub fn car(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        self.packs.feed(bytes, &self.folder)
    }

    /// Appends pins.
    pub fn pins(&mut self, rows: &[PinRow]) -> Result<(), ContentError> {
        let lines = Vec::from_iter(rows.iter().flat_map(PinRow::line));
        self.pins.append(&lines, &self.folder)
    }

    /// Discards all pins, which will be written again.
    pub fn again(&mut self) -> Result<(), ContentError> {
        self.pins.discard(&self.folder)
    }

    /// Appends to the state.
    #[doc(hidden)]
    pub fn state(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        self.state.append(bytes, &self.folder)
    }

    /// Writes the rest of the state, and reads all of it back.
    #[doc(hidden)]
    pub fn end_state(&mut self) -> Result<StateBytes, ContentError> {
        self.state.flush(&self.folder)?;

        let Folder { path, key } = self.folder.clone();
        let name = path.display().to_string();
        let destination = Destination::new(Storage::Folder(path), key, name);
        Ok(read_state(destination, self.state.count))
    }

    /// Records why the state lacks parts, for later checks.
    #[doc(hidden)]
    pub fn note_failed_parts(&mut self, reasons: &[String]) {
        self.failed_parts.extend_from_slice(reasons);
    }

    /// Adds the identity and the named keys of the repo in `repo`; returns the names.
    pub fn keys(&mut self, repo: &Path) -> Result<Vec<String>, ContentError> {
        let keys = ExportedKeys::of_repo(repo)?;
        self.folder.write_twice(KEYS, &keys)?;
        self.has_keys = true;
        Ok(keys.named.into_keys().collect())
    }

    /// Writes the rest of the export, and renames it to its target.
    pub fn finish(mut self, peer: &PeerId, done: &Exported) -> Result<Manifest, ContentError> {
        self.pins.flush(&self.folder)?;
        self.state.flush(&self.folder)?;
        let contents = Contents {
            format: FORMAT,
            manifest: Manifest {
                peer_id: peer.to_string(),
                made_unix_ms: time::unix_ms(),
                files_root: done.files_root.clone(),
                pins: done.pins,
                blocks: done.blocks,
                bytes: done.bytes,
                left_out: done.left_out.clone(),
            },
            lacking_blocks: done.damaged + done.unfetched,
            failed_parts: mem::take(&mut self.failed_parts),
            packs: self.packs.finish(&self.folder)?,
            pin_pieces: self.pins.count,
            state_pieces: self.state.count,
            has_keys: self.has_keys,
        };
        self.folder.write_twice(EXPORT_MANIFEST, &contents)?;

        fs::rename(&self.folder.path, &self.to).map_err(file_error(&self.to))?;
        self.is_finished = true;

        let parent = self.to.parent().filter(|parent| *parent != Path::new(""));
        let parent = parent.unwrap_or(Path::new("."));
        sync_dir(parent).map_err(file_error(parent))?;
        Ok(contents.manifest)
    }
}

impl Drop for ExportWriter {
    fn drop(&mut self) {
        for abandoned in self.packs.writing.drain(..) {
            let _ = abandoned.join();
        }
        if !self.is_finished {
            // The next export removes what this leaves.
            let _ = fs::remove_dir_all(&self.folder.path);
        }
    }
}

/// The temporary folder. Its files are durable once they are written.
#[derive(Clone)]
struct Folder {
    path: PathBuf,
    key: Option<SecretKey>,
}

impl Folder {
    fn write(&self, name: &str, object: &[u8]) -> Result<(), ContentError> {
        let path = self.path.join(name);
        write_object(&path, object).map_err(file_error(&path))
    }

    fn write_twice(&self, name: &str, document: &impl Serialize) -> Result<(), ContentError> {
        let object = encode_document(self.key.as_ref(), document);
        let copies = copies_of(name);
        copies.iter().try_for_each(|copy| self.write(copy, &object))
    }

    /// Hashes the blocks, because a check of the export trusts the pack's checksum. Returns its id.
    fn write_pack(&self, sections: Vec<Section>) -> Result<String, ContentError> {
        let mut pack = PackBuilder::default();
        for section in sections {
            pack.add(&section.verify()?);
        }

        let key = self.key.as_ref();
        let SealedPack { id, object, index } = pack.seal(key);
        self.write(&pack_name(&id), &object)?;
        self.write(&index_name(&id), &encode_document(key, &index))?;
        Ok(id)
    }
}

/// Cuts an archive into packs, and writes each on a thread.
#[derive(Default)]
struct Packs {
    car: CarReader,
    /// The blocks of the next pack, and their size in the archive.
    sections: Vec<Section>,
    bytes: u64,
    writing: VecDeque<JoinHandle<Result<String, ContentError>>>,
    written: Vec<String>,
}

impl Packs {
    fn feed(&mut self, bytes: &[u8], folder: &Folder) -> Result<(), ContentError> {
        self.car.feed(Bytes::copy_from_slice(bytes))?;
        while let Some(item) = self.car.next_item() {
            if let Item::Section(section) = item {
                self.bytes += section.range.end - section.range.start;
                self.sections.push(section);
            }
            if self.bytes >= PACK_BYTES as u64 {
                self.begin_writing(folder)?;
            }
        }
        Ok(())
    }

    fn begin_writing(&mut self, folder: &Folder) -> Result<(), ContentError> {
        self.wait_until_writing(CONCURRENT_PACKS - 1)?;

        let sections = mem::take(&mut self.sections);
        self.bytes = 0;
        let target = folder.clone();
        let writing = thread::Builder::new().spawn(move || target.write_pack(sections));
        self.writing
            .push_back(writing.map_err(file_error(&folder.path))?);
        Ok(())
    }

    fn wait_until_writing(&mut self, at_most: usize) -> Result<(), ContentError> {
        while self.writing.len() > at_most
            && let Some(oldest) = self.writing.pop_front()
        {
            let outcome = oldest.join();
            let id = outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            self.written.push(id);
        }
        Ok(())
    }

    /// Returns the ids of all packs, in the order of the archive.
    fn finish(&mut self, folder: &Folder) -> Result<Vec<String>, ContentError> {
        self.car.finish()?;
        if !self.sections.is_empty() {
            self.begin_writing(folder)?;
        }

        self.wait_until_writing(0)?;
        Ok(mem::take(&mut self.written))
    }
}

/// Bytes that are written as numbered documents. A piece ends where an append does.
struct Pieces {
    part: &'static str,
    unwritten: Vec<u8>,
    count: u32,
}

impl Pieces {
    fn new(part: &'static str) -> Pieces {
        Pieces {
            part,
            unwritten: Vec::new(),
            count: 0,
        }
    }

    fn append(&mut self, bytes: &[u8], folder: &Folder) -> Result<(), ContentError> {
        self.unwritten.extend_from_slice(bytes);
        if self.unwritten.len() >= PIECE_BYTES {
            self.flush(folder)?;
        }
        Ok(())
    }

    fn flush(&mut self, folder: &Folder) -> Result<(), ContentError> {
        if !self.unwritten.is_empty() {
            let piece = Bytes::from(mem::take(&mut self.unwritten));
            folder.write_twice(&piece_name(self.part, self.count), &piece)?;
            self.count += 1;
        }
        Ok(())
    }

    fn discard(&mut self, folder: &Folder) -> Result<(), ContentError> {
        for number in 0..self.count {
            for copy in copies_of(&piece_name(self.part, number)) {
                let path = folder.path.join(copy);
                fs::remove_file(&path).map_err(file_error(&path))?;
            }
        }

        *self = Pieces::new(self.part);
        Ok(())
    }
}

/// Removes an empty target now, so that a mount point or a link, which cannot be replaced, fails
/// here and not at the end.
fn remove_empty_target(to: &Path) -> Result<(), ContentError> {
    let Err(error) = fs::remove_dir(to) else {
        return Ok(());
    };
    match error.kind() {
        io::ErrorKind::NotFound => Ok(()),
        io::ErrorKind::ResourceBusy => Err(unusable(
            to,
            "it is a mount point; name a new folder inside it",
        )),
        io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::NotADirectory => {
            Err(ContentError::Exists {
                path: to.into(),
                found: "not an empty folder that can be replaced",
            })
        }
        _ => Err(ContentError::io(to, error)),
    }
}

/// Locks the folder of an export, unless another export has. Other errors are ignored, as some file
/// systems have no locks.
fn lock(partial: &Path) -> Result<File, ContentError> {
    let folder = File::open(partial).map_err(file_error(partial))?;
    if flock(&folder, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
        return Err(unusable(partial, "another export is writing to it"));
    }
    Ok(folder)
}

/// Removes an interrupted export; a folder with other files is an error.
fn remove_interrupted(partial: &Path) -> Result<(), ContentError> {
    let entries = match fs::read_dir(partial) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(ContentError::io(partial, e)),
    };

    let _lock = lock(partial)?;
    for entry in entries {
        let name = entry.map_err(file_error(partial))?.file_name();
        if !is_of_an_export(&name.to_string_lossy()) {
            return Err(ContentError::Exists {
                path: partial.into(),
                found: "not an interrupted export",
            });
        }
    }
    fs::remove_dir_all(partial).map_err(file_error(partial))
}

fn is_of_an_export(name: &str) -> bool {
    let Some(document) = name.strip_suffix(".a").or(name.strip_suffix(".b")) else {
        return [PACKS, INDEXES].contains(&name) || name.starts_with(UNFINISHED);
    };

    let is_piece = document.split_once('-').is_some_and(|(part, number)| {
        [PINS, STATE].contains(&part) && number.parse::<u32>().is_ok()
    });
    is_piece || [EXPORT_MANIFEST, KEYS].contains(&document)
}
