//! Fuzz target: segments of the log, written and then damaged.

use bytes::Bytes;

use ipfs_kit_base::fuzz::Input;

use super::{
    frame::{self, FRAME_HEAD_BYTES, FrameBuilder, HEAD_BYTES, RecordKind, SegmentHead},
    replay::Replay,
};

/// Replays two segments of arbitrary records with some bytes overwritten: every entry that is found
/// can be read.
pub(crate) fn wal(data: &[u8]) {
    let _ = Replay::default().segment(1, data);

    let mut input = Input(data);
    let mut replay = Replay::default();
    let mut files = Vec::new();
    let mut number = u64::from(input.byte());
    let mut index = u64::from(input.byte());

    for segment in 1..=2 {
        let head = SegmentHead { segment, salt: 9 };
        let mut bytes = head.encode().to_vec();
        for _ in 0..input.byte() % 8 {
            let mut frame = FrameBuilder::new(Vec::new());
            for _ in 0..input.byte() % 8 {
                let what = input.byte();
                let kinds = [
                    RecordKind::Entry,
                    RecordKind::Vote,
                    RecordKind::Committed,
                    RecordKind::Truncate,
                    RecordKind::TruncateAll,
                    RecordKind::Purge,
                    RecordKind::Begin,
                ];
                let kind = kinds[usize::from(what & 15) % kinds.len()];
                // Mostly consecutive indexes.
                match what >> 4 {
                    0 => index = input.number(),
                    1 => index = index.saturating_sub(u64::from(input.byte())),
                    _ if kind == RecordKind::Entry => index = index.wrapping_add(1),
                    _ => {}
                }
                frame.push(kind, index, input.counted());
            }
            bytes.extend(frame.finish(number, head.salt));
            number = number.wrapping_add(1);
        }

        for _ in 0..input.byte() % 3 {
            let at = usize::from(input.short());
            let to = input.byte();
            if let Some(byte) = bytes.get_mut(at) {
                *byte = to;
            }
        }

        let Ok(scanned) = replay.segment(segment, &bytes) else {
            return;
        };
        assert!((HEAD_BYTES..=bytes.len()).contains(&scanned.end));
        files.push(Bytes::from(bytes));
    }

    let _ = replay.check_start(1);
    for (n, location) in replay.entries.locations.iter().enumerate() {
        let file = &files[location.segment as usize - 1];
        let record =
            file.slice(location.offset as usize..(location.offset + location.len) as usize);
        assert!(location.offset as usize >= HEAD_BYTES + FRAME_HEAD_BYTES);
        assert!(
            frame::entry(&record, replay.entries.first + n as u64).is_some(),
            "entry {n}"
        );
    }
}
