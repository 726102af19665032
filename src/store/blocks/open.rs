//! Opening the block store: loads checkpoints, scans the rest of each segment, and prepares the
//! active one.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
    sync::{Arc, atomic::Ordering},
};

use ipfs_kit_base::random;

use super::{
    Damage,
    checkpoint::{self, Checkpoint, LoadedCheckpoint},
    core::{ActiveSegment, Core, checkpoint_path, segment_path},
    index::{Index, SegmentInfo, Unreadable},
    locations::{Location, MAX_SEGMENT},
    record::{self, HEAD_BYTES, RecordKind},
    scan::{self, FoundRecord, Window},
};
use crate::{
    StoreError,
    files::{Lock, drop_page_cache, make_dir, sync_dir},
};

/// Largest segment size, in bytes; offsets have 32 bits.
const MAX_SEGMENT_BYTES: u64 = 1 << 30;

/// The segment to which the opened store appends.
struct OpenedSegment {
    active: ActiveSegment,
    checkpoint: Checkpoint,
    /// Offset up to which the segment is known to be durable.
    durable: u64,
}

/// Loads the segments in `dir` and prepares the store for writing.
pub(super) fn open(
    dir: &Path,
    segment_bytes: u32,
    cache_bytes: u64,
    lock: Option<Arc<Lock>>,
) -> Result<(Core, Checkpoint), StoreError> {
    let io = StoreError::io("opening the block store");
    make_dir(dir).map_err(&io)?;

    let mut index = Index::default();
    let mut damage = Vec::new();
    let mut newest = None;
    let segments = list_segments(dir).map_err(&io)?;
    for &segment in &segments {
        let is_last = segments.last() == Some(&segment);
        if let Some(opened) =
            load_segment(dir, segment, is_last, &mut index, &mut damage).map_err(&io)?
        {
            newest = Some(opened);
        }
    }

    for damage in &damage {
        warn!(
            segment = damage.segment,
            offset = damage.offset,
            cid = damage.cid.map(|c| c.to_string()),
            reason = damage.reason,
            "a stored block is damaged and counts as missing"
        );
    }

    let OpenedSegment {
        active,
        checkpoint,
        durable,
    } = match newest {
        Some(opened) => opened,
        None => {
            let segment = segments.last().map_or(1, |last| last + 1);
            let (salt, active) = create(dir, segment).map_err(&io)?;
            index.segments.insert(
                segment,
                SegmentInfo {
                    salt,
                    len: HEAD_BYTES as u64,
                    ..SegmentInfo::default()
                },
            );
            let loaded = LoadedCheckpoint::empty();
            let mut checkpoint = Checkpoint::new(&checkpoint_path(dir, segment), salt, &loaded);
            save(&mut checkpoint, HEAD_BYTES as u64);
            OpenedSegment {
                active,
                checkpoint,
                durable: HEAD_BYTES as u64,
            }
        }
    };

    let segment_bytes = u64::from(segment_bytes).min(MAX_SEGMENT_BYTES);
    let unsynced = active.end - durable;
    let core = Core::new(dir, segment_bytes, cache_bytes, index, active, damage, lock);
    core.written.store(unsynced, Ordering::Release);
    core.synced_at.lock().1 = durable;
    Ok((core, checkpoint))
}

/// Creates a segment file, and syncs it and its directory. Returns its salt too.
pub(super) fn create(dir: &Path, segment: u32) -> io::Result<(u64, ActiveSegment)> {
    if segment > MAX_SEGMENT {
        return Err(io::Error::other(format!(
            "segment files are numbered up to {MAX_SEGMENT}; continue in a new repo, using \
             `ipfs-kit repo export` and `ipfs-kit repo import`"
        )));
    }

    let salt = random::u64();
    let path = segment_path(dir, segment);
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;

    file.write_all(&record::encode_head(salt))?;
    file.sync_all()?;
    sync_dir(dir)?;

    Ok((
        salt,
        ActiveSegment {
            segment,
            end: HEAD_BYTES as u64,
            file: Arc::new(file),
        },
    ))
}

/// Numbers of the segments, ascending. Checkpoints without a segment are removed, because numbers
/// can be reused.
fn list_segments(dir: &Path) -> io::Result<Vec<u32>> {
    let mut segments = Vec::new();
    let mut checkpoints = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let Some(number) = path
            .file_stem()
            .and_then(|s| s.to_str())
            .and_then(|s| s.parse::<u32>().ok())
        else {
            continue;
        };
        match path.extension().and_then(|e| e.to_str()) {
            // Greater numbers are not ours.
            Some("seg") if number <= MAX_SEGMENT => segments.push(number),
            Some("idx") => checkpoints.push((number, path)),
            _ => {}
        }
    }

    for (number, path) in checkpoints {
        if !segments.contains(&number) {
            fs::remove_file(path)?;
        }
    }

    segments.sort_unstable();
    Ok(segments)
}

/// Loads one segment into the index. The last segment is truncated after a torn write, and is
/// returned if it can be appended to.
fn load_segment(
    dir: &Path,
    segment: u32,
    is_last: bool,
    index: &mut Index,
    damage: &mut Vec<Damage>,
) -> io::Result<Option<OpenedSegment>> {
    let path = segment_path(dir, segment);
    let file = OpenOptions::new().read(true).write(true).open(&path)?;
    let len = file.metadata()?.len();

    let own_salt = record::decode_head(Window::new(&file, HEAD_BYTES).get(0, HEAD_BYTES)?);
    let checkpoint_path = checkpoint_path(dir, segment);
    let mut loaded = checkpoint::load(&checkpoint_path, own_salt);
    let Some(salt) = own_salt.or(loaded.salt) else {
        if len <= HEAD_BYTES as u64 {
            // A crash followed its creation.
            fs::remove_file(&path)?;
            let _ = fs::remove_file(&checkpoint_path);
        } else {
            damage.push(Damage::new(
                segment,
                0,
                None,
                "the segment's head is corrupt",
            ));
        }
        return Ok(None);
    };
    if own_salt.is_none() {
        damage.push(Damage::new(
            segment,
            0,
            None,
            "the segment's head is corrupt; its copy in the checkpoint is used",
        ));
    }

    if fs::metadata(&checkpoint_path).is_ok_and(|found| found.len() > loaded.end) {
        warn!(
            file = %checkpoint_path.display(),
            offset = loaded.end,
            "a checkpoint is corrupt; rebuilding it from its segment"
        );
    }

    index.segments.insert(
        segment,
        SegmentInfo {
            salt,
            len,
            ..SegmentInfo::default()
        },
    );
    if loaded.covered > len {
        warn!(
            segment,
            "a checkpoint extends beyond the end of its segment; rebuilding it"
        );
        let missing = loaded
            .found
            .iter()
            .filter(|found| found.kind == RecordKind::Put && found.end() > len);
        damage.extend(missing.map(|found| {
            Damage::new(
                segment,
                found.offset.into(),
                None,
                "the segment file is too short",
            )
        }));
        loaded = LoadedCheckpoint::empty();
    }

    // Records that the checkpoint lacks are read from the disk itself: after a failed sync, the
    // page cache may differ from it.
    if loaded.covered < len {
        drop_page_cache(&file);
    }
    let tail = scan::scan_segment(&file, segment, salt, loaded.covered)?;
    for found in loaded.found.iter().chain(&tail.found) {
        apply(index, segment, found);
    }
    damage.extend(tail.damage);

    let found_more = tail.end > loaded.covered;
    // A damaged segment is not appended to, so that it stays as it is.
    let stays_active = is_last && own_salt.is_some() && !tail.unreadable;
    if found_more || tail.end < len {
        if tail.end < len && is_last && !tail.unreadable {
            warn!(
                segment,
                offset = tail.end,
                "the block store ends in a torn write; truncating it"
            );
            file.set_len(tail.end)?;
        } else if tail.end < len {
            damage.push(Damage::new(
                segment,
                tail.end,
                None,
                "the segment ends in bytes that are not valid records",
            ));
        }

        // Records found by the scan may not be durable yet. Only the newest segment is left to the
        // next regular sync: a start should not wait for everything that the disk has to write
        // after a crash.
        if !stays_active {
            file.sync_all()?;
        }
    }

    let durable = if stays_active && found_more {
        loaded.covered
    } else {
        tail.end
    };
    let end = if is_last && !tail.unreadable {
        tail.end
    } else {
        len
    };
    if let Some(info) = index.segments.get_mut(&segment) {
        info.len = end;
        info.unreadable = if tail.unreadable {
            Unreadable::Retained
        } else {
            Unreadable::Nothing
        };
    }

    let mut checkpoint = Checkpoint::new(&checkpoint_path, salt, &loaded);
    tail.found.iter().for_each(|found| checkpoint.push(found));
    // The next start reads the unreadable parts again.
    if !tail.unreadable {
        save(&mut checkpoint, durable);
    }

    Ok(stays_active.then(|| OpenedSegment {
        active: ActiveSegment {
            segment,
            end,
            file: Arc::new(file),
        },
        checkpoint,
        durable,
    }))
}

/// Writes a checkpoint. Errors are logged: the repo must open on a full disk.
fn save(checkpoint: &mut Checkpoint, synced: u64) {
    if let Err(error) = checkpoint.write(u32::try_from(synced).unwrap_or(u32::MAX)) {
        warn!(%error, "failed to write a checkpoint; the next start will take longer");
    }
}

/// Replays a record into the index.
fn apply(index: &mut Index, segment: u32, found: &FoundRecord) {
    let key = index.key(&found.hash);
    let location = Location {
        segment,
        offset: found.offset,
        meta_len: found.meta_len,
        data_len: found.data_len,
    };
    match found.kind {
        RecordKind::Delete => {
            index.remove(&key);
            index.add_tombstone(segment, location.total());
        }
        RecordKind::Put => index.load(key, location),
    }
}

/// Makes a file's data durable.
pub(super) fn sync_file(file: &File) -> io::Result<()> {
    file.sync_data()
}
