//! Iteration over all blocks: listing and verifying them.

use std::{
    collections::HashMap,
    fs::OpenOptions,
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    thread,
};

use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use ipfs_kit_base::{Cid, Codec, OrderBy, cid::Multihash};

use super::{
    Cursor, Damage, VerifyReport, checkpoint,
    core::{Core, checkpoint_path, segment_path},
    index::SegmentInfo,
    locations::{BlockKey, Location},
    record::{self, HEAD_BYTES, RECORD_BYTES, RecordHead, RecordKind},
    scan::{self, Window, read_at},
};
use crate::Fault;

/// Read size when only record heads are needed, in bytes.
const HEADS_BYTES: usize = 8 << 10;
/// Records examined per block that a page may hold.
const RECORDS_PER_RESULT: usize = 8;

/// Reads one page of a listing. Blocking.
pub(super) fn list(
    core: &Core,
    from: Cursor,
    limit: usize,
) -> io::Result<(Vec<Cid>, Option<Cursor>)> {
    let mut out = Vec::new();
    let mut records_left = limit.max(1).saturating_mul(RECORDS_PER_RESULT);
    // Looked up one at a time: blocks that compaction moves meanwhile are found in later segments.
    let next = |from: u32| {
        core.index()
            .segments
            .range(from..)
            .next()
            .map(|(n, info)| (*n, *info))
    };

    let mut at_segment = from.segment;
    while let Some((segment, info)) = next(at_segment) {
        at_segment = segment + 1;
        let Some(file) = core.file(segment)? else {
            continue;
        };
        let mut window = Window::new(&file, HEADS_BYTES);
        let mut at = if segment == from.segment {
            from.offset.max(HEAD_BYTES as u32)
        } else {
            HEAD_BYTES as u32
        };

        while u64::from(at) < info.len {
            if out.len() >= limit.max(1) || records_left == 0 {
                return Ok((
                    out,
                    Some(Cursor {
                        segment,
                        offset: at,
                    }),
                ));
            }
            records_left -= 1;

            let head = RecordHead::decode(window.get(u64::from(at), RECORD_BYTES)?);
            let head = match head {
                Some(head) => {
                    let bytes = window.get(u64::from(at), RECORD_BYTES + head.meta_len as usize)?;
                    head.head_valid(bytes, info.salt)
                        .then_some((head, &bytes[RECORD_BYTES..]))
                }
                None => None,
            };
            let Some((head, meta)) = head else {
                // Damage: the index knows which block is affected, and where the next one begins.
                report_damaged_head(core, segment, at, window.has_unreadable());
                match core.index().next_offset(segment, at) {
                    Some(next) => at = next,
                    None => break,
                }
                continue;
            };

            if let Some(cid) = record::meta_cid(meta).filter(|_| head.kind == RecordKind::Put) {
                let index = core.index();
                let location = index.get(&index.key(&cid.hash().to_bytes()));
                if location.is_some_and(|p| (p.segment, p.offset) == (segment, at)) {
                    out.push(cid);
                }
            }
            at += head.total() as u32;
        }
    }
    Ok((out, None))
}

/// Reports the block at this offset, if there is one, whose record has an invalid head.
fn report_damaged_head(core: &Core, segment: u32, offset: u32, read_failed: bool) {
    let blocks = core.index().in_segment(segment);
    let Some((key, location)) = blocks
        .into_iter()
        .find(|(_, location)| location.offset == offset)
    else {
        return;
    };

    let reason = "the record's head does not match its checksum";
    // A failed read may succeed later, so the block stays in the index.
    if read_failed && core.retain_unreadable(segment) {
        core.remember_damage(location, b"", reason);
    } else {
        core.drop_damaged(&key, location, b"", reason);
    }
}

/// Blocks per unit of work.
const CHUNK_BLOCKS: usize = 256;
/// Read size when blocks are hashed, in bytes.
const HASHED_BYTES: usize = 1 << 20;

/// Reads and hashes every block on all cores, and adds the number of checked blocks to `counted`.
/// Blocking.
pub(super) fn verify(
    core: &Core,
    counted: &AtomicU64,
    stop: &CancellationToken,
) -> io::Result<VerifyReport> {
    let mut report = VerifyReport {
        damaged: core.damage_left(),
        ..VerifyReport::default()
    };
    // Reads and earlier runs have dropped these from the index.
    let is_absent = |cid: Cid| {
        let index = core.index();
        index.get(&index.key(&cid.hash().to_bytes())).is_none()
    };
    report.damaged.extend(
        lost(core)
            .into_iter()
            .filter(|damage| damage.cid.is_some_and(is_absent)),
    );

    let all = core.index().sorted();
    let chunks = all.chunks(CHUNK_BLOCKS).collect::<Vec<_>>();
    let next = AtomicUsize::new(0);
    let work = || -> io::Result<VerifyReport> {
        let mut partial = VerifyReport::default();
        while let Some(chunk) = chunks.get(next.fetch_add(1, Ordering::Relaxed)) {
            if stop.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            for part in chunk.chunk_by(|(_, a), (_, b)| a.segment == b.segment) {
                verify_part(core, part, &mut partial)?;
            }
            counted.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        }
        Ok(partial)
    };

    let threads = thread::available_parallelism()
        .map_or(1, usize::from)
        .min(chunks.len().max(1));
    let parts: Vec<io::Result<VerifyReport>> = thread::scope(|scope| {
        let started: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let joined = started.into_iter().map(|thread| thread.join());
        joined
            .map(|part| part.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });

    for part in parts {
        let part = part?;
        report.blocks += part.blocks;
        report.bytes += part.bytes;
        report.damaged.extend(part.damaged);
    }

    for damage in &mut report.damaged {
        if damage.cid.is_none() {
            damage.cid = cid_from_checkpoint(core, damage);
        }
    }
    report
        .damaged
        .order_by_key(|damage| (damage.segment, damage.offset));
    report
        .damaged
        .dedup_by_key(|damage| (damage.segment, damage.offset));
    Ok(report)
}

/// Hashes blocks of one segment, in file order.
fn verify_part(
    core: &Core,
    part: &[(BlockKey, Location)],
    report: &mut VerifyReport,
) -> io::Result<()> {
    let segment = part.first().map_or(0, |(_, location)| location.segment);
    let info = core.index().segments.get(&segment).copied();
    let file = core.file(segment)?;
    let mut window = file.as_ref().map(|file| Window::new(file, HASHED_BYTES));

    for (key, location) in part {
        let is_valid = |bytes: &[u8], info: SegmentInfo| {
            let found = record::check(&Bytes::copy_from_slice(bytes), info.salt, true).ok();
            found.is_some_and(|found| found.verify().is_ok())
        };

        // After a failure the block is read alone, so that a bad sector affects only its own
        // blocks.
        let bytes = window.as_mut().and_then(|window| {
            window
                .get(u64::from(location.offset), location.total() as usize)
                .ok()
        });
        if bytes
            .zip(info)
            .is_some_and(|(bytes, info)| is_valid(bytes, info))
        {
            report.blocks += 1;
            report.bytes += u64::from(location.local_size());
        } else {
            verify_one(core, *key, *location, report)?;
        }
    }
    Ok(())
}

/// Reads and hashes one block, and adds the result to `report`. A damaged block leaves the index.
pub(super) fn verify_one(
    core: &Core,
    key: BlockKey,
    mut location: Location,
    report: &mut VerifyReport,
) -> io::Result<()> {
    // A block that was moved meanwhile is read again; a removed one is not damaged.
    loop {
        let (cid, reason) = match check(core, location)? {
            Ok(()) => {
                report.blocks += 1;
                report.bytes += u64::from(location.local_size());
                return Ok(());
            }
            Err(found) => found,
        };

        let current = core.index().get(&key);
        match current {
            Some(current) if current == location => {
                let hash = cid.map(|cid| cid.hash().to_bytes()).unwrap_or_default();
                core.drop_damaged(&key, location, &hash, &reason);
                report.damaged.push(Damage::new(
                    location.segment,
                    u64::from(location.offset),
                    cid,
                    &reason,
                ));
                return Ok(());
            }
            Some(current) => location = current,
            None => return Ok(()),
        }
    }
}

/// Blocks lost to damage, found at or after the opening, with CIDs where these are known. Blocking.
pub(super) fn lost(core: &Core) -> Vec<Damage> {
    let mut all = core.damage_left();
    all.extend(core.later_damage.lock().iter().cloned());

    let mut loaded: Option<(u32, HashMap<u64, Cid>)> = None;
    all.order_by_key(|damage| damage.segment);
    for damage in all.iter_mut().filter(|damage| damage.cid.is_none()) {
        let known = match loaded.take() {
            Some((segment, known)) if segment == damage.segment => known,
            _ => cids_by_offset(core, damage.segment),
        };
        damage.cid = known.get(&damage.offset).copied();
        loaded = Some((damage.segment, known));
    }
    all
}

/// CIDs of a segment's blocks by offset, from its checkpoint. They are raw, because it holds
/// multihashes only.
fn cids_by_offset(core: &Core, segment: u32) -> HashMap<u64, Cid> {
    let loaded = checkpoint::load(&checkpoint_path(&core.dir, segment), None);
    let puts = loaded
        .found
        .iter()
        .filter(|found| found.kind == RecordKind::Put);
    let named = puts.filter_map(|found| {
        let hash = Multihash::from_bytes(&found.hash).ok()?;
        Some((
            u64::from(found.offset),
            Cid::new_v1(Codec::Raw.code(), hash),
        ))
    });
    named.collect()
}

/// The CID of the damaged block according to the checkpoint. It is raw, because the checkpoint
/// holds multihashes only.
fn cid_from_checkpoint(core: &Core, damage: &Damage) -> Option<Cid> {
    let loaded = checkpoint::load(&checkpoint_path(&core.dir, damage.segment), None);
    let found = loaded
        .found
        .iter()
        .find(|found| u64::from(found.offset) == damage.offset && found.kind == RecordKind::Put)?;
    let hash = Multihash::from_bytes(&found.hash).ok()?;
    Some(Cid::new_v1(Codec::Raw.code(), hash))
}

/// Checks heads and checkpoints of all segments, and rewrites damaged or incomplete ones. Blocking.
/// The checkpoint of the active segment belongs to the writing thread.
pub(super) fn check_checkpoints(core: &Core) -> io::Result<Vec<Fault>> {
    let mut faults = Vec::new();
    let active = core.active().segment;
    let segments = core.index().segments.clone();

    for (segment, info) in segments {
        let Some(file) = core.file(segment)? else {
            continue;
        };

        let mut window = Window::new(&file, HEAD_BYTES);
        let salt = record::decode_head(window.get(0, HEAD_BYTES)?);
        if window.has_unreadable() {
            core.retain_unreadable(segment);
            let path = segment_path(&core.dir, segment);
            faults.push(fault(
                &path,
                0,
                "the disk cannot read the segment's head",
                false,
            ));
        } else if salt != Some(info.salt) {
            let path = segment_path(&core.dir, segment);
            let repaired = OpenOptions::new().write(true).open(&path).and_then(|file| {
                file.write_all_at(&record::encode_head(info.salt), 0)?;
                file.sync_data()
            });
            faults.push(fault(
                &path,
                0,
                "the segment's head is corrupt",
                repaired.is_ok(),
            ));
        }

        let path = checkpoint_path(&core.dir, segment);
        let loaded = checkpoint::load(&path, Some(info.salt));
        let is_intact = std::fs::metadata(&path).is_ok_and(|found| found.len() == loaded.end);
        if segment == active || (is_intact && loaded.covered >= info.len) {
            continue;
        }

        let scanned = scan::scan_segment(&file, segment, info.salt, HEAD_BYTES as u64)?;
        let repaired = !scanned.unreadable
            && checkpoint::rewrite(&path, info.salt, &scanned.found, scanned.end).is_ok();
        // An incomplete checkpoint after a crash is no fault.
        if !is_intact || loaded.end == 0 {
            faults.push(fault(
                &path,
                loaded.end,
                "the checkpoint is corrupt",
                repaired,
            ));
        }
    }
    Ok(faults)
}

/// A fault in the segment or checkpoint file at `path`.
fn fault(path: &Path, offset: u64, reason: &str, repaired: bool) -> Fault {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Fault {
        offset: Some(offset),
        mended: repaired,
        ..Fault::of(format!("blocks/{name}"), reason)
    }
}

/// Reads and hashes the block at `location`; an error has the CID, if known, and the reason.
fn check(core: &Core, location: Location) -> io::Result<Result<(), (Option<Cid>, String)>> {
    let info = core.index().segments.get(&location.segment).copied();
    let file = core.file(location.segment)?;
    let (Some(info), Some(file)) = (info, file) else {
        return Ok(Err((None, "its segment file is missing".into())));
    };

    let mut bytes = vec![0; location.total() as usize];
    // An unreadable sector counts as damage.
    if let Err(e) = read_at(&file, &mut bytes, u64::from(location.offset)) {
        core.retain_unreadable(location.segment);
        return Ok(Err((None, e.to_string())));
    }

    let bytes = bytes.into();
    Ok(match record::check(&bytes, info.salt, true) {
        Ok(found) => match found.verify() {
            Ok(_) => Ok(()),
            Err(e) => Err((Some(found.cid), e.to_string())),
        },
        Err(reason) => {
            let cid = record::check(&bytes, info.salt, false)
                .ok()
                .map(|found| found.cid);
            Err((cid, reason.to_owned()))
        }
    })
}
