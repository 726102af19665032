//! Sans-IO: replay of a log: finds its entries, and tells a torn tail from damage.

use std::collections::VecDeque;

use super::frame::{
    self, FRAME_HEAD_BYTES, HEAD_BYTES, RECORD_HEAD_BYTES, Record, RecordKind, SegmentHead,
};
use crate::frames;

/// Location of an entry's record. Segment 0 means that it is not written yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EntryLocation {
    pub segment: u32,
    pub offset: u32,
    pub len: u32,
}

/// State that every segment repeats at its start, so that older segments can be removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HardState {
    pub vote: Option<Vec<u8>>,
    pub committed: Option<Vec<u8>>,
    pub purged: Option<(u64, Vec<u8>)>,
}

/// Locations of all entries, with consecutive indexes from `first` on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entries {
    pub first: u64,
    pub locations: VecDeque<EntryLocation>,
}

impl Entries {
    /// The index after the last entry; meaningless without entries.
    pub(super) fn next(&self) -> u64 {
        self.first + self.locations.len() as u64
    }

    pub(super) fn last(&self) -> Option<u64> {
        (!self.locations.is_empty()).then(|| self.next() - 1)
    }

    pub(super) fn get(&self, index: u64) -> Option<EntryLocation> {
        self.locations
            .get(usize::try_from(index.checked_sub(self.first)?).ok()?)
            .copied()
    }

    pub(super) fn push(&mut self, index: u64, location: EntryLocation) {
        if self.locations.is_empty() {
            self.first = index;
        }
        self.locations.push_back(location);
    }

    /// Removes entries from `next` on.
    pub(super) fn truncate(&mut self, next: u64) {
        self.locations
            .truncate(usize::try_from(next.saturating_sub(self.first)).unwrap_or(usize::MAX));
    }

    /// Removes entries up to `index`; returns their number.
    pub(super) fn purge(&mut self, index: u64) -> usize {
        let removed = (index + 1)
            .saturating_sub(self.first)
            .min(self.locations.len() as u64) as usize;
        self.locations.drain(..removed);
        self.first += removed as u64;
        removed
    }
}

/// A corrupt or missing part of the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Corruption {
    pub offset: u64,
    pub reason: String,
}

/// Result of scanning a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ScannedSegment {
    pub head: SegmentHead,
    /// End of the valid frames.
    pub end: usize,
    /// Number of valid frames.
    pub frames: u64,
    /// Whether a torn write follows the valid frames.
    pub torn: bool,
    /// The greatest index of an entry written to the segment.
    pub max_index: Option<u64>,
}

/// Replays a log segment by segment.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pub hard_state: HardState,
    pub entries: Entries,
    pub next_frame: Option<u64>,
    /// Whether a segment has been replayed.
    started: bool,
    /// Whether the first segment follows purged entries: the last index of an empty log is then
    /// unknown.
    starts_after_purge: bool,
}

impl Replay {
    /// Replays the segment file `bytes` with the number `segment`.
    pub(super) fn segment(
        &mut self,
        segment: u64,
        bytes: &[u8],
    ) -> Result<ScannedSegment, Corruption> {
        let corrupt = |offset: usize, reason: &str| Corruption {
            offset: offset as u64,
            reason: reason.into(),
        };
        let head = SegmentHead::decode(bytes).ok_or_else(|| corrupt(0, "its head is corrupt"))?;
        if head.segment != segment {
            return Err(corrupt(0, "its head has the number of another segment"));
        }

        let mut out = ScannedSegment {
            head,
            end: HEAD_BYTES,
            frames: 0,
            torn: false,
            max_index: None,
        };
        while let Some((number, body)) = frame::frame(&bytes[out.end..], head.salt) {
            if self.next_frame.is_some_and(|next| next != number) {
                return Err(corrupt(out.end, "a write before this one is missing"));
            }

            let records = frame::records(body)
                .ok_or_else(|| corrupt(out.end, "a frame contains an invalid record"))?;
            for record in records {
                if record.kind == RecordKind::Entry {
                    out.max_index = out.max_index.max(Some(record.index));
                }
                let location = EntryLocation {
                    segment: segment as u32,
                    offset: (out.end + FRAME_HEAD_BYTES + record.at) as u32,
                    len: (RECORD_HEAD_BYTES + record.payload.len()) as u32,
                };
                self.record(record, location)
                    .map_err(|reason| corrupt(out.end, reason))?;
            }

            self.next_frame = Some(number.saturating_add(1));
            out.end += FRAME_HEAD_BYTES + body.len();
            out.frames += 1;
        }

        let rest = &bytes[out.end..];
        out.torn = !frames::without_padding(rest).is_empty();
        if out.torn && frame::any(rest, head.salt) {
            return Err(corrupt(out.end, "a bad record precedes good ones"));
        }

        self.started = true;
        Ok(out)
    }

    fn record(&mut self, record: Record<'_>, location: EntryLocation) -> Result<(), &'static str> {
        let payload = || record.payload.to_vec();
        if record.index == u64::MAX && matches!(record.kind, RecordKind::Entry | RecordKind::Purge)
        {
            return Err("a log index is out of range");
        }

        match record.kind {
            RecordKind::Entry => {
                if !self.entries.locations.is_empty() && self.entries.next() != record.index {
                    return Err("an entry before this one is missing");
                }
                self.entries.push(record.index, location);
            }
            RecordKind::Vote => self.hard_state.vote = Some(payload()),
            RecordKind::Committed => self.hard_state.committed = Some(payload()),
            RecordKind::Truncate => self.entries.truncate(record.index.saturating_add(1)),
            RecordKind::TruncateAll => self.entries.truncate(0),
            RecordKind::Purge => {
                self.hard_state.purged = Some((record.index, payload()));
                self.entries.purge(record.index);
            }
            RecordKind::Begin => {
                // Entries before the first existing segment were purged.
                let replayed_last = self.entries.last();
                let recorded_last = (!record.payload.is_empty()).then_some(record.index);
                self.starts_after_purge |= !self.started && recorded_last.is_some();
                let unknown = replayed_last.is_none() && self.starts_after_purge;
                if self.started && replayed_last != recorded_last && !unknown {
                    return Err("entries at the end of the previous segment are missing");
                }
            }
        }
        Ok(())
    }

    /// Checks that the entries start after the last purged one.
    pub(super) fn check_start(&self, first_segment: u64) -> Result<(), Corruption> {
        let corrupt = |reason: &str| {
            Err(Corruption {
                offset: 0,
                reason: reason.into(),
            })
        };

        match (&self.hard_state.purged, self.entries.last()) {
            (None, _) if first_segment != 1 => corrupt("the first segments are missing"),
            (Some((purged, _)), Some(_)) if self.entries.first != purged + 1 => {
                corrupt("entries after the purged ones are missing")
            }
            _ => Ok(()),
        }
    }
}
