//! [`ExportWriter`] writes an export folder atomically, [`ExportFolder`] reads it as the source of
//! an import.
//!
//! `repo.json` is the manifest; `pins.jsonl` has one pin per line; `blocks.car` is one CARv1 of
//! every block; `state.bin` has what the layers above store; `keys/` and `identity.key` exist if
//! keys were requested. See `docs/reference/repo-export.md`.

use std::{
    collections::HashSet,
    fs::{self, File},
    io::{self, Read, Seek, Write},
    path::{Path, PathBuf},
    sync::atomic::Ordering,
};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};
use serde::{Deserialize, Serialize};

use ipfs_kit_base::{Cid, Keypair, LinkedBlock, PeerId, cid, dag::car::Section, time};
use ipfs_kit_store::{
    Keys, Pin, PinKind,
    pins::check_name,
    repo::{own_key, own_key_if_any, write_own_key},
    sync_dir,
};

use super::{
    Exported, ImportCounters, ImportSource, Skipped, SourceBlock, TransferError, open,
    pin_spool::PinReader, skipped_keys,
};
use crate::content::{
    Content, ContentError,
    car::{CONCURRENT_BATCHES, batches, verify_section},
};

/// The format name in `repo.json`.
const FORMAT: &str = "ipfs-kit-repo";
/// The supported version of the format.
const VERSION: u32 = 1;
/// Maximum bytes of `repo.json`.
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// Bytes per read of the archive.
const READ_BYTES: usize = 1 << 20;
/// Maximum damaged blocks that are listed; more are only counted.
const MAX_LISTED: usize = 1000;

const MANIFEST: &str = "repo.json";
const PINS: &str = "pins.jsonl";
const BLOCKS: &str = "blocks.car";
pub const STATE_FILE: &str = "state.bin";
const KEYS: &str = "keys";
const IDENTITY: &str = "identity.key";

/// The manifest `repo.json`: origin and totals of an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Always `ipfs-kit-repo`.
    pub format: String,
    /// The format version: 1.
    pub version: u32,
    /// Peer ID of the exported repo.
    pub peer_id: String,
    /// When the export was finished, in milliseconds since 1970.
    pub made_unix_ms: u64,
    /// The root of the files tree; null when it was empty.
    pub files_root: Option<String>,
    /// Lines of `pins.jsonl`.
    pub pins: u64,
    /// Sections of `blocks.car`.
    pub blocks: u64,
    /// Total size of the blocks.
    pub bytes: u64,
    /// The first thousand damaged blocks, which are not in the export.
    pub left_out: Vec<String>,
}

/// All keys of `repo.json`.
#[derive(Serialize, Deserialize)]
struct ManifestFile {
    #[serde(flatten)]
    manifest: Manifest,
    /// Whether the export has a [`STATE_FILE`], whose loss would go unnoticed otherwise.
    #[serde(default)]
    state: bool,
}

impl Manifest {
    /// Parses the manifest of the export in `dir`.
    pub(super) fn read(dir: &Path, text: &[u8]) -> Result<Manifest, TransferError> {
        let manifest: Manifest =
            serde_json::from_slice(text).map_err(|e| TransferError::Damaged {
                what: MANIFEST.into(),
                reason: e.to_string(),
            })?;
        if manifest.format == FORMAT && manifest.version == VERSION {
            return Ok(manifest);
        }

        let reason = format!(
            "unsupported export format {:?} version {}, expected {FORMAT:?} version {VERSION}; \
             import it with the program that created it",
            manifest.format, manifest.version
        );
        Err(TransferError::NotOne {
            dir: dir.into(),
            reason,
        })
    }
}

/// A line of `pins.jsonl`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRow {
    /// The root.
    pub cid: String,
    /// `recursive` or `direct`.
    pub kind: PinKind,
    /// The name of the pin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl From<&Pin> for PinRow {
    fn from(pin: &Pin) -> Self {
        PinRow {
            cid: pin.cid.to_string(),
            kind: pin.kind,
            name: pin.name.clone(),
        }
    }
}

impl TryFrom<PinRow> for Pin {
    type Error = String;

    fn try_from(row: PinRow) -> Result<Pin, String> {
        let cid = cid::parse(&row.cid).map_err(|e| e.to_string())?;
        check_name(row.name.as_deref()).map_err(|e| e.to_string())?;
        Ok(Pin {
            cid,
            kind: row.kind,
            name: row.name,
        })
    }
}

/// Writes an export to a temporary folder, which [`ExportWriter::finish`] renames to its target.
pub struct ExportWriter {
    to: PathBuf,
    partial: PathBuf,
    car: File,
    pins: io::BufWriter<File>,
}

fn file_error(path: &Path) -> impl Fn(io::Error) -> ContentError + use<> {
    let path = path.to_owned();
    move |e| ContentError::io(path.clone(), e)
}

impl ExportWriter {
    /// Begins an export to the folder `to`, which must be empty or missing.
    pub fn begin(to: &Path) -> Result<ExportWriter, ContentError> {
        let name = to.file_name().ok_or_else(|| TransferError::NotOne {
            dir: to.into(),
            reason: "the path does not end in a folder name; choose a new folder".into(),
        })?;

        // Removes an empty target now, so that a mount point or link, which cannot be replaced,
        // fails here and not at the end.
        if let Err(error) = fs::remove_dir(to) {
            match error.kind() {
                io::ErrorKind::NotFound => {}
                io::ErrorKind::DirectoryNotEmpty
                | io::ErrorKind::NotADirectory
                | io::ErrorKind::ResourceBusy => {
                    return Err(ContentError::Exists {
                        path: to.into(),
                        found: "not an empty folder that can be replaced",
                    });
                }
                _ => return Err(ContentError::io(to, error)),
            }
        }

        let mut partial = name.to_owned();
        partial.push(".partial");
        let partial = to.with_file_name(partial);
        remove_interrupted(&partial)?;

        let error = file_error(&partial);
        let mut builder = fs::DirBuilder::new();
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700)
            .create(&partial)
            .map_err(&error)?;
        let car = File::create_new(partial.join(BLOCKS)).map_err(&error)?;

        // The lock marks the export as running; `remove_interrupted` removes an unlocked one. Other
        // errors are ignored, as some file systems have no locks.
        if flock(&car, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            return Err(error(Errno::WOULDBLOCK.into()));
        }

        let pins = File::create_new(partial.join(PINS)).map_err(&error)?;
        Ok(ExportWriter {
            to: to.into(),
            partial,
            car,
            pins: io::BufWriter::new(pins),
        })
    }

    /// The path at which the caller writes and syncs the [`STATE_FILE`].
    #[doc(hidden)]
    pub fn state_path(&self) -> PathBuf {
        self.partial.join(STATE_FILE)
    }

    /// Appends to the archive.
    pub fn car(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        self.car
            .write_all(bytes)
            .map_err(file_error(&self.partial.join(BLOCKS)))
    }

    /// Appends pins.
    pub fn pins(&mut self, rows: &[PinRow]) -> Result<(), ContentError> {
        let error = file_error(&self.partial.join(PINS));
        for row in rows {
            let mut line = serde_json::to_vec(row).expect("plain data becomes JSON");
            line.push(b'\n');
            self.pins.write_all(&line).map_err(&error)?;
        }
        Ok(())
    }

    /// Discards all pins, which will be written again.
    pub fn again(&mut self) -> Result<(), ContentError> {
        let error = file_error(&self.partial.join(PINS));
        self.pins.flush().map_err(&error)?;
        self.pins.get_ref().set_len(0).map_err(&error)?;
        self.pins.get_mut().rewind().map_err(&error)
    }

    /// Adds the identity and the named keys of the repo in `repo`; returns the names.
    pub fn keys(&mut self, repo: &Path) -> Result<Vec<String>, ContentError> {
        let from = Keys::of(repo);
        let to = Keys::at(&self.partial.join(KEYS));
        let names = from.names()?;
        for name in &names {
            if let Some(key) = from.encoded(name)? {
                to.put(name, &key)?;
            }
        }

        write_own_key(&self.partial, &own_key(repo)?)?;
        Ok(names)
    }

    /// Syncs the export and renames it to its target.
    pub fn finish(mut self, peer: &PeerId, done: &Exported) -> Result<Manifest, ContentError> {
        let manifest = Manifest {
            format: FORMAT.into(),
            version: VERSION,
            peer_id: peer.to_string(),
            made_unix_ms: time::unix_ms(),
            files_root: done.files_root.clone(),
            pins: done.pins,
            blocks: done.blocks,
            bytes: done.bytes,
            left_out: done.left_out.clone(),
        };

        let error = file_error(&self.partial);
        self.pins
            .flush()
            .and_then(|()| self.pins.get_ref().sync_all())
            .map_err(&error)?;
        self.car.sync_all().map_err(&error)?;

        let whole = ManifestFile {
            manifest: manifest.clone(),
            state: self.state_path().exists(),
        };
        let mut text = serde_json::to_vec_pretty(&whole).expect("plain data becomes JSON");
        text.push(b'\n');
        let mut file = File::create_new(self.partial.join(MANIFEST)).map_err(&error)?;
        file.write_all(&text)
            .and_then(|()| file.sync_all())
            .map_err(&error)?;

        sync_dir(&self.partial).map_err(&error)?;
        fs::rename(&self.partial, &self.to).map_err(file_error(&self.to))?;
        let parent = self
            .to
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        sync_dir(parent).map_err(file_error(parent))?;
        Ok(manifest)
    }
}

/// Removes an interrupted export; a folder with other files is an error.
fn remove_interrupted(partial: &Path) -> Result<(), ContentError> {
    if let Ok(car) = File::options().write(true).open(partial.join(BLOCKS))
        && flock(&car, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
    {
        return Err(ContentError::Exists {
            path: partial.into(),
            found: "being written by another export",
        });
    }

    let entries = match fs::read_dir(partial) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(e) => return Err(ContentError::io(partial, e)),
    };
    for entry in entries {
        let name = entry.map_err(file_error(partial))?.file_name();
        if ![MANIFEST, PINS, BLOCKS, STATE_FILE, KEYS, IDENTITY]
            .iter()
            .any(|ours| name == *ours)
            && name != "identity.tmp"
        {
            return Err(ContentError::Exists {
                path: partial.into(),
                found: "not an interrupted export",
            });
        }
    }

    fs::remove_dir_all(partial).map_err(file_error(partial))
}

/// An export folder as the source of an import.
pub struct ExportFolder {
    dir: PathBuf,
    manifest: Manifest,
    has_state: bool,
    keys_taken: bool,
    /// The roots and names of recursive pins that are not imported.
    ignored_pins: HashSet<(Cid, Option<String>)>,
    /// Unreadable lines of the pin list.
    bad_pins: Mutex<Vec<Skipped>>,
}

impl ExportFolder {
    /// Opens the export in `dir`.
    pub fn open(dir: &Path) -> Result<ExportFolder, ContentError> {
        let path = dir.join(MANIFEST);
        let unusable = |reason: String| {
            ContentError::from(TransferError::NotOne {
                dir: dir.into(),
                reason,
            })
        };

        let file = match open(&path) {
            Ok(file) => file,
            Err(e)
                if e.kind() == io::ErrorKind::NotFound && dir.join("datastore_spec").exists() =>
            {
                return Err(unusable(
                    "it is a Kubo repo; import it with `--from-kubo`".into(),
                ));
            }
            Err(e)
                if matches!(
                    e.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                return Err(unusable(format!(
                    "it has no {MANIFEST}; expected a folder created by `repo export`"
                )));
            }
            Err(e) => return Err(ContentError::io(path, e)),
        };

        let mut text = Vec::new();
        file.take(MAX_MANIFEST_BYTES)
            .read_to_end(&mut text)
            .map_err(file_error(&path))?;
        let manifest = Manifest::read(dir, &text)?;
        let has_state = serde_json::from_slice(&text).is_ok_and(|file: ManifestFile| file.state)
            || dir.join(STATE_FILE).exists();

        Ok(ExportFolder {
            dir: dir.into(),
            manifest,
            has_state,
            keys_taken: false,
            ignored_pins: HashSet::new(),
            bad_pins: Mutex::default(),
        })
    }

    /// Set when the caller imports the keys, so that they are not reported as skipped.
    pub fn keys_taken(self, keys_taken: bool) -> ExportFolder {
        ExportFolder { keys_taken, ..self }
    }

    /// The same export without these recursive pins, by root and name.
    pub fn without_pins(self, ignored_pins: HashSet<(Cid, Option<String>)>) -> ExportFolder {
        ExportFolder {
            ignored_pins,
            ..self
        }
    }

    fn ignores(&self, pin: &Pin) -> bool {
        pin.kind == PinKind::Recursive && self.ignored_pins.contains(&(pin.cid, pin.name.clone()))
    }

    /// Opens the export's [`STATE_FILE`]; exports of older builds have none.
    pub fn state(&self) -> Result<Option<File>, ContentError> {
        if !self.has_state {
            return Ok(None);
        }
        self.open_file(STATE_FILE).map(Some)
    }

    /// The manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The named keys in the export.
    pub fn keys(&self) -> Keys {
        Keys::at(&self.dir.join(KEYS))
    }

    /// The exported node's identity key, if it is included.
    pub fn identity(&self) -> Result<Option<Keypair>, ContentError> {
        Ok(own_key_if_any(&self.dir)?)
    }

    fn bad_pin(&self, reason: String) {
        let mut bad = self.bad_pins.lock();
        if bad.len() < MAX_LISTED {
            bad.push(Skipped {
                what: "archive".into(),
                name: PINS.into(),
                reason,
            });
        }
    }

    fn open_file(&self, name: &'static str) -> Result<File, ContentError> {
        let path = self.dir.join(name);
        open(&path).map_err(|e| ContentError::io(path, e))
    }

    fn damaged(&self, what: &str, reason: String) -> ContentError {
        TransferError::Damaged {
            what: self.dir.join(what).display().to_string(),
            reason,
        }
        .into()
    }

    /// Stores the valid blocks of the archive; returns the others.
    async fn store_blocks(
        &self,
        content: &Content,
        counts: &ImportCounters,
    ) -> Result<Vec<Skipped>, ContentError> {
        let file = self.open_file(BLOCKS)?;
        let blocks = content.repo().blocks();
        let sections = batches(read_stream(file)).map_ok(|batch| async move {
            let count = batch.sections.len();
            // Blocks stored before an interruption are not hashed again.
            let mut new = Vec::new();
            for section in batch.sections {
                if blocks.is_in_doubt(&section.cid).await? || blocks.claim(&section.cid).is_none() {
                    new.push(section);
                }
            }
            let existing = count - new.len();

            let (valid, bad) = ipfs_kit_base::spawn_blocking(move || verify_all(new))
                .await
                .map_err(ContentError::joined)?;
            let imported = valid.len();
            let bytes = valid
                .iter()
                .map(|new| new.block.data().len())
                .sum::<usize>();
            blocks.put(valid).await?;

            counts
                .0
                .blocks_here
                .fetch_add(existing as u64, Ordering::Relaxed);
            counts
                .0
                .blocks
                .fetch_add(imported as u64, Ordering::Relaxed);
            counts.0.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            Ok::<_, ContentError>((count as u64, bad))
        });
        let mut sections = std::pin::pin!(sections.try_buffered(CONCURRENT_BATCHES));

        let skip = |what: &str, name, reason| Skipped {
            what: what.into(),
            name,
            reason,
        };
        let archive = |reason| skip("archive", BLOCKS.into(), reason);

        let mut skipped = std::mem::take(&mut *self.bad_pins.lock());
        let mut unlisted = 0;
        let mut count = 0;
        let mut is_truncated = false;
        while let Some(batch) = sections.next().await {
            match batch {
                Ok((batch_blocks, bad)) => {
                    count += batch_blocks;
                    let remaining = MAX_LISTED.saturating_sub(skipped.len());
                    unlisted += bad.len().saturating_sub(remaining);
                    let named = bad.into_iter().take(remaining);
                    skipped
                        .extend(named.map(|(cid, reason)| skip("block", cid.to_string(), reason)));
                }
                Err(ContentError::Import { after, source }) => {
                    is_truncated = true;
                    let position = after.map_or("its start".into(), |cid| format!("block {cid}"));
                    skipped.push(archive(format!(
                        "failed to read the archive after {position}: {source}"
                    )));
                }
                Err(error) => return Err(error),
            }
        }

        if unlisted > 0 {
            skipped.push(archive(format!(
                "{unlisted} more of its blocks are damaged"
            )));
        }
        if !is_truncated && count != self.manifest.blocks {
            skipped.push(archive(format!(
                "it has {count} blocks, but {MANIFEST} says {}",
                self.manifest.blocks
            )));
        }

        blocks.sync().await?;
        Ok(skipped)
    }
}

/// Verifies sections; returns valid blocks with their links, and the others with the reason.
fn verify_all(sections: Vec<Section>) -> (Vec<LinkedBlock>, Vec<(Cid, String)>) {
    let mut valid = Vec::with_capacity(sections.len());
    let mut bad = Vec::new();
    for section in sections {
        let cid = section.cid;
        match verify_section(section) {
            Ok(block) => valid.push(block),
            Err(error) => bad.push((cid, error.to_string())),
        }
    }
    (valid, bad)
}

/// Streams a file, read on blocking threads.
fn read_stream(file: File) -> BoxStream<'static, io::Result<Bytes>> {
    stream::try_unfold(file, |mut file| async move {
        let read = ipfs_kit_base::spawn_blocking(move || {
            let mut piece = vec![0; READ_BYTES];
            let n = loop {
                match file.read(&mut piece) {
                    Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                    read => break read?,
                }
            };
            piece.truncate(n);
            Ok::<_, io::Error>((piece, file))
        });
        let (piece, file) = read.await.map_err(io::Error::other)??;
        Ok((!piece.is_empty()).then(|| (Bytes::from(piece), file)))
    })
    .boxed()
}

impl ImportSource for ExportFolder {
    fn name(&self) -> String {
        self.dir.display().to_string()
    }

    fn pins(&self) -> BoxStream<'_, Result<Pin, ContentError>> {
        let rows = match self.open_file(PINS) {
            Ok(file) => PinReader::new(file, self.dir.join(PINS).display().to_string()),
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };

        stream::try_unfold((rows, 0), move |(mut rows, mut count)| async move {
            loop {
                match rows.next() {
                    Ok(Some(pin)) if self.ignores(&pin) => count += 1,
                    Ok(Some(pin)) => return Ok(Some((pin, (rows, count + 1)))),
                    Ok(None) => break,
                    // The other lines are valid.
                    Err(ContentError::Move(TransferError::Damaged { reason, .. })) => {
                        count += 1;
                        self.bad_pin(reason);
                    }
                    Err(error) => return Err(error),
                }
            }

            if count != self.manifest.pins {
                self.bad_pin(format!(
                    "it has {count} pins, but {MANIFEST} says {}",
                    self.manifest.pins
                ));
            }
            Ok(None)
        })
        .boxed()
    }

    fn files_root(&self) -> BoxFuture<'_, Result<Option<Cid>, ContentError>> {
        async {
            let root = self
                .manifest
                .files_root
                .as_deref()
                .map(cid::parse)
                .transpose();
            root.map_err(|e| self.damaged(MANIFEST, format!("files_root: {e}")))
        }
        .boxed()
    }

    /// `pour` has stored all blocks.
    fn block(&self, _: Cid) -> BoxFuture<'_, Result<SourceBlock, ContentError>> {
        async { Ok(SourceBlock::Missing) }.boxed()
    }

    fn left(&self) -> BoxFuture<'_, Result<Vec<Skipped>, ContentError>> {
        async {
            if self.keys_taken {
                Ok(Vec::new())
            } else {
                Ok(skipped_keys(self.keys().names()?))
            }
        }
        .boxed()
    }

    fn pour<'a>(
        &'a self,
        content: &'a Content,
        counts: &'a ImportCounters,
    ) -> BoxFuture<'a, Result<Vec<Skipped>, ContentError>> {
        self.store_blocks(content, counts).boxed()
    }
}
